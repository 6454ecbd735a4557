//! Extracts the comparable figures from one file's runs, whichever benchmark and version wrote them.

use serde::Deserialize;
use serde_json::Value;

use super::input::kind;
use crate::bench::page::{doubts, number, time};
use crate::bench::results::{Disk, Host, LoadResult, Offered, RUN_KEY, Run};
use crate::bench::scale::results::Scaling;
use ringmain_base::text::{counted, percent};
use ringmain_base::units::show_bytes;

#[derive(Debug, Default)]
pub struct Side {
    pub kind: String,
    pub(crate) runs: usize,
    pub(crate) facts: Vec<Fact>,
    pub(crate) loads: Vec<Load>,
    pub(crate) warnings: Vec<String>,
}

/// A condition under which figures were measured.
#[derive(Debug)]
pub struct Fact {
    pub class: Class,
    /// The key of the load that the fact applies to; empty if it applies to all.
    pub load: String,
    pub name: String,
    /// The distinct values across the runs.
    pub values: Vec<String>,
    /// The value of a measured limit, which varies from run to run.
    pub measured: Option<f64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Expected to differ.
    Identity,
    Hardware,
    Parameter,
}

#[derive(Debug, Default)]
pub struct Load {
    pub key: String,
    pub(crate) title: String,
    /// `bench all` repeats one of its loads under the keys of earlier versions.
    pub(crate) is_repeat: bool,
    pub samples: Vec<(Metric, Vec<f64>)>,
    /// From the last run, as is `curve`.
    pub(crate) bottleneck: String,
    /// MB/s and p99 as the load rose.
    pub(crate) curve: Vec<(f64, f64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    pub name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) is_more_better: bool,
}

const fn rate(name: &'static str, unit: &'static str) -> Metric {
    Metric {
        name,
        unit,
        is_more_better: true,
    }
}

const fn cost(name: &'static str, unit: &'static str) -> Metric {
    Metric {
        name,
        unit,
        is_more_better: false,
    }
}

const THROUGHPUT: Metric = rate("throughput", "MB/s");
const P50: Metric = cost("latency p50", "ms");
const P99: Metric = cost("latency p99", "ms");
const END_TO_END_P50: Metric = cost("end to end p50", "ms");
const END_TO_END_P99: Metric = cost("end to end p99", "ms");
const CPU: Metric = cost("broker CPU", "µs/record");

/// By JSON pointer, in the output of the single benchmarks.
const METRICS: [(&str, Metric); 17] = [
    ("/megabytes_per_second", THROUGHPUT),
    ("/end_to_end_ms/p50", END_TO_END_P50),
    ("/end_to_end_ms/p99", END_TO_END_P99),
    ("/latency_ms/p50", P50),
    ("/latency_ms/p99", P99),
    ("/broker_cpu_seconds_per_million_records", CPU),
    ("/round_trip_ms/p50", cost("round trip p50", "ms")),
    ("/round_trip_ms/p99", cost("round trip p99", "ms")),
    (
        "/limit/write_megabytes_per_second",
        rate("best write", "MB/s"),
    ),
    (
        "/limit/durable_write_megabytes_per_second",
        rate("best durable write", "MB/s"),
    ),
    (
        "/limit/read_megabytes_per_second",
        rate("best read", "MB/s"),
    ),
    ("/limit/fsyncs_per_second", rate("fsyncs", "per s")),
    (
        "/sequential_write_megabytes_per_second",
        rate("sequential write", "MB/s"),
    ),
    (
        "/sequential_read_megabytes_per_second",
        rate("sequential read", "MB/s"),
    ),
    (
        "/write_and_flush/0/per_second",
        rate("4 KiB write and fsync", "per s"),
    ),
    ("/write_and_flush_4096_ms/p50", cost("fsync p50", "ms")),
    ("/write_and_flush_4096_ms/p99", cost("fsync p99", "ms")),
];

const PARAMETERS: [(&str, &str); 14] = [
    ("record_size_bytes", "record size"),
    ("batch_bytes", "batch size"),
    ("batches_per_request", "batches per request"),
    ("fetch_bytes", "fetch size"),
    ("acks", "acks"),
    ("connections", "connections"),
    ("consumers", "consumers"),
    ("in_flight", "requests in flight"),
    ("partitions", "partitions"),
    ("replication_factor", "replication factor"),
    ("keys", "keys"),
    ("skew", "skew"),
    ("rate", "rate (records/s)"),
    ("loopback", "loopback"),
];

/// Other programs distort a run if they use more than this fraction of all cores.
const FOREIGN_SHARE_MAX: f64 = 0.1;

/// The most entries per file, because lookups are linear. Real files have far fewer.
const ENTRIES_MAX: usize = 1000;

impl Side {
    /// The error completes a sentence about the file.
    pub fn of(runs: &[Value]) -> Result<Self, String> {
        let mut side = Self {
            kind: runs.first().map(kind).unwrap_or_default().to_owned(),
            runs: runs.len(),
            ..Self::default()
        };
        for run in runs {
            side.add_run(run)?;
        }
        side.loads.retain(|load| !load.samples.is_empty());
        match side.loads.is_empty() {
            true => Err("has no measurements".to_owned()),
            false => Ok(side),
        }
    }

    fn add_run(&mut self, json: &Value) -> Result<(), String> {
        let damaged = |error| format!("is damaged ({error})");
        if let Some(host) = json.get("host") {
            self.add_host(&Host::deserialize(host).map_err(damaged)?);
        }
        let backend = json["io_backend"].as_str().unwrap_or_default();
        self.add_fact(Class::Identity, "", "I/O backend", backend.to_owned());
        match kind(json) {
            "scale" => self.add_scaling(&Scaling::deserialize(json).map_err(damaged)?)?,
            "all" => {
                let run = json
                    .get(RUN_KEY)
                    .map(Run::deserialize)
                    .transpose()
                    .map_err(damaged)?;
                if let Some(run) = &run {
                    self.add_all(run)?;
                }
                for key in ["produce", "consume", "end_to_end"] {
                    if let Some(part) = json.get(key) {
                        self.add_single(key, part, run.is_some() && key != "end_to_end")?;
                    }
                }
                if run.is_none() {
                    let limit = json["disk"]["sequential_write_megabytes_per_second"].as_f64();
                    // This test fsyncs only once, at the end, so it is not comparable with the durable rate.
                    self.add_limit("sequential disk writes", limit);
                }
            }
            other => self.add_single(&other.replace('-', "_"), json, false)?,
        }
        Ok(())
    }

    fn add_single(&mut self, key: &str, json: &Value, is_repeat: bool) -> Result<(), String> {
        let title = match json["loopback"].as_bool() {
            Some(true) => "loopback".to_owned(),
            _ => key.replace('_', " "),
        };
        let load = self.load(key, &title)?;
        load.is_repeat = is_repeat;
        for (pointer, metric) in METRICS {
            match json.pointer(pointer) {
                None | Some(Value::Null) => {}
                Some(value) => {
                    let number = value.as_f64().ok_or_else(|| {
                        format!("is damaged (`{}` is not a number)", &pointer[1..])
                    })?;
                    load.add(metric, number)?;
                }
            }
        }
        load.bottleneck = json["bottleneck"]["text"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        for (name, label) in PARAMETERS {
            let value = match json.get(name) {
                None => continue,
                Some(Value::Null) => "none".to_owned(),
                Some(Value::String(text)) => text.clone(),
                Some(value) => match value.as_f64() {
                    Some(bytes) if name.ends_with("_bytes") => show_bytes(bytes as u64),
                    Some(number) => number.to_string(),
                    None => value.to_string(),
                },
            };
            self.add_fact(Class::Parameter, key, label, value);
        }
        // Only the title has the codec, after the acks.
        let conditions = json["title"]
            .as_str()
            .and_then(|it| it.split_once(", acks "));
        if let Some(codec) = conditions.and_then(|(_, rest)| rest.split(", ").nth(1)) {
            self.add_fact(Class::Parameter, key, "compression", codec.to_lowercase());
        }
        if let Some(cores) = json["usage"]["resources"]["core_busy_shares"].as_object()
            && !self.facts.iter().any(|it| it.name == "CPU model")
        {
            self.add_fact(Class::Hardware, "", "host cores", cores.len().to_string());
        }
        for doubt in json.as_object().map(doubts).unwrap_or_default() {
            self.warn(doubt);
        }
        if json.get("sweep").is_some() && json.get("long_runs").is_none() {
            self.warn("Its release measured a disk's peaks with ordinary pages, not its sustained rates with huge pages.".to_owned());
        }
        if json["disks"].as_array().is_some_and(|it| it.len() > 1) {
            self.warn("Only the first of its disks is compared.".to_owned());
        }
        let foreign = json["foreign_cpu_share"].as_f64().unwrap_or_default();
        if foreign > FOREIGN_SHARE_MAX && !is_repeat {
            let most = percent(FOREIGN_SHARE_MAX);
            self.warn(format!(
                "Other programs took more than {most} of the host's CPU time."
            ));
        }
        Ok(())
    }

    fn add_all(&mut self, run: &Run) -> Result<(), String> {
        if run.broker.is_none() {
            self.warn("The broker is not identified as Ringmain, which fsyncs before it acknowledges. Apache Kafka by default does not.".to_owned());
        }
        let broker = run
            .broker
            .clone()
            .unwrap_or_else(|| "not identified".to_owned());
        self.add_fact(Class::Identity, "", "broker", broker);
        self.add_fact(Class::Identity, "", "address", run.bootstrap.clone());
        self.add_fact(Class::Identity, "", "started", time(run.started_at_ms));
        self.add_host(&run.generator.host);
        self.add_fact(Class::Hardware, "", "nodes", run.nodes.len().to_string());
        if run.nodes.iter().all(|it| !it.cores.is_empty()) {
            let cores: usize = run.nodes.iter().map(|it| it.cores.len()).sum();
            self.add_fact(Class::Hardware, "", "broker cores", cores.to_string());
        }
        self.add_fact(
            Class::Hardware,
            "",
            "generator cores",
            run.generator.cores.len().to_string(),
        );
        let writes = run.disks.iter().filter_map(Disk::steady_write_limit);
        self.add_limit("disk writes", writes.reduce(|a, b| a + b));
        if let Some(link) = &run.link {
            let network = if link.is_loopback {
                "loopback"
            } else {
                "a link"
            };
            self.add_fact(Class::Hardware, "", "network", network.to_owned());
            self.add_limit(
                "link speed",
                link.megabytes_per_second.filter(|_| !link.is_loopback),
            );
        }
        self.add_fact(
            Class::Parameter,
            "",
            "partitions",
            run.partitions.to_string(),
        );
        self.add_fact(
            Class::Parameter,
            "",
            "replication factor",
            run.replication_factor.to_string(),
        );
        run.warnings.iter().for_each(|it| self.warn(it.clone()));
        run.loads.iter().try_for_each(|load| self.add_load(load))
    }

    fn add_load(&mut self, result: &LoadResult) -> Result<(), String> {
        let load = self.load(&result.name, &result.title)?;
        let best = result.best.iter().filter(|_| result.samples.is_empty());
        for sample in result.samples.iter().chain(best) {
            load.add(THROUGHPUT, sample.megabytes_per_second)?;
            load.add(P50, sample.latency_ms.p50)?;
            load.add(P99, sample.latency_ms.p99)?;
            if let Some(delivery) = &sample.delivery {
                load.add(END_TO_END_P50, delivery.end_to_end_ms.p50)?;
                load.add(END_TO_END_P99, delivery.end_to_end_ms.p99)?;
            }
            if let Some(cores) = sample
                .broker_cpu_cores
                .filter(|_| sample.records_per_second > 0.0)
            {
                load.add(CPU, cores * 1e6 / sample.records_per_second)?;
            }
        }
        load.bottleneck = match &result.best {
            Some(best) => format!(
                "{}, at {} × {} requests in flight",
                result.verdict.label, best.offered.connections, best.offered.in_flight
            ),
            None => String::new(),
        };
        load.curve = result
            .steps
            .iter()
            .map(|it| (it.megabytes_per_second, it.latency_ms.p99))
            .collect();
        let sizes = format!(
            "{} in batches of {}",
            show_bytes(result.record_bytes),
            show_bytes(result.batch_bytes)
        );
        self.add_fact(Class::Parameter, &result.name, "records", sizes);
        // Latency rises with the requests in flight, and each run finds its own best number.
        if let Some(Offered {
            connections,
            in_flight,
        }) = result.best.as_ref().map(|it| &it.offered)
        {
            let offered = format!("{connections} × {in_flight}");
            self.add_fact(
                Class::Parameter,
                &result.name,
                "requests in flight",
                offered,
            );
        }

        for warning in &result.warnings {
            self.warn(format!("{}: {warning}", result.title));
        }
        Ok(())
    }

    fn add_scaling(&mut self, scaling: &Scaling) -> Result<(), String> {
        self.add_fact(Class::Identity, "", "version", scaling.version.clone());
        self.add_fact(Class::Identity, "", "started", time(scaling.started_at_ms));
        for (name, value) in scaling.load.facts() {
            self.add_fact(Class::Parameter, "", &name, value);
        }
        scaling.warnings.iter().for_each(|it| self.warn(it.clone()));
        for step in &scaling.steps {
            let load = self.load(
                &format!("cores_{}", step.cores),
                &counted(step.cores as u64, "core"),
            )?;
            for sample in &step.samples {
                load.add(rate("throughput", "records/s"), sample.records_per_second)?;
                load.add(CPU, sample.cpu_us_per_record)?;
                load.add(P99, sample.latency_p99_ms)?;
            }
            load.bottleneck.clone_from(&step.verdict.label);
        }
        Ok(())
    }

    fn add_host(&mut self, host: &Host) {
        if host.cores == 0 {
            return;
        }
        let memory = format!("{:.0} GiB", host.memory_bytes as f64 / f64::from(1 << 30));
        self.add_fact(Class::Identity, "", "host", host.name.clone());
        self.add_fact(Class::Hardware, "", "CPU model", host.cpu_model.clone());
        self.add_fact(Class::Hardware, "", "host cores", host.cores.to_string());
        self.add_fact(Class::Hardware, "", "memory", memory);
        self.add_fact(Class::Hardware, "", "kernel", host.kernel.clone());
    }

    /// Keeps the value of the first run.
    fn add_limit(&mut self, name: &str, megabytes_per_second: Option<f64>) {
        if let Some(limit) = megabytes_per_second
            && !self.facts.iter().any(|it| it.name == name)
        {
            self.facts.push(Fact {
                class: Class::Hardware,
                load: String::new(),
                name: name.to_owned(),
                values: vec![format!("{} MB/s", number(limit))],
                measured: Some(limit),
            });
        }
    }

    fn add_fact(&mut self, class: Class, load: &str, name: &str, value: String) {
        /// Enough to show that the runs differ.
        const VALUES_MAX: usize = 4;
        if value.is_empty() {
            return;
        }
        match self
            .facts
            .iter_mut()
            .find(|it| it.load == load && it.name == name)
        {
            Some(fact) if fact.values.contains(&value) || fact.values.len() == VALUES_MAX => {}
            Some(fact) => fact.values.push(value),
            None => self.facts.push(Fact {
                class,
                load: load.to_owned(),
                name: name.to_owned(),
                values: vec![value],
                measured: None,
            }),
        }
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.len() < ENTRIES_MAX && !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn load(&mut self, key: &str, title: &str) -> Result<&mut Load, String> {
        let index = self
            .loads
            .iter()
            .position(|it| it.key == key)
            .unwrap_or(self.loads.len());
        if index == ENTRIES_MAX {
            return Err(format!("has more than {ENTRIES_MAX} different loads"));
        }
        if index == self.loads.len() {
            self.loads.push(Load {
                key: key.to_owned(),
                title: title.to_owned(),
                ..Load::default()
            });
        }
        Ok(&mut self.loads[index])
    }
}

impl Load {
    fn add(&mut self, metric: Metric, value: f64) -> Result<(), String> {
        if !(0.0..1e15).contains(&value) {
            return Err(format!(
                "is damaged ({} is {} {})",
                metric.name,
                number(value),
                metric.unit
            ));
        }
        match self.samples.iter_mut().find(|it| it.0 == metric) {
            Some((_, samples)) => samples.push(value),
            None => self.samples.push((metric, vec![value])),
        }
        Ok(())
    }
}
