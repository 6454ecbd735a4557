//! The inputs of a verdict: the setup, and the resources that one step used. Rates are per second.

use std::collections::BTreeMap;

use clap::ValueEnum;

use crate::bench::results::{CoreLoad, Disk, Link};
use ringmain_base::io_class::Resource;
use ringmain_io::cgroup::CpuQuota;

/// The kinds of load, in the order in which they are reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// Produce batches of one 1 KiB record
    Small,
    /// Produce batches of 16 KiB, the default of Kafka's producer
    Default,
    /// Produce batches of 1 MiB
    Large,
    /// Read the newest records, from the broker's memory
    Tail,
    /// Read old records, from the disk
    CatchUp,
    /// Produce batches of 16 KiB while consumers read them
    Mixed,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Small => "produce_small",
            Self::Default => "produce_default",
            Self::Large => "produce_large",
            Self::Tail => "tail_read",
            Self::CatchUp => "catch_up_read",
            Self::Mixed => "produce_and_consume",
        }
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Small => "produce, 1 KiB batches",
            Self::Default => "produce, 16 KiB batches",
            Self::Large => "produce, 1 MiB batches",
            Self::Tail => "tail reads",
            Self::CatchUp => "catch-up reads",
            Self::Mixed => "produce and consume",
        }
    }

    pub(crate) fn batch_bytes(self) -> u64 {
        match self {
            Self::Small => 1 << 10,
            Self::Default | Self::Mixed => 16 << 10,
            Self::Large | Self::Tail | Self::CatchUp => 1 << 20,
        }
    }

    pub(crate) fn is_produce(self) -> bool {
        matches!(
            self,
            Self::Small | Self::Default | Self::Large | Self::Mixed
        )
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Setup {
    pub(crate) generator: Cpus,
    pub nodes: Vec<NodeSetup>,
    pub(crate) disks: Vec<Disk>,
    pub link: Option<Link>,
    /// The network's MB/s in the direction from the brokers.
    pub(crate) link_receive_megabytes: Option<f64>,
    /// Whether the rate was measured against a broker's host, rather than taken from this host's link speed.
    pub(crate) is_link_measured: bool,
}

/// The cores and the CPU quota available to a process.
#[derive(Debug, Clone, Default)]
pub(super) struct Cpus {
    pub cores: Vec<usize>,
    pub quota: Option<CpuQuota>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct NodeSetup {
    pub id: i32,
    pub address: String,
    /// The node's host, unless it is reached over loopback.
    pub(crate) remote_host: Option<String>,
    /// The node's process id, if the process is visible from here.
    pub pid: Option<u32>,
    /// Also false if the user may not read the node's settings.
    pub(crate) is_ringmain: bool,
    /// Empty unless the node is known to run on this host.
    pub(crate) cpus: Cpus,
    /// The core of each shard; empty if they are unknown.
    pub(crate) shard_cores: Vec<usize>,
    pub(crate) is_pinned: bool,
    pub(crate) data_dirs: Vec<String>,
    /// The total over all the node's cores.
    pub(crate) tail_cache_bytes: u64,
    /// The fractions of the topic's partitions that the node leads, and that it has a replica of.
    pub(crate) leader_share: f64,
    pub(crate) replica_share: f64,
}

impl NodeSetup {
    /// Whether the node is known to run on this host.
    pub(crate) fn is_local(&self) -> bool {
        self.pid.is_some() || self.remote_host.is_none()
    }

    /// Returns the cores of the node's shards if known, or else the cores that it may run on.
    pub fn cores(&self) -> &[usize] {
        match self.shard_cores.is_empty() {
            true => &self.cpus.cores,
            false => &self.shard_cores,
        }
    }
}

impl Setup {
    /// Whether every broker is known to fsync before it acknowledges.
    pub(crate) fn is_durable(&self) -> bool {
        self.nodes.iter().all(|node| node.is_ringmain)
    }

    pub(crate) fn is_all_loopback(&self) -> bool {
        self.nodes.iter().all(|node| node.remote_host.is_none())
    }

    /// A node whose cores are unknown counts as one core.
    pub(crate) fn broker_cores(&self) -> usize {
        self.nodes.iter().map(|it| it.cores().len().max(1)).sum()
    }

    /// Returns the generator's cores that a broker may also run on.
    pub(crate) fn shared_cores(&self) -> Vec<usize> {
        let is_shared = |core: &usize| self.nodes.iter().any(|it| it.cpus.cores.contains(core));
        let cores = self.generator.cores.iter().copied();
        cores.filter(is_shared).collect()
    }

    /// Returns how many of the measured disks belong to the node.
    pub(crate) fn disk_count(&self, node: &NodeSetup) -> usize {
        self.disks
            .iter()
            .filter(|it| it.nodes.contains(&node.id))
            .count()
    }

    /// The bytes that a disk stores for each byte that is produced.
    pub(crate) fn copies_on(&self, disk: &Disk) -> f64 {
        let nodes = self.nodes.iter().filter(|it| disk.nodes.contains(&it.id));
        nodes
            .map(|node| node.replica_share / self.disk_count(node) as f64)
            .sum()
    }
}

/// The resource usage of one step. `nodes` and `disks` are in the order of the [`Setup`].
#[derive(Debug, Clone, Default)]
pub(super) struct Usage {
    /// The MB/s of the generator's batches.
    pub megabytes: f64,
    /// In a mixed load, the MB/s that consumers received; `megabytes` is then the producers' rate.
    pub consumed_megabytes: Option<f64>,
    pub mean_latency_ms: f64,
    /// Whether any response had a throttle time.
    pub is_throttled: bool,
    /// The fraction of the time in which each core of this host was not idle.
    pub host_cores: BTreeMap<usize, f64>,
    pub generator: ProcessUse,
    pub nodes: Vec<NodeUse>,
    pub disks: Vec<DiskUse>,
}

/// CPU usage in cores, summed over the process's threads.
#[derive(Debug, Clone, Default)]
pub(super) struct ProcessUse {
    pub cpu: f64,
    /// Time spent runnable but waiting for a core.
    pub delayed: f64,
    /// The name and CPU usage of the busiest thread.
    pub busiest_thread: Option<(String, f64)>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct NodeUse {
    pub process: Option<ProcessUse>,
    /// Indexed by shard.
    pub shards: Vec<CoreLoad>,
    pub reported: Option<Reported>,
}

impl NodeUse {
    /// Returns the node's CPU usage in cores.
    pub fn cpu(&self) -> Option<f64> {
        let seen = self.process.as_ref().map(|it| it.cpu);
        seen.or(self.reported.as_ref().map(|it| it.cpu))
    }
}

/// Figures from a Ringmain node's metrics.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Reported {
    pub cpu: f64,
    pub fsyncs: f64,
    pub fetched_memory_megabytes: f64,
    pub fetched_file_megabytes: f64,
    /// The mean time of a produce request in the broker, and two of its stages.
    pub produce_ms: f64,
    pub flush_ms: f64,
    pub replication_ms: f64,
    /// The limit, in bytes or operations, that one of the node's volumes had reached when the step ended.
    pub volume_limit: Option<(Resource, f64)>,
}

/// Disk usage from the block device's counters or, without a device, from the broker processes' counters. Includes
/// replication and all data that is written twice.
#[derive(Debug, Clone, Default)]
pub(super) struct DiskUse {
    pub write_megabytes: Option<f64>,
    pub read_megabytes: Option<f64>,
    pub write_operations: Option<f64>,
    pub fsyncs: Option<f64>,
    /// The fraction of the time with at least one operation in flight.
    pub busy: Option<f64>,
    /// The writes of the broker processes alone; the device's counters include other programs.
    pub broker_write_megabytes: Option<f64>,
}
