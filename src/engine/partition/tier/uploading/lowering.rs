//! Prepares the tier of a fenced partition for its cut. The controller commits the result together with the cut, and
//! the sweep then deletes the objects beyond it.

use super::leader_epochs;
use crate::partition::Partition;
use crate::partition::tier::{TierHost, Tiering};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_cluster::image::tiers::TierState;
use ringmain_cluster::links::reversal::LoweredTier;
use ringmain_cluster::reports::LogEnd;
use ringmain_io::disk::Disk;
use ringmain_tier::manifest::Manifest;
use ringmain_tier::store::Store;

impl<D: Disk> Partition<D> {
    /// Returns the tier without the objects that reach beyond `offset`, or `None` if it ends there or earlier. If no
    /// object is left, the tier begins again at 0. With `stores`, the new manifest is uploaded.
    pub(crate) async fn lowered_tier<H: TierHost>(
        &self,
        tiering: Option<&Tiering<H>>,
        offset: Offset,
        stores: bool,
    ) -> Result<Option<LoweredTier>, String> {
        let Some(tier) = self.tier().filter(|it| it.end.offset > offset) else {
            return Ok(None);
        };
        let step = tiering.and_then(|it| self.step(it));
        let step = step.ok_or("its leader has no object store")?;
        let store = step.host.store();
        let previous = self.load_manifest(store, &step.place, tier).await?;
        let mut objects =
            (previous.as_ref()).map_or_else(Vec::new, |it| it.objects_from(tier.start).to_vec());
        objects.retain(|it| it.end <= offset);
        let (start, end, end_epoch) = match objects.last() {
            Some(last) => (tier.start, last.end, last.end_epoch),
            None => (Offset::ZERO, Offset::ZERO, LeaderEpoch::UNKNOWN),
        };
        let mut epochs = previous.as_deref().map(leader_epochs).unwrap_or_default();
        epochs.truncate_from_end(end);
        let manifest = Manifest {
            stamp: step.stamp()?,
            start,
            end,
            end_epoch,
            objects,
            epochs: epochs.entries().to_vec(),
        };
        if stores {
            if !self.link_state().is_frozen() {
                return Err("it is not fenced".to_owned());
            }
            step.request_upload()?;
            let key = step.place.manifest_key(manifest.stamp);
            store.put(key, manifest.encode()).await?;
        }
        Ok(Some(LoweredTier {
            previous: tier.manifest,
            state: TierState {
                start,
                end: LogEnd {
                    epoch: end_epoch,
                    offset: end,
                },
                manifest: Some(manifest.stamp),
                bytes: manifest.bytes(),
                aged_from: manifest.aged_from(),
            },
        }))
    }
}
