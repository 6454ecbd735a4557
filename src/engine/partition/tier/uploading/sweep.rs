//! The sweep: the leader lists its partition's objects, deletes the garbage, and notices a lost manifest.

use ringmain_base::log::warn;

use super::Step;
use crate::partition::tier::{Garbage, TierHost};
use ringmain_base::time::monotonic_now;
use ringmain_io::disk::Disk;
use ringmain_io::executor;
use ringmain_tier::catalog::load_restored_end;
use ringmain_tier::inspect::Listing;
use ringmain_tier::keys::{CLAIMED, base_of_key};
use ringmain_tier::manifest::Manifest;
use ringmain_tier::store::{Store, StoreError};
use ringmain_tier::writers::Access;

const KEYS_PER_PAUSE: usize = 1024;

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    pub(super) fn sweep_soon(&self) {
        let at = monotonic_now() + self.tiering.settings.sweep_delay;
        self.replica
            .with_tiered(|it| it.sweep_at = it.sweep_at.min(at));
    }

    /// Deletes the partition's garbage, if it is time to look for any.
    pub(super) async fn sweep(&self) -> Result<(), String> {
        let (replica, store, now) = (self.replica, self.host.store(), monotonic_now());
        if replica.with_tiered(|it| now >= it.sweep_at) != Some(true) {
            return Ok(());
        }
        let settings = &self.tiering.settings;
        if self.host.access() < Access::Delete {
            replica.with_tiered(|it| it.sweep_at = now + settings.sweep_delay);
            return Ok(());
        }
        let pause = settings.sweep_delay.max(settings.backoff_max);
        replica.with_tiered(|it| it.sweep_at = now + pause);
        let manifest = replica
            .load_manifest(store, &self.place, self.tier()?)
            .await?;
        if let Some(manifest) = &manifest
            && !Box::pin(self.is_stored(manifest)).await?
        {
            replica.note_lost_manifest(manifest.stamp);
            replica.with_tiered(|it| it.needs_manifest = true);
            return Ok(());
        }
        let mut listed = Vec::new();
        for prefix in self.place.prefixes(|it| it.is_adopted) {
            listed.extend(store.list(prefix).await?);
        }
        let replaced = replica.with_tiered(|it| it.replaced).flatten();
        let spared = replaced.filter(|(_, until)| now < *until);
        let mut garbage = Garbage::new(manifest.as_deref(), spared.map(|it| it.0));
        for (count, it) in listed.into_iter().enumerate() {
            garbage.consider(it.key);
            if (count + 1).is_multiple_of(KEYS_PER_PAUSE) {
                executor::yield_to_ring().await;
            }
        }
        let other_writer = Box::pin(self.spare_later_uploads(&mut garbage.deletable)).await?;
        if !garbage.deletable.is_empty() && !self.host.may_delete(&self.place.cluster_id).await? {
            return Ok(());
        }
        store.delete(garbage.deletable).await?;
        if let Some(cluster_id) = other_writer {
            let reason = format!(
                "the object store has another writer: cluster {cluster_id} has uploaded after its adoption, so its objects \
                 stay; see docs/tiering.md#restore"
            );
            self.host.set_blocked(self.place.key, Some(reason.clone()));
            return Err(reason);
        }
        let next_at = now.saturating_add(settings.sweep_interval);
        replica.with_tiered(|it| {
            it.sweep_at = spared.map_or(next_at, |(_, until)| until.min(next_at));
            it.needs_manifest = garbage.has_uncommitted;
            // Uncommitted objects may be another writer's.
            it.knows_all_commits &= !garbage.has_uncommitted;
        });
        Ok(())
    }

    /// Removes from `deletable` the keys that an origin cluster has written after the restored end. If the origin has
    /// finished an upload there, removes all its keys and returns its cluster id. All its keys are also spared while
    /// access to the restored end is denied.
    async fn spare_later_uploads(
        &self,
        deletable: &mut Vec<String>,
    ) -> Result<Option<String>, StoreError> {
        let (store, place, mut other_writer) = (self.host.store(), &*self.place, None);
        for origin in &place.origins {
            let prefix = origin.prefix();
            if !deletable.iter().any(|it| it.starts_with(&prefix)) {
                continue;
            }
            let loaded = load_restored_end(
                store,
                &place.cluster_id,
                origin.topic_id,
                place.key.partition,
            );
            let end = match loaded.await {
                Ok(end) => end,
                Err(StoreError::Denied { .. }) => {
                    deletable.retain(|it| !it.starts_with(&prefix));
                    continue;
                }
                Err(error) => return Err(error),
            };
            let is_later =
                |key: &str| key.starts_with(&prefix) && end.is_some() && base_of_key(key) >= end;
            if deletable
                .iter()
                .any(|it| is_later(it) && it.ends_with(".meta"))
            {
                deletable.retain(|it| !it.starts_with(&prefix));
                other_writer = Some(origin.cluster_id.clone());
            }
            deletable.retain(|it| !is_later(it));
        }
        Ok(other_writer)
    }

    /// Returns false if the manifest must be written again. Fails if all its objects are gone too, as with the wrong
    /// object store.
    async fn is_stored(&self, manifest: &Manifest) -> Result<bool, StoreError> {
        let store = self.host.store();
        let loss = match store.get_manifest(&self.place, manifest.stamp).await {
            Ok(_) => return Ok(true),
            Err(error @ StoreError::Unavailable(_)) => return Err(error),
            Err(error) => error,
        };
        if !manifest.objects.is_empty() && Listing::of(store, &self.place).await?.0.is_empty() {
            return Err(loss);
        }
        store.dismiss(&loss);
        Ok(false)
    }

    /// After `tier claim`: deletes the listed keys that the manifest lacks, whatever their stamps. A commit first proves
    /// that they are not those of a later leader.
    pub(super) async fn discard_unlisted(&self, listing: Listing) -> Result<(), String> {
        let (replica, store) = (self.replica, self.host.store());
        if !self.host.may_delete(&self.place.cluster_id).await? {
            return Err("the node has yet to see that the other writer is gone".to_owned());
        }
        let previous = replica
            .load_manifest(store, &self.place, self.tier()?)
            .await?;
        let after_listing = self.stamp()?;
        self.commit_successor(previous.as_deref(), None).await?;
        let Some(committed) = replica
            .known_manifest()
            .filter(|it| it.stamp > after_listing)
        else {
            return Ok(());
        };
        let live = committed.keys(&self.place);
        let keys = listing.0.into_keys();
        let unlisted = keys.filter(|it| self.place.is_own(it) && !live.contains(it));
        let (claims, uploads): (Vec<_>, Vec<_>) = unlisted.partition(|it| it.ends_with(CLAIMED));
        let keys = uploads.len();
        store.delete(uploads).await?;
        store.delete(claims).await?;
        warn!(dir = %replica.log.dir().display(), keys, "deleted the uploads that `tier claim` has given up");
        Ok(())
    }
}
