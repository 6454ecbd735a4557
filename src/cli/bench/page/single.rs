//! The page of `bench produce`, `consume`, `end-to-end`, `disk` and `net`.

use serde_json::Value;

use super::chart::{self, Bar, Column, Series, TONES};
use super::html::{Html, html};
use super::{Page, card, facts, host_facts, number, panels, stat, stats, time, warnings};
use crate::bench::host::this_host;
use ringmain_base::TimestampMs;
use ringmain_base::compact::SortCompact;
use ringmain_base::text::percent;
use ringmain_base::units::show_bytes;
use ringmain_loadgen::report::Report;

/// JSON pointer, label and unit.
const HEADLINES: [(&str, &str, &str); 11] = [
    ("/megabytes_per_second", "Throughput", "MB/s"),
    ("/records_per_second", "Records", "per second"),
    ("/end_to_end_ms/p99", "End-to-end latency, p99", "ms"),
    ("/latency_ms/p99", "Request latency, p99", "ms"),
    (
        "/broker_cpu_seconds_per_million_records",
        "Broker CPU",
        "µs per record",
    ),
    ("/round_trip_ms/p50", "Round trip, p50", "ms"),
    ("/limit/write_megabytes_per_second", "Writes", "MB/s"),
    (
        "/limit/durable_write_megabytes_per_second",
        "Writes with fsync",
        "MB/s",
    ),
    ("/limit/read_megabytes_per_second", "Reads", "MB/s"),
    ("/limit/fsyncs_per_second", "Fsyncs", "per second"),
    ("/limit/write_iops", "Writes of 4 KiB", "IOPS"),
];

pub(crate) fn page(report: &Report) -> Page {
    let (kind, title) = (report.text("/kind"), report.text("/title"));
    let conditions = title.strip_prefix(&format!("{kind}: ")).unwrap_or(&title);
    let is_loopback = report.json().get("loopback") == Some(&Value::Bool(true));
    let note = if is_loopback {
        "over loopback, which uses no NIC"
    } else {
        ""
    };
    let headlines = HEADLINES.iter().filter_map(|(pointer, label, unit)| {
        Some(stat(label, &number(report.number(pointer)?), unit, note))
    });
    let charts = panels([
        ("Latency", latencies(report.json())),
        ("Writes with fsync", durable_writes(report)),
        ("Sustained write", long_write(report)),
        ("Load by core of this host", cores(report)),
    ]);
    let rows = report.rows().iter().map(|row| {
        let cell = |(index, text): (usize, &String)| match index + 1 == row.len() {
            true => html!("<td colspan='9'>{}</td>", text),
            false => html!("<td>{}</td>", text),
        };
        html!(
            "<tr>{}</tr>",
            row.iter().enumerate().map(cell).collect::<Html>()
        )
    });
    let rows = html!(
        "<div class='scroll' tabindex='0'><table class='prose'>{}</table></div>",
        rows.collect::<Html>()
    );
    Page {
        title: format!("Benchmark: {kind}"),
        subtitle: format!("{conditions} · {}", time(TimestampMs::now().0)),
        sections: vec![
            stats(headlines),
            warnings(&doubts(report.json())),
            html!("<section class='card'>{}</section>", charts),
            card("Results", Html::default(), rows),
            facts("Hardware of this host", &host_facts(&this_host())),
        ],
        command: kind,
        method: "One run; repeat it and use ringmain bench compare to see the spread.",
    }
}

/// Returns the reasons why a measured limit is uncertain.
pub(crate) fn doubts(json: &serde_json::Map<String, Value>) -> Vec<String> {
    let reasons = json.get("limit").and_then(|it| it["unsure"].as_array());
    let reasons = reasons.into_iter().flatten().filter_map(Value::as_str);
    reasons
        .map(|it| format!("The limit is unsure: {it}."))
        .collect()
}

/// The percentiles of every latency in a report's JSON form.
pub(crate) fn latencies(json: &serde_json::Map<String, Value>) -> Html {
    const KEYS: [&str; 6] = ["p50", "p90", "p99", "p99_9", "p99_99", "max"];
    const NAMES: [&str; 6] = ["p50", "p90", "p99", "p99.9", "p99.99", "max"];
    let latencies = json.iter().filter_map(|(key, value)| {
        let points = KEYS
            .iter()
            .zip(0..)
            .map(|(key, x)| Some((f64::from(x), value[*key].as_f64()?)));
        Some((latency_name(key)?, points.collect::<Option<Vec<_>>>()?))
    });
    let series: Vec<Series> = latencies
        .zip(TONES)
        .map(|((name, points), tone)| Series { name, tone, points })
        .collect();
    match series.is_empty() {
        true => Html::default(),
        false => chart::lines_over(&NAMES, "Percentile", "Latency (ms)", &series),
    }
}

fn latency_name(key: &str) -> Option<String> {
    let name = key.strip_suffix("_ms")?;
    let written = name
        .strip_prefix("write_and_flush_")
        .and_then(|it| it.parse().ok());
    match (name, written) {
        (_, Some(bytes)) => Some(format!("{} and fsync", show_bytes(bytes))),
        // The generator's own delay is shown only in the table.
        ("send_lateness", _) => None,
        ("latency", _) => Some("request".to_owned()),
        _ => Some(name.replace('_', " ")),
    }
}

fn durable_writes(report: &Report) -> Html {
    let Some(Value::Array(rows)) = report.json().get("write_and_flush") else {
        return Html::default();
    };
    let column = |row: &Value| {
        Some(Column {
            label: show_bytes(row["write_bytes"].as_u64()?),
            value: row["megabytes_per_second"].as_f64()?,
            tone: "accent",
            ..Column::default()
        })
    };
    let columns: Vec<_> = rows.iter().filter_map(column).collect();
    chart::columns(
        ("Size of a write, one at a time", "Throughput (MB/s)"),
        0.0,
        &[],
        &columns,
    )
}

fn long_write(report: &Report) -> Html {
    let Some(Value::Array(windows)) = report.json().get("long_write") else {
        return Html::default();
    };
    let points = windows.iter().scan(0.0, |seconds, window| {
        *seconds += window["seconds"].as_f64()?;
        Some((*seconds, window["megabytes_per_second"].as_f64()?))
    });
    let series = Series {
        name: "write".to_owned(),
        tone: "accent",
        points: points.collect(),
    };
    chart::lines("Time (s)", "Throughput (MB/s)", &[series])
}

fn cores(report: &Report) -> Html {
    let usage = report.json().get("usage");
    let shares = usage.and_then(|it| it["resources"]["core_busy_shares"].as_object());
    if shares.is_some_and(|it| it.is_empty()) {
        return html!(
            "<p class='muted'>Not measured: the kernel counts CPU time in ticks of 10 ms. Run for longer.</p>"
        );
    }
    let core = |(core, share): (&String, &Value)| Some((core.parse().ok()?, share.as_f64()?));
    let mut cores: Vec<(usize, f64)> = shares.into_iter().flatten().filter_map(core).collect();
    cores.sort_compact_by_key(|it| it.0);
    load_by_core(&cores)
}

/// `cores` holds each core's number and the fraction of the time that it was busy.
pub(crate) fn load_by_core(cores: &[(usize, f64)]) -> Html {
    const BARS_MAX: usize = 4;
    if cores.len() <= BARS_MAX {
        let bar = |(core, busy): &(usize, f64)| Bar {
            label: format!("Core {core}"),
            value: format!("{} busy", percent(*busy)),
            share: *busy,
            tone: "accent",
            ..Bar::default()
        };
        return cores.iter().map(|it| bar(it).html()).collect();
    }
    let column = |(core, busy): &(usize, f64)| Column {
        label: core.to_string(),
        value: (busy * 100.0).round().min(100.0),
        tone: "accent",
        ..Column::default()
    };
    let columns: Vec<_> = cores.iter().map(column).collect();
    chart::columns(("Core", "Busy (%)"), 100.0, &[], &columns)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_run_within_one_clock_tick_says_why_it_has_no_load_by_core() {
        for (shares, expected) in [(json!({}), "Not measured"), (json!({"3": 0.5}), "Core 3")] {
            let mut report = Report::new("produce", String::new());
            report.set("usage", json!({"resources": {"core_busy_shares": shares}}));
            assert!(cores(&report).to_string().contains(expected), "{expected}");
        }
    }
}
