//! The page of `bench all`.

use serde_json::Value;

use super::chart::{self, Bar, Series};
use super::html::{Html, html, prose};
use super::single::{latencies, load_by_core};
use super::{
    Page, bound_tone, card, facts, host_facts, next_step, number, panels, stat, stats, table, time,
    verdict_badge, warnings,
};
use crate::bench::results::{Disk, Latency, Link, LoadResult, Run, Step};
use ringmain_base::text::{counted, percent};
use ringmain_base::units::show_bytes;
use ringmain_config::cores::core_list;
use ringmain_loadgen::report::Report;

pub(crate) fn page(run: &Run, report: &Report) -> Page {
    let headlines = run.loads.iter().filter_map(|load| {
        let rate = number(load.best.as_ref()?.megabytes_per_second);
        Some(stat(
            &capitalized(&load.title),
            &rate,
            "MB/s",
            verdict_badge(&load.verdict),
        ))
    });
    let mut setup = setup(run);
    setup.push(("I/O backend".to_owned(), report.text("/io_backend")));
    let mut sections = vec![
        stats(headlines),
        warnings(&run.warnings),
        facts("Hardware and setup", &setup),
    ];
    sections.extend(run.loads.iter().map(load_card));
    if let Some(Value::Object(delivered)) = report.json().get("end_to_end") {
        let rate = number(report.number("/end_to_end/rate").unwrap_or_default());
        let body = panels([(
            "From the scheduled send to the acknowledgement and to the consumer",
            latencies(delivered),
        )]);
        sections.push(card(
            &format!("Latency at {rate} records/s"),
            Html::default(),
            body,
        ));
    }
    Page {
        command: "all".to_owned(),
        title: "Throughput against the hardware's limits".to_owned(),
        subtitle: format!(
            "{} at {} · {} · {:.0} s",
            run.broker.as_deref().unwrap_or("Broker"),
            run.bootstrap,
            time(run.started_at_ms),
            run.seconds
        ),
        sections,
        method: "Each load is raised until throughput stops rising, and its best step is then repeated; the result \
                 is the median. Throughput counts each record once, and the shares of the limits include replication.",
    }
}

pub(crate) fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    characters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(characters)
        .collect()
}

fn setup(run: &Run) -> Vec<(String, String)> {
    let mut facts = host_facts(&run.generator.host);
    if !run.nodes.iter().all(|node| node.is_local) {
        facts
            .iter_mut()
            .for_each(|(name, _)| name.push_str(" (load generator)"));
    }
    for disk in &run.disks {
        let device = disk
            .device
            .as_ref()
            .map(|it| format!(" {it}"))
            .unwrap_or_default();
        facts.push((format!("Disk{device} ({})", disk.path), disk_limits(disk)));
    }
    facts.push((
        "Network".to_owned(),
        run.link
            .as_ref()
            .map_or_else(|| "unknown".to_owned(), link_limit),
    ));
    for node in &run.nodes {
        let host = if node.is_local {
            ""
        } else {
            ", on another host"
        };
        let cores = match node.cores.is_empty() {
            true => String::new(),
            false => format!(", {}", core_list(&node.cores)),
        };
        facts.push((
            format!("Node {}", node.id),
            format!("{}{cores}{host}", node.address),
        ));
    }
    let shared = match run.generator.shared_cores.is_empty() {
        true => String::new(),
        false => format!(
            "; shares {} with the broker",
            core_list(&run.generator.shared_cores)
        ),
    };
    facts.push((
        "Load generator".to_owned(),
        core_list(&run.generator.cores) + &shared,
    ));
    let partitions = counted(run.partitions as u64, "partition");
    facts.push((
        "Topic".to_owned(),
        format!(
            "{partitions}, replication factor {}",
            run.replication_factor
        ),
    ));
    facts
}

fn disk_limits(disk: &Disk) -> String {
    let limits = [
        (disk.write_megabytes_per_second, "MB/s writes"),
        (disk.sustained_write_megabytes_per_second, "MB/s sustained"),
        (disk.durable_write_megabytes_per_second, "MB/s with fsync"),
        (
            disk.new_block_write_megabytes_per_second,
            "MB/s on new blocks",
        ),
        (disk.read_megabytes_per_second, "MB/s reads"),
        (disk.fsyncs_per_second, "fsyncs/s"),
        (disk.write_iops, "write IOPS"),
    ];
    let known = limits
        .iter()
        .filter_map(|(value, unit)| Some(format!("{} {unit}", number((*value)?))));
    known.collect::<Vec<_>>().join(", ")
}

fn link_limit(link: &Link) -> String {
    match (link.is_loopback, link.megabytes_per_second) {
        (true, _) => "loopback, so no network was measured".to_owned(),
        (false, Some(rate)) => format!("{} MB/s ({})", number(rate), link.source),
        (false, None) => format!(
            "{}, speed unknown",
            link.interface.as_deref().unwrap_or("interface")
        ),
    }
}

fn load_card(load: &LoadResult) -> Html {
    let title = capitalized(&load.title);
    let Some(best) = &load.best else {
        return card(
            &title,
            html!("<small>Not measured</small>"),
            warnings(&load.warnings),
        );
    };
    let shares = load.shares.iter().map(|share| {
        let is_bottleneck = share.resource == load.verdict.bound;
        let bar = Bar {
            label: capitalized(&share.label),
            value: percent(share.share),
            note: format!(
                "{} of {} {}",
                number(share.used),
                number(share.limit),
                share.unit
            ),
            share: share.share,
            range: None,
            tone: if is_bottleneck {
                bound_tone(share.resource)
            } else {
                "neutral"
            },
        };
        bar.html()
    });
    let series = |name: &str, tone, pick: fn(&Latency) -> f64| Series {
        name: name.to_owned(),
        tone,
        points: load
            .steps
            .iter()
            .map(|it| (it.megabytes_per_second, pick(&it.latency_ms)))
            .collect(),
    };
    let curves = [
        series("p50", "accent", |it| it.p50),
        series("p99", "violet", |it| it.p99),
    ];
    let charts = panels([
        ("Share of each limit", shares.collect()),
        (
            "Throughput against latency",
            chart::lines("Throughput (MB/s)", "Latency (ms)", &curves),
        ),
        ("Load by core", cores(best)),
    ]);
    let body = html!(
        "<div class='text'><p class='muted'>{}</p><p>{}</p>{}</div>{}{}<details><summary>All steps</summary>{}</details>",
        summary(load, best),
        prose(&load.verdict.text),
        next_step(&load.verdict),
        warnings(&load.warnings),
        charts,
        steps(&load.steps)
    );
    card(&title, verdict_badge(&load.verdict), body)
}

fn summary(load: &LoadResult, best: &Step) -> Html {
    let rates = load.samples.iter().map(|it| it.megabytes_per_second);
    let spread = (load.samples.len() > 1).then(|| {
        let (low, high) = (
            rates.clone().fold(f64::INFINITY, f64::min),
            rates.fold(0.0, f64::max),
        );
        format!(
            " ({} to {} in {} samples)",
            number(low),
            number(high),
            load.samples.len()
        )
    });
    let delivery = best.delivery.as_ref().map(|it| {
        html!(
            "<br>{} MB/s produced · {} MB/s consumed · end to end p50 <b>{} ms</b> · p99 <b>{} ms</b>",
            number(it.produced_megabytes_per_second),
            number(it.consumed_megabytes_per_second),
            number(it.end_to_end_ms.p50),
            number(it.end_to_end_ms.p99)
        )
    });
    html!(
        "<b>{} MB/s</b>{} · <b>{}</b> records/s of {} · p50 <b>{} ms</b> · p99 <b>{} ms</b>{}",
        number(best.megabytes_per_second),
        spread,
        number(best.records_per_second),
        show_bytes(load.record_bytes),
        number(best.latency_ms.p50),
        number(best.latency_ms.p99),
        delivery
    )
}

fn cores(best: &Step) -> Html {
    let nodes = best
        .nodes
        .iter()
        .filter(|node| !node.cores.is_empty())
        .map(|node| {
            let cores: Vec<_> = node
                .cores
                .iter()
                .map(|it| (it.core, it.busy + it.delayed))
                .collect();
            let title =
                (best.nodes.len() > 1).then(|| html!("<h4>Node {}</h4>", node.id.to_string()));
            html!("{}{}", title, load_by_core(&cores))
        });
    let nodes: Html = nodes.collect();
    match nodes.is_empty() {
        true => html!(
            "<p class='muted'>Not visible from the load generator's host for this broker.</p>"
        ),
        false => nodes,
    }
}

fn steps(steps: &[Step]) -> Html {
    let titles = [
        "Connections × in flight",
        "MB/s",
        "Records/s",
        "p50 (ms)",
        "p99 (ms)",
        "Broker CPU (cores)",
        "Generator CPU (cores)",
    ];
    let row = |step: &Step| {
        let figures = [
            step.megabytes_per_second,
            step.records_per_second,
            step.latency_ms.p50,
            step.latency_ms.p99,
            step.broker_cpu_cores.unwrap_or(f64::NAN),
            step.generator_cpu_cores,
        ];
        let offered = format!("{} × {}", step.offered.connections, step.offered.in_flight);
        [offered].into_iter().chain(figures.map(number)).collect()
    };
    table(&titles, steps.iter().map(row))
}
