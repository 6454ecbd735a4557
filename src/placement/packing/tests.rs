//! The policy on a simulated node of 64 cores. [`machine`] adds a disk, memory and neighbours.

mod machine;

use std::f64::consts::TAU;

use super::*;
use ringmain_io::sim_disk::SimRandom;

const CORES: usize = 64;
const WINDOW_MIN: Duration = Duration::from_secs(10);
/// What a core costs just for being in use.
const OVERHEAD: f64 = 0.02;

struct Node {
    packing: Packing,
    random: SimRandom,
    now: Duration,
    changes: usize,
    /// The longest time for which a host had more work than CPU.
    overload_max: Duration,
}

impl Node {
    fn new() -> Self {
        Self::with(1, |_| 0)
    }

    fn with(in_use_min: usize, class: fn(usize) -> usize) -> Self {
        let limits = Limits {
            classes: (0..CORES).map(class).collect(),
            in_use_min,
            window_min: WINDOW_MIN,
            first_host: 0,
        };
        Self {
            packing: Packing::new(limits, Duration::ZERO),
            random: SimRandom::new(1),
            now: Duration::ZERO,
            changes: 0,
            overload_max: Duration::ZERO,
        }
    }

    /// `cores` gives the node's work at a given second, which its partitions share evenly.
    fn run(&mut self, seconds: u64, cores: impl Fn(f64) -> f64) {
        self.run_with_hot(seconds, cores, 0.0);
    }

    /// Core 5 has `hot` extra load. Each core's work varies by a fifth from probe to probe.
    fn run_with_hot(&mut self, seconds: u64, cores: impl Fn(f64) -> f64, hot: f64) {
        let probes = ROUND_INTERVAL.div_duration_f64(PROBE_INTERVAL).round();
        let mut overload = Duration::ZERO;
        for _ in 0..seconds / ROUND_INTERVAL.as_secs() {
            let mut loads = [Probe::default(); CORES];
            for _ in 0..probes as usize {
                self.now += PROBE_INTERVAL;
                let (each, mut hosts) = (cores(self.now.as_secs_f64()) / CORES as f64, Vec::new());
                for (host, Group { cores, .. }) in &self.packing.groups {
                    let hot = if hot > 0.0 && cores.contains(&ShardId(5)) {
                        hot
                    } else {
                        0.0
                    };
                    let noise = 0.8 + self.random.below(400) as f64 / 1000.0;
                    let work = noise * (OVERHEAD + hot + each * cores.len() as f64);
                    loads[usize::from(host.0)].load.cpu += work.min(1.0) / probes;
                    if cores.len() > 1 {
                        hosts.push((*host, work));
                    }
                }
                overload =
                    (overload + PROBE_INTERVAL) * u32::from(hosts.iter().any(|it| it.1 > 1.0));
                self.overload_max = self.overload_max.max(overload);
                for (host, work) in hosts {
                    let change = self
                        .packing
                        .probe(host, probe(work.min(1.0), 0.0, 0), self.now);
                    self.changes += usize::from(change.is_some());
                }
            }
            self.changes += usize::from(self.packing.round(&loads, self.now).change.is_some());
        }
        assert!(
            self.overload_max <= Duration::from_millis(500),
            "{:?}",
            self.overload_max
        );
    }

    fn in_use(&self) -> usize {
        self.packing.groups.len()
    }

    fn take_changes(&mut self) -> usize {
        std::mem::take(&mut self.changes)
    }

    /// Asserts that at most three times as many cores are in use as the work would fill.
    #[track_caller]
    fn assert_fits(&self, cores: f64) {
        let in_use = self.in_use() as f64;
        assert!(
            (cores..=3.0 * cores + 1.0).contains(&in_use),
            "{in_use} for {cores}"
        );
    }
}

fn probe(cpu: f64, memory: f64, wait_ms: u64) -> Probe {
    Probe {
        load: Load {
            cpu,
            memory,
            ..Load::default()
        },
        runnable: cpu,
        wait: Duration::from_millis(wait_ms),
        ..Probe::default()
    }
}

#[test]
fn a_steady_load_is_packed_within_a_minute_and_stays() {
    for cores in [0.0, 0.3, 0.7, 1.5, 3.0, 12.0, 40.0] {
        let mut node = Node::new();
        node.run(60, |_| cores);
        node.assert_fits(cores);
        node.take_changes();
        node.run(1800, |_| cores);
        assert_eq!(node.changes, 0, "{cores}");
    }
}

#[test]
fn a_step_up_spreads_at_once_and_a_step_down_packs_within_a_minute() {
    let mut node = Node::new();
    node.run(60, |_| 0.3);
    node.run(2, |_| 3.0);
    assert_eq!(node.in_use(), CORES);
    node.run(60, |_| 3.0);
    node.assert_fits(3.0);
    node.run(60, |_| 0.3);
    assert_eq!(node.in_use(), 1);
}

#[test]
fn a_ramp_only_adds_cores() {
    let mut node = Node::new();
    node.run(60, |_| 0.1);
    for _ in 0..360 {
        let before = node.in_use();
        node.run(10, |second| second / 100.0 - 0.5);
        assert!(node.in_use() >= before);
    }
    assert_eq!((node.in_use(), node.overload_max), (CORES, Duration::ZERO));
}

#[test]
#[ignore = "long"]
fn a_daily_wave_is_followed_without_overload() {
    let wave = |second: f64| 6.1 - 6.0 * (TAU * second / 86_400.0).cos();
    let mut node = Node::new();
    node.run(43_200, wave);
    node.assert_fits(12.1);
    let at_noon = node.in_use();
    node.run(43_200, wave);
    assert_eq!((node.in_use(), node.overload_max), (1, Duration::ZERO));
    // Each core is added once and given up once, after the startup.
    assert!(node.changes <= 2 * at_noon + 3, "{}", node.changes);
}

#[test]
fn a_burst_each_minute_keeps_its_cores_until_the_bursts_end() {
    for peak in [0.8, 3.0, 30.0] {
        let bursts = |second: f64| if second % 60.0 > 55.0 { peak } else { 0.3 };
        let mut node = Node::new();
        node.run(600, bursts);
        node.take_changes();
        node.run(3600, bursts);
        assert_eq!(node.changes, 0, "{peak}");
        node.assert_fits(peak);
        node.run(600, |_| 0.3);
        assert_eq!(node.in_use(), 1);
        // New partitions do not wait for the end of a long window.
        let mut rounds = (1..=5).map(|it| {
            node.packing
                .round(&[Probe::default(); CORES], node.now + it * ROUND_INTERVAL)
        });
        assert!(rounds.any(|it| it.is_calm));
    }
}

#[test]
fn bursts_that_are_too_short_for_a_round_are_retried_ever_more_rarely() {
    let bursts = |second: f64| if second % 60.0 > 59.5 { 1.3 } else { 0.0 };
    let mut node = Node::new();
    node.run(3600, bursts);
    node.take_changes();
    node.run(3600, bursts);
    assert!(node.changes <= 6, "{}", node.changes);
}

#[test]
fn a_hot_partition_gets_a_core_of_its_own() {
    for hot in [0.8, 2.0] {
        let mut node = Node::new();
        node.run(60, |_| 0.2);
        node.run_with_hot(60, |_| 0.2, hot);
        assert_eq!(node.packing.groups[&ShardId(5)].cores, [ShardId(5)]);
        node.take_changes();
        node.run_with_hot(1800, |_| 0.2, hot);
        assert_eq!((node.in_use(), node.changes), (2, 0));
    }
}

#[test]
fn classes_and_the_minimum_are_kept() {
    let mut node = Node::with(1, |core| core % 3);
    node.run(60, |_| 0.1);
    assert_eq!(
        node.packing.hosts(),
        Vec::from_iter((0..64).map(|it| ShardId(it % 3)))
    );
    for in_use_min in [4, CORES] {
        let mut node = Node::with(in_use_min, |_| 0);
        node.run(60, |_| 0.1);
        assert!(
            node.packing
                .groups
                .values()
                .all(|it| it.cores.len() == CORES / in_use_min)
        );
    }
}

#[test]
fn waiting_work_and_a_filling_budget_spread_a_host() {
    for (probe, in_use) in [
        (probe(0.5, 0.4, 1), 1),
        (probe(0.7, 0.0, 1), 1),
        (probe(0.8, 0.0, 1), CORES),
        (probe(0.1, 0.0, 50), 1),
        (probe(0.5, 0.0, 50), CORES),
        (probe(0.1, 0.6, 0), CORES),
    ] {
        let mut node = Node::new();
        node.run(60, |_| 0.1);
        for _ in 0..SATURATED_PROBES {
            node.packing.probe(ShardId(0), probe, node.now);
        }
        assert_eq!(node.in_use(), in_use, "{probe:?}");
    }
    let mut node = Node::new();
    node.packing.round(&[probe(0.0, 0.1, 0); CORES], WINDOW_MIN);
    assert_eq!(node.in_use(), CORES / 2);
}
