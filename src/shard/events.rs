//! The event log's lines for what happens on a core: rebalances, fenced producers and deleted records.

use tracing::info;

use super::messages::PartitionKey;
use super::partitions::Partitions;
use crate::base::Offset;
use crate::base::text::shortened;
use crate::coordinator::notices::{Fencing, Rebalance};
use crate::observability::rate_limit::RateLimit;
use crate::storage::log::Expiry;

/// For the node. One client can cause a rebalance or a fencing with each request.
const LINES_PER_SECOND_MAX: u16 = 1000;

static REBALANCES: RateLimit<LINES_PER_SECOND_MAX, 1> = RateLimit::new();
static FENCINGS: RateLimit<LINES_PER_SECOND_MAX, 1> = RateLimit::new();

pub(super) fn log_rebalance(rebalance: Rebalance) {
    if let Some(admitted) = REBALANCES.admit() {
        info!(
            target: "events::groups",
            event = "group_rebalance",
            group = &*shortened(&rebalance.group),
            protocol = rebalance.protocol,
            reason = rebalance.reason.name(),
            member = rebalance.member.as_deref().map(shortened).as_deref(),
            generation = rebalance.generation,
            members = rebalance.members,
            suppressed = admitted.suppressed,
            "rebalance started"
        );
    }
}

pub(super) fn log_fencing(fencing: Fencing) {
    if let Some(admitted) = FENCINGS.admit() {
        info!(
            target: "events::transactions",
            event = "producer_fenced",
            transactional_id = &*shortened(&fencing.transactional_id),
            producer_id = fencing.producer.id.0,
            producer_epoch = fencing.producer.epoch.0,
            reason = fencing.reason.name(),
            aborted = fencing.aborts_transaction,
            suppressed = admitted.suppressed,
            "producer fenced"
        );
    }
}

pub(super) fn log_expiry(partitions: &Partitions, key: PartitionKey, expiry: &Expiry) {
    let reason = match (expiry.by_size, expiry.by_time) {
        (true, true) => "retention.bytes,retention.ms",
        (true, false) => "retention.bytes",
        (false, _) => "retention.ms",
    };
    log_deletion(
        partitions,
        key,
        (expiry.from, expiry.below),
        reason,
        Some(expiry.bytes),
    );
}

pub(super) fn log_delete_records(
    partitions: &Partitions,
    key: PartitionKey,
    from: Offset,
    below: Offset,
) {
    log_deletion(partitions, key, (from, below), "DeleteRecords", None);
}

fn log_deletion(
    partitions: &Partitions,
    key: PartitionKey,
    (from, below): (Offset, Offset),
    reason: &str,
    bytes: Option<u64>,
) {
    if below > from {
        info!(
            target: "events::retention",
            event = "records_deleted",
            topic = partitions.topic_name(key).as_deref(),
            partition = key.partition,
            reason,
            old_log_start = from.0,
            log_start = below.0,
            bytes,
            "records deleted"
        );
    }
}
