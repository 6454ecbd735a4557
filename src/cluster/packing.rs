//! How many of a node's cores are in use. Pure; times are monotonic.
//!
//! Each core that a request touches adds a wakeup, a write and an fsync. So a lightly loaded core becomes the *guest* of
//! another, its *host*, which runs the guest's partitions too. A node starts spread, packs after a whole window of low
//! load, and spreads at once. If it has to spread again and again, the window grows until it contains the bursts.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Add;
use std::time::Duration;

use ringmain_base::ShardId;
use ringmain_base::compact::SortCompact;

/// Between two [probes](Packing::probe) of a host.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// Between two [rounds](Packing::round).
pub const ROUND_INTERVAL: Duration = Duration::from_secs(2);

const WINDOW_MAX: Duration = Duration::from_secs(20 * 60);
/// It can take so many windows to pack a node, since each pack lowers the load.
const PACKING_WINDOWS: u32 = 4;
/// Two spreads that are further apart, not counting those windows, are unrelated.
const RECURRENCE_MAX: Duration = Duration::from_secs(30 * 60);

/// Cores are packed if their peaks add up to no more than this. Packed, they need less than their sum.
const PACKED_MAX: Load = Load {
    cpu: 0.6,
    memory: 0.25,
};
/// Above this, a host and its guests are split.
const KEPT_MAX: Load = Load {
    cpu: 0.75,
    memory: 0.5,
};

/// A host with so many saturated probes in a row gives up all guests: nothing tells how much more load there is.
const SATURATED_PROBES: u32 = 3;
const SATURATED_CPU: f64 = 0.9;
/// Batching absorbs load, and other processes take CPU time, so waiting work counts too. Below this much CPU time of its
/// own, more cores would not shorten that wait.
const CONTENDED_CPU: f64 = 0.4;
const WAIT_MAX: Duration = Duration::from_millis(10);
/// A host that also waits for fsyncs may never reach [`SATURATED_CPU`]. When its load jumps by this factor, [`KEPT_MAX`] applies.
const BURST_FACTOR: f64 = 2.0;

/// Shares of what one core has.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Load {
    pub cpu: f64,
    /// Of the fullest budget. The tail cache counts as full if it holds one second of writes.
    pub memory: f64,
}

impl Load {
    /// Above 1 if it exceeds `limit`.
    fn over(self, limit: Self) -> f64 {
        (self.cpu / limit.cpu).max(self.memory / limit.memory)
    }

    fn max(self, other: Self) -> Self {
        Self {
            cpu: self.cpu.max(other.cpu),
            memory: self.memory.max(other.memory),
        }
    }
}

impl Add for Load {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            memory: self.memory + other.memory,
        }
    }
}

/// A host since its last probe.
#[derive(Debug, Clone, Copy, Default)]
pub struct Probe {
    pub load: Load,
    /// The share of the time in which it had work, whether or not it had the CPU.
    pub runnable: f64,
    /// How long the probe waited for the core.
    pub wait: Duration,
}

/// Why the cores in use have changed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Change {
    /// With the sum of the cores' peaks.
    Packed(Load),
    /// With the load of the host and its guests.
    Split(ShardId, Load),
    Saturated(ShardId),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits {
    /// By shard. Only cores of the same class are packed together.
    pub classes: Vec<usize>,
    pub in_use_min: usize,
    pub window_min: Duration,
}

/// A host, which comes first, and its guests.
#[derive(Debug)]
struct Group {
    cores: Vec<ShardId>,
    /// In this window.
    peak: Load,
    /// In the last round.
    cpu: f64,
    saturated_probes: u32,
}

impl Group {
    fn new(cores: Vec<ShardId>) -> Self {
        Self {
            cores,
            peak: Load::default(),
            cpu: KEPT_MAX.cpu,
            saturated_probes: 0,
        }
    }

    /// Among idle groups, the smaller one is lighter.
    fn weight(&self) -> f64 {
        self.peak.over(PACKED_MAX) + 0.01 * self.cores.len() as f64
    }
}

/// What a round has led to.
#[derive(Debug, Default)]
pub struct Round {
    pub change: Option<Change>,
    /// A window has ended without a spread, or the shortest one since the node was packed. So the guests' partitions may go to their hosts.
    pub is_calm: bool,
}

#[derive(Debug, Default)]
pub struct Packing {
    limits: Limits,
    /// By host.
    groups: BTreeMap<ShardId, Group>,
    window: Duration,
    window_start: Duration,
    calm_at: Duration,
    /// Of the last spread that followed a pack.
    spread_at: Option<Duration>,
    has_packed: bool,
}

impl Packing {
    /// With all cores in use.
    pub fn new(limits: Limits, now: Duration) -> Self {
        let shards = (0..).map(ShardId).take(limits.classes.len());
        Self {
            groups: shards.map(|it| (it, Group::new(vec![it]))).collect(),
            window: limits.window_min,
            limits,
            window_start: now,
            ..Self::default()
        }
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    pub fn is_enabled(&self) -> bool {
        self.limits.in_use_min < self.limits.classes.len()
    }

    /// By shard. A core that is in use is its own.
    pub fn hosts(&self) -> Vec<ShardId> {
        let mut hosts = vec![ShardId(0); self.limits.classes.len()];
        for (host, group) in &self.groups {
            group
                .cores
                .iter()
                .for_each(|it| hosts[usize::from(it.0)] = *host);
        }
        hosts
    }

    pub fn probe(&mut self, host: ShardId, probe: Probe, now: Duration) -> Option<Change> {
        let group = self.groups.get_mut(&host).filter(|it| it.cores.len() > 1)?;
        let runnable_max = (BURST_FACTOR * group.cpu).clamp(KEPT_MAX.cpu, SATURATED_CPU);
        let is_waiting = probe.runnable >= runnable_max || probe.wait >= WAIT_MAX;
        let is_saturated = probe.load.cpu
            >= if is_waiting {
                CONTENDED_CPU
            } else {
                SATURATED_CPU
            };
        group.saturated_probes = if is_saturated {
            group.saturated_probes + 1
        } else {
            0
        };
        let change = match group.saturated_probes >= SATURATED_PROBES {
            true => Change::Saturated(host),
            false if probe.load.memory > KEPT_MAX.memory => Change::Split(host, probe.load),
            false => return None,
        };
        self.split(host, usize::MAX, now);
        self.back_off(now);
        Some(change)
    }

    /// `loads` are by shard, since the last round.
    pub fn round(&mut self, loads: &[Load], now: Duration) -> Round {
        let (load_of, mut overloaded) = (|it: &ShardId| loads[usize::from(it.0)], Vec::new());
        for (host, group) in &mut self.groups {
            let load = group
                .cores
                .iter()
                .map(load_of)
                .fold(Load::default(), Load::add);
            group.peak = group.peak.max(load);
            group.cpu = load.cpu;
            if group.cores.len() > 1 && load.over(KEPT_MAX) > 1.0 {
                overloaded.push((*host, load));
            }
        }
        let mut round = Round::default();
        for (host, load) in overloaded {
            self.split(host, load.over(PACKED_MAX).ceil() as usize, now);
            // Otherwise the load is of partitions that are still on the guests, and the split costs nothing.
            if load_of(&host).over(KEPT_MAX) > 0.7 * load.over(KEPT_MAX) {
                self.back_off(now);
            }
            round.change = Some(Change::Split(host, load));
        }
        if now >= self.window_start + self.window {
            round = Round {
                change: self.pack(),
                is_calm: true,
            };
            self.start_window(now);
        }
        round.is_calm |=
            self.has_packed && now >= self.calm_at.max(self.window_start) + self.limits.window_min;
        if round.is_calm {
            self.calm_at = now;
        }
        round
    }

    fn start_window(&mut self, now: Duration) {
        self.window_start = now;
        self.groups
            .values_mut()
            .for_each(|it| it.peak = Load::default());
    }

    fn split(&mut self, host: ShardId, parts: usize, now: Duration) {
        let cores = self
            .groups
            .remove(&host)
            .map(|it| it.cores)
            .unwrap_or_default();
        for first in 0..parts.min(cores.len()) {
            let part = cores[first..].iter().copied().step_by(parts);
            self.groups.insert(cores[first], Group::new(part.collect()));
        }
        self.start_window(now);
    }

    fn back_off(&mut self, now: Duration) {
        if std::mem::take(&mut self.has_packed) {
            let interval = self
                .spread_at
                .replace(now)
                .map(|at| now - at)
                .filter(|it| *it <= RECURRENCE_MAX + PACKING_WINDOWS * self.window);
            let window = (2 * interval.unwrap_or_default()).min(WINDOW_MAX);
            self.window = window.max(self.limits.window_min);
        }
    }

    fn pack(&mut self) -> Option<Change> {
        let before = self.groups.len();
        while self.groups.len() > self.limits.in_use_min
            && let Some((one, other)) = self.lightest_pair()
        {
            // The lower one is the host, so that nodes which are alike choose the same.
            let guests = self.groups.remove(&one.max(other))?;
            let group = self.groups.get_mut(&one.min(other))?;
            group.peak = group.peak + guests.peak;
            group.cpu += guests.cpu;
            group.cores.extend(guests.cores);
            group.cores.sort_compact();
            self.has_packed = true;
        }
        let peak = self
            .groups
            .values()
            .map(|it| it.peak)
            .fold(Load::default(), Load::add);
        (self.groups.len() < before).then_some(Change::Packed(peak))
    }

    /// The hosts of two groups that fit one core.
    fn lightest_pair(&self) -> Option<(ShardId, ShardId)> {
        let mut by_weight: Vec<&Group> = self.groups.values().collect();
        by_weight.sort_compact_by(|a, b| a.weight().total_cmp(&b.weight()));
        let class = |it: &Group| self.limits.classes[usize::from(it.cores[0].0)];
        by_weight.iter().enumerate().find_map(|(place, one)| {
            let other = by_weight[..place].iter().find(|it| {
                class(it) == class(one) && (it.peak + one.peak).over(PACKED_MAX) <= 1.0
            })?;
            Some((one.cores[0], other.cores[0]))
        })
    }
}
