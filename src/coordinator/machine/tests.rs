//! Each step compares the whole decision, and replays all records so far into a fresh machine, which must reach the
//! same state.

use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

use super::*;
use crate::messages::{
    Assigned, CommitRequest, JoinRefusal, Joined, JoinedMember, LeavingMember, Membership,
    OffsetToCommit, Protocol, Timer, TimerChange, TopicPartitions,
};
use crate::records::{CommittedOffset, MemberMetadata};
use ringmain_base::limits::GROUP_RECORD_BYTES_MAX;
use ringmain_base::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerSession, ShardId, TopicId,
};
use ringmain_protocol::marker::TransactionResult;
use ringmain_protocol::wire::Writer;

mod consumers;
mod members;
mod offsets;
mod random;
mod static_members;
mod stored;
mod streams;
mod transactions;

const GROUP: &str = "group";

fn settings() -> GroupSettings {
    GroupSettings {
        initial_rebalance_delay_ms: 3000,
        members_max: 4,
        session_timeout_ms_min: 6000,
        session_timeout_ms_max: 1_800_000,
        offset_metadata_units_max: 8,
        offsets_retention_ms: 1_000_000,
        consumer: ConsumerSettings {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5000,
            members_max: 4,
            upgrades: true,
            downgrades: true,
            assignors: vec![Assignor::Uniform, Assignor::Range],
        },
        streams: StreamsSettings::for_tests(),
    }
}

enum Logged {
    Record(Record),
    End(ProducerId, TransactionResult),
}

/// A coordinator, its log, and its clock.
struct Scene {
    machine: GroupCoordinator,
    budget: Rc<MemoryBudget>,
    log: Vec<Logged>,
    now: TimestampMs,
    next_caller: u64,
    next_origin: Origin,
}

impl Scene {
    fn new() -> Self {
        Self::with_budget(1 << 20)
    }

    fn with_budget(bytes: usize) -> Self {
        let budget = MemoryBudget::new(bytes);
        let machine = GroupCoordinator::new(Rc::new(settings()), Rc::clone(&budget));
        Self {
            machine,
            budget,
            log: Vec::new(),
            now: TimestampMs(1000),
            next_caller: 0,
            next_origin: Origin::Client,
        }
    }

    fn handle(&mut self, event: Event) -> Decision {
        let origin = std::mem::take(&mut self.next_origin);
        let mut decision = self
            .machine
            .decide(self.now, self.machine.age, event, origin);
        // These tests do not check the event log.
        decision.rebalances.clear();
        for record in &decision.records {
            self.machine.replay(record);
            let (key, value) = record.encode();
            let decoded = Record::decode(&key, value.as_deref(), record.transaction());
            self.log.push(Logged::Record(decoded.unwrap().unwrap()));
        }
        self.check_log(&decision);
        decision
    }

    /// Applies the transaction marker that ends a producer's transaction.
    fn end(&mut self, producer: ProducerSession, result: TransactionResult) {
        self.machine.end_transaction(producer.id, result);
        self.log.push(Logged::End(producer.id, result));
        self.check_log(&result);
    }

    /// Checks that replaying the log, or its rewritten form, gives the machine's state.
    fn check_log(&self, last: &dyn std::fmt::Debug) {
        let mut by_topic: BTreeMap<Text, BTreeSet<Text>> = BTreeMap::new();
        for (id, group) in &self.machine.groups {
            for topic in group.offsets.topics() {
                by_topic
                    .entry(topic.clone())
                    .or_default()
                    .insert(id.clone());
            }
        }
        assert_eq!(self.machine.groups_by_topic, by_topic, "after {last:#?}");
        let known = all_records(&self.machine);
        let fresh = self.replayed(&MemoryBudget::new(1 << 20));
        assert_eq!(all_records(&fresh), known, "after {last:#?}");
        let budget = MemoryBudget::new(1 << 20);
        let mut rewritten = GroupCoordinator::new(Rc::new(settings()), budget);
        known.iter().for_each(|record| rewritten.replay(record));
        assert_eq!(all_records(&rewritten), known, "after {last:#?}");
    }

    /// The state that another broker would load from the log.
    fn replayed(&self, budget: &Rc<MemoryBudget>) -> GroupCoordinator {
        let mut fresh = GroupCoordinator::new(Rc::new(settings()), Rc::clone(budget));
        for logged in &self.log {
            match logged {
                Logged::Record(record) => fresh.replay(record),
                Logged::End(producer, result) => fresh.end_transaction(*producer, *result),
            }
        }
        fresh
    }

    /// Stops the broker, and loads the log on another one.
    fn restart(&mut self) -> Decision {
        self.machine = self.replayed(&self.budget);
        self.handle(Event::Loaded)
    }

    fn send(&mut self, request: Request) -> (Caller, Decision) {
        self.next_caller += 1;
        let from = caller(self.next_caller);
        (from, self.handle(Event::Request { from, request }))
    }

    /// Sends a request, and returns its immediate reply.
    fn answer(&mut self, request: Request) -> Reply {
        let (from, decision) = self.send(request);
        let own = decision.replies.into_iter().find(|(to, _)| *to == from);
        own.expect("an answer").1
    }

    fn timeout(&mut self, timer: Timer) -> Decision {
        self.handle(Event::Timeout(timer))
    }

    fn state(&self) -> Option<&'static str> {
        self.machine.list().next().map(|group| group.state)
    }

    /// Joins these members, with request versions that need no known ids, until the group is stable. Returns their ids.
    fn stable(&mut self, clients: &[&str]) -> Vec<Text> {
        for client in clients {
            self.send(join(client, "", &["range"]));
        }
        let joined = self.first_generation();
        assert_eq!(joined.len(), clients.len());
        self.sync_all(&joined);
        joined.into_iter().map(|one| one.member).collect()
    }

    /// Lets the initial rebalance delay expire. New members extend it.
    fn first_generation(&mut self) -> Vec<Joined> {
        let timeouts = (0..10).map(|_| joined_members(self.timeout(joining(GROUP.into()))));
        timeouts
            .into_iter()
            .find(|joined| !joined.is_empty())
            .expect("a generation")
    }

    /// Sends SyncGroup for every member, the leader last. Each member's assignment is its own name.
    fn sync_all(&mut self, joined: &[Joined]) {
        let assign = |one: &Joined| (one.member.clone(), Bytes::from(one.member.to_string()));
        let assignments: Vec<_> = joined.iter().map(assign).collect();
        let is_leader = |one: &&Joined| one.leader == one.member;
        let mut order: Vec<&Joined> = joined.iter().filter(|one| !is_leader(one)).collect();
        order.extend(joined.iter().filter(is_leader));
        let mut answers = Vec::new();
        for one in order {
            let own = if one.leader == one.member {
                assignments.clone()
            } else {
                Vec::new()
            };
            let (_, decision) = self.send(sync(one.generation, &one.member, own));
            answers.extend(decision.replies);
        }
        for (_, reply) in &answers {
            assert!(matches!(reply, Reply::Sync(Ok(_))), "{reply:?}");
        }
        assert_eq!(answers.len(), joined.len());
        assert_eq!(self.state(), Some("Stable"));
    }
}

fn caller(id: u64) -> Caller {
    Caller {
        shard: ShardId(0),
        id,
    }
}

fn all_records(machine: &GroupCoordinator) -> Vec<Record> {
    let mut all = Vec::new();
    let mut at = None;
    while let Some((id, records)) = machine.records_after(at.as_ref()) {
        all.extend(records);
        at = Some(id);
    }
    all
}

fn joined_members(decision: Decision) -> Vec<Joined> {
    let joined = decision
        .replies
        .into_iter()
        .filter_map(|(_, reply)| match reply {
            Reply::Join(Ok(joined)) => Some(joined),
            _ => None,
        });
    joined.collect()
}

/// A consumer's subscription to one topic, as clients write it.
fn subscription(topic: &str) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_count(1, false);
    bytes.put_string(topic, false);
    bytes.put_i32(-1);
    bytes.freeze()
}

fn join_request(client: &str, member: &str, protocols: &[&str]) -> JoinRequest {
    let protocol = |name: &&str| Protocol {
        name: (*name).into(),
        metadata: subscription("read"),
    };
    JoinRequest {
        group: GROUP.into(),
        member: member.into(),
        instance: None,
        client_id: client.into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".into(),
        protocols: protocols.iter().map(protocol).collect(),
        new_id: Uuid::from_u128(1),
        needs_known_id: false,
        can_skip_assignment: true,
    }
}

/// The static member "one", whose metadata alone fills a group's record.
fn oversized_join() -> Request {
    join_of_size(GROUP_RECORD_BYTES_MAX)
}

fn join_of_size(bytes: usize) -> Request {
    let mut request = join_request("client", "", &["range"]);
    request.protocols[0].metadata.clear();
    let mut metadata = BytesMut::from(subscription("read"));
    metadata.resize(bytes - protocols_bytes(&request.protocols), 0);
    request.protocols[0].metadata = metadata.freeze();
    request.instance = Some("one".into());
    Request::Join(request)
}

fn join(client: &str, member: &str, protocols: &[&str]) -> Request {
    Request::Join(join_request(client, member, protocols))
}

fn membership(generation: i32, member: &str) -> Membership {
    Membership {
        group: GROUP.into(),
        generation,
        member: member.into(),
        instance: None,
    }
}

fn sync(generation: i32, member: &str, assignments: Vec<(Text, Bytes)>) -> Request {
    Request::Sync(SyncRequest {
        membership: membership(generation, member),
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        assignments,
    })
}

fn heartbeat(generation: i32, member: &str) -> Request {
    Request::Heartbeat(membership(generation, member))
}

fn leave_group(members: Vec<LeavingMember>) -> Request {
    let group = GROUP.into();
    Request::Leave { group, members }
}

fn session(member: &str, after_ms: Option<u64>) -> TimerChange {
    let timer = session_timer(member);
    TimerChange { timer, after_ms }
}

fn session_timer(member: &str) -> Timer {
    Timer::Session {
        group: GROUP.into(),
        member: member.into(),
    }
}

fn group_timer(timer: fn(Text) -> Timer, after_ms: Option<u64>) -> TimerChange {
    let timer = timer(GROUP.into());
    TimerChange { timer, after_ms }
}

fn joining(group: Text) -> Timer {
    Timer::Join { group }
}

fn syncing(group: Text) -> Timer {
    Timer::Sync { group }
}
