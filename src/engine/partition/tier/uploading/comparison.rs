//! Compares uploads with the local log, batch by batch. Offsets and leader epochs are not enough: they repeat after a
//! backup was restored.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::Step;
use crate::partition::tier::TierHost;
use ringmain_base::Offset;
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_storage::BatchView;
use ringmain_tier::manifest::{Batches, Fingerprint, Manifest, fingerprint};
use ringmain_tier::store::Store;

/// The local batches that are still to be compared.
struct Cursor {
    read: VecDeque<Fingerprint>,
    unread: Range<Offset>,
}

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    /// Whether the local log continues from the end of `newest`, and `newest` has all the log's records from the tier
    /// end up to that point.
    pub(super) async fn continues(&self, newest: &Manifest) -> Result<bool, String> {
        let (replica, local_start) = (self.replica, self.replica.log_start());
        let from = replica
            .tier()
            .map_or(local_start, |it| it.end.offset.max(local_start));
        if !(local_start..=replica.log_end()).contains(&newest.end)
            || newest.objects.first().map_or(newest.end, |it| it.base) > from
            || replica.with_tiered(|it| it.differing_manifest) == Some(Some(newest.stamp))
        {
            return Ok(false);
        }
        if replica.high_watermark() < newest.end {
            return Err("the high watermark is still below the last upload".to_owned());
        }
        let is_equal = flaw!(NoBatchComparison) || self.has_batches_of(newest, from).await?;
        if !is_equal {
            replica.with_tiered(|it| it.differing_manifest = Some(newest.stamp));
        }
        Ok(is_equal)
    }

    async fn has_batches_of(&self, manifest: &Manifest, from: Offset) -> Result<bool, String> {
        let store = self.host.store();
        let mut local = Cursor {
            read: VecDeque::new(),
            unread: from..manifest.end,
        };
        for object in manifest.objects_from(from) {
            let meta = store.get_meta(&self.place, object).await?;
            for &range in &meta.ranges[meta.range_at(from)..] {
                let decode = move |bytes: Bytes| {
                    let batches = Batches::decode(bytes, &range)?;
                    Ok(Vec::from_iter(
                        batches.iter_from(from).map(|it| fingerprint(&it)),
                    ))
                };
                let key = self.place.log_key(object);
                for uploaded in store.get(key, Some(range.span()), decode).await? {
                    if self.next_local(&mut local).await? != Some(uploaded) {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(self.next_local(&mut local).await?.is_none())
    }

    /// Skips empty batches, as an upload does.
    async fn next_local(&self, cursor: &mut Cursor) -> Result<Option<Fingerprint>, String> {
        while cursor.read.is_empty() && !cursor.unread.is_empty() {
            let from = cursor.unread.start;
            let batches = self.read(from, cursor.unread.end).await?;
            let mut rest = &batches[..];
            while !rest.is_empty() {
                let batch = BatchView::whole(rest).map_err(|fault| fault.to_string())?;
                cursor
                    .read
                    .extend((batch.records_count() > 0).then(|| fingerprint(&batch)));
                cursor.unread.start = batch.last_offset().next();
                rest = &rest[batch.len()..];
            }
            if cursor.unread.start <= from {
                break;
            }
            executor::yield_to_ring().await;
        }
        Ok(cursor.read.pop_front())
    }
}
