//! The event log's lines for deleted records.

use ringmain_base::log::info;

use super::ReplicaManager;
use ringmain_base::{Offset, PartitionKey};
use ringmain_storage::log::Expiry;

pub(crate) fn log_expiry(partitions: &ReplicaManager, key: PartitionKey, expiry: &Expiry) {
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

pub(crate) fn log_delete_records(
    partitions: &ReplicaManager,
    key: PartitionKey,
    from: Offset,
    below: Offset,
) {
    log_deletion(partitions, key, (from, below), "DeleteRecords", None);
}

fn log_deletion(
    partitions: &ReplicaManager,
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
