//! Formats the results of `bench scale` for a terminal and as an HTML page.

use super::results::{Sample, Scaling, Step};
use crate::bench::page::chart::{self, Column as ChartColumn};
use crate::bench::page::html::{Html, html};
use crate::bench::page::{
    Page, capitalized, card, facts, host_facts, load_by_core, next_step, number, panels, stat,
    stats, table, time, verdict_badge, warnings,
};
use crate::bench::results::Bound;
use ringmain_base::text::{counted, percent, printable};
use ringmain_command::{Column, Listing};
use ringmain_config::cores::core_list;

const CHART_WIDTH: f64 = 48.0;

const THROUGHPUT: fn(&Sample) -> f64 = |it| it.records_per_second;
const CPU: fn(&Sample) -> f64 = |it| it.cpu_us_per_record;

pub fn text(scaling: &Scaling) -> String {
    let mut listing = Listing::new(&[
        Column::Number("CORES"),
        Column::Number("RECORDS/S"),
        Column::Number("SPREAD"),
        Column::Number("MB/S"),
        Column::Number("SPEEDUP"),
        Column::Number("OF LINEAR"),
        Column::Number("OF INDEPENDENT"),
        Column::Number("CPU µS/RECORD"),
        Column::Number("P99 MS"),
        Column::Text("BOTTLENECK"),
    ]);
    for step in &scaling.steps {
        listing.row(row(step).iter().chain([&step.verdict.label]));
    }
    let load: Vec<_> = scaling
        .load
        .facts()
        .iter()
        .map(|(name, value)| format!("{name} {value}"))
        .collect();
    let mut lines = vec![
        printable(&format!(
            "scale: produce with fsync over loopback, in {}, on {}",
            scaling.data_dir, scaling.io_backend
        )),
        printable(&load.join(", ")),
        format!(
            "\n{}\n\nRecords per second (· is what linear scaling would add)",
            listing.text()
        ),
    ];
    lines.extend(bars(&scaling.steps, THROUGHPUT, |step| {
        linear(scaling, step)
    }));
    lines.push("\nBroker CPU per record in µs (constant under linear scaling)".to_owned());
    lines.extend(bars(&scaling.steps, CPU, |_| 0.0));
    lines.push(String::new());
    lines.extend(
        scaling
            .steps
            .iter()
            .map(|step| format!("{}: {}", cores(step), comparison(step))),
    );
    lines.push(String::new());
    for step in scaling.steps.iter().filter(|step| !is_clean(step)) {
        let verdict = &step.verdict;
        lines.push(format!(
            "{}: {} {}",
            cores(step),
            verdict.text,
            verdict.next_step
        ));
    }
    lines.extend(
        scaling
            .warnings
            .iter()
            .map(|it| format!("warning: {}", printable(it))),
    );
    lines.join("\n").trim_end().to_owned()
}

fn row(step: &Step) -> Vec<String> {
    let median = &step.median;
    let spread = step
        .range(THROUGHPUT)
        .map(|(low, high)| percent((high - low) / median.records_per_second));
    vec![
        step.cores.to_string(),
        number(median.records_per_second),
        spread.unwrap_or_else(|| "-".to_owned()),
        number(median.megabytes_per_second),
        format!("{:.2}", step.speedup),
        percent(step.efficiency),
        step.independent
            .as_ref()
            .map_or_else(|| "-".to_owned(), |it| percent(it.ratio)),
        number(median.cpu_us_per_record),
        number(median.latency_p99_ms),
    ]
}

/// Describes the step's counts, and how it compares with independent brokers.
fn comparison(step: &Step) -> String {
    let (counts, per_1000) = (step.median.counts, |it: f64| number(1000.0 * it));
    let counts = format!(
        "Per 1,000 records: {} fsyncs, {} wakeups, {} messages between cores.",
        per_1000(counts.fsyncs_per_record),
        per_1000(counts.wakeups_per_record),
        per_1000(counts.messages_per_record)
    );
    let Some(it) = &step.independent else {
        return counts;
    };
    let [low, high] = it.ratio_range.map(percent);
    format!(
        "{} ({low} to {high}) of the throughput of {} independent brokers, which took {} µs per record and {} fsyncs per 1,000. {counts}",
        percent(it.ratio),
        step.cores,
        number(it.cpu_us_per_record),
        per_1000(it.fsyncs_per_record)
    )
}

fn bars(steps: &[Step], figure: fn(&Sample) -> f64, target: impl Fn(&Step) -> f64) -> Vec<String> {
    let top = steps
        .iter()
        .map(|step| figure(&step.median).max(target(step)))
        .fold(0.0, f64::max);
    let width = |value: f64| ((CHART_WIDTH * value / top).round() as usize).max(1);
    let bar = |step: &Step| {
        let value = figure(&step.median);
        let missing = width(target(step)).saturating_sub(width(value));
        format!(
            "{:>5} {}{} {}",
            step.cores,
            "█".repeat(width(value)),
            "·".repeat(missing),
            number(value)
        )
    };
    steps.iter().map(bar).collect()
}

/// The throughput of one core, times the step's cores.
fn linear(scaling: &Scaling, step: &Step) -> f64 {
    scaling
        .steps
        .first()
        .map_or(0.0, |first| first.median.records_per_second)
        * step.cores as f64
}

fn is_clean(step: &Step) -> bool {
    step.verdict.bound == Bound::Core && step.verdict.next_step.is_empty()
}

fn cores(step: &Step) -> String {
    counted(step.cores as u64, "core")
}

pub(crate) fn page(scaling: &Scaling) -> Page {
    let tone = |step: &Step| {
        if step.verdict.bound == Bound::Core {
            "accent"
        } else {
            "warning"
        }
    };
    let chart = |title, figure: fn(&Sample) -> f64, has_target: bool| {
        let column = |step: &Step| ChartColumn {
            label: step.cores.to_string(),
            value: figure(&step.median),
            range: step.range(figure),
            target: has_target.then(|| linear(scaling, step)),
            tone: tone(step),
        };
        let columns: Vec<_> = scaling.steps.iter().map(column).collect();
        let mut keys = vec![
            ("accent", "limited by its cores"),
            ("warning", "by something else"),
        ];
        keys.retain(|key| columns.iter().any(|it| it.tone == key.0));
        if let [("warning", name)] = &mut keys[..] {
            *name = "not limited by its cores alone";
        }
        keys.extend(has_target.then_some(("target", "linear")));
        chart::columns(("Cores of the broker", title), 0.0, &keys, &columns)
    };
    let charts = panels([
        ("Throughput", chart("Records/s", THROUGHPUT, true)),
        ("Broker CPU per record", chart("CPU time (µs)", CPU, false)),
    ]);
    let titles = [
        "Cores",
        "Records/s",
        "Spread",
        "MB/s",
        "Speedup",
        "Of linear",
        "Of independent",
        "CPU (µs/record)",
        "p99 (ms)",
    ];
    let mut sections = vec![
        headlines(scaling),
        warnings(&scaling.warnings),
        html!(
            "<section class='card tall'>{}{}</section>",
            charts,
            table(&titles, scaling.steps.iter().map(row))
        ),
    ];
    sections.extend(scaling.steps.iter().map(step_card));
    let mut setup = host_facts(&scaling.host);
    setup.push(("Data directory".to_owned(), scaling.data_dir.clone()));
    setup.push(("I/O backend".to_owned(), scaling.io_backend.clone()));
    setup.push(("Network".to_owned(), "loopback".to_owned()));
    setup.extend(
        scaling
            .load
            .facts()
            .into_iter()
            .map(|(name, value)| (capitalized(&name), value)),
    );
    sections.push(facts("Hardware and load", &setup));
    Page {
        command: "scale".to_owned(),
        title: "Scaling with cores".to_owned(),
        subtitle: format!(
            "Produce with fsync before each acknowledgement · {}",
            time(scaling.started_at_ms)
        ),
        sections,
        method: "Each sample is a new broker, with partitions and connections in proportion to its cores. Figures are \
                 of the sample with the median throughput, and whiskers span all samples. The spread is their range \
                 over the median.",
    }
}

fn headlines(scaling: &Scaling) -> Html {
    let (Some(first), Some(last)) = (scaling.steps.first(), scaling.steps.last()) else {
        return Html::default();
    };
    let throughput = |step: &Step| {
        let label = format!("Throughput on {}", cores(step));
        stat(
            &label,
            &number(step.median.records_per_second),
            "records/s",
            verdict_badge(&step.verdict),
        )
    };
    let cpu = |note: String| {
        stat(
            &format!("CPU per record on {}", cores(last)),
            &number(last.median.cpu_us_per_record),
            "µs",
            note,
        )
    };
    if last.cores == 1 {
        return stats([throughput(first), cpu(String::new())]);
    }
    stats([
        throughput(first),
        throughput(last),
        stat(
            "Speedup",
            &format!("{:.2}", last.speedup),
            "times",
            match &last.independent {
                Some(it) => format!("{} of independent brokers", percent(it.ratio)),
                None => format!("{} of linear", percent(last.efficiency)),
            },
        ),
        cpu(format!(
            "{} µs on 1 core",
            number(first.median.cpu_us_per_record)
        )),
    ])
}

fn step_card(step: &Step) -> Html {
    let busy = step
        .broker_cores
        .iter()
        .copied()
        .zip(step.median.broker_core_busy_shares.iter().copied());
    let text = html!(
        "<p>{}</p><p>{}</p>{}<p class='muted'>Broker on {}, generator on {}; {} and {}.</p>",
        comparison(step),
        step.verdict.text,
        next_step(&step.verdict),
        core_list(&step.broker_cores),
        core_list(&step.generator_cores),
        counted(step.partitions as u64, "partition"),
        counted(step.connections as u64, "connection")
    );
    let body = panels([
        ("Bottleneck", text),
        ("Load by core", load_by_core(&busy.collect::<Vec<_>>())),
    ]);
    card(&cores(step), verdict_badge(&step.verdict), body)
}
