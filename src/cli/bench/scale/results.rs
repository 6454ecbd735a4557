//! The JSON form of `bench scale`, which `bench compare` reads back. A share of 1 is 100 %.

use clap::{Args, value_parser};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::plan::Placement;
use super::verdict::verdict;
use crate::bench::results::{Host, Verdict};
use ringmain_base::compact::SortCompact;
use ringmain_base::units::{parse_bytes, show_bytes};
use ringmain_command::options::parse_pair;

/// The maximum that `bench produce` accepts.
const CONNECTIONS_MAX: usize = 1024;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Scaling {
    pub kind: String,
    pub version: String,
    pub(crate) started_at_ms: i64,
    pub host: Host,
    pub(crate) io_backend: String,
    pub data_dir: String,
    pub load: Load,
    pub(crate) steps: Vec<Step>,
    pub(crate) warnings: Vec<String>,
}

// Batches are small by default, so that the cores saturate before the disk does.
#[derive(Debug, Clone, Default, Args, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// Size of each record's value.
    #[arg(long = "record-size", value_name = "BYTES", default_value = "100", value_parser = parse_bytes)]
    pub(crate) record_size_bytes: u64,
    /// Maximum batch size; a batch holds at least one record.
    #[arg(long, value_name = "BYTES", default_value = "1", value_parser = parse_bytes)]
    pub(crate) batch_bytes: u64,
    /// Batches per request, each for a different partition; at most --partitions-per-core are used.
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = value_parser!(u16).range(1..=1024))]
    pub(crate) batches_per_request: u16,
    /// Partitions for each core of the broker.
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = value_parser!(u16).range(1..=1024))]
    pub(crate) partitions_per_core: u16,
    /// Connections for each core of the broker, each on its own thread; at most 1,024 in all.
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = value_parser!(u16).range(1..=1024))]
    pub(crate) connections_per_core: u16,
    /// In-flight requests per connection.
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = value_parser!(u16).range(1..=1024))]
    pub in_flight: u16,
    /// Broker setting; can be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub(crate) settings: Vec<(String, String)>,
}

impl Load {
    pub fn partitions(&self, cores: usize) -> usize {
        cores * usize::from(self.partitions_per_core)
    }

    pub(crate) fn connections(&self, cores: usize) -> usize {
        (cores * usize::from(self.connections_per_core)).min(CONNECTIONS_MAX)
    }

    /// Returns human-readable names and values.
    pub(crate) fn facts(&self) -> Vec<(String, String)> {
        let batch = match self.batch_bytes > self.record_size_bytes {
            true => format!("up to {}", show_bytes(self.batch_bytes)),
            false => "1 record".to_owned(),
        };
        let settings: Vec<_> = self
            .settings
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let settings = if settings.is_empty() {
            "defaults".to_owned()
        } else {
            settings.join(", ")
        };
        let facts = [
            ("record size", show_bytes(self.record_size_bytes)),
            ("batch size", batch),
            ("batches per request", self.batches_per_request.to_string()),
            ("partitions per core", self.partitions_per_core.to_string()),
            (
                "connections per core",
                self.connections_per_core.to_string(),
            ),
            ("requests in flight", self.in_flight.to_string()),
            ("broker settings", settings),
        ];
        facts.map(|(name, value)| (name.to_owned(), value)).into()
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    pub cores: usize,
    pub(crate) broker_cores: Vec<usize>,
    pub(crate) generator_cores: Vec<usize>,
    pub(crate) generator_shares_cores: bool,
    pub partitions: usize,
    pub(crate) connections: usize,
    /// The sample with the median throughput, to which the fields below refer.
    #[serde(flatten)]
    pub(crate) median: Sample,
    /// Throughput divided by the throughput on one core.
    pub(crate) speedup: f64,
    /// The speedup divided by the number of cores.
    pub(crate) efficiency: f64,
    /// `None` on one core.
    pub(crate) independent: Option<Independent>,
    pub(crate) verdict: Verdict,
    /// In rising order of throughput.
    pub samples: Vec<Sample>,
}

impl Step {
    /// `first` is the single-core step, or `None` when creating that step.
    pub fn new(
        placement: &Placement,
        load: &Load,
        mut samples: Vec<Sample>,
        independent: &[Vec<Sample>],
        first: Option<&Self>,
        cpu_quota: Option<f64>,
    ) -> Self {
        let independent = Independent::of(&samples, independent);
        samples.sort_compact_by(|a, b| a.records_per_second.total_cmp(&b.records_per_second));
        let median = samples
            .get(samples.len().saturating_sub(1) / 2)
            .cloned()
            .unwrap_or_default();
        let speedup = first.map_or(1.0, |first| {
            median.records_per_second / first.median.records_per_second
        });
        let cores = placement.broker.len();
        Self {
            cores,
            broker_cores: placement.broker.clone(),
            generator_cores: placement.generator.clone(),
            generator_shares_cores: placement.is_shared(),
            partitions: load.partitions(cores),
            connections: load.connections(cores),
            speedup,
            efficiency: speedup / cores as f64,
            verdict: verdict(placement, &median, cpu_quota),
            independent,
            median,
            samples,
        }
    }

    /// The lowest and highest sample, if there are several.
    pub fn range(&self, figure: fn(&Sample) -> f64) -> Option<(f64, f64)> {
        let values = self.samples.iter().map(figure);
        let range = values.clone().reduce(f64::min).zip(values.reduce(f64::max));
        range.filter(|_| self.samples.len() > 1)
    }
}

/// Single-core brokers that share nothing, run on a step's cores with the same total load. They use the same disk and
/// generator, so their throughput is the upper bound for one broker on this host.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Independent {
    /// The total of all brokers, in the round with the median ratio.
    pub records_per_second: f64,
    pub cpu_us_per_record: f64,
    pub fsyncs_per_record: f64,
    /// The multi-core broker's throughput divided by the independent brokers', in the same round.
    pub ratio: f64,
    /// The lowest and highest ratio of all rounds.
    pub ratio_range: [f64; 2],
}

impl Independent {
    /// Both slices are indexed by round.
    fn of(together: &[Sample], apart: &[Vec<Sample>]) -> Option<Self> {
        let rounds = together.iter().zip(apart).map(|(together, apart)| {
            let rate: f64 = apart.iter().map(|it| it.records_per_second).sum();
            let per_record = |of: fn(&Sample) -> f64| {
                apart
                    .iter()
                    .map(|it| of(it) * it.records_per_second / rate)
                    .sum()
            };
            Self {
                records_per_second: rate,
                cpu_us_per_record: per_record(|it| it.cpu_us_per_record),
                fsyncs_per_record: per_record(|it| it.counts.fsyncs_per_record),
                ratio: together.records_per_second / rate,
                ..Self::default()
            }
        });
        let mut rounds: Vec<Self> = rounds.collect();
        rounds.sort_compact_by(|a, b| a.ratio.total_cmp(&b.ratio));
        Some(Self {
            ratio_range: [rounds.first()?.ratio, rounds.last()?.ratio],
            ..rounds.swap_remove((rounds.len() - 1) / 2)
        })
    }
}

/// Counted over the topic's creation, the warm-up and the sample.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    pub(crate) fsyncs_per_record: f64,
    pub(crate) wakeups_per_record: f64,
    /// Messages between cores.
    pub(crate) messages_per_record: f64,
}

/// One measurement of one scratch broker.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    pub seconds: f64,
    pub(crate) records_per_second: f64,
    pub(crate) megabytes_per_second: f64,
    /// Summed over all the broker's threads.
    pub(crate) cpu_us_per_record: f64,
    pub(crate) latency_p99_ms: f64,
    /// CPU seconds per second.
    pub(crate) broker_cpu_cores: f64,
    pub(crate) generator_cpu_cores: f64,
    /// Each core's utilisation by all processes, in the order of `broker_cores`.
    pub(crate) broker_core_busy_shares: Vec<f64>,
    pub(crate) generator_core_busy_share: f64,
    pub(crate) busiest_generator_thread_share: f64,
    pub(crate) disk_busy_share: f64,
    pub(crate) steal_share: f64,
    #[serde(flatten)]
    pub(crate) counts: Counts,
}

impl Sample {
    /// Parses the JSON form of `bench produce`. Returns `None` if no record was acknowledged.
    pub fn of(produced: &Value, placement: &Placement, counts: Counts) -> Option<Self> {
        let number = |pointer: &str| produced.pointer(pointer).and_then(Value::as_f64);
        let resource = |name: &str| number(&format!("/usage/resources/{name}")).unwrap_or_default();
        let busy = |cores: &[usize]| -> Vec<f64> {
            cores
                .iter()
                .map(|core| resource(&format!("core_busy_shares/{core}")))
                .collect()
        };
        let seconds = number("/seconds")?;
        Some(Self {
            seconds,
            records_per_second: number("/records_per_second").filter(|it| *it > 0.0)?,
            megabytes_per_second: number("/megabytes_per_second")?,
            cpu_us_per_record: number("/broker_cpu_seconds_per_million_records")?,
            latency_p99_ms: number("/latency_ms/p99")?,
            broker_cpu_cores: number("/usage/broker/cpu_seconds")? / seconds,
            generator_cpu_cores: number("/usage/client_cpu_seconds")? / seconds,
            broker_core_busy_shares: busy(&placement.broker),
            generator_core_busy_share: mean(&busy(&placement.generator)),
            busiest_generator_thread_share: resource("client_thread_busy_share"),
            disk_busy_share: resource("busiest_disk/busy_share").min(1.0),
            steal_share: number("/steal_share")?,
            counts,
        })
    }
}

pub(crate) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len().max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn independent_brokers_are_compared_round_by_round() {
        let sample = |records_per_second, cpu_us_per_record| Sample {
            records_per_second,
            cpu_us_per_record,
            ..Sample::default()
        };
        let apart = [1.0, 2.0, 4.0].map(|it| vec![sample(25.0 * it, 8.0), sample(75.0 * it, 4.0)]);
        let found =
            Independent::of(&[75.0, 180.0, 200.0].map(|it| sample(it, 0.0)), &apart).unwrap();
        assert_eq!((found.ratio, found.ratio_range), (0.75, [0.5, 0.9]));
        assert_eq!(
            (found.records_per_second, found.cpu_us_per_record),
            (100.0, 5.0)
        );
    }
}
