//! The store is ahead of the metadata, after a quorum's recovery or a restored backup. Going on from the image would
//! delete what was uploaded since, so a leader first looks for such uploads, and takes them over or stops.

use std::sync::Arc;

use tracing::warn;

use super::Step;
use crate::io::disk::Disk;
use crate::partition::tiering::TierHost;
use crate::tier::inspect::newest_manifest;
use crate::tier::manifest::Manifest;
use crate::tier::store::StoreError;

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    /// True if it has committed something. `is_named_lost` tells that the image's manifest is missing or damaged.
    pub(super) async fn recover_commits(&self, is_named_lost: bool) -> Result<bool, String> {
        let replica = self.replica;
        if !is_named_lost && replica.with_tiered(|it| it.knows_all_commits) == Some(true) {
            return Ok(false);
        }
        let before = replica.tier();
        let newest = match newest_manifest(self.host.store(), &self.place).await {
            Err(error @ StoreError::Unavailable(_)) => return Err(error.into()),
            found => found.ok().flatten().map(|it| it.0),
        };
        if !self.is_leader() || replica.tier() != before {
            return Ok(true);
        }
        match newest.filter(|it| self.follows_lost_commit(it, is_named_lost)) {
            Some(newest) => self.take_over(newest).await.map(|()| true),
            None => {
                replica.with_tiered(|it| it.knows_all_commits = true);
                Ok(false)
            }
        }
    }

    /// An attempt that was never committed adds at most one object to the image's manifest, and frees nothing.
    fn follows_lost_commit(&self, newest: &Manifest, is_named_lost: bool) -> bool {
        let tier = self.replica.tier();
        let (named, end) = (
            tier.and_then(|it| it.manifest),
            tier.map(|it| it.end.offset),
        );
        let mut stamps = newest.objects.iter().map(|it| it.stamp);
        let is_later = newest.stamp.generation == self.place.generation
            && Some(newest.stamp) > named
            && Some(newest.end) > tier.map(|it| it.start);
        is_later
            && (is_named_lost
                || end < Some(self.replica.log_start())
                || stamps.any(|it| Some(it) > named && it != newest.stamp))
    }

    async fn take_over(&self, newest: Manifest) -> Result<(), String> {
        let replica = self.replica;
        let local_start = replica.log_start();
        let continues_it = (local_start..=replica.high_watermark()).contains(&newest.end)
            && (newest.end == local_start || replica.epoch_before(newest.end) == newest.end_epoch);
        if !continues_it || self.stamp()? < newest.stamp {
            return Err(format!(
                "the store has uploads up to offset {} that the metadata lacks, and this log does not continue them; \
                 see docs/tiering.md#older-metadata",
                newest.end
            ));
        }
        if replica.tier().is_none_or(|it| it.start < newest.start) {
            self.commit_start(newest.start).await?;
        }
        let (tier, stamp) = (self.tier()?, self.stamp()?);
        let next = Arc::new(Manifest { stamp, ..newest });
        self.commit_manifest(&next, tier.manifest).await?;
        warn!(dir = %replica.log.dir().display(), tier_end = %next.end,
            "the store had uploads that the metadata lacked; they count again");
        Ok(())
    }
}
