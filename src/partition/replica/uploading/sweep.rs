//! The sweep: the leader lists its partition's objects and deletes the garbage.

use super::Step;
use crate::io::disk::Disk;
use crate::partition::tiering::{Garbage, TierHost};
use crate::tier::store::Store;

const KEYS_PER_PAUSE: usize = 1024;

impl<D: Disk, H: TierHost> Step<'_, D, H> {
    pub(super) fn sweep_soon(&self) {
        let at = self.host.now() + self.tiering.settings.sweep_delay;
        self.replica
            .with_tiered(|it| it.sweep_at = it.sweep_at.min(at));
    }

    /// Deletes the partition's garbage, if it is time to look for any.
    pub(super) async fn sweep(&self) -> Result<(), String> {
        let (replica, store, now) = (self.replica, self.host.store(), self.host.now());
        if replica.with_tiered(|it| now >= it.sweep_at) != Some(true) {
            return Ok(());
        }
        let settings = &self.tiering.settings;
        let pause = settings.sweep_delay.max(settings.backoff_max);
        replica.with_tiered(|it| it.sweep_at = now + pause);
        let manifest = replica
            .load_manifest(store, &self.place, self.tier()?)
            .await?;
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
                self.host.pause().await;
            }
        }
        store.delete(garbage.deletable).await?;
        let next_at = now.saturating_add(settings.sweep_interval);
        replica.with_tiered(|it| {
            it.sweep_at = spared.map_or(next_at, |(_, until)| until.min(next_at));
            it.needs_manifest = garbage.has_uncommitted;
        });
        Ok(())
    }
}
