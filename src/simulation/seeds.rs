//! Random runs: load and faults, then convergence.
//!
//! `RINGMAIN_CLUSTER_SEEDS=10000` runs so many seeds, from `RINGMAIN_CLUSTER_FIRST_SEED` on. `RINGMAIN_CLUSTER_SEED=17`
//! runs that one, and `RINGMAIN_CLUSTER_TRACE=1` prints every event.

use std::panic::{UnwindSafe, catch_unwind};

use super::clients::Load;
use super::faults::Injector;
use super::plan::Plan;
use super::trace::Counters;
use super::world::Cluster;
use ringmain_engine::partition::flaws::Flaw;

const SEEDS: u64 = 300;
const FAULTS_MS: u64 = 10_000;

/// Each occurs within [`SEEDS`] runs, or these prove less than they seem to.
const EXPECTED_EVENTS: &[&str] = &[
    "acks=1",
    "acks=all",
    "retry recognized",
    "early batch",
    "sequence gap",
    "producer state full",
    "later batch after a failover",
    "transaction committed",
    "transaction aborted",
    "producer fenced",
    "transactional offset fetched",
    "offset committed",
    "classic assignment",
    "member epoch",
    "coordinator log rewritten",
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
    load.finish();
    cluster.check_convergence();
    cluster
}

/// The error is the message of a panic.
pub fn outcome_of<T>(run: impl FnOnce() -> T + UnwindSafe) -> Result<T, String> {
    catch_unwind(run).map_err(|panic| match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(panic) => panic
            .downcast_ref::<&str>()
            .copied()
            .unwrap_or_default()
            .to_owned(),
    })
}

fn number_from(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().expect("a number"))
}

#[test]
fn cluster_seeds_keep_the_invariants() {
    run_seeds("cluster_seeds", SEEDS, EXPECTED_EVENTS, |seed| {
        run(Plan::random(seed))
    });
}

/// Each of the `expected` events must occur within `seeds` runs.
pub fn run_seeds(test: &str, seeds: u64, expected: &[&str], run: fn(u64) -> Cluster) {
    let (first, count) = match number_from("RINGMAIN_CLUSTER_SEED") {
        Some(seed) => (seed, 1),
        None => (
            number_from("RINGMAIN_CLUSTER_FIRST_SEED").unwrap_or(0),
            number_from("RINGMAIN_CLUSTER_SEEDS").unwrap_or(seeds),
        ),
    };
    let (mut totals, mut failed) = (Counters::new(), Vec::new());
    for seed in first..first + count {
        match outcome_of(|| run(seed).trace.counters.take()) {
            Ok(counters) => counters
                .into_iter()
                .for_each(|(event, count)| *totals.entry(event).or_default() += count),
            Err(message) => {
                println!(
                    "seed {seed}: {message}\nrepeat: RINGMAIN_CLUSTER_SEED={seed} RINGMAIN_CLUSTER_TRACE=1 cargo test --lib {test}"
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
    if count >= seeds {
        let missing: Vec<_> = expected
            .iter()
            .filter(|event| !totals.contains_key(*event))
            .collect();
        assert!(missing.is_empty(), "no run had {missing:?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let trace_of = |seed| {
        run(Plan {
            keeps_trace: true,
            ..Plan::random(seed)
        })
        .trace
        .lines
        .as_ref()
        .expect("it is kept")
        .take()
    };
    for seed in 0..10 {
        let (first, second) = (trace_of(seed), trace_of(seed));
        assert_eq!(
            first.iter().zip(&second).find(|(a, b)| a != b),
            None,
            "seed {seed}"
        );
        assert_eq!(first.len(), second.len(), "seed {seed}");
        assert!(
            first.len() > 500,
            "seed {seed} has only {} events",
            first.len()
        );
    }
}

/// The flaws that need a rare order of events have their scenarios.
#[test]
fn random_runs_catch_broken_rules() {
    let rows = [
        (
            Flaw::ProgressBeforeFlush,
            "an electable replica lacks committed records",
        ),
        (
            Flaw::CommitBelowMinIsr,
            "an electable replica lacks committed records",
        ),
        (
            Flaw::ProposedMembersIgnored,
            "an electable replica lacks committed records",
        ),
        (Flaw::NoDivergenceCheck, "replicas disagree"),
        (Flaw::RoleFromSavedImage, "an epoch has two leaders"),
        (Flaw::LatestBeforeEpochStart, "the latest offset goes back"),
        (Flaw::LogStartNotNotified, "a wakeup is lost"),
        (Flaw::RoleNotNotified, "a wakeup is lost"),
    ];
    for (flaw, violation) in rows {
        let catches = |seed: &u64| {
            flaw.during(|| outcome_of(|| drop(run(Plan::random(*seed)))))
                .is_err_and(|message| message.contains(violation))
        };
        let seed = (0..3 * SEEDS).find(catches);
        println!("{flaw:?} is caught by seed {seed:?}");
        assert!(seed.is_some(), "no seed catches {flaw:?}");
    }
}
