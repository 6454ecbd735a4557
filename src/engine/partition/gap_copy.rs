//! The messages with which a replica requests a gap's records from its peers, and the validation of those records.
//!
//! The replica asks each peer for the first missing offset, on the connection for requests. Copied batches must have
//! the epochs that the replica has listed.

use std::collections::HashSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::LeaderEpochs;
use super::transactions::Transactions;
use ringmain_base::{LeaderEpoch, Offset, PartitionKey, ProducerId};
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::compaction::gap_filler;
use ringmain_storage::BatchView;
use ringmain_storage::log::CopiedBatches;

/// The size limit of one response, unless its first batch is larger. Kept small, because transaction markers share the
/// connection.
pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct GapRequest {
    pub key: PartitionKey,
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum GapResponse {
    Records(PeerRecords),
    /// The peer has no record from the requested offset up to this one.
    Lacks {
        until: Offset,
    },
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PeerRecords {
    /// Whole stored batches, from the one that has the requested offset.
    pub batches: Vec<u8>,
    /// Compaction may have removed batches below this offset.
    pub gaps_below: Offset,
    pub compacted: Compacted,
    /// Each aborted transaction that overlaps the batches, with its first offset among them.
    pub aborted: Vec<(ProducerId, Offset)>,
}

/// How far a log is compacted: see [`ringmain_storage::Log::clean_below`] and [`ringmain_storage::Log::dropped_below`].
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Compacted {
    pub(crate) clean_below: Offset,
    pub dropped_below: Offset,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("its batch for offset {0} is damaged or out of place")]
    Damaged(Offset),
    #[error("its batch for offset {0} is of another leader epoch")]
    OtherEpoch(Offset),
    #[error(
        "only one of the two replicas has compacted past a removed tombstone, so deleted keys could return"
    )]
    DeletedKeys,
    #[error("it has an aborted transaction at offset {0} that this replica never saw")]
    UnknownAbort(Offset),
}

/// The missing offsets, and the state of the replica that lacks them.
pub(super) struct Gap<'a> {
    pub offsets: Range<Offset>,
    pub log_start: Offset,
    pub epochs: &'a LeaderEpochs,
    pub transactions: &'a Transactions,
    pub compacted: Compacted,
    /// Whether both replicas are in the ISR, and so have the same records. This matters because epochs that were
    /// rebuilt from a log lack those that began in its gaps.
    pub are_in_sync: bool,
}

pub(super) struct Accepted {
    pub batches: CopiedBatches,
    /// The abort markers that the peer's compaction has removed.
    pub removed_markers: HashSet<Offset>,
}

impl Gap<'_> {
    /// Accepts the batches within the gap, up to the first invalid one. Empty batches replace those that compaction has
    /// removed.
    pub fn accept(&self, records: &PeerRecords) -> Result<Accepted, Refusal> {
        let (mut bytes, mut markers) = (Vec::new(), HashSet::new());
        let (mut rest, from) = (&records.batches[..], self.offsets.start);
        let mut next = from;
        while next < self.offsets.end && (next == from || !rest.is_empty()) {
            let batch = match self.check(rest, next, records.gaps_below) {
                Ok(batch) => batch,
                Err(refusal) if next == from => return Err(refusal),
                Err(_) => break,
            };
            let (base, end) = (batch.base_offset(), batch.last_offset().next());
            let has_records = batch.records_count() > 0;
            if end <= self.offsets.end && (base >= next || has_records) {
                self.put_fillers(next..base, &mut bytes);
                bytes.extend_from_slice(batch.bytes());
            } else {
                self.put_fillers(next..end.min(self.offsets.end), &mut bytes);
            }
            if has_records && Attributes(batch.attributes()).is_control() {
                markers.insert(base);
            }
            (next, rest) = (end.min(self.offsets.end), &rest[batch.len()..]);
        }
        self.check_state(records, next)?;
        let aborted = self.transactions.aborted_by_marker(from, next).into_iter();
        let aborted = aborted.map(|it| it.last_offset);
        Ok(Accepted {
            removed_markers: aborted.filter(|it| !markers.contains(it)).collect(),
            batches: CopiedBatches {
                bytes: bytes.into(),
                clean_below: records.compacted.clean_below,
                dropped_below: records.compacted.dropped_below,
            },
        })
    }

    /// Validates the first batch, including its base offset and epoch, which the CRC does not cover.
    fn check<'b>(
        &self,
        batches: &'b [u8],
        next: Offset,
        gaps_below: Offset,
    ) -> Result<BatchView<'b>, Refusal> {
        let batch = BatchView::whole(batches).map_err(|_| Refusal::Damaged(next))?;
        let (base, last) = (batch.base_offset(), batch.last_offset());
        if !(Offset::ZERO..=next.max(gaps_below)).contains(&base)
            || !(next..Offset(i64::MAX)).contains(&last)
        {
            return Err(Refusal::Damaged(next));
        }
        if batch.records_count() == 0 || base >= self.offsets.end {
            return Ok(batch);
        }
        if (base < next && next != self.log_start) || last >= self.offsets.end {
            return Err(Refusal::Damaged(next));
        }
        let listed = self.epochs.epoch_at(last);
        let highest = match self.are_in_sync {
            true => self.epochs.epoch_at(self.offsets.end),
            false => listed,
        };
        match (listed..=highest).contains(&Some(batch.leader_epoch())) {
            true => Ok(batch),
            false => Err(Refusal::OtherEpoch(next)),
        }
    }

    /// Checks that the peer's records up to `end` are consistent with this replica's compaction and transaction state.
    fn check_state(&self, records: &PeerRecords, end: Offset) -> Result<(), Refusal> {
        let (from, own, theirs) = (self.offsets.start, self.compacted, records.compacted);
        let revives_theirs = own.dropped_below > from.max(theirs.clean_below);
        let revives_own =
            from > self.log_start && theirs.dropped_below.min(end) > from.max(own.clean_below);
        if revives_theirs || revives_own {
            return Err(Refusal::DeletedKeys);
        }
        // A follower that has copied the gap from its leader knows nothing of the transactions in it.
        let mut aborted = records.aborted.iter().filter(|(_, offset)| *offset < end);
        match aborted.find(|(id, offset)| !self.transactions.is_aborted(*id, *offset)) {
            Some((_, offset)) => Err(Refusal::UnknownAbort(*offset)),
            None => Ok(()),
        }
    }

    /// Appends one empty batch for each leader epoch in `offsets`.
    fn put_fillers(&self, mut offsets: Range<Offset>, bytes: &mut Vec<u8>) {
        while !offsets.is_empty() {
            let base = offsets.start;
            let later = self.epochs.beginning_in(base.next(), offsets.end).first();
            let end = later.map_or(offsets.end, |(_, start)| *start);
            let delta = i32::try_from(end.0 - base.0 - 1).unwrap_or(i32::MAX);
            let epoch = self.epochs.epoch_at(base).unwrap_or(LeaderEpoch(0));
            bytes.extend_from_slice(&gap_filler(base, delta, epoch));
            offsets.start = base.plus(delta.into()).next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TimestampMs;
    use ringmain_protocol::batch::{Compression, assign};
    use ringmain_protocol::builder::BatchBuilder;

    /// A peer with one record at each of the given (offset, epoch) pairs.
    fn peer(records: &[(i64, i32)]) -> PeerRecords {
        let mut peer = PeerRecords::default();
        for (offset, epoch) in records {
            let mut builder = BatchBuilder::new(TimestampMs(1));
            builder.push(TimestampMs(1), None, Some(b"v"), &[]);
            let mut batch = builder.build(Compression::None).to_vec();
            assign(&mut batch, Offset(*offset), LeaderEpoch(*epoch));
            peer.batches.extend(batch);
        }
        peer
    }

    /// For the gap from 10 to 14, where epoch 1 begins at 12. Returns each batch's offsets and number of records.
    fn accept(peer: &PeerRecords, own: Compacted) -> Result<Vec<(i64, i64, i32)>, Refusal> {
        let mut epochs = LeaderEpochs::new();
        epochs.assign(LeaderEpoch(0), Offset(0));
        epochs.assign(LeaderEpoch(1), Offset(12));
        let gap = Gap {
            offsets: Offset(10)..Offset(14),
            log_start: Offset::ZERO,
            epochs: &epochs,
            transactions: &Transactions::default(),
            compacted: own,
            are_in_sync: false,
        };
        let (bytes, mut found) = (gap.accept(peer)?.batches.bytes, Vec::new());
        let mut rest = &bytes[..];
        while let Ok(it) = BatchView::whole(rest) {
            found.push((it.base_offset().0, it.last_offset().0, it.records_count()));
            rest = &rest[it.len()..];
        }
        Ok(found)
    }

    #[test]
    fn only_intact_batches_of_this_history_are_taken() {
        let mut flipped = peer(&[(10, 0)]);
        *flipped.batches.last_mut().unwrap() ^= 1;
        let aborted = PeerRecords {
            aborted: vec![(ProducerId(7), Offset(10))],
            ..peer(&[(10, 0)])
        };
        let first_two = || Ok(vec![(10, 10, 1), (11, 11, 1)]);
        for (peer, expected) in [
            (peer(&[(10, 0), (11, 0), (12, 0)]), first_two()),
            (peer(&[(10, 0), (11, 0), (13, 1)]), first_two()),
            (peer(&[(10, 1)]), Err(Refusal::OtherEpoch(Offset(10)))),
            (peer(&[(11, 0)]), Err(Refusal::Damaged(Offset(10)))),
            (peer(&[]), Err(Refusal::Damaged(Offset(10)))),
            (flipped, Err(Refusal::Damaged(Offset(10)))),
            (aborted, Err(Refusal::UnknownAbort(Offset(10)))),
        ] {
            assert_eq!(accept(&peer, Compacted::default()), expected);
        }
    }

    #[test]
    fn compacted_records_are_taken_unless_a_deleted_key_could_return() {
        let compacted = |(clean, dropped)| Compacted {
            clean_below: Offset(clean),
            dropped_below: Offset(dropped),
        };
        for (own, theirs, is_taken) in [
            ((0, 0), (30, 0), true),
            ((30, 20), (25, 0), true),
            ((30, 20), (15, 0), false),
            ((14, 0), (30, 20), true),
            ((10, 0), (30, 20), false),
        ] {
            let peer = PeerRecords {
                gaps_below: Offset(30),
                compacted: compacted(theirs),
                ..peer(&[(10, 0), (20, 1)])
            };
            let taken = vec![(10, 10, 1), (11, 11, 0), (12, 13, 0)];
            let expected = is_taken.then_some(taken).ok_or(Refusal::DeletedKeys);
            assert_eq!(
                accept(&peer, compacted(own)),
                expected,
                "{own:?} {theirs:?}"
            );
        }
    }
}
