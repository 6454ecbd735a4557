//! The states of the records from a share-partition's start offset to the last delivered record, stored as runs of
//! offsets with equal state.

use std::ops::Range;
use std::time::Duration;

use ringmain_base::Offset;
use ringmain_config::share::ShareConfig;
use ringmain_coordinator::share::state::{Cause, Snapshot, StoredRun, StoredState};
use ringmain_observability::share::Counts;
use ringmain_protocol::share::{AcknowledgeType, Acknowledgement, AcquiredRange};

/// How many offsets a window may exceed `share.partition.max.record.locks` by, to acquire the rest of a batch. A partly
/// acquired batch has to be sent again for its remaining records.
const BATCH_EXCESS_MAX: i64 = 16_384;

/// Identifies a member's share session on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Available,
    Acquired { holder: Holder, until: Duration },
    Archiving(Cause),
    Finished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    first: Offset,
    /// Exclusive.
    end: Offset,
    state: State,
    delivery_count: i16,
    /// The number of records in the first delivery of these records.
    first_delivery_size: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Window {
    start: Offset,
    /// Contiguous from `start`. Between calls, the first is not finished and neighbours differ.
    runs: Vec<Run>,
    counts: Counts,
}

/// A batch of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub offsets: Range<Offset>,
    /// False for empty batches and, with `read_committed`, aborted batches.
    pub(crate) is_deliverable: bool,
}

/// The limits of one member's acquisition.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    pub holder: Holder,
    pub records_max: i64,
    /// If false, `records_max` and the window's limit are rounded up to the end of a batch.
    pub is_exact: bool,
    /// Whether the response already has records, in which case no [suspects](is_suspect) are added.
    pub has_records: bool,
}

/// Whether a record has failed so often that it may be crashing its consumers (a poison record). Its next delivery
/// shares a response only with a limited number of records of its own partition.
pub(crate) fn is_suspect(failed_deliveries: i16, config: &ShareConfig) -> bool {
    failed_deliveries >= suspect_threshold(config)
}

fn suspect_threshold(config: &ShareConfig) -> i16 {
    (config.deliveries_max - config.deliveries_max / 2).max(1)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    #[error("The records are not acquired by this member. Their locks may have expired.")]
    NotAcquired,
    #[error("The offsets are past the acquired records.")]
    PastEnd,
    #[error("Renewing acquisition locks is not enabled for the group.")]
    RenewalDisabled,
}

/// Records for the dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Archiving {
    pub offsets: Range<Offset>,
    pub cause: Cause,
    pub delivery_count: i16,
}

impl Run {
    fn len(&self) -> u64 {
        self.end.0.abs_diff(self.first.0)
    }

    fn is_held_by(&self, member: Holder) -> bool {
        matches!(self.state, State::Acquired { holder, .. } if holder == member)
    }

    /// The most records that one delivery may have once these records have failed often. As in Kafka, the limit halves
    /// with each attempt and is 1 for the last, so that a record that crashes its consumer is archived without its
    /// neighbours.
    fn redelivery_limit(&self, config: &ShareConfig) -> Option<i64> {
        let halvings = u32::try_from(self.delivery_count - suspect_threshold(config)).ok()? + 1;
        let size = self.first_delivery_size.checked_shr(halvings).unwrap_or(0);
        let is_last = self.delivery_count >= config.deliveries_max - 1;
        Some(if is_last { 1 } else { size.max(1).into() })
    }

    fn give_up(&mut self, cause: Cause, config: &ShareConfig) {
        self.state = match config.dead_letters {
            Some(_) => State::Archiving(cause),
            None => State::Finished,
        };
    }

    fn release(&mut self, config: &ShareConfig, counts: &mut Counts) {
        self.state = State::Available;
        if self.delivery_count >= config.deliveries_max {
            counts.exhausted += self.len();
            self.give_up(Cause::DeliveryLimit, config);
        }
    }
}

fn locked(holder: Holder, now: Duration, config: &ShareConfig) -> State {
    let until = now + Duration::from_millis(config.lock_ms.unsigned_abs().into());
    State::Acquired { holder, until }
}

fn record_count(ranges: &[AcquiredRange]) -> i64 {
    ranges.iter().map(AcquiredRange::count).sum()
}

impl Window {
    /// Restores a window, dropping the state above `log_end`: after an unclean election, other records will take those
    /// offsets.
    pub fn load(snapshot: &Snapshot, log_end: Offset) -> Self {
        let mut window = Self {
            start: snapshot.start.min(log_end).max(Offset::ZERO),
            runs: Vec::new(),
            counts: Counts::default(),
        };
        for stored in &snapshot.runs {
            let first = window.end();
            let end = Offset(first.0.saturating_add_unsigned(stored.length)).min(log_end);
            let state = match stored.state {
                StoredState::Available => State::Available,
                StoredState::Finished => State::Finished,
                StoredState::Archiving(cause) => State::Archiving(cause),
            };
            let delivery_count = stored.delivery_count.max(0);
            (window.runs).extend((first < end).then_some(Run {
                first,
                end,
                state,
                delivery_count,
                first_delivery_size: 0,
            }));
        }
        // First delivery sizes are not stored. A run's own length is a poor estimate: it is 1 where delivery counts
        // alternate.
        let is_delivered = |run: &Run| run.delivery_count > 0;
        let delivered = window.runs.iter().filter(|it| is_delivered(it));
        let size = u32::try_from(delivered.map(Run::len).sum::<u64>()).unwrap_or(u32::MAX);
        for run in window.runs.iter_mut().filter(|it| is_delivered(it)) {
            run.first_delivery_size = size;
        }
        window.normalize();
        window
    }

    /// A delivery in progress is not counted, so that failovers alone never exhaust a record.
    pub fn snapshot(&self) -> Snapshot {
        let mut runs: Vec<StoredRun> = Vec::new();
        for run in &self.runs {
            let (state, delivery_count) = match run.state {
                State::Available => (StoredState::Available, run.delivery_count),
                State::Acquired { .. } => (StoredState::Available, run.delivery_count - 1),
                State::Archiving(cause) => (StoredState::Archiving(cause), run.delivery_count),
                State::Finished => (StoredState::Finished, 0),
            };
            match runs.last_mut() {
                Some(last) if (last.state, last.delivery_count) == (state, delivery_count) => {
                    last.length += run.len()
                }
                _ => runs.push(StoredRun {
                    length: run.len(),
                    state,
                    delivery_count,
                }),
            }
        }
        runs.pop_if(|it| (it.state, it.delivery_count) == (StoredState::Available, 0));
        Snapshot {
            start: self.start,
            runs,
        }
    }

    pub fn start(&self) -> Offset {
        self.start
    }

    fn end(&self) -> Offset {
        self.runs.last().map_or(self.start, |it| it.end)
    }

    pub fn bytes(&self) -> usize {
        self.runs.capacity() * size_of::<Run>()
    }

    pub(crate) fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }

    /// Where to read for the next acquisition; `None` while the window is full.
    pub(crate) fn next_offset(&self, config: &ShareConfig) -> Option<Offset> {
        let available = self.runs.iter().find(|it| it.state == State::Available);
        let next = Some(self.end()).filter(|end| *end < self.start.plus(config.locks_max));
        available.map(|it| it.first).or(next)
    }

    pub(crate) fn delivery_count(&self, offset: Offset) -> i16 {
        let run = self
            .runs
            .get(self.runs.partition_point(|it| it.end <= offset));
        run.map_or(0, |it| it.delivery_count)
    }

    /// Locks available records of `batches`, which a read at `from` has returned. Offsets that the read skipped have no
    /// records.
    pub(crate) fn acquire(
        &mut self,
        from: Offset,
        batches: &[Span],
        demand: Demand,
        now: Duration,
        config: &ShareConfig,
    ) -> Vec<AcquiredRange> {
        let (mut acquired, mut left) = (Vec::<AcquiredRange>::new(), demand.records_max);
        let (mut position, mut is_exact) = (from, demand.is_exact);
        // The highest delivery count of a suspect so far, which limits the whole delivery. Lower counts must not end
        // the delivery: if alternate records had been released once more, each fetch would get only one record.
        let mut suspect_count = None;
        let lock = locked(demand.holder, now, config);
        'batches: for batch in batches {
            if left <= 0 || position > self.end() {
                break;
            }
            let Range { start: first, end } = batch.offsets;
            self.skip(position..if batch.is_deliverable { first } else { end });
            position = position.max(end);
            if !batch.is_deliverable {
                continue;
            }
            let end_max = self.start.plus(config.locks_max);
            let rounds_up = !is_exact && self.end() < end_max;
            self.extend(end.min(end_max.plus(if rounds_up { BATCH_EXCESS_MAX } else { 0 })));
            let Range {
                start: mut index, ..
            } = self.isolate(first..end);
            while let Some(&run) = self.runs.get(index).filter(|it| it.first < end) {
                if run.state == State::Available && (left > 0 || !is_exact) {
                    if let Some(limit) = run.redelivery_limit(config)
                        && suspect_count < Some(run.delivery_count)
                    {
                        left = left.min(limit - record_count(&acquired));
                        if left <= 0 || demand.has_records {
                            break 'batches;
                        }
                        (is_exact, suspect_count) = (true, Some(run.delivery_count));
                    }
                    // Do not add new records to a delivery that contains a suspect.
                    if suspect_count.is_some()
                        && self.runs[index..].iter().all(|it| it.delivery_count == 0)
                    {
                        break 'batches;
                    }
                    if is_exact {
                        self.split(run.first.plus(left));
                    }
                    let run = &mut self.runs[index];
                    run.state = lock;
                    run.delivery_count = run.delivery_count.saturating_add(1);
                    left -= run.len() as i64;
                    self.counts.delivered += run.len();
                    self.counts.redelivered += if run.delivery_count > 1 { run.len() } else { 0 };
                    let (last, delivery_count) = (run.end.plus(-1), run.delivery_count);
                    match acquired.last_mut() {
                        Some(it)
                            if it.last.next() == run.first
                                && it.delivery_count == delivery_count =>
                        {
                            it.last = last
                        }
                        _ => acquired.push(AcquiredRange {
                            first: run.first,
                            last,
                            delivery_count,
                        }),
                    }
                }
                index += 1;
            }
        }
        let size = record_count(&acquired);
        for run in &mut self.runs {
            if (run.state, run.delivery_count) == (lock, 1) {
                run.first_delivery_size = size.try_into().unwrap_or(u32::MAX);
            }
        }
        self.normalize();
        acquired
    }

    /// Applies all ranges or none. Like Kafka, it ignores offsets below the start offset.
    pub(crate) fn acknowledge(
        &mut self,
        holder: Holder,
        ranges: &[Acknowledgement],
        now: Duration,
        config: &ShareConfig,
    ) -> Result<(), AcknowledgeError> {
        let mut checked_end = self.start;
        for range in ranges.iter().filter(|it| it.last >= self.start) {
            let first = range.first.max(self.start);
            if range.last >= self.end() && !self.runs.is_empty() {
                return Err(AcknowledgeError::PastEnd);
            }
            let runs = &self.runs[self.runs.partition_point(|it| it.end <= first)..];
            let mut covered = runs.iter().take_while(|it| it.first <= range.last);
            if runs.is_empty() || first < checked_end || !covered.all(|it| it.is_held_by(holder)) {
                return Err(AcknowledgeError::NotAcquired);
            }
            if range.kind == AcknowledgeType::Renew && !config.allows_renewal {
                return Err(AcknowledgeError::RenewalDisabled);
            }
            checked_end = range.last.next();
        }
        for range in ranges {
            let indexes = self.isolate(range.first..range.last.next());
            for run in &mut self.runs[indexes] {
                match range.kind {
                    AcknowledgeType::Gap => run.state = State::Finished,
                    AcknowledgeType::Accept => {
                        self.counts.accepted += run.len();
                        run.state = State::Finished;
                    }
                    AcknowledgeType::Release => {
                        self.counts.released += run.len();
                        run.release(config, &mut self.counts);
                    }
                    AcknowledgeType::Reject => {
                        self.counts.rejected += run.len();
                        run.give_up(Cause::Rejected, config);
                    }
                    AcknowledgeType::Renew => run.state = locked(holder, now, config),
                }
            }
        }
        self.normalize();
        Ok(())
    }

    /// When the first lock expires.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        let until = |run: &Run| match run.state {
            State::Acquired { until, .. } => Some(until),
            _ => None,
        };
        self.runs.iter().filter_map(until).min()
    }

    /// Releases expired locks, and advances past deleted records. Returns true if anything changed.
    pub(crate) fn expire(
        &mut self,
        now: Duration,
        log_start: Offset,
        config: &ShareConfig,
    ) -> bool {
        let mut has_changed = log_start > self.start;
        if has_changed {
            let deleted = self.isolate(self.start..log_start);
            for run in self.runs.drain(deleted) {
                if matches!(run.state, State::Archiving(_)) {
                    self.counts.letters_dropped += run.len();
                }
            }
            self.start = log_start;
        }
        for run in &mut self.runs {
            if matches!(run.state, State::Acquired { until, .. } if until <= now) {
                self.counts.expired += run.len();
                run.release(config, &mut self.counts);
                has_changed = true;
            }
        }
        if has_changed {
            self.normalize();
        }
        has_changed
    }

    /// Releases the locks of a closed session. True if it had any.
    pub(crate) fn release_all(&mut self, holder: Holder, config: &ShareConfig) -> bool {
        let mut has_changed = false;
        for run in self.runs.iter_mut().filter(|it| it.is_held_by(holder)) {
            self.counts.released += run.len();
            run.release(config, &mut self.counts);
            has_changed = true;
        }
        self.normalize();
        has_changed
    }

    pub(crate) fn archiving(&self) -> impl Iterator<Item = Archiving> {
        self.runs.iter().filter_map(|run| match run.state {
            State::Archiving(cause) => Some(Archiving {
                offsets: run.first..run.end,
                cause,
                delivery_count: run.delivery_count,
            }),
            _ => None,
        })
    }

    /// Finishes the archiving records in `offsets`, which have been written to the dead-letter topic.
    pub(crate) fn finish_archiving(&mut self, offsets: Range<Offset>) {
        let indexes = self.isolate(offsets);
        for run in &mut self.runs[indexes] {
            if matches!(run.state, State::Archiving(_)) {
                run.state = State::Finished;
            }
        }
        self.normalize();
    }

    /// Finishes offsets that have nothing to deliver. They may lie beyond the window's limit, as they merge into one run.
    fn skip(&mut self, offsets: Range<Offset>) {
        if offsets.is_empty() {
            return;
        }
        self.extend(offsets.end);
        let indexes = self.isolate(offsets);
        for run in self.runs[indexes]
            .iter_mut()
            .filter(|it| it.state == State::Available)
        {
            run.state = State::Finished;
        }
        if self
            .runs
            .first()
            .is_some_and(|it| it.state == State::Finished)
        {
            self.normalize();
        }
    }

    fn extend(&mut self, end: Offset) {
        let first = self.end();
        if first < end {
            self.runs.push(Run {
                first,
                end,
                state: State::Available,
                delivery_count: 0,
                first_delivery_size: 0,
            });
        }
    }

    /// Makes `at` a boundary between runs. Returns the number of runs below it.
    fn split(&mut self, at: Offset) -> usize {
        let index = self.runs.partition_point(|it| it.end <= at);
        match self.runs.get_mut(index) {
            Some(run) if run.first < at => {
                let rest = Run { first: at, ..*run };
                run.end = at;
                self.runs.insert(index + 1, rest);
                index + 1
            }
            _ => index,
        }
    }

    /// The indexes of the runs that cover exactly the part of `offsets` within the window.
    fn isolate(&mut self, offsets: Range<Offset>) -> Range<usize> {
        self.split(offsets.start)..self.split(offsets.end.max(offsets.start))
    }

    fn normalize(&mut self) {
        self.runs.dedup_by(|next, run| {
            let is_same = run.state == next.state
                && (run.state == State::Finished || run.delivery_count == next.delivery_count);
            if is_same {
                run.end = next.end;
                run.first_delivery_size = run.first_delivery_size.max(next.first_delivery_size);
            }
            is_same
        });
        if self
            .runs
            .first()
            .is_some_and(|it| it.state == State::Finished)
        {
            self.start = self.runs.remove(0).end;
        }
        self.runs.shrink_to(4 * self.runs.len().max(2));
    }
}
