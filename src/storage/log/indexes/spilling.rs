//! Keeps the unsaved index entries within half of a core's budget. Checkpoints and rolls usually suffice for that.
//! Otherwise the logs with the most entries save them early.

use std::cell::{Cell, RefCell};
use std::collections::BinaryHeap;
use std::io;
use std::rc::{Rc, Weak};

use super::saving::Purpose;
use crate::DerivedState;
use crate::commit::log::LocalResult;
use crate::index::paged::Counts;
use crate::log::segment::Segment;
use crate::log::{CoreStorage, Log, LogInner};
use ringmain_io::disk::{Disk, local_task};
use ringmain_io::local::join_all;

/// The number of logs that save concurrently, so that their fsyncs share cache flushes.
const SPILLED_AT_A_TIME: usize = 8;

/// Less than 1/N of the budget is not worth a log's fsyncs.
const SPILLED_PART_MIN: usize = 1 << 16;

/// A log, without the type of its derived state.
trait Spill {
    fn pinned_bytes(&self) -> usize;
    fn spill(self: Rc<Self>) -> LocalResult<()>;
}

#[derive(Default)]
pub(crate) struct Spilling {
    logs: RefCell<Vec<Weak<dyn Spill>>>,
    is_running: Cell<bool>,
}

impl<D: Disk, S: DerivedState> LogInner<D, S> {
    /// Registers a new log, so that its index entries count against the core's budget.
    pub(crate) fn join_index_budget(self: &Rc<Self>) {
        for segment in &self.state.borrow().segments {
            segment.change_index(&self.core, |_| ());
        }
        let mut logs = self.core.spilling.logs.borrow_mut();
        if logs.len() == logs.capacity() {
            logs.retain(|log| log.strong_count() > 0);
        }
        let log: Weak<Self> = Rc::downgrade(self);
        logs.push(log);
    }

    async fn spill_segment(self: &Rc<Self>, segment: &Rc<Segment<D::File>>) -> io::Result<()> {
        if segment.pinned_bytes() == 0
            || !self.may_save(segment)
            || segment.is_saving()
            || segment.index_lock.free() == 0
            || self.is_truncating()
        {
            return Ok(());
        }
        let (flushed, written) = {
            let state = self.state.borrow();
            (state.flushed, state.written)
        };
        if segment.base < flushed.segment_base {
            // The segment's last save failed, which removed its time index.
            if segment.index.borrow().stored != Counts::default() {
                let repaired =
                    self.repair_index(segment, segment.index_id(), "it is incomplete".into());
                return repaired.await.map_err(io::Error::other);
            }
        } else if !segment
            .index
            .borrow()
            .recent
            .is_mostly_below(flushed.position)
        {
            if flushed.offset == written.offset {
                return Ok(());
            }
            let log = Log {
                inner: Rc::clone(self),
            };
            log.flush_through(written.offset)
                .await
                .map_err(io::Error::other)?;
        }
        // If the writer has finished the segment meanwhile, it saves the index itself.
        if self.state.borrow().flushed.segment_base != flushed.segment_base {
            return Ok(());
        }
        self.save_index(segment, Purpose::Memory).await
    }
}

impl<D: Disk, S: DerivedState> Spill for LogInner<D, S> {
    fn pinned_bytes(&self) -> usize {
        let state = self.state.borrow();
        state.segments.iter().map(|it| it.pinned_bytes()).sum()
    }

    fn spill(self: Rc<Self>) -> LocalResult<()> {
        Box::pin(async move {
            let segments = self.state.borrow().segments.clone();
            for segment in segments.iter().rev() {
                self.spill_segment(segment).await?;
            }
            Ok(())
        })
    }
}

impl<D: Disk> CoreStorage<D> {
    pub(crate) fn must_spill_indexes(&self) -> bool {
        self.indexes.pinned() > self.indexes.max() / 2
    }

    /// Starts a round of saves if one is needed.
    pub(crate) fn spill_indexes(&self) {
        if !self.must_spill_indexes() || self.spilling.is_running.replace(true) {
            return;
        }
        let (spilling, chosen) = (Rc::clone(&self.spilling), self.logs_to_spill());
        (self.spawn)(local_task(async move {
            for logs in chosen.chunks(SPILLED_AT_A_TIME) {
                let spills = logs.iter().filter_map(Weak::upgrade).map(Spill::spill);
                for error in join_all(spills).await.into_iter().filter_map(Result::err) {
                    ringmain_base::log::debug!(%error, "cannot save index entries; they stay in memory");
                }
            }
            spilling.is_running.set(false);
        }));
    }

    /// Picks the logs with the most entries, until three eighths of the budget remain pinned.
    fn logs_to_spill(&self) -> Vec<Weak<dyn Spill>> {
        let logs = self.spilling.logs.borrow();
        let sizes = logs
            .iter()
            .map(|log| log.upgrade().map_or(0, |it| it.pinned_bytes()));
        let mut by_size: BinaryHeap<(usize, usize)> = sizes.zip(0..).collect();
        let (mut left, mut chosen) = (self.indexes.pinned(), Vec::new());
        while left > self.indexes.max() / 8 * 3
            && let Some((bytes, nth)) = by_size.pop()
            && bytes > self.indexes.max() / SPILLED_PART_MIN
        {
            left = left.saturating_sub(bytes);
            chosen.push(logs[nth].clone());
        }
        chosen
    }
}
