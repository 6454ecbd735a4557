//! The links, as far as this node copies for them.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::{counters, gauges};
use crate::node_metrics::{LinkMetrics, NodeMetrics};

type Family = (&'static str, &'static str, fn(&LinkMetrics) -> Option<u64>);

const GAUGES: [Family; 6] = [
    (
        "link_partitions",
        "Mirror partitions that this node leads and that are not promoted",
        |it| Some(it.partitions),
    ),
    (
        "link_stopped_partitions",
        "Those of them that are not copied until somebody acts",
        |it| Some(it.stopped_partitions),
    ),
    (
        "link_lag_records",
        "Offsets that the source was last seen to have and these partitions lack",
        |it| Some(it.lag),
    ),
    (
        "link_time_left_seconds",
        "Until the lag is gone at the recent rate; absent while it does not shrink",
        |it| it.seconds_left,
    ),
    (
        "link_problems",
        "What keeps this node from copying, such as a source that cannot be reached",
        |it| Some(it.problems),
    ),
    (
        "link_source_written_partitions",
        "Promoted partitions of which the source has more than was copied",
        |it| Some(it.source_written_partitions),
    ),
];

const COUNTERS: [Family; 2] = [
    (
        "link_copied_bytes",
        "Bytes of batches that this node has copied from the source",
        |it| Some(it.copied_bytes),
    ),
    (
        "link_copied_records",
        "Offsets that this node has copied from the source",
        |it| Some(it.copied_records),
    ),
];

#[derive(Debug)]
pub(super) struct Links(pub Arc<NodeMetrics>);

impl Collector for Links {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let links = self.0.links().clone();
        let series = |value: fn(&LinkMetrics) -> Option<u64>| {
            (links.iter())
                .filter_map(move |(name, it)| Some(([("link", name.as_str())], value(it)?)))
        };
        for (name, help, value) in GAUGES {
            gauges(&mut encoder, name, help, series(value))?;
        }
        for (name, help, value) in COUNTERS {
            counters(&mut encoder, name, help, series(value))?;
        }
        Ok(())
    }
}
