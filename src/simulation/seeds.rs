//! Random runs: load and faults, then convergence.
//!
//! `RINGMAIN_CLUSTER_SEEDS=10000` runs that many seeds, from `RINGMAIN_CLUSTER_FIRST_SEED` on.
//! `RINGMAIN_CLUSTER_SEED=17` runs a single seed, and `RINGMAIN_CLUSTER_TRACE=1` prints every event.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;

use super::clients::Load;
use super::faults::Injector;
use super::plan::Plan;
use super::trace::{EVENT_PREFIX, KEEPS_LINES};
use super::world::{CLIENTS, Cluster};
use ringmain_base::seeds::{outcome_of, report_events, seed_range};
use ringmain_base::testing::sized;

const FAULTS_MS: u64 = 10_000;

/// Each must occur in the range of `.ci/long`, or the runs prove less than they seem to.
const EXPECTED_EVENTS: &[&str] = &[
    "acks=1",
    "acks=all",
    "retry recognized",
    "early batch",
    "sequence gap",
    "producer state full",
    "epoch raised",
    "five batches in flight",
    "request across cores",
    "reader resumed",
    "consumer follows a truncation",
    "reported as not stored",
    "incremental fetch",
    "response to a half-closed client",
    "response to a stalled client",
    "connection moved",
    "connection reset",
    "bytes after a reset",
    "changed setting",
    "failed writes on a full disk",
    "transaction committed",
    "transaction aborted",
    "producer fenced",
    "transactional offset fetched",
    "offset committed",
    "classic assignment",
    "member epoch",
    "coordinator log rewritten",
    "offsets rewound",
    "stale marker refused",
    "follower read",
    "consumer waits for a marker",
    "read from the backlog",
    "write-back",
    "DeleteRecords",
    "retention",
    "compaction",
    "tombstone or marker dropped",
    "ISR election",
    "ELR election",
    "unclean election",
    "no leader",
    "ISR shrink",
    "ISR expansion",
    "fetch during a flush",
    "fetch waits for a flush",
    "fetch backoff",
    "truncation",
    "reset",
    "lost message",
    "late message",
    "repeated message",
    "cut",
    "one-way cut",
    "pause",
    "skipped image",
    "voter added",
    "voter removed",
    "voter change refused",
    "kill",
    "power loss",
    "power loss of all nodes",
    "controlled shutdown",
    "core move",
    "core move of a set",
    "core move of part of a set",
    "core move of a coordinator",
    "core move given up",
    "disk move of a coordinator",
    "failed handover",
    "exit",
    "slow core",
    "topic deleted",
    "topic created again",
    "partition added",
    "disk move",
    "interrupted disk move",
    "failed disk",
    "unmounted disk",
    "disk forgotten",
    "reassignment completed",
    "reassignment cancelled",
    "single replica reassigned",
    "replica returned",
    "wipe",
    "removed folder",
    "offline replica",
    "damaged segment",
    "damaged commit log",
    "damaged metadata",
    "full disk",
    "rebuild",
    "damaged copy deleted",
    "damaged derived file",
];

fn run(plan: Plan) -> Cluster {
    let cluster = Cluster::start(plan);
    let load = Load::start(&cluster);
    Injector::run(&cluster, FAULTS_MS);
    load.check_progress();
    load.finish();
    cluster.check_convergence();
    // Depends on every choice that was made, also on the wire.
    (cluster.trace).log(CLIENTS, format_args!("the end: {}", cluster.next_seed()));
    cluster
}

#[test]
fn cluster_seeds_keep_the_invariants() {
    run_seeds("cluster_seeds", sized(2, 300), EXPECTED_EVENTS, |seed| {
        run(Plan::random(seed))
    });
}

#[test]
#[ignore = "gate"]
fn more_seeds_keep_the_invariants() {
    run_range("cluster_seeds", 2..10, |seed| run(Plan::random(seed)));
}

/// Runs a seed on a new thread, so that no earlier run has changed the keys of hash tables. Returns the message of a panic.
pub fn isolated<T: Send>(run: impl FnOnce() -> T + Send) -> Result<T, String> {
    std::thread::scope(|scope| scope.spawn(|| outcome_of(run)).join().unwrap())
}

/// Runs `count` seeds, or those that the environment names, and reports which of the `expected` events they reach.
pub fn run_seeds(test: &str, count: u64, expected: &[&str], run: fn(u64) -> Cluster) {
    let seeds = seed_range("RINGMAIN_CLUSTER", count);
    report_events(expected, &run_range(test, seeds, run));
}

/// Returns how many seeds reached each event. `test` is the filter with which a seed can be repeated.
pub fn run_range(
    test: &str,
    seeds: Range<u64>,
    run: fn(u64) -> Cluster,
) -> BTreeMap<&'static str, u64> {
    let (first, count) = (seeds.start, seeds.end - seeds.start);
    let (mut totals, mut failed) = (BTreeMap::new(), Vec::new());
    for seed in seeds {
        match isolated(|| run(seed).trace.counters.take()) {
            Ok(counters) => counters
                .into_keys()
                .for_each(|event| *totals.entry(event).or_default() += 1),
            Err(message) => {
                println!(
                    "seed {seed}: {message}\nrepeat: RINGMAIN_CLUSTER_SEED={seed} RINGMAIN_CLUSTER_TRACE=1 cargo test --lib {test} -- --include-ignored"
                );
                failed.push(seed);
            }
        }
    }
    println!("{count} seeds from {first}: {totals:?}");
    assert!(
        failed.is_empty(),
        "{} of {count} seeds failed: {failed:?}",
        failed.len()
    );
    totals
}

/// Also in a process that has run no other seed before, and that has other addresses and another real time.
#[test]
#[ignore = "long"]
fn the_same_seed_gives_the_same_trace() {
    let trace_of = |seed| {
        let lines = isolated(|| {
            KEEPS_LINES.set(true);
            run(Plan::random(seed))
                .trace
                .lines
                .as_ref()
                .expect("it is kept")
                .take()
        });
        lines.unwrap()
    };
    // Groups draw the most kinds of random values.
    for seed in (0..20).filter(|it| Plan::random(*it).has_coordinators()) {
        let own = trace_of(seed);
        assert!(own.len() > 500, "seed {seed} has only {} events", own.len());
        let output = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "seeds::cluster_seeds_keep_the_invariants",
                "--nocapture",
            ])
            .env("RINGMAIN_CLUSTER_SEED", seed.to_string())
            .env("RINGMAIN_CLUSTER_TRACE", "1")
            .output()
            .unwrap();
        assert!(output.status.success(), "seed {seed}");
        let printed = String::from_utf8(output.stdout).unwrap();
        let other = printed
            .lines()
            .filter_map(|it| it.strip_prefix(EVENT_PREFIX));
        let other: Vec<_> = other.collect();
        assert_eq!(
            own.iter().zip(&other).find(|(a, b)| a != b),
            None,
            "seed {seed}"
        );
        assert_eq!(own.len(), other.len(), "seed {seed}");
    }
}
