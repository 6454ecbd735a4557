//! The members of a share group, with the heartbeats, sessions and acknowledgements of Java's `KafkaShareConsumer`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError as Error;
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
    share_acknowledge_request as acknowledge, share_fetch_request as fetch,
};

use super::clients::Load;
use super::history::History;
use super::members::TOPIC;
use super::plan::Cleanup;
use super::records::{Content, Record, decode};
use super::wire::{Client, Coordinator::Group, Outcome, check, text};
use super::world::{CLIENTS, World};
use ringmain_base::{NodeId, Offset, PartitionKey, ShardId};

const GROUP: &str = "share";
/// A fetch may wait for a second beyond its own limit, while the coordinator responds.
const TIMEOUT_MS: u64 = 2_500;
pub const LOADED: &str = "share-partition loaded";

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

type Periods = Vec<Range<Duration>>;

/// What the members have observed.
#[derive(Default)]
pub struct Seen {
    /// The accepted offsets that a broker has confirmed, with the time of confirmation.
    pub confirmed: RefCell<BTreeMap<i64, Duration>>,
    /// When members have held each record on each node.
    holds: RefCell<BTreeMap<(NodeId, i64), Periods>>,
    /// The number of members that are processing records.
    pub processing: Cell<usize>,
}

/// The records of one response, until they are acknowledged.
struct Delivery {
    /// The acknowledgement for each offset.
    types: Vec<(i64, i8)>,
    /// From the response until the locks may expire or the acknowledgement is sent.
    held: Range<Duration>,
    /// The count of [`LOADED`] before the request. A load drops all locks.
    loads: u64,
    core: Option<ShardId>,
}

pub struct ShareMember {
    client: Client,
    seen: Rc<Seen>,
    key: PartitionKey,
    id: String,
    epoch: i32,
    is_assigned: bool,
    /// The node, and the epoch of the next request.
    session: Option<(NodeId, i32)>,
    delivery: Option<Delivery>,
}

impl Load {
    pub fn start_share_members(self: &Rc<Self>) -> Rc<Seen> {
        let seen = Rc::new(Seen::default());
        for _ in 0..2 {
            let member = ShareMember::new(&self.world, &seen);
            (self.world.clients).spawn(Rc::clone(self).run_share_member(member));
        }
        seen
    }

    async fn run_share_member(self: Rc<Self>, mut member: ShareMember) {
        let (world, seen) = (&self.world, Rc::clone(&member.seen));
        loop {
            let is_processing = usize::from(member.delivery.is_some());
            seen.processing.update(|it| it + is_processing);
            let is_running = self.pause(200).await;
            seen.processing.update(|it| it - is_processing);
            if !is_running {
                return;
            }
            if !member.is_assigned || world.percent(10) {
                member.heartbeat().await;
                // `metadata.max.age.ms`
                member.client.forget_leader(member.key);
            }
            if member.is_assigned
                && let Ok(node) = member.client.leader(member.key).await
                && let Err(error) = member.poll(node).await
            {
                member.client.note_error(member.key, error);
            }
        }
    }
}

impl ShareMember {
    pub fn new(world: &Rc<World>, seen: &Rc<Seen>) -> Self {
        let mut client = Client::new(world);
        client.timeout_ms = TIMEOUT_MS;
        Self {
            client,
            seen: Rc::clone(seen),
            key: world.key_of(TOPIC),
            id: world.ledger.next_number().to_string(),
            epoch: 0,
            is_assigned: false,
            session: None,
            delivery: None,
        }
    }

    /// The next poll is then a fetch that acknowledges nothing.
    pub fn forget_delivery(&mut self) {
        self.delivery = None;
    }

    pub async fn heartbeat(&mut self) {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(text(GROUP))
            .with_member_id(text(&self.id))
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(vec![text(TOPIC)]));
        let beat = (self.client).call_coordinator(Group, (1, &request), |it| it.error_code);
        match beat.await {
            Ok(response) => {
                self.epoch = response.member_epoch;
                if let Some(assignment) = response.assignment {
                    self.is_assigned = !assignment.topic_partitions.is_empty();
                }
            }
            Err(Error::UnknownMemberId | Error::FencedMemberEpoch) => {
                (self.epoch, self.is_assigned) = (0, false);
            }
            Err(_) => {}
        }
    }

    /// Acknowledges the last delivery, alone or with the next fetch. After an error of the whole request, or at a new
    /// leader, the member drops its acknowledgements and opens a new session.
    pub async fn poll(&mut self, node: NodeId) -> Outcome<()> {
        let world = Rc::clone(&self.client.world);
        let session = self.session.take().filter(|it| it.0 == node);
        let epoch = session.map_or(0, |it| it.1);
        let mut delivery = self.delivery.take().filter(|_| epoch > 0);
        let (asked_at, loads) = (world.clock.now(), world.trace.count_of(LOADED));
        if let Some(delivery) = &mut delivery {
            delivery.held.end = delivery.held.end.min(asked_at);
            world.history(self.key).accepted.extend(delivery.accepted());
        }
        let types = delivery.as_ref().map_or(&[][..], |it| &it.types);
        let (partition, lock_ms) = match delivery.is_some() && world.percent(50) {
            true => (self.acknowledge((node, epoch), types).await?, 0),
            false => self.fetch((node, epoch), types).await?,
        };
        self.session = Some((node, epoch + 1));
        let acknowledged = Error::try_from_code(partition.acknowledge_error_code);
        if let Some(delivery) = delivery {
            self.check_sole_holder(node, &delivery);
            if acknowledged.is_none() {
                self.confirm(node, &delivery);
            }
        }
        check(partition.error_code)?;
        let types = self.process(&partition, asked_at);
        self.delivery = (!types.is_empty()).then(|| Delivery {
            types,
            held: world.clock.now()..asked_at + Duration::from_millis(lock_ms as u64),
            loads,
            core: self.core_on(node),
        });
        acknowledged.map_or(Ok(()), Err)
    }

    /// Also returns the duration of the locks.
    async fn fetch(
        &mut self,
        (node, epoch): (NodeId, i32),
        types: &[(i64, i8)],
    ) -> Outcome<(PartitionData, i32)> {
        let batches = types.iter().map(|&(offset, kind)| {
            fetch::AcknowledgementBatch::default()
                .with_first_offset(offset)
                .with_last_offset(offset)
                .with_acknowledge_types(vec![kind])
        });
        let partition = fetch::FetchPartition::default()
            .with_partition_index(self.key.partition)
            .with_acknowledgement_batches(batches.collect());
        let topic = fetch::FetchTopic::default()
            .with_topic_id(self.key.topic_id.0)
            .with_partitions(vec![partition]);
        let is_named = epoch == 0 || !types.is_empty();
        let request = ShareFetchRequest::default()
            .with_group_id(Some(text(GROUP)))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(epoch)
            .with_max_wait_ms(self.client.world.pick(&[0, 400]))
            .with_min_bytes(1)
            .with_max_bytes(2_000)
            .with_max_records(4)
            .with_batch_size(4)
            .with_topics(Vec::from_iter(is_named.then_some(topic)));
        let response = self.client.call(node, 1, &request).await?;
        check(response.error_code)?;
        let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
        let partition = partitions.next().unwrap_or_default();
        Ok((partition, response.acquisition_lock_timeout_ms))
    }

    /// Returns the outcome as a fetch without records has it.
    async fn acknowledge(
        &mut self,
        (node, epoch): (NodeId, i32),
        types: &[(i64, i8)],
    ) -> Outcome<PartitionData> {
        let batches = types.iter().map(|&(offset, kind)| {
            acknowledge::AcknowledgementBatch::default()
                .with_first_offset(offset)
                .with_last_offset(offset)
                .with_acknowledge_types(vec![kind])
        });
        let partition = acknowledge::AcknowledgePartition::default()
            .with_partition_index(self.key.partition)
            .with_acknowledgement_batches(batches.collect());
        let topic = acknowledge::AcknowledgeTopic::default()
            .with_topic_id(self.key.topic_id.0)
            .with_partitions(vec![partition]);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(text(GROUP)))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(epoch)
            .with_topics(vec![topic]);
        let response = self.client.call(node, 1, &request).await?;
        check(response.error_code)?;
        let code = response.responses[0].partitions[0].error_code;
        Ok(PartitionData::default().with_acknowledge_error_code(code))
    }

    /// Checks the acquired records, and decides on each offset.
    fn process(&self, data: &PartitionData, asked_at: Duration) -> Vec<(i64, i8)> {
        let world = &self.client.world;
        let (records, _) = decode(data.records.clone().unwrap_or_default());
        let decide = |offset: i64| {
            let confirmed_at = self.seen.confirmed.borrow().get(&offset).copied();
            assert!(
                confirmed_at.is_none_or(|at| at >= asked_at),
                "{offset} is delivered after its confirmation"
            );
            let Some(record) = records.iter().find(|it| it.offset.0 == offset) else {
                return (offset, GAP);
            };
            assert_eq!(
                Some(*record),
                world.history(self.key).committed_at(record.offset),
                "a member gets a record that is not committed"
            );
            (offset, world.pick(&[ACCEPT, ACCEPT, RELEASE]))
        };
        let ranges = data.acquired_records.iter();
        let offsets = ranges.flat_map(|it| it.first_offset..=it.last_offset);
        offsets.map(decide).collect()
    }

    /// The session has lasted beyond the delivery, so no disconnection has released its records.
    fn check_sole_holder(&self, node: NodeId, delivery: &Delivery) {
        let held = &delivery.held;
        if held.is_empty() || self.client.world.trace.count_of(LOADED) != delivery.loads {
            return;
        }
        for (offset, _) in &delivery.types {
            let mut holds = self.seen.holds.borrow_mut();
            let holds = holds.entry((node, *offset)).or_default();
            assert!(
                (holds.iter()).all(|it| it.end <= held.start || held.end <= it.start),
                "{offset} has two holders"
            );
            holds.push(held.clone());
        }
    }

    fn confirm(&self, node: NodeId, delivery: &Delivery) {
        let world = &self.client.world;
        if (delivery.core.zip(self.core_on(node))).is_some_and(|(was, is)| was != is) {
            world.trace.count(node, "locks moved to another core");
        }
        let confirmed = delivery.accepted().map(|it| (it, world.clock.now()));
        self.seen.confirmed.borrow_mut().extend(confirmed);
    }

    fn core_on(&self, node: NodeId) -> Option<ShardId> {
        let broker = self.client.world.broker(node)?;
        broker.is_serving.get().then(|| broker.owner(self.key).id())
    }
}

impl Delivery {
    fn accepted(&self) -> impl Iterator<Item = i64> {
        (self.types.iter()).filter_map(|&(offset, kind)| (kind == ACCEPT).then_some(offset))
    }
}

impl Seen {
    /// Runs until a record beyond the current committed end is confirmed, and all earlier records are accepted.
    pub fn progress(&self, world: &World) {
        let key = world.key_of(TOPIC);
        let end = world.history(key).committed_end();
        world.run_until("acknowledgements are confirmed", || {
            self.confirmed.borrow().range(end.0..).next().is_some()
        });
        world.run_until("no record is left", || {
            world.has_accepted(Offset::ZERO..end)
        });
    }
}

impl World {
    /// Whether a member has accepted each of these records that is neither deleted nor compacted away.
    pub fn has_accepted(&self, offsets: Range<Offset>) -> bool {
        let history = self.history(self.key_of(TOPIC));
        let offsets = offsets.start.max(history.log_start).0..offsets.end.0;
        let others = offsets.filter(|it| !history.accepted.contains(it));
        others
            .filter_map(|it| history.committed_at(Offset(it)))
            .all(|it| {
                matches!(it.content, Content::Marker(_)) || self.may_be_compacted(&history, it)
            })
    }

    /// Compaction keeps the last value of each key in the part of the log that it has reached.
    fn may_be_compacted(&self, history: &History, record: Record) -> bool {
        if history.cleanup != Cleanup::Compact || record.offset >= history.gaps_below {
            return false;
        }
        let committed = history.committed.iter().map(|(it, _)| it);
        let kept = self.last_values(committed.take_while(|it| it.offset < history.gaps_below));
        let is_obsolete = !kept.values().any(|it| *it == record.offset);
        if is_obsolete {
            self.trace.count(CLIENTS, "compacted before its acceptance");
        }
        is_obsolete
    }
}
