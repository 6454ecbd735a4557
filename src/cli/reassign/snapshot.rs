//! Reads the cluster state that the planner needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Failure;
use ringmain_base::compact::CollectCompact;
use ringmain_client::disks::DescribedDir;
use ringmain_client::reassignments::{Reassignment, Reassignments, TopicPartition};
use ringmain_client::{ClientError, Cluster, ClusterInfo};
use ringmain_cluster::planner::{Dir, Layout, Node, Partition, Plan, Stored};
use ringmain_config::rebalance::{DISK_PERCENT_MAX, LEADER_RACKS, parse_racks};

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

    pub(crate) fn reassignments(&self, plan: &Plan) -> Reassignments {
        let changes = plan.moves.iter().map(|it| {
            let partition = &self.layout.partitions[it.index];
            let change = Reassignment {
                original: partition.replicas.clone(),
                target: it.target.clone(),
            };
            (partition.name.clone(), change)
        });
        changes.collect_compact()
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
                    ..Node::default()
                },
            );
        }
        let limit = cluster.broker_setting(DISK_PERCENT_MAX)?;
        if let Some(percent) = limit.and_then(|it| it.value?.parse().ok()) {
            layout.limits.max = percent;
        }
        let mut stored = read_disks(cluster, &info, &mut layout)?;
        let leader_racks = read_leader_racks(cluster, &info, &layout)?;
        for topic in info.topics {
            for partition in topic.partitions {
                let name = (topic.name.clone(), partition.index);
                let (moving, stored) =
                    (running.get(&name), stored.remove(&name).unwrap_or_default());
                for id in &partition.replicas {
                    // An unregistered node can still have replicas.
                    layout.nodes.entry(*id).or_default();
                }
                layout.partitions.push(Partition {
                    replicas: moving.map_or(partition.replicas, |it| it.target.clone()),
                    in_sync: partition.in_sync,
                    leader: partition.leader.map(|_| partition.leader_id),
                    size_bytes: stored.iter().map(|it| it.size_bytes).max().unwrap_or(0),
                    stored,
                    leader_racks: leader_racks.get(&topic.name).cloned().unwrap_or_default(),
                    is_moving: moving.is_some(),
                    name,
                    ..Partition::default()
                });
            }
        }
        Ok(Self { layout, running })
    }
}

/// Adds the nodes' directories to the layout, and returns the replicas in them.
fn read_disks(
    cluster: &mut Cluster,
    info: &ClusterInfo,
    layout: &mut Layout,
) -> Result<BTreeMap<TopicPartition, Vec<Stored>>, ClientError> {
    let mut stored = BTreeMap::<_, Vec<_>>::new();
    for broker in &info.brokers {
        let dirs = cluster.broker(&broker.address)?.describe_dirs()?;
        let node = layout.nodes.entry(broker.id).or_default();
        node.is_full = !dirs.is_empty()
            && dirs
                .iter()
                .all(|it| !takes_replicas(it) || it.usable_bytes == Some(0));
        node.dirs = dirs.iter().map(dir_of).collect();
        let nearly_full = (0..dirs.len()).filter(|it| node.dirs[*it].exceeds(layout.limits.max));
        node.dirs_to_relieve = nearly_full.collect();
        for (dir, described) in dirs.into_iter().enumerate() {
            for (name, size_bytes) in described.replicas {
                stored.entry(name).or_default().push(Stored {
                    node: broker.id,
                    dir,
                    size_bytes,
                });
            }
        }
    }
    Ok(stored)
}

fn takes_replicas(dir: &DescribedDir) -> bool {
    dir.error_code == 0 && !dir.details.as_ref().is_some_and(|it| it.is_cordoned)
}

fn dir_of(dir: &DescribedDir) -> Dir {
    let details = dir.details.clone().unwrap_or_default();
    let space = dir.total_bytes.zip(dir.usable_bytes);
    let known = space.map(|(total, free)| Dir {
        released_bytes: details.released_bytes,
        ..Dir::new(total, details.reserved_bytes, free, takes_replicas(dir))
    });
    known.unwrap_or_default()
}

/// By topic.
fn read_leader_racks(
    cluster: &mut Cluster,
    info: &ClusterInfo,
    layout: &Layout,
) -> Result<BTreeMap<String, Arc<[String]>>, ClientError> {
    if layout.nodes.values().all(|it| it.rack.is_none()) {
        return Ok(BTreeMap::new());
    }
    let topics = Vec::from_iter(info.topics.iter().map(|it| &*it.name));
    let described = (cluster.home()).describe_topics_configs(&topics, Some(&[LEADER_RACKS]))?;
    let racks = described.into_iter().filter_map(|(topic, configs)| {
        Some((topic, parse_racks(&configs.ok()?.pop()?.value?).into()))
    });
    Ok(racks.collect_compact())
}
