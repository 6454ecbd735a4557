//! Records when appended batches became durable. Their requests cannot measure this, since they may be polled much
//! later.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use super::Partition;
use ringmain_base::Offset;
use ringmain_io::disk::Disk;
use ringmain_observability::request_trace::now_ns;

/// 0 until the batch is durable.
pub(crate) type FlushTime = Rc<Cell<u64>>;

/// The ends of timed batches that are not durable yet, in order.
#[derive(Default)]
pub(super) struct FlushTimes(RefCell<VecDeque<(Offset, FlushTime)>>);

impl FlushTimes {
    fn expect(&self, end: Offset, time: FlushTime) -> FlushTime {
        let mut pending = self.0.borrow_mut();
        if pending.back().is_some_and(|(last, _)| *last >= end) {
            // The log was truncated.
            pending.clear();
        }
        pending.push_back((end, Rc::clone(&time)));
        time
    }

    pub fn flushed(&self, durable: Offset) {
        let (mut pending, mut now) = (self.0.borrow_mut(), None);
        while let Some((_, time)) = pending.pop_front_if(|(end, _)| *end <= durable) {
            time.set(*now.get_or_insert_with(now_ns));
        }
    }
}

impl<D: Disk> Partition<D> {
    /// Times the flush of the batch that was just appended and ends at `end`. Returns `time`, which must be 0 and
    /// unshared.
    pub(crate) fn time_flush(&self, end: Offset, time: FlushTime) -> FlushTime {
        self.replication.flush_times.expect(end, time)
    }
}
