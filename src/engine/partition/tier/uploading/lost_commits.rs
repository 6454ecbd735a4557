//! The object store can be ahead of the metadata after a quorum recovery, after a restore, or because of another
//! writer. Continuing from the image would delete the later uploads, so a leader first looks for such uploads, and
//! either adopts them or stops.
//!
//! **Invariant:** a leader commits a manifest only after it has seen that the object store is not ahead of the metadata
//! image. It adopts only uploads whose batches equal its own.

use std::sync::Arc;

use ringmain_base::log::warn;

use super::Step;
use crate::partition::tier::TierHost;
use ringmain_base::Offset;
use ringmain_base::TimestampMs;
use ringmain_io::disk::Disk;
use ringmain_tier::inspect::{Listing, newest_manifest};
use ringmain_tier::keys::{CLAIMED, Stamp};
use ringmain_tier::manifest::Manifest;
use ringmain_tier::rebuild::Rebuild;
use ringmain_tier::writers::Access;

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    /// Returns true if it committed something, or if the check must be repeated.
    pub(super) async fn recover_commits(&self) -> Result<bool, String> {
        let (replica, store) = (self.replica, self.host.store());
        if replica.with_tiered(|it| it.knows_all_commits) == Some(true) {
            return Ok(false);
        }
        let before = replica.tier();
        let listing = Listing::of(store, &self.place).await?;
        let mut claims = listing.0.keys().filter(|it| it.ends_with(CLAIMED));
        let is_claimed = claims.any(|it| self.place.is_own(it));
        if is_claimed && !self.lacks_records() {
            return self.discard_unlisted(listing).await.map(|()| true);
        }
        // Uploads without a manifest are only uncommitted attempts, unless something is known to be lost.
        let (newest, has_more) = if self.is_committed_manifest_lost() || self.lacks_records() {
            let rebuild = Rebuild {
                store,
                place: &self.place,
                listing: &listing,
                untimed_from: TimestampMs::now().0,
            };
            let found = rebuild.newest(self.named()).await?;
            found.map_or((None, false), |it| {
                (Some(it.manifest), it.obstacle.is_some())
            })
        } else {
            (
                newest_manifest(store, &self.place, &listing, self.named()).await?,
                false,
            )
        };
        if !self.is_leader() || replica.tier() != before {
            return Ok(true);
        }
        if let Some(newest) = newest {
            let action = match has_more && self.lacks_records() {
                true => Action::Stop,
                false => self.action_for(&newest).await?,
            };
            match action {
                _ if replica.tier() != before => return Ok(true),
                Action::GoOn => {}
                Action::TakeOver => return self.take_over(newest).await.map(|()| true),
                Action::Stop if is_claimed && before.is_none_or(|it| !it.has_records()) => {
                    return self.commit_start(replica.log_start()).await.map(|()| true);
                }
                Action::Stop => return Err(self.report_stop(newest.end)),
            }
        }
        self.host.set_blocked(self.place.key, None);
        replica.with_tiered(|it| it.knows_all_commits = true);
        Ok(false)
    }

    fn named(&self) -> Option<Stamp> {
        self.replica.tier()?.manifest
    }

    /// Whether the image's manifest is missing, damaged or inaccessible.
    pub(super) fn is_committed_manifest_lost(&self) -> bool {
        let lost = self.replica.with_tiered(|it| it.lost_manifest).flatten();
        lost.is_some() && lost == self.named()
    }

    /// Whether the local log starts after the tier end.
    fn lacks_records(&self) -> bool {
        self.replica.tier().map(|it| it.end.offset) < Some(self.replica.log_start())
    }

    async fn action_for(&self, newest: &Manifest) -> Result<Action, String> {
        let (tier, named, own) = (self.replica.tier(), self.named(), self.stamp()?);
        let is_later = newest.stamp.generation == self.place.generation
            && Some(newest.stamp) > named
            && Some(newest.end) > tier.map(|it| it.start);
        // An attempt that was never committed adds at most one object to the image's manifest, and frees nothing.
        let mut stamps = newest.objects.iter().map(|it| it.stamp);
        let was_committed = self.is_committed_manifest_lost()
            || self.lacks_records()
            || stamps.any(|it| Some(it) > named && it != newest.stamp);
        let has_other_writer = self.host.access() == Access::Add;
        let is_of_former_leader = newest.stamp < Stamp { serial: 0, ..own };
        if !is_later || (is_of_former_leader && !was_committed && !has_other_writer) {
            return Ok(Action::GoOn);
        }
        // Nothing is deleted while there is another writer, so its uploads are safe without being taken over.
        let is_needed = self.lacks_records() || (was_committed && !has_other_writer);
        Ok(match (self.extends_named(newest), is_needed) {
            (false, false) => Action::GoOn,
            (false, true) => Action::Stop,
            (true, _) if !self.continues(newest).await? => Action::Stop,
            (true, false) => Action::GoOn,
            (true, true) if own < newest.stamp => Action::Stop,
            (true, true) => Action::TakeOver,
        })
    }

    /// Whether `newest` has the committed objects below the tier end.
    fn extends_named(&self, newest: &Manifest) -> bool {
        let Some(tier) = self.replica.tier().filter(|it| it.has_records()) else {
            return true;
        };
        let named = self.replica.known_manifest();
        let named = named.filter(|it| Some(it.stamp) == tier.manifest);
        let objects = newest.objects_from(tier.start).iter();
        let mut common = objects.take_while(|it| it.base < tier.end.offset);
        newest.end >= tier.end.offset
            && common.all(|object| match &named {
                Some(named) => {
                    named.objects_from(object.base).first().map(|it| it.stamp) == Some(object.stamp)
                }
                None => Some(object.stamp) <= tier.manifest,
            })
    }

    fn report_stop(&self, end: Offset) -> String {
        let dir = self.replica.log.dir();
        let reason = format!(
            "the store has uploads up to offset {end} that the metadata lacks, and the log of {} does not continue them; \
             see docs/tiering.md#another-writer",
            dir.file_name().unwrap_or_default().display()
        );
        self.host.set_blocked(self.place.key, Some(reason.clone()));
        reason
    }

    async fn take_over(&self, newest: Manifest) -> Result<(), String> {
        let replica = self.replica;
        self.request_upload()?;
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

/// What a leader does about the newest manifest in the store.
enum Action {
    GoOn,
    TakeOver,
    Stop,
}
