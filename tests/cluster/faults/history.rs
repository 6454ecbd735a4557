//! What the clients sent and saw, and the checker that compares it with the final state.

use std::collections::{BTreeMap, BTreeSet};

/// Topic and index.
pub type Partition = (String, i32);
/// The writer's number and its count of records.
pub type RecordId = (u32, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    Aborted,
    Unknown,
}

/// Takes effect as a whole or not at all: a transaction, a single record or an offset commit.
#[derive(Debug, Clone)]
pub struct Write {
    pub records: Vec<RecordId>,
    /// A group that only this write commits an offset for.
    pub group: Option<String>,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Located {
    pub partition: Partition,
    pub offset: i64,
    pub id: RecordId,
}

#[derive(Debug, Default)]
pub struct History {
    pub writes: Vec<Write>,
    pub acknowledged: Vec<Located>,
    /// By group, in the order of reading.
    pub reads: BTreeMap<String, Vec<Located>>,
    /// Errors that no injected fault can explain.
    pub errors: Vec<String>,
}

#[derive(Debug, Default)]
pub struct FinalState {
    /// As a `read_committed` consumer gets them, in order within each partition.
    pub records: Vec<Located>,
    pub groups_with_offsets: BTreeSet<String>,
}

impl History {
    /// Every violation, as `kind: evidence`.
    pub fn check(&self, state: &FinalState) -> Vec<String> {
        let mut found = self.errors.clone();
        self.check_log(state, &mut found);
        self.check_writes(state, &mut found);
        self.check_reads(state, &mut found);
        found
    }

    fn check_log(&self, state: &FinalState, found: &mut Vec<String>) {
        let sent: BTreeSet<_> = self.writes.iter().flat_map(|it| &it.records).collect();
        let (mut stored, mut latest) = (BTreeMap::new(), BTreeMap::new());
        for record in &state.records {
            if !sent.contains(&record.id) {
                found.push(format!("never sent: {record:?}"));
            }
            if let Some(first) = stored.insert(record.id, record) {
                found.push(format!("duplicated: {first:?} and {record:?}"));
            }
            if latest.insert((&record.partition, record.id.0), record.id) > Some(record.id) {
                found.push(format!("reordered: {record:?}"));
            }
        }
        for record in &self.acknowledged {
            if let Some(other) = stored.get(&record.id).filter(|it| **it != record) {
                found.push(format!(
                    "moved: acknowledged as {record:?}, stored as {other:?}"
                ));
            }
        }
    }

    fn check_writes(&self, state: &FinalState, found: &mut Vec<String>) {
        let stored: BTreeSet<_> = state.records.iter().map(|it| it.id).collect();
        for write in &self.writes {
            let mut visible: Vec<bool> =
                write.records.iter().map(|id| stored.contains(id)).collect();
            visible.extend(
                write
                    .group
                    .iter()
                    .map(|it| state.groups_with_offsets.contains(it)),
            );
            let kind = match (
                write.outcome,
                visible.contains(&true),
                visible.contains(&false),
            ) {
                (Outcome::Committed, _, true) => "lost",
                (Outcome::Aborted, true, _) => "visible although aborted",
                (Outcome::Unknown, true, true) => "partly committed",
                _ => continue,
            };
            found.push(format!("{kind}: {write:?}, visible: {visible:?}"));
        }
    }

    /// A group may read a record again, but its first reads must follow the log.
    fn check_reads(&self, state: &FinalState, found: &mut Vec<String>) {
        let stored: BTreeSet<_> = state.records.iter().collect();
        for (group, reads) in &self.reads {
            let (mut seen, mut latest) = (BTreeSet::new(), BTreeMap::new());
            for read in reads.iter().filter(|read| seen.insert(*read)) {
                if !stored.contains(read) {
                    found.push(format!("uncommitted read: {group} read {read:?}"));
                }
                if latest.insert(&read.partition, read.offset) > Some(read.offset) {
                    found.push(format!("read out of order: {group} read {read:?}"));
                }
            }
            found.extend(
                stored
                    .difference(&seen)
                    .map(|it| format!("skipped: {group} never read {it:?}")),
            );
        }
    }
}

#[test]
fn the_checker_finds_each_kind_of_violation() {
    fn at(offset: i64, count: u64) -> Located {
        Located {
            partition: ("t".to_owned(), 0),
            offset,
            id: (1, count),
        }
    }
    fn reads(history: &mut History) -> &mut Vec<Located> {
        history.reads.entry("readers".to_owned()).or_default()
    }
    let write = |counts: &[u64], group: &str, outcome| Write {
        records: counts.iter().map(|count| (1, *count)).collect(),
        group: Some(group.to_owned()),
        outcome,
    };
    type Damage = fn(&mut History, &mut FinalState);
    let cases: [(&str, Damage); 13] = [
        ("lost", |_, state| state.records.truncate(1)),
        ("lost", |_, state| state.groups_with_offsets.clear()),
        ("duplicated", |_, state| state.records.push(at(2, 1))),
        ("reordered", |_, state| {
            state.records = vec![at(0, 1), at(1, 0)]
        }),
        ("moved", |history, _| history.acknowledged.push(at(7, 1))),
        ("never sent", |_, state| state.records.push(at(9, 9))),
        ("visible although aborted", |_, state| {
            state.records.push(at(2, 2))
        }),
        ("visible although aborted", |_, state| {
            state.groups_with_offsets.extend(["b".to_owned()])
        }),
        ("partly committed", |_, state| state.records.push(at(3, 3))),
        ("uncommitted read", |history, _| {
            reads(history).push(at(2, 2))
        }),
        ("read out of order", |history, _| reads(history).swap(0, 1)),
        ("skipped", |history, _| reads(history).truncate(1)),
        ("refused", |history, _| {
            history.errors.push("refused".to_owned())
        }),
    ];
    for (kind, damage) in cases {
        let mut history = History {
            writes: vec![
                write(&[0, 1], "a", Outcome::Committed),
                write(&[2], "b", Outcome::Aborted),
                write(&[3], "c", Outcome::Unknown),
            ],
            acknowledged: vec![at(0, 0), at(2, 2)],
            ..History::default()
        };
        *reads(&mut history) = vec![at(0, 0), at(1, 1), at(0, 0)];
        let mut state = FinalState {
            records: vec![at(0, 0), at(1, 1)],
            groups_with_offsets: ["a".to_owned()].into(),
        };
        assert_eq!(history.check(&state), [""; 0]);
        damage(&mut history, &mut state);
        let found = history.check(&state);
        assert!(
            found.iter().any(|it| it.starts_with(kind)),
            "{kind}: {found:?}"
        );
    }
}
