//! Retention over both tiers: the leader commits a new log start, and the sweep deletes the objects below it later.

use super::Step;
use crate::partition::tier::{self, Span, TierHost};
use ringmain_base::TimestampMs;
use ringmain_cluster::image::tiers::TierState;
use ringmain_io::disk::Disk;
use ringmain_storage::Retention;
use ringmain_storage::log::Age;
use ringmain_tier::manifest::Manifest;

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    /// Applies `retention.*` to both tiers, and closes an idle segment. Without its manifest, the tier expires as a whole.
    pub(super) async fn apply_retention(
        &self,
        tier: TierState,
        manifest: Option<&Manifest>,
    ) -> Result<(), String> {
        let (replica, log, now) = (self.replica, &self.replica.log, TimestampMs::now());
        let segment_ms = log.config().segment_ms.unsigned_abs();
        let idle = Retention {
            ms: Some(segment_ms.min(self.config.local_retention_ms.unwrap_or(u64::MAX))),
            bytes: self.config.local_retention_bytes.filter(|it| *it == 0),
        };
        // This only rolls the active segment.
        let rolled = log
            .expiry_by(Age::Local, idle, replica.high_watermark(), now)
            .await;
        rolled.map_err(|error| error.to_string())?;
        let source_start = replica.with_tiered(|it| it.source_start);
        if let Some(start) = source_start.filter(|it| *it > tier.start && replica.is_mirror()) {
            return self.commit_start(start).await;
        }
        let range = self.host.time_range();
        let (Some(retention), now) = (replica.retention(range), range.latest) else {
            return Ok(());
        };
        let span = |end, bytes, aged_from| Span {
            end,
            bytes,
            aged_from,
        };
        let spans: Vec<_> = match manifest {
            _ if !tier.has_records() => Vec::new(),
            Some(manifest) => {
                let objects = manifest.objects_from(tier.start).iter();
                objects
                    .map(|it| span(it.end, it.bytes, it.aged_from))
                    .collect()
            }
            None => vec![span(tier.end.offset, tier.bytes, tier.aged_from)],
        };
        let local_bytes = log.bytes_from(tier.end.offset).at_least;
        let mut expired = tier::expiry(tier.start, &spans, local_bytes, retention, now);
        if expired.below >= tier.end.offset {
            let local = log.expiry(retention, replica.high_watermark(), now).await;
            let local = local.map_err(|error| error.to_string())?;
            if local.below > expired.below {
                let left_bytes = log.bytes_from(local.below).at_least;
                expired.bytes += local_bytes.saturating_sub(left_bytes);
                expired.below = local.below;
                expired.by_size |= local.by_size;
                expired.by_time |= local.by_time;
            }
        }
        if let Some(limit) = replica.retention_limit() {
            expired.below = expired.below.min(limit);
        }
        if expired.below > self.tier()?.start {
            self.commit_start(expired.below).await?;
            self.host.log_expiry(self.place.key, &expired);
        }
        Ok(())
    }
}
