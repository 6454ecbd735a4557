//! Tiered storage on this node.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::{Sources, counters, gauge};
use crate::snapshot::TierSnapshot;
use crate::tier::Operation;

#[derive(Debug)]
pub(super) struct Tier(pub Sources);

impl Collector for Tier {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let (encoder, tier) = (&mut encoder, self.0.node.tier());
        counters(
            encoder,
            "tier_requests",
            "Requests to the object store, without retries; a listing or a deletion of many objects counts once",
            Operation::ALL.map(|it| ([("operation", it.name())], tier.requests(it))),
        )?;
        counters(
            encoder,
            "tier_request_errors",
            "Requests to the object store that failed, or found an object missing or damaged",
            Operation::ALL.map(|it| ([("operation", it.name())], tier.failures(it))),
        )?;
        gauge(
            encoder,
            "tier_failing",
            "1 while requests to the object store fail, or the node refuses to use it",
            u64::from(tier.failure().is_some()),
        )?;
        let directions = ["upload", "download"].map(|it| [("direction", it)]);
        counters(
            encoder,
            "tier_transferred_bytes",
            "Bytes written to and read from the object store",
            directions.into_iter().zip(tier.bytes()),
        )?;
        let shards = self.0.shards.iter();
        let snapshots: Vec<_> = shards.map(|it| it.snapshots().latest()).collect();
        let sum = |of: fn(TierSnapshot) -> u64| -> u64 {
            let partitions = snapshots.iter().flat_map(|it| &it.partitions);
            let led = partitions.filter(|it| it.is_leader);
            led.filter_map(|it| it.tier).map(of).sum()
        };
        gauge(
            encoder,
            "tier_remote_bytes",
            "Bytes of batches in the object store, of the partitions that this node leads",
            sum(|it| it.remote_bytes),
        )?;
        gauge(
            encoder,
            "tier_upload_lag_bytes",
            "Bytes of closed segments that are not uploaded yet, of the partitions that this node leads",
            sum(|it| it.lag_bytes),
        )?;
        let partitions = snapshots.iter().flat_map(|it| &it.partitions);
        let ages = partitions.filter_map(|it| Some(it.tier?.pending_age.as_secs()));
        gauge(
            encoder,
            "tier_pending_age_seconds",
            "How long the oldest record that is not uploaded has waited, in the partitions that this node leads",
            ages.max().unwrap_or(0),
        )?;
        let partitions = snapshots.iter().flat_map(|it| &it.partitions);
        let waits = partitions.filter_map(|it| Some(it.tier?.lag_time.as_secs()));
        gauge(
            encoder,
            "tier_upload_lag_seconds",
            "The longest time that a partition with a segment due has gone without an upload",
            waits.max().unwrap_or(0),
        )
    }
}
