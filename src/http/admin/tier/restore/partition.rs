//! Determines which records of a former cluster's partition are in the object store, and which are known to be missing.

use std::ops::Range;

use super::{Restore, RestoreReport, TierError};
use ringmain_base::{Offset, TimestampMs};
use ringmain_cluster::image::tiers::TierState;
use ringmain_cluster::reports::LogEnd;
use ringmain_engine::shard::messages::PartitionKey;
use ringmain_tier::catalog::{LastProgress, SavedTopic};
use ringmain_tier::inspect::Listing;
use ringmain_tier::keys::{MANIFEST, Place};
use ringmain_tier::rebuild::Rebuild;
use ringmain_tier::store::Store;

impl<S: Store> Restore<'_, S> {
    /// Returns the partition's newest tier state and its entry for [`ringmain_tier::catalog::RestoredRanges`].
    pub(super) async fn newest_state(
        &self,
        saved: &SavedTopic,
        partition: i32,
        progress: &LastProgress,
        report: &mut RestoreReport,
    ) -> Result<Option<(TierState, Range<Offset>)>, TierError> {
        let place = Place {
            cluster_id: report.cluster_id.as_str().into(),
            key: PartitionKey {
                topic_id: saved.id,
                partition,
            },
            generation: saved.generation,
            origins: saved.origins.clone(),
        };
        let mut listing = Listing::of(self.store, &place).await?;
        let shorter = listing.keep_longest_history(self.store, &place).await?;
        let rebuild = Rebuild {
            store: self.store,
            place: &place,
            listing: &listing,
            untimed_from: TimestampMs::now().0,
        };
        let name = format!("{}-{partition}", saved.name);
        if let Some(end) = shorter {
            report.notes.push(format!(
                "{name}: a manifest that ends at offset {end} is left out for a longer history"
            ));
        }
        let known = progress.tiers.get(&(saved.id, partition, saved.generation));
        let lost = |from: Offset, end: Offset| {
            format!(
                "{name}: offsets {from} to {} were uploaded, and their objects are missing",
                end.plus(-1)
            )
        };
        let Some(newest) = rebuild.newest(None).await? else {
            let damaged = listing
                .0
                .keys()
                .find(|it| it.ends_with(MANIFEST) && place.is_own(it));
            let damaged = damaged.map(|key| format!("{name}: the object {key} is damaged"));
            report
                .problems
                .extend(known.map(|it| lost(it.start, it.end)).or(damaged));
            return Ok(None);
        };
        if let Some(obstacle) = newest.obstacle {
            return Err(TierError::Refused(format!(
                "the manifest of {name} is lost, and cannot be rebuilt: {obstacle}; see docs/tiering.md#restore"
            )));
        }
        let manifest = newest.manifest;
        let objects = manifest.objects.iter();
        let lacking = objects.filter_map(|it| listing.check(&place, it).err());
        report
            .problems
            .extend(lacking.map(|it| format!("{name}: {it}")));
        let longer = known.filter(|it| it.end > manifest.end);
        report
            .problems
            .extend(longer.map(|it| lost(manifest.end, it.end)));
        if let Some(from) = newest.rebuilt_from {
            report.notes.push(format!(
                "{name}: no manifest lists the objects from offset {from} on, so one is rebuilt"
            ));
            let earlier = known.filter(|it| from == manifest.start && it.start < from);
            report
                .problems
                .extend(earlier.map(|it| lost(it.start, from)));
        }
        // Objects outlive the deletion of their records, so a rebuilt manifest may start too early.
        let known = known.filter(|_| newest.rebuilt_from.is_some());
        let start = known.map_or(manifest.start, |it| {
            it.start.min(manifest.end).max(manifest.start)
        });
        // Without the original manifest, it is unknown whether earlier objects expired or were lost.
        let from = newest.rebuilt_from.filter(|it| *it == manifest.start);
        let state = TierState {
            start,
            end: LogEnd {
                epoch: manifest.end_epoch,
                offset: manifest.end,
            },
            manifest: Some(manifest.stamp),
            bytes: manifest.bytes(),
            aged_from: manifest.aged_from(),
        };
        Ok(Some((state, from.unwrap_or(Offset::ZERO)..manifest.end)))
    }
}
