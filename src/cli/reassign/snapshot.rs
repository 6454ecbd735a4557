//! Reads the cluster state that the planner needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Failure;
use ringmain_base::compact::CollectCompact;
use ringmain_client::disks::{DescribedDir, file_systems};
use ringmain_client::reassignment_progress::find_partition;
use ringmain_client::reassignments::{Reassignment, Reassignments, TopicPartition};
use ringmain_client::{ClientError, Cluster, ClusterInfo};
use ringmain_cluster::planner::{Layout, Node, Partition, Plan, Stored};
use ringmain_config::rebalance::{DISK_PERCENT_MAX, LEADER_RACKS, parse_racks};

const MIN_IN_SYNC: &str = "min.insync.replicas";

pub struct Snapshot {
    /// The layout as it will be after the running reassignments.
    pub layout: Layout,
    pub(crate) running: Reassignments,
    full_percents: BTreeMap<i32, u64>,
}

/// What the brokers say of their directories, besides their space.
#[derive(Default)]
struct Disks {
    stored: BTreeMap<TopicPartition, Vec<Stored>>,
    /// The partitions that the controller is moving.
    automatic: BTreeSet<TopicPartition>,
    full_percents: BTreeMap<i32, u64>,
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

    /// The disk use at which only the node's reserve is free, so that it takes no more records.
    pub(crate) fn full_percent(&self, node: i32) -> u64 {
        self.full_percents.get(&node).copied().unwrap_or(100)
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
        // The repair of a small partition can begin and end between the two lists.
        let later = cluster.info()?;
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
        let mut disks = read_disks(cluster, &info, &mut layout)?;
        let mut settings = read_topic_settings(cluster, &info, &layout)?;
        for topic in info.topics {
            let settings = settings.remove(&topic.name).unwrap_or_default();
            for mut partition in topic.partitions {
                let name = (topic.name.clone(), partition.index);
                let (moving, stored) = (
                    running.get(&name),
                    disks.stored.remove(&name).unwrap_or_default(),
                );
                let settled = find_partition(&later, &name).map(|it| &it.replicas);
                if let Some(settled) = settled.filter(|it| it.len() < partition.replicas.len()) {
                    partition.replicas.clone_from(settled);
                }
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
                    leader_racks: Arc::clone(&settings.leader_racks),
                    min_in_sync: settings.min_in_sync,
                    is_moving: moving.is_some(),
                    is_automatic: moving.is_some() && disks.automatic.contains(&name),
                    name,
                    ..Partition::default()
                });
            }
        }
        Ok(Self {
            layout,
            running,
            full_percents: disks.full_percents,
        })
    }
}

/// Adds the nodes' directories to the layout.
fn read_disks(
    cluster: &mut Cluster,
    info: &ClusterInfo,
    layout: &mut Layout,
) -> Result<Disks, ClientError> {
    let mut disks = Disks::default();
    // The nodes that take replicas on each file system of each host.
    let mut users = BTreeMap::<_, BTreeSet<i32>>::new();
    for broker in &info.brokers {
        let dirs = cluster.broker(&broker.address)?.describe_dirs()?;
        let node = layout.nodes.entry(broker.id).or_default();
        node.is_full =
            !dirs.is_empty() && dirs.iter().all(|it| !it.takes_replicas() || it.is_full());
        let file_systems = file_systems(&dirs);
        node.dirs.clone_from(&file_systems.dirs);
        let nearly_full = (0..dirs.len()).filter(|it| node.dirs[*it].exceeds(layout.limits.max));
        node.dirs_to_relieve = nearly_full.collect();
        let full_percent = dirs.iter().filter_map(full_percent_of).min();
        (disks.full_percents).extend(full_percent.map(|it| (broker.id, it)));
        for (dir, described) in dirs.into_iter().enumerate() {
            let host = described.details.as_ref().and_then(|it| it.boot_id.clone());
            if let Some(shared) = host.zip(described.file_system())
                && described.takes_replicas()
            {
                users.entry(shared).or_default().insert(broker.id);
            }
            for (name, size_bytes) in described.replicas {
                disks.stored.entry(name).or_default().push(Stored {
                    node: broker.id,
                    dir: file_systems.first_dir(dir),
                    size_bytes,
                });
            }
            let reassigning = described.details.into_iter().flat_map(|it| it.reassigning);
            let automatic = reassigning.filter(|it| it.is_automatic);
            (disks.automatic).extend(automatic.map(|it| (it.topic, it.partition)));
        }
    }
    for (id, node) in &mut layout.nodes {
        let sharing = users.values().filter(|it| it.contains(id)).flatten();
        let neighbours = BTreeSet::from_iter(sharing.copied().filter(|it| it != id));
        node.neighbours = Vec::from_iter(neighbours);
    }
    Ok(disks)
}

fn full_percent_of(dir: &DescribedDir) -> Option<u64> {
    let details = dir.details.as_ref().filter(|_| dir.takes_replicas())?;
    let capacity = dir.total_bytes?.saturating_sub(details.reserved_bytes);
    let usable = capacity.saturating_sub(details.append_reserve_bytes);
    usable.saturating_mul(100).checked_div(capacity)
}

#[derive(Default)]
struct TopicSettings {
    leader_racks: Arc<[String]>,
    min_in_sync: usize,
}

/// By topic. The planner needs them only if there are racks, or nodes that are down.
fn read_topic_settings(
    cluster: &mut Cluster,
    info: &ClusterInfo,
    layout: &Layout,
) -> Result<BTreeMap<String, TopicSettings>, ClientError> {
    let has_racks = layout.nodes.values().any(|it| it.rack.is_some());
    if !has_racks && layout.nodes.values().all(|it| it.is_up) {
        return Ok(BTreeMap::new());
    }
    let topics = Vec::from_iter(info.topics.iter().map(|it| &*it.name));
    let described =
        (cluster.home()).describe_topics_configs(&topics, Some(&[LEADER_RACKS, MIN_IN_SYNC]))?;
    let settings = described.into_iter().filter_map(|(topic, configs)| {
        let configs = configs.ok()?;
        let value = |name: &str| configs.iter().find(|it| it.name == name)?.value.as_deref();
        let racks = value(LEADER_RACKS).filter(|_| has_racks);
        let settings = TopicSettings {
            leader_racks: racks.map(parse_racks).unwrap_or_default().into(),
            min_in_sync: value(MIN_IN_SYNC)
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
        };
        Some((topic, settings))
    });
    Ok(settings.collect_compact())
}
