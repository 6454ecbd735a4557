//! Compares a mirror's batches with its source's.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::losses::{LossSearch, Side};
use super::{Refusal, next_batch};
use ringmain_base::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use ringmain_protocol::batch::Attributes;
use ringmain_storage::BatchView;

const CRC_AT: usize = 17;

/// The fields that identify a batch with a valid CRC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    pub base_offset: Offset,
    pub last_offset: Offset,
    max_timestamp: TimestampMs,
    crc: [u8; 4],
    len: usize,
    producer: (ProducerId, ProducerEpoch, i32),
    records: i32,
    attributes: i16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchMatch {
    Same,
    /// Both may be compacted forms of the same batch.
    Compacted,
    Different,
}

impl Fingerprint {
    pub fn of(batch: &BatchView<'_>) -> Self {
        Self {
            base_offset: batch.base_offset(),
            last_offset: batch.last_offset(),
            max_timestamp: batch.max_timestamp(),
            crc: std::array::from_fn(|index| batch.bytes()[CRC_AT + index]),
            len: batch.len(),
            producer: (
                batch.producer_id(),
                batch.producer_epoch(),
                batch.base_sequence(),
            ),
            records: batch.records_count(),
            attributes: batch.attributes(),
        }
    }

    pub fn crc(&self) -> u32 {
        u32::from_be_bytes(self.crc)
    }

    pub(super) fn producer_id(&self) -> ProducerId {
        self.producer.0
    }

    pub(super) fn has_time_of(&self, other: &Self) -> bool {
        self.max_timestamp == other.max_timestamp
    }

    pub(super) fn attributes(&self) -> Attributes {
        Attributes(self.attributes)
    }

    /// Whether this is an empty batch that fills a gap.
    pub(crate) fn is_filler(&self) -> bool {
        self.records == 0 && self.producer.0 == ProducerId::NONE
    }

    /// Whether compaction has removed records from the batch.
    pub(crate) fn has_removed_records(&self) -> bool {
        i64::from(self.records) <= self.last_offset.0 - self.base_offset.0
    }

    pub(crate) fn match_with(&self, other: &Self) -> BatchMatch {
        let origin = |it: &Self| (it.base_offset, it.last_offset, it.producer);
        let is_rewritten =
            |it: &Self| it.has_removed_records() || Attributes(it.attributes).has_delete_horizon();
        if self == other {
            BatchMatch::Same
        } else if origin(self) == origin(other) && (is_rewritten(self) || is_rewritten(other)) {
            BatchMatch::Compacted
        } else {
            BatchMatch::Different
        }
    }
}

/// Batches that were found on both sides, and those that compaction has changed or removed on one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub batches: u64,
    pub records: u64,
    pub bytes: u64,
    pub compacted_batches: u64,
}

impl Tally {
    pub fn add(&mut self, other: Self) {
        self.batches += other.batches;
        self.records += other.records;
        self.bytes += other.bytes;
        self.compacted_batches += other.compacted_batches;
    }
}

/// Compares what both sides have returned for a read at `from`, below `until`. Returns where to read next, or the
/// first difference. The sides of a compacted topic may lack records, which its `search` then judges.
pub fn compare(
    (ours, theirs): (&[u8], &[u8]),
    (from, until): (Offset, Offset),
    mut search: Option<&mut LossSearch>,
    tally: &mut Tally,
) -> Result<Offset, String> {
    let (mut ours, our_end) = batches(Side::Ours, ours, from)?;
    let (mut theirs, their_end) = batches(Side::Theirs, theirs, from)?;
    // Beyond the end of the shorter read, a batch that only one side returned is not necessarily missing.
    let end = our_end.min(their_end).min(until);
    loop {
        let bases = [&ours, &theirs].map(|side| side.front().map(BatchView::base_offset));
        let Some(base) = bases.into_iter().flatten().min().filter(|it| *it < end) else {
            return Ok(end);
        };
        let forms = [&mut ours, &mut theirs].map(|side| {
            let is_next = side.front().is_some_and(|it| it.base_offset() == base);
            is_next.then(|| side.pop_front()).flatten()
        });
        let is_same = match forms {
            [Some(our), Some(their)] => {
                match Fingerprint::of(&our).match_with(&Fingerprint::of(&their)) {
                    BatchMatch::Same if our.bytes()[CRC_AT..] == their.bytes()[CRC_AT..] => {
                        tally.add(Tally {
                            batches: 1,
                            records: match Attributes(our.attributes()).is_control() {
                                true => 0,
                                false => our.records_count().unsigned_abs().into(),
                            },
                            bytes: our.len() as u64,
                            compacted_batches: 0,
                        });
                        true
                    }
                    BatchMatch::Compacted if search.is_some() => false,
                    _ => return Err(format!("the batches at offset {base} differ")),
                }
            }
            _ if search.is_some() => false,
            [our, _] => {
                let holder = our.map_or(Side::Theirs, |_| Side::Ours);
                return Err(format!("only {holder} has a batch at offset {base}"));
            }
        };
        if let Some(search) = &mut search {
            tally.compacted_batches += u64::from(!is_same);
            search.note_shared(forms, is_same, &(from..end))?;
        }
    }
}

/// Returns the batches other than fillers, and the offset after the last batch of any kind.
pub(super) fn batches(
    side: Side,
    mut bytes: &[u8],
    from: Offset,
) -> Result<(VecDeque<BatchView<'_>>, Offset), String> {
    let (mut batches, mut end) = (VecDeque::new(), from);
    loop {
        let batch = match next_batch(bytes, end) {
            Ok(Some(batch)) => batch,
            Ok(None) => return Ok((batches, end)),
            Err(Refusal::Invalid(offset, reason)) => {
                return Err(format!("{side} is damaged: at offset {offset}, {reason}"));
            }
            Err(Refusal::Stop(stop)) => return Err(format!("{side} is damaged: {stop}")),
        };
        bytes = &bytes[batch.len()..];
        end = end.max(batch.last_offset().next());
        if !Fingerprint::of(&batch).is_filler() {
            batches.push_back(batch);
        }
    }
}
