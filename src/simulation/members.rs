//! Members of a classic group and of a KIP-848 group. They commit rising offsets for their partitions, and fetch them.

use std::ops::RangeInclusive;
use std::rc::Rc;

use kafka_protocol::error::ResponseError as Error;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest,
};

use super::clients::Load;
use super::consumer::Consumer;
use super::ledger::GroupPartition;
use super::settings::GROUP_SESSION_TIMEOUT_MS;
use super::wire::{CALL_TIMEOUT_MS, Client, Coordinator::Group, Outcome, check, text};
use super::world::{CLIENTS, World};
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_coordinator::Text;
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;
use ringmain_engine::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;

pub const TOPIC: &str = "t1";
/// The topics that are never deleted. Offsets are for their only partition.
const TOPICS: [&str; 3] = [TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC];
const REBALANCE_TIMEOUT_MS: i32 = 1_000;

/// An offset, and the leader epoch of the record before it.
type Committed = (i64, LeaderEpoch);

pub struct Member {
    client: Client,
    group: &'static str,
    id: Text,
    generation: i32,
}

impl Load {
    pub fn start_members(self: &Rc<Self>) {
        let world = &self.world;
        world.clients.spawn(Rc::clone(self).run_reader());
        let (classic, consumer) = world.pick(&[(3, 0), (0, 3), (2, 2)]);
        (0..classic).for_each(|_| world.clients.spawn(Rc::clone(self).run_classic_member()));
        (0..consumer).for_each(|_| world.clients.spawn(Rc::clone(self).run_consumer_member()));
    }

    /// An application that commits what it has read, and resumes there after each restart.
    async fn run_reader(self: Rc<Self>) {
        let (world, key) = (&self.world, self.world.key_of(TOPIC));
        let (mut read_end, mut read_epoch) = (Offset::ZERO, LeaderEpoch::UNKNOWN);
        let (mut member, mut consumer) = (
            Member::standalone(world, "reader"),
            Consumer::new(world, key),
        );
        let partition = ("reader".into(), TOPIC.into());
        while self.pause(1_000).await {
            let Some((committed, _)) = member.client.fetch_offset(&partition).await else {
                continue;
            };
            consumer.seek(Offset::ZERO, LeaderEpoch::UNKNOWN);
            if let Some((offset, epoch)) = committed {
                assert!(
                    offset <= read_end.0,
                    "a group's offset {offset} skips records from {read_end} on"
                );
                world.trace.count(CLIENTS, "reader resumed");
                consumer.seek(Offset(offset), epoch);
            }
            if let Ok(records) = consumer.poll().await {
                if let Some(first) = records.first() {
                    world.check_resumed_after_loss(key, first, read_epoch);
                }
                read_epoch = records.iter().fold(read_epoch, |max, it| max.max(it.epoch));
                read_end = read_end.max(consumer.position);
                let _ = member
                    .commit(TOPIC, (consumer.position.0, consumer.epoch))
                    .await;
            }
        }
    }

    async fn run_classic_member(self: Rc<Self>) {
        let world = &self.world;
        let mut member = Member::new(world, "classic", "");
        while self.pause(200).await {
            let Some(owned) = member.join_and_sync().await else {
                continue;
            };
            world.trace.count(CLIENTS, "classic assignment");
            while self.pause(600).await && !world.percent(5) {
                member.consume(&owned).await;
                let request = HeartbeatRequest::default()
                    .with_group_id(text(member.group))
                    .with_generation_id(member.generation)
                    .with_member_id(text(&member.id));
                let beat = member
                    .client
                    .call_coordinator(Group, (4, &request), |it| it.error_code);
                if let Err(
                    Error::RebalanceInProgress | Error::IllegalGeneration | Error::UnknownMemberId,
                ) = beat.await
                {
                    break;
                }
            }
            if world.percent(10) {
                member = Member::new(world, "classic", "");
            }
        }
    }

    /// The member subscribes to all topics.
    async fn run_consumer_member(self: Rc<Self>) {
        let world = &self.world;
        let topics: Vec<_> = world.plan.topics.iter().map(|it| text(&it.name)).collect();
        let start = || Member::new(world, "consumer", &world.ledger.next_number().to_string());
        let (mut member, mut owned) = (start(), Vec::<TopicPartitions>::new());
        while self.pause(600).await {
            let request = ConsumerGroupHeartbeatRequest::default()
                .with_group_id(text(member.group))
                .with_member_id(text(&member.id))
                .with_member_epoch(member.generation)
                .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
                .with_subscribed_topic_names(Some(topics.clone()))
                .with_topic_partitions(Some(owned.clone()));
            match member
                .client
                .call_coordinator(Group, (1, &request), |it| it.error_code)
                .await
            {
                Ok(beat) => {
                    if std::mem::replace(&mut member.generation, beat.member_epoch)
                        != beat.member_epoch
                    {
                        world.trace.count(CLIENTS, "member epoch");
                    }
                    if let Some(assignment) = beat.assignment {
                        let topics = assignment.topic_partitions.into_iter().map(|it| {
                            TopicPartitions::default()
                                .with_topic_id(it.topic_id)
                                .with_partitions(it.partitions)
                        });
                        owned = topics.collect();
                    }
                }
                Err(Error::FencedMemberEpoch | Error::UnknownMemberId) => {
                    (member.generation, owned) = (0, Vec::new());
                }
                Err(_) => {}
            }
            let is_owned = |name: &&str| {
                let id = world.key_of(name).topic_id.0;
                owned
                    .iter()
                    .any(|it| it.topic_id == id && !it.partitions.is_empty())
            };
            let accepted = member.accept(TOPICS.into_iter().filter(is_owned));
            member.consume(&accepted).await;
            if world.percent(4) {
                (member, owned) = (start(), Vec::new());
            }
        }
    }
}

impl Member {
    pub fn new(world: &Rc<World>, group: &'static str, id: &str) -> Self {
        Self {
            client: Client::new(world),
            group,
            id: id.into(),
            generation: 0,
        }
    }

    /// A consumer that commits offsets without joining its group.
    pub fn standalone(world: &Rc<World>, group: &'static str) -> Self {
        Self {
            generation: -1,
            ..Self::new(world, group, "")
        }
    }

    /// Returns the member's topics. A leader assigns at random.
    pub async fn join_and_sync(&mut self) -> Option<Vec<&'static str>> {
        let world = Rc::clone(&self.client.world);
        let join = JoinGroupRequest::default()
            .with_group_id(text(self.group))
            .with_member_id(text(&self.id))
            .with_session_timeout_ms(GROUP_SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_protocol_type(text("simulation"))
            .with_protocols(vec![
                JoinGroupRequestProtocol::default().with_name(text("random")),
            ]);
        self.client.timeout_ms = CALL_TIMEOUT_MS + REBALANCE_TIMEOUT_MS as u64;
        let joined = self.client.call_coordinator(Group, (7, &join), |it| {
            match check(it.error_code) {
                Err(Error::MemberIdRequired) => self.id = it.member_id.as_str().into(),
                Err(Error::UnknownMemberId) => self.id = "".into(),
                _ => {}
            }
            it.error_code
        });
        let joined = joined.await;
        self.client.timeout_ms = CALL_TIMEOUT_MS;
        let joined = joined.ok()?;
        self.generation = joined.generation_id;
        let owners = TOPICS.map(|_| world.below(joined.members.len().max(1) as u64));
        let assignments = (0..).zip(joined.members).map(|(index, it)| {
            let topics = (0..TOPICS.len() as u8).filter(|it| owners[usize::from(*it)] == index);
            SyncGroupRequestAssignment::default()
                .with_member_id(it.member_id)
                .with_assignment(topics.collect())
        });
        let sync = SyncGroupRequest::default()
            .with_group_id(text(self.group))
            .with_generation_id(self.generation)
            .with_member_id(text(&self.id))
            .with_assignments(assignments.collect());
        let synced = self
            .client
            .call_coordinator(Group, (4, &sync), |it| it.error_code);
        let assignment = synced.await.ok()?.assignment;
        Some(self.accept(assignment.into_iter().map(|it| TOPICS[usize::from(it)])))
    }

    fn accept(&self, assigned: impl Iterator<Item = &'static str>) -> Vec<&'static str> {
        let ledger = &self.client.world.ledger;
        let observe = |it: &&str| {
            ledger.observe_owner((self.group.into(), (*it).into()), self.generation, &self.id)
        };
        assigned.inspect(observe).collect()
    }

    async fn commit(&mut self, topic: &str, (offset, epoch): Committed) -> Outcome<()> {
        let offsets = OffsetCommitRequestTopic::default()
            .with_name(text(topic))
            .with_partitions(vec![
                OffsetCommitRequestPartition::default()
                    .with_committed_offset(offset)
                    .with_committed_leader_epoch(epoch.0),
            ]);
        let request = OffsetCommitRequest::default()
            .with_group_id(text(self.group))
            .with_generation_id_or_member_epoch(self.generation)
            .with_member_id(text(&self.id))
            .with_topics(vec![offsets]);
        let committed = self.client.call_coordinator(Group, (9, &request), |it| {
            it.topics[0].partitions[0].error_code
        });
        committed.await.map(drop)
    }

    /// Commits or fetches one offset. The coordinator must refuse the commit if the partition has a later owner.
    async fn consume(&mut self, owned: &[&'static str]) -> Option<()> {
        let world = Rc::clone(&self.client.world);
        let topic = (!owned.is_empty()).then(|| world.pick(owned))?;
        if world.percent(40) {
            let partition = (self.group.into(), topic.into());
            return self.client.check_offset(&partition).await;
        }
        self.commit_next(topic).await
    }

    /// Commits an offset that is higher than any before. Returns `None` unless that is acknowledged.
    pub async fn commit_next(&mut self, topic: &'static str) -> Option<()> {
        let world = Rc::clone(&self.client.world);
        let partition = (self.group.into(), topic.into());
        let offset = world.ledger.next_number() as i64;
        world.ledger.begin_commit(&partition, offset);
        let committed = self.commit(topic, (offset, LeaderEpoch::UNKNOWN)).await;
        if !matches!(
            committed,
            Err(Error::NetworkException | Error::RequestTimedOut)
        ) {
            world.ledger.end_commit(offset);
        }
        committed.ok()?;
        let epoch = self.client.responder_epoch().await?;
        world
            .ledger
            .observe_offset(&partition, (Some(offset), epoch));
        world.trace.count(CLIENTS, "offset committed");
        Some(())
    }
}

impl World {
    /// The epoch in which the node holds the offsets topic.
    fn coordinator_epoch(&self, node: NodeId) -> Option<LeaderEpoch> {
        Some(
            self.replica(node, self.key_of(OFFSETS_TOPIC))?
                .leader_epoch(),
        )
    }
}

impl Client {
    /// Returns an upper bound for the epoch of the group coordinator that has just responded.
    pub async fn responder_epoch(&mut self) -> Option<LeaderEpoch> {
        let (node, world) = (self.coordinator(Group).await.ok()?, &self.world);
        let newest = || world.partition(world.key_of(OFFSETS_TOPIC)).leader_epoch;
        Some(world.coordinator_epoch(node).unwrap_or_else(newest))
    }

    /// `None` if the fetch fails.
    pub async fn check_offset(&mut self, partition: &GroupPartition) -> Option<()> {
        let known = self.world.ledger.offsets.borrow().get(partition).copied();
        let (offset, epochs) = self.fetch_offset(partition).await?;
        // If a leader may lack records, offsets above its log end are lowered. The members' offsets are arbitrary.
        let (world, plan) = (&self.world, &self.world.plan);
        match world.trace.count_of("offsets rewound") {
            0 => world
                .ledger
                .check_fetched(partition, known, offset.map(|it| it.0), epochs),
            _ => assert!(
                world.may_lose_records() || plan.flush_messages > 1,
                "offsets are rewound although no record is lost"
            ),
        }
        Some(())
    }

    /// Also returns the epochs that the coordinator may have had. `None` also while a transaction may change the offset.
    pub async fn fetch_offset(
        &mut self,
        (group, topic): &GroupPartition,
    ) -> Option<(Option<Committed>, RangeInclusive<LeaderEpoch>)> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(text(topic))
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(text(group))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        let node = self.coordinator(Group).await.ok()?;
        let first = self
            .world
            .coordinator_epoch(node)
            .unwrap_or(LeaderEpoch::UNKNOWN);
        let response = self
            .call_coordinator(Group, (7, &request), |it| it.error_code)
            .await
            .ok()?;
        let partition = &response.topics[0].partitions[0];
        check(partition.error_code).ok()?;
        let offset = Some((
            partition.committed_offset,
            LeaderEpoch(partition.committed_leader_epoch),
        ))
        .filter(|it| it.0 >= 0);
        Some((offset, first..=self.responder_epoch().await?))
    }
}
