//! Compaction's two passes over a batch: collecting its keys, and deciding which records to retain.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use super::Tombstones;
use crate::derived::DerivedState;
use crate::log::LogInner;
use crate::log::keys::{Keys, is_aborted, keys_of, noted_at_a_time};
use ringmain_base::{Offset, ProducerId};
use ringmain_io::disk::Disk;
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::compaction::{Markers, Remains, compact_contents, compact_marker};

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Collects the keys of a batch. An aborted or undecodable batch supersedes no records.
    pub(super) async fn note_batch(&self, keys: &mut Keys, batch: &[u8]) -> io::Result<()> {
        let header = BatchHeader::parse(batch).map_err(io::Error::other)?;
        if header.attributes.is_control() || is_aborted(&header, &*self.derived.borrow()) {
            return Ok(());
        }
        let noted = self
            .core
            .with_contents(batch, |_, contents| keys_of(contents.records()));
        for chunk in noted.await.unwrap_or_default().chunks(noted_at_a_time()) {
            keys.note(chunk);
            if chunk.len() == noted_at_a_time() {
                self.yield_and_throttle(0).await?;
            }
        }
        Ok(())
    }
}

/// Decides which records to retain. It must see the batches in order, from the log's first segment on.
pub(super) struct Rewriting<'a> {
    keys: Arc<Keys>,
    kept_ends: &'a HashSet<Offset>,
    markers: Markers,
    /// The end offset of the group of segments being rewritten.
    pub end: Offset,
    /// Producers with batches in a transaction whose transaction marker has not been seen yet.
    writers: HashSet<ProducerId>,
    /// This group's transaction markers whose transactions have no records left in the log.
    pub obsolete_markers: HashSet<Offset>,
    /// A batch could not be decoded and stays whole. Any later tombstone may be for one of its keys.
    keeps_tombstones: bool,
    /// Tombstones and transaction markers expire only below this offset.
    removable_below: Offset,
    /// The offset after the last tombstone or transaction marker that has expired.
    pub dropped_below: Offset,
    /// This group's tombstones that a later pass can remove.
    pub tombstones: Tombstones,
}

impl<'a> Rewriting<'a> {
    pub(super) fn new(
        keys: Keys,
        kept_ends: &'a HashSet<Offset>,
        markers: Markers,
        removable_below: Offset,
    ) -> Self {
        Self {
            keys: Arc::new(keys),
            kept_ends,
            markers,
            end: Offset::ZERO,
            writers: HashSet::new(),
            obsolete_markers: HashSet::new(),
            keeps_tombstones: false,
            removable_below,
            dropped_below: Offset::ZERO,
            tombstones: Tombstones::default(),
        }
    }

    /// Returns the retained part of a batch that ends at `last_offset`.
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
        let is_removable = last_offset < self.removable_below;
        if header.attributes.is_control() {
            if self.writers.remove(&header.producer_id) {
                return Remains::All;
            }
            self.obsolete_markers.insert(header.base_offset);
            let remains = compact_marker(batch, self.markers, is_needed || !is_removable)
                .unwrap_or(Remains::All);
            if remains == Remains::Nothing {
                self.dropped_below = last_offset.next();
            }
            return remains;
        }
        if header.attributes.is_transactional() {
            self.writers.insert(header.producer_id);
        }
        // The batch's keys were not collected, so a tombstone could expire before the record that it deletes.
        if header.base_offset >= self.keys.end {
            return Remains::All;
        }
        let is_aborted = is_aborted(&header, &*log.derived.borrow());
        let keys = Arc::clone(&self.keys);
        let is_expired =
            header.attributes.has_delete_horizon() && header.base_timestamp <= self.markers.now;
        let markers =
            (!self.keeps_tombstones && (is_removable || !is_expired)).then_some(self.markers);
        let drops_tombstones = is_expired && markers.is_some();
        let remains = log.core.with_contents(batch, move |batch, contents| {
            let mut has_tombstones = false;
            let remains = compact_contents(batch, contents, markers, is_needed, |records| {
                let wanted = match is_aborted {
                    true => vec![false; records.len()],
                    false => keys.are_newest(records),
                };
                has_tombstones |= records
                    .iter()
                    .zip(&wanted)
                    .any(|(record, is_wanted)| *is_wanted && record.value.is_none());
                wanted
            })?;
            Ok((remains, has_tombstones))
        });
        let remains = remains.await.map(|(remains, has_tombstones)| {
            if has_tombstones && drops_tombstones {
                self.dropped_below = last_offset.next();
            } else if has_tombstones && !self.keeps_tombstones {
                self.tombstones.note(match &remains {
                    Remains::Some(rewritten) => &rewritten[..],
                    Remains::All | Remains::Nothing => batch,
                });
            }
            remains
        });
        remains.unwrap_or_else(|error| {
            if !std::mem::replace(&mut self.keeps_tombstones, true) {
                ringmain_base::log::warn!(dir = %log.dir.display(), offset = %header.base_offset, %error,
                    "compaction cannot decode a batch; it keeps the batch and all tombstones after it");
            }
            Remains::All
        })
    }
}
