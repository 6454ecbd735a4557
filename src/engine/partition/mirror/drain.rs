//! Decides when mirrors that await promotion have copied everything from their source.

use std::time::Duration;

use ringmain_base::Offset;

/// The end offsets of one partition at the source and at the mirror, sampled at about the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ends {
    pub source_high_watermark: Offset,
    pub source_last_stable: Offset,
    pub high_watermark: Offset,
}

/// What a drain waits for. The numbers are indexes into the list of partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    Writes(usize),
    Transaction(usize),
    Copy(usize),
    QuietPeriod,
}

#[derive(Debug, Default)]
pub struct Drain {
    source_ends: Vec<Offset>,
    /// When `source_ends` last changed, and the index of the first partition that changed.
    changed: (Duration, Option<usize>),
}

impl Drain {
    /// `ends` has the same partitions in the same order each time, unless some were added.
    ///
    /// The Kafka protocol cannot fence the source's producers, so the drain instead waits until they have been idle for
    /// `quiet_time`.
    pub fn observe(
        &mut self,
        ends: &[Ends],
        now: Duration,
        quiet_time: Duration,
    ) -> Result<(), Wait> {
        let source_ends: Vec<Offset> = ends.iter().map(|it| it.source_high_watermark).collect();
        if source_ends != self.source_ends {
            let mut pairs = source_ends.iter().zip(&self.source_ends);
            self.changed = (now, pairs.position(|(new, old)| new != old));
            self.source_ends = source_ends;
        }
        let is_still = now >= self.changed.0 + quiet_time;
        let find = |test: fn(&Ends) -> bool| ends.iter().position(test);
        if let Some(written) = self.changed.1.filter(|_| !is_still) {
            Err(Wait::Writes(written))
        } else if let Some(at) = find(|it| it.high_watermark != it.source_high_watermark) {
            Err(Wait::Copy(at))
        } else if let Some(at) = find(|it| it.source_last_stable != it.source_high_watermark) {
            Err(Wait::Transaction(at))
        } else {
            is_still.then_some(()).ok_or(Wait::QuietPeriod)
        }
    }
}
