//! Requests from a cluster link's threads to the shards: appends to mirror partitions, and group offsets.

pub mod pages;

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::calls::{Lane, PartitionCall, Pending, Replies, all_of, replies_now};
use super::coordinators::OFFSETS_TOPIC;
use super::coordinators::TakeRequest;
use super::coordinators::watermarks::query_leaders;
use super::core::Shard;
use super::messages::{PartitionKey, ShardDisk};
use super::offsets::Inspect;
use super::replication::messages::{PeerRequest, PeerResponse};
use super::runtime::ShardsHandle;
use crate::partition::mirror::replica::MirrorError;
use crate::partition::mirror::{MirrorAppend, MirrorPosition};
use crate::partition::replica::commit::CommitTarget;
use crate::partition::replica::{PartitionRead, SharedFile};
use crate::partition::state::Isolation;
use crate::partition::{Partition, PartitionError, StorageError};
use crate::replica_manager::hooks::ReplicaEvent;
use crate::replica_manager::reads::{ReadItem, ReadReplicas};
use ringmain_base::{LeaderEpoch, NodeId, Offset, TimestampMs};
use ringmain_cluster::links::Seal;
use ringmain_coordinator::machine::input::Origin;
use ringmain_coordinator::messages::{
    CommitRequest, FetchedTopic, Membership, OffsetToCommit, TopicPartitions,
};
use ringmain_coordinator::records::LinkedKey;
use ringmain_coordinator::{GroupError, Reply, Request, Text};
use ringmain_io::executor;
use ringmain_storage::log::FirstBatch;

/// The timeout for all partitions of a call. Followers that take longer leave the ISR.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(2);

pub(crate) type Outcomes<T, E = PartitionError> = Vec<Result<T, E>>;
pub type PendingAppends = flume::Receiver<Vec<Result<Offset, MirrorError>>>;

/// Offsets of one group at the source, for partitions of mirrors.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LinkedOffsets {
    pub group: String,
    /// [`Offset::UNKNOWN`] deletes an offset that a link has copied.
    pub offsets: Vec<(PartitionKey, Offset, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkedOutcome {
    Stored,
    /// The group has other offsets for these partitions, and keeps them: it has members here, has committed them itself, or is
    /// a share group here.
    InUse(Vec<PartitionKey>),
    Failed(String),
}

/// What one of this node's replicas has, and lacks.
#[derive(Debug, Clone)]
pub struct Holdings {
    /// The first offset in either tier.
    pub start: Offset,
    pub high_watermark: Offset,
    /// `None` if the topic is tiered.
    pub size_bytes: Option<u64>,
    /// See [`Partition::dropped_below`].
    pub dropped_below: Offset,
    /// The offsets of missing segments.
    pub gaps: Vec<Range<Offset>>,
}

/// Reaches the shards from outside. Its methods return nothing while the shards stop. Those that are not `async` block.
#[derive(Clone)]
pub struct MirrorPort(pub ShardsHandle);

impl MirrorPort {
    fn start<C: PartitionCall>(
        &self,
        call: C,
        items: Vec<C::Item>,
    ) -> flume::Receiver<Vec<C::Reply>> {
        self.0.spawn(move |shard| {
            Box::pin(async move { shard.mailbox().fan_out(call, items).await.await })
        })
    }

    fn run<T: Default + Send + 'static>(
        &self,
        task: impl FnOnce(Rc<Shard>) -> Pending<T> + Send + 'static,
    ) -> T {
        self.0.spawn(task).recv().unwrap_or_default()
    }

    async fn call<C: PartitionCall>(&self, call: C, items: Vec<C::Item>) -> Vec<C::Reply> {
        let replies = self.start(call, items).into_recv_async();
        replies.await.unwrap_or_default()
    }

    pub async fn positions(&self, keys: Vec<PartitionKey>) -> Outcomes<MirrorPosition> {
        self.call(ReadPositions, keys).await
    }

    /// Does not block. The reply has the log starts, and arrives when the partitions' earlier records are committed.
    pub fn append(&self, appends: Vec<(PartitionKey, MirrorAppend)>) -> PendingAppends {
        self.start(AppendMirrored, appends)
    }

    pub async fn seal(&self, keys: Vec<PartitionKey>) -> Outcomes<Seal> {
        self.call(SealMirrors, keys).await
    }

    /// The first offsets, in either tier, and the high watermarks of this node's replicas.
    pub async fn ranges(&self, keys: Vec<PartitionKey>) -> Outcomes<(Offset, Offset)> {
        let call = Inspect(|it| (it.earliest_offset(), it.high_watermark()));
        self.call(call, keys).await
    }

    pub async fn holdings(&self, key: PartitionKey) -> Result<Holdings, PartitionError> {
        let call = Inspect(|it| Holdings {
            start: it.earliest_offset(),
            high_watermark: it.high_watermark(),
            size_bytes: it.tier().is_none().then(|| it.size_bytes()),
            dropped_below: it.dropped_below(),
            gaps: it.log().gaps(),
        });
        let holdings = self.call(call, vec![key]).await.pop();
        holdings.unwrap_or(Err(PartitionError::Stopping))
    }

    /// Reads committed batches from the offset on. Returns `None` while they are being loaded from the object store.
    pub fn read(
        &self,
        key: PartitionKey,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, PartitionError> {
        let mut read = self
            .start(ReadBatches, vec![(key, from, bytes_max)])
            .recv()
            .unwrap_or_default();
        read.pop().unwrap_or(Err(PartitionError::Stopping))
    }

    /// Queries the leaders, on any node. Partitions whose leader does not respond are omitted.
    pub fn high_watermarks(&self, keys: Vec<PartitionKey>) -> BTreeMap<PartitionKey, Offset> {
        self.run(|shard| {
            Box::pin(async move {
                let (image, mut by_leader) = (shard.image(), BTreeMap::<NodeId, Vec<_>>::new());
                for key in keys {
                    if let Some((_, partition)) = image.partition(key) {
                        by_leader.entry(partition.leader).or_default().push(key);
                    }
                }
                let mut found = BTreeMap::new();
                let ranges = query_leaders(shard.coordinators(), by_leader)
                    .await
                    .into_iter();
                found.extend(ranges.map(|(key, range)| (key, range.high_watermark)));
                found
            })
        })
    }

    /// Lists the group offsets that links have copied, on any node. Returns `None` if a coordinator does not respond.
    pub fn linked_offsets(&self) -> Option<Vec<LinkedKey>> {
        self.run(|shard| {
            Box::pin(async move {
                let (image, mut found) = (shard.image(), Vec::new());
                let Some(topic) = image.topic(OFFSETS_TOPIC) else {
                    return Some(found);
                };
                for (key, partition) in topic.keys().zip(&topic.partitions) {
                    let mut after = LinkedKey::default();
                    loop {
                        let page = list_anywhere(&shard, partition.leader, key, after).await?;
                        let Some(last) = page.last() else { break };
                        after = last.clone();
                        found.extend(page);
                        executor::yield_if_needed().await;
                    }
                }
                Some(found)
            })
        })
    }

    /// Hands the offsets to their groups' coordinators, on any node.
    pub fn commit(&self, groups: Vec<LinkedOffsets>) -> Vec<LinkedOutcome> {
        self.run(|shard| {
            Box::pin(async move {
                let start = |it| executor::spawn_local(commit_anywhere(Rc::clone(&shard), it));
                all_of(groups.into_iter().map(start).collect()).await
            })
        })
    }
}

async fn list_anywhere(
    shard: &Rc<Shard>,
    leader: NodeId,
    key: PartitionKey,
    after: LinkedKey,
) -> Option<Vec<LinkedKey>> {
    if leader == shard.replicas().config().node_id {
        let pages = shard
            .mailbox()
            .fan_out(ListLinked, vec![(key, after)])
            .await;
        return pages.await.pop().flatten();
    }
    match shard
        .peers()
        .request_peer(leader, PeerRequest::ListLinked(key, after))
        .await
    {
        Some(PeerResponse::ListLinked(page)) => page,
        _ => None,
    }
}

async fn commit_anywhere(shard: Rc<Shard>, linked: LinkedOffsets) -> LinkedOutcome {
    let coordinator = shard
        .coordinators()
        .partition_of(&linked.group)
        .and_then(|key| shard.image().partition(key).map(|(_, it)| it.leader));
    match coordinator.filter(|it| *it != shard.replicas().config().node_id) {
        None => shard.commit_linked(linked).await,
        Some(node) => match shard
            .peers()
            .request_peer(node, PeerRequest::LinkedOffsets(linked))
            .await
        {
            Some(PeerResponse::LinkedOffsets(outcome)) => outcome,
            _ => LinkedOutcome::Failed("its coordinator here does not respond".to_owned()),
        },
    }
}

impl Shard {
    /// Commits copied offsets for a group that this node coordinates.
    pub(super) async fn commit_linked(&self, linked: LinkedOffsets) -> LinkedOutcome {
        let image = self.image();
        let (group, mut wanted) = (Text::from(linked.group), Vec::new());
        let mut offsets = Vec::with_capacity(linked.offsets.len());
        for (key, offset, metadata) in linked.offsets {
            let Some((topic, _)) = image.partition(key) else {
                return LinkedOutcome::Failed(
                    "its coordinator does not know all topics yet".to_owned(),
                );
            };
            // A delayed request must not overwrite the last commit before the seal.
            if image
                .links()
                .mirror(topic.id)
                .is_some_and(|it| it.is_fetching())
            {
                if offset != Offset::UNKNOWN {
                    wanted.push((key, topic.name.clone(), offset));
                }
                offsets.push(OffsetToCommit {
                    topic: topic.name.clone(),
                    partition: key.partition,
                    offset: offset.0,
                    leader_epoch: LeaderEpoch::UNKNOWN.0,
                    metadata: metadata.into(),
                });
            }
        }
        let request = Request::CommitOffsets(CommitRequest {
            membership: Membership {
                group: group.clone(),
                generation: -1,
                member: "".into(),
                instance: None,
            },
            retention_ms: None,
            is_classic_version: false,
            offsets,
            topics_version: image.version(),
            transaction: None,
        });
        let take: TakeRequest =
            |host, key, from, it| host.take_resolved(key, from, it, Origin::Link);
        let error = match self.coordinators().commit_offsets_by(take, request).await {
            Reply::CommitOffsets(Ok(results)) => {
                let errors = results.into_iter().filter_map(Result::err);
                errors.min_by_key(|it| *it == GroupError::Subscribed)
            }
            Reply::CommitOffsets(Err(error)) => Some(error),
            _ => Some(GroupError::NotAvailable),
        };
        match error {
            None => LinkedOutcome::Stored,
            Some(GroupError::Subscribed | GroupError::UnknownMember | GroupError::UnknownGroup) => {
                self.compare_linked(group, wanted).await
            }
            Some(error) => LinkedOutcome::Failed(error.to_string()),
        }
    }

    /// A group that is in use may nevertheless have the source's offsets.
    async fn compare_linked(
        &self,
        group: Text,
        mut wanted: Vec<(PartitionKey, Text, Offset)>,
    ) -> LinkedOutcome {
        let topics = wanted.iter().map(|(key, topic, _)| TopicPartitions {
            topic: topic.clone(),
            partitions: vec![key.partition],
        });
        let request = Request::FetchOffsets {
            group,
            member: None,
            topics: Some(topics.collect()),
            must_be_stable: false,
        };
        let Reply::FetchOffsets(Ok(fetched)) = self.coordinators().coordinate(request).await.await
        else {
            return LinkedOutcome::Failed(GroupError::NotAvailable.to_string());
        };
        for FetchedTopic { topic, partitions } in fetched {
            for (partition, committed) in partitions {
                let offset = committed.ok().flatten().map(|it| it.offset);
                wanted.retain(|it| {
                    (it.0.partition, &it.1, Some(it.2)) != (partition, &topic, offset)
                });
            }
        }
        match wanted.is_empty() {
            true => LinkedOutcome::Stored,
            false => LinkedOutcome::InUse(wanted.into_iter().map(|it| it.0).collect()),
        }
    }

    /// As [`MirrorPort::read`].
    async fn read_batches(
        &self,
        key: PartitionKey,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, PartitionError> {
        let partition = self.replicas().get(key)?;
        if !partition.is_remote(from) {
            return partition.read_into_memory(from, bytes_max).await.map(Some);
        }
        let read = self.read_remote(&partition, from, bytes_max, Isolation::HighWatermark);
        match read.await? {
            Some(mut read) => Ok(Some(read.take_batches::<ShardDisk>().await?)),
            None => Ok(None),
        }
    }

    /// Returns `None` while the batches are being loaded from the object store.
    async fn read_remote(
        &self,
        partition: &Rc<Partition<ShardDisk>>,
        offset: Offset,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Option<PartitionRead<SharedFile<ShardDisk>>>, PartitionError> {
        let item = ReadItem {
            key: partition.key(),
            offset,
            bytes_max,
            leader_epoch: LeaderEpoch::UNKNOWN,
            isolation,
        };
        let read = self.read_replica(partition, &item, bytes_max, FirstBatch::AnySize, false);
        Ok(Some(read.await?).filter(|it| it.bytes > 0 || !it.has_more))
    }

    /// Returns the partition unless it is moving, because a moving partition accepts no appends.
    fn unless_moving(&self, key: PartitionKey) -> Result<Rc<Partition<ShardDisk>>, PartitionError> {
        match self.replicas().is_moving(key) {
            true => Err(PartitionError::NotLeader),
            false => self.peers().writable(key, false),
        }
    }

    /// Checkpoints the log start, which a skip may be waiting for. If the checkpoint fails, the skip is refused again,
    /// which retries it.
    async fn save_log_start(&self, key: PartitionKey) {
        if let Ok(partition) = self.unless_moving(key)
            && let Some(start) = partition.unsaved_log_start()
            && self
                .replicas()
                .schedule_segment_deletion(&[key])
                .await
                .is_ok()
        {
            partition.log_start_saved(start);
        }
    }
}

/// A page of the copied offsets in a partition of the offsets topic.
#[derive(Clone)]
pub(super) struct ListLinked;

impl PartitionCall for ListLinked {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = (PartitionKey, LinkedKey);
    type Reply = Option<Vec<LinkedKey>>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let list =
            |(key, after): Self::Item| shard.coordinators().groups().linked_offsets(key, &after);
        replies_now(items.into_iter().map(list))
    }

    fn stopping() -> Self::Reply {
        None
    }
}

#[derive(Clone)]
struct ReadPositions;

impl PartitionCall for ReadPositions {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = PartitionKey;
    type Reply = Result<MirrorPosition, PartitionError>;

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<Self::Reply> {
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let mut replies = Vec::with_capacity(keys.len());
            for key in keys {
                replies.push(async { shard.unless_moving(key)?.mirror_position().await }.await);
                executor::yield_if_needed().await;
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

#[derive(Clone)]
struct ReadBatches;

impl PartitionCall for ReadBatches {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = (PartitionKey, Offset, usize);
    type Reply = Result<Option<Bytes>, PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let mut replies = Vec::with_capacity(items.len());
            for (key, from, bytes_max) in items {
                replies.push(shard.read_batches(key, from, bytes_max).await);
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

#[derive(Clone)]
struct AppendMirrored;

impl PartitionCall for AppendMirrored {
    const LANE: Lane = Lane::Client;
    type Receiver = Shard;
    type Item = (PartitionKey, MirrorAppend);
    type Reply = Result<Offset, MirrorError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let (mut replies, mut waits) = (Vec::with_capacity(items.len()), Vec::new());
            let dir_of = |(key, _): &Self::Item| shard.replicas().stores().dir_with(*key);
            let dirs: Vec<_> = items.iter().filter_map(dir_of).collect();
            for (key, append) in items {
                let (from, bytes) = (append.from, append.batches.len() as u64);
                let partition = shard.unless_moving(key).map_err(MirrorError::from);
                replies.push(partition.and_then(|partition| {
                    shard.replicas().observe(key, ReplicaEvent::Mirroring);
                    let appended = partition.append_mirrored(append, TimestampMs::now());
                    (shard.replicas()).observe(key, ReplicaEvent::Mirrored { is_seal: false });
                    let records = appended?;
                    shard.metrics().count_append(records, bytes);
                    shard.replicas().count_traffic(key, |traffic| {
                        traffic.in_bytes += bytes;
                        traffic.in_records += records;
                    });
                    let log_start = partition.earliest_offset();
                    waits.push((
                        partition.commit_wait(CommitTarget::Records(from), None),
                        partition,
                    ));
                    Ok(log_start)
                }));
                if let Some(Err(MirrorError::LogStartUnsaved)) = replies.last() {
                    shard.save_log_start(key).await;
                }
                executor::yield_if_needed().await;
            }
            // Keeps the link at most one append ahead of the disk and the followers.
            let committed = async {
                for (wait, partition) in waits {
                    let _ = partition.wait_for(wait).await;
                }
            };
            let _ = executor::timeout(COMMIT_WAIT_MAX, committed).await;
            let replicas = shard.replicas();
            replicas
                .wait_for_capacity(|it| dirs.contains(&it.dir))
                .await;
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping.into())
    }
}

#[derive(Clone)]
struct SealMirrors;

impl PartitionCall for SealMirrors {
    const LANE: Lane = Lane::Client;
    type Receiver = Shard;
    type Item = PartitionKey;
    type Reply = Result<Seal, PartitionError>;

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<Self::Reply> {
        let seal = |key| {
            let partition = shard.unless_moving(key)?;
            shard.replicas().observe(key, ReplicaEvent::Mirroring);
            let sealed = partition.seal_mirror(TimestampMs::now());
            (shard.replicas()).observe(key, ReplicaEvent::Mirrored { is_seal: true });
            let (seal, wait) = sealed?;
            let committed = executor::spawn_local(async move {
                let committed = executor::timeout(COMMIT_WAIT_MAX, partition.wait_for(wait)).await;
                // A batch that cannot be read must not hold up a failover.
                let last = partition.batch_before(seal.end).await.ok().flatten();
                committed.map(|it| it.map(|()| last))
            });
            Ok((seal, committed))
        };
        let sealed: Outcomes<_> = keys.iter().copied().map(seal).collect();
        let partitions = shard.replicas().clone();
        Box::pin(async move {
            // After the promotion, nothing would restore a log start that a crash has undone.
            let saved = partitions.schedule_segment_deletion(&keys).await;
            let saved = saved.map_err(|error| StorageError::Checkpoint(error.to_string()));
            let mut replies = Vec::with_capacity(sealed.len());
            for sealed in sealed {
                let confirmed = async {
                    let (mut seal, committed) = sealed?;
                    let last = committed.await.map_err(|_| PartitionError::NotLeader)??;
                    seal.last_crc = last.map(|it| it.crc());
                    saved.clone().map(|()| seal).map_err(PartitionError::from)
                };
                replies.push(confirmed.await);
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}
