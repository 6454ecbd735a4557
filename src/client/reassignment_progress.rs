//! How much of each running reassignment has been copied, and how fast it goes or what it waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

use super::disks::DescribedDir;
use super::reassignments::{Reassignment, Reassignments, TopicPartition};
use super::{Cluster, ClusterInfo, PartitionInfo};
use ringmain_base::compact::CollectCompact;
use ringmain_cluster::balancing::progress::{Transfer, Wait};
use ringmain_protocol::dir_details::ReplicaActivity;

/// Sizes serve only to show progress, so a broker that responds slowly is skipped.
const SIZES_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    /// For all new replicas together.
    pub copy_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
    /// Why the cluster has started the move by itself. Only admin HTTP tells.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub goal: Option<&'static str>,
    /// `None` for a move that is not running.
    #[serde(flatten)]
    pub outlook: Option<Outlook>,
    #[serde(skip)]
    pub is_automatic: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outlook {
    Copying {
        /// For all new replicas together.
        bytes_per_second: u64,
        seconds_left: u64,
    },
    Waiting(Wait),
}

/// Always has the same four fields, two of which are null.
impl Serialize for Outlook {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (rate, seconds, wait) = match *self {
            Self::Copying {
                bytes_per_second,
                seconds_left,
            } => (Some(bytes_per_second), Some(seconds_left), None),
            Self::Waiting(wait) => (None, None, Some(wait)),
        };
        let mut fields = serializer.serialize_struct("Outlook", 4)?;
        fields.serialize_field("bytes_per_second", &rate)?;
        fields.serialize_field("seconds_left", &seconds)?;
        fields.serialize_field("waits_for", &wait.map(Wait::name))?;
        fields.serialize_field("wait_text", &wait.map(|it| it.to_string()))?;
        fields.end()
    }
}

impl Move {
    pub fn new(
        (topic, partition): &TopicPartition,
        change: &Reassignment,
        size_bytes: u64,
    ) -> Self {
        Self {
            topic: topic.clone(),
            partition: *partition,
            from: change.original.clone(),
            to: change.target.clone(),
            copy_bytes: size_bytes.saturating_mul(change.adding().count() as u64),
            copied_bytes: None,
            goal: None,
            outlook: None,
            is_automatic: false,
        }
    }

    /// What the move waits for, unless that is only its first measurement.
    pub fn wait(&self) -> Option<Wait> {
        match self.outlook? {
            Outlook::Waiting(Wait::Measurement) | Outlook::Copying { .. } => None,
            Outlook::Waiting(wait) => Some(wait),
        }
    }
}

pub fn progress(cluster: &Cluster, info: &ClusterInfo, moves: &Reassignments) -> Vec<Move> {
    let involved: BTreeSet<&i32> = moves
        .values()
        .flat_map(|it| it.original.iter().chain(&it.target))
        .collect_compact();
    let connector = cluster.connector().with_timeout(SIZES_TIMEOUT);
    let dirs: BTreeMap<i32, Vec<DescribedDir>> = (info.brokers.iter())
        .filter(|it| involved.contains(&it.id))
        .filter_map(|it| {
            Some((
                it.id,
                connector.connect(&it.address).ok()?.describe_dirs().ok()?,
            ))
        })
        .collect_compact();
    assess(moves, info, &dirs)
}

/// `dirs` has the nodes that have responded. Each new replica is compared with the partition's largest.
pub fn assess(
    moves: &Reassignments,
    info: &ClusterInfo,
    dirs: &BTreeMap<i32, Vec<DescribedDir>>,
) -> Vec<Move> {
    let nodes = Nodes::new(dirs);
    let described = moves.iter().map(|(name, change)| {
        let replicas = || change.original.iter().chain(&change.target).copied();
        let size = |node| nodes.stored(node, name).map(|it| it.1);
        let largest = replicas().filter_map(size).max().unwrap_or(0);
        let outlook = match find_partition(info, name) {
            Some(partition) => nodes.outlook((name, change), partition, largest),
            None => Outlook::Waiting(Wait::Measurement),
        };
        Move {
            copied_bytes: Some(change.adding().filter_map(size).sum()),
            outlook: Some(outlook),
            is_automatic: replicas().any(|it| nodes.measured(it, name).0),
            ..Move::new(name, change, largest)
        }
    });
    described.collect()
}

pub fn find_partition<'a>(
    info: &'a ClusterInfo,
    name: &TopicPartition,
) -> Option<&'a PartitionInfo> {
    let at = (info.topics.binary_search_by(|it| it.name.cmp(&name.0))).ok()?;
    let partitions = &info.topics[at].partitions;
    let expected = partitions.get(usize::try_from(name.1).ok()?);
    (expected.into_iter().chain(partitions)).find(|it| it.index == name.1)
}

/// The nodes' responses, indexed by replica.
struct Nodes<'a> {
    dirs: &'a BTreeMap<i32, Vec<DescribedDir>>,
    /// By node, topic and partition: whether the move is automatic, and the replica's measurement.
    measured: BTreeMap<(i32, &'a str, i32), (bool, ReplicaActivity)>,
}

impl<'a> Nodes<'a> {
    fn new(dirs: &'a BTreeMap<i32, Vec<DescribedDir>>) -> Self {
        let mut measured = BTreeMap::new();
        for (node, dirs) in dirs {
            let details = dirs.iter().filter_map(|it| it.details.as_ref());
            for it in details.flat_map(|it| &it.reassigning) {
                measured.insert(
                    (*node, &*it.topic, it.partition),
                    (it.is_automatic, it.activity),
                );
            }
        }
        Self { dirs, measured }
    }

    /// The replica's directory and size.
    fn stored(&self, node: i32, name: &TopicPartition) -> Option<(&'a DescribedDir, u64)> {
        (self.dirs.get(&node)?.iter()).find_map(|it| Some((it, *it.replicas.get(name)?)))
    }

    fn measured(&self, node: i32, name: &TopicPartition) -> (bool, ReplicaActivity) {
        let found = self.measured.get(&(node, &*name.0, name.1));
        found.copied().unwrap_or_default()
    }

    /// A replica that the node could not create yet is in no directory.
    fn is_full(&self, node: i32, name: &TopicPartition) -> bool {
        let dirs = self.dirs.get(&node).into_iter().flatten();
        let mut online = dirs.filter(|it| it.error_code == 0).peekable();
        match self.stored(node, name) {
            Some((dir, _)) => dir.is_full(),
            None => online.peek().is_some() && online.all(DescribedDir::is_full),
        }
    }

    /// A move is as slow as its slowest copy.
    fn outlook(
        &self,
        (name, change): (&TopicPartition, &Reassignment),
        partition: &PartitionInfo,
        size_bytes: u64,
    ) -> Outlook {
        let leader = partition.leader.as_ref().map(|_| partition.leader_id);
        let (mut bytes_per_second, mut seconds_left, mut waits) = (0_u64, 0, Vec::new());
        waits.extend(leader.map_or(Some(Wait::Leader), |id| {
            (!self.dirs.contains_key(&id)).then_some(Wait::Node(id))
        }));
        for node in change.adding().filter(|it| !partition.in_sync.contains(it)) {
            let transfer = Transfer {
                leader: leader.map(|id| (id, self.measured(id, name).1)),
                destination: node,
                is_up: self.dirs.contains_key(&node),
                is_full: self.is_full(node, name),
                activity: self.measured(node, name).1,
            };
            let missing_bytes =
                size_bytes.saturating_sub(self.stored(node, name).map_or(0, |it| it.1));
            match transfer.pace() {
                Ok(pace) => {
                    bytes_per_second = bytes_per_second.saturating_add(pace.bytes_per_second);
                    seconds_left = missing_bytes
                        .div_ceil(pace.gain_per_second)
                        .max(seconds_left)
                        .max(1);
                }
                Err(wait) => waits.push(wait),
            }
        }
        match waits.into_iter().min() {
            Some(wait) => Outlook::Waiting(wait),
            None if seconds_left == 0 => Outlook::Waiting(Wait::InSyncReplicas),
            None => Outlook::Copying {
                bytes_per_second,
                seconds_left,
            },
        }
    }
}
