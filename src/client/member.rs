//! A consumer group member that uses the classic protocol (JoinGroup, SyncGroup), which every broker supports. A
//! background thread sends its heartbeats.
//!
//! As group leader, the member assigns partitions like Kafka's range assignor, so that other clients can join the same
//! group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiKey, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::cluster::Cluster;
use super::connection::Client;
use super::connector::Connector;
use super::error::ClientError;
use super::groups::{GroupOffsets, id, read_assignment};
use super::responses::{skip_throttle_time, text};
use super::retry::Retry;
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_protocol::wire::{Reader, WireError, Writer};

const SESSION_TIMEOUT_MS: i32 = 45_000;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a rebalance may take. Kafka's clients allow members five minutes to rejoin.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(6 * 60);
/// The heartbeat thread notices the end of the membership within this time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const ASSIGNOR: &str = "range";

const ILLEGAL_GENERATION: i16 = 22;
const UNKNOWN_MEMBER_ID: i16 = 25;
const REBALANCE_IN_PROGRESS: i16 = 27;
const MEMBER_ID_REQUIRED: i16 = 79;

/// Membership in one generation of a group: from the join to the next rebalance.
#[derive(Debug)]
pub struct Membership {
    group: String,
    member_id: String,
    generation: i32,
    pub partitions: Vec<(String, i32)>,
    /// Cleared by the heartbeat thread when the group rebalances, and when the membership ends.
    is_stable: Arc<AtomicBool>,
}

impl Membership {
    /// Joins a group, and waits for the other members. `member_id` is empty, or the id from the previous generation.
    pub fn join(
        cluster: &mut Cluster,
        group: &str,
        topics: &[&str],
        member_id: &str,
    ) -> Result<Self, ClientError> {
        let mut member_id = member_id.to_owned();
        let retry = Retry::new(Duration::MAX);
        loop {
            let joined = cluster.call_coordinator(group, |coordinator| {
                coordinator.join_group(group, topics, &member_id)
            })?;
            match joined.error_code {
                0 => match Self::sync_assignment(cluster, group, joined)? {
                    Some(membership) => return Ok(membership),
                    None => continue,
                },
                MEMBER_ID_REQUIRED => member_id = joined.member_id,
                UNKNOWN_MEMBER_ID => member_id.clear(),
                _ => retry.back_off(),
            }
        }
    }

    /// Computes the assignment if this member is the leader, and gets its own partitions with SyncGroup. Returns `None`
    /// if the group rebalances again.
    fn sync_assignment(
        cluster: &mut Cluster,
        group: &str,
        joined: Joined,
    ) -> Result<Option<Self>, ClientError> {
        let assignments = match joined.members.is_empty() {
            true => Vec::new(),
            false => assign(cluster, &joined.members)?,
        };
        let synced = cluster.call_coordinator(group, |coordinator| {
            let partitions = coordinator.sync_group(group, &joined, assignments.clone())?;
            Ok(partitions.map(|partitions| (partitions, coordinator.address().to_owned())))
        })?;
        let Some((partitions, address)) = synced else {
            return Ok(None);
        };
        let membership = Self {
            group: group.to_owned(),
            member_id: joined.member_id,
            generation: joined.generation,
            partitions,
            is_stable: Arc::new(AtomicBool::new(true)),
        };
        let beat = Heartbeat {
            address,
            connect: cluster.connector().clone(),
            group: membership.group.clone(),
            member_id: membership.member_id.clone(),
            generation: membership.generation,
            is_stable: Arc::clone(&membership.is_stable),
        };
        thread::spawn(move || beat.run());
        Ok(Some(membership))
    }

    /// False if the member must rejoin.
    pub fn is_stable(&self) -> bool {
        self.is_stable.load(Ordering::Relaxed)
    }

    pub fn member_id(&self) -> &str {
        &self.member_id
    }

    /// Commits offsets. If the group has rebalanced, nothing is committed and other members read the records again.
    pub fn commit(&self, cluster: &mut Cluster, offsets: &GroupOffsets) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let member = (self.member_id.as_str(), self.generation);
        let committed = cluster.call_coordinator(&self.group, |coordinator| {
            coordinator.commit_offsets(&self.group, member, offsets)
        });
        match committed {
            Err(ClientError::Refused {
                code: ILLEGAL_GENERATION | UNKNOWN_MEMBER_ID | REBALANCE_IN_PROGRESS,
                ..
            }) => {
                self.is_stable.store(false, Ordering::Relaxed);
                Ok(())
            }
            committed => committed,
        }
    }

    /// Leaves the group, so that its partitions are reassigned at once instead of after the session timeout.
    pub fn leave(self, cluster: &mut Cluster) -> Result<(), ClientError> {
        self.is_stable.store(false, Ordering::Relaxed);
        cluster.call_coordinator(&self.group, |coordinator| {
            let version = coordinator.version(ApiKey::LeaveGroup, 0, 2)?;
            let request = LeaveGroupRequest::default()
                .with_group_id(id(&self.group))
                .with_member_id(text(&self.member_id));
            let response = coordinator.call(ApiKey::LeaveGroup, version, &request);
            response.map(drop)
        })
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.is_stable.store(false, Ordering::Relaxed);
    }
}

/// The thread that keeps a membership alive, on a connection of its own.
struct Heartbeat {
    address: String,
    connect: Connector,
    group: String,
    member_id: String,
    generation: i32,
    is_stable: Arc<AtomicBool>,
}

impl Heartbeat {
    fn run(self) {
        let mut client = None;
        let mut waited = Duration::ZERO;
        while self.is_stable.load(Ordering::Relaxed) {
            thread::sleep(POLL_INTERVAL);
            waited += POLL_INTERVAL;
            if waited < HEARTBEAT_INTERVAL {
                continue;
            }
            waited = Duration::ZERO;
            // Rejoining also rediscovers a lost coordinator.
            if !matches!(self.beat(&mut client), Ok(0)) {
                self.is_stable.store(false, Ordering::Relaxed);
            }
        }
    }

    fn beat(&self, client: &mut Option<Client>) -> Result<i16, ClientError> {
        let client = match client {
            Some(client) => client,
            None => client.insert(self.connect.connect(&self.address)?),
        };
        let version = client.version(ApiKey::Heartbeat, 0, 3)?;
        let request = HeartbeatRequest::default()
            .with_group_id(id(&self.group))
            .with_generation_id(self.generation)
            .with_member_id(text(&self.member_id));
        let body = client.call(ApiKey::Heartbeat, version, &request)?;
        read_code(&body, version >= 1)
            .map_err(|source| client.unreadable(ApiKey::Heartbeat, source))
    }
}

/// The JoinGroup response.
#[derive(Debug, Default, PartialEq, Eq)]
struct Joined {
    error_code: i16,
    generation: i32,
    member_id: String,
    /// Member ids with their subscriptions, for the leader only.
    members: Vec<(String, Vec<String>)>,
}

impl Client {
    fn join_group(
        &mut self,
        group: &str,
        topics: &[&str],
        member_id: &str,
    ) -> Result<Joined, ClientError> {
        let version = self.version(ApiKey::JoinGroup, 0, 5)?;
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str(ASSIGNOR))
            .with_metadata(subscription(topics));
        let mut request = JoinGroupRequest::default()
            .with_group_id(id(group))
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_member_id(text(member_id))
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        if version >= 1 {
            request.rebalance_timeout_ms = SESSION_TIMEOUT_MS;
        }
        let body =
            self.call_with_timeout(ApiKey::JoinGroup, version, &request, REBALANCE_TIMEOUT)?;
        let joined = read_joined(&body, version)
            .map_err(|source| self.unreadable(ApiKey::JoinGroup, source))?;
        match joined.error_code {
            0 | MEMBER_ID_REQUIRED | UNKNOWN_MEMBER_ID | REBALANCE_IN_PROGRESS => Ok(joined),
            code => {
                let what = format!("cannot join group `{group}`");
                Err(ClientError::refused(what, code, None))
            }
        }
    }

    /// Returns this member's partitions, or `None` if the group rebalances again.
    fn sync_group(
        &mut self,
        group: &str,
        joined: &Joined,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<Option<Vec<(String, i32)>>, ClientError> {
        let version = self.version(ApiKey::SyncGroup, 0, 3)?;
        let request = SyncGroupRequest::default()
            .with_group_id(id(group))
            .with_generation_id(joined.generation)
            .with_member_id(text(&joined.member_id))
            .with_assignments(assignments);
        let body =
            self.call_with_timeout(ApiKey::SyncGroup, version, &request, REBALANCE_TIMEOUT)?;
        let (code, partitions) = read_synced(&body, version)
            .map_err(|source| self.unreadable(ApiKey::SyncGroup, source))?;
        match code {
            0 => Ok(Some(partitions)),
            REBALANCE_IN_PROGRESS | UNKNOWN_MEMBER_ID | ILLEGAL_GENERATION => Ok(None),
            code => {
                let what = format!("no partitions from group `{group}`");
                Err(ClientError::refused(what, code, None))
            }
        }
    }
}

/// Encodes version 0 of a consumer's subscription: the topics, without user data.
fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_count(topics.len(), false);
    for topic in topics {
        bytes.put_string(topic, false);
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

fn read_subscription(bytes: &[u8]) -> Result<Vec<String>, WireError> {
    let mut reader = Reader::of_response(bytes);
    reader.read_i16()?;
    let count = reader.read_count(false, 2)?;
    (0..count)
        .map(|_| reader.read_string_lossy(false).map(String::from))
        .collect()
}

/// Assigns the partitions of every subscribed topic.
fn assign(
    cluster: &mut Cluster,
    members: &[(String, Vec<String>)],
) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
    let mut names: Vec<&str> = members
        .iter()
        .flat_map(|(_, topics)| topics.iter().map(String::as_str))
        .collect();
    names.sort_compact();
    names.dedup();
    let info = cluster.with_retries(|cluster| cluster.home().metadata(Some(&names)))?;
    let counts: BTreeMap<String, usize> = info
        .topics
        .into_iter()
        .map(|topic| (topic.name, topic.partitions.len()))
        .collect_compact();
    let assigned = assign_ranges(members, &counts);
    Ok(assigned
        .into_iter()
        .map(|(member, partitions)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(text(&member))
                .with_assignment(assignment(&partitions))
        })
        .collect())
}

/// By member: topics with their partitions.
type Assignments = BTreeMap<String, BTreeMap<String, Vec<i32>>>;

/// Kafka's range assignor: each subscriber gets a contiguous range of each topic's partitions. If they do not divide
/// evenly, the first subscribers get one extra.
fn assign_ranges(
    members: &[(String, Vec<String>)],
    counts: &BTreeMap<String, usize>,
) -> Assignments {
    let mut assigned: Assignments = members
        .iter()
        .map(|(member, _)| (member.clone(), BTreeMap::new()))
        .collect_compact();
    for (topic, count) in counts {
        let mut subscribers: Vec<&String> = members
            .iter()
            .filter(|(_, topics)| topics.contains(topic))
            .map(|(member, _)| member)
            .collect();
        subscribers.sort_compact();
        let mut next = 0;
        for (place, member) in subscribers.iter().enumerate() {
            let more = usize::from(place < count % subscribers.len());
            let end = next + count / subscribers.len() + more;
            let partitions: Vec<i32> = (next..end).map(|index| index as i32).collect();
            next = end;
            if let (Some(own), false) = (assigned.get_mut(*member), partitions.is_empty()) {
                own.insert(topic.clone(), partitions);
            }
        }
    }
    assigned
}

/// Version 0 of a consumer's assignment.
fn assignment(topics: &BTreeMap<String, Vec<i32>>) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_count(topics.len(), false);
    for (topic, partitions) in topics {
        bytes.put_string(topic, false);
        bytes.put_count(partitions.len(), false);
        partitions.iter().for_each(|index| bytes.put_i32(*index));
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

/// JoinGroup 0 to 5.
fn read_joined(body: &[u8], version: i16) -> Result<Joined, WireError> {
    let mut reader = skip_throttle_time(body, version >= 2)?;
    let error_code = reader.read_i16()?;
    let generation = reader.read_i32()?;
    reader.read_string(false)?; // protocol
    reader.read_string(false)?; // leader
    let member_id = reader.read_string(false)?.to_owned();
    let mut members = Vec::new();
    for _ in 0..reader.read_count(false, 6)? {
        let member = reader.read_string(false)?.to_owned();
        if version >= 5 {
            reader.read_nullable_string(false)?; // instance id
        }
        let len = reader.read_bytes_length(false)?.unwrap_or(0);
        members.push((member, read_subscription(reader.take(len)?)?));
    }
    Ok(Joined {
        error_code,
        generation,
        member_id,
        members,
    })
}

/// SyncGroup 0 to 3: the error code and the assigned partitions.
fn read_synced(body: &[u8], version: i16) -> Result<(i16, Vec<(String, i32)>), WireError> {
    let mut reader = skip_throttle_time(body, version >= 1)?;
    let code = reader.read_i16()?;
    let len = reader.read_bytes_length(false)?.unwrap_or(0);
    Ok((code, read_assignment(reader.take(len)?)?))
}

fn read_code(body: &[u8], has_throttle_time: bool) -> Result<i16, WireError> {
    let mut reader = skip_throttle_time(body, has_throttle_time)?;
    reader.read_i16()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn partitions_are_assigned_like_kafka_s_range_assignor() {
        let members = [("b", &["t", "u"][..]), ("a", &["t"]), ("c", &["t"])];
        let members = members.map(|(member, topics)| {
            let topics = topics.iter().map(|topic| (*topic).to_owned());
            (member.to_owned(), topics.collect())
        });
        let counts = BTreeMap::from([("t".to_owned(), 5), ("u".to_owned(), 1)]);
        let assigned = assign_ranges(&members, &counts);
        let own =
            |member: &str, topic: &str| assigned[member].get(topic).cloned().unwrap_or_default();
        assert_eq!(own("a", "t"), [0, 1]);
        assert_eq!(own("b", "t"), [2, 3]);
        assert_eq!(own("c", "t"), [4]);
        assert_eq!((own("b", "u"), own("a", "u")), (vec![0], vec![]));
        let read = read_assignment(&assignment(&assigned["b"])).unwrap();
        let wanted = [("t", 2), ("t", 3), ("u", 0)].map(|(topic, it)| (topic.to_owned(), it));
        assert_eq!(read, wanted);
    }

    #[test]
    fn a_subscription_is_read_back() {
        assert_eq!(
            read_subscription(&subscription(&["orders", "users"])).unwrap(),
            ["orders", "users"]
        );
    }

    proptest! {
        #[test]
        fn no_bytes_make_a_reader_panic(body: Vec<u8>, version in 0_i16..=5) {
            let _ = read_joined(&body, version);
            let _ = read_synced(&body, version);
            let _ = read_code(&body, true);
        }
    }
}
