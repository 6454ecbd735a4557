//! Sends the markers of this shard's transaction coordinators to the partitions' leaders, and appends them there.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use crate::partition::PartitionError;
use crate::partition::replica::commit::CommitTarget;
use crate::partition::replication::{MarkerOutcome, MarkerSerial, StampedMarker};
use crate::replica_manager::coordinators::markers::{self, MarkerSender, confirm_marker};
use crate::replica_manager::coordinators::transactions::TransactionCoordinators;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::coordinators::Coordinators;
use crate::shard::messages::PartitionKey;
use crate::shard::replication::REQUEST_TIMEOUT;
use crate::shard::replication::messages::{ITEMS_PER_MESSAGE_MAX, PeerRequest, PeerResponse};
use ringmain_base::time::monotonic_now;
use ringmain_base::{NodeId, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_io::executor;
use ringmain_protocol::marker::EndMarker;

/// Runs as long as the shard does.
pub(crate) async fn send_markers(coordinators: Rc<Coordinators>) {
    markers::send_markers(coordinators).await;
}

impl MarkerSender for Coordinators {
    const MARKERS_PER_MESSAGE_MAX: usize = ITEMS_PER_MESSAGE_MAX;

    fn transactions(&self) -> &TransactionCoordinators {
        &self.transactions
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.view.image()
    }

    fn next_marker_serial(&self, coordinator_epoch: i32) -> MarkerSerial {
        self.replicas.next_marker_serial(coordinator_epoch)
    }

    fn send(
        self: Rc<Self>,
        leader: NodeId,
        markers: Vec<StampedMarker>,
    ) -> impl Future<Output = Vec<MarkerOutcome>> {
        executor::spawn_local(send_to(self, leader, markers))
    }
}

async fn send_to(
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

/// Appends a coordinator's markers on their partitions' leader.
#[derive(Clone)]
pub(crate) struct WriteMarkers;

impl PartitionCall for WriteMarkers {
    const LANE: Lane = Lane::Marker;
    type Receiver = Coordinators;
    type Item = StampedMarker;
    type Reply = MarkerOutcome;

    fn key(item: &StampedMarker) -> PartitionKey {
        item.key
    }

    fn start(
        self,
        coordinators: &Rc<Coordinators>,
        markers: Vec<StampedMarker>,
    ) -> Replies<MarkerOutcome> {
        let append = |StampedMarker { key, marker, stamp }| {
            let admitted = coordinators.replicas.get(key)?.admit_marker(stamp);
            admitted.inspect_err(|_| coordinators.replicas.reach("stale marker refused"))?;
            coordinators.append_marker(key, &marker)
        };
        let appended: Vec<Result<_, PartitionError>> = markers.into_iter().map(append).collect();
        Box::pin(async move {
            let mut outcomes = Vec::with_capacity(appended.len());
            for committed in appended {
                outcomes.push(MarkerOutcome::of(async { committed?.await }.await));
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
    type Receiver = Coordinators;
    type Item = (PartitionKey, EndMarker);
    type Reply = Result<(), PartitionError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(
        self,
        coordinators: &Rc<Coordinators>,
        items: Vec<Self::Item>,
    ) -> Replies<Self::Reply> {
        let append = |(key, marker)| coordinators.append_marker(key, &marker);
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

impl Coordinators {
    /// Appends a marker immediately. Returns the future of [`confirm_marker`].
    pub(crate) fn append_marker(
        self: &Rc<Self>,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Result<MarkerCommit, PartitionError> {
        let partition = self.peers.writable(key, true)?;
        // On an offsets partition, the marker goes through the group coordinator, which holds the transaction's
        // offsets.
        let appended: MarkerCommit = match self.groups.end_transaction(key, marker) {
            Some(committed) => Box::pin(committed),
            None => {
                let admission = self.replicas.admission_cell();
                let appended = partition.append_marker(marker, admission, TimestampMs::now());
                let event = ReplicaEvent::MarkerAppended(marker);
                let appended = appended.map(|_| self.replicas.observe(key, event));
                Box::pin(std::future::ready(appended))
            }
        };
        let wait = partition.commit_wait(
            CommitTarget::SyncedRecords(partition.log_end()),
            Some(monotonic_now() + REQUEST_TIMEOUT),
        );
        let coordinators = Rc::clone(self);
        let committed = async move { coordinators.peers.wait_for_commit(&partition, wait).await };
        Ok(Box::pin(confirm_marker(appended, committed)))
    }
}
