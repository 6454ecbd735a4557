//! The follower's side of replication: reports its position, and applies its leader's responses.

use bytes::Bytes;
use ringmain_base::log::{info, warn};

use super::Partition;
use super::copying::CopySource;
use super::divergence::Divergence;
use super::role_state::Role;
use crate::partition::StorageError;
use crate::partition::producers::read_snapshot;
use crate::partition::replication::{FetchOutcome, FetchResponse, Need, Position, Watermarks};
use crate::partition::tier::replica::Restart;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_cluster::reports::LogEnd;
use ringmain_io::disk::Disk;
use ringmain_protocol::batch::BatchHeader;

/// A follower's state within one leader epoch.
#[derive(Debug, Clone)]
pub(in crate::partition) struct Following {
    /// Whether the topic is internal. Coordinators rely on their records being fsynced, regardless of `flush.messages`.
    is_internal: bool,
    watermarks: Option<Watermarks>,
    /// The leader's high watermark, if the last fetch succeeded. Unlike `watermarks`, it stays set while the next
    /// batches are appended.
    pub matched_high_watermark: Option<Offset>,
    /// A pending higher log start, with the high watermark to reach first. A coordinator advances its log start only
    /// because later records replace the earlier ones.
    next_log_start: Option<Watermarks>,
    /// Updated even if no append succeeds, so that a full disk can free space.
    leader_log_start: Offset,
    copy_began_at: Option<Offset>,
    /// The leader's high watermark in the response that is being applied.
    leader_high_watermark: Offset,
    /// From the leader's summary.
    producers_expired_below: Offset,
    need: Need,
    /// Whether the follower [compares](super::divergence) its log with the leader's, initially and after each
    /// truncation.
    compares: bool,
    restart: Option<Restart>,
}

impl Following {
    pub fn new(topic: &str, is_in_sync: bool) -> Self {
        Self {
            is_internal: matches!(topic, "__consumer_offsets" | "__transaction_state"),
            watermarks: None,
            matched_high_watermark: None,
            next_log_start: None,
            leader_log_start: Offset::ZERO,
            copy_began_at: None,
            leader_high_watermark: Offset::ZERO,
            producers_expired_below: Offset::ZERO,
            need: if is_in_sync {
                Need::Batches
            } else {
                Need::Summary
            },
            compares: !is_in_sync,
            restart: None,
        }
    }

    /// Whether the last fetch succeeded, and no log start change is pending.
    pub fn is_idle(&self, log_start: Offset) -> bool {
        self.watermarks.is_some()
            && self.next_log_start.is_none()
            && self.leader_log_start <= log_start
    }

    /// Whether the leader has deleted the record at `offset`, which this follower may still have until its next tick.
    pub fn is_deleted_on_leader(&self, offset: Offset) -> bool {
        offset < self.leader_log_start
    }

    pub fn removable_below(&self) -> Offset {
        self.watermarks
            .map_or(Offset::ZERO, |it| it.removable_below)
    }
}

/// Why a fetch response was not applied. The follower fetches again after a backoff.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchError {
    /// The response or the metadata is outdated, which is normal around elections and moves.
    Stale,
    Failed(String),
}

fn failed(error: impl ToString) -> FetchError {
    FetchError::Failed(error.to_string())
}

impl<D: Disk> Partition<D> {
    /// The position to report to the leader. `None` if this replica is not a follower, or while its log is being
    /// changed.
    pub fn position(&self) -> Option<Position> {
        let replication = self.replication.state.borrow();
        let Role::Follower(following) = &replication.role else {
            return None;
        };
        if replication.integrity.is_suspended || self.log.is_broken() {
            return None;
        }
        let durable = if flaw!(ProgressBeforeFlush) {
            self.log_end()
        } else {
            self.state.borrow().durable()
        };
        (self.replication.edit_lock.free() > 0).then(|| Position {
            leader_epoch: self.leader_epoch(),
            end: self.end(),
            flushed: replication
                .flush
                .fsync_due_from
                .map_or(durable, |from| from.min(durable)),
            saved_log_start: replication.flush.saved_log_start,
            watermarks: following.watermarks,
            copy_began_at: following.copy_began_at,
            need: match following.need {
                Need::Batches if self.is_upload_urgent() => Need::Upload,
                need => need,
            },
        })
    }

    /// Whether this replica is the leader, or a follower with no pending [comparison](super::divergence) with the
    /// leader's log.
    pub(super) fn is_reconciled(&self) -> bool {
        match &self.replication.state.borrow().role {
            Role::Leader(_) => true,
            Role::Follower(following) => following.need != Need::Summary,
            Role::None => false,
        }
    }

    /// Applies the leader's response. Appended batches are not yet flushed when this resolves. Must not be cancelled.
    pub async fn apply_fetched(
        &self,
        response: FetchResponse,
        batches: Bytes,
        now: TimestampMs,
    ) -> Result<(), FetchError> {
        self.replication.changed.mark();
        let is_current = self
            .position()
            .is_some_and(|it| (it.leader_epoch, it.end) == (response.leader_epoch, response.end));
        let _lock = self
            .replication
            .edit_lock
            .try_acquire(1)
            .filter(|_| is_current)
            .ok_or(FetchError::Stale)?;
        // If a step below fails, the cleared watermarks make the leader respond to the next fetch immediately.
        self.with_following(|following| {
            following.watermarks = None;
            if following.need == Need::IntactBatches {
                following.need = Need::Batches;
            }
        });
        if !matches!(response.outcome, FetchOutcome::Matched { .. }) {
            self.with_following(|following| following.matched_high_watermark = None);
            self.notify_consumers();
        }
        let applied = self.apply_outcome(response.outcome, batches, now).await;
        self.with_following(|it| {
            it.matched_high_watermark = it.watermarks.map(|it| it.high_watermark);
            if it.matched_high_watermark.is_none() {
                self.notify_consumers();
            }
        });
        applied
    }

    async fn apply_outcome(
        &self,
        outcome: FetchOutcome,
        batches: Bytes,
        now: TimestampMs,
    ) -> Result<(), FetchError> {
        match outcome {
            FetchOutcome::Tiered {
                local_start,
                dropped_below,
            } => self.await_restart(local_start, dropped_below),
            FetchOutcome::Matched {
                source: Some(source),
                ..
            } if self.skips_uploaded() => self.await_restart(self.log_end(), source.dropped_below),
            FetchOutcome::Matched { watermarks, source } => {
                let mut has_deleted = false;
                let expired_below = self.with_following(|following| {
                    following.restart = None;
                    has_deleted = following.leader_log_start < watermarks.log_start;
                    following.leader_log_start = watermarks.log_start;
                    following.leader_high_watermark = watermarks.high_watermark;
                    following.producers_expired_below
                });
                // A consumer that waits below the leader's log start is now refused.
                if has_deleted {
                    self.notify_consumers();
                }
                if let Some(source) = source {
                    // To free a full disk, the follower must know that its uploaded records are committed.
                    if self.tier().is_some() && self.log.refuses_appends() {
                        self.follow_commit(watermarks.high_watermark);
                    }
                    self.append_fetched(batches, &source, now).await?;
                }
                self.expire_producers_below(expired_below.unwrap_or_default());
                self.fsync_if_due().await?;
                self.follow_commit(watermarks.high_watermark);
                self.with_following(|following| following.watermarks = Some(watermarks));
                Ok(())
            }
            FetchOutcome::Summary(summary) => {
                if let Some(cause) = self.compare(&summary.samples).await {
                    self.mark_diverged(cause);
                }
                self.with_following(|following| {
                    following.need = Need::Batches;
                    following.producers_expired_below = summary.producers_expired_below;
                });
                Ok(())
            }
            FetchOutcome::Diverged(common) => {
                self.truncate_diverged(common, now).await?;
                // Compare again, because all samples may have been above the truncation point.
                self.with_following(|following| {
                    if following.compares {
                        following.need = Need::Summary;
                    }
                });
                Ok(())
            }
            FetchOutcome::Reset {
                start,
                dropped_below,
            } => {
                self.start_over(start, &batches, now).await?;
                self.with_following(|following| following.copy_began_at = Some(dropped_below));
                Ok(())
            }
            FetchOutcome::Stale => Err(FetchError::Stale),
            FetchOutcome::Failed(reason) => Err(failed(format!("on the leader: {reason}"))),
        }
    }

    fn follow_commit(&self, high_watermark: Offset) {
        let moved = self.state.borrow_mut().leader_committed(high_watermark);
        self.replication.committed(moved);
    }

    /// Hands the reset over to the tiering task, which may wait for the object store.
    fn await_restart(&self, local_start: Offset, dropped_below: Offset) -> Result<(), FetchError> {
        if self.tier().is_some() && !self.is_tiered() {
            return Err(failed(StorageError::NoObjectStore));
        }
        let restart = Restart {
            log_end: self.end(),
            local_start,
            dropped_below,
        };
        self.with_following(|it| it.restart = Some(restart));
        // The tiering task subscribes like a consumer.
        self.notify_consumers();
        Err(FetchError::Stale)
    }

    pub(in crate::partition) fn restart(&self) -> Option<Restart> {
        let restart = self.with_following(|it| it.restart)??;
        let is_suspended = self.replication.state.borrow().integrity.is_suspended;
        (restart.log_end == self.end() && !is_suspended).then_some(restart)
    }

    pub(in crate::partition) fn restarted(&self, restart: Restart) {
        self.with_following(|it| {
            (it.restart, it.next_log_start) = (None, None);
            it.copy_began_at = Some(restart.dropped_below);
        });
    }

    /// Moves a follower's log start up to its leader's when that is safe. Returns the log start if it has yet to be
    /// saved: write a checkpoint, then call [`Partition::log_start_saved`].
    pub(crate) fn follow_log_start(&self) -> Option<Offset> {
        let saved = self.position()?.saved_log_start;
        let due = self.with_following(|following| {
            if !following.is_internal {
                return Some(following.leader_log_start.min(self.high_watermark()));
            }
            let higher = following
                .watermarks
                .filter(|it| it.log_start > self.log_start());
            following.next_log_start = following.next_log_start.or(higher);
            following
                .next_log_start
                .take_if(|it| it.high_watermark <= self.high_watermark())
                .map(|it| it.log_start)
        });
        if let Some(start) = due.flatten().filter(|start| *start > self.log_start()) {
            self.delete_records(Some(start)).ok()?;
        }
        Some(self.log_start()).filter(|start| *start > saved)
    }

    pub(crate) fn log_start_saved(&self, start: Offset) {
        self.replication.state.borrow_mut().flush.saved_log_start = start.min(self.log_start());
        self.replication.wake_watchers();
    }

    /// Batches below this offset were committed without this follower, possibly long ago.
    pub(super) fn committed_before_copy(&self) -> Offset {
        self.with_following(|it| it.leader_high_watermark)
            .unwrap_or_default()
    }

    fn with_following<T>(&self, change: impl FnOnce(&mut Following) -> T) -> Option<T> {
        match &mut self.replication.state.borrow_mut().role {
            Role::Follower(following) => Some(change(following)),
            Role::Leader(_) | Role::None => None,
        }
    }

    async fn append_fetched(
        &self,
        batches: Bytes,
        source: &CopySource,
        now: TimestampMs,
    ) -> Result<(), FetchError> {
        let from = self.log_end();
        if from == Offset::ZERO {
            self.with_following(|following| following.copy_began_at = Some(source.dropped_below));
        }
        let is_relaxed = self.config.borrow().flush_messages > 1;
        if is_relaxed
            && (self.with_following(|it| it.is_internal) == Some(true) || has_marker(&batches))
        {
            self.replication
                .state
                .borrow_mut()
                .flush
                .fsync_due_from
                .get_or_insert(from);
        }
        self.count_cost(batches.len() as u64);
        self.append_copied(batches, source, self.leader_epoch(), now)
            .await
            .inspect_err(|_| {
                if !self.log.refuses_appends() {
                    self.with_following(|it| it.need = Need::IntactBatches);
                }
            })
            .map_err(failed)
    }

    async fn fsync_if_due(&self) -> Result<(), FetchError> {
        if self
            .replication
            .state
            .borrow()
            .flush
            .fsync_due_from
            .is_none()
        {
            return Ok(());
        }
        if self.config.borrow().flush_messages > 1 {
            self.log
                .flush_through(self.log_end())
                .await
                .map_err(failed)?;
        }
        self.replication.state.borrow_mut().flush.fsync_due_from = None;
        Ok(())
    }

    /// One round of KIP-101 truncation. If this log lacks the leader's epoch, the next fetch diverges again, at a lower
    /// offset.
    async fn truncate_diverged(&self, common: LogEnd, now: TimestampMs) -> Result<(), FetchError> {
        let log_end = self.log_end();
        let own = self
            .replayed
            .borrow()
            .epochs
            .end_offset_for(common.epoch, log_end);
        if self.may_have_compacted_beyond_missed_cut() {
            self.mark_diverged(Divergence::CompactedBeyondCut);
            return Ok(());
        }
        let cut = common.offset.min(own.end_offset);
        let (from, until) = (cut.max(self.log_start()), self.high_watermark());
        let may_lose_committed = self.replication.state.borrow().integrity.may_lose_committed;
        if cut >= Offset::ZERO && from < until && !may_lose_committed {
            self.mark_diverged(Divergence::CommittedRecords { from, until });
            return Ok(());
        }
        if !(self.log_start()..log_end).contains(&cut) {
            // Nothing that this log still has is known to match.
            return self
                .start_over(
                    LogEnd {
                        epoch: LeaderEpoch::UNKNOWN,
                        offset: Offset::ZERO,
                    },
                    &[],
                    now,
                )
                .await;
        }
        let (dir, high_watermark) = (self.log.dir().display(), self.high_watermark());
        if cut < high_watermark {
            warn!(%dir, from = %log_end, to = %cut, %high_watermark, "truncating committed records that the new leader does not have");
        } else {
            info!(%dir, from = %log_end, to = %cut, "truncating to the leader's log");
        }
        self.truncate_to(cut, now).await.map_err(failed)
    }

    /// `producers` is the leader's snapshot at `start`, or empty.
    async fn start_over(
        &self,
        start: LogEnd,
        producers: &[u8],
        now: TimestampMs,
    ) -> Result<(), FetchError> {
        if start.offset < Offset::ZERO || start.epoch > self.leader_epoch() {
            return Err(failed("the leader sent an impossible log start"));
        }
        let producers = (!producers.is_empty()).then(|| producers.to_vec());
        if let Some(snapshot) = &producers {
            read_snapshot(snapshot).map_err(failed)?;
        }
        info!(dir = %self.log.dir().display(), log_end = %self.log_end(), start = %start.offset, "the log cannot be continued from the leader's; copying that from its start");
        self.state.borrow_mut().leader_committed(Offset::ZERO);
        self.with_following(|following| following.next_log_start = None);
        self.reset_with(start, None, producers, now)
            .await
            .map_err(failed)?;
        self.log_start_saved(start.offset);
        Ok(())
    }
}

fn has_marker(mut batches: &[u8]) -> bool {
    while let Ok(header) = BatchHeader::parse_whole(batches) {
        if header.attributes.is_control() {
            return true;
        }
        batches = batches.get(header.total_bytes..).unwrap_or_default();
    }
    false
}
