//! Node-wide metrics. No lock here is on the data path.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use super::client_metrics::ClientMetrics;
use super::share::ShareMetrics;
use super::snapshot::DiskSpace;
use super::tier::TierMetrics;
use super::traffic::TrafficTotals;
use ringmain_base::sync::lock;
use ringmain_config::io::IoBackend;
use ringmain_config::observability::MetricsLimits;

#[derive(Debug, Default)]
pub struct NodeMetrics {
    traffic: Mutex<TrafficTotals>,
    disk_space: Mutex<Option<DiskSpace>>,
    /// `None` until the shards have started.
    limits: Mutex<Option<MetricsLimits>>,
    history_bytes: AtomicU64,
    tier: Arc<TierMetrics>,
    links: Mutex<BTreeMap<String, LinkMetrics>>,
    shares: ShareMetrics,
    clients: ClientMetrics,
    io_backend: OnceLock<IoBackend>,
}

/// This node's part of one cluster link.
#[derive(Debug, Clone, Copy, Default)]
pub struct LinkMetrics {
    pub partitions: u64,
    pub stopped_partitions: u64,
    pub source_written_partitions: u64,
    pub lag: u64,
    pub seconds_left: Option<u64>,
    pub problems: u64,
    pub copied_bytes: u64,
    pub copied_records: u64,
}

impl NodeMetrics {
    pub fn links(&self) -> MutexGuard<'_, BTreeMap<String, LinkMetrics>> {
        lock(&self.links)
    }

    /// `None` on a dedicated controller.
    pub fn io_backend(&self) -> Option<&'static str> {
        self.io_backend.get().map(|it| it.name())
    }

    pub fn set_io_backend(&self, backend: IoBackend) {
        self.io_backend.get_or_init(|| backend);
    }

    pub fn shares(&self) -> &ShareMetrics {
        &self.shares
    }

    pub fn clients(&self) -> &ClientMetrics {
        &self.clients
    }

    pub fn tier(&self) -> &Arc<TierMetrics> {
        &self.tier
    }

    pub fn traffic(&self) -> MutexGuard<'_, TrafficTotals> {
        lock(&self.traffic)
    }

    /// `None` if the file system does not report it.
    pub fn disk_space(&self) -> Option<DiskSpace> {
        *lock(&self.disk_space)
    }

    pub fn set_disk_space(&self, space: Option<DiskSpace>) {
        *lock(&self.disk_space) = space;
    }

    pub(super) fn limits(&self) -> Option<MetricsLimits> {
        *lock(&self.limits)
    }

    pub fn set_limits(&self, limits: MetricsLimits) {
        *lock(&self.limits) = Some(limits);
    }

    pub(super) fn history_bytes(&self) -> u64 {
        self.history_bytes.load(Relaxed)
    }

    /// The memory of the console's charts.
    pub fn set_history_bytes(&self, bytes: u64) {
        self.history_bytes.store(bytes, Relaxed);
    }
}
