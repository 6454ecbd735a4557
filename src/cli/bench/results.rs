//! The results of one `bench all`, which its JSON form has under `run`.
//!
//! Rates are per second, MB are 10^6 bytes, and a share of 1 is 100 %. `None` and an empty list
//! mean unknown, never zero. Files of other versions are read too, so every field has a default.

use serde::{Deserialize, Serialize};

/// The key of a [`Run`] in the JSON form of `bench all`.
pub(super) const RUN_KEY: &str = "run";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Run {
    /// The version of the `ringmain` that generated the load.
    pub version: String,
    pub(crate) started_at_ms: i64,
    pub seconds: f64,
    pub bootstrap: String,
    /// For example `Ringmain 0.1.0`; `None` if the broker does not identify itself.
    pub broker: Option<String>,
    pub partitions: usize,
    pub replication_factor: usize,
    pub(crate) generator: Generator,
    pub nodes: Vec<Node>,
    /// Each disk once, even if several nodes or data directories share it.
    pub(crate) disks: Vec<Disk>,
    /// The network between the generator and the brokers.
    pub link: Option<Link>,
    pub(crate) loads: Vec<LoadResult>,
    /// Complete sentences about what is unknown or uncertain in the run, and how to find it out.
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Host {
    pub name: String,
    pub(crate) cpu_model: String,
    pub cores: usize,
    pub memory_bytes: u64,
    pub(crate) kernel: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Generator {
    pub host: Host,
    /// The cores that the generator may run on.
    pub cores: Vec<usize>,
    /// The subset of `cores` that a broker also runs on.
    pub(crate) shared_cores: Vec<usize>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    pub id: i32,
    pub address: String,
    /// Whether the node runs on the generator's host. The hardware of other hosts is unknown.
    pub(crate) is_local: bool,
    pub cores: Vec<usize>,
    pub(crate) data_dirs: Vec<String>,
}

/// A disk's limits: what it sustains at the best size, depth and number of writers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Disk {
    /// A directory on the disk.
    pub path: String,
    /// The kernel's name, such as `nvme0n1`.
    pub(crate) device: Option<String>,
    /// The nodes that store data on it.
    pub nodes: Vec<i32>,
    pub(crate) write_megabytes_per_second: Option<f64>,
    /// Set only if the disk's write rate fell after a burst.
    pub(crate) sustained_write_megabytes_per_second: Option<f64>,
    pub(crate) durable_write_megabytes_per_second: Option<f64>,
    /// The rate of the write that filled the scratch file. The other write rates are for overwrites.
    pub(crate) new_block_write_megabytes_per_second: Option<f64>,
    pub(crate) read_megabytes_per_second: Option<f64>,
    /// Repeats the read limit, for programs that read the JSON of earlier releases.
    pub(crate) huge_page_read_megabytes_per_second: Option<f64>,
    pub(crate) fsyncs_per_second: Option<f64>,
    /// Measured with small writes.
    pub(crate) write_iops: Option<f64>,
    /// The median of a 4 KiB write and its fsync.
    pub(crate) fsync_ms: Option<f64>,
}

impl Disk {
    /// In MB/s: the durable rate after any burst, if known. The rate without fsync can vary threefold with the state of a cache.
    pub(crate) fn steady_write_limit(&self) -> Option<f64> {
        self.sustained_write_megabytes_per_second
            .or(self.durable_write_megabytes_per_second)
            .or(self.write_megabytes_per_second)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Link {
    /// Loopback is not a network: its rate is what this host's CPUs can copy, and never counts as a limit.
    pub(crate) is_loopback: bool,
    pub(crate) interface: Option<String>,
    /// Towards the brokers.
    pub(crate) megabytes_per_second: Option<f64>,
    /// The origin of the rate, such as `link speed of eth0`.
    pub source: String,
}

/// One kind of load, raised until throughput stopped rising.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LoadResult {
    /// `produce_small`, `produce_default`, `produce_large`, `tail_read`, `catch_up_read` or `produce_and_consume`.
    pub name: String,
    /// The human-readable name, such as `produce, 16 KiB batches`.
    pub(crate) title: String,
    pub record_bytes: u64,
    pub(crate) batch_bytes: u64,
    /// In rising order of the offered load. Empty if the load could not be run; `warnings` says why.
    pub(crate) steps: Vec<Step>,
    /// Repeated measurements at the best step.
    pub samples: Vec<Step>,
    /// The sample with the median throughput, to which `shares` and `verdict` refer.
    pub(crate) best: Option<Step>,
    pub(crate) shares: Vec<Share>,
    pub(crate) verdict: Verdict,
    pub(crate) warnings: Vec<String>,
}

/// The offered load. Each connection keeps `in_flight` requests outstanding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Offered {
    pub connections: u16,
    pub in_flight: u16,
}

/// One measurement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Step {
    pub(crate) offered: Offered,
    pub seconds: f64,
    /// The rate of record batches as clients send or receive them, excluding replication. With `delivery`, the lower of
    /// its two rates.
    pub(crate) megabytes_per_second: f64,
    pub(crate) records_per_second: f64,
    /// The latency of a produce or fetch request.
    pub(crate) latency_ms: Latency,
    /// CPU seconds per second, summed over all nodes.
    pub(crate) broker_cpu_cores: Option<f64>,
    /// CPU seconds per second.
    pub(crate) generator_cpu_cores: f64,
    pub nodes: Vec<NodeLoad>,
    /// Set only for the mixed load. `offered` and `latency_ms` then describe the producers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delivery: Option<Delivery>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Delivery {
    pub produced_megabytes_per_second: f64,
    pub consumed_megabytes_per_second: f64,
    /// The time from sending a batch until its consumer receives it.
    pub end_to_end_ms: Latency,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Latency {
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p99_9: f64,
    pub max: f64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeLoad {
    pub id: i32,
    pub cores: Vec<CoreLoad>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CoreLoad {
    pub core: usize,
    /// The fraction of the time in which the broker worked on this core, excluding polling.
    pub(crate) busy: f64,
    /// The fraction in which the broker was runnable while another thread had the core.
    pub(crate) delayed: f64,
}

/// How much of one limit a load used.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Share {
    pub resource: Bound,
    /// `disk writes (/data)`, `core 3 of node 1`.
    pub(crate) label: String,
    /// Includes replication.
    pub(crate) used: f64,
    pub(crate) limit: f64,
    /// The unit of `used` and `limit`: `MB/s`, `fsyncs/s`, `IOPS` or `cores`.
    pub(crate) unit: String,
    /// Exceeds 1.05 only if the load has a warning that the limit is uncertain.
    pub share: f64,
}

/// What a load is bound by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    Disk,
    /// Never loopback.
    Link,
    /// A core of a broker, or its CPU quota.
    Core,
    Generator,
    /// Cores that the generator and a broker saturate together.
    SharedCores,
    /// Other programs on the same cores.
    OtherPrograms,
    /// A client quota of the broker.
    Quota,
    /// Something that cannot be seen from the generator's host.
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    pub(crate) bound: Bound,
    /// A few words for a table: `disk`, `core 3 of node 1`.
    pub(crate) label: String,
    /// The evidence, in whole sentences.
    pub text: String,
    /// How to raise the throughput, in whole sentences.
    pub(crate) next_step: String,
}

impl Verdict {
    pub(crate) fn new(bound: Bound, label: &str, text: String, next_step: &str) -> Self {
        Self {
            bound,
            label: label.to_owned(),
            text,
            next_step: next_step.to_owned(),
        }
    }
}
