//! Finds the transaction markers that a salvaged log has lost. Without its marker, a transaction would stay open, or take
//! the result of its producer's next one. No I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::{AbortedTransaction, BatchView};
use ringmain_base::{Offset, ProducerId, ProducerSession, TimestampMs};
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::marker::{EndMarker, TransactionResult};

/// The transactions in a producer snapshot.
#[derive(Debug, Default)]
pub struct SnapshotTransactions {
    pub aborted: Vec<AbortedTransaction>,
    /// Each with its first offset.
    pub open: Vec<(ProducerId, Offset)>,
}

/// `None` if the snapshot is damaged.
pub type ReadSnapshot = fn(&[u8]) -> Option<SnapshotTransactions>;

/// Lost offsets, and the restored transaction markers that occupy the first of them.
#[derive(Debug, Clone)]
pub(super) struct Hole {
    pub offsets: Range<Offset>,
    pub may_have_markers: bool,
    /// Only a hole at the end of the log can grow.
    pub can_grow: bool,
    pub markers: Vec<(EndMarker, TimestampMs)>,
}

/// A producer's last batch, with no transaction marker after it.
struct Open {
    producer: ProducerSession,
    offset: Offset,
    timestamp: TimestampMs,
    /// `None` if the transaction was still open at the snapshot.
    result: Option<TransactionResult>,
}

pub(super) struct MarkerSearch<'a> {
    holes: &'a mut [Hole],
    snapshot_end: Offset,
    /// By producer and first offset: where each transaction that was not committed ends, and its result.
    uncommitted: BTreeMap<(ProducerId, Offset), (Offset, Option<TransactionResult>)>,
    open: BTreeMap<ProducerId, Open>,
    guessed: usize,
}

impl<'a> MarkerSearch<'a> {
    pub fn new(
        holes: &'a mut [Hole],
        snapshot_end: Offset,
        snapshot: &SnapshotTransactions,
    ) -> Self {
        let mut uncommitted = BTreeMap::new();
        for it in &snapshot.aborted {
            let end = (it.last_offset, Some(TransactionResult::Abort));
            uncommitted.insert((it.producer_id, it.first_offset), end);
        }
        for open in &snapshot.open {
            uncommitted.insert(*open, (snapshot_end, None));
        }
        Self {
            holes,
            snapshot_end,
            uncommitted,
            open: BTreeMap::new(),
            guessed: 0,
        }
    }

    /// Takes the log's intact batches in order.
    pub fn see(&mut self, bytes: &Bytes) {
        let Ok(batch) = BatchView::header(bytes) else {
            return;
        };
        let (attributes, id) = (Attributes(batch.attributes()), batch.producer_id());
        let (offset, is_marker) = (batch.base_offset(), attributes.is_control());
        if !attributes.is_transactional() || batch.records_count() == 0 {
            return;
        }
        let result = match is_marker {
            true => match EndMarker::decode(bytes) {
                Ok(Some(marker)) => Some(marker.result),
                _ => return,
            },
            false => self.result_of(id, offset),
        };
        // Two transactions with the same result can be treated as one.
        if let Some(open) = self.open.remove(&id)
            && (open.result.is_none() || open.result != result)
        {
            self.end(&open, offset);
        }
        if !is_marker {
            let open = Open {
                producer: ProducerSession {
                    id,
                    epoch: batch.producer_epoch(),
                },
                offset,
                timestamp: batch.max_timestamp(),
                result,
            };
            self.open.insert(id, open);
        }
    }

    /// Returns how many transactions are aborted because their result is unknown.
    pub fn finish(mut self) -> usize {
        for open in std::mem::take(&mut self.open).into_values() {
            self.end(&open, Offset(i64::MAX));
        }
        self.guessed
    }

    fn result_of(&self, id: ProducerId, offset: Offset) -> Option<TransactionResult> {
        let earlier = self
            .uncommitted
            .range((id, Offset(i64::MIN))..=(id, offset));
        match earlier.map(|it| *it.1).next_back() {
            _ if offset >= self.snapshot_end => None,
            Some((end, result)) if offset < end => result,
            _ => Some(TransactionResult::Commit),
        }
    }

    /// Puts a transaction marker into a hole below `before`, if one of those holes could have contained it.
    fn end(&mut self, open: &Open, before: Offset) {
        let first = (self.holes).partition_point(|it| it.offsets.start <= open.offset);
        let between = self.holes[first..].iter_mut();
        let mut between = between.take_while(|it| it.offsets.start < before);
        let hole = between.find(|it| {
            let next = it.offsets.start.plus(it.markers.len() as i64);
            it.may_have_markers
                && (it.can_grow || next < it.offsets.end)
                && (open.result.is_some() || it.can_grow || it.offsets.end > self.snapshot_end)
        });
        let Some(hole) = hole else { return };
        let marker = EndMarker {
            producer: open.producer,
            result: open.result.unwrap_or(TransactionResult::Abort),
            coordinator_epoch: 0,
        };
        hole.markers.push((marker, open.timestamp));
        let end = hole.offsets.start.plus(hole.markers.len() as i64);
        hole.offsets.end = hole.offsets.end.max(end);
        self.guessed += usize::from(open.result.is_none());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TransactionResult::{Abort, Commit};
    use ringmain_base::{LeaderEpoch, ProducerEpoch};
    use ringmain_protocol::batch::{Compression, assign};
    use ringmain_protocol::builder::BatchBuilder;

    /// Builds one producer's log: `d` is a record, `C` and `A` are transaction markers, and `_` is lost. Returns the
    /// markers restored in the hole.
    fn restored(
        log: &str,
        snapshot_end: i64,
        aborted: Option<(i64, i64)>,
        open: Option<i64>,
    ) -> Vec<TransactionResult> {
        let (id, epoch, now) = (ProducerId(4), ProducerEpoch(0), TimestampMs(1));
        let start = Offset(log.find('_').unwrap() as i64);
        let mut holes = [Hole {
            offsets: start..start.next(),
            may_have_markers: true,
            can_grow: false,
            markers: Vec::new(),
        }];
        let snapshot = SnapshotTransactions {
            aborted: Vec::from_iter(aborted.map(|(first, last)| AbortedTransaction {
                producer_id: id,
                first_offset: Offset(first),
                last_offset: Offset(last),
                last_stable_offset: Offset(last + 1),
            })),
            open: Vec::from_iter(open.map(|first| (id, Offset(first)))),
        };
        let mut search = MarkerSearch::new(&mut holes, Offset(snapshot_end), &snapshot);
        for (offset, kind) in (0..).zip(log.chars()).filter(|it| it.1 != '_') {
            let marker = EndMarker {
                producer: ProducerSession { id, epoch },
                result: if kind == 'C' { Commit } else { Abort },
                coordinator_epoch: 0,
            };
            let data = BatchBuilder::new(now).producer(id, epoch, 0);
            let mut data = data.attributes(Attributes::TRANSACTIONAL);
            data.push(now, None, Some(b"v"), &[]);
            let mut bytes = match kind {
                'd' => data.build(Compression::None).into(),
                _ => marker.encode(now),
            };
            assign(&mut bytes, Offset(offset), LeaderEpoch(0));
            search.see(&bytes.freeze());
        }
        search.finish();
        holes[0].markers.iter().map(|it| it.0.result).collect()
    }

    #[test]
    fn a_lost_marker_is_written_again_with_the_result_that_the_snapshot_knows() {
        assert_eq!(restored("d_dC", 4, Some((0, 1)), None), [Abort]);
        assert_eq!(restored("d_dA", 4, Some((2, 3)), None), [Commit]);
        assert_eq!(restored("d_d", 3, None, Some(2)), [Commit]);
        assert_eq!(restored("d_", 2, None, None), [Commit]);
    }

    #[test]
    fn a_transaction_that_spans_the_hole_gets_no_marker() {
        assert_eq!(restored("d_dC", 4, None, None), []);
        assert_eq!(restored("d_dA", 4, Some((0, 3)), None), []);
        assert_eq!(restored("d_dC", 3, None, Some(0)), []);
        assert_eq!(restored("dC_dA", 0, None, None), []);
    }

    #[test]
    fn a_transaction_without_a_later_snapshot_is_aborted() {
        assert_eq!(restored("d_dC", 1, None, Some(0)), [Abort]);
        assert_eq!(restored("d_", 0, None, None), [Abort]);
    }
}
