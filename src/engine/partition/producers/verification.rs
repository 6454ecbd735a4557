//! Transaction verification (KIP-890): a producer may open a transaction in the partition only after its coordinator
//! has confirmed that the partition is in the transaction. Otherwise a delayed batch could open a hanging transaction.
//!
//! ```text
//! begin -> guard -> (the coordinator is asked) -> confirm(guard) -> the batch is appended
//!             └── a marker comes in between: the guard is void
//! ```

use std::collections::HashMap;

use crate::partition::error::PartitionError;
use ringmain_base::limits::PRODUCERS_PER_PARTITION_MAX;
use ringmain_base::{ProducerId, ProducerSession, TimestampMs};

use super::{NO_SEQUENCE, ProducerStates, sequence_after};

/// Identifies one verification request to the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard {
    producer: ProducerSession,
    number: u64,
}

/// A batch that would open a transaction.
#[derive(Debug, Clone, Copy)]
pub struct TransactionStart {
    pub producer: ProducerSession,
    pub first_sequence: i32,
    /// Whether each transaction has its own producer epoch, so that its first batch has sequence 0.
    pub has_own_epoch: bool,
}

#[derive(Debug, Clone)]
struct Verification {
    number: u64,
    /// Holds the lowest sequence number seen. A batch with a higher one must wait until that batch is appended, because
    /// after a failure to reach the coordinator, producers may resend batches in any order.
    opening: TransactionStart,
    is_confirmed: bool,
    requested_at: TimestampMs,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Verifications {
    by_producer: HashMap<ProducerId, Verification>,
    last_guard_number: u64,
}

impl Verifications {
    /// Checks whether the producer may open a transaction with this batch. `is_first` means that the partition knows no
    /// other batch of the producer.
    pub fn check(
        &self,
        producer: ProducerSession,
        first_sequence: i32,
        is_first: bool,
    ) -> Result<(), PartitionError> {
        let producer_id = producer.id;
        let verification = self.by_producer.get(&producer_id);
        let verification =
            verification.filter(|known| known.is_confirmed && known.opening.producer == producer);
        let Some(Verification { opening, .. }) = verification else {
            return Err(PartitionError::NotInTransaction { producer_id });
        };
        if precedes(opening.first_sequence, first_sequence)
            || (is_first && opening.has_own_epoch && first_sequence > 0)
        {
            return Err(PartitionError::OutOfOrderSequence {
                producer_id,
                found: first_sequence,
                last: NO_SEQUENCE,
            });
        }
        Ok(())
    }

    fn begin(&mut self, opening: TransactionStart, now: TimestampMs) -> Option<Guard> {
        let producer = opening.producer;
        let known = self.by_producer.get_mut(&producer.id);
        if let Some(known) = known.filter(|known| known.opening.producer.epoch >= producer.epoch) {
            if known.opening.producer == producer {
                if precedes(opening.first_sequence, known.opening.first_sequence) {
                    known.opening.first_sequence = opening.first_sequence;
                }
                if known.is_confirmed {
                    return None;
                }
            }
            let number = known.number;
            return Some(Guard { producer, number });
        }
        if self.by_producer.len() >= PRODUCERS_PER_PARTITION_MAX {
            // The affected producers retry, and are verified again.
            self.by_producer.clear();
        }
        self.last_guard_number += 1;
        let number = self.last_guard_number;
        let verification = Verification {
            number,
            opening,
            is_confirmed: false,
            requested_at: now,
        };
        self.by_producer.insert(producer.id, verification);
        Some(Guard { producer, number })
    }

    pub fn forget(&mut self, producer_id: ProducerId) {
        if !self.by_producer.is_empty() {
            self.by_producer.remove(&producer_id);
        }
    }

    pub fn expire(&mut self, now: TimestampMs, expiration_ms: i64) {
        self.by_producer
            .retain(|_, known| known.requested_at.clamp_and_age_ms(now) < expiration_ms);
    }
}

/// Compares sequence numbers with wraparound: `sequence` precedes `other` if it is less than half of the range behind.
pub(crate) fn precedes(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&sequence_after(other, sequence.wrapping_neg()))
}

impl ProducerStates {
    /// Invalidates all guards: under another leader, a transaction marker may have been appended and truncated.
    pub(crate) fn void_verifications(&mut self) {
        self.verifications.by_producer.clear();
    }

    /// The coordinator epoch of the producer's last transaction marker in this partition; -1 for none.
    pub(crate) fn coordinator_epoch(&self, producer_id: ProducerId) -> i32 {
        self.producers
            .get(&producer_id)
            .map_or(-1, |producer| producer.coordinator_epoch)
    }

    /// Returns the guard that the coordinator must confirm before the batch may be appended, or `None` if no
    /// verification is needed.
    pub(crate) fn begin_verification(
        &mut self,
        opening: TransactionStart,
        now: TimestampMs,
    ) -> Option<Guard> {
        match self.is_open(opening.producer) {
            true => None,
            false => self.verifications.begin(opening, now),
        }
    }

    /// Records the coordinator's confirmation that the partition is in the transaction.
    ///
    /// # Errors
    /// `NotInTransaction`: the transaction has ended meanwhile.
    pub(crate) fn confirm(&mut self, guard: Guard) -> Result<(), PartitionError> {
        let Guard { producer, number } = guard;
        if self.is_open(producer) {
            return Ok(());
        }
        let known = self.verifications.by_producer.get_mut(&producer.id);
        match known.filter(|known| known.number == number && known.opening.producer == producer) {
            Some(known) => {
                known.is_confirmed = true;
                Ok(())
            }
            None => Err(PartitionError::NotInTransaction {
                producer_id: producer.id,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::producers::{AppendedBatch, Verdict};
    use ringmain_base::{Offset, ProducerEpoch};
    use ringmain_protocol::marker::{EndMarker, TransactionResult};

    const NOW: TimestampMs = TimestampMs(1_000);

    fn producer(epoch: i16) -> ProducerSession {
        ProducerSession {
            id: ProducerId(7),
            epoch: ProducerEpoch(epoch),
        }
    }

    fn opening(epoch: i16, first_sequence: i32) -> TransactionStart {
        TransactionStart {
            producer: producer(epoch),
            first_sequence,
            has_own_epoch: false,
        }
    }

    fn end(states: &mut ProducerStates, epoch: i16, offset: i64) {
        let marker = EndMarker {
            producer: producer(epoch),
            result: TransactionResult::Abort,
            coordinator_epoch: 3,
        };
        states.check_marker(&marker).unwrap();
        states.end(&marker, Offset(offset), NOW, NOW);
    }

    /// Appends a batch of one record.
    fn write(
        states: &mut ProducerStates,
        epoch: i16,
        sequence: i32,
        offset: i64,
    ) -> Result<(), PartitionError> {
        let verdict = states.check(producer(epoch), sequence, sequence, true)?;
        assert_eq!(verdict, Verdict::Accept);
        let batch = AppendedBatch {
            epoch: ProducerEpoch(epoch),
            is_transactional: true,
            ..AppendedBatch::single(ProducerId(7), sequence, Offset(offset), NOW)
        };
        states.update(batch, NOW);
        Ok(())
    }

    const REFUSED: Result<(), PartitionError> = Err(PartitionError::NotInTransaction {
        producer_id: ProducerId(7),
    });

    fn out_of_order(found: i32) -> Result<(), PartitionError> {
        Err(PartitionError::OutOfOrderSequence {
            producer_id: ProducerId(7),
            found,
            last: -1,
        })
    }

    #[test]
    fn the_first_batch_of_a_transaction_needs_verification() {
        let mut states = ProducerStates::new();
        assert_eq!(write(&mut states, 0, 0, 0), REFUSED);
        let guard = states.begin_verification(opening(0, 0), NOW).unwrap();
        assert_eq!(write(&mut states, 0, 0, 0), REFUSED, "not confirmed yet");
        states.confirm(guard).unwrap();
        write(&mut states, 0, 0, 0).unwrap();
        assert_eq!(states.begin_verification(opening(0, 1), NOW), None);
        write(&mut states, 0, 1, 1).unwrap();
        end(&mut states, 0, 2);
        assert_eq!(write(&mut states, 0, 2, 3), REFUSED, "that was another one");
        assert!(states.begin_verification(opening(0, 2), NOW).is_some());
    }

    #[test]
    fn a_marker_invalidates_an_earlier_verification() {
        let mut states = ProducerStates::new();
        let guard = states.begin_verification(opening(0, 0), NOW).unwrap();
        end(&mut states, 0, 0);
        assert_eq!(states.confirm(guard), REFUSED);
        // The old guard is not valid for the next transaction either, which has its own guard.
        states.begin_verification(opening(0, 0), NOW).unwrap();
        assert_eq!(states.confirm(guard), REFUSED);
        let guard = states.begin_verification(opening(0, 0), NOW).unwrap();
        states.confirm(guard).unwrap();
        end(&mut states, 0, 1);
        assert_eq!(write(&mut states, 0, 0, 2), REFUSED);
    }

    #[test]
    fn later_batches_wait_for_the_first_one_that_could_not_be_verified() {
        let mut states = ProducerStates::new();
        states.begin_verification(opening(0, 5), NOW).unwrap();
        // The first batch's verification got no response, and the producer sends the next batch.
        let guard = states.begin_verification(opening(0, 6), NOW).unwrap();
        states.confirm(guard).unwrap();
        assert_eq!(write(&mut states, 0, 6, 0), out_of_order(6));
        write(&mut states, 0, 5, 0).unwrap();
        write(&mut states, 0, 6, 1).unwrap();
    }

    #[test]
    fn sequence_numbers_may_wrap_during_verification() {
        let mut states = ProducerStates::new();
        states.begin_verification(opening(0, 0), NOW).unwrap();
        let guard = states
            .begin_verification(opening(0, i32::MAX), NOW)
            .unwrap();
        states.confirm(guard).unwrap();
        assert_eq!(write(&mut states, 0, 0, 0), out_of_order(0));
        write(&mut states, 0, i32::MAX, 0).unwrap();
        write(&mut states, 0, 0, 1).unwrap();
    }

    #[test]
    fn a_transaction_with_its_own_epoch_begins_at_sequence_0() {
        let mut states = ProducerStates::new();
        let opening = TransactionStart {
            has_own_epoch: true,
            ..opening(4, 3)
        };
        let guard = states.begin_verification(opening, NOW).unwrap();
        states.confirm(guard).unwrap();
        assert_eq!(write(&mut states, 4, 3, 0), out_of_order(3));
        write(&mut states, 4, 0, 0).unwrap();
    }

    #[test]
    fn a_fenced_producer_is_refused() {
        let mut states = ProducerStates::new();
        end(&mut states, 5, 0);
        let fenced = |found| PartitionError::InvalidProducerEpoch {
            producer_id: ProducerId(7),
            found: ProducerEpoch(found),
            current: ProducerEpoch(5),
        };
        let marker = |epoch, coordinator_epoch| EndMarker {
            producer: producer(epoch),
            result: TransactionResult::Commit,
            coordinator_epoch,
        };
        assert_eq!(states.check_marker(&marker(4, 3)), Err(fenced(4)));
        let old = PartitionError::CoordinatorFenced {
            found: 2,
            current: 3,
        };
        assert_eq!(states.check_marker(&marker(5, 2)), Err(old));
        assert_eq!(states.check_marker(&marker(5, 3)), Ok(()));
        let guard = states.begin_verification(opening(4, 0), NOW).unwrap();
        states.confirm(guard).unwrap();
        assert_eq!(write(&mut states, 4, 0, 1), Err(fenced(4)));
    }
}
