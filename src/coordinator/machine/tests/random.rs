//! For any sequence of events: each caller gets exactly one reply, the log rebuilds the whole state (`Scene` checks
//! that at each step), memory is released, and nothing panics.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::messages::Verification;
use ringmain_base::testing::sized;

/// What happens next; members are picked from those that the group has, or had.
#[derive(Debug, Clone)]
enum Step {
    Join {
        member: usize,
        instance: Option<u8>,
        protocols: u8,
        needs_known_id: bool,
    },
    Sync {
        member: usize,
        stale: bool,
    },
    Heartbeat {
        member: usize,
    },
    Leave {
        member: usize,
    },
    Commit {
        member: usize,
        partition: i32,
    },
    CommitInTransaction {
        producer: i64,
        partition: i32,
    },
    EndTransaction {
        producer: i64,
        result: TransactionResult,
    },
    Timer {
        which: usize,
    },
    DeleteGroup,
    Expire {
        after_ms: i64,
    },
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let member = 0..6_usize;
    prop_oneof![
        5 => (member.clone(), proptest::option::of(0..2_u8), 0..3_u8, any::<bool>()).prop_map(
            |(member, instance, protocols, needs_known_id)| Step::Join { member, instance, protocols, needs_known_id }
        ),
        5 => (member.clone(), proptest::bool::weighted(0.1)).prop_map(|(member, stale)| Step::Sync { member, stale }),
        2 => member.clone().prop_map(|member| Step::Heartbeat { member }),
        1 => member.clone().prop_map(|member| Step::Leave { member }),
        2 => (member, 0..3_i32).prop_map(|(member, partition)| Step::Commit { member, partition }),
        2 => (0..3_i64, 0..3_i32).prop_map(
            |(producer, partition)| Step::CommitInTransaction { producer, partition }
        ),
        1 => (0..3_i64, transactions::result()).prop_map(
            |(producer, result)| Step::EndTransaction { producer, result }
        ),
        4 => any::<usize>().prop_map(|which| Step::Timer { which }),
        1 => Just(Step::DeleteGroup),
        1 => (0..2_000_000_i64).prop_map(|after_ms| Step::Expire { after_ms }),
        1 => Just(Step::Restart),
    ]
}

#[derive(Default)]
struct Run {
    asked: BTreeSet<Caller>,
    answered: BTreeSet<Caller>,
    timers: BTreeSet<Timer>,
    /// Member ids in the order in which the group assigned them, each with the last generation that it received.
    members: Vec<(Text, i32)>,
    /// The last verification that the coordinator returned.
    verification: Option<Verification>,
}

impl Run {
    fn note(&mut self, decision: Decision) {
        for (caller, reply) in decision.replies {
            assert!(self.answered.insert(caller), "two replies for {caller:?}");
            if let Reply::VerifyTransaction(verification) = &reply {
                self.verification = Some(*verification);
            }
            let told = match &reply {
                Reply::Join(Ok(joined)) => Some((joined.member.clone(), joined.generation)),
                Reply::Join(Err(refusal)) if refusal.error == GroupError::MemberIdRequired => {
                    Some((refusal.member.clone(), -1))
                }
                _ => None,
            };
            if let Some((id, generation)) = told {
                self.members.retain(|(known, _)| *known != id);
                self.members.push((id, generation));
            }
        }
        for change in decision.timers {
            match change.after_ms {
                Some(_) => self.timers.insert(change.timer),
                None => self.timers.remove(&change.timer),
            };
        }
    }

    fn member(&self, which: usize) -> (Text, i32) {
        let known = self.members.iter().rev().nth(which);
        known.cloned().unwrap_or(("".into(), -1))
    }
}

fn request(run: &Run, step: &Step, new_id: u128) -> Option<Request> {
    Some(match step {
        Step::Join {
            member,
            instance,
            protocols,
            needs_known_id,
        } => {
            let names: [&[&str]; 3] = [&["range"], &["range", "sticky"], &["sticky", "range"]];
            Request::Join(JoinRequest {
                instance: instance.map(|it| it.to_string().into()),
                new_id: Uuid::from_u128(new_id),
                needs_known_id: *needs_known_id,
                ..join_request("c", &run.member(*member).0, names[usize::from(*protocols)])
            })
        }
        Step::Sync { member, stale } => {
            let (id, generation) = run.member(*member);
            let assignments = run
                .members
                .iter()
                .map(|(id, _)| (id.clone(), Bytes::from_static(b"x")));
            Request::Sync(SyncRequest {
                membership: membership(generation - i32::from(*stale), &id),
                protocol_type: None,
                protocol: None,
                assignments: assignments.collect(),
            })
        }
        Step::Heartbeat { member } => {
            let (id, generation) = run.member(*member);
            heartbeat(generation, &id)
        }
        Step::Leave { member } => leave_group(vec![LeavingMember {
            member: run.member(*member).0,
            instance: Some("0".into()),
        }]),
        Step::Commit { member, partition } => {
            let (id, generation) = run.member(*member);
            Request::CommitOffsets(CommitRequest::plain(
                membership(generation, &id),
                vec![OffsetToCommit::plain("read", *partition, 1)],
            ))
        }
        Step::CommitInTransaction {
            producer,
            partition,
        } => {
            let offset = offsets::to_commit("read", *partition, 2, "");
            transactions::commit(*producer, run.verification, offset)
        }
        Step::DeleteGroup => Request::DeleteGroup {
            group: GROUP.into(),
        },
        Step::Timer { .. } | Step::EndTransaction { .. } | Step::Expire { .. } | Step::Restart => {
            return None;
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(100, 1000)))]

    #[test]
    fn every_caller_gets_one_reply(steps in proptest::collection::vec(step(), 1..80)) {
        let mut scene = Scene::new();
        let mut run = Run::default();
        for (place, step) in steps.iter().enumerate() {
            scene.now.0 += 1;
            let decision = match request(&run, step, place as u128) {
                Some(request) => {
                    let (from, decision) = scene.send(request);
                    run.asked.insert(from);
                    decision
                }
                None => match step {
                    Step::Timer { which } => {
                        let count = run.timers.len().max(1);
                        let Some(timer) = run.timers.iter().nth(which % count).cloned() else { continue };
                        run.timers.remove(&timer);
                        scene.timeout(timer)
                    }
                    Step::EndTransaction { producer, result } => {
                        scene.end(transactions::producer(*producer), *result);
                        Decision::default()
                    }
                    Step::Expire { after_ms } => {
                        scene.now.0 += after_ms;
                        scene.handle(Event::ExpireOffsets)
                    }
                    _ => {
                        run.note(Decision { replies: scene.machine.abandon(), ..Decision::default() });
                        run.timers.clear();
                        scene.restart()
                    }
                },
            };
            run.note(decision);
            // Every member has a session timer, or waits for a response.
            if scene.state() == Some("Stable") {
                let waits = |timer: &&Timer| matches!(timer, Timer::Session { .. });
                prop_assert!(run.timers.iter().any(|timer| waits(&timer)));
            }
        }
        run.note(Decision { replies: scene.machine.abandon(), ..Decision::default() });
        prop_assert_eq!(&run.asked, &run.answered);
        prop_assert_eq!(scene.budget.used_bytes(), 0);
    }
}
