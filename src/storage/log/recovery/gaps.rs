//! Recovery of a log with [gaps](crate::log::gaps). They are found where a verified segment ends before the next begins.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use super::{Recovery, Spans};
use crate::derived::DerivedState;
use crate::error::OpenError;
use crate::log::gaps::{gaps_in, log_gap, save_gaps};
use crate::log::segment::Segment;
use ringmain_base::Offset;
use ringmain_io::disk::Disk;

impl<D: Disk, S: DerivedState> Recovery<'_, D, S> {
    /// Marks the segments before or in a former gap for verification. An emptied closed segment counts as missing.
    pub(super) fn suspect_gaps(&mut self) {
        let closed = self.folder.logs.iter().rev().skip(1);
        let emptied: Vec<Offset> = closed.filter(|it| *it.1 == 0).map(|it| *it.0).collect();
        self.folder.logs.retain(|base, _| !emptied.contains(base));
        let mut suspects = emptied;
        for gap in &self.folder.gaps {
            suspects.push(gap.start);
            suspects.extend(self.folder.logs.range(gap.clone()).map(|it| *it.0));
        }
        suspects.into_iter().for_each(|base| self.suspect(base));
    }

    /// Whether `segment`, whose file ends on a batch boundary, may be followed by `gap`.
    pub(super) fn may_precede_gap(&self, segment: &Segment<D::File>, gap: Range<Offset>) -> bool {
        segment.base < gap.start && !gap.is_empty() && !self.shortened.contains(&segment.base)
    }

    /// A replay across a gap would not know how the transactions in it have ended.
    pub(super) fn require_snapshot_behind(&self, gap: Range<Offset>) -> Result<(), OpenError> {
        if self.derived_from >= gap.end {
            return Ok(());
        }
        let reason = "the file is missing, and no producer snapshot follows it";
        Err(self.corrupt(gap.start, 0, reason))
    }

    /// Saves the gaps. The backlog markers and runs of their segments are left untouched.
    pub(super) async fn persist_gaps(
        &mut self,
        segments: &VecDeque<Rc<Segment<D::File>>>,
        spans: &Spans,
    ) {
        let gaps = gaps_in(segments.iter());
        if matches!(spans, Spans::Startup) {
            gaps.iter().for_each(|gap| log_gap(self.dir, gap));
        }
        (self.core.has_new_gap).update(|has| has || !gaps.is_empty());
        let is_in_gap = |base: &Offset| gaps.iter().any(|it| it.contains(base));
        self.folder.markers.retain(|(base, _)| !is_in_gap(base));
        // On a full disk, a later check saves them.
        let _ = save_gaps(&self.core.disk, self.dir, &self.folder.gaps, &gaps).await;
    }
}
