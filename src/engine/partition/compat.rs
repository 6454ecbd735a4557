//! Released items that the broker no longer uses.

use super::{AppendedBatch, PartitionError, ProducerStates, ReplicaError};
use ringmain_base::TimestampMs;

impl ProducerStates {
    /// Records a batch found in the log after the snapshot, without judging it. Batches that the
    /// state covers already, and batches without a producer id, change nothing.
    #[deprecated(note = "use `Replayed`, which replays whole batches")]
    pub fn replay(&mut self, batch: AppendedBatch, now: TimestampMs) {
        self.apply(batch, now);
    }
}

impl ReplicaError {
    /// The released error with the same message and error code. Not a `From`, so that `?` cannot drop a cause.
    pub(crate) fn into_released(self) -> PartitionError {
        match self {
            Self::Partition(error) => error,
            Self::Busy(_) | Self::Storage(_) => PartitionError::Storage(self.to_string()),
        }
    }
}
