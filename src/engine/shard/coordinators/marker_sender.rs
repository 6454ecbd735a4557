//! Sends transaction markers to partitions, and retries until each partition has its marker or has been deleted.
//!
//! ```text
//!   coordinator: the end is committed --> markers, one call a leader --> coordinator: marked
//!                                              ^      |
//!                                              `------' what failed, after a pause
//! ```
//! A coordinator that reloads its partition sends the markers again, and the sends for its predecessor stop.
//! **Invariant:** no marker is sent after its transaction has completed, so no marker ends the producer's next
//! transaction. A marker still in flight to another node is rejected there because of its [`MarkerStamp`].

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringmain_base::log::{info, warn};

use super::Coordinators;
use super::markers::WriteMarkers;
use crate::partition::replication::{MarkerOutcome, MarkerStamp, StampedMarker};
use crate::replica_manager::coordinators::transactions::HostedPendingMarkers;
use crate::replica_manager::coordinators::verification::key_of;
use crate::shard::replication::messages::{ITEMS_PER_MESSAGE_MAX, PeerRequest, PeerResponse};
use ringmain_base::{NodeId, TopicPartition};
use ringmain_io::executor;
use ringmain_protocol::marker::EndMarker;

/// The backoff before failed markers are resent. It doubles up to the maximum.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Failures are normal during an election, so they are logged only once per this many attempts.
const ATTEMPTS_PER_LOG_LINE: u32 = 10;

/// Never returns.
pub(crate) async fn send_markers(coordinators: Rc<Coordinators>) {
    let transactions = &coordinators.transactions;
    loop {
        let endings = transactions.next_pending_markers().await;
        let send = |endings| transactions.spawn(send_all(Rc::clone(&coordinators), endings));
        if coordinators.view.image().brokers().len() > 1 {
            // A partition that waits for a follower must not hold up other transactions.
            endings.into_iter().for_each(|ending| send(vec![ending]));
        } else {
            send(endings);
        }
    }
}

async fn send_all(coordinators: Rc<Coordinators>, mut endings: Vec<HostedPendingMarkers>) {
    let mut pause = RETRY_PAUSE_MIN;
    for attempt in (1..=ATTEMPTS_PER_LOG_LINE).cycle() {
        endings.retain(|it| it.hosted.is_active());
        send_once(
            &coordinators,
            &mut endings,
            attempt == ATTEMPTS_PER_LOG_LINE,
        )
        .await;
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

/// Sends a marker to each partition, and removes the partitions that have one from `endings`.
async fn send_once(
    coordinators: &Rc<Coordinators>,
    endings: &mut [HostedPendingMarkers],
    logs_failures: bool,
) {
    let image = coordinators.view.image();
    let mut by_leader: BTreeMap<NodeId, Outgoing> = BTreeMap::new();
    let mut marked = vec![Vec::new(); endings.len()];
    for (index, HostedPendingMarkers { hosted, ending }) in endings.iter_mut().enumerate() {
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
                // The partition was deleted, so it has no open transaction.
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
                serial: coordinators.replicas.next_marker_serial(coordinator_epoch),
            };
            outgoing.markers.push(StampedMarker { key, marker, stamp });
            outgoing.targets.push((index, partition));
        }
    }
    let send = |(leader, outgoing): (NodeId, Outgoing)| {
        (
            outgoing.targets,
            executor::spawn_local(send_to(Rc::clone(coordinators), leader, outgoing.markers)),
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
        coordinators.transactions.note_marked(ending, marked);
    }
}

/// Returns the outcomes in the markers' order. Markers without an outcome are retried.
pub async fn send_to(
    coordinators: Rc<Coordinators>,
    leader: NodeId,
    markers: Vec<StampedMarker>,
) -> Vec<MarkerOutcome> {
    if leader == coordinators.replicas.config().node_id {
        return coordinators
            .mailbox
            .fan_out(WriteMarkers, markers)
            .await
            .await;
    }
    match coordinators
        .peers
        .request_peer(leader, PeerRequest::Markers(markers))
        .await
    {
        Some(PeerResponse::Markers(outcomes)) => outcomes,
        _ => Vec::new(),
    }
}
