//! The results of a run, as a table or as JSON.

use std::path::Path;

use comfy_table::{ContentArrangement, Table, presets};
use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};

use super::histogram::{QUANTILES, percentile_text};
use super::meter::Usage;
use super::resources::Bottleneck;
use ringmain_base::text::printable;
use ringmain_base::units::show_bytes;
use ringmain_client::error::io_reason;

/// A table's rows and a JSON object with the same figures.
#[derive(Debug)]
pub struct Report {
    title: String,
    rows: Vec<Vec<String>>,
    /// Shown instead of the table, if there are any.
    lines: Vec<String>,
    json: Map<String, Value>,
    /// Histograms in nanoseconds, by their JSON key.
    histograms: Vec<(String, Histogram<u64>)>,
}

impl Report {
    /// `kind` is the command, and `title` describes the run's conditions.
    pub fn new(kind: &str, title: String) -> Self {
        let mut json = Map::new();
        json.insert("kind".to_owned(), kind.into());
        json.insert("title".to_owned(), title.clone().into());
        Self {
            title,
            rows: Vec::new(),
            lines: Vec::new(),
            json,
            histograms: Vec::new(),
        }
    }

    /// Adds a figure to both the table and the JSON.
    pub fn add(&mut self, label: &str, shown: String, key: &str, value: impl Into<Value>) {
        self.show(label, shown);
        self.json.insert(key.to_owned(), value.into());
    }

    pub(crate) fn add_number(&mut self, label: &str, key: &str, value: f64, decimals: usize) {
        self.add(label, format!("{value:.decimals$}"), key, value);
    }

    pub(crate) fn add_share(&mut self, label: &str, key: &str, share: f64) {
        self.add(label, format!("{:.1} %", share * 100.0), key, share);
    }

    /// `backend` is `None` for a broker that does not report one, such as Apache Kafka.
    pub fn with_io_backend(mut self, backend: Option<String>) -> Self {
        if let Some(backend) = &backend {
            match self.lines.is_empty() {
                true => self.show("I/O backend", backend.clone()),
                false => self.lines.insert(1, format!("I/O backend: {backend}")),
            }
        }
        self.set("io_backend", backend);
        self
    }

    /// A row for the table only.
    pub(crate) fn show(&mut self, label: &str, shown: String) {
        self.show_cells([label.to_owned(), shown]);
    }

    /// A row of any number of columns, for the table only.
    pub(crate) fn show_cells(&mut self, cells: impl Into<Vec<String>>) {
        self.rows.push(cells.into());
    }

    /// Sets text that replaces the title and the table.
    pub fn show_lines(&mut self, lines: Vec<String>) {
        self.lines = lines;
    }

    /// A figure for the JSON form only.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.json.insert(key.to_owned(), value.into());
    }

    /// Nests another report's JSON below `key`, and adds its histograms.
    pub fn include(&mut self, key: &str, part: Self) {
        self.set(key, part.json);
        let named = part.histograms.into_iter();
        self.histograms
            .extend(named.map(|(name, histogram)| (format!("{key}.{name}"), histogram)));
    }

    /// Combines several reports of one kind. The table shows each under its title. The JSON form is that of the first,
    /// with a list of all under `key`.
    pub fn join(key: &str, parts: Vec<Self>) -> Option<Self> {
        let list: Vec<Value> = parts.iter().map(|it| it.json.clone().into()).collect();
        let mut parts = parts.into_iter();
        let mut all = parts.next()?;
        all.set(key, list);
        for (number, part) in (2..).zip(parts) {
            all.show_cells([String::new()]);
            all.show_cells([part.title]);
            all.rows.extend(part.rows);
            let named = part.histograms.into_iter();
            all.histograms
                .extend(named.map(|(name, it)| (format!("{key}-{number}.{name}"), it)));
        }
        Some(all)
    }

    pub fn json(&self) -> &Map<String, Value> {
        &self.json
    }

    pub fn rows(&self) -> &[Vec<String>] {
        &self.rows
    }

    /// A figure by its JSON pointer, `/latency_ms/p50`.
    pub fn number(&self, pointer: &str) -> Option<f64> {
        self.figure(pointer)?.as_f64()
    }

    /// Returns a string by its JSON pointer, or an empty string if there is none.
    pub fn text(&self, pointer: &str) -> String {
        let text = self.figure(pointer).and_then(Value::as_str);
        text.unwrap_or_default().to_owned()
    }

    fn figure(&self, pointer: &str) -> Option<&Value> {
        let (key, rest) = match pointer[1..].split_once('/') {
            Some((key, _)) => (key, &pointer[1 + key.len()..]),
            None => (&pointer[1..], ""),
        };
        self.json.get(key)?.pointer(rest)
    }

    /// Adds the records, the bytes and their resource cost. Units are decimal: MB are 10^6 bytes.
    pub(crate) fn add_throughput(&mut self, records: u64, bytes: u64, usage: &Usage) {
        let seconds = usage.seconds.max(1e-9);
        let gigabytes = bytes as f64 / 1e9;
        let per_gigabyte = |cpu: f64| {
            if gigabytes > 0.0 {
                cpu / gigabytes
            } else {
                0.0
            }
        };
        let per_million = |cpu: f64| cpu * 1e6 / records.max(1) as f64;
        self.set("records", records);
        self.set("bytes", bytes);
        self.add("time", format!("{seconds:.2} s"), "seconds", seconds);
        let rate = records as f64 / seconds;
        let label = "records per second";
        self.add_number(label, "records_per_second", rate, 0);
        let rate = bytes as f64 / 1e6 / seconds;
        self.add_number("MB/s", "megabytes_per_second", rate, 1);
        let cost = per_gigabyte(usage.client_cpu_seconds);
        let label = "client CPU-s/GB";
        self.add_number(label, "client_cpu_seconds_per_gigabyte", cost, 3);
        if let Some(broker) = &usage.broker {
            let cost = per_gigabyte(broker.cpu_seconds);
            let label = "broker CPU-s/GB";
            self.add_number(label, "broker_cpu_seconds_per_gigabyte", cost, 3);
            let cost = per_million(broker.cpu_seconds);
            let key = "broker_cpu_seconds_per_million_records";
            self.add_number("broker CPU-s per million records", key, cost, 3);
            let memory = broker.resident_bytes;
            self.add(
                "broker memory",
                show_bytes(memory),
                "broker_resident_bytes",
                memory,
            );
        } else {
            let shown = "not found on this machine; give --broker-pid".to_owned();
            self.add(
                "broker CPU",
                shown,
                "broker_cpu_seconds_per_gigabyte",
                Value::Null,
            );
        }
        let share = usage.foreign_cpu_share;
        self.add_share("CPU of others", "foreign_cpu_share", share);
        self.add_share("stolen CPU", "steal_share", usage.steal_share);
        self.set("usage", serde_json::to_value(usage).unwrap_or(Value::Null));
    }

    /// Adds the errors that the run recovered from.
    pub(crate) fn add_retries(&mut self, retries: u64, lost: u64) {
        self.add("retries", retries.to_string(), "retries", retries);
        self.add(
            "lost connections",
            lost.to_string(),
            "lost_connections",
            lost,
        );
    }

    pub(crate) fn add_bottleneck(&mut self, bottleneck: &Bottleneck) {
        let value = serde_json::to_value(bottleneck).unwrap_or(Value::Null);
        self.add("bottleneck", bottleneck.text.clone(), "bottleneck", value);
    }

    /// Adds the percentiles of a histogram of nanoseconds, in milliseconds.
    pub(crate) fn add_latency(&mut self, label: &str, key: &str, histogram: &Histogram<u64>) {
        let mut value = json!({
            "max": histogram.max() as f64 / 1e6,
            "mean": histogram.mean() / 1e6,
            "count": histogram.len(),
        });
        let (mut names, mut shown) = (String::new(), String::new());
        for (name, quantile) in QUANTILES {
            let milliseconds = histogram.value_at_quantile(quantile) as f64 / 1e6;
            value[name.replace('.', "_")] = milliseconds.into();
            names += &format!("{name} / ");
            shown += &format!("{milliseconds:.3} / ");
        }
        let label = format!("{label}, ms: {names}max");
        let shown = format!("{shown}{:.3}", histogram.max() as f64 / 1e6);
        self.add(&label, shown, key, value);
        self.histograms.push((key.to_owned(), histogram.clone()));
    }

    /// Writes each histogram as text: the first to `path`, and the others next to it, with their keys in the file
    /// names.
    pub fn write_histograms(&self, path: &Path) -> Result<(), String> {
        if self.histograms.is_empty() {
            return Err("this run has no latencies for --histogram".to_owned());
        }
        for (position, (key, histogram)) in self.histograms.iter().enumerate() {
            let path = match position {
                0 => path.to_owned(),
                _ => path.with_extension(format!("{key}.hgrm")),
            };
            std::fs::write(&path, percentile_text(histogram)).map_err(|error| {
                format!("cannot write {}: {}", path.display(), io_reason(&error))
            })?;
        }
        Ok(())
    }

    pub fn table(&self) -> String {
        if !self.lines.is_empty() {
            let lines = self.lines.iter().map(|line| printable(line));
            lines.collect::<Vec<_>>().join("\n")
        } else {
            let mut table = Table::new();
            table
                .load_style(presets::UTF8_BORDERS_ONLY)
                .set_content_arrangement(ContentArrangement::Disabled);
            for row in &self.rows {
                table.add_row(row.iter().map(|cell| printable(cell)));
            }
            format!("{}\n{table}", printable(&self.title))
        }
    }
}
