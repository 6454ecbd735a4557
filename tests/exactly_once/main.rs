//! Checks exactly-once semantics. Some processes write numbered records in transactions. Others copy them to a second
//! topic, and commit their offsets in the same transaction. All of them, and the broker, are killed with SIGKILL at
//! random times.
//!
//! Invariants:
//! - either all or none of a transaction's records are read, and none of an aborted transaction;
//! - the copy has each record exactly once;
//! - the last stable offset never passes an open transaction, and no transaction stays open forever.
//!
//! The gate runs three rounds; `RINGMAIN_EXACTLY_ONCE_ROUNDS=50 cargo test --profile checked --test exactly_once --
//! --ignored` runs more. A failure prints its seed. `RINGMAIN_EXACTLY_ONCE_SEED` repeats the random choices, but not
//! their timing.

#[path = "../support/mod.rs"]
mod support;

#[path = "../support/clients.rs"]
mod clients;

mod child;
mod copier;
mod reader;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use child::{Child, Role};
use ringmain_io::sim_disk::SimRandom;
use support::calls::{LATEST, create_topic, list_offsets_request};
use support::{Broker, Settings, eventually, foreign_bootstrap, unique_topic};

pub const PARTITIONS: i32 = 4;
const KILLS_PER_ROUND: usize = 9;
const TIMEOUT: Duration = Duration::from_secs(120);

fn from_environment(name: &str, otherwise: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.map_or(otherwise, |value| value.parse().expect("a number"))
}

/// The entry point of the child processes. Does nothing when it runs as a test.
#[test]
fn child_process() {
    if let Some(role) = Role::from_environment() {
        match role.kind.as_str() {
            "writer" => writer::run(&role),
            _ => copier::run(&role),
        }
    }
}

#[test]
#[ignore = "gate"]
fn every_record_is_copied_exactly_once() {
    let rounds = from_environment("RINGMAIN_EXACTLY_ONCE_ROUNDS", 3);
    let random_seed = std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
    let seed = from_environment("RINGMAIN_EXACTLY_ONCE_SEED", random_seed);
    println!("RINGMAIN_EXACTLY_ONCE_SEED={seed}");
    let mut broker = match foreign_bootstrap() {
        Some(_) => Broker::start(),
        None => Settings::default()
            .config(include_str!("config.toml"))
            .start(),
    };
    let mut random = SimRandom::new(seed);
    for number in 1..=rounds {
        let summary = round(&mut broker, &mut random);
        println!("round {number}: {summary}");
    }
}

fn round(broker: &mut Broker, random: &mut SimRandom) -> String {
    let name = unique_topic("exactly-once");
    let (source, copy) = (format!("{name}-source"), format!("{name}-copy"));
    for topic in [&source, &copy] {
        create_topic(&mut broker.wire(), topic, PARTITIONS);
    }
    let bootstrap = broker.bootstrap();
    copier::begin_group(&bootstrap, &copy, &source);
    let role = |kind: &str, number: u64| Role {
        kind: kind.to_owned(),
        id: format!("{name}-{kind}-{number}"),
        bootstrap: bootstrap.clone(),
        source: source.clone(),
        copy: copy.clone(),
        seed: 0,
    };
    let roles = (0..3).flat_map(|number| [role("writer", number), role("copier", number)]);
    let mut children: Vec<Child> = roles
        .map(|role| Child::start(role, random.below(1 << 32)))
        .collect();

    let mut wire = broker.wire();
    let stable_end = list_offsets_request(&source, 0, LATEST).with_isolation_level(1);
    eventually("a transaction has ended", TIMEOUT, || {
        wire.call(7, &stable_end).topics[0].partitions[0].offset > 0
    });
    let (mut kills, mut crashes) = (0, 0);
    while kills + crashes < KILLS_PER_ROUND {
        thread::sleep(Duration::from_millis(random.below(800)));
        let victim = random.below(children.len() as u64 + 2) as usize;
        match children.get_mut(victim) {
            Some(child) => {
                child.kill_and_restart(random.below(1 << 32));
                kills += 1;
            }
            None if !broker.is_foreign() => {
                broker.kill_and_restart();
                crashes += 1;
            }
            None => {}
        }
    }

    // The writers finish their work, which also ends the transactions that killed writers left open.
    let (writers, copiers): (Vec<Child>, Vec<Child>) =
        children.into_iter().partition(|child| child.is("writer"));
    let outcomes: Vec<String> = writers.into_iter().flat_map(Child::finish).collect();
    let written = reader::read_all(broker, &source);
    let committed = check_transactions(&outcomes, &written);
    eventually(&format!("{} copies", written.len()), TIMEOUT, || {
        let copies = reader::read_all(broker, &copy);
        assert_unique(&copies);
        copies.len() >= written.len()
    });
    for copier in copiers {
        copier.finish();
    }
    let mut copies = reader::read_all(broker, &copy);
    let mut written = written;
    written.sort();
    copies.sort();
    assert_unique(&copies);
    assert!(copies == written, "the copy has other records");
    format!(
        "{} records in {committed} transactions; {kills} clients and {crashes} brokers killed",
        written.len()
    )
}

fn assert_unique(copies: &[String]) {
    let mut known = BTreeSet::new();
    let twice: Vec<&String> = copies.iter().filter(|it| !known.insert(*it)).collect();
    assert!(
        twice.is_empty(),
        "{} records are copied twice: {twice:?}",
        twice.len()
    );
}

/// Compares the outcomes that the writers reported with the readable records. Returns the number of committed
/// transactions.
fn check_transactions(outcomes: &[String], written: &[String]) -> usize {
    let mut found: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for record in written {
        let (transaction, place) = record.rsplit_once('/').expect("a writer's record");
        found.entry(transaction).or_default().push(place);
    }
    // The last reported outcome of each transaction counts.
    let said = outcomes
        .iter()
        .map(|line| line.split_once(' ').expect("two words"));
    let said: BTreeMap<&str, &str> = said
        .map(|(state, transaction)| (transaction, state))
        .collect();
    for (transaction, state) in &said {
        let mut places = found.remove(transaction).unwrap_or_default();
        places.sort_unstable();
        places.dedup();
        let count: usize = transaction
            .rsplit_once('=')
            .expect("a count")
            .1
            .parse()
            .unwrap();
        let is_whole = places.len() == count;
        let is_right = match *state {
            "committed" => is_whole,
            "committing" => is_whole || places.is_empty(),
            _ => places.is_empty(),
        };
        assert!(
            is_right,
            "{state} {transaction}, but these can be read: {places:?}"
        );
    }
    assert!(found.is_empty(), "nobody wrote {found:?}");
    said.values()
        .filter(|state| state.starts_with("commit"))
        .count()
}
