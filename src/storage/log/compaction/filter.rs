//! Compaction's two passes over a batch: noting its keys, and deciding what is left of it.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use crate::base::{Offset, ProducerId};
use crate::io::disk::Disk;
use crate::protocol::batch::BatchHeader;
use crate::protocol::compaction::{Markers, Remains, compact_contents, compact_marker};
use crate::storage::derived::DerivedState;
use crate::storage::log::LogInner;
use crate::storage::log::keys::{Keys, NOTED_AT_A_TIME, is_aborted, keys_of};

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Notes the keys of a batch. One that was aborted, or cannot be decoded, replaces nothing.
    pub(super) async fn note_batch(&self, keys: &mut Keys, batch: &[u8]) -> io::Result<()> {
        let header = BatchHeader::parse(batch).map_err(io::Error::other)?;
        if header.attributes.is_control() || is_aborted(&header, &*self.derived.borrow()) {
            return Ok(());
        }
        let noted = self
            .core
            .with_contents(batch, |_, contents| keys_of(contents.records()));
        for chunk in noted.await.unwrap_or_default().chunks(NOTED_AT_A_TIME) {
            keys.note(chunk);
            if chunk.len() == NOTED_AT_A_TIME {
                self.give_way(0).await?;
            }
        }
        Ok(())
    }
}

/// Decides which records stay. It sees the batches in order, from the log's first segment on.
pub(super) struct Rewriting<'a> {
    keys: Arc<Keys>,
    kept_ends: &'a HashSet<Offset>,
    markers: Markers,
    /// Of the group that is rewritten.
    pub end: Offset,
    /// Producers with batches in a transaction whose marker is still to come.
    writers: HashSet<ProducerId>,
    /// Markers of this group whose transactions have nothing else in the log.
    pub over: HashSet<Offset>,
    /// A batch could not be decoded and stays whole. Any later tombstone may be for one of its keys.
    keeps_tombstones: bool,
}

impl<'a> Rewriting<'a> {
    pub(super) fn new(keys: Keys, kept_ends: &'a HashSet<Offset>, markers: Markers) -> Self {
        Self {
            keys: Arc::new(keys),
            kept_ends,
            markers,
            end: Offset::ZERO,
            writers: HashSet::new(),
            over: HashSet::new(),
            keeps_tombstones: false,
        }
    }

    /// What is left of a batch that ends at `last_offset`.
    pub(super) async fn remains<D: Disk, S: DerivedState>(
        &mut self,
        log: &LogInner<D, S>,
        batch: &[u8],
        last_offset: Offset,
    ) -> Remains {
        let is_needed = last_offset.next() == self.end || self.kept_ends.contains(&last_offset);
        let Ok(header) = BatchHeader::parse(batch) else {
            return Remains::All;
        };
        if header.attributes.is_control() {
            if self.writers.remove(&header.producer_id) {
                return Remains::All;
            }
            self.over.insert(header.base_offset);
            return compact_marker(batch, self.markers, is_needed).unwrap_or(Remains::All);
        }
        if header.attributes.is_transactional() {
            self.writers.insert(header.producer_id);
        }
        // No key of it was noted, and a delete marker would go before what it deletes.
        if header.base_offset >= self.keys.end {
            return Remains::All;
        }
        let is_aborted = is_aborted(&header, &*log.derived.borrow());
        let keys = Arc::clone(&self.keys);
        let markers = (!self.keeps_tombstones).then_some(self.markers);
        let remains = log.core.with_contents(batch, move |batch, contents| {
            compact_contents(
                batch,
                contents,
                markers,
                is_needed,
                |records| match is_aborted {
                    true => vec![false; records.len()],
                    false => keys.are_newest(records),
                },
            )
        });
        remains.await.unwrap_or_else(|error| {
            if !std::mem::replace(&mut self.keeps_tombstones, true) {
                tracing::warn!(dir = %log.dir.display(), offset = %header.base_offset, %error,
                    "compaction cannot decode a batch; it keeps the batch and all tombstones after it");
            }
            Remains::All
        })
    }
}
