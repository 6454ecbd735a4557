//! Compares the epoch of a consumer's last record with this log (KIP-595). Followers have their own check, in `serving`.

use super::{Partition, PartitionRead, ReadInfo, SharedFile};
use crate::partition::state::Isolation;
use crate::partition::tier::{TierHost, Tiering};
use crate::partition::{EpochEnd, PartitionError};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_io::disk::Disk;

/// The role in which a replica serves a read.
#[derive(Clone, Copy)]
pub(crate) enum ServedAs {
    Leader,
    Follower { is_debugging: bool },
}

impl<D: Disk> Partition<D> {
    /// Returns an empty read if this log diverges from the consumer's `last_fetched` epoch before `offset`, or if the
    /// manifest needed for the check is being loaded. Returns `None` if the read can proceed.
    ///
    /// # Errors
    /// The errors of a read in the replica's role. `OffsetOutOfRange` for an epoch above the log's latest, or an offset
    /// below the log start.
    pub(crate) fn find_divergence<H: TierHost>(
        &self,
        tiering: Option<&Tiering<H>>,
        served_as: ServedAs,
        current: LeaderEpoch,
        last_fetched: LeaderEpoch,
        offset: Offset,
    ) -> Result<Option<PartitionRead<SharedFile<D>>>, PartitionError> {
        match served_as {
            ServedAs::Leader => self.check_epoch_lookup(current, last_fetched)?,
            ServedAs::Follower { is_debugging } => {
                let committed = self.check_serving(current, is_debugging)?;
                // The follower merely lags, which the read itself reports.
                if self.log_end() < offset && offset <= committed {
                    return Ok(None);
                }
            }
        }
        let log_start = self.earliest_offset();
        let is_loading = offset >= log_start && self.is_loading_end_of(tiering, last_fetched)?;
        let common = (self.visible_epochs()).end_offset_for(last_fetched, self.log_end());
        let state = self.state.borrow();
        let info = ReadInfo {
            high_watermark: state.high_watermark(),
            last_stable_offset: state.last_stable_offset(),
            log_start_offset: log_start,
        };
        if is_loading {
            return Ok(Some(PartitionRead {
                is_loading,
                ..PartitionRead::empty(info, Isolation::HighWatermark, true)
            }));
        }
        if common == EpochEnd::UNKNOWN || offset < log_start {
            return Err(PartitionError::OffsetOutOfRange {
                requested: offset,
                log_start,
                end: state.log_end(),
            });
        }
        if common.epoch == last_fetched && offset <= common.end_offset {
            return Ok(None);
        }
        Ok(Some(PartitionRead {
            diverging_epoch: Some(Box::new(common)),
            // As in Kafka, there is no list of aborted transactions at any isolation level.
            ..PartitionRead::empty(info, Isolation::HighWatermark, false)
        }))
    }
}
