//! The rules on models of three disks, and the scheduler on real executors.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Serves operations in order. Each takes a fixed time and its transfer, and then a latency that others may overlap.
#[derive(Clone, Copy)]
struct Model {
    operation_us: f64,
    bytes_per_us: f64,
    latency_us: u64,
}

const NVME: Model = Model {
    operation_us: 4.0,
    bytes_per_us: 2_000.0,
    latency_us: 60,
};
/// 3,000 IOPS and 125 MB/s.
const CLOUD_VOLUME: Model = Model {
    operation_us: 333.0,
    bytes_per_us: 125.0,
    latency_us: 700,
};
const HARD_DISK: Model = Model {
    operation_us: 8_000.0,
    bytes_per_us: 150.0,
    latency_us: 0,
};

/// Issues one piece at a time, forever.
struct Job {
    class: IoClass,
    is_write: bool,
    ticket: Option<Ticket>,
    running: Option<Running>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Commit,
    Committed { since: Duration },
    RequestPermit(usize),
    Done(usize),
}

struct Simulation {
    model: Model,
    rules: Rules,
    shares: Shares,
    jobs: Vec<Job>,
    now: Duration,
    free_at: Duration,
    events: BinaryHeap<Reverse<(Duration, Event)>>,
    commits: Option<usize>,
    latencies: Vec<Duration>,
}

impl Simulation {
    /// Commits of `commits` bytes follow each other, with a short pause.
    fn new(model: Model, commits: Option<usize>) -> Self {
        let mut simulation = Self {
            model,
            rules: Rules::default(),
            shares: Shares::default(),
            jobs: Vec::new(),
            now: Duration::ZERO,
            free_at: Duration::ZERO,
            events: BinaryHeap::from([Reverse((Duration::ZERO, Event::Commit))]),
            commits,
            latencies: Vec::new(),
        };
        simulation.run(SECOND / 4);
        simulation
    }

    fn add(&mut self, class: IoClass, is_write: bool, count: usize) {
        for _ in 0..count {
            self.at(self.now, Event::RequestPermit(self.jobs.len()));
            self.jobs.push(Job {
                class,
                is_write,
                ticket: None,
                running: None,
            });
        }
    }

    fn at(&mut self, time: Duration, event: Event) {
        self.events.push(Reverse((time, event)));
    }

    fn submit(&mut self, bytes: usize, event: Event) {
        let service_us = self
            .model
            .operation_us
            .max(bytes as f64 / self.model.bytes_per_us);
        self.free_at = self.free_at.max(self.now) + Duration::from_secs_f64(service_us / 1e6);
        self.at(
            self.free_at + Duration::from_micros(self.model.latency_us),
            event,
        );
    }

    /// Returns each class's bytes per second.
    fn run(&mut self, time: Duration) -> Vec<f64> {
        let (end, before) = (self.now + time, self.rules.usage(self.now));
        self.latencies.clear();
        while self.events.peek().is_some_and(|it| it.0.0 < end) {
            let event;
            Reverse((self.now, event)) = self.events.pop().unwrap();
            self.handle(&event);
            if let Some(next) = self.rules.take_next(self.now) {
                let job = self.jobs.iter().position(|it| it.ticket == Some(next));
                self.at(self.now, Event::RequestPermit(job.unwrap()));
            }
        }
        self.now = end;
        let usage = self.rules.usage(end).into_iter().zip(before);
        let rate = |(after, before): (ClassUsage, ClassUsage)| {
            (after.bytes - before.bytes) as f64 / time.as_secs_f64()
        };
        usage.map(rate).collect()
    }

    fn handle(&mut self, event: &Event) {
        let now = self.now;
        match (event, self.commits) {
            (Event::Commit | Event::Committed { .. }, None) => {}
            (Event::Commit, Some(bytes)) => self.submit(bytes, Event::Committed { since: now }),
            (Event::Committed { since }, Some(bytes)) => {
                self.rules.note_written(bytes);
                self.rules.note_commit(now, bytes, now - *since);
                self.latencies.push(now - *since);
                self.at(now + Duration::from_micros(300), Event::Commit);
            }
            (Event::RequestPermit(nth), _) if self.jobs[*nth].running.is_some() => {}
            (Event::RequestPermit(nth), _) => self.request_permit(*nth),
            (Event::Done(nth), _) => {
                self.rules
                    .finish(now, &self.jobs[*nth].running.take().unwrap());
                self.at(now + Duration::from_micros(5), Event::RequestPermit(*nth));
            }
        }
    }

    fn request_permit(&mut self, nth: usize) {
        let (now, job) = (self.now, &mut self.jobs[nth]);
        let bytes = match job.is_write {
            true => self.rules.is_contended(now).then_some(PIECE_BYTES),
            false => self.rules.read_bytes_max(now),
        };
        let piece = Piece {
            class: job.class,
            bytes: bytes.unwrap_or(1 << 20),
            is_write: job.is_write,
        };
        let enqueue = || self.rules.enqueue(now, piece, self.shares);
        let ticket = *job.ticket.get_or_insert_with(enqueue);
        match self.rules.start(now, ticket) {
            Start::Now(running) => {
                let piece = running.piece;
                (job.ticket, job.running) = (None, Some(running));
                self.rules
                    .note_written(piece.bytes * usize::from(piece.is_write));
                self.submit(piece.bytes, Event::Done(nth));
            }
            Start::After(pause) => self.at(now + pause, Event::RequestPermit(nth)),
            Start::Behind => {}
        }
    }

    /// Returns a quantile of the commit latencies in the last run.
    fn latency(&mut self, quantile: f64) -> f64 {
        self.latencies.sort();
        self.latencies[((self.latencies.len() - 1) as f64 * quantile) as usize].as_secs_f64()
    }
}

#[test]
fn small_commits_stay_fast_and_no_class_starves_on_any_disk() {
    let mut is_met = true;
    // The model, the maximum growth of the p99, and the minimum MB/s of all background work.
    for (model, growth_max, rate_min) in [
        (NVME, 4.0, 400.0),
        (CLOUD_VOLUME, 3.0, 20.0),
        (HARD_DISK, 3.0, 1.0),
    ] {
        let mut simulation = Simulation::new(model, Some(4096));
        let alone = simulation.latency(0.99);
        for class in IoClass::ALL {
            let is_read = matches!(
                class,
                IoClass::Scrubbing | IoClass::Uploads | IoClass::CatchUp
            );
            simulation.add(class, !is_read, 4);
        }
        simulation.run(4 * SECOND);
        let rates = simulation.run(8 * SECOND);
        let (growth, rate) = (simulation.latency(0.99) / alone, rates.iter().sum::<f64>());
        println!("p99 {growth:.1} times, {:.1} MB/s: {rates:.0?}", rate / 1e6);
        is_met &= growth <= growth_max && rate >= rate_min * 1e6;
        assert!(rates.iter().all(|it| *it > rate / 20.0));
        assert!(simulation.rules.peak_write_bytes() <= 256 << 10);
    }
    assert!(is_met);
}

#[test]
fn background_work_has_the_whole_disk_without_small_commits() {
    for model in [NVME, CLOUD_VOLUME, HARD_DISK] {
        let mut simulation = Simulation::new(model, Some(4096));
        simulation.add(IoClass::WriteBack, true, 8);
        simulation.run(SECOND);
        simulation.commits = None;
        simulation.run(2 * SECOND);
        let rate: f64 = simulation.run(4 * SECOND).iter().sum();
        assert!(rate > 0.85e6 * model.bytes_per_us, "{rate}");
    }
}

#[test]
fn classes_get_the_time_by_their_shares_however_many_pieces_they_queue() {
    let mut simulation = Simulation::new(HARD_DISK, Some(4096));
    simulation.shares.0[IoClass::Compaction as usize] = 300;
    simulation.add(IoClass::WriteBack, true, 64);
    simulation.add(IoClass::Compaction, true, 2);
    let rates = simulation.run(60 * SECOND);
    let ratio = rates[IoClass::Compaction as usize] / rates[IoClass::WriteBack as usize];
    assert!((2.5..3.5).contains(&ratio), "{ratio}");
}

#[test]
fn commits_that_are_late_beside_no_read_do_not_throttle_readers() {
    let mut window = window::Window::default();
    let at_first = window.bytes();
    for nth in 0..3000 {
        window.interval.background_bytes += 1 << 20;
        window.interval.was_limiting = true;
        let took = Duration::from_micros(if nth % 50 == 49 { 5000 } else { 500 });
        window.note_commit(Duration::from_millis(nth), 4096, took, true, false);
    }
    assert_eq!(window.bytes(), 4 * at_first);
}

#[test]
fn a_reader_keeps_up_with_appends_even_if_that_delays_them() {
    let mut simulation = Simulation::new(CLOUD_VOLUME, Some(64 << 10));
    simulation.add(IoClass::CatchUp, false, 4);
    simulation.run(10 * SECOND);
    let read = simulation.run(10 * SECOND)[IoClass::CatchUp as usize];
    let appended = (simulation.latencies.len() << 16) as f64 / 10.0;
    assert!(read > appended, "{read} and {appended}");
}

#[test]
fn write_back_takes_what_a_known_limit_leaves_and_holds_no_other_class_up() {
    let mut simulation = Simulation::new(NVME, Some(4096));
    simulation
        .rules
        .volume
        .state_limits([Some(10_000_000), None]);
    simulation.add(IoClass::WriteBack, true, 4);
    simulation.add(IoClass::Recycling, true, 4);
    let rates = simulation.run(4 * SECOND);
    assert!(
        (7e6..9e6).contains(&rates[IoClass::WriteBack as usize]),
        "{rates:?}"
    );
    assert!(rates[IoClass::Recycling as usize] > 100e6, "{rates:?}");
}

/// Runs `work` under continuous small commits.
fn beside_commits<T>(work: impl FnOnce(&Scheduler) -> T) -> T {
    let scheduler = Scheduler::of(Some(&Device::new(30 * SECOND)));
    let far_ahead = 3_600 * SECOND;
    for _ in 0..2 {
        let rules = &mut scheduler.shared().unwrap().lock().rules;
        rules.note_commit(far_ahead, 4096, Duration::ZERO);
    }
    work(&scheduler)
}

#[test]
fn the_writes_of_all_executors_together_stay_within_the_limit() {
    for executors in [1, 8, 32] {
        let [in_flight, peak] = [0, 0].map(|it| Arc::new(AtomicUsize::new(it)));
        beside_commits(|scheduler| {
            let run = || {
                let (scheduler, in_flight, peak) =
                    (scheduler.clone(), in_flight.clone(), peak.clone());
                executor::testing::run(async move || {
                    let account = scheduler.account(IoClass::WriteBack, &|| false);
                    let write = async || {
                        let _turn = account.write(64 << 10).await;
                        peak.fetch_max(in_flight.fetch_add(64, SeqCst) + 64, SeqCst);
                        executor::sleep(Duration::from_micros(200)).await;
                        in_flight.fetch_sub(64, SeqCst);
                    };
                    crate::local::join_all((0..8).map(|_| write())).await;
                });
            };
            std::thread::scope(|scope| (0..executors).for_each(|_| drop(scope.spawn(run))));
            let usage = scheduler.usage()[IoClass::WriteBack as usize];
            assert_eq!(usage.bytes, executors * (512 << 10));
        });
        assert!((64..=256).contains(&peak.load(SeqCst)), "{peak:?}");
    }
}

#[test]
fn a_piece_passes_a_hung_one_when_it_becomes_urgent_and_on_other_disks() {
    let (busy, other) = (beside_commits(Clone::clone), beside_commits(Clone::clone));
    executor::testing::run(async move || {
        let is_urgent = std::cell::Cell::new(false);
        let request_permit = || is_urgent.get();
        let [account, other] =
            [&busy, &other].map(|it| it.account(IoClass::Recycling, &request_permit));
        let _hung = account.write(PIECE_BYTES).await;
        drop(other.write(PIECE_BYTES).await);
        let mut cancelled = Box::pin(account.read(4096));
        assert!(
            futures_lite::future::poll_once(&mut cancelled)
                .await
                .is_none()
        );
        drop(cancelled);
        let mut waiting = std::pin::pin!(account.flush());
        assert!(
            futures_lite::future::poll_once(&mut waiting)
                .await
                .is_none()
        );
        is_urgent.set(true);
        drop(waiting.await);
        assert!(busy.shared().unwrap().lock().notifiers.is_empty());
    });
}
