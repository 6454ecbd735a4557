//! Appends transaction markers on their partitions' leader.

use std::pin::Pin;
use std::rc::Rc;

use crate::partition::PartitionError;
use crate::partition::replica::commit::{CommitError, CommitTarget};
use crate::partition::replication::{MarkerOutcome, StampedMarker};
use crate::replica_manager::hooks::ReplicaEvent;
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::coordinators::Coordinators;
use crate::shard::messages::PartitionKey;
use crate::shard::replication::REQUEST_TIMEOUT;
use ringmain_base::TimestampMs;
use ringmain_base::time::monotonic_now;
use ringmain_protocol::marker::EndMarker;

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
                let former_end = partition.log_end();
                let appended = partition.append_marker(marker, admission, TimestampMs::now());
                if partition.log_end() > former_end {
                    (self.replicas).observe(key, ReplicaEvent::MarkerAppended(marker));
                }
                Box::pin(std::future::ready(appended.map(drop)))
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

/// Runs on the partition's leader. Resolves when the marker, or the state that rejects it, is committed, because the
/// coordinator forgets the transaction in both cases. `committed` must wait for the log end after the append.
async fn confirm_marker(
    appended: impl Future<Output = Result<(), PartitionError>>,
    committed: impl Future<Output = Result<(), CommitError>>,
) -> Result<(), PartitionError> {
    let outcome = appended.await;
    if outcome.as_ref().err().is_none_or(is_over) {
        committed.await?;
    }
    outcome
}

impl MarkerOutcome {
    fn of(confirmed: Result<(), PartitionError>) -> Self {
        match confirmed {
            Ok(()) => Self::Committed,
            Err(error) if is_over(&error) => Self::Superseded(error.to_string()),
            Err(error) => Self::Retry(error.to_string()),
        }
    }
}

/// Whether the partition has seen a later producer or coordinator epoch, which means that the transaction has already
/// ended there.
fn is_over(error: &PartitionError) -> bool {
    use PartitionError as Error;
    matches!(
        error,
        Error::InvalidProducerEpoch { .. } | Error::CoordinatorFenced { .. }
    )
}
