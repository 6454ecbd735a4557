//! A replica of a topic that `link reverse` turns into a mirror. It is frozen behind the fence, and then truncates its
//! log at the cut that the metadata names.
//!
//! **Invariant:** no replica takes a role in the mirror's era while its log has earlier records beyond the cut.

use std::io;

use ringmain_base::log::info;

use super::Partition;
use super::divergence::Divergence;
use super::role_state::RoleState;
use crate::partition::PartitionError;
use crate::partition::mirror::reversal::LogFacts;
use ringmain_base::{LeaderEpoch, Offset, PartitionKey, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::links::Phase;
use ringmain_cluster::links::reversal::{Cut, era_of};
use ringmain_io::disk::Disk;

/// What the metadata says about the replica's cluster link.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::partition) struct LinkState {
    /// `None` unless the topic is fenced or a mirror.
    pub(super) phase: Option<Phase>,
    kept_below: Offset,
    /// The cut that the log still needs.
    cut: Option<Cut>,
}

impl LinkState {
    pub fn follow(&mut self, image: &MetadataImage, key: PartitionKey) {
        let mirror = image.links().unpromoted(key.topic_id);
        self.phase = mirror.map(|it| it.phase);
        self.kept_below = mirror.map_or(Offset::ZERO, |it| it.kept_below(key.partition));
    }

    pub fn is_unpromoted(&self) -> bool {
        self.phase.is_some()
    }

    /// Whether a mirror accepts no more batches from its source.
    pub fn is_sealed(&self) -> bool {
        !matches!(self.phase, Some(Phase::Copying | Phase::Draining { .. }))
    }

    /// Whether the log must stay as it is, apart from transaction markers.
    pub fn is_frozen(&self) -> bool {
        self.phase == Some(Phase::Fenced) || self.cut.is_some()
    }
}

impl<D: Disk> Partition<D> {
    pub(in crate::partition) fn link_state(&self) -> LinkState {
        self.replication.state.borrow().link
    }

    /// The offset from which retention deletes nothing, if there is one. A mirror's log start follows its source's.
    pub(in crate::partition) fn retention_limit(&self) -> Option<Offset> {
        let link = self.link_state();
        match link.is_frozen() {
            true => Some(Offset::ZERO),
            false => self.is_mirror().then_some(link.kept_below),
        }
    }

    pub(super) fn retention_end(&self) -> Offset {
        let end = self.high_watermark();
        self.retention_limit().map_or(end, |it| it.min(end))
    }

    /// Returns whether the log must be [cut](Self::cut) before the replica takes its role in `image`.
    pub(super) fn prepare_cut(&self, state: &mut RoleState, image: &MetadataImage) -> bool {
        let key = self.key();
        let cutover = (image.links().mirror(key.topic_id)).and_then(|it| it.cutover());
        state.link.cut = None;
        let Some(cutover) = cutover.filter(|it| self.leader_epoch() < it.epoch) else {
            return false;
        };
        if let Some(tiered) = &mut state.tiered {
            (tiered.manifest, tiered.source_start) = (None, Offset::ZERO);
        }
        let end = self.end();
        let is_uncut = |cut: &Cut| match end.epoch {
            // An empty log may have lost its epochs.
            LeaderEpoch::UNKNOWN => end.offset == cut.former_end,
            epoch => epoch < cutover.epoch,
        };
        let cut = cutover.cuts.get(&key.partition).copied();
        state.link.cut = cut.filter(|it| end.offset > it.end && is_uncut(it));
        state.link.cut.is_some()
    }

    /// Returns true if the caller must now call [`Self::cut`] until it succeeds.
    pub(crate) fn claim_cut(&self) -> bool {
        self.link_state().cut.is_some()
            && !(self.is_diverged() || self.log.is_broken() || self.replication.has_moved.get())
            && !self.replication.is_cutting.replace(true)
    }

    /// Truncates the log durably. The caller must then apply the image again. Must not be cancelled.
    pub(crate) async fn cut(&self, now: TimestampMs) -> io::Result<()> {
        let _lock = self.lock_edits().await;
        let is_here = !self.replication.has_moved.get() && !self.log.is_broken();
        if let Some(cut) = self.link_state().cut.filter(|_| is_here) {
            info!(dir = %self.log.dir().display(), from = %self.log_end(), to = %cut.end, "truncating to the records that the link's source shares");
            if cut.end <= self.log_start() || cut.end < cut.shared_end {
                // A tiered replica goes on at the tier end, with the producers that the object store has for it. Those have
                // no open transactions. A follower must not know of one that its leader would never abort.
                let start = self.tier().map_or(cut.end, |_| Offset::ZERO);
                self.state.borrow_mut().leader_committed(Offset::ZERO);
                self.reset_to(start, LeaderEpoch::UNKNOWN, now).await?;
                self.log_start_saved(start);
            } else if self.log.gaps_below() > cut.stable_end && !self.is_sole_replica() {
                self.mark_diverged(Divergence::CompactedBeyondCut);
            } else {
                self.truncate_to(cut.end, now).await?;
            }
            (self.replication.state.borrow_mut().link.cut).take_if(|_| self.log_end() <= cut.end);
        }
        self.replication.is_cutting.set(false);
        Ok(())
    }

    /// The metadata has only the last cut. A replica that was down through two reversals learns of the first one when
    /// it diverges from its leader, and a truncation would not bring back what its compaction has dropped.
    pub(super) fn may_have_compacted_beyond_missed_cut(&self) -> bool {
        era_of(self.leader_epoch()) - era_of(self.end().epoch) > 2
            && self.log.gaps_below() > self.log_start()
            && !flaw!(MissedCutIgnored)
    }

    /// Describes a leader's log for a reversal.
    pub(crate) fn log_facts(&self) -> Result<LogFacts, PartitionError> {
        self.check_writable()?;
        let end = (self.confirmed_high_watermark()).ok_or(PartitionError::NotLeader)?;
        let (leader_epoch, replayed) = (self.leader_epoch(), self.replayed.borrow());
        let mut epochs = replayed.epochs.entries().iter();
        let own = epochs.find(|it| era_of(it.0) == era_of(leader_epoch));
        let has_open_transaction = self.state.borrow().last_stable_offset() < end;
        Ok(LogFacts {
            leader_epoch,
            start: self.earliest_offset(),
            end,
            era_start: own.map_or(end, |it| it.1),
            compacted_below: self.log.gaps_below(),
            dropped_below: self.log.dropped_below(),
            has_open_transaction,
            is_fenced: self.link_state().is_frozen(),
            is_settled: self.link_state().is_frozen()
                && end == self.log_end()
                && !has_open_transaction
                && !self.log.is_compacting(),
        })
    }

    /// The first offset of the transactions that span `offset` and are not committed, from the local log.
    pub(crate) fn uncommitted_from(&self, offset: Offset) -> Option<Offset> {
        let replayed = self.replayed.borrow();
        let transactions = replayed.producers.transactions();
        let aborted = transactions.aborted_within(offset, offset.next());
        let firsts = aborted.iter().map(|it| it.first_offset);
        (firsts.chain(transactions.open()).min()).filter(|it| *it < offset)
    }
}
