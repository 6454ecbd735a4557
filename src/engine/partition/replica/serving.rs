//! The leader's side of replication: checks its followers' positions, records their progress and serves their fetches.

use std::task::Waker;
use std::time::Duration;

use super::role_state::Role;
use super::{Partition, SharedFile};
use crate::partition::replication::{
    FetchOutcome, FetchResponse, Need, Position, ReplicaId, Watermarks,
};
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::links::reversal::is_copied_in;
use ringmain_cluster::reports::LogEnd;
use ringmain_io::disk::{Disk, Extent};

/// A response with its batches.
pub(crate) type Served<D> = (FetchResponse, Vec<Extent<SharedFile<D>>>);

/// A follower's message, with the leader's image and time at its arrival.
#[derive(Clone, Copy)]
pub struct FollowerMessage<'a> {
    pub from: ReplicaId,
    pub position: &'a Position,
    pub image: &'a MetadataImage,
    pub now: Duration,
}

impl<D: Disk> Partition<D> {
    /// Records a follower's flushed offset.
    ///
    /// # Errors
    /// The outcome that a fetch at this position would get instead of records. The progress is then ignored.
    pub fn record_progress(&self, message: FollowerMessage<'_>) -> Result<(), FetchOutcome> {
        self.check_position(message)?;
        let FollowerMessage {
            from,
            position,
            now,
            ..
        } = message;
        let flushed = match &mut self.replication.state.borrow_mut().role {
            Role::Leader(leadership) => leadership.progressed(from, position, self.log_end(), now),
            Role::Follower(_) | Role::None => None,
        };
        let flushed = flushed.ok_or(FetchOutcome::Stale)?;
        self.replication.changed.mark();
        let moved = self
            .state
            .borrow_mut()
            .follower_progressed(from.node, flushed);
        self.replication.committed(moved);
        self.replication
            .waiters
            .wake_through(position.saved_log_start.0);
        if position.need == Need::Upload {
            self.request_upload_below(position.end.offset);
        }
        Ok(())
    }

    /// Serves a follower's fetch. If there is nothing new, returns `None` and wakes `watcher` when the fetch should be
    /// retried.
    pub async fn serve_fetch(
        &self,
        message: FollowerMessage<'_>,
        bytes_max: usize,
        watcher: &Waker,
    ) -> Option<Served<D>> {
        let position = message.position;
        let without_batches = |outcome: FetchOutcome| {
            let producers = match &outcome {
                FetchOutcome::Reset { start, .. } => self.producers_at(*start),
                _ => None,
            };
            let producers = producers.map(|it| Extent::Memory(it.into()));
            Some((position.respond(outcome), Vec::from_iter(producers)))
        };
        if position.need == Need::Summary && self.is_current_follower(message) {
            let summary = self.summarize(position.end).await;
            return without_batches(match self.is_current_follower(message) {
                true => FetchOutcome::Summary(summary),
                false => FetchOutcome::Stale,
            });
        }
        if let Err(outcome) = self.record_progress(message) {
            return without_batches(outcome);
        }
        if position.end.offset == self.log_end() {
            let watermarks = self.watermarks();
            if position.watermarks.is_some_and(|known| {
                known == watermarks || self.can_wait_for_tick(known, watermarks)
            }) {
                self.watch(watcher);
                return None;
            }
            return without_batches(FetchOutcome::Matched {
                watermarks,
                source: None,
            });
        }
        if position.need == Need::IntactBatches {
            self.log.suspect(position.end.offset);
        }
        let read = self.read_for_follower(position.end.offset, bytes_max).await;
        // An election, retention or compaction may have run during the read.
        if let Err(outcome) = self.check_position(message) {
            return without_batches(outcome);
        }
        match read {
            Ok(None) => {
                self.watch(watcher);
                None
            }
            Ok(Some((extents, source))) => {
                self.count_cost(extents.iter().map(Extent::len).sum());
                Some((
                    position.respond(FetchOutcome::Matched {
                        watermarks: self.watermarks(),
                        source: Some(source),
                    }),
                    extents,
                ))
            }
            Err(error) => without_batches(FetchOutcome::Failed(error.to_string())),
        }
    }

    /// Returns the producer snapshot for a follower whose log begins at `start`, or `None` if it would be empty. Without
    /// it, the follower would not recognize the retry of a deleted batch once it leads.
    fn producers_at(&self, start: LogEnd) -> Option<Vec<u8>> {
        let replayed = self.replayed.borrow();
        // The sequence numbers of another cluster's producers must not be remembered.
        if is_copied_in(start.epoch, replayed.was_mirror) {
            return None;
        }
        let producers = replayed.producers.remembered_below(start.offset);
        (!producers.is_empty()).then(|| producers.encode_snapshot())
    }

    /// Returns how many offsets each follower's flushed offset is behind the LEO; empty unless this replica leads. For
    /// a follower whose position this process has never known, only the records of this epoch count.
    pub fn follower_lags(&self) -> Vec<(NodeId, u64)> {
        let (replication, state) = (self.replication.state.borrow(), self.state.borrow());
        let Role::Leader(leadership) = &replication.role else {
            return Vec::new();
        };
        let lag = |(node, reported): (NodeId, Option<Offset>)| {
            let flushed = reported
                .or_else(|| replication.last_known_ends.get(node))
                .unwrap_or(state.epoch_start())
                .clamp(state.log_start(), state.log_end());
            (node, state.log_end().0.abs_diff(flushed.0))
        };
        leadership.reported().map(lag).collect()
    }

    /// Whether the follower lacks only the high watermark changes since the last tick. The next batch or tick carries
    /// them, which saves a busy partition one round trip per commit.
    fn can_wait_for_tick(&self, known: Watermarks, current: Watermarks) -> bool {
        let announced = self.replication.state.borrow().announced;
        !self.replication.announces_commits.get()
            && known.log_start == current.log_start
            && announced.is_some_and(|it| {
                (it.high_watermark..current.high_watermark).contains(&known.high_watermark)
            })
    }

    pub(super) fn watermarks(&self) -> Watermarks {
        Watermarks {
            high_watermark: self.high_watermark(),
            log_start: self.earliest_offset(),
            removable_below: self.removable_below(),
        }
    }

    fn is_current_follower(&self, message: FollowerMessage<'_>) -> bool {
        let FollowerMessage {
            from,
            position,
            image,
            ..
        } = message;
        let is_follower = matches!(&self.replication.state.borrow().role, Role::Leader(leadership) if leadership.has_follower(from.node));
        let is_registered = image
            .registration(from.node)
            .is_some_and(|it| it.epoch == from.broker_epoch);
        is_follower && is_registered && position.leader_epoch == self.leader_epoch()
    }

    /// Whether an empty follower starts at the local log start, with an epoch from the object store that this log lost
    /// along with its epoch file. Another reset would only lead to the same position.
    fn continues_tier(&self, position: &Position) -> bool {
        let (start, end) = (self.log_start(), position.end);
        (position.saved_log_start, end.offset) == (start, start)
            && self.earliest_offset() < start
            && self.epoch_before(start) == LeaderEpoch::UNKNOWN
            && Some(end.epoch) <= self.replayed.borrow().epochs.epoch_at(start)
    }

    /// Checks that the follower's log is a prefix of this log, and can be continued from it.
    fn check_position(&self, message: FollowerMessage<'_>) -> Result<(), FetchOutcome> {
        let position = message.position;
        if !self.is_current_follower(message) || position.need == Need::Summary {
            return Err(FetchOutcome::Stale);
        }
        let (end, dropped_below) = (position.end, self.dropped_below());
        let reset = || match self.log_start() {
            local_start if self.earliest_offset() < local_start => FetchOutcome::Tiered {
                local_start,
                dropped_below,
            },
            start => FetchOutcome::Reset {
                start: self.end_at(start),
                dropped_below,
            },
        };
        if end.offset < self.log_start() {
            return Err(reset());
        }
        if end.offset > self.log_end()
            || (self.end_at(end.offset) != end
                && !self.continues_tier(position)
                && !flaw!(NoDivergenceCheck))
        {
            if end.offset == self.log_start() {
                return Err(reset());
            }
            // An empty follower cannot rebuild a damaged epoch file. The reset gives it the epoch, and keeps its
            // offset.
            let is_empty = position.saved_log_start == end.offset;
            if is_empty && end.epoch == LeaderEpoch::UNKNOWN && end.offset <= self.log_end() {
                return Err(FetchOutcome::Reset {
                    start: self.end_at(end.offset),
                    dropped_below,
                });
            }
            let common = self
                .replayed
                .borrow()
                .epochs
                .end_offset_for(end.epoch, self.log_end());
            // Epochs rebuilt from a compacted log lack those of its gaps, so no truncation offset can be found.
            if common.epoch == end.epoch && end.offset <= common.end_offset {
                return Err(reset());
            }
            return Err(FetchOutcome::Diverged(LogEnd {
                epoch: common.epoch,
                offset: common.end_offset,
            }));
        }
        // The follower may have a record whose tombstone or marker it would never receive.
        let misses_deletions = Offset::ZERO < end.offset
            && end.offset < dropped_below
            && position.copy_began_at != Some(dropped_below);
        if misses_deletions && !flaw!(NoResetBelowDropped) {
            Err(reset())
        } else {
            Ok(())
        }
    }
}
