//! A share group member without threads: it sends heartbeats between fetches, and fetches from one leader at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError::{FencedMemberEpoch, UnknownMemberId};
use kafka_protocol::messages::{ApiKey, GroupId, ShareGroupHeartbeatRequest};

use super::responses::{Status, read_structs, text};
use super::topics::topic_name;
use super::{Client, ClientError, Cluster, TopicInfo};
use ringmain_base::{Offset, TopicId};
use ringmain_protocol::share::member::VERSION;
use ringmain_protocol::share::{
    self, AcknowledgeType, AcknowledgementBatch, AcquiredRange, CLOSES_SESSION, FetchLimits, JOINS,
    LEAVES, ShareRequest, ShareResponse,
};
use ringmain_protocol::wire::{Reader, WireError};

/// How long one round over all leaders waits for records, in milliseconds.
const ROUND_WAIT_MS: i32 = 200;
const FETCH_BYTES_MAX: i32 = 4 << 20;

type PartitionKey = (TopicId, i32);

pub struct ShareMember {
    group: String,
    id: String,
    topics: Vec<TopicInfo>,
    epoch: i32,
    next_heartbeat: Instant,
    assigned: BTreeSet<PartitionKey>,
    /// By the leader's address.
    sessions: BTreeMap<String, Session>,
    /// The leaders not yet fetched from in this round, with their partitions.
    round: VecDeque<(String, BTreeSet<PartitionKey>)>,
    wait_ms: i32,
    is_stale: bool,
}

struct Session {
    client: Client,
    epoch: i32,
    partitions: BTreeSet<PartitionKey>,
}

/// The records of one partition that are locked for this member.
pub struct Delivery {
    /// An index into the member's topics.
    pub topic_index: usize,
    pub partition: i32,
    /// Whole batches, which may include records that were not acquired.
    pub records: Bytes,
    pub acquired: Vec<AcquiredRange>,
    leader: String,
}

impl Delivery {
    pub fn has(&self, offset: Offset) -> bool {
        let next = self
            .acquired
            .get(self.acquired.partition_point(|it| it.last < offset));
        next.is_some_and(|it| it.first <= offset)
    }
}

impl ShareMember {
    /// The member joins the group on its first fetch.
    pub fn new(group: &str, topics: Vec<TopicInfo>) -> Self {
        Self {
            group: group.to_owned(),
            id: TopicId::random().to_string(),
            topics,
            epoch: JOINS,
            next_heartbeat: Instant::now(),
            assigned: BTreeSet::new(),
            sessions: BTreeMap::new(),
            round: VecDeque::new(),
            wait_ms: ROUND_WAIT_MS,
            is_stale: false,
        }
    }

    /// Fetches from each leader in turn until one has records. Returns `None` while the member has no partitions, and
    /// an empty list after a round without records. May be called again after a transient error.
    pub fn fetch(
        &mut self,
        cluster: &mut Cluster,
        records_max: i32,
    ) -> Result<Option<Vec<Delivery>>, ClientError> {
        if Instant::now() >= self.next_heartbeat {
            self.heartbeat(cluster, self.epoch)?;
        }
        let mut is_whole_round = false;
        loop {
            let Some((leader, partitions)) = self.round.pop_front() else {
                if is_whole_round || self.assigned.is_empty() {
                    return Ok((!self.assigned.is_empty()).then(Vec::new));
                }
                is_whole_round = true;
                self.begin_round(cluster)?;
                continue;
            };
            let fetched = self.fetch_from(cluster, &leader, partitions, records_max);
            self.is_stale |= fetched.is_err();
            let deliveries = fetched?;
            if !deliveries.is_empty() {
                return Ok(Some(deliveries));
            }
        }
    }

    fn begin_round(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.is_stale {
            for topic in &mut self.topics {
                *topic = cluster.topic(&topic.name)?;
            }
        }
        let (mut leaders, mut failure) = (BTreeMap::<String, BTreeSet<PartitionKey>>::new(), None);
        for topic in &self.topics {
            for partition in topic
                .partitions
                .iter()
                .filter(|it| self.assigned.contains(&(topic.id, it.index)))
            {
                match &partition.leader {
                    Some(leader) => drop(
                        leaders
                            .entry(leader.clone())
                            .or_default()
                            .insert((topic.id, partition.index)),
                    ),
                    None => failure = Some(ClientError::no_leader(&topic.name, partition.index)),
                }
            }
        }
        self.sessions
            .retain(|leader, _| leaders.contains_key(leader));
        self.wait_ms = ROUND_WAIT_MS / leaders.len().max(1) as i32;
        self.round = leaders.into_iter().collect();
        self.is_stale = failure.is_some();
        failure.map_or(Ok(()), Err)
    }

    fn fetch_from(
        &mut self,
        cluster: &Cluster,
        leader: &str,
        partitions: BTreeSet<PartitionKey>,
        records_max: i32,
    ) -> Result<Vec<Delivery>, ClientError> {
        let mut session = match self.sessions.remove(leader) {
            Some(session) => session,
            None => Session {
                client: cluster.connector().connect(leader)?,
                epoch: 0,
                partitions: BTreeSet::new(),
            },
        };
        let added = partitions.difference(&session.partitions);
        let request = ShareRequest {
            limits: Some(FetchLimits {
                wait_ms_max: self.wait_ms,
                bytes_min: 1,
                bytes_max: FETCH_BYTES_MAX,
                records_max,
                acquire_mode: 1,
            }),
            partitions: added
                .map(|&(topic, index)| (topic, index, Vec::new()))
                .collect(),
            forgotten: session
                .partitions
                .difference(&partitions)
                .copied()
                .collect(),
            ..ShareRequest::default()
        };
        session.partitions = partitions;
        let response = self.call(&mut session, request)?;
        self.sessions.insert(leader.to_owned(), session);
        let (mut deliveries, mut failure) = (Vec::new(), Ok(()));
        for (id, partition, mut found) in response.partitions {
            let Some(topic_index) = self.topics.iter().position(|it| it.id == id) else {
                continue;
            };
            let name = &self.topics[topic_index].name;
            failure = failure.and(check(&found.fetch, || {
                format!("cannot read partition {partition} of `{name}`")
            }));
            if !found.acquired.is_empty() {
                let records = found.records.pop().unwrap_or_default();
                deliveries.push(Delivery {
                    topic_index,
                    partition,
                    records,
                    acquired: found.acquired,
                    leader: leader.to_owned(),
                });
            }
        }
        self.is_stale |= failure.is_err();
        if deliveries.is_empty() {
            failure.map(|()| deliveries)
        } else {
            Ok(deliveries)
        }
    }

    /// Accepts what one fetch has delivered. After an error the records may be delivered again.
    pub fn accept(&mut self, deliveries: &[Delivery]) -> Result<(), ClientError> {
        let Some((leader, mut session)) = deliveries
            .first()
            .and_then(|it| self.sessions.remove_entry(&it.leader))
        else {
            return Ok(());
        };
        let accepted = |it: &AcquiredRange| AcknowledgementBatch {
            first: it.first,
            last: it.last,
            types: vec![AcknowledgeType::Accept as i8],
        };
        let partitions = deliveries.iter().map(|it| {
            (
                self.topics[it.topic_index].id,
                it.partition,
                it.acquired.iter().map(accepted).collect(),
            )
        });
        let request = ShareRequest {
            partitions: partitions.collect(),
            ..ShareRequest::default()
        };
        let response = self.call(&mut session, request)?;
        self.sessions.insert(leader, session);
        let mut statuses = response.partitions.iter().map(|(.., it)| &it.acknowledge);
        statuses.try_for_each(|it| check(it, || "cannot acknowledge records".to_owned()))
    }

    /// Whether the coordinator reports all records of the member's partitions as completed.
    pub fn is_drained(&self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        let positions =
            cluster.call_coordinator(&self.group, |it| it.group_positions(&self.group))?;
        Ok(self.assigned.iter().all(|&(id, index)| {
            let topic = self.topics.iter().find(|it| it.id == id);
            topic.is_none_or(|it| positions.lags.get(&(it.name.clone(), index)) == Some(&0))
        }))
    }

    /// Releases the records that were not accepted, and leaves the group.
    pub fn leave(mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        for mut session in std::mem::take(&mut self.sessions).into_values() {
            session.epoch = CLOSES_SESSION;
            // Closing the connection has the same effect, a moment later.
            let _ = self.call(&mut session, ShareRequest::default());
        }
        match self.epoch {
            JOINS => Ok(()),
            _ => self.heartbeat(cluster, LEAVES),
        }
    }

    /// After an error, the session is unusable.
    fn call(
        &self,
        session: &mut Session,
        request: ShareRequest,
    ) -> Result<ShareResponse, ClientError> {
        let is_fetch = request.limits.is_some();
        let api = if is_fetch {
            ApiKey::ShareFetch
        } else {
            ApiKey::ShareAcknowledge
        };
        let (group, member) = (Some(self.group.clone()), Some(self.id.clone()));
        let request = ShareRequest {
            group,
            member,
            session_epoch: session.epoch,
            ..request
        };
        let client = &mut session.client;
        let body = client.call_encoded(
            api,
            client.version(api, VERSION, VERSION)?,
            &request.encode(),
        )?;
        let response = ShareResponse::decode(&body, is_fetch)
            .map_err(|source| client.unreadable(api, source))?;
        check(&response.status, || {
            format!("cannot read in share group `{}`", self.group)
        })?;
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        Ok(response)
    }

    fn heartbeat(&mut self, cluster: &mut Cluster, epoch: i32) -> Result<(), ClientError> {
        let names = self.topics.iter().map(|it| topic_name(&it.name));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch == JOINS).then(|| names.collect()));
        let what = format!("cannot be a member of share group `{}`", self.group);
        let beat = cluster.call_coordinator(&self.group, |client| {
            let (status, beat) =
                client.call_and_read(ApiKey::ShareGroupHeartbeat, 1, &request, read_beat)?;
            status.check(&what, &[UnknownMemberId, FencedMemberEpoch])?;
            Ok((!status.is_error()).then_some(beat))
        })?;
        let Some((epoch, interval_ms, assigned)) = beat else {
            (self.epoch, self.assigned) = (JOINS, BTreeSet::new());
            return Ok(());
        };
        self.epoch = epoch;
        if let Some(assigned) = assigned {
            // The assignment may include partitions that the cached metadata lacks.
            (self.assigned, self.is_stale) = (assigned, true);
            self.round.clear();
        }
        let pause_ms = if self.assigned.is_empty() {
            ROUND_WAIT_MS
        } else {
            interval_ms
        };
        self.next_heartbeat =
            Instant::now() + Duration::from_millis(pause_ms.unsigned_abs().into());
        Ok(())
    }
}

fn check(status: &share::Status, what: impl FnOnce() -> String) -> Result<(), ClientError> {
    match status.code {
        0 => Ok(()),
        code => Err(ClientError::refused(
            what(),
            code,
            status.message.as_deref(),
        )),
    }
}

/// The member's epoch, the interval in milliseconds, and a new assignment.
type Beat = (i32, i32, Option<BTreeSet<PartitionKey>>);

fn read_beat(reader: &mut Reader<'_>) -> Result<(Status, Beat), WireError> {
    let status = Status::read(reader)?;
    reader.read_nullable_string(true)?; // member id
    let (epoch, interval_ms) = (reader.read_i32()?, reader.read_i32()?);
    if reader.read_i8()? < 0 {
        return Ok((status, (epoch, interval_ms, None)));
    }
    let mut assigned = BTreeSet::new();
    read_structs(reader, |reader| {
        let topic = TopicId(reader.read_uuid()?);
        for _ in 0..reader.read_count(true, 4)? {
            assigned.insert((topic, reader.read_i32()?));
        }
        Ok(())
    })?;
    Ok((status, (epoch, interval_ms, Some(assigned))))
}
