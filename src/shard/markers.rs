//! Tells partitions how transactions ended: again and again until each has its marker, or is no more.
//!
//! ```text
//!   coordinator: the end is committed --> markers, one call a leader --> coordinator: marked
//!                                              ^      |
//!                                              `------' what failed, after a pause
//! ```
//! A coordinator that loads its partition anew sends the markers anew; what went on for the one before
//! stops. **Invariant:** no marker is sent when its transaction has been completed, so none ends the
//! producer's next one. One that is still on its way to another node is refused there by its [`MarkerStamp`].

use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use tracing::{info, warn};

use super::calls::{Lane, PartitionCall, Replies};
use super::coordinators::transactions::HostedEnding;
use super::core::Shard;
use super::messages::PartitionKey;
use super::replication::REQUEST_TIMEOUT;
use super::replication::messages::{
    ITEMS_PER_MESSAGE_MAX, MarkerOutcome, PeerRequest, PeerResponse, StampedMarker,
};
use crate::base::time::monotonic_now;
use crate::base::{NodeId, TimestampMs, TopicPartition};
use crate::cluster::MetadataImage;
use crate::io::executor;
use crate::partition::PartitionError;
use crate::partition::replica::commit::CommitTarget;
use crate::partition::replication::MarkerStamp;
use crate::protocol::marker::EndMarker;

/// Before markers that failed are sent again; it doubles up to the maximum.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Failures are usual during an election. They are logged every so many attempts.
const ATTEMPTS_PER_LOG_LINE: u32 = 10;

/// Runs as long as the shard does.
pub async fn send_markers(shard: Rc<Shard>) {
    loop {
        let endings = shard.transactions().next_endings().await;
        let send = |endings| executor::spawn_local(send_all(Rc::clone(&shard), endings)).detach();
        if shard.image().brokers().len() > 1 {
            // A partition that waits for a follower must not hold up other transactions.
            endings.into_iter().for_each(|ending| send(vec![ending]));
        } else {
            send(endings);
        }
    }
}

async fn send_all(shard: Rc<Shard>, mut endings: Vec<HostedEnding>) {
    let mut pause = RETRY_PAUSE_MIN;
    for attempt in (1..=ATTEMPTS_PER_LOG_LINE).cycle() {
        endings.retain(|it| it.hosted.is_active());
        send_once(&shard, &mut endings, attempt == ATTEMPTS_PER_LOG_LINE).await;
        endings.retain(|it| it.hosted.is_active() && !it.ending.partitions.is_empty());
        if endings.is_empty() {
            return;
        }
        executor::sleep(pause).await;
        pause = (2 * pause).min(RETRY_PAUSE_MAX);
    }
}

/// The markers for one leader.
#[derive(Default)]
struct Outgoing {
    markers: Vec<StampedMarker>,
    /// For each marker, the index of its ending and its partition.
    targets: Vec<(usize, TopicPartition)>,
}

/// Sends a marker to each partition; what then has one is no longer in the endings.
async fn send_once(shard: &Rc<Shard>, endings: &mut [HostedEnding], logs_failures: bool) {
    let image = shard.image();
    let mut by_leader: BTreeMap<NodeId, Outgoing> = BTreeMap::new();
    let mut marked = vec![Vec::new(); endings.len()];
    for (index, HostedEnding { hosted, ending }) in endings.iter_mut().enumerate() {
        let coordinator_epoch = hosted.leader_epoch().0;
        let marker = EndMarker {
            producer: ending.producer,
            result: ending.result,
            coordinator_epoch,
        };
        for partition in std::mem::take(&mut ending.partitions) {
            let target = image
                .topic(&partition.topic)
                .and_then(|topic| topic.partition(partition.partition));
            let Some((key, target)) = key_of(&image, &partition).zip(target) else {
                // Deleted, so nothing is open there.
                marked[index].push(partition);
                continue;
            };
            let outgoing = by_leader.entry(target.leader).or_default();
            if outgoing.markers.len() == ITEMS_PER_MESSAGE_MAX {
                ending.partitions.push(partition);
                continue;
            }
            let stamp = MarkerStamp {
                leader_epoch: target.leader_epoch,
                coordinator_partition: hosted.key().partition,
                serial: shard.next_marker_serial(coordinator_epoch),
            };
            outgoing.markers.push(StampedMarker { key, marker, stamp });
            outgoing.targets.push((index, partition));
        }
    }
    let send = |(leader, outgoing): (NodeId, Outgoing)| {
        (
            outgoing.targets,
            executor::spawn_local(send_to(Rc::clone(shard), leader, outgoing.markers)),
        )
    };
    for (targets, sent) in by_leader.into_iter().map(send).collect::<Vec<_>>() {
        let mut outcomes = sent.await.into_iter();
        for (index, partition) in targets {
            let ending = &mut endings[index].ending;
            let id = &*ending.transactional_id;
            match outcomes
                .next()
                .unwrap_or_else(|| MarkerOutcome::Retry("its leader is not available".to_owned()))
            {
                MarkerOutcome::Committed => marked[index].push(partition),
                MarkerOutcome::Superseded(error) => {
                    warn!(id, %partition, error, "a transaction was over before its coordinator ended it");
                    marked[index].push(partition);
                }
                MarkerOutcome::Retry(error) => {
                    if logs_failures {
                        info!(id, %partition, error, "a transaction cannot be ended here yet");
                    }
                    ending.partitions.push(partition);
                }
            }
        }
    }
    for (ending, marked) in endings.iter().zip(marked) {
        shard.transactions().note_marked(ending, marked);
    }
}

async fn send_to(
    shard: Rc<Shard>,
    leader: NodeId,
    markers: Vec<StampedMarker>,
) -> Vec<MarkerOutcome> {
    if leader == shard.partitions().config().node_id {
        return shard.fan_out(WriteMarkers, markers).await.await;
    }
    match shard
        .request_peer(leader, PeerRequest::Markers(markers))
        .await
    {
        Some(PeerResponse::Markers(outcomes)) => outcomes,
        _ => Vec::new(),
    }
}

/// Appends a coordinator's markers on their partitions' leader.
#[derive(Clone)]
pub(super) struct WriteMarkers;

impl PartitionCall for WriteMarkers {
    const LANE: Lane = Lane::Marker;
    type Item = StampedMarker;
    type Reply = MarkerOutcome;

    fn key(item: &StampedMarker) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, markers: Vec<StampedMarker>) -> Replies<MarkerOutcome> {
        let append = |StampedMarker { key, marker, stamp }| {
            shard.partitions().get(key)?.admit_marker(stamp)?;
            shard.append_marker(key, &marker)
        };
        let appended: Vec<Result<_, PartitionError>> = markers.into_iter().map(append).collect();
        Box::pin(async move {
            let mut outcomes = Vec::with_capacity(appended.len());
            for committed in appended {
                outcomes.push(match async { committed?.await }.await {
                    Ok(()) => MarkerOutcome::Committed,
                    Err(error) if is_over(&error) => MarkerOutcome::Superseded(error.to_string()),
                    Err(error) => MarkerOutcome::Retry(error.to_string()),
                });
            }
            outcomes
        })
    }

    fn stopping() -> MarkerOutcome {
        MarkerOutcome::Retry(PartitionError::Stopping.to_string())
    }
}

/// Appends the markers of a WriteTxnMarkers request, which no coordinator has stamped. Replies when they are committed.
#[derive(Clone)]
pub(crate) struct EndTransactions;

impl PartitionCall for EndTransactions {
    const LANE: Lane = Lane::Request;
    type Item = (PartitionKey, EndMarker);
    type Reply = Result<(), PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let append = |(key, marker)| shard.append_marker(key, &marker);
        let appended: Vec<_> = items.into_iter().map(append).collect();
        Box::pin(async move {
            let mut replies = Vec::with_capacity(appended.len());
            for committed in appended {
                replies.push(async { committed?.await }.await);
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

type MarkerCommit = Pin<Box<dyn Future<Output = Result<(), PartitionError>>>>;

impl Shard {
    /// Appends a marker at once. The future resolves when the marker is committed, or the state that refuses it:
    /// the coordinator forgets the transaction in both cases.
    pub(super) fn append_marker(
        self: &Rc<Self>,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Result<MarkerCommit, PartitionError> {
        let partition = self.writable(key, true)?;
        // Offsets in a transaction are its group's.
        let appended: MarkerCommit = match self.coordinators().end_transaction(key, marker) {
            Some(committed) => Box::pin(committed),
            None => {
                let admission = self.partitions().admission_cell();
                let appended = partition.append_marker(marker, admission, TimestampMs::now());
                Box::pin(std::future::ready(appended.map(drop)))
            }
        };
        let wait = partition.commit_wait(
            CommitTarget::SyncedRecords(partition.log_end()),
            Some(monotonic_now() + REQUEST_TIMEOUT),
        );
        let shard = Rc::clone(self);
        Ok(Box::pin(async move {
            let outcome = appended.await;
            if outcome.as_ref().err().is_none_or(is_over) {
                shard.wait_for_commit(&partition, wait).await?;
            }
            outcome
        }))
    }
}

/// Where a partition is, if there is one.
pub(super) fn key_of(image: &MetadataImage, partition: &TopicPartition) -> Option<PartitionKey> {
    let topic = image.topic(&partition.topic)?;
    topic.partition(partition.partition).map(|_| PartitionKey {
        topic_id: topic.id,
        partition: partition.partition,
    })
}

/// Whether the partition knows a later producer or coordinator: somebody else has ended the transaction there.
fn is_over(error: &PartitionError) -> bool {
    use PartitionError as Error;
    matches!(
        error,
        Error::InvalidProducerEpoch { .. } | Error::CoordinatorFenced { .. }
    )
}
