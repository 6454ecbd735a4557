//! Decides how many of a node's cores are in use. Pure; times are monotonic.
//!
//! Each core that a request touches adds a wakeup, a write and an fsync. So a lightly loaded core is *packed* onto a
//! *host core*, which also runs its partitions. A node starts spread, packs after a whole window of low load, and
//! spreads without delay. If it has to spread repeatedly, the window grows until it contains the bursts.
//!
//! A host core gets the budgets of its packed cores, but not their CPUs, commit logs or disk threads. So those make up
//! a [`Load`].
//!
//! If other processes delay a host core, the node spreads, and later chooses a freer core. `node.id` breaks ties, so
//! that nodes on one machine choose different host cores.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Add;
use std::time::Duration;

use ringmain_base::ShardId;
use ringmain_base::compact::SortCompact;
use ringmain_base::limits::COMMIT_WIDTH_MAX;

/// The interval between [probes](Packing::probe) of a host core.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between [rounds](Packing::round).
pub const ROUND_INTERVAL: Duration = Duration::from_secs(2);

const WINDOW_MAX: Duration = Duration::from_secs(20 * 60);
/// Packing a node can take this many windows, since each step lowers the load.
const PACKING_WINDOWS: u32 = 4;
/// Two spreads that are further apart than this, not counting the packing windows, are unrelated.
const RECURRENCE_MAX: Duration = Duration::from_secs(30 * 60);

/// Cores are packed if their peaks add up to no more than this. Once packed, they need less than that sum.
const PACKED_MAX: Limit = Limit {
    cpu: 0.6,
    memory: 0.25,
    disk: 0.25,
    recycling: 0.1,
};
/// A packed group is split above this load.
const SPLIT_THRESHOLD: Limit = Limit {
    cpu: 0.75,
    memory: 0.5,
    disk: 0.6,
    recycling: 0.2,
};
/// The last two groups of a class are packed on trial up to this CPU time, since one group has no messages between cores.
const TRIED_CPU_MAX: f64 = 0.8;
/// The trial fails if CPU time exceeds this at the end of its first window. Closer to [`SPLIT_THRESHOLD`], noise would
/// eventually split the group.
const PASSED_CPU_MAX: f64 = 0.68;
/// After a group was too busy, the next trial needs a load that is lower by this factor.
const RETRY_FACTOR: f64 = 0.9;

/// A host core that waits for its CPU for this fraction of the time is contended, if other processes use that CPU more
/// than a packed core's CPU by [`NEIGHBOURS_GAP`].
const CONTENDED_DELAY: f64 = 0.1;
const NEIGHBOURS_GAP: f64 = 0.3;

/// The minimum commit rate, per second, that recycling is compared with, because a few fsyncs cost nothing.
const COMMITS_MIN: f64 = 10.0;
/// At the limit of [`SPLIT_THRESHOLD`], recycling may spend four fifths of the fsyncs that packing saves.
const SAVED_WEIGHT: f64 = 4.0;

/// After this many saturated probes in a row, a host core releases all its packed cores, because the excess load cannot
/// be measured.
const SATURATED_PROBES: u32 = 3;
const SATURATED_CPU: f64 = 0.9;
/// Batching absorbs load, and other processes take CPU time, so waiting work also counts as saturation. But if the core
/// uses less CPU time than this, more cores would not shorten the wait.
const CONTENDED_CPU: f64 = 0.4;
const WAIT_MAX: Duration = Duration::from_millis(10);
/// A host core that also waits for fsyncs may never reach [`SATURATED_CPU`]. When its load jumps by this factor,
/// [`SPLIT_THRESHOLD`] applies.
const BURST_FACTOR: f64 = 2.0;

/// A limit for each component of a [`Load`].
#[derive(Debug, Clone, Copy)]
struct Limit {
    cpu: f64,
    memory: f64,
    disk: f64,
    recycling: f64,
}

/// Fractions of one core's resources.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Load {
    pub cpu: f64,
    /// The used fraction of the fullest budget. The tail cache counts as full if it holds one second of writes.
    pub memory: f64,
    /// The used fraction of the fsyncs that a core can have in flight for large batches. At least 1 if its commit log
    /// is behind.
    pub disk: f64,
    pub log: LogLoad,
}

/// A commit log's work. Each recycling costs an fsync for each partition, so with the bytes and the partitions of eight
/// cores, one log needs eight times the fsyncs of eight logs.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct LogLoad {
    pub partitions: f64,
    /// Per second, counting the entries but not the padding.
    pub recyclings: f64,
    /// Per second.
    pub commits: f64,
    /// Per second: the partitions in each commit, counted up to [`COMMIT_WIDTH_MAX`].
    pub widths: f64,
    /// The number of cores that these partitions come from.
    pub cores: f64,
    /// An upper bound of the recyclings that one commit's padding causes.
    pub recyclings_per_commit: f64,
}

impl LogLoad {
    /// The fsyncs of recycling, relative to the commits and to the fsyncs that packing saves.
    pub fn recycling(self) -> f64 {
        let recyclings = self.recyclings + self.commits * self.recyclings_per_commit;
        // Without packing, a commit would be one commit on each core that has one of its partitions.
        let width = (self.widths / self.commits.max(1.0)).clamp(1.0, COMMIT_WIDTH_MAX as f64);
        let cores = self.cores.max(1.0);
        let touched_cores = cores * (1.0 - (1.0 - 1.0 / cores).powf(width));
        let saved = self.commits * (touched_cores - 1.0);
        self.partitions * recyclings / (self.commits + SAVED_WEIGHT * saved).max(COMMITS_MIN)
    }
}

impl Load {
    /// Above 1 if it exceeds `limit`.
    fn over(self, limit: Limit) -> f64 {
        (self.cpu / limit.cpu)
            .max(self.memory / limit.memory)
            .max(self.disk / limit.disk)
            .max(self.log.recycling() / limit.recycling)
    }

    fn max(self, other: Self) -> Self {
        Self {
            cpu: self.cpu.max(other.cpu),
            memory: self.memory.max(other.memory),
            disk: self.disk.max(other.disk),
            log: match self.log.recycling() > other.log.recycling() {
                true => self.log,
                false => other.log,
            },
        }
    }
}

impl Add for Load {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let (log, more) = (self.log, other.log);
        Self {
            cpu: self.cpu + other.cpu,
            memory: self.memory + other.memory,
            disk: self.disk + other.disk,
            log: LogLoad {
                partitions: log.partitions + more.partitions,
                recyclings: log.recyclings + more.recyclings,
                // Packed cores share their commits.
                commits: log.commits.max(more.commits),
                widths: log.widths + more.widths,
                cores: log.cores + more.cores,
                recyclings_per_commit: log.recyclings_per_commit.max(more.recyclings_per_commit),
            },
        }
    }
}

/// A core's measurements since its last probe or round.
#[derive(Debug, Clone, Copy, Default)]
pub struct Probe {
    pub load: Load,
    /// The fraction of the time in which the core had work, whether or not it had the CPU.
    pub runnable: f64,
    /// How long the probe waited for the core.
    pub wait: Duration,
    /// The fraction of the time in which the core waited for a CPU.
    pub delay: f64,
    /// The fraction of its CPU that other processes have used. Known only in a round, and only for a pinned core.
    pub neighbours: f64,
}

/// Why the cores in use have changed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Change {
    /// With the sum of the cores' peaks.
    Packed(Load),
    /// With the load of the host core and its packed cores.
    Split(ShardId, Load),
    Saturated(ShardId),
    /// Other processes delay the host core, while a packed core's CPU has idle time.
    Contended(ShardId),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits {
    /// By shard. Only cores of the same class are packed together.
    pub classes: Vec<usize>,
    pub in_use_min: usize,
    pub window_min: Duration,
    /// Among equal cores, the first from this index on becomes the host core. Nodes that may share a machine use
    /// different values.
    pub first_host: usize,
}

/// A host core, followed by the cores that are packed onto it.
#[derive(Debug)]
struct Group {
    cores: Vec<ShardId>,
    /// The peak in the current window.
    peak: Load,
    /// The CPU load in the last round.
    cpu: f64,
    /// Other processes' use of the host core's CPU in the last round.
    neighbours: f64,
    saturated_probes: u32,
    /// If the group is on trial, the sum of the peaks of the groups that were merged into it.
    tried_cpu: Option<f64>,
}

impl Group {
    fn new(cores: Vec<ShardId>) -> Self {
        Self {
            cores,
            peak: Load::default(),
            cpu: SPLIT_THRESHOLD.cpu,
            neighbours: 0.0,
            saturated_probes: 0,
            tried_cpu: None,
        }
    }

    /// Among idle groups, the smaller one is lighter.
    fn weight(&self) -> f64 {
        self.peak.over(PACKED_MAX) + 0.01 * self.cores.len() as f64
    }
}

/// The result of a round.
#[derive(Debug, Default)]
pub struct Round {
    pub change: Option<Change>,
    /// A window has ended without a spread, or the minimum window has passed on a packed node. Partitions of packed
    /// cores may now move to their host cores.
    pub is_calm: bool,
}

#[derive(Debug, Default)]
pub struct Packing {
    limits: Limits,
    /// By host core.
    groups: BTreeMap<ShardId, Group>,
    window: Duration,
    window_start: Duration,
    calm_at: Duration,
    /// The time of the last spread that followed a pack.
    spread_at: Option<Duration>,
    has_packed: bool,
    tried_cpu_max: f64,
}

impl Packing {
    /// Starts with all cores in use.
    pub fn new(limits: Limits, now: Duration) -> Self {
        let shards = (0..).map(ShardId).take(limits.classes.len());
        Self {
            groups: shards.map(|it| (it, Group::new(vec![it]))).collect(),
            window: limits.window_min,
            limits,
            window_start: now,
            tried_cpu_max: TRIED_CPU_MAX,
            ..Self::default()
        }
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    pub fn is_enabled(&self) -> bool {
        self.limits.in_use_min < self.limits.classes.len()
    }

    /// The host core of each shard. A core that is in use is its own host.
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
        let runnable_max = (BURST_FACTOR * group.cpu).clamp(SPLIT_THRESHOLD.cpu, SATURATED_CPU);
        let is_waiting = probe.runnable >= runnable_max || probe.wait >= WAIT_MAX;
        let is_saturated = probe.load.cpu
            >= if is_waiting {
                CONTENDED_CPU
            } else {
                SATURATED_CPU
            };
        let is_held_back = probe.load.disk > SPLIT_THRESHOLD.disk;
        group.saturated_probes = if is_saturated || is_held_back {
            group.saturated_probes + 1
        } else {
            0
        };
        let change = match group.saturated_probes >= SATURATED_PROBES {
            true if is_saturated => Change::Saturated(host),
            true => Change::Split(host, probe.load),
            false if probe.load.memory > SPLIT_THRESHOLD.memory => Change::Split(host, probe.load),
            false => return None,
        };
        self.split(host, usize::MAX, now);
        self.back_off(now);
        Some(change)
    }

    /// `cores` has each shard's measurements since the last round.
    pub fn round(&mut self, cores: &[Probe], now: Duration) -> Round {
        let of = |it: &ShardId| {
            let mut core = cores[usize::from(it.0)];
            // The core wanted a whole CPU, however little it got. Unpinned cores may have no other CPU to move to.
            if core.neighbours > 0.0 && core.load.cpu + core.delay >= SATURATED_CPU {
                core.load.cpu = core.load.cpu.max(SATURATED_CPU);
            }
            core
        };
        let (mut overloaded, mut contended) = (Vec::new(), Vec::new());
        for (host, group) in &mut self.groups {
            let loads = group.cores.iter().map(|it| of(it).load);
            // The commit logs of the packed cores still count partitions that have left.
            let load = Load {
                log: LogLoad {
                    cores: group.cores.len() as f64,
                    ..of(host).load.log
                },
                ..loads.fold(Load::default(), Load::add)
            };
            group.peak = group.peak.max(load);
            (group.cpu, group.neighbours) = (load.cpu, of(host).neighbours);
            let cpu = match group.tried_cpu {
                None => SPLIT_THRESHOLD.cpu,
                // The moves cost CPU time, and connections follow later.
                Some(_) if now < self.window_start + self.limits.window_min => SATURATED_CPU,
                Some(_) => PASSED_CPU_MAX,
            };
            let limit = Limit {
                cpu,
                ..SPLIT_THRESHOLD
            };
            let has_time = |it| of(it).neighbours + NEIGHBOURS_GAP < group.neighbours;
            if of(host).delay >= CONTENDED_DELAY && group.cores.iter().any(has_time) {
                contended.push(*host);
            } else if group.cores.len() > 1 && load.over(limit) > 1.0 {
                overloaded.push((*host, load));
            }
        }
        let mut round = Round::default();
        for host in contended {
            self.split(host, usize::MAX, now);
            self.back_off(now);
            round.change = Some(Change::Contended(host));
        }
        for (host, load) in overloaded {
            if load.cpu > SPLIT_THRESHOLD.cpu {
                self.tried_cpu_max = self.tried_cpu_max.min(RETRY_FACTOR * SPLIT_THRESHOLD.cpu);
            }
            self.split(host, load.over(PACKED_MAX).ceil() as usize, now);
            // Backs off only if most of the load is on the host core. Otherwise the partitions are still on the packed
            // cores, and the split costs nothing.
            if of(&host).load.over(SPLIT_THRESHOLD) > 0.7 * load.over(SPLIT_THRESHOLD) {
                self.back_off(now);
            }
            round.change = Some(Change::Split(host, load));
        }
        if now >= self.window_start + self.window {
            self.groups.values_mut().for_each(|it| it.tried_cpu = None);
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
        for group in self.groups.values_mut() {
            group.peak = Load::default();
        }
    }

    fn split(&mut self, host: ShardId, parts: usize, now: Duration) {
        let Some(Group {
            cores, tried_cpu, ..
        }) = self.groups.remove(&host)
        else {
            return;
        };
        if let Some(cpu) = tried_cpu {
            self.tried_cpu_max = self.tried_cpu_max.min(RETRY_FACTOR * cpu);
        }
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
            let (host, packed_core) = self.host_first(one, other);
            let packed_group = self.groups.remove(&packed_core)?;
            let is_last = self.count_of_class(host) == 1;
            let group = self.groups.get_mut(&host)?;
            group.peak = group.peak + packed_group.peak;
            group.cpu += packed_group.cpu;
            group.cores.extend(packed_group.cores);
            group.cores[1..].sort_compact();
            group.tried_cpu = Some(group.peak.cpu).filter(|it| *it > PACKED_MAX.cpu);
            if is_last && group.tried_cpu.is_none() {
                self.tried_cpu_max = TRIED_CPU_MAX;
            }
            self.has_packed = true;
        }
        let peak = self
            .groups
            .values()
            .map(|it| it.peak)
            .fold(Load::default(), Load::add);
        (self.groups.len() < before).then_some(Change::Packed(peak))
    }

    fn class(&self, shard: ShardId) -> usize {
        self.limits.classes[usize::from(shard.0)]
    }

    /// The number of groups in the shard's class.
    fn count_of_class(&self, shard: ShardId) -> usize {
        let hosts = self.groups.keys();
        hosts
            .filter(|it| self.class(**it) == self.class(shard))
            .count()
    }

    fn host_first(&self, one: ShardId, other: ShardId) -> (ShardId, ShardId) {
        let count = self.limits.classes.len();
        let rank =
            |it: ShardId| (usize::from(it.0) + count - self.limits.first_host % count) % count;
        let gap = self.groups[&other].neighbours - self.groups[&one].neighbours;
        match gap > NEIGHBOURS_GAP || (gap >= -NEIGHBOURS_GAP && rank(one) < rank(other)) {
            true => (one, other),
            false => (other, one),
        }
    }

    /// The host cores of two groups that fit on one core.
    fn lightest_pair(&self) -> Option<(ShardId, ShardId)> {
        let mut by_weight: Vec<&Group> = self.groups.values().collect();
        by_weight.sort_compact_by(|a, b| a.weight().total_cmp(&b.weight()));
        by_weight.iter().enumerate().find_map(|(place, one)| {
            let limit = Limit {
                cpu: match self.count_of_class(one.cores[0]) {
                    2 => self.tried_cpu_max.max(PACKED_MAX.cpu),
                    _ => PACKED_MAX.cpu,
                },
                ..PACKED_MAX
            };
            let other = by_weight[..place].iter().find(|it| {
                self.class(it.cores[0]) == self.class(one.cores[0])
                    && (it.peak + one.peak).over(limit) <= 1.0
            })?;
            Some((one.cores[0], other.cores[0]))
        })
    }
}
