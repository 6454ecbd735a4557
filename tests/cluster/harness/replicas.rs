//! Compares the replicas' files.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Cluster;
use crate::support::batch::Received;

impl Cluster {
    /// Waits for full ISRs, stops all nodes, and verifies and compares their logs.
    /// Replicas of `cleaned`, internal and tiered topics may have removed different records.
    pub fn stop_and_compare(&mut self, cleaned: &[&str]) {
        self.wait_healthy();
        let topics = self[1].metadata().topics;
        assert_eq!(self.end_all(libc::SIGTERM), vec![Some(0); self.nodes.len()]);
        for (node, dir) in
            (self.nodes.iter()).flat_map(|it| it.data_dirs().map(move |dir| (it, dir)))
        {
            let run = |line| {
                let output = self.command(line).arg(dir).output().unwrap();
                assert!(output.status.success(), "node {}: {output:?}", node.id);
            };
            run("log verify");
            if dir.join("backlog").exists() {
                run("log write-back");
            }
        }
        for topic in topics {
            let name = topic.name.unwrap().to_string();
            for partition in topic.partitions {
                let folder = format!("{name}-{}", partition.partition_index);
                let leader = self[partition.leader_id.0].stored(&folder);
                for id in partition.replica_nodes {
                    let replica = self[id.0].stored(&folder);
                    let what = format!("{folder} on nodes {} and {}", partition.leader_id.0, id.0);
                    assert_shared_offsets_match(&leader, &replica, &what);
                    if cleaned.contains(&name.as_str()) {
                        assert!(
                            latest_values(&leader) == latest_values(&replica),
                            "keys of {what} differ"
                        );
                    } else if !topic.is_internal && self.store.is_none() {
                        assert_eq!(leader.len(), replica.len(), "batches of {what}");
                        assert!(leader == replica, "batches of {what} differ");
                    }
                }
            }
        }
    }
}

fn assert_shared_offsets_match(first: &[Received], second: &[Received], what: &str) {
    let mut seen = BTreeMap::new();
    for batch in first.iter().chain(second) {
        for record in &batch.records {
            let offset = batch.base_offset + record.offset_delta;
            let content = (
                batch.leader_epoch,
                batch.producer_id,
                &record.key,
                &record.value,
            );
            assert_eq!(
                *seen.entry(offset).or_insert(content),
                content,
                "offset {offset} of {what}"
            );
        }
    }
}

/// The last value of each key that is not deleted.
pub fn latest_values(batches: &[Received]) -> BTreeMap<Bytes, Bytes> {
    let mut values = BTreeMap::new();
    for record in batches.iter().flat_map(|batch| &batch.records) {
        let key = record.key.clone().unwrap_or_default();
        match &record.value {
            Some(value) => values.insert(key, value.clone()),
            None => values.remove(&key),
        };
    }
    values
}
