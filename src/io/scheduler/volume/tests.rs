//! Commit logs that follow the advice, on a model of a volume that grants both its limits every 100 ms.

use std::collections::VecDeque;

use super::*;

const STEP: Duration = Duration::from_micros(250);
const GRANT_STEPS: u32 = 400;
const SECOND: Duration = Duration::from_secs(1);

const SMALL_VOLUME: Pair<f64> = [40e6, 3_000.0];
const VOLUME: Pair<f64> = [125e6, 3_000.0];
const NVME: Pair<f64> = [3e9, 500_000.0];

/// What clients have in flight at most.
const UNACKNOWLEDGED_BYTES_MAX: f64 = 2e6;
const STAGED_BYTES: f64 = 131_072.0;

enum Work {
    Group {
        core: usize,
        entries: f64,
        since: Duration,
    },
    Staging,
    Read,
}

#[derive(Clone, Default)]
struct Core {
    waiting_bytes: f64,
    in_flight_bytes: f64,
    unstaged_bytes: f64,
    last_turn: Duration,
}

#[derive(Default)]
struct Simulation {
    volume: Volume,
    limits: Pair<f64>,
    granted: Pair<f64>,
    queue: VecDeque<(Pair<f64>, Work)>,
    cores: Vec<Core>,
    /// The offered bytes per second, and those of a reader whose reads count against the same limits.
    load: f64,
    reads: f64,
    unread_bytes: f64,
    steps: u32,
    written: Pair<f64>,
    acknowledged_bytes: f64,
}

/// The results of one run.
#[derive(Debug, Default)]
struct Figures {
    part_of_volume: f64,
    written_per_byte: f64,
    p99: Duration,
    route_changes: usize,
    longest_interval: Duration,
}

impl Simulation {
    fn new(limits: Pair<f64>, cores: usize, load: f64) -> Self {
        Self {
            limits,
            cores: vec![Core::default(); cores],
            load,
            ..Self::default()
        }
    }

    fn run(&mut self, time: Duration) -> Figures {
        let (written, acknowledged) = (self.written[BYTES], self.acknowledged_bytes);
        let (mut figures, mut latencies) = (Figures::default(), Vec::new());
        for _ in 0..time.as_micros() / STEP.as_micros() {
            let before = self.volume.advice();
            self.submit();
            self.steps += 1;
            self.serve(&mut latencies);
            let advice = self.volume.advice();
            figures.route_changes += usize::from(advice.writes_once != before.writes_once);
            figures.longest_interval = figures.longest_interval.max(advice.group_interval);
        }
        latencies.sort();
        let acknowledged = self.acknowledged_bytes - acknowledged;
        Figures {
            part_of_volume: acknowledged / time.as_secs_f64() / self.limits[BYTES],
            written_per_byte: (self.written[BYTES] - written) / acknowledged,
            p99: latencies
                .get(latencies.len() * 99 / 100)
                .copied()
                .unwrap_or_default(),
            ..figures
        }
    }

    fn submit(&mut self) {
        let (now, advice, count) = (
            self.steps * STEP,
            self.volume.advice(),
            self.cores.len() as f64,
        );
        for (nth, core) in self.cores.iter_mut().enumerate() {
            let room = UNACKNOWLEDGED_BYTES_MAX / count - core.in_flight_bytes;
            core.waiting_bytes =
                room.min(core.waiting_bytes + self.load * STEP.as_secs_f64() / count);
            let is_due = now >= next_group_at(core.last_turn, advice.group_interval);
            if core.in_flight_bytes > 0.0 || core.waiting_bytes < 2_048.0 || !is_due {
                continue;
            }
            let entries = std::mem::take(&mut core.waiting_bytes);
            (core.in_flight_bytes, core.last_turn) = (entries, now);
            // New blocks need a commit of the file system's journal.
            let cost = match advice.writes_once {
                true => [entries + 15_000.0, 3.0],
                false => [entries + 2_048.0, 1.0],
            };
            let (since, core_index) = (now, nth);
            self.queue.push_back((
                cost,
                Work::Group {
                    core: core_index,
                    entries,
                    since,
                },
            ));
            core.unstaged_bytes += entries * f64::from(!advice.writes_once);
            while core.unstaged_bytes >= STAGED_BYTES {
                core.unstaged_bytes -= STAGED_BYTES;
                self.queue.push_back(([STAGED_BYTES, 1.0], Work::Staging));
            }
        }
        self.unread_bytes += self.reads * STEP.as_secs_f64();
        if self.unread_bytes >= STAGED_BYTES {
            self.unread_bytes -= STAGED_BYTES;
            self.queue.push_back(([STAGED_BYTES, 1.0], Work::Read));
        }
    }

    fn serve(&mut self, latencies: &mut Vec<Duration>) {
        let now = self.steps * STEP;
        if self.steps % GRANT_STEPS == 1 {
            self.granted =
                [BYTES, OPERATIONS].map(|at| self.granted[at].min(0.0) + self.limits[at] / 10.0);
        }
        while self.granted.iter().all(|it| *it > 0.0)
            && let Some((cost, work)) = self.queue.pop_front()
        {
            for at in [BYTES, OPERATIONS] {
                self.granted[at] -= cost[at];
                self.written[at] += cost[at] * f64::from(!matches!(work, Work::Read));
            }
            if let Work::Group {
                core,
                entries,
                since,
            } = work
            {
                let (group, took) = ((Append::Group, entries as usize + 2_048), now - since);
                self.volume.note_append(now, group, took, took);
                self.cores[core].in_flight_bytes = 0.0;
                self.acknowledged_bytes += entries;
                latencies.push(took);
            }
        }
        if self.steps % GRANT_STEPS == 1 && self.volume.is_sample_due(now) {
            self.volume
                .end_sample(now, self.written.map(|it| it as u64));
        }
    }
}

#[test]
fn a_steady_load_settles_on_the_route_that_fits_and_meets_no_stall() {
    // The fractions of the volume that appends and a reader use, and whether appends are then written once.
    for (load, reads, is_once) in [
        (0.25, 0.0, false),
        (0.55, 0.0, true),
        (0.7, 0.0, true),
        (0.8, 0.0, true),
        (0.4, 0.3, true),
    ] {
        for (limits, cores) in [
            (SMALL_VOLUME, 1),
            (SMALL_VOLUME, 2),
            (VOLUME, 1),
            (VOLUME, 4),
        ] {
            let mut simulation = Simulation::new(limits, cores, load * limits[BYTES]);
            simulation.reads = reads * limits[BYTES];
            simulation.run(20 * SECOND);
            let figures = simulation.run(30 * SECOND);
            let row = format!(
                "{load} {reads} {limits:?} {cores}: {figures:?} {:?}",
                simulation.volume.usage()
            );
            assert_eq!(simulation.volume.advice().writes_once, is_once, "{row}");
            assert_eq!(figures.route_changes, 0, "{row}");
            assert!(figures.part_of_volume > 0.99 * load, "{row}");
            assert!(figures.p99 < Duration::from_millis(10), "{row}");
        }
    }
}

#[test]
fn at_full_speed_bytes_are_written_once_and_eight_cores_get_what_one_does() {
    let [one, eight] = [1, 8].map(|cores| {
        let mut simulation = Simulation::new(VOLUME, cores, 1e9);
        simulation.run(10 * SECOND);
        let figures = simulation.run(20 * SECOND);
        assert!(figures.written_per_byte <= 1.15, "{cores}: {figures:?}");
        assert_eq!(simulation.volume.usage().bottleneck, Some(Resource::Bytes));
        figures.part_of_volume
    });
    assert!(one > 0.95 && eight >= 0.9 * one, "{one} {eight}");
}

#[test]
fn many_small_groups_are_named_as_a_lack_of_operations_and_become_fewer() {
    let mut simulation = Simulation::new(VOLUME, 8, 16e6);
    simulation.run(20 * SECOND);
    let (figures, usage) = (simulation.run(20 * SECOND), simulation.volume.usage());
    assert!(figures.p99 < Duration::from_millis(2), "{figures:?}");
    assert_eq!(usage.limits[BYTES], None);
    assert!((2_700..3_300).contains(&usage.limits[OPERATIONS].unwrap()));
    assert_eq!(usage.bottleneck, Some(Resource::Operations));
}

/// Feeds samples in which appends stall half of the time, with the disk's rates and those of its groups and their entries.
fn after_stalls(samples: impl IntoIterator<Item = (Pair<u64>, u64, u64)>) -> Volume {
    let (mut volume, mut now, mut written) = (Volume::default(), Duration::ZERO, [0, 0]);
    for (rates, groups, entry_bytes) in samples {
        let group = (Append::Group, (entry_bytes / groups) as usize);
        for _ in 0..groups / 2 {
            volume.note_append(now, group, STEP, STEP);
        }
        now += SAMPLE;
        volume.note_append(now, group, SAMPLE / 2, SAMPLE / 2);
        written = [BYTES, OPERATIONS].map(|at| written[at] + rates[at] / 2);
        volume.end_sample(now, written);
    }
    volume
}

#[test]
fn a_lack_of_operations_has_appends_written_once_unless_their_groups_cause_it() {
    for (groups, is_once) in [(700, true), (2_600, false)] {
        let volume = after_stalls([([90_000_000, 3_000], groups, 45_000_000); 4]);
        assert_eq!(volume.usage().bottleneck, Some(Resource::Operations));
        assert_eq!(volume.advice().writes_once, is_once, "{groups}");
    }
}

#[test]
fn a_sample_that_makes_up_for_the_one_before_does_not_hide_the_limit() {
    let samples = [32, 49, 40, 40].map(|it| ([it * 1_000_000, 1_000], 90, 15_000_000));
    let limits = after_stalls(samples).usage().limits;
    assert!(
        (38e6..48e6).contains(&(limits[BYTES].unwrap() as f64)),
        "{limits:?}"
    );
    assert_eq!(limits[OPERATIONS], None);
}

#[test]
fn a_fast_disk_makes_no_group_wait_and_soon_none_after_a_pause() {
    let mut simulation = Simulation::new(NVME, 8, 200e6);
    assert_eq!(simulation.run(10 * SECOND).longest_interval, Duration::ZERO);
    assert_eq!(simulation.volume.advice(), Advice::default());
    simulation.limits = [NVME[BYTES], 100.0];
    simulation.run(3 * SECOND / 2);
    simulation.limits = NVME;
    simulation.run(2 * SECOND);
    assert_eq!(simulation.volume.advice(), Advice::default());
}

#[test]
fn a_lower_load_is_written_twice_again_and_a_limit_is_forgotten_more_slowly_each_time() {
    let mut simulation = Simulation::new(SMALL_VOLUME, 1, 28e6);
    simulation.run(10 * SECOND);
    assert!(simulation.volume.advice().writes_once);
    simulation.load = 4e6;
    simulation.run(2 * SECOND);
    let advice = simulation.volume.advice();
    assert!(advice.is_limited && !advice.writes_once);
    simulation.run(MEMORY_MIN);
    assert_eq!(simulation.volume.advice(), Advice::default());
    simulation.load = 28e6;
    simulation.run(10 * SECOND);
    assert_eq!(simulation.run(2 * MEMORY_MIN).route_changes, 0);
}

#[test]
fn a_limit_follows_a_volume_that_runs_out_of_burst_credits_or_is_enlarged() {
    let mut simulation = Simulation::new(VOLUME, 1, 1e9);
    for rate in [125e6, 40e6, 250e6] {
        simulation.limits[BYTES] = rate;
        simulation.run(15 * SECOND);
        let limit = simulation.volume.usage().limits[BYTES].unwrap() as f64;
        assert!((0.9..1.1).contains(&(limit / rate)), "{limit} for {rate}");
    }
}

#[test]
fn a_stated_limit_counts_without_a_stall() {
    let mut simulation = Simulation::new(NVME, 1, 28e6);
    simulation.volume.state_limits([Some(40_000_000), None]);
    simulation.run(2 * SECOND);
    assert!(simulation.volume.advice().writes_once);
}

#[test]
fn an_fsync_that_is_always_slow_is_no_stall_also_after_an_idle_day() {
    let (mut volume, mut now, mut written) = (Volume::default(), Duration::ZERO, [0, 0]);
    for idle_samples in [0, 200_000] {
        for _ in 0..idle_samples {
            now += SAMPLE;
            volume.end_sample(now, written);
        }
        for _ in 0..2_000 {
            let (fsync, write) = (Duration::from_millis(5), Duration::from_micros(50));
            now += fsync;
            volume.note_append(now, (Append::Direct, 131_072), write, write);
            volume.note_append(now, (Append::Group, 8_192), fsync, fsync);
            written = [written[BYTES] + 140_000, written[OPERATIONS] + 2];
            if volume.is_sample_due(now) {
                volume.end_sample(now, written);
            }
        }
        assert_eq!(volume.advice(), Advice::default());
    }
}
