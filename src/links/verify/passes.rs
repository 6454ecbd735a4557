//! The order in which a comparison reads the two sides of one partition.
//!
//! ```text
//!   source's start      from                         until        each side's end
//!         [=== Deleted ===][====== First, Again ======][=== Later ===]
//! ```
//! `Later` and `Again` are for compacted topics in which one side lacks records.

use std::ops::Range;

use bytes::Bytes;

use crate::api::Verified;
use ringmain_base::{Offset, TimestampMs};
use ringmain_client::fetch_response::whole_batches;
use ringmain_engine::partition::mirror::comparison::{Tally, compare};
use ringmain_engine::partition::mirror::losses::{AfterPass, LossSearch, Side, check_deleted};
use ringmain_engine::partition::mirror::replica::LINK_COORDINATOR_EPOCH;
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::BatchView;

/// Both sides as they are now.
pub(super) trait Logs {
    fn start(&mut self, side: Side) -> Result<i64, String>;
    fn high_watermark(&mut self, side: Side) -> Result<i64, String>;
    fn read(&mut self, side: Side, from: i64) -> Result<Read, Failure>;
    /// If not, this side's new records are its own.
    fn is_copying(&self) -> bool;
    fn removals(&mut self) -> Result<Removals, String>;
}

pub(super) enum Read {
    Batches(Bytes),
    /// The source throttles, or the log start has overtaken the comparison.
    RetryAt(i64),
}

#[derive(Debug)]
pub(super) enum Failure {
    Difference(String),
    /// Does not mean that the data differs.
    Error(String),
}

impl From<String> for Failure {
    fn from(error: String) -> Self {
        Self::Error(error)
    }
}

/// What this side may have removed, or has lost.
pub(super) struct Removals {
    /// The offset after the last tombstone or marker that has expired.
    pub dropped_below: Offset,
    /// The offsets of missing segments.
    pub gaps: Vec<Range<Offset>>,
    /// Retention explains the deletion of older records. `None` if it explains any deletion.
    pub expired_before: Option<TimestampMs>,
}

pub(super) struct Passes {
    stage: Stage,
    /// `None` unless the topic is compacted.
    search: Option<LossSearch>,
    /// Where the shared offsets of this pass end.
    shared_end: i64,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    /// Continues at [`Verified::next`].
    First,
    Again {
        next: i64,
    },
    /// A record that compaction has removed was replaced below the high watermark. So `goal` is that, as read after the
    /// last read that lacked a record.
    Later {
        side: Side,
        next: i64,
        goal: Option<i64>,
    },
    Deleted {
        next: i64,
        end: i64,
        expired_before: TimestampMs,
    },
    Done,
}

impl Passes {
    pub fn new(search: Option<LossSearch>) -> Self {
        Self {
            stage: Stage::First,
            search,
            shared_end: 0,
        }
    }

    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    /// Reads each side at most once.
    pub fn advance(&mut self, logs: &mut dyn Logs, verified: &mut Verified) -> Result<(), Failure> {
        self.stage = match self.stage {
            Stage::First => self.compare_first(logs, verified)?,
            Stage::Again { next } if next >= self.shared_end => self.later(Side::Ours),
            Stage::Again { next } => self.compare_again(logs, next)?,
            Stage::Later { side, next, goal } => match self.read_later(logs, side, next, goal)? {
                Some(stage) => stage,
                None if side == Side::Ours => self.later(Side::Theirs),
                None => self.end_pass(logs, verified)?,
            },
            Stage::Deleted {
                next,
                end,
                expired_before,
            } => {
                let next = match logs.read(Side::Theirs, next)? {
                    Read::RetryAt(next) => next,
                    Read::Batches(it) if it.is_empty() => end,
                    Read::Batches(it) => {
                        let checked = check_deleted(&it, Offset(next)..Offset(end), expired_before);
                        require_progress(Side::Theirs, next, checked.map_err(Failure::Difference)?)?
                    }
                };
                match next < end {
                    true => Stage::Deleted {
                        next,
                        end,
                        expired_before,
                    },
                    false => Stage::Done,
                }
            }
            Stage::Done => Stage::Done,
        };
        Ok(())
    }

    fn compare_first(
        &mut self,
        logs: &mut dyn Logs,
        verified: &mut Verified,
    ) -> Result<Stage, Failure> {
        let from = verified.next.unwrap_or_default();
        if from >= verified.until {
            self.shared_end = verified.until;
            return Ok(self.later(Side::Ours));
        }
        let [ours, theirs] = match read_both(logs, from)? {
            Ok(reads) => reads,
            Err(next) => {
                verified.next = Some(next);
                return Ok(Stage::First);
            }
        };
        // Exclude a failover's abort markers, unless the source was itself failed over and has them too. Ours are then
        // copies.
        if !logs.is_copying()
            && without_final_aborts(theirs.clone(), verified.until) == verified.until
        {
            verified.until = without_final_aborts(ours.clone(), verified.until);
        }
        let (until, search) = (verified.until, self.search.as_mut());
        let range = (Offset(from), Offset(until));
        let next = compare((&ours, &theirs), range, search, &mut verified.tally);
        let next = next.map_err(Failure::Difference)?.0;
        if next <= from && next < until {
            return Err(Failure::Difference(format!(
                "the source has nothing at offset {from}, and this copy goes on to {until}"
            )));
        }
        verified.next = Some(next);
        Ok(Stage::First)
    }

    fn compare_again(&mut self, logs: &mut dyn Logs, from: i64) -> Result<Stage, Failure> {
        let [ours, theirs] = match read_both(logs, from)? {
            Ok(reads) => reads,
            Err(next) => return Ok(Stage::Again { next }),
        };
        let (range, search) = (
            (Offset(from), Offset(self.shared_end)),
            self.search.as_mut(),
        );
        let next = compare((&ours, &theirs), range, search, &mut Tally::default());
        let next = next.map_err(Failure::Difference)?;
        let next = require_progress(Side::Theirs, from, next)?;
        Ok(Stage::Again { next })
    }

    fn later(&self, side: Side) -> Stage {
        Stage::Later {
            side,
            next: self.shared_end,
            goal: None,
        }
    }

    /// Returns `None` when the side has nothing more to tell.
    fn read_later(
        &mut self,
        logs: &mut dyn Logs,
        side: Side,
        from: i64,
        goal: Option<i64>,
    ) -> Result<Option<Stage>, Failure> {
        let Some(search) = self.search.as_mut().filter(|it| it.needs_later(side)) else {
            return Ok(None);
        };
        let goal = goal.map_or_else(|| logs.high_watermark(side), Ok)?;
        if from >= goal {
            return Ok(None);
        }
        let (next, has_holes) = match logs.read(side, from)? {
            Read::RetryAt(next) => (next, false),
            Read::Batches(read) => {
                let noted = search.note_later(side, &read, Offset(from));
                let (next, has_holes) = noted.map_err(Failure::Difference)?;
                (require_progress(side, from, next)?, has_holes)
            }
        };
        let goal = Some(goal).filter(|_| !has_holes);
        Ok(Some(Stage::Later { side, next, goal }))
    }

    fn end_pass(&mut self, logs: &mut dyn Logs, verified: &mut Verified) -> Result<Stage, Failure> {
        // Ours first, because it follows the source's.
        let (our_start, their_start) = (logs.start(Side::Ours)?, logs.start(Side::Theirs)?);
        let (start, removals) = (our_start.max(their_start), logs.removals()?);
        if let Some(search) = &mut self.search {
            let has_dropped_own = !logs.is_copying() && removals.dropped_below.0 > verified.until;
            let may_be_deleted =
                |offset| has_dropped_own && !removals.gaps.iter().any(|it| it.contains(&offset));
            let after = search.end_pass(Offset(start), may_be_deleted);
            match after.map_err(Failure::Difference)? {
                AfterPass::Repeat => {
                    let copied = logs.high_watermark(Side::Ours)?;
                    self.shared_end = match logs.is_copying() {
                        true => copied,
                        false => verified.until,
                    };
                    return Ok(Stage::Again { next: start });
                }
                AfterPass::Done { undecided_records } => {
                    verified.undecided_records = undecided_records;
                }
            }
        }
        let end = our_start.min(verified.until);
        Ok(match removals.expired_before {
            Some(expired_before) if their_start < end => Stage::Deleted {
                next: their_start,
                end,
                expired_before,
            },
            _ => Stage::Done,
        })
    }
}

/// Returns our batches and the source's, or the offset to try next.
fn read_both(logs: &mut dyn Logs, from: i64) -> Result<Result<[Bytes; 2], i64>, Failure> {
    let mut reads = [Bytes::new(), Bytes::new()];
    for side in [Side::Theirs, Side::Ours] {
        match logs.read(side, from)? {
            Read::Batches(batches) => reads[side as usize] = batches,
            Read::RetryAt(next) => return Ok(Err(next)),
        }
    }
    Ok(Ok(reads))
}

fn require_progress(side: Side, from: i64, next: Offset) -> Result<i64, String> {
    match next.0 > from {
        true => Ok(next.0),
        false => Err(format!("{side} returns nothing for offset {from}")),
    }
}

/// Lowers `until` past a failover's trailing abort markers. If a leader fails between writing them and reporting, the
/// next leader's report counts them as copied.
fn without_final_aborts(batches: Bytes, mut until: i64) -> i64 {
    let batches: Vec<Bytes> = whole_batches(batches).collect();
    for batch in batches.iter().rev() {
        if let Ok(header) = BatchView::header(batch)
            && header.last_offset().next().0 == until
            && Attributes(header.attributes()).is_control()
            && matches!(EndMarker::decode(batch), Ok(Some(it)) if it.coordinator_epoch == LINK_COORDINATOR_EPOCH)
        {
            until -= 1;
        }
    }
    until
}
