//! Reads the cluster state that the planner needs.

use super::planner::{Layout, Node, Partition};
use crate::Failure;
use ringmain_client::configs::Resource;
use ringmain_client::reassignments::Reassignments;
use ringmain_client::topics::PartitionSizes;
use ringmain_client::{ClientError, Cluster};
use ringmain_config::dir_moves::ALL_DIRS_CORDONED;

pub struct Snapshot {
    /// The layout as it will be after the running reassignments.
    pub layout: Layout,
    pub(crate) running: Reassignments,
}

impl Snapshot {
    pub fn take(cluster: &mut Cluster) -> Result<Self, Failure> {
        Ok(cluster.with_failover(Self::read)?)
    }

    pub fn node(&self, id: i32) -> Result<&Node, Failure> {
        let nodes = &self.layout.nodes;
        nodes.get(&id).ok_or_else(|| {
            let ids: Vec<String> = nodes.keys().map(i32::to_string).collect();
            Failure::run(format!(
                "there is no node {id}; the cluster has {}",
                ids.join(", ")
            ))
        })
    }

    /// Includes a replica that is still being removed.
    pub(crate) fn has_replica(&self, partition: &Partition, node: i32) -> bool {
        partition.replicas.contains(&node)
            || self
                .running
                .get(&partition.name)
                .is_some_and(|it| it.original.contains(&node))
    }

    fn read(cluster: &mut Cluster) -> Result<Self, ClientError> {
        cluster.home().sync_metadata()?;
        // List reassignments both before and after Metadata, which shows the old and new replicas together during a
        // move.
        let mut running = cluster.home().reassignments()?;
        let info = cluster.info()?;
        running.extend(cluster.home().reassignments()?);
        let mut layout = Layout::default();
        for broker in cluster.home().registered_brokers()? {
            let is_cordoned = cluster.home().is_cordoned(broker.id)?;
            layout.nodes.insert(
                broker.id,
                Node {
                    rack: broker.rack,
                    is_up: !broker.is_fenced,
                    is_cordoned,
                    is_full: false,
                },
            );
        }
        let mut sizes = PartitionSizes::new();
        for broker in &info.brokers {
            let client = cluster.broker(&broker.address)?;
            let (dirs, is_full) = client.log_dirs_and_fullness()?.unwrap_or_default();
            let cordoned = client.config_value(Resource::Broker(broker.id), ALL_DIRS_CORDONED)?;
            layout.nodes.entry(broker.id).or_default().is_full =
                is_full || cordoned.as_deref() == Some("true");
            for (name, size) in dirs.sizes {
                let largest = sizes.entry(name).or_default();
                *largest = size.max(*largest);
            }
        }
        for topic in info.topics {
            for partition in topic.partitions {
                let name = (topic.name.clone(), partition.index);
                let moving = running.get(&name);
                for id in &partition.replicas {
                    // An unregistered node can still have replicas.
                    layout.nodes.entry(*id).or_default();
                }
                layout.partitions.push(Partition {
                    replicas: moving.map_or(partition.replicas, |it| it.target.clone()),
                    in_sync: partition.in_sync,
                    leader: partition.leader.map(|_| partition.leader_id),
                    size_bytes: sizes.get(&name).copied().unwrap_or(0),
                    is_moving: moving.is_some(),
                    name,
                });
            }
        }
        Ok(Self { layout, running })
    }
}
