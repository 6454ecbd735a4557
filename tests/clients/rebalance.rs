//! A rebalance checker for groups of both protocols. Members join, leave, die, stall and return while records are
//! produced and the broker is killed. They use the wire protocol directly, so that each knows its generation (its
//! epoch, in KIP-848).
//!
//! Invariants:
//! - no partition has two owners in one generation;
//! - a partition's new owner sees every offset commit that was acknowledged before;
//! - committed offsets never decrease;
//! - in the end, all produced records are committed.
//!
//! The gate runs each for ten seconds; `RINGMAIN_REBALANCE_SECONDS=600 cargo test --profile checked --test clients
//! rebalance:: -- --ignored` runs it longer. A failure prints its seed. `RINGMAIN_REBALANCE_SEED` repeats the random
//! choices, but not the thread schedule.

mod classic;
mod consumer;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::protocol::Request;
use ringmain_io::sim_disk::SimRandom;

use crate::support;
use crate::support::batch::Batch;
use crate::support::calls::{create_topic, fetch_request, produce_request};
use crate::support::groups::{self, commit_request, find_coordinator};
use crate::support::wire::{Wire, decode_response, encode_request};
use crate::support::{Settings, lacks_own_process, unique_topic, wait_for, wait_until};

const PARTITIONS: i32 = 8;
const MEMBERS: u64 = 6;
const SESSION: Duration = Duration::from_millis(1500);

/// The state that all threads share.
struct Shared {
    address: SocketAddr,
    topic: String,
    /// Owners by generation and partition. Generations restart only if the group is lost, which must not happen, so one
    /// map covers the whole run.
    owners: Mutex<HashMap<(i32, i32), String>>,
    /// The greatest offset of each partition whose commit was acknowledged.
    acknowledged: Vec<AtomicI64>,
    is_calm: AtomicBool,
    is_over: AtomicBool,
    generations: AtomicUsize,
    refusals: Mutex<BTreeMap<i16, usize>>,
}

/// A connection that may break.
struct Link(Wire);

impl Link {
    fn connect(shared: &Shared) -> io::Result<Self> {
        Ok(Self(Wire::try_connect(shared.address)?))
    }

    fn call<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        self.0.send_frame(&encode_request(version, 1, request))?;
        let frame = self.0.read_frame()?;
        Ok(decode_response::<R>(version, 1, frame))
    }
}

/// Why a member has to start over.
enum Interruption {
    Broken,
    /// An error code, after which the member rejoins, with or without its id.
    Refused(i16),
    Over,
}

impl From<io::Error> for Interruption {
    fn from(_: io::Error) -> Self {
        Self::Broken
    }
}

/// A fault that a member injects at random.
enum MemberFault {
    /// The member leaves, and a new member joins.
    Leave,
    /// The member disappears without leaving, and a new member joins.
    Die,
    /// The member reconnects with the same member id.
    Disconnect,
    /// The member pauses for longer than its session timeout. It may or may not be removed from the group.
    Stall(Duration),
}

impl Shared {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn check(&self, error_code: i16) -> Result<(), Interruption> {
        if error_code == 0 {
            return Ok(());
        }
        let mut refusals = self.refusals.lock().unwrap();
        *refusals.entry(error_code).or_default() += 1;
        Err(Interruption::Refused(error_code))
    }

    /// Records the partitions that a member was assigned.
    fn own(&self, generation: i32, partitions: impl Iterator<Item = i32>, id: &str) {
        let mut owners = self.owners.lock().unwrap();
        for partition in partitions {
            let place = (generation, partition);
            let owner = owners.entry(place).or_insert_with(|| id.to_owned());
            assert_eq!(owner, id, "two owners of (generation, partition) {place:?}");
        }
        self.generations
            .fetch_max(generation as usize, Ordering::Relaxed);
    }

    /// Returns the offset at which a partition's new owner starts.
    fn committed(&self, link: &mut Link, partition: i32) -> Result<i64, Interruption> {
        let known = self.acknowledged[partition as usize].load(Ordering::SeqCst);
        let request = groups::fetch_request(8, &self.topic, &self.topic, partition);
        let found = link.call(8, &request)?.groups.swap_remove(0);
        self.check(found.error_code)?;
        let offset = found.topics[0].partitions[0].committed_offset.max(0);
        assert!(
            offset >= known,
            "{partition} is at {offset}, but {known} was acknowledged"
        );
        Ok(offset)
    }

    /// Reads more records from a partition, and commits the new position.
    fn work(
        &self,
        link: &mut Link,
        member: (i32, &str),
        partition: i32,
        position: &mut i64,
    ) -> Result<(), Interruption> {
        if self.is_over() {
            return Err(Interruption::Over);
        }
        let end = read(link, self, partition, *position)?;
        if end > *position {
            let request = commit_request(&self.topic, member, &self.topic, &[(partition, end)]);
            let answer = link.call(9, &request)?.topics[0].partitions[0].error_code;
            self.check(answer)?;
            self.acknowledged[partition as usize].fetch_max(end, Ordering::SeqCst);
            *position = end;
        }
        Ok(())
    }

    /// Each kind of fault occurs once in `one_in` calls, on average.
    fn random_fault(&self, random: &mut SimRandom, one_in: u64) -> Option<MemberFault> {
        if self.is_calm.load(Ordering::Relaxed) {
            return None;
        }
        match random.below(one_in) {
            0 => Some(MemberFault::Leave),
            1 => Some(MemberFault::Die),
            2 => Some(MemberFault::Disconnect),
            3 => Some(MemberFault::Stall(
                SESSION + Duration::from_millis(random.below(500)),
            )),
            _ => None,
        }
    }
}

fn pause(milliseconds: u64) {
    thread::sleep(Duration::from_millis(milliseconds));
}

/// Fetches from `position`, and returns the offset after the received records.
fn read(
    link: &mut Link,
    shared: &Shared,
    partition: i32,
    position: i64,
) -> Result<i64, Interruption> {
    let answer = link.call(12, &fetch_request(&shared.topic, partition, position))?;
    let found = &answer.responses[0].partitions[0];
    shared.check(found.error_code)?;
    let batches = support::calls::batches(found);
    Ok(batches
        .last()
        .map_or(position, |batch| batch.last_offset() + 1))
}

fn produce_all(shared: &Shared) {
    let mut link = None;
    let mut next = 0;
    while !shared.is_over() {
        if shared.is_calm.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(5));
            continue;
        }
        let Some(open) = &mut link else {
            link = Link::connect(shared).ok();
            thread::sleep(Duration::from_millis(5));
            continue;
        };
        let batch = Batch::of(&["a", "b", "c"]).build();
        let answer = open.call(9, &produce_request(&shared.topic, next, -1, batch));
        // If the response is lost, the records may still be stored, so the final check queries the end offsets.
        if answer.is_err() {
            link = None;
        }
        next = (next + 1) % PARTITIONS;
        thread::sleep(Duration::from_millis(1));
    }
}

/// An observer that checks that committed offsets never decrease.
fn watch(shared: &Shared) {
    let mut seen = vec![-1; PARTITIONS as usize];
    let mut link = None;
    while !shared.is_over() {
        let Some(open) = &mut link else {
            link = Link::connect(shared).ok();
            thread::sleep(Duration::from_millis(5));
            continue;
        };
        for partition in 0..PARTITIONS {
            let request = groups::fetch_request(8, &shared.topic, &shared.topic, partition);
            let Ok(answer) = open.call(8, &request) else {
                link = None;
                break;
            };
            let group = &answer.groups[0];
            if group.error_code != 0 {
                continue;
            }
            let offset = group.topics[0].partitions[0].committed_offset;
            let seen = &mut seen[partition as usize];
            assert!(
                offset >= *seen,
                "partition {partition} went back from {seen} to {offset}"
            );
            *seen = offset;
        }
        thread::sleep(Duration::from_millis(5));
    }
}

fn from_environment(name: &str, otherwise: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.map_or(otherwise, |value| value.parse().expect("a number"))
}

#[test]
#[ignore = "gate, release"]
fn classic_group_rebalances_keep_the_invariants() {
    run(|shared, random| classic::Member::new(shared, random).run());
}

#[test]
#[ignore = "gate"]
fn consumer_group_rebalances_keep_the_invariants() {
    run(|shared, random| consumer::Member::new(shared, random).run());
}

fn run(live: fn(&Shared, SimRandom)) {
    if lacks_own_process("rebalances while the broker is killed") {
        return;
    }
    let length = Duration::from_secs(from_environment("RINGMAIN_REBALANCE_SECONDS", 10));
    let random_seed = std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
    let seed = from_environment("RINGMAIN_REBALANCE_SEED", random_seed);
    println!("RINGMAIN_REBALANCE_SEED={seed}");
    let session_ms = SESSION.as_millis();
    let config = format!(
        "group.min.session.timeout.ms = 100\n\
         group.initial.rebalance.delay.ms = 100\n\
         group.consumer.session.timeout.ms = {session_ms}\n\
         group.consumer.assignment.interval.ms = 100\n\
         group.consumer.heartbeat.interval.ms = 100\n"
    );
    let mut broker = Settings::default().config(&config).start();
    let topic = unique_topic("rebalance");
    let mut wire = broker.wire();
    create_topic(&mut wire, &topic, PARTITIONS);
    find_coordinator(&mut wire, &topic);
    let shared = Arc::new(Shared {
        address: broker.address(),
        topic,
        owners: Mutex::default(),
        acknowledged: (0..PARTITIONS).map(|_| AtomicI64::new(0)).collect(),
        is_calm: AtomicBool::new(false),
        is_over: AtomicBool::new(false),
        generations: AtomicUsize::new(0),
        refusals: Mutex::default(),
    });
    let mut threads = Vec::new();
    for number in 0..MEMBERS {
        let shared = Arc::clone(&shared);
        let random = SimRandom::new(seed ^ ((number + 1) << 32));
        threads.push(thread::spawn(move || live(&shared, random)));
    }
    for work in [produce_all as fn(&Shared), watch] {
        let shared = Arc::clone(&shared);
        threads.push(thread::spawn(move || work(&shared)));
    }

    let assert_unbroken = || {
        let has_failed = threads.iter().any(thread::JoinHandle::is_finished);
        assert!(!has_failed, "a promise is broken");
    };
    let started = Instant::now();
    let mut random = SimRandom::new(seed);
    let mut kills = 0;
    while started.elapsed() < length {
        thread::sleep(Duration::from_millis(2000 + random.below(4000)));
        if started.elapsed() < length {
            broker.kill_and_restart();
            kills += 1;
        }
        assert_unbroken();
    }
    wait_until("two generations and 100 committed records", || {
        assert_unbroken();
        let committed = shared
            .acknowledged
            .iter()
            .map(|it| it.load(Ordering::SeqCst));
        shared.generations.load(Ordering::Relaxed) > 1 && committed.sum::<i64>() > 100
    });
    shared.is_calm.store(true, Ordering::Relaxed);

    let mut wire = broker.wire();
    let mut total = 0;
    for partition in 0..PARTITIONS {
        total += wait_for(&format!("the last commit of partition {partition}"), || {
            assert_unbroken();
            // Query the end offsets each time, because the producer's last request may still be in flight.
            let latest = support::calls::LATEST;
            let produced =
                support::calls::list_offsets(&mut wire, &shared.topic, partition, latest).offset;
            let (error_code, offset) =
                groups::committed(&mut wire, &shared.topic, &shared.topic, partition);
            if (error_code, offset) == (0, produced) {
                return Ok(produced);
            }
            Err(format!(
                "{offset} of {produced} are committed (code {error_code})"
            ))
        });
    }
    shared.is_over.store(true, Ordering::Relaxed);
    for thread in threads {
        thread.join().expect("no promise is broken");
    }
    let generations = shared.generations.load(Ordering::Relaxed);
    println!(
        "{total} records, {generations} generations, {kills} kills; refusals by code: {:?}",
        shared.refusals.lock().unwrap()
    );
}
