//! The controller's state for each registered broker, built from heartbeats. None of it is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::image::Overrides;
use crate::reports::{BrokerEpoch, LogEnd, LogEnds, ReplicaReport, trailing};
use ringmain_base::compact::CollectCompact;
use ringmain_base::{LeaderEpoch, NodeId};
use ringmain_storage::log_manager::PartitionKey;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub node: NodeId,
    pub epoch: BrokerEpoch,
    /// Rises with each heartbeat, so that a late one is ignored.
    pub sequence: u64,
    /// The version of the image that all of the node's shards have.
    pub(crate) published_version: i64,
    pub(crate) wants_shutdown: bool,
    pub report: ReplicaReport,
    /// As in the registration request, which a controller of an earlier release may have accepted.
    #[serde(deserialize_with = "trailing")]
    pub file: Option<Overrides>,
}

pub(super) type Sessions = BTreeMap<NodeId, Session>;

/// Times are on the controller's clock, which excludes pauses of its process.
#[derive(Debug)]
pub(super) struct Session {
    pub epoch: BrokerEpoch,
    /// The time of the last heartbeat; initially, the start of the session.
    pub renewed_at: Duration,
    /// Why the session expired. A heartbeat clears it.
    pub expiry: Option<&'static str>,
    pub wants_shutdown: bool,
    pub is_disk_full: bool,
    pub damaged: BTreeSet<PartitionKey>,
    pub unwritable: BTreeSet<PartitionKey>,
    /// The offline replicas whose records are permanently lost.
    pub lost: BTreeSet<PartitionKey>,
    /// From the last heartbeat.
    pub file: Option<Overrides>,
    sequence: Option<u64>,
    published_version: i64,
    /// The image version that a fenced broker must reach: the controller's version at the broker's first heartbeat.
    catch_up_to: Option<i64>,
    offline: BTreeSet<PartitionKey>,
    log_ends: LogEnds,
}

impl Session {
    pub fn new(epoch: BrokerEpoch, now: Duration) -> Self {
        Self {
            epoch,
            renewed_at: now,
            expiry: None,
            wants_shutdown: false,
            is_disk_full: false,
            damaged: BTreeSet::new(),
            unwritable: BTreeSet::new(),
            lost: BTreeSet::new(),
            file: None,
            sequence: None,
            published_version: -1,
            catch_up_to: None,
            offline: BTreeSet::new(),
            log_ends: LogEnds::default(),
        }
    }

    /// `fenced_in` is the controller's image version if the broker is fenced. Returns true if the heartbeat may affect
    /// elections.
    pub fn renew(&mut self, heartbeat: Heartbeat, fenced_in: Option<i64>, now: Duration) -> bool {
        if heartbeat.epoch != self.epoch || Some(heartbeat.sequence) <= self.sequence {
            return false;
        }
        let offline: BTreeSet<_> = heartbeat.report.offline.into_iter().collect_compact();
        let lost = heartbeat.report.lost.into_iter();
        let lost = lost.filter(|key| offline.contains(key)).collect_compact();
        let unwritable = heartbeat.report.unwritable.into_iter().collect_compact();
        let damaged = heartbeat.report.damaged.into_iter().collect_compact();
        let log_ends = LogEnds::new(&heartbeat.report.log_ends);
        let affects_elections = !self.has_heartbeat()
            || self.offline != offline
            || self.damaged != damaged
            || self.unwritable != unwritable
            || self.lost != lost
            || self.file != heartbeat.file
            || self.log_ends != log_ends;
        *self = Self {
            wants_shutdown: heartbeat.wants_shutdown,
            is_disk_full: heartbeat.report.is_disk_full,
            damaged,
            unwritable,
            lost,
            file: heartbeat.file,
            sequence: Some(heartbeat.sequence),
            published_version: heartbeat.published_version,
            catch_up_to: fenced_in.map(|version| self.catch_up_to.unwrap_or(version)),
            offline,
            log_ends,
            ..Self::new(self.epoch, now)
        };
        affects_elections
    }

    /// Returns true if the session had not expired before.
    pub fn expire(&mut self, reason: &'static str) -> bool {
        let was_alive = self.is_alive();
        self.expiry.get_or_insert(reason);
        self.catch_up_to = None;
        was_alive
    }

    pub fn is_alive(&self) -> bool {
        self.expiry.is_none()
    }

    /// Whether the session is alive because of a heartbeat, and not only because it is new.
    pub fn has_heartbeat(&self) -> bool {
        self.is_alive() && self.sequence.is_some()
    }

    pub fn has_caught_up(&self) -> bool {
        self.catch_up_to
            .is_some_and(|version| self.published_version >= version)
    }

    /// `None` before the first heartbeat.
    pub fn offline(&self) -> Option<&BTreeSet<PartitionKey>> {
        self.sequence.map(|_| &self.offline)
    }

    pub fn log_end(&self, key: PartitionKey, epoch: LeaderEpoch) -> Option<LogEnd> {
        self.log_ends.get(key, epoch)
    }
}
