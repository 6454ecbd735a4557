//! Hooks through which the cluster simulation lowers limits and observes a replica manager. The broker uses the
//! defaults.

use std::time::Duration;

use bytes::Bytes;

use ringmain_base::limits::{COMMIT_WAIT_MAX, OFFSETS_LOG_BYTES_MIN};
use ringmain_base::{Offset, PartitionKey};
use ringmain_cluster::TopicImage;
use ringmain_config::share::ShareConfig;
use ringmain_config::tier::TierConfig;
use ringmain_config::{BrokerConfig, TopicConfig};
use ringmain_protocol::marker::EndMarker;

pub trait Hooks {
    fn topic_config(&self, broker: &BrokerConfig, topic: &TopicImage) -> TopicConfig {
        TopicConfig::from_overrides(&broker.topic_defaults, &topic.overrides)
    }

    fn tier_config(&self, broker: &BrokerConfig, topic: &TopicImage) -> Option<TierConfig> {
        broker.tier_config(&topic.overrides)
    }

    fn share_config(&self, config: ShareConfig) -> ShareConfig {
        config
    }

    /// The commit timeout for a coordinator's records.
    fn commit_timeout(&self) -> Duration {
        COMMIT_WAIT_MAX
    }

    /// A coordinator does not rewrite a shorter log.
    fn rewrite_bytes_min(&self) -> u64 {
        OFFSETS_LOG_BYTES_MIN
    }

    /// This many replicas of a log store are marked as changed each second, round-robin. That corrects gauges that a
    /// race has left stale, such as traffic that was reported to a replica's former core.
    fn refreshes_per_second(&self) -> usize {
        256
    }

    fn observe(&self, _: PartitionKey, _: ReplicaEvent<'_>) {}
}

pub(crate) struct DefaultHooks;

impl Hooks for DefaultHooks {}

/// Only the simulation reads the fields.
pub enum ReplicaEvent<'a> {
    /// The replica's role or offsets may change before the task next yields.
    Changing,
    /// The replica could not be opened, for this reason.
    Offline(&'a str),
    Unassigned,
    Rebuilding,
    SetAside,
    /// Retention has deleted records.
    Expired {
        below: Offset,
        is_leader: bool,
    },
    Compacted,
    MovedToDisk,
    HandoverFailed,
    /// This and the next two events come from the partition's coordinator.
    Appended(Offset, &'a Bytes),
    MarkerAppended(&'a EndMarker),
    Rewritten,
}
