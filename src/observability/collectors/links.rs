//! This node's metrics for cluster links.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::{counters, gauges};
use crate::audience::OTHER;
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
pub(super) struct Links {
    pub node: Arc<NodeMetrics>,
    /// If false, all links are summed into one series.
    pub has_names: bool,
}

impl Collector for Links {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let mut links = self.node.links().clone();
        if !self.has_names {
            let total = links.into_values().reduce(sum);
            links = total.map(|it| (OTHER.to_owned(), it)).into_iter().collect();
        }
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

fn sum(left: LinkMetrics, right: LinkMetrics) -> LinkMetrics {
    LinkMetrics {
        partitions: left.partitions + right.partitions,
        stopped_partitions: left.stopped_partitions + right.stopped_partitions,
        source_written_partitions: left.source_written_partitions + right.source_written_partitions,
        lag: left.lag.saturating_add(right.lag),
        seconds_left: (left.seconds_left.zip(right.seconds_left)).map(|it| it.0.max(it.1)),
        problems: left.problems + right.problems,
        copied_bytes: left.copied_bytes + right.copied_bytes,
        copied_records: left.copied_records + right.copied_records,
    }
}
