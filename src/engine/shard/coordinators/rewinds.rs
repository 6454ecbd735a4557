//! Asks each new leader that may lack committed records where its log ended, and rewinds the offsets of this shard's
//! groups to that point. For a topic that `link reverse` has truncated, the metadata has that point.

use std::collections::{BTreeMap, HashMap};
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_lite::future::or;

use crate::replica_manager::coordinators::Hosted;
use crate::replica_manager::coordinators::groups::Groups;
use crate::shard::calls::{Lane, PartitionCall, Replies, replies_now};
use crate::shard::coordinators::Coordinators;
use crate::shard::replication::messages::{
    ITEMS_PER_MESSAGE_MAX, LeaderStart, PeerRequest, PeerResponse,
};
use ringmain_base::time::monotonic_now;
use ringmain_base::{LeaderEpoch, NodeId, PartitionKey, TimestampMs};
use ringmain_cluster::TopicImage;
use ringmain_cluster::image::NO_LEADER;
use ringmain_coordinator::Text;
use ringmain_coordinator::machine::Takeover;
use ringmain_io::executor;

/// The pause after a round that had work.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// When idle, the interval between checks for reloaded coordinators.
const IDLE_PAUSE: Duration = Duration::from_secs(2);

/// The reply is `None` unless this node leads the partition in that epoch.
#[derive(Clone)]
pub(in crate::shard) struct ReadLeaderStarts;

impl PartitionCall for ReadLeaderStarts {
    const LANE: Lane = Lane::Replication;
    type Receiver = Coordinators;
    type Item = (PartitionKey, LeaderEpoch);
    type Reply = Option<LeaderStart>;

    fn key((key, _): &Self::Item) -> PartitionKey {
        *key
    }

    fn start(
        self,
        coordinators: &Rc<Coordinators>,
        items: Vec<Self::Item>,
    ) -> Replies<Self::Reply> {
        replies_now(items.into_iter().map(|(key, epoch)| {
            let replica = coordinators.replicas.get(key).ok()?;
            replica.check_leadership(epoch).ok()?;
            let (log_end, began_at) = replica.leading_from();
            Some(LeaderStart {
                leader_epoch: replica.leading_since(),
                log_end,
                age: monotonic_now().saturating_sub(began_at),
            })
        }))
    }

    fn stopping() -> Self::Reply {
        None
    }
}

/// The leader epoch in which each partition was checked last, for all active coordinators.
type Checked = HashMap<PartitionKey, LeaderEpoch>;

/// Runs until the task is dropped.
pub(in crate::shard) async fn run_rewinds(coordinators: Rc<Coordinators>) {
    let (mut checked, mut settled_version) = (Checked::new(), None);
    let mut known: Vec<Weak<Hosted<Groups>>> = Vec::new();
    loop {
        let image_changed = coordinators.peers.image_changed.notified();
        let (groups, version) = (&coordinators.groups, coordinators.view.image().version());
        let (active, is_loading) = (groups.active(), groups.is_loading());
        if !(active.iter()).all(|it| known.iter().any(|former| former.as_ptr() == Rc::as_ptr(it))) {
            (checked, settled_version) = (Checked::new(), None);
        }
        known = active.iter().map(Rc::downgrade).collect();
        if settled_version == Some(version) && !is_loading {
            drop(active);
            or(image_changed, executor::tick(IDLE_PAUSE)).await;
            continue;
        }
        let is_settled = check_topics(&coordinators, active, &mut checked).await;
        settled_version = is_settled.then_some(version);
        executor::sleep(ROUND_PAUSE).await;
    }
}

/// Returns false if a leader or a coordinator was not ready.
async fn check_topics(
    coordinators: &Rc<Coordinators>,
    active: Vec<Rc<Hosted<Groups>>>,
    checked: &mut Checked,
) -> bool {
    let (groups, image) = (&coordinators.groups, coordinators.view.image());
    let mut by_topic = BTreeMap::<Text, Vec<_>>::new();
    for hosted in &active {
        for topic in groups.committed_topics(hosted) {
            by_topic.entry(topic).or_default().push(hosted);
        }
        executor::yield_if_needed().await;
    }
    checked.retain(|key, _| image.partition(*key).is_some());
    let mut is_settled = true;
    for (name, all_hosted) in by_topic {
        let Some(topic) = image.topic(&name) else {
            continue;
        };
        if let Some(cutover) = image.links().mirror(topic.id).and_then(|it| it.cutover()) {
            let cuts = cutover.cuts.iter().map(|(partition, cut)| Takeover {
                partition: *partition,
                leader_epoch: cutover.epoch,
                log_end: cut.shared_end,
                at: TimestampMs(cutover.at_ms),
            });
            let cuts = Vec::from_iter(cuts);
            is_settled &= (all_hosted.iter()).all(|it| groups.rewind_offsets(it, &name, &cuts));
        }
        let mut by_leader = BTreeMap::<NodeId, Vec<_>>::new();
        for (key, partition) in topic.keys().zip(&topic.partitions) {
            if image.may_lose_committed(topic, key)
                && partition.leader != NO_LEADER
                && checked.get(&key) != Some(&partition.leader_epoch)
            {
                let items = by_leader.entry(partition.leader).or_default();
                items.push((key, partition.leader_epoch));
            }
        }
        for (leader, items) in by_leader {
            for items in items.chunks(ITEMS_PER_MESSAGE_MAX) {
                let is_done = match query_leader(coordinators, leader, items).await {
                    Some(takeovers) if is_current(coordinators, topic) => (all_hosted.iter())
                        .all(|hosted| groups.rewind_offsets(hosted, &name, &takeovers)),
                    _ => false,
                };
                checked.extend(items.iter().copied().filter(|_| is_done));
                is_settled &= is_done;
            }
        }
        executor::yield_if_needed().await;
    }
    is_settled
}

/// Whether the topic's name still refers to this topic.
fn is_current(coordinators: &Coordinators, topic: &TopicImage) -> bool {
    coordinators.view.image().topic_by_id(topic.id).is_some()
}

/// Returns `None` unless `leader` leads all the partitions.
async fn query_leader(
    coordinators: &Rc<Coordinators>,
    leader: NodeId,
    items: &[(PartitionKey, LeaderEpoch)],
) -> Option<Vec<Takeover>> {
    // The clock of the commits.
    let asked_at = coordinators.replicas.time_range().latest;
    let starts = if leader == coordinators.replicas.config().node_id {
        coordinators
            .mailbox
            .fan_out(ReadLeaderStarts, items.to_vec())
            .await
            .await
    } else {
        let request = PeerRequest::LeaderStarts(items.to_vec());
        match coordinators.peers.request_peer(leader, request).await? {
            PeerResponse::LeaderStarts(starts) => starts,
            _ => return None,
        }
    };
    let takeover = |((key, _), start): (&(PartitionKey, LeaderEpoch), Option<LeaderStart>)| {
        let start = start?;
        let age_ms = i64::try_from(start.age.as_millis()).ok()?;
        Some(Takeover {
            partition: key.partition,
            leader_epoch: start.leader_epoch,
            log_end: start.log_end,
            at: TimestampMs(asked_at.0.saturating_sub(age_ms)),
        })
    };
    items.iter().zip(starts).map(takeover).collect()
}
