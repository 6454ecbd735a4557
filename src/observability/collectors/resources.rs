//! The node's disk space and backlog, and its memory by class.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::{Sources, gauge, gauges};
use crate::snapshot::ShardSnapshot;

#[derive(Debug)]
pub(super) struct Resources(pub Sources);

impl Collector for Resources {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Sources { shards, node } = &self.0;
        if let Some(space) = node.disk_space() {
            let help =
                "Free space on the file system of the data directory; of several, the fullest";
            gauge(&mut encoder, "disk_free_bytes", help, space.free_bytes)?;
            let help = "Size of the file system of the data directory; of several, the fullest";
            gauge(&mut encoder, "disk_size_bytes", help, space.total_bytes)?;
        }
        if !shards.is_empty() {
            let sum = |of: fn(&ShardSnapshot) -> u64| -> u64 {
                let each = shards.iter().map(|it| of(&it.snapshots().latest()));
                each.sum()
            };
            let help = "Size of the backlog files; ringmain.backlog.bytes is its limit";
            let bytes = sum(|it| it.backlog_total(|dir| dir.size_bytes));
            gauge(&mut encoder, "backlog_bytes", help, bytes)?;
            let help = "Backlog files";
            gauge(
                &mut encoder,
                "backlog_files",
                help,
                sum(|it| it.backlog.node_files),
            )?;
            let help =
                "Ranges of segments that are in a backlog file; each takes 16 bytes of memory";
            gauge(
                &mut encoder,
                "backlog_spans",
                help,
                sum(|it| it.backlog.node_spans),
            )?;
        }
        let mut used = BTreeMap::from([("history", node.history_bytes())]);
        let mut limits = BTreeMap::<&str, u64>::new();
        for shard in shards {
            for memory in &shard.snapshots().latest().memory {
                *used.entry(memory.class).or_default() += memory.bytes;
                if let Some(limit_bytes) = memory.limit_bytes {
                    let sum = limits.entry(memory.class).or_default();
                    *sum = sum.saturating_add(limit_bytes);
                }
            }
        }
        for (name, help, classes) in [
            (
                "memory_bytes",
                "Memory in use by class, summed over the cores",
                used,
            ),
            (
                "memory_limit_bytes",
                "Budget of a memory class, summed over the cores",
                limits,
            ),
        ] {
            let series = classes
                .into_iter()
                .map(|(class, bytes)| ([("class", class)], bytes));
            gauges(&mut encoder, name, help, series)?;
        }
        Ok(())
    }
}
