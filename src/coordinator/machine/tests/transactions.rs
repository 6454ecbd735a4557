//! Offsets in transactions. A random test compares with Kafka's rule: among the committed offsets, the one that was
//! written last wins.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::offsets::{committed, delete, fetch, ok, to_commit};
use super::*;
use crate::messages::{Transaction, Verification};
use ringmain_base::testing::sized;

pub fn producer(id: i64) -> ProducerSession {
    ProducerSession::first(ProducerId(id))
}

pub fn result() -> impl Strategy<Value = TransactionResult> {
    prop_oneof![
        Just(TransactionResult::Commit),
        Just(TransactionResult::Abort)
    ]
}

pub fn commit(id: i64, verification: Option<Verification>, offset: OffsetToCommit) -> Request {
    commit_as(membership(-1, ""), producer(id), verification, offset)
}

pub fn commit_as(
    membership: Membership,
    producer: ProducerSession,
    verification: Option<Verification>,
    offset: OffsetToCommit,
) -> Request {
    Request::CommitOffsets(CommitRequest {
        transaction: Some(Transaction {
            producer,
            verification,
        }),
        ..CommitRequest::plain(membership, vec![offset])
    })
}

impl Scene {
    /// Commits in a transaction whose coordinator confirms that it includes the group.
    fn commit_in(&mut self, id: i64, offset: OffsetToCommit) {
        let mut reply = self.answer(commit(id, None, offset.clone()));
        if let Reply::VerifyTransaction(verification) = reply {
            reply = self.answer(commit(id, Some(verification), offset));
        }
        assert_eq!(reply, ok());
    }

    /// Fetches the offset of partition 0 of "t", requiring a stable offset.
    fn stable_offset(&mut self) -> Result<Option<i64>, GroupError> {
        let request = Request::FetchOffsets {
            group: GROUP.into(),
            member: None,
            topics: Some(vec![TopicPartitions {
                topic: "t".into(),
                partitions: vec![0],
            }]),
            must_be_stable: true,
        };
        let Reply::FetchOffsets(Ok(topics)) = self.answer(request) else {
            panic!("no offsets");
        };
        let offset = topics[0].partitions[0].1.clone();
        offset.map(|offset| offset.map(|it| it.offset.0))
    }
}

fn at(offset: i64) -> OffsetToCommit {
    to_commit("t", 0, offset, "")
}

const COMMIT: TransactionResult = TransactionResult::Commit;
const ABORT: TransactionResult = TransactionResult::Abort;

#[test]
fn offsets_of_a_transaction_count_when_it_is_committed() {
    let mut scene = Scene::new();
    scene.send(offsets::commit(-1, "", vec![at(1)]));
    scene.commit_in(7, at(2));
    // A fetch that does not require stable offsets gets the previous one.
    let Reply::FetchOffsets(Ok(topics)) = scene.answer(fetch(Some(&[("t", &[0])]))) else {
        panic!("no offsets");
    };
    let before = topics[0].partitions[0].1.clone().unwrap().unwrap();
    assert_eq!(before.offset, Offset(1));
    assert_eq!(scene.stable_offset(), Err(GroupError::Unstable));
    scene.restart();
    assert_eq!(scene.stable_offset(), Err(GroupError::Unstable));
    scene.end(producer(7), COMMIT);
    assert_eq!(scene.stable_offset(), Ok(Some(2)));
    scene.commit_in(7, at(3));
    scene.end(producer(7), ABORT);
    assert_eq!(scene.stable_offset(), Ok(Some(2)));
}

#[test]
fn a_marker_reaches_all_groups_of_its_transaction() {
    let mut scene = Scene::new();
    scene.commit_in(1, at(1));
    for mut record in all_records(&scene.machine) {
        if let Record::Offset { group, .. } = &mut record {
            *group = "other".into();
            scene.machine.replay(&record);
        }
    }
    scene.machine.end_transaction(ProducerId(1), COMMIT);
    for id in [GROUP, "other"] {
        let offsets = &scene.machine.groups[id].offsets;
        assert_eq!(offsets.get("t", 0).map(|it| it.offset), Some(Offset(1)));
    }
}

#[test]
fn what_was_written_last_counts_not_what_was_committed_last() {
    let mut scene = Scene::new();
    scene.commit_in(1, at(1));
    scene.commit_in(2, at(2));
    scene.send(offsets::commit(-1, "", vec![at(3)]));
    scene.commit_in(1, at(4));
    scene.end(producer(2), COMMIT);
    assert_eq!(committed(&mut scene), [("t".to_owned(), 0, 3)]);
    scene.end(producer(1), COMMIT);
    assert_eq!(committed(&mut scene), [("t".to_owned(), 0, 4)]);
}

/// The log was rewritten, and the power failed in the middle of it.
#[test]
fn a_rewritten_older_offset_does_not_replace_a_pending_one() {
    let mut scene = Scene::new();
    scene.send(offsets::commit(-1, "", vec![at(1)]));
    scene.now.0 += 1;
    scene.commit_in(1, at(2));
    let again = all_records(&scene.machine).into_iter();
    let again = again.filter(|record| record.transaction().is_none());
    for record in again.collect::<Vec<_>>() {
        scene.machine.replay(&record);
    }
    scene.end(producer(1), COMMIT);
    assert_eq!(scene.stable_offset(), Ok(Some(2)));
}

#[test]
fn a_transaction_is_verified_once_and_again_if_it_ended_meanwhile() {
    let mut scene = Scene::new();
    let Reply::VerifyTransaction(early) = scene.answer(commit(7, None, at(1))) else {
        panic!("not verified");
    };
    scene.end(producer(7), ABORT);
    // If written now, the offset would belong to no transaction, or to the next one.
    let Reply::VerifyTransaction(next) = scene.answer(commit(7, Some(early), at(1))) else {
        panic!("written behind the end of its transaction");
    };
    assert_eq!(scene.answer(commit(7, Some(next), at(1))), ok());
    assert_eq!(scene.answer(commit(7, None, at(2))), ok());
    // Another epoch is another transaction.
    let newer = ProducerSession {
        epoch: ProducerEpoch(1),
        ..producer(7)
    };
    let reply = scene.answer(commit_as(membership(-1, ""), newer, None, at(3)));
    assert!(matches!(reply, Reply::VerifyTransaction(_)), "{reply:?}");
}

#[test]
fn only_members_of_the_generation_commit_in_transactions_but_during_a_rebalance_too() {
    let mut scene = Scene::new();
    scene.commit_in(7, at(1));
    let ids = scene.stable(&["a", "b"]);
    let as_member = |generation: i32, member: &str| {
        commit_as(membership(generation, member), producer(7), None, at(2))
    };
    let refused = |error| Reply::CommitOffsets(Err(error));
    let rows = [
        (as_member(1, &ids[0]), ok()),
        (
            as_member(2, &ids[0]),
            refused(GroupError::IllegalGeneration),
        ),
        (as_member(1, "stranger"), refused(GroupError::UnknownMember)),
        // Old producers send no member id.
        (as_member(-1, ""), ok()),
    ];
    for (request, expected) in rows {
        let (_, decision) = scene.send(request.clone());
        assert_eq!(decision.replies[0].1, expected, "{request:?}");
        assert_eq!(decision.timers, [], "a producer is no member");
    }
    scene.send(join("a", &ids[0], &["range"]));
    scene.send(join("b", &ids[1], &["range"]));
    assert_eq!(scene.state(), Some("CompletingRebalance"));
    assert_eq!(scene.answer(as_member(2, &ids[1])), ok());
}

#[test]
fn a_pending_offset_keeps_its_group_and_goes_with_it() {
    let mut scene = Scene::new();
    scene.send(offsets::commit(-1, "", vec![at(1)]));
    scene.commit_in(7, at(2));
    scene.now.0 += 10_000_000;
    assert_eq!(scene.handle(Event::ExpireOffsets), Decision::default());
    scene.commit_in(7, to_commit("u", 0, 1, ""));
    let deleted = scene.handle(Event::TopicsDeleted(vec!["u".into()]));
    assert_eq!(deleted.records.len(), 1);
    // The second record keeps the group.
    assert_eq!(scene.send(delete("t", &[0])).1.records.len(), 2);
    assert_eq!(scene.state(), Some("Empty"));
    scene.commit_in(7, at(3));
    let group = GROUP.into();
    let gone = Reply::DeleteGroup(Ok(()));
    assert_eq!(scene.answer(Request::DeleteGroup { group }), gone);
    scene.end(producer(7), COMMIT);
    assert_eq!(scene.machine.group_count(), 0);
    assert_eq!(scene.budget.used_bytes(), 0);
}

#[derive(Debug, Clone)]
enum Step {
    Commit(i32),
    CommitIn(i64, i32),
    End(i64, TransactionResult),
    Delete(i32),
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let partition = 0..2_i32;
    prop_oneof![
        2 => partition.clone().prop_map(Step::Commit),
        6 => (0..3_i64, partition.clone()).prop_map(|(id, partition)| Step::CommitIn(id, partition)),
        4 => (0..3_i64, result()).prop_map(|(id, result)| Step::End(id, result)),
        1 => partition.prop_map(Step::Delete),
        1 => Just(Step::Restart),
    ]
}

/// By partition; each offset is the position of its record in the log.
#[derive(Default)]
struct Model {
    committed: BTreeMap<i32, i64>,
    pending: BTreeMap<(i64, i32), i64>,
}

impl Model {
    fn apply(&mut self, place: i64, step: &Step) {
        match step {
            Step::Commit(partition) => drop(self.committed.insert(*partition, place)),
            Step::CommitIn(id, partition) => drop(self.pending.insert((*id, *partition), place)),
            Step::End(id, result) => {
                let of_producer = (*id, i32::MIN)..=(*id, i32::MAX);
                for ((_, partition), place) in self.pending.extract_if(of_producer, |_, _| true) {
                    let known = self.committed.entry(partition).or_insert(-1);
                    if *result == COMMIT {
                        *known = place.max(*known);
                    }
                }
                self.committed.retain(|_, place| *place >= 0);
            }
            Step::Delete(partition) => {
                self.committed.remove(partition);
                self.pending.retain(|(_, of), _| of != partition);
            }
            Step::Restart => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(100, 1000)))]

    #[test]
    fn the_log_decides_which_offsets_count(steps in proptest::collection::vec(step(), 1..60)) {
        let (mut scene, mut model) = (Scene::new(), Model::default());
        for (place, step) in (0..).zip(&steps) {
            let to_commit = |partition: &i32| to_commit("t", *partition, place, "");
            match step {
                Step::Commit(partition) => {
                    scene.send(offsets::commit(-1, "", vec![to_commit(partition)]));
                }
                Step::CommitIn(id, partition) => scene.commit_in(*id, to_commit(partition)),
                Step::End(id, result) => scene.end(producer(*id), *result),
                Step::Delete(partition) => drop(scene.send(delete("t", &[*partition]))),
                Step::Restart => drop(scene.restart()),
            }
            model.apply(place, step);
            let expected = model.committed.iter();
            let expected: Vec<_> = expected.map(|(it, place)| ("t".to_owned(), *it, *place)).collect();
            prop_assert_eq!(committed(&mut scene), expected, "after {:?}", step);
        }
    }
}
