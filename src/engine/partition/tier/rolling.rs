//! Only closed segments are uploaded and deleted. So the active one is closed early when its records have waited too long,
//! or when a replica's disk fills.
//!
//! ```text
//!   follower, short of space                leader
//!     closes its segment
//!        |------ Need::Upload ------------> closes its own, uploads, commits
//!     deletes its segment <---- tier end in the image
//! ```

use std::time::Duration;

use crate::partition::Partition;
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::Disk;

/// The product of size and age at which a segment is closed to free space: 16 MiB after a second, or 1 MiB after 16
/// seconds. A threshold is needed because a disk can stay short of space for long, and each object lengthens the
/// manifest.
const ROLLED_BYTE_MS: u64 = (16 << 20) * 1_000;

impl<D: Disk> Partition<D> {
    /// Requests an upload of this replica's records, so that it can delete them from a disk that is short of space.
    pub(super) async fn roll_for_space(&self, now: TimestampMs) {
        let Some(from) = self.first_pending() else {
            return;
        };
        let age_ms = self.pending_age(now).as_millis() as u64;
        let is_large = self.log.active_segment().1.saturating_mul(age_ms) >= ROLLED_BYTE_MS;
        if is_large || self.log.refuses_appends() {
            self.log.close_segment(from, now).await;
        }
        self.request_upload_below(self.log.active_segment().0);
    }

    /// Requests an urgent upload, because a replica needs the space of the records below `end`. The request lasts for
    /// this leader epoch, and overrides `remote.copy.lag.*`.
    pub(in crate::partition) fn request_upload_below(&self, end: Offset) {
        let wanted = (self.leader_epoch(), end);
        if self.with_tiered(|it| it.urgent_end < wanted) == Some(true) {
            self.with_tiered(|it| (it.urgent_end, it.is_copy_delayed) = (wanted, false));
            // A leader's upload task subscribes like a consumer, and a follower's fetcher is a watcher.
            self.notify_consumers();
            self.replication.wake_watchers();
        }
    }

    pub(in crate::partition) fn is_upload_urgent(&self) -> bool {
        let replication = self.replication.state.borrow();
        replication.tiered.as_ref().is_some_and(|it| {
            let (epoch, end) = it.urgent_end;
            epoch == self.leader_epoch() && self.tier().is_some_and(|tier| tier.end.offset < end)
        })
    }

    /// The time until a leader should close its active segment. `None` while an earlier segment awaits upload, so that
    /// a slow object store gets larger objects instead of more.
    pub(super) fn time_to_roll(&self, now: TimestampMs) -> Option<Duration> {
        if self.log.closed_segment_end(self.first_pending()?).is_some() {
            return None;
        }
        if self.is_upload_urgent() {
            return Some(Duration::ZERO);
        }
        let delay_ms = self.with_tiered(|it| it.config.upload_delay_ms_max)??;
        Some(Duration::from_millis(delay_ms).saturating_sub(self.pending_age(now)))
    }

    /// How long the oldest record has waited for its upload. It counts from the first append to its segment.
    pub(super) fn pending_age(&self, now: TimestampMs) -> Duration {
        let since = self
            .first_pending()
            .map_or(now, |it| self.log.first_append(it));
        Duration::from_millis(now.0.saturating_sub(since.0).max(0).unsigned_abs())
    }

    /// The first record that is yet to be uploaded.
    fn first_pending(&self) -> Option<Offset> {
        let is_copied = self.with_tiered(|it| !it.config.is_copy_disabled)?;
        let end = self.tier()?.end.offset;
        (is_copied && end < self.log_end()).then_some(end)
    }
}
