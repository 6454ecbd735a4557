//! The failed, stalled or full disks of a node with several disks, for `/v1/status`, `/metrics` and the console.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::{MetricType, gauge::ConstGauge};
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};

use super::state::AdminState;
use ringmain_observability::registry::append_text;
use ringmain_placement::log_dirs::{LogDir, LogDirs};

pub const FAILED_ACTION: &str = "If the disk can be mounted or repaired, do so and restart the node. \
    Otherwise mount a new disk at its path, and run `ringmain disk forget PATH` on the node's host to have the replicas rebuilt.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    Failed,
    Stalled,
    Full,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskProblem {
    pub node_id: i32,
    pub path: String,
    pub state: DiskState,
    /// Only the node itself knows these.
    pub id: Option<String>,
    pub reason: Option<String>,
}

impl DiskState {
    fn of(dir: &LogDir) -> Option<Self> {
        if dir.failure().is_some() {
            Some(Self::Failed)
        } else if dir.is_stalled() {
            Some(Self::Stalled)
        } else {
            dir.space().filter(|it| it.is_full).map(|_| Self::Full)
        }
    }
}

impl DiskProblem {
    /// Empty on a node with one disk, where a disk problem is a problem of the whole node.
    pub fn all(state: &AdminState) -> Vec<Self> {
        let dirs = state.log_dirs().filter(|it| it.has_map());
        let problems = dirs.iter().flat_map(|it| it.iter()).filter_map(|(_, dir)| {
            Some(Self {
                node_id: state.node_id().0,
                state: DiskState::of(dir)?,
                path: dir.absolute_path().to_string_lossy().into_owned(),
                id: Some(dir.id.clone()),
                reason: dir.failure().map(str::to_owned),
            })
        });
        problems.collect()
    }

    pub(crate) fn summary(&self) -> String {
        let what = match self.state {
            DiskState::Failed => "has failed, so its replicas are offline",
            DiskState::Stalled => "does not respond, so its replicas refuse requests",
            DiskState::Full => "is full, so its replicas take no records",
        };
        let id = self.id.iter().map(|id| format!(" (id {id})"));
        let reason = self.reason.iter().map(|reason| format!(": {reason}"));
        let (id, reason): (String, String) = (id.collect(), reason.collect());
        format!(
            "The disk {}{id} of node {} {what}{reason}",
            self.path, self.node_id
        )
    }

    /// Commands in the text are enclosed in backticks.
    pub(crate) fn action(&self) -> &'static str {
        match self.state {
            DiskState::Failed => FAILED_ACTION,
            DiskState::Stalled => {
                "Check it with `journalctl -k` on the node's host. It returns by itself unless it fails first."
            }
            DiskState::Full => {
                "Enlarge it, delete a topic, lower a retention, or move its replicas with `ringmain disk drain`."
            }
        }
    }
}

#[derive(Debug)]
struct DiskGauges(Arc<LogDirs>);

pub fn append_metrics(state: &AdminState, text: &mut String) {
    let Some(dirs) = state.log_dirs().filter(|it| it.has_map()) else {
        return;
    };
    let mut registry = Registry::with_prefix("ringmain");
    registry.register_collector(Box::new(DiskGauges(dirs)));
    append_text(text, &registry);
}

impl Collector for DiskGauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (state, name, help) in [
            (
                DiskState::Failed,
                "log_dir_failed",
                "1 if the data directory has failed; repair it and restart, or run `ringmain disk forget`",
            ),
            (
                DiskState::Stalled,
                "log_dir_stalled",
                "1 while the data directory does not respond; check its disk",
            ),
            (
                DiskState::Full,
                "log_dir_full",
                "1 while the data directory takes no records for lack of space",
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (_, dir) in self.0.iter() {
                let path = dir.absolute_path().to_string_lossy().into_owned();
                let labels = [("dir", path), ("id", dir.id.clone())];
                ConstGauge::new(i64::from(DiskState::of(dir) == Some(state)))
                    .encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
