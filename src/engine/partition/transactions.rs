//! The offsets of one partition's open transactions, and of its aborted transactions, which read_committed consumers
//! skip.

use std::collections::{BTreeSet, HashSet, VecDeque};

use ringmain_base::{Offset, ProducerId};
use ringmain_protocol::marker::TransactionResult;
use ringmain_storage::AbortedTransaction;

#[cfg(test)]
mod tests;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    /// First offsets.
    open: BTreeSet<Offset>,
    /// In the order of their markers.
    aborted: VecDeque<AbortedTransaction>,
}

impl Transactions {
    /// The first offsets of the open transactions, ascending.
    pub fn open(&self) -> impl Iterator<Item = Offset> {
        self.open.iter().copied()
    }

    pub fn aborted(&self) -> impl Iterator<Item = &AbortedTransaction> {
        self.aborted.iter()
    }

    pub(crate) fn begin(&mut self, first_offset: Offset) {
        self.open.insert(first_offset);
    }

    /// Records the marker, at `marker_offset`, of the transaction of `producer_id` that began at `first_offset`.
    pub fn end(
        &mut self,
        producer_id: ProducerId,
        first_offset: Offset,
        marker_offset: Offset,
        result: TransactionResult,
    ) {
        self.open.remove(&first_offset);
        if result == TransactionResult::Abort {
            let first_open = self.open.first().copied();
            self.aborted.push_back(AbortedTransaction {
                producer_id,
                first_offset,
                last_offset: marker_offset,
                last_stable_offset: first_open.unwrap_or(marker_offset.next()),
            });
        }
    }

    /// The aborted transactions with records in `from..until`, ordered by first offset.
    pub(crate) fn aborted_within(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let ends_before = |one: &AbortedTransaction| one.last_offset < from;
        let first = self.aborted.partition_point(ends_before);
        let mut found = Vec::new();
        for one in self.aborted.range(first..) {
            if one.first_offset < until {
                found.push(*one);
            }
            if one.last_stable_offset >= until {
                break;
            }
        }
        found.sort_unstable_by_key(|one| one.first_offset);
        found
    }

    /// The aborted transactions with markers in `from..until`, ordered by marker offset.
    pub(crate) fn aborted_by_marker(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let first = self.aborted.partition_point(|one| one.last_offset < from);
        let rest = self.aborted.range(first..).copied();
        rest.take_while(|one| one.last_offset < until).collect()
    }

    /// Whether the record of `producer_id` at `offset` belongs to an aborted transaction.
    pub(crate) fn is_aborted(&self, producer_id: ProducerId, offset: Offset) -> bool {
        let is_its = |one: &AbortedTransaction| one.producer_id == producer_id;
        self.aborted_within(offset, offset.next())
            .iter()
            .any(is_its)
    }

    /// Drops the aborted transactions that end below the new `log_start`.
    pub(crate) fn forget_aborted_below(&mut self, log_start: Offset) {
        let ends_before = |one: &AbortedTransaction| one.last_offset < log_start;
        let gone = self.aborted.partition_point(ends_before);
        self.aborted.drain(..gone);
    }

    /// Drops the aborted transactions that end at these markers, because the log no longer has any of their records.
    pub(crate) fn forget_aborted(&mut self, markers: &HashSet<Offset>) {
        if !self.aborted.is_empty() {
            self.aborted
                .retain(|one| !markers.contains(&one.last_offset));
        }
    }

    /// Restores the aborted transactions from a snapshot.
    pub(crate) fn restore_aborted(&mut self, aborted: Vec<AbortedTransaction>) {
        self.aborted = aborted.into();
    }

    pub fn clear(&mut self) {
        self.open.clear();
        self.aborted.clear();
    }
}
