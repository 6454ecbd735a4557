//! Released items that the broker no longer uses.

use super::{AppendedBatch, ProducerStates};
use ringmain_base::TimestampMs;

impl ProducerStates {
    /// Records a batch found in the log after the snapshot, without judging it. Batches that the
    /// state covers already, and batches without a producer id, change nothing.
    #[deprecated(note = "use `Replayed`, which replays whole batches")]
    pub fn replay(&mut self, batch: AppendedBatch, now: TimestampMs) {
        self.apply(batch, now);
    }
}

/// The released error has no variant for these causes. This one has their error code.
impl From<super::Busy> for super::PartitionError {
    fn from(cause: super::Busy) -> Self {
        Self::Storage(cause.to_string())
    }
}
