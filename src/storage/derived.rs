//! State that is derived from a log's batches, such as producer state and leader epochs. The log keeps snapshots of it,
//! and replays the later batches.

use std::collections::HashSet;

use super::aborted::AbortedTransaction;
use super::batch_view::BatchView;
use ringmain_base::{LeaderEpoch, Offset, ProducerId};

/// State that follows from the batches of one log, in order.
///
/// The log takes snapshots at its end offset: whenever it calls [`encode_snapshot`](Self::encode_snapshot), the state
/// must reflect exactly the batches appended so far. So the caller must append a batch first and apply it to the state
/// right after, without an await in between, and must not hold a mutable borrow of the state during an append.
pub trait DerivedState: 'static {
    /// The state in bytes, as the `.snapshot` file holds it.
    fn encode_snapshot(&self) -> Vec<u8>;

    /// Replaces the state by a snapshot's.
    ///
    /// # Errors
    /// Returns the reason if the snapshot is invalid. The log then tries an older one.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String>;

    /// Applies a batch that recovery has found and verified.
    fn replay(&mut self, batch: &BatchView<'_>);

    /// Called for every batch that recovery scans and verifies, whether or not the state already reflects it, and
    /// before [`replay`](Self::replay). Used for state that is kept outside the snapshot, such as leader epochs.
    fn scanned(&mut self, batch: &BatchView<'_>) {
        let _ = batch;
    }

    /// Returns the aborted transactions whose abort markers are in `from..until`. The list is part of the snapshot; the
    /// segments' `.txnindex` files are for Kafka's tools.
    fn aborted(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let _ = (from, until);
        Vec::new()
    }

    /// Whether a transactional record is part of an aborted transaction.
    fn is_aborted(&self, producer_id: ProducerId, offset: Offset) -> bool {
        let _ = (producer_id, offset);
        false
    }

    /// Forgets the aborted transactions that these transaction markers end. The log has none of their records left, and
    /// will soon remove the transaction markers too.
    fn forget_aborted(&mut self, markers: &HashSet<Offset>) {
        let _ = markers;
    }

    /// Returns the leader epoch of an offset, if the epoch history covers it.
    fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let _ = offset;
        None
    }

    /// Returns the leader epochs of the offsets `from..until`, each with the first of those offsets that it has.
    fn epochs_in(&self, from: Offset, until: Offset) -> Vec<(LeaderEpoch, Offset)> {
        let _ = (from, until);
        Vec::new()
    }

    /// Returns the contents of the leader epoch checkpoint for a log with these offsets, or `None` if the file is up to
    /// date.
    fn unsaved_epochs(&self, from: Offset, until: Offset) -> Option<String> {
        let _ = (from, until);
        None
    }

    /// Called after `text` was written to the leader epoch checkpoint.
    fn epochs_saved(&mut self, text: &str) {
        let _ = text;
    }

    /// Resets the state to that of an empty log.
    fn clear(&mut self);
}

/// For logs without derived state.
impl DerivedState for () {
    fn encode_snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn replay(&mut self, _: &BatchView<'_>) {}

    fn clear(&mut self) {}
}
