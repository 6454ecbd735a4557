//! Reads a stratified sample of a window.
//!
//! ```text
//! partition 0  |###.......|###.......|###.......|###.......|     # fetched
//! partition 1  |##....|
//! ```
//!
//! The offsets are divided into strata of about equal length, and each is read from its start until its part of the
//! byte limit is used. The data read represents the whole stratum, so neither busy partitions nor large records are
//! over- or underrepresented. Strata are read in random order, because large batches can use up the limit before the
//! last one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::Options;
use super::tally::{Meter, Tally};
use super::window::{Window, length};
use ringmain_client::fetch_response::whole_batches;
use ringmain_client::retry::BACKOFF;
use ringmain_client::survey::{FETCH_BYTES_MAX, FetchPosition, Fetched, Found, Gap};
use ringmain_protocol::batch::BatchHeader;

/// A window that exceeds the byte limit has at least this many strata, and more if each would get over a MiB.
const STRATA_MIN: u64 = 64;
const STRATA_MAX: u64 = 1 << 16;
const ALLOWANCE_BYTES_MIN: u64 = 4 << 10;
/// The most strata that are read concurrently. Each has a tally in memory.
const ACTIVE_MAX: usize = 256;
/// The most batches per topic that are test-compressed, except that each stratum gets at least one.
const TRIALS_MAX: usize = 1024;
/// How long a leader may return no records, as it does while it loads from an object store.
const EMPTY_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) type Fetch<'a> = dyn FnMut(&[FetchPosition]) -> Vec<Found<Fetched>> + 'a;

#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Estimates for the strata that were read, which have `tally.offsets`.
    pub tally: Tally,
    /// The remaining fields count what was actually read.
    pub strata: u64,
    pub offsets: u64,
    pub records: f64,
    pub batches: f64,
    pub bytes: f64,
    pub fetched_bytes: u64,
    pub damaged_batches: u64,
    pub oversized_batches: u64,
    pub failed: BTreeMap<i32, Gap>,
    pub is_timed_out: bool,
}

#[derive(Debug, Clone)]
struct Stratum {
    partition: i32,
    leader: i32,
    offsets: Range<i64>,
}

impl Stratum {
    fn position(&self, offset: i64, bytes_max: u64) -> FetchPosition {
        FetchPosition {
            partition: self.partition,
            leader: self.leader,
            offset,
            bytes_max: bytes_max.min(FETCH_BYTES_MAX as u64) as i32,
        }
    }
}

/// A stratum that is being read.
struct Probe {
    stratum: Stratum,
    meter: Meter,
    allowance_bytes: u64,
    is_done: bool,
}

impl Probe {
    fn take(&mut self, records: Bytes) {
        for batch in whole_batches(records) {
            self.is_done = !self.meter.add(&batch) || self.meter.cost_bytes >= self.allowance_bytes;
            if self.is_done {
                return;
            }
        }
    }
}

/// Rough sizes from one batch, which determine the strata and fetch sizes but affect no result.
#[derive(Debug, Clone, Copy, Default)]
struct Pilot {
    batch_bytes: u64,
    batch_offsets: u64,
}

impl Pilot {
    fn bytes_of(&self, offsets: u64) -> u64 {
        offsets.saturating_mul(self.batch_bytes.div_ceil(self.batch_offsets.max(1)))
    }
}

pub(super) fn read(fetch: &mut Fetch<'_>, window: &Window, options: &Options) -> Sample {
    let started = Instant::now();
    let mut sample = Sample::default();
    let whole = window.partitions.iter().map(|it| Stratum {
        partition: it.partition,
        leader: it.leader,
        offsets: it.offsets.start..it.offsets.end.min(it.stable_end),
    });
    let whole: Vec<Stratum> = whole.filter(|it| !it.offsets.is_empty()).collect();
    let Some(busiest) = whole.iter().max_by_key(|it| length(&it.offsets)) else {
        return sample;
    };
    let pilot = read_pilot(fetch, busiest, &mut sample);
    let bytes_max = options.bytes_max.saturating_add(sample.fetched_bytes);
    let mut plan = Plan::new(&whole, pilot, options.bytes_max);
    let trials = (TRIALS_MAX / plan.waiting.len()).max(1);
    let new_meter = |it: &Stratum| {
        let (offsets, times) = (it.offsets.clone(), window.plausible_ms.clone());
        Meter::new(it.partition, offsets, times, trials, options.shows_keys)
    };
    let (mut active, mut progress_at) = (Vec::<Probe>::new(), Instant::now());
    loop {
        let left_bytes = bytes_max.saturating_sub(sample.fetched_bytes);
        plan.activate(&mut active, left_bytes, new_meter);
        let positions: Vec<_> = active.iter().map(|it| plan.position(it)).collect();
        for (probe, fetched) in active.iter_mut().zip(fetch(&positions)) {
            match fetched {
                Ok(fetched) => {
                    let before = probe.meter.next;
                    sample.fetched_bytes += fetched.records.len() as u64;
                    probe.take(fetched.records);
                    if probe.meter.next > before {
                        progress_at = Instant::now();
                    }
                }
                Err(gap) => {
                    probe.is_done = true;
                    sample.failed.insert(probe.stratum.partition, gap);
                }
            }
        }
        let idle = progress_at.elapsed();
        let is_idle = active
            .iter()
            .zip(&positions)
            .all(|(probe, position)| !probe.is_done && probe.meter.next == position.offset);
        let is_late = started.elapsed() >= options.time_max;
        let is_over = is_late || (sample.fetched_bytes >= bytes_max && !is_idle);
        let gives_up = is_over || (is_idle && idle >= EMPTY_TIME_MAX);
        for probe in active.extract_if(.., |it| it.is_done || gives_up) {
            sample.add(probe);
        }
        if is_over || (active.is_empty() && plan.waiting.is_empty()) {
            sample.is_timed_out = is_late;
            return sample;
        }
        if is_idle {
            std::thread::sleep(idle.min(BACKOFF));
        }
    }
}

fn read_pilot(fetch: &mut Fetch<'_>, stratum: &Stratum, sample: &mut Sample) -> Pilot {
    let middle = stratum.offsets.start + (length(&stratum.offsets) / 2) as i64;
    let fetched = fetch(&[stratum.position(middle, 1)]).pop();
    let records = fetched.and_then(Result::ok).map(|it| it.records);
    let records = records.unwrap_or_default();
    sample.fetched_bytes += records.len() as u64;
    match BatchHeader::parse_whole(&records) {
        Ok(header) => Pilot {
            batch_bytes: header.total_bytes as u64,
            batch_offsets: header.last_offset_delta.max(0) as u64 + 1,
        },
        Err(_) => Pilot::default(),
    }
}

/// The strata that are yet to be read.
struct Plan {
    waiting: VecDeque<Stratum>,
    waiting_offsets: u64,
    pilot: Pilot,
}

impl Plan {
    fn new(whole: &[Stratum], pilot: Pilot, bytes_max: u64) -> Self {
        let lengths = whole.iter().map(|it| length(&it.offsets));
        let total = lengths.fold(0, u64::saturating_add);
        let count = (bytes_max >> 20).clamp(STRATA_MIN, STRATA_MAX);
        // A small window needs fewer round trips, and a batch should not be fetched for many strata.
        let small = match pilot.bytes_of(1) {
            0 => 1,
            bytes => (bytes_max / count / 2 / bytes).max(4 * pilot.batch_offsets),
        };
        let length_max = total.div_ceil(count).max(small);
        let mut strata = Vec::new();
        for partition in whole {
            let all = length(&partition.offsets);
            let pieces = all.div_ceil(length_max);
            let bound = |piece: u64| {
                let before = u128::from(all) * u128::from(piece) / u128::from(pieces);
                partition.offsets.start + before as i64
            };
            strata.extend((0..pieces).map(|piece| Stratum {
                offsets: bound(piece)..bound(piece + 1),
                ..*partition
            }));
        }
        // A fixed seed, so that the same records give the same report.
        strata.shuffle(&mut StdRng::seed_from_u64(0));
        Self {
            waiting: strata.into(),
            waiting_offsets: total,
            pilot,
        }
    }

    /// Activates strata until they would fill a response. A request can name each partition only once.
    fn activate(
        &mut self,
        active: &mut Vec<Probe>,
        left_bytes: u64,
        new_meter: impl Fn(&Stratum) -> Meter,
    ) {
        let unspent = |it: &Probe| it.allowance_bytes.saturating_sub(it.meter.cost_bytes);
        let mut reserved: u64 = active.iter().map(unspent).sum();
        let mut asked: u64 = (active.iter())
            .map(|it| self.position(it).bytes_max as u64)
            .sum();
        while let Some(next) = self.waiting.front() {
            let is_full = active.len() >= ACTIVE_MAX
                || asked >= left_bytes.min(FETCH_BYTES_MAX as u64)
                || (active.iter()).any(|it| it.stratum.partition == next.partition);
            if is_full && !active.is_empty() {
                return;
            }
            let offsets = length(&next.offsets);
            let share =
                (offsets as f64 / self.waiting_offsets as f64).max(1.0 / self.waiting.len() as f64);
            let allowance_bytes = (left_bytes.saturating_sub(reserved) as f64 * share) as u64;
            let probe = Probe {
                meter: new_meter(next),
                stratum: next.clone(),
                allowance_bytes: allowance_bytes.max(ALLOWANCE_BYTES_MIN),
                is_done: false,
            };
            self.waiting.pop_front();
            self.waiting_offsets = self.waiting_offsets.saturating_sub(offsets);
            reserved = reserved.saturating_add(probe.allowance_bytes);
            asked += self.position(&probe).bytes_max as u64;
            active.push(probe);
        }
    }

    /// Requests little more than the rest of the stratum, and at least one batch.
    fn position(&self, probe: &Probe) -> FetchPosition {
        let (meter, batch_bytes) = (&probe.meter, self.pilot.batch_bytes);
        let rest = self
            .pilot
            .bytes_of(length(&(meter.next..probe.stratum.offsets.end)));
        let wanted = rest.max(meter.cost_bytes).max(ALLOWANCE_BYTES_MIN);
        let allowed = probe.allowance_bytes.saturating_sub(meter.cost_bytes);
        let bytes = wanted.min(allowed).saturating_add(batch_bytes);
        probe.stratum.position(meter.next, bytes)
    }
}

impl Sample {
    fn add(&mut self, probe: Probe) {
        let meter = probe.meter;
        self.damaged_batches += meter.damaged_batches;
        self.oversized_batches += meter.oversized_batches;
        let tally = meter.tally;
        if tally.offsets > 0.0 {
            self.strata += 1;
            self.offsets += tally.offsets as u64;
            self.records += tally.records;
            self.batches += tally.batches;
            self.bytes += tally.bytes;
            let weight = length(&probe.stratum.offsets) as f64 / tally.offsets;
            self.tally.merge(tally, weight);
        }
    }
}
