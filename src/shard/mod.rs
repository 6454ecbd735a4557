//! A shard is one executor on one core with everything that it owns. Shards share nothing: they
//! call each other with typed, owned messages.
//!
//! Reading order: `calls` (how shards call each other), [`messages`] (what else they say), [`mailbox`] (the channels),
//! [`routes`] (to which shard), [`partitions`] (the partitions of this shard), [`moves`] (of partitions between
//! shards), `dir_moves` (between disks), [`coordinators`] (the groups and transactions of this shard), [`core`]
//! (the shard itself), `appends` (produced batches),
//! [`openings`] (batches of transactions), `offsets` (lookups and DeleteRecords),
//! [`markers`] (how partitions hear of the ends of transactions), [`removal`] (of old segments),
//! [`compaction`], `events` (for the event log), `layout` (core pools), [`connections`], [`runtime`] (all shards of the process), [`sweep`] (the data directory
//! before the start). In a cluster also: `commits` (requests that wait for the ISR),
//! `replication` (connections between brokers), `contacts` (who is heard), `verification` (of transactions).
//! Consumers are served by `reads` and share groups by `share`; `snapshots` and `watermarks` feed the metrics. Links use `mirrors`.
//!
//! Deliberately absent: Kafka's request and response types (the broker translates), and locks on the way of a
//! record.

mod appends;
pub(crate) mod calls;
#[path = "../replica_manager/catching_up.rs"]
mod catching_up;
pub(crate) mod commits;
#[path = "../replica_manager/compaction.rs"]
pub mod compaction;
mod compat;
pub mod connections;
mod contacts;
pub mod coordinators;
pub mod core;
#[path = "../replica_manager/dir_moves/mod.rs"]
mod dir_moves;
#[path = "../replica_manager/events.rs"]
mod events;
pub(crate) mod follower_reads;
mod layout;
pub mod mailbox;
pub mod markers;
pub mod messages;
pub(crate) mod mirrors;
#[path = "../replica_manager/core_moves.rs"]
pub mod moves;
pub(crate) mod offsets;
pub mod openings;
#[path = "../replica_manager/mod.rs"]
pub mod partitions;
pub(crate) mod patterns;
pub(crate) mod reads;
#[path = "../replica_manager/removal.rs"]
pub mod removal;
mod replication;
#[path = "../replica_manager/routes.rs"]
pub mod routes;
pub mod runtime;
pub(crate) mod share;
mod snapshots;
#[path = "../replica_manager/startup.rs"]
mod startup;
#[path = "../replica_manager/sweep.rs"]
pub mod sweep;
pub(crate) mod tiering;
mod verification;
pub(crate) mod watermarks;

/// The predecessor of the typed calls.
pub mod scatter {
    #[allow(deprecated)]
    pub use super::compat::{Open, Scattered, ask_all, scatter};
}

pub use crate::base::timers;
pub(crate) use contacts::SharedQuorumContact;
pub use core::Shard;
pub(crate) use replication::{ClusterLink, status::ReplicaLag};
pub use runtime::{Shards, ShardsHandle, ShardsSetup};

use crate::cluster::MetadataImage;
use crate::cluster::image::ELECTION_SETTINGS;
use crate::config::{BrokerConfig, BrokerSettings, Problem};

/// The broker's settings in force: those that it was started with under those that were set while
/// it ran.
///
/// # Errors
/// They do not fit each other.
pub fn broker_config(
    image: &MetadataImage,
    config: &BrokerConfig,
) -> Result<BrokerConfig, Vec<Problem>> {
    let settings = broker_settings(image, config);
    let mut config = config.clone();
    config.settings.static_entries = settings.static_entries;
    config.with_dynamic(
        settings.dynamic_default_entries,
        settings.dynamic_broker_entries,
    )
}

/// The layers that `image` puts in force. In a cluster, no node has its own value of what elections depend on.
fn broker_settings(image: &MetadataImage, config: &BrokerConfig) -> BrokerSettings {
    let mut settings = BrokerSettings {
        static_entries: config.settings.static_entries.clone(),
        dynamic_default_entries: image.broker_default_overrides().clone(),
        dynamic_broker_entries: image.broker_overrides(config.node_id).clone(),
    };
    if let Some(defaults) = image.election_defaults() {
        for name in ELECTION_SETTINGS {
            settings.dynamic_broker_entries.remove(name);
            settings.static_entries.remove(name);
            settings.static_entries.extend(
                defaults
                    .get(name)
                    .map(|text| (name.to_owned(), text.clone())),
            );
        }
    }
    settings
}

/// Ends the process at once after a failed write or flush: what the device holds is unknown, so
/// nothing may be acknowledged any more, and recovery at the next start decides.
fn end_process(reason: &str) {
    tracing::error!(
        reason,
        "a write or flush failed; the broker ends so that recovery can decide what is on the disk"
    );
    let message = format!(
        "a write or flush to the data directory failed ({reason}); check the disk, then start the broker again"
    );
    crate::observability::logging::exit(1, &message);
}

#[cfg(fuzzing)]
pub use replication::fuzzing;
