//! A seeded simulation of three nodes' replicas and a compacted log. The invariant: an id always identifies the same
//! schema.
//!
//! Any node decides at any position, as a partitioned leader would, and its append arrives late or not at all. Nodes
//! restart, and compaction overtakes them. The log begins with records from racing third-party registries.

mod flaws;

use std::collections::{HashMap, HashSet};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::api::{self, Outcome, Request, Unrestricted};
use crate::record::{Author, Key, Record};
use crate::service::replica::{Findings, Replica, batch_of};
use ringmain_base::memory::Unlimited;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_protocol::batch::assign;
use ringmain_protocol::contents::BatchContents;

const STEPS: usize = 400;
const CONTEXTS: [&str; 2] = ["", ":.c:"];
const IDS_MAX: i32 = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    UnconditionalAppend,
    NoRetiredIds,
    OneSpelling,
    NoReloadAfterGap,
}

#[derive(Default)]
struct Node {
    serving: Replica,
    loading: Option<Replica>,
    /// A decision with the offset at which it holds.
    pending: Option<(i64, Outcome)>,
}

struct World {
    random: ChaCha8Rng,
    flaw: Option<Flaw>,
    /// The probability of a crash between the batches of a change.
    crash_probability: f64,
    /// Batches, of which compaction leaves parts.
    log: Vec<Vec<(i64, Record)>>,
    log_end: i64,
    nodes: [Node; 3],
    /// Never restarts or lags.
    reference: Replica,
    /// The schema that each context and id has been served with.
    served: HashMap<(&'static str, i32), Value>,
    changes: usize,
}

impl World {
    fn new(seed: u64, flaw: Option<Flaw>, crash_probability: f64) -> Self {
        let mut world = Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            flaw,
            crash_probability,
            log: Vec::new(),
            log_end: 0,
            nodes: [(); 3].map(|()| restarted()),
            reference: Replica::default(),
            served: HashMap::new(),
            changes: 0,
        };
        let config = br#"{"compatibilityLevel":"NONE"}"#.to_vec();
        world.append(vec![Record::raw(
            Key::Config(":.__GLOBAL:".to_owned()).encode(),
            Some(config),
        )]);
        world
    }

    fn request(&mut self) -> Request {
        let context = CONTEXTS[usize::from(self.random.random_bool(0.2))];
        let subject = format!("{context}s{}", self.random.random_range(0..3));
        let schema = json!({"type": "fixed", "name": "F", "size": self.random.random_range(0..12)})
            .to_string();
        let (version, id) = (
            self.random.random_range(1..4),
            self.random.random_range(1..IDS_MAX / 2),
        );
        let (method, target, body) = match self.random.random_range(0..20) {
            0..8 => (
                "POST",
                format!("/subjects/{subject}/versions"),
                json!({"schema": schema}),
            ),
            8..10 => (
                "POST",
                format!("/subjects/{subject}/versions"),
                json!({"schema": schema, "id": id, "version": version}),
            ),
            10..12 => ("DELETE", format!("/subjects/{subject}"), Value::Null),
            12..15 => (
                "DELETE",
                format!("/subjects/{subject}?permanent=true"),
                Value::Null,
            ),
            15 => (
                "DELETE",
                format!("/subjects/{subject}/versions/{version}"),
                Value::Null,
            ),
            16 => (
                "DELETE",
                format!("/subjects/{subject}/versions/{version}?permanent=true"),
                Value::Null,
            ),
            17 => (
                "PUT",
                format!("/mode/{subject}?force={}", version == 1),
                json!({"mode": "IMPORT"}),
            ),
            18 => (
                "DELETE",
                format!("/mode/{context}?recursive=true"),
                Value::Null,
            ),
            _ => (
                "PUT",
                format!("/config/{subject}"),
                json!({"normalize": version == 1}),
            ),
        };
        Request::new(method, &target, &body.to_string())
    }

    fn append(&mut self, records: Vec<Record>) {
        let batch: Vec<_> = (self.log_end..).zip(records).collect();
        self.log_end += batch.len() as i64;
        read(&mut self.reference, &batch, false);
        self.log.push(batch);
    }

    /// Other registries append without a condition, keep no ids, and spell keys in their own ways.
    fn write_history(&mut self) {
        let mut late = Vec::new();
        for _ in 0..self.random.random_range(0..30) {
            let request = self.request();
            let outcome = api::respond(&self.reference.state, &request, &Unrestricted, &Unlimited);
            late.extend(
                outcome
                    .into_iter()
                    .flat_map(|it| it.records)
                    .filter(|it| !is_retired(it)),
            );
            if self.random.random_bool(0.2) {
                continue;
            }
            for mut record in std::mem::take(&mut late) {
                record.author = Author::Other;
                if self.random.random_bool(0.6) {
                    respell(&mut record);
                }
                self.append(vec![record]);
            }
        }
        self.repair();
    }

    fn repair(&mut self) {
        while self.decide(0, &Request::new("GET", "/", "")) {
            self.deliver(0);
            self.catch_up(0);
        }
    }

    /// Whether the node has anything to append.
    fn decide(&mut self, node: usize, request: &Request) -> bool {
        if self.nodes[node].serving.next_offset == 0 {
            self.catch_up(node);
        }
        let Node {
            serving, pending, ..
        } = &mut self.nodes[node];
        let outcome = match serving.state.repairs() {
            records if records.is_empty() || self.flaw == Some(Flaw::OneSpelling) => {
                api::respond(&serving.state, request, &Unrestricted, &Unlimited).ok()
            }
            records => Some(Outcome {
                records,
                ..Outcome::default()
            }),
        };
        *pending = outcome
            .filter(|it| !it.records.is_empty())
            .map(|it| (serving.next_offset, it));
        pending.is_some()
    }

    fn deliver(&mut self, node: usize) {
        let Some((
            log_end,
            Outcome {
                mut records,
                change,
                ..
            },
        )) = self.nodes[node].pending.take()
        else {
            return;
        };
        if log_end != self.log_end && self.flaw != Some(Flaw::UnconditionalAppend) {
            return;
        }
        if !change.is_empty() {
            self.changes += 1;
            if self.random.random_bool(self.crash_probability) {
                records.truncate(self.random.random_range(1..=records.len()));
            }
            if self.flaw == Some(Flaw::OneSpelling) {
                records
                    .iter_mut()
                    .for_each(|it| it.key = Key::decode(&it.key).unwrap().0.encode());
            }
        }
        self.append(records);
    }

    /// Reads one batch, as the follower does.
    fn fetch(&mut self, node: usize) {
        let Node {
            serving, loading, ..
        } = &mut self.nodes[node];
        let sees_gaps = loading.is_none() && self.flaw != Some(Flaw::NoReloadAfterGap);
        let replica = loading.as_mut().unwrap_or(serving);
        let next = self
            .log
            .iter()
            .find(|it| it.last().is_some_and(|it| it.0 >= replica.next_offset));
        if next.is_some_and(|it| !read(replica, it, sees_gaps)) {
            *loading = Some(Replica::default());
        } else if let Some(mut loaded) = loading.take_if(|it| it.next_offset == self.log_end) {
            loaded.state.inherit_highest_ids(&serving.state);
            *serving = loaded;
        }
    }

    fn catch_up(&mut self, node: usize) {
        while self.nodes[node].serving.next_offset < self.log_end {
            self.fetch(node);
        }
    }

    /// Tombstones outlast a load, as `delete.retention.ms` ensures. The last batch is in the active segment.
    fn compact(&mut self) {
        let keeps_tombstones = self
            .nodes
            .iter()
            .any(|it| it.loading.as_ref().is_some_and(|it| it.next_offset > 0));
        let (mut keys, forgets_ids) = (HashSet::new(), self.flaw == Some(Flaw::NoRetiredIds));
        for batch in self.log.iter_mut().rev().skip(1) {
            batch.reverse();
            batch.retain(|(_, it)| {
                keys.insert(it.key.clone())
                    && (it.value.is_some() || keeps_tombstones)
                    && !(forgets_ids && is_retired(it))
            });
            batch.reverse();
        }
    }

    fn check_ids(&mut self, node: usize) -> Result<(), String> {
        for context in CONTEXTS {
            let state = &self.nodes[node].serving.state;
            for id in 1..IDS_MAX {
                let Some(entry) = state.entry(crate::subject::context_of(context), id) else {
                    continue;
                };
                let schema = Value::from(&*entry.content.text);
                let first = self
                    .served
                    .entry((context, id))
                    .or_insert_with(|| schema.clone());
                if *first != schema {
                    return Err(format!(
                        "id {id} of `{context}` was {first}, and is {schema} on node {node}"
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_end(&mut self) -> Result<(), String> {
        self.compact();
        self.nodes[0] = restarted();
        let expected = describe(&self.reference);
        for node in 0..3 {
            self.catch_up(node);
            self.check_ids(node)?;
            let found = describe(&self.nodes[node].serving);
            if found != expected {
                return Err(format!(
                    "node {node} has\n{found:#?}\nand not\n{expected:#?}"
                ));
            }
        }
        Ok(())
    }
}

fn restarted() -> Node {
    Node {
        loading: Some(Replica::default()),
        ..Node::default()
    }
}

/// Writes the key's fields in another order.
fn respell(record: &mut Record) {
    let key: Value = serde_json::from_slice(&record.key).unwrap();
    record.key = key.to_string().into();
}

fn is_retired(record: &Record) -> bool {
    matches!(Key::decode(&record.key), Some((Key::Retired(..), _)))
}

/// Returns `false` at a gap, if `sees_gaps` is set.
fn read(replica: &mut Replica, batch: &[(i64, Record)], sees_gaps: bool) -> bool {
    let runs = batch.chunk_by(|a, b| a.0 + 1 == b.0).map(|run| {
        let records: Vec<_> = run.iter().map(|it| it.1.clone()).collect();
        let mut bytes = batch_of(&records, TimestampMs(0)).to_vec();
        assign(&mut bytes, Offset(run[0].0), LeaderEpoch(0));
        BatchContents::read(&bytes.into()).unwrap()
    });
    let runs: Vec<_> = runs.collect();
    if sees_gaps && (runs.len() > 1 || replica.has_gap_before_end_of(&runs[0])) {
        return false;
    }
    runs.iter()
        .for_each(|it| replica.apply(it, &mut Findings::default()).unwrap());
    true
}

fn describe(replica: &Replica) -> Vec<String> {
    let subjects = CONTEXTS
        .iter()
        .flat_map(|context| (0..3).map(move |it| format!("{context}s{it}")));
    let settings = subjects.flat_map(|it| [format!("/config/{it}"), format!("/mode/{it}")]);
    let targets = settings.chain(["/schemas?deleted=true&subjectPrefix=:*:".to_owned()]);
    let get = |target: String| {
        api::respond(
            &replica.state,
            &Request::new("GET", &target, ""),
            &Unrestricted,
            &Unlimited,
        )
    };
    targets
        .map(|it| get(it).map_or_else(|it| it.message, |it| it.body))
        .collect()
}

/// Returns the number of changes.
fn run(seed: u64) -> Result<usize, String> {
    let mut world = World::new(seed, None, 0.1);
    world.write_history();
    // The invariant applies from here on: the other registries may have reused ids.
    (0..3).for_each(|node| world.catch_up(node));
    for _ in 0..STEPS {
        let node = world.random.random_range(0..3);
        match world.random.random_range(0..100) {
            0..2 => world.nodes[node] = restarted(),
            2..6 => world.compact(),
            6..20 => (0..5).for_each(|_| world.fetch(node)),
            20..30 => world.deliver(node),
            kind => {
                // One node is often partitioned.
                if node != 2 || kind > 90 {
                    world.catch_up(node);
                }
                let request = world.request();
                if world.decide(node, &request) && world.random.random_bool(0.7) {
                    world.deliver(node);
                }
            }
        }
        world.check_ids(node)?;
    }
    world.check_end().map(|()| world.changes)
}

#[test]
fn registry_seeds_keep_every_id() {
    let variable =
        |name, default| std::env::var(name).map_or(default, |it: String| it.parse().unwrap());
    let (first, count) = (
        variable("RINGMAIN_REGISTRY_FIRST_SEED", 0),
        variable("RINGMAIN_REGISTRY_SEEDS", 10),
    );
    let mut changes = 0;
    for seed in first..first + count {
        changes +=
            run(seed).unwrap_or_else(|it| panic!("RINGMAIN_REGISTRY_FIRST_SEED={seed}: {it}"));
    }
    assert!(changes as u64 > 30 * count, "{changes} changes");
}
