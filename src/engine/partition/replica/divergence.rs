//! Detects replicas from a divergent history of the cluster, which a restore can leave behind. Leader epochs cannot
//! reconcile such a log with the leader's. The replica gives up its role and is [rebuilt](crate::partition::repair),
//! and its files are kept.
//!
//! Only a follower outside the ISR compares its log. A node leaves all ISRs at every startup, so this covers anything
//! that was put on its disk, and adds no cost to elections.

use std::fmt;
use std::path::Path;

use ringmain_base::log::error;

use super::Partition;
use crate::partition::replication::LogSummary;
use crate::partition::samples::{BatchSample, COMPACTED_SAMPLES_MAX, SAMPLES_MAX, sampled_offsets};
use ringmain_base::{LeaderEpoch, Offset};
use ringmain_cluster::reports::LogEnd;
use ringmain_io::disk::Disk;
use ringmain_storage::log::unopened::last_headers;

/// The evidence that a log is not from the cluster's history.
#[derive(Debug, Clone, Copy)]
pub(super) enum Divergence {
    OtherRecords {
        epoch: LeaderEpoch,
        offset: Offset,
    },
    FutureEpoch {
        last: LeaderEpoch,
        current: LeaderEpoch,
    },
    CommittedRecords {
        from: Offset,
        until: Offset,
    },
    CompactedBeyondCut,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherRecords { epoch, offset } => write!(
                f,
                "the leader has other records at offset {offset} in leader epoch {epoch}"
            ),
            Self::FutureEpoch { last, current } => write!(
                f,
                "it has records of leader epoch {last}, and the metadata is at epoch {current}"
            ),
            Self::CommittedRecords { from, until } => write!(
                f,
                "the leader lacks its committed records from offset {from} to {until}"
            ),
            Self::CompactedBeyondCut => {
                f.write_str("it was compacted with records that `link reverse` has removed")
            }
        }
    }
}

impl<D: Disk> Partition<D> {
    /// Not persisted: the next startup detects the divergence again.
    pub fn is_diverged(&self) -> bool {
        self.replication.state.borrow().integrity.is_diverged
    }

    pub(super) fn mark_diverged(&self, cause: Divergence) {
        error!(dir = %self.log.dir().display(), %cause,
            "a replica is from another history of the cluster, as after a restore; it is offline until another replica leads, and is then set aside and copied again");
        self.replication.state.borrow_mut().integrity.is_diverged = true;
        self.resign();
    }

    /// Checks whether the log has an epoch beyond the partition's `current` epoch. Called before the replica gets its
    /// first role.
    pub(super) fn future_epoch(&self, current: LeaderEpoch) -> Option<Divergence> {
        let last = self.end().epoch;
        (last > current).then_some(Divergence::FutureEpoch { last, current })
    }

    /// Builds the leader's summary for a follower whose log ends at `end`.
    pub(super) async fn summarize(&self, end: LogEnd) -> LogSummary {
        let (start, log_end) = (self.log_start(), self.log_end());
        let common = self
            .replayed
            .borrow()
            .epochs
            .end_offset_for(end.epoch, log_end);
        let until = match common.end_offset {
            Offset::UNKNOWN => log_end,
            offset => offset,
        };
        let (mut samples, mut sampled_from) = (Vec::new(), until.min(end.offset));
        for offset in sampled_offsets(start, sampled_from, self.log.gaps_below() > start) {
            if offset < sampled_from {
                let sample = self.sample_at(offset).await;
                let sample = sample.filter(|it| it.base_offset < sampled_from);
                sampled_from = sample.map_or(offset, |it| it.base_offset.min(offset));
                samples.extend(sample);
            }
        }
        LogSummary {
            samples,
            producers_expired_below: self.replayed.borrow().producers.expired_below(),
        }
    }

    /// Compares this log with samples from another replica's log.
    pub(super) async fn compare(&self, samples: &[BatchSample]) -> Option<Divergence> {
        for theirs in samples.iter().take(COMPACTED_SAMPLES_MAX) {
            let offset = theirs.last_offset.min(self.log_end().plus(-1));
            let own = self.sample_at(offset).await;
            if own.is_some_and(|own| own.contradicts(theirs)) && !flaw!(NoBatchComparison) {
                let epoch = theirs.leader_epoch;
                return Some(Divergence::OtherRecords { epoch, offset });
            }
        }
        None
    }

    /// Whether the damaged copy in `dir` is from another history than this log. A restored folder that does not fit its
    /// core's checkpoint cannot be opened, so it was not compared before its rebuild.
    pub(crate) async fn is_contradicted_by(&self, disk: &D, dir: &Path) -> bool {
        let headers = last_headers(disk, dir, SAMPLES_MAX)
            .await
            .unwrap_or_default();
        let samples: Vec<_> = headers.iter().filter_map(BatchSample::of).collect();
        self.compare(&samples).await.is_some()
    }

    /// Returns `None` for a damaged batch. The CRC does not cover the batch's epoch, so the epoch is checked against
    /// the epoch history.
    async fn sample_at(&self, offset: Offset) -> Option<BatchSample> {
        let sample = BatchSample::of(&self.log.checked_header(offset).await?)?;
        (self.epoch_before(sample.last_offset.next()) == sample.leader_epoch).then_some(sample)
    }
}
