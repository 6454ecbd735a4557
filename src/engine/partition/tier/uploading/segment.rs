//! Uploads one closed segment, validating and indexing its batches on the way to the object store.

use bytes::Bytes;

use super::Step;
use crate::partition::LeaderEpochs;
use crate::partition::derived_state::Replayed;
use crate::partition::replica::bytes_of;
use crate::partition::tier::TierHost;
use crate::partition::tier::replica::producers_after;
use ringmain_base::Offset;
use ringmain_base::TimestampMs;
use ringmain_base::compact::SortCompact;
use ringmain_io::disk::{Disk, Extent};
use ringmain_io::executor;
use ringmain_io::scheduler::IoClass;
use ringmain_storage::{BatchView, DerivedState};
use ringmain_tier::keys::Stamp;
use ringmain_tier::manifest::{Meta, Object};
use ringmain_tier::store::{Store, Upload};

/// The bytes that the core reads and validates between two yields.
const READ_BYTES: u64 = 256 << 10;
/// Smaller pieces of the log are copied into one buffer.
const UNCOPIED_BYTES_MIN: usize = 8 << 10;

/// The state of the object being uploaded.
struct Scan {
    next: Offset,
    meta: Meta,
    producers: Replayed,
    epochs: LeaderEpochs,
    has_untimed: bool,
}

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    /// Uploads the batches from `base` to `end`, which follow `last`, and adds their leader epochs to `epochs`.
    pub(super) async fn upload(
        &self,
        stamp: Stamp,
        (base, end): (Offset, Offset),
        last: Option<&Object>,
        epochs: &mut LeaderEpochs,
    ) -> Result<Object, String> {
        let (replica, store, now) = (self.replica, self.host.store(), TimestampMs::now());
        let mut object = Object {
            end,
            end_epoch: replica.epoch_before(end),
            ..Object::empty_at(stamp, base)
        };
        let mut scan = self.begin_scan(&object, std::mem::take(epochs));
        if let Some(last) = last {
            match producers_after(store, &self.place, last).await? {
                Some(snapshot) => scan.producers.restore(&snapshot)?,
                // Each snapshot builds on the one before, so all later ones would lack these producers too.
                None => {
                    scan.producers.producers =
                        replica.replayed.borrow().producers.remembered_below(base);
                }
            }
        }
        let mut upload = store.upload(self.place.log_key(&object));
        while scan.next < end {
            let batches = self.read(scan.next, end).await?;
            if batches.is_empty() {
                break;
            }
            for piece in self.scan(&mut scan, &batches, base)? {
                object.bytes += piece.len() as u64;
                upload.write(piece).await?;
            }
            executor::yield_to_ring().await;
        }
        if scan.next < end && replica.log.gaps_below() < end {
            return Err(format!("the log has no batch at offset {}", scan.next));
        }
        upload.finish().await?;
        scan.producers.finish_replay(end);
        scan.producers.producers.forget_transactions();
        scan.meta.producers = scan.producers.encode_snapshot();
        let key = self.place.meta_key(&object);
        store.put_with_retries(key, scan.meta.encode()).await?;
        let times = scan.meta.ranges.iter().map(|it| it.max_timestamp);
        object.max_timestamp = times.max().unwrap_or(-1);
        object.aged_from = (object.max_timestamp).max(if scan.has_untimed { now.0 } else { -1 });
        *epochs = scan.epochs;
        Ok(object)
    }

    fn begin_scan(&self, object: &Object, epochs: LeaderEpochs) -> Scan {
        let replayed = self.replica.replayed.borrow();
        let transactions = replayed.producers.transactions();
        let mut aborted = transactions.aborted_within(object.base, object.end);
        aborted.sort_compact_by_key(|it| it.last_offset);
        let aborted = aborted.iter();
        Scan {
            next: object.base,
            meta: Meta {
                stamp: object.stamp,
                ranges: Vec::new(),
                aborted: aborted
                    .map(|it| (it.producer_id, it.first_offset, it.last_offset))
                    .collect(),
                producers: Vec::new(),
            },
            // The snapshot keeps only the producers that have not expired.
            producers: replayed.without_producers(TimestampMs::now()),
            epochs,
            has_untimed: false,
        }
    }

    /// Reads through the log, since the backlog may have the only copy.
    pub(super) async fn read(&self, from: Offset, end: Offset) -> Result<Bytes, String> {
        let found = self
            .replica
            .log
            .read_after_load(from, READ_BYTES, end)
            .await;
        let mut extents = found.map_err(|error| error.to_string())?.extents;
        let stands_alone = match &extents[..] {
            [_] => true,
            [Extent::Memory(first), ..] => {
                first.len() >= UNCOPIED_BYTES_MIN && ends_with_batch(first)
            }
            _ => false,
        };
        let in_files = extents
            .iter()
            .filter(|it| matches!(it, Extent::File { .. }));
        let is_urgent = || self.replica.is_upload_urgent();
        let account = (self.replica.log.scheduler()).account(IoClass::Uploads, &is_urgent);
        let _turn = match in_files.map(Extent::len).sum::<u64>() {
            0 => None,
            bytes => Some(account.read(bytes as usize).await),
        };
        // A copy would fault in fresh memory on the core, and produces would wait for that.
        let bytes = match stands_alone {
            true => extents.swap_remove(0).bytes::<D::File>().await,
            false => bytes_of::<D>(extents).await,
        };
        // A former leader may have been truncated meanwhile.
        self.check_leader()?;
        bytes.map_err(|error| error.to_string())
    }

    /// Checks and indexes the batches, and returns their bytes without the empty batches that compaction has left.
    fn scan(&self, scan: &mut Scan, batches: &Bytes, base: Offset) -> Result<Vec<Bytes>, String> {
        let log = &self.replica.log;
        let (mut pieces, mut kept_from, mut position) = (Vec::new(), 0, 0);
        while position < batches.len() {
            let next = scan.next;
            let damaged = |reason: String| {
                log.suspect(next);
                format!("the local batch at offset {next} is damaged: {reason}")
            };
            let batch = BatchView::whole(&batches[position..]);
            let batch = batch.map_err(|fault| damaged(fault.to_string()))?;
            // The CRC does not cover the base offset. The log start may lie inside the first batch.
            let lowest = if next == base { Offset::ZERO } else { next };
            if !(lowest..=next.max(log.gaps_below())).contains(&batch.base_offset())
                || batch.last_offset() < next
            {
                return Err(damaged(format!("it begins at {}", batch.base_offset())));
            }
            if log.has_wrong_epoch(&batch) {
                return Err(damaged("its leader epoch is wrong".to_owned()));
            }
            scan.next = batch.last_offset().next();
            scan.producers.replay(&batch);
            scan.epochs
                .assign(batch.leader_epoch(), batch.base_offset());
            if batch.records_count() > 0 {
                scan.meta.add(&batch, self.tiering.settings.range_bytes);
                scan.has_untimed |= !batch.max_timestamp().tells_age();
            } else {
                pieces.push(batches.slice(kept_from..position));
                kept_from = position + batch.len();
            }
            position += batch.len();
        }
        pieces.push(batches.slice(kept_from..));
        pieces.retain(|it| !it.is_empty());
        Ok(pieces)
    }
}

fn ends_with_batch(mut bytes: &[u8]) -> bool {
    while let Some(rest) = BatchView::header(bytes)
        .ok()
        .and_then(|it| bytes.get(it.len()..))
    {
        bytes = rest;
    }
    bytes.is_empty()
}
