//! Formats a run as human-readable text. Pure.

use super::words::{figure, nodes, offered};
use crate::bench::results::{Bound, Disk, LoadResult, Run};
use ringmain_base::text::{counted, grouped, percent};
use ringmain_command::{Column, Listing};
use ringmain_config::cores::core_list;

const WIDTH: usize = 100;

/// `latency` is a sentence about the test at a fixed rate.
pub(super) fn lines(run: &Run, latency: &str) -> Vec<String> {
    let mut lines = vec![format!(
        "{} at {}: {}, {}, replication factor {}, acks=all, records of 1 KiB",
        run.broker.as_deref().unwrap_or("Broker"),
        run.bootstrap,
        counted(run.nodes.len() as u64, "node"),
        counted(run.partitions as u64, "partition"),
        run.replication_factor,
    )];
    lines.push(String::new());
    hardware(run, &mut lines);
    lines.push(String::new());
    lines.extend(table(run).lines().map(str::to_owned));
    for (at, load) in run.loads.iter().enumerate() {
        let Some(best) = &load.best else { continue };
        lines.push(String::new());
        lines.push(format!("{} ({})", load.title, offered(best.offered)));
        if let Some(delivery) = &best.delivery {
            let text = format!(
                "{} MB/s produced, {} MB/s consumed; end to end p50 {} ms, p99 {} ms.",
                figure(delivery.produced_megabytes_per_second),
                figure(delivery.consumed_megabytes_per_second),
                figure(delivery.end_to_end_ms.p50),
                figure(delivery.end_to_end_ms.p99)
            );
            wrap("  Rates: ", &text, &mut lines);
        }
        wrap("  Why:   ", &load.verdict.text, &mut lines);
        let is_same = |it: &&LoadResult| it.verdict.next_step == load.verdict.next_step;
        let next_step = match run.loads[..at].last().filter(is_same) {
            Some(_) => "As above.",
            None => &load.verdict.next_step,
        };
        wrap("  Next:  ", next_step, &mut lines);
        for warning in &load.warnings {
            wrap("  Warning: ", warning, &mut lines);
        }
    }
    lines.push(String::new());
    wrap("", latency, &mut lines);
    if !run.warnings.is_empty() {
        lines.push(String::new());
    }
    for warning in &run.warnings {
        wrap("Warning: ", warning, &mut lines);
    }
    lines
}

fn hardware(run: &Run, lines: &mut Vec<String>) {
    let mut row = |name: &str, text: &str| wrap(&format!("{name:<11}"), text, lines);
    for node in &run.nodes {
        let place = match node.is_local {
            true => "this host",
            false => &node.address,
        };
        let on = match node.cores.is_empty() {
            true => "unknown cores".to_owned(),
            false => core_list(&node.cores),
        };
        row(&format!("node {}", node.id), &format!("{on} of {place}"));
    }
    let shared = match run.generator.shared_cores.is_empty() {
        true => String::new(),
        false => format!(
            "; shares {} with the broker",
            core_list(&run.generator.shared_cores)
        ),
    };
    row(
        "generator",
        &format!("{} of this host{shared}", core_list(&run.generator.cores)),
    );
    for disk in &run.disks {
        row("disk", &disk_limits(disk, run.nodes.len() > 1));
    }
    if run.disks.is_empty() {
        row("disk", "not measured");
    }
    let link = run.link.as_ref().and_then(|link| match link.is_loopback {
        true => Some("none: the generator uses loopback, so no NIC is tested".to_owned()),
        false => {
            let rate = figure(link.megabytes_per_second?);
            let on = link.interface.as_deref().unwrap_or("the link");
            Some(format!("{on}: {rate} MB/s ({})", link.source))
        }
    });
    row("network", link.as_deref().unwrap_or("not measured"));
}

fn disk_limits(disk: &Disk, has_owners: bool) -> String {
    let limits = [
        ("writes", disk.write_megabytes_per_second, "MB/s"),
        (
            "after a burst",
            disk.sustained_write_megabytes_per_second,
            "MB/s",
        ),
        (
            "durable writes",
            disk.durable_write_megabytes_per_second,
            "MB/s",
        ),
        (
            "on new blocks",
            disk.new_block_write_megabytes_per_second,
            "MB/s",
        ),
        ("reads", disk.read_megabytes_per_second, "MB/s"),
        ("fsyncs", disk.fsyncs_per_second, "a second"),
    ];
    let limits =
        limits.map(|(name, limit, unit)| Some(format!("{name} {} {unit}", figure(limit?))));
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    let name = disk.device.as_ref().unwrap_or(&disk.path);
    match has_owners {
        true => format!("{name} of {}: {}", nodes(&disk.nodes), limits.join(", ")),
        false => format!("{name}: {}", limits.join(", ")),
    }
}

/// Shows the highest utilisation of each resource, or a dash if the resource is unknown or unused.
fn table(run: &Run) -> String {
    let mut table = Listing::new(&[
        Column::Text("LOAD"),
        Column::Number("MB/S"),
        Column::Number("SPREAD"),
        Column::Number("RECORDS/S"),
        Column::Number("P99 MS"),
        Column::Number("DISK"),
        Column::Number("LINK"),
        Column::Number("CORE"),
        Column::Number("GENERATOR"),
        Column::Text("BOTTLENECK"),
    ]);
    for load in &run.loads {
        let Some(best) = &load.best else { continue };
        let share = |resource: Bound| {
            let shares = load.shares.iter().filter(|it| it.resource == resource);
            let highest = shares.map(|it| it.share).reduce(f64::max);
            highest.map_or("-".to_owned(), percent)
        };
        let rates = load.samples.iter().map(|it| it.megabytes_per_second);
        let range = rates.clone().fold(0.0, f64::max) - rates.fold(f64::MAX, f64::min);
        table.row([
            load.title.clone(),
            figure(best.megabytes_per_second),
            percent(range / best.megabytes_per_second.max(1e-9)),
            grouped(best.records_per_second as u64),
            figure(best.latency_ms.p99),
            share(Bound::Disk),
            share(Bound::Link),
            share(Bound::Core),
            share(Bound::Generator),
            load.verdict.label.clone(),
        ]);
    }
    table.text()
}

/// Appends `label` and `text`, and indents continuation lines. Never breaks between a number and its unit.
fn wrap(label: &str, text: &str, lines: &mut Vec<String>) {
    let mut line = label.to_owned();
    for word in text.split(' ') {
        let is_unit = ["%", "MB/s", "ms"]
            .iter()
            .any(|unit| word.starts_with(unit));
        if line.len() > label.len() {
            if line.len() + word.len() >= WIDTH && !is_unit {
                lines.push(std::mem::replace(&mut line, " ".repeat(label.len())));
            } else {
                line.push(' ');
            }
        }
        line.push_str(word);
    }
    lines.push(line);
}
