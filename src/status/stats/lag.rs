//! One hour of each group's total lag, and of its lag in each topic for callers who may describe only some.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use super::query::{GrowingLag, LagPoint};
use ringmain_base::compact::{CollectCompact, SortCompact};

pub const LAG_STEP_MS: i64 = 10_000;
pub const LAG_POINTS: usize = 360;
/// Beyond this many, only the groups with the highest lag are kept. The limit also applies to pairs of group and topic.
pub(super) const GROUPS_MAX: usize = 5000;

const UNKNOWN: u64 = u64::MAX;
const STEPS_PER_MINUTE: i64 = 60_000 / LAG_STEP_MS;
const GROWTH_MINUTES: usize = 5;
const GROWTH_RECORDS_MIN: u64 = 1000;

/// Groups are identified by a keyed hash, since their names can have any length.
#[derive(Debug, Default)]
pub(super) struct LagHistory {
    hasher: RandomState,
    groups: Rings<u64>,
    topics: Rings<(u64, Arc<str>)>,
}

/// Whether the caller may describe a topic.
pub(super) type TopicFilter<'a> = &'a dyn Fn(&str) -> bool;

#[derive(Debug, Default)]
struct Rings<K>(BTreeMap<K, Box<Ring>>);

#[derive(Debug, Clone)]
struct Ring {
    last_step: i64,
    values: [u64; LAG_POINTS],
}

impl Ring {
    fn new(last_step: i64) -> Self {
        Self {
            last_step,
            values: [UNKNOWN; LAG_POINTS],
        }
    }

    /// A step is known if any of the rings has it.
    fn sum(rings: &[&Self]) -> Option<Self> {
        let mut sum = Self::new(rings.iter().map(|it| it.last_step).max()?);
        for step in sum.last_step + 1 - LAG_POINTS as i64..=sum.last_step {
            let lags = rings.iter().filter_map(|it| it.get(step));
            sum.values[Self::slot(step)] = lags.reduce(u64::saturating_add).unwrap_or(UNKNOWN);
        }
        Some(sum)
    }

    fn slot(step: i64) -> usize {
        step.rem_euclid(LAG_POINTS as i64) as usize
    }

    fn set(&mut self, step: i64, lag: u64) {
        // The clock may also have been set back.
        let skipped = self.last_step.min(step) + 1..=self.last_step.max(step);
        for skipped in skipped.take(LAG_POINTS) {
            self.values[Self::slot(skipped)] = UNKNOWN;
        }
        self.values[Self::slot(step)] = lag;
        self.last_step = step;
    }

    fn get(&self, step: i64) -> Option<u64> {
        let is_held = (0..LAG_POINTS as i64).contains(&(self.last_step - step));
        Some(self.values[Self::slot(step)]).filter(|lag| is_held && *lag != UNKNOWN)
    }
}

impl<K: Ord + Clone> Rings<K> {
    /// An absent group keeps its history while there is capacity, since it may only have moved to another coordinator.
    fn record(&mut self, now_ms: i64, mut current: Vec<(K, u64)>) {
        let step = now_ms / LAG_STEP_MS;
        self.0
            .retain(|_, ring| (step - ring.last_step).abs() < LAG_POINTS as i64);
        if current.len() > GROUPS_MAX {
            let rank = |(key, lag): &(K, u64)| Reverse((*lag, self.0.contains_key(key)));
            current.select_nth_unstable_by_key(GROUPS_MAX, rank);
            current.truncate(GROUPS_MAX);
        }
        self.evict_absent(&current);
        for (key, lag) in current {
            let ring = self
                .0
                .entry(key)
                .or_insert_with(|| Box::new(Ring::new(step)));
            ring.set(step, lag);
        }
    }

    /// Drops the groups that have been absent longest.
    fn evict_absent(&mut self, current: &[(K, u64)]) {
        if self.0.len() + current.len() <= GROUPS_MAX {
            return;
        }
        let current: BTreeSet<&K> = current.iter().map(|(key, _)| key).collect_compact();
        let absent = self.0.iter().filter(|(key, _)| !current.contains(key));
        let mut absent: Vec<_> = absent
            .map(|(key, ring)| (ring.last_step, key.clone()))
            .collect();
        absent.sort_compact();
        let excess = (absent.len() + current.len()).saturating_sub(GROUPS_MAX);
        for (_, key) in absent.iter().take(excess) {
            self.0.remove(key);
        }
    }

    /// B-tree nodes are at least half full.
    fn memory_bytes(&self) -> usize {
        self.0.len() * (2 * size_of::<(K, Box<Ring>)>() + size_of::<Ring>())
    }
}

impl LagHistory {
    pub fn record<'a>(&mut self, now_ms: i64, groups: impl Iterator<Item = (&'a str, u64)>) {
        let current = groups.map(|(name, lag)| (self.hasher.hash_one(name), lag));
        self.groups.record(now_ms, current.collect());
    }

    /// Takes group, topic and lag.
    pub fn record_by_topic<'a>(
        &mut self,
        now_ms: i64,
        lags: impl Iterator<Item = (&'a str, &'a Arc<str>, u64)>,
    ) {
        let current =
            lags.map(|(group, topic, lag)| ((self.hasher.hash_one(group), Arc::clone(topic)), lag));
        self.topics.record(now_ms, current.collect());
    }

    /// The total, or with a filter the sum over the topics that pass it.
    fn ring(&self, group: &str, filter: Option<TopicFilter<'_>>) -> Option<Ring> {
        let key = self.hasher.hash_one(group);
        let Some(is_visible) = filter else {
            return self.groups.0.get(&key).map(|ring| Ring::clone(ring));
        };
        let from = self.topics.0.range((key, Arc::<str>::default())..);
        let visible: Vec<&Ring> = from
            .take_while(|((group, _), _)| *group == key)
            .filter(|((_, topic), _)| is_visible(topic))
            .map(|(_, ring)| &**ring)
            .collect();
        Ring::sum(&visible)
    }

    pub fn points(
        &self,
        group: &str,
        filter: Option<TopicFilter<'_>>,
        now_ms: i64,
    ) -> Vec<LagPoint> {
        let Some(ring) = self.ring(group, filter) else {
            return Vec::new();
        };
        let now = now_ms / LAG_STEP_MS;
        let point = |step| {
            let time_ms = step * LAG_STEP_MS;
            ring.get(step).map(|lag| LagPoint { time_ms, lag })
        };
        (now + 1 - LAG_POINTS as i64..=now)
            .filter_map(point)
            .collect()
    }

    /// Lag rises and falls between commits. So it counts as growing only if its per-minute minimum rose in each of the
    /// last minutes, and ended above all values of the first two minutes.
    pub fn growth(&self, group: &str, filter: Option<TopicFilter<'_>>) -> Option<GrowingLag> {
        let ring = &self.ring(group, filter)?;
        let mut minutes = [(0, 0); GROWTH_MINUTES];
        for (ago, minute) in (0..).zip(minutes.iter_mut().rev()) {
            let last = ring.last_step - ago * STEPS_PER_MINUTE;
            let values = || (0..STEPS_PER_MINUTE).filter_map(move |back| ring.get(last - back));
            *minute = (values().min()?, values().max()?);
        }
        let [(from, first_max), (_, second_max), .., (last_min, _)] = minutes;
        let is_growing = minutes.is_sorted_by(|a, b| a.0 < b.0)
            && last_min > first_max.max(second_max)
            && last_min - from >= GROWTH_RECORDS_MIN;
        is_growing.then(|| GrowingLag {
            group: group.to_owned(),
            from,
            to: ring.get(ring.last_step).unwrap_or(last_min),
            seconds: 60 * GROWTH_MINUTES as u64,
            is_filtered: filter.is_some(),
        })
    }

    pub fn memory_bytes(&self) -> usize {
        self.groups.memory_bytes() + self.topics.memory_bytes()
    }
}

/// A hash table has a control byte for each slot, and is at most seven eighths full.
pub(super) fn table_bytes<K, V>(table: &HashMap<K, V>) -> usize {
    table.capacity() * 8 / 7 * (size_of::<(K, V)>() + 1)
}
