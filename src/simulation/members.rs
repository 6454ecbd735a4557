//! Members of a classic group and of a KIP-848 group. They commit rising offsets for their partitions, and fetch them.

use std::rc::Rc;

use bytes::Bytes;
use uuid::Uuid;

use super::clients::Load;
use super::coordinators::{Call, Reply as CallReply, SESSION_TIMEOUT_MS};
use super::ledger::{GroupPartition, SeenOffset};
use super::world::{CLIENTS, World};
use ringmain_base::{LeaderEpoch, PartitionIndex};
use ringmain_coordinator::consumer::Partitions;
use ringmain_coordinator::messages::{
    CommitRequest, ConsumerHeartbeat, JoinRequest, Membership, OffsetToCommit, Protocol,
    SyncRequest, TopicPartitions,
};
use ringmain_coordinator::{GroupError as Error, Reply, Request, Text};
use ringmain_engine::replica_manager::coordinators::groups::OFFSETS_TOPIC;

/// All offsets are for this topic. The coordinator does not check their partitions.
const TOPIC: &str = "t1";
const CLASSIC_PARTITIONS: u8 = 4;
const REBALANCE_TIMEOUT_MS: i32 = 1_000;

impl Load {
    pub fn start_members(self: &Rc<Self>) {
        let world = &self.world;
        let (classic, consumer) = world.pick(&[(3, 0), (0, 3), (2, 2)]);
        (0..classic).for_each(|_| world.clients.spawn(Rc::clone(self).run_classic_member()));
        (0..consumer).for_each(|_| world.clients.spawn(Rc::clone(self).run_consumer_member()));
    }

    async fn run_classic_member(self: Rc<Self>) {
        let (world, mut own) = (&self.world, newcomer("classic", ""));
        while self.pause(200).await {
            let Some(owned) = self.join_and_sync(&mut own).await else {
                continue;
            };
            world.trace.count(CLIENTS, "classic assignment");
            while self.pause(600).await && !world.percent(5) {
                self.consume_as(&own, &owned).await;
                if let Some((
                    Reply::Heartbeat(Err(
                        Error::Rebalancing | Error::IllegalGeneration | Error::UnknownMember,
                    )),
                    _,
                )) = world.request_group(Request::Heartbeat(own.clone())).await
                {
                    break;
                }
            }
            if world.percent(10) {
                own = newcomer("classic", "");
            }
        }
    }

    /// Returns the member's partitions. A leader assigns at random.
    async fn join_and_sync(&self, own: &mut Membership) -> Option<Vec<PartitionIndex>> {
        let world = &self.world;
        let join = Request::Join(JoinRequest {
            group: own.group.clone(),
            member: own.member.clone(),
            instance: None,
            client_id: "client".into(),
            client_host: "".into(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            protocol_type: "simulation".into(),
            protocols: vec![Protocol {
                name: "random".into(),
                metadata: Bytes::new(),
            }],
            new_id: Uuid::from_u128(world.next_seed().into()),
            needs_known_id: true,
            can_skip_assignment: false,
        });
        let Reply::Join(joined) = world.request_group(join).await?.0 else {
            return None;
        };
        let joined = joined
            .map_err(|refusal| match refusal.error {
                Error::MemberIdRequired => own.member = refusal.member,
                Error::UnknownMember => own.member = "".into(),
                _ => {}
            })
            .ok()?;
        own.generation = joined.generation;
        let count = joined.members.len() as u64;
        let owners: Vec<_> = (0..CLASSIC_PARTITIONS)
            .map(|_| world.below(count.max(1)))
            .collect();
        let assignments = (0..).zip(joined.members).map(|(index, it)| {
            let partitions = (0..CLASSIC_PARTITIONS).filter(|it| owners[usize::from(*it)] == index);
            (it.member, partitions.collect())
        });
        let sync = Request::Sync(SyncRequest {
            membership: own.clone(),
            protocol_type: None,
            protocol: None,
            assignments: assignments.collect(),
        });
        match world.request_group(sync).await?.0 {
            Reply::Sync(Ok(it)) => {
                Some(self.accept(own, it.assignment.into_iter().map(Into::into)))
            }
            _ => None,
        }
    }

    /// The member subscribes to all topics. One number encodes both a topic and a partition.
    async fn run_consumer_member(self: Rc<Self>) {
        let world = &self.world;
        let mut topics: Vec<Text> = world
            .plan
            .topics
            .iter()
            .map(|it| it.name.as_str().into())
            .collect();
        topics.sort();
        let start = || {
            (
                newcomer("consumer", &world.ledger.next_number().to_string()),
                Partitions::default(),
            )
        };
        let (mut own, mut owned) = start();
        while self.pause(600).await {
            let heartbeat = Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
                membership: own.clone(),
                client_id: "client".into(),
                client_host: "".into(),
                rack: None,
                rebalance_timeout_ms: Some(REBALANCE_TIMEOUT_MS),
                topics: Some(topics.clone()),
                pattern: None,
                assignor: None,
                owned: Some(owned.clone()),
            }));
            match world.request_group(heartbeat).await.map(|(reply, _)| reply) {
                Some(Reply::ConsumerHeartbeat(Ok(beat))) => {
                    if std::mem::replace(&mut own.generation, beat.epoch) != beat.epoch {
                        world.trace.count(CLIENTS, "member epoch");
                    }
                    owned = beat.assignment.unwrap_or(owned);
                }
                Some(Reply::ConsumerHeartbeat(Err(
                    Error::FencedMemberEpoch | Error::UnknownMember,
                ))) => {
                    (own.generation, owned) = (0, Partitions::default());
                }
                _ => {}
            }
            let numbers = owned
                .iter()
                .map(|(topic, index)| 10 * topic.0.as_u128() as PartitionIndex + index);
            self.consume_as(&own, &self.accept(&own, numbers)).await;
            if world.percent(4) {
                (own, owned) = start();
            }
        }
    }

    fn accept(
        &self,
        own: &Membership,
        assigned: impl Iterator<Item = PartitionIndex>,
    ) -> Vec<PartitionIndex> {
        let observe = |it: &PartitionIndex| {
            self.world
                .ledger
                .observe_owner((own.group.clone(), *it), own.generation, &own.member)
        };
        assigned.inspect(observe).collect()
    }

    /// Commits or fetches one offset. The coordinator must refuse the commit if the partition has a later owner.
    async fn consume_as(&self, own: &Membership, owned: &[PartitionIndex]) -> Option<()> {
        let world = &self.world;
        let partition = (
            own.group.clone(),
            (!owned.is_empty()).then(|| world.pick(owned))?,
        );
        if world.percent(40) {
            return world.check_offset(&partition).await;
        }
        let offset = world.ledger.next_number() as i64;
        let commit = Request::CommitOffsets(offset_commit(own.clone(), partition.1, offset));
        if let (Reply::CommitOffsets(Ok(verdicts)), epoch) = world.request_group(commit).await? {
            assert_eq!(verdicts, [Ok(())]);
            world
                .ledger
                .observe_offset(&partition, (Some(offset), epoch));
            world.trace.count(CLIENTS, "offset committed");
        }
        Some(())
    }
}

impl World {
    /// `None` if the fetch fails.
    pub async fn check_offset(self: &Rc<Self>, partition: &GroupPartition) -> Option<()> {
        let known = self.ledger.offsets.borrow().get(partition).copied();
        let fetched = self.fetch_offset(partition).await?;
        self.ledger.check_fetched(partition, known, fetched);
        Some(())
    }

    /// `None` also while a transaction may change the offset.
    pub async fn fetch_offset(
        self: &Rc<Self>,
        (group, partition): &GroupPartition,
    ) -> Option<SeenOffset> {
        let fetch = Request::FetchOffsets {
            group: group.clone(),
            member: None,
            topics: Some(vec![TopicPartitions {
                topic: TOPIC.into(),
                partitions: vec![*partition],
            }]),
            must_be_stable: true,
        };
        let (Reply::FetchOffsets(Ok(topics)), epoch) = self.request_group(fetch).await? else {
            return None;
        };
        let committed = topics[0].partitions[0].1.as_ref().ok()?;
        Some((committed.as_ref().map(|it| it.offset.0), epoch))
    }

    async fn request_group(self: &Rc<Self>, request: Request) -> Option<(Reply, LeaderEpoch)> {
        match self
            .request_coordinator(OFFSETS_TOPIC, Call::Group(request, None), false)
            .await?
        {
            CallReply::Group(reply, epoch) => Some((reply, epoch)),
            CallReply::Transaction(_) | CallReply::ShareState(_) => None,
        }
    }
}

pub fn offset_commit(
    membership: Membership,
    partition: PartitionIndex,
    offset: i64,
) -> CommitRequest {
    CommitRequest::plain(
        membership,
        vec![OffsetToCommit::plain(TOPIC, partition, offset)],
    )
}

fn newcomer(group: &str, member: &str) -> Membership {
    Membership {
        group: group.into(),
        generation: 0,
        member: member.into(),
        instance: None,
    }
}
