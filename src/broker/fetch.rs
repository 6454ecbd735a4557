//! Fetch: partitions are read where they live, and the response is put together from extents.
//!
//! A fetch that finds less than `min_bytes` parks: it registers with the partitions' owners, is
//! woken by the next commit to any of them, and reads again; `max_wait_ms` ends the wait.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::authorization::records::{FetchCheck, Fetcher};
use super::context::RequestContext;
use super::cut_off::refuse_cut_off;
use super::dispatch::BrokerOutcome;
use super::errors::{ResponseError, partition_code, session_code};
use super::fetch_session::{
    FetchAnswer, FetchContext, FetchOutcome, FetchPartition, FetchRequestView, ForgottenPartition,
    SessionError,
};
use super::redirects::Redirects;
use super::replica_selector::{self, PreferredReplicas};
use super::{Broker, find_topic, key_of};
use crate::base::limits::{FETCH_BYTES_OVER_LIMIT, FETCH_RESPONSE_BYTES_MAX};
use crate::base::{Offset, TimestampMs, TopicId};
use crate::cluster::MetadataImage;
use crate::io::disk::Extent;
use crate::io::executor;
use crate::io::local::Gate;
use crate::net::usage::ConnectionUsage;
use crate::net::{Outcome, Reply};
use crate::observability::request_log::Refused;
use crate::observability::request_trace::RequestTrace;
use crate::partition::PartitionError;
use crate::partition::state::Isolation;
use crate::protocol::fetch::{
    FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopicResponse, ForgottenTopic, Piece,
    TopicRef, encode_with_hints,
};
use crate::protocol::frame::RequestHeader;
use crate::protocol::leader_hints::{FETCH_HINTS_FROM, LeaderHints};
use crate::shard::messages::{PartitionKey, PartitionRead, ReadItem, SharedExtent, Watcher};
use crate::shard::reads::{CountedRead, Read, Unwatch};

#[allow(deprecated)]
pub use super::compat::fetch;

/// Topics are named by id from this version on (KIP-516).
const TOPIC_IDS_FROM: i16 = 13;
const READ_COMMITTED: i8 = 1;
/// The replica id of tools that compare replicas, such as `kafka-replica-verification`. They have a consumer's rights.
pub(super) const DEBUGGING_REPLICA_ID: i32 = -2;

/// What the request asks for beside its partitions.
#[derive(Debug, Clone, Copy)]
struct Terms {
    bytes_min: u64,
    bytes_max: usize,
    deadline: Instant,
    isolation: Isolation,
    allows_followers: bool,
    is_debugging: bool,
}

/// What came of one partition: what was read, or a code.
pub(super) type Found = Result<CountedRead, ResponseError>;

fn reads(found: &[Found]) -> impl Iterator<Item = &PartitionRead> {
    found.iter().flatten().map(|counted| &counted.read)
}

/// The most records that a request gets, in bytes, a first batch apart; little while the core holds
/// too many unsent replies.
pub fn response_bytes_max(broker: &Broker, request: &FetchRequest, is_core_over: bool) -> usize {
    let limit = if is_core_over {
        FETCH_BYTES_OVER_LIMIT
    } else {
        // One response alone must not fill the core, which would close its connection.
        FETCH_RESPONSE_BYTES_MAX.min(broker.shard().unsent().full_bytes() / 4)
    };
    usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(broker.config().fetch_max_bytes)
        .min(limit)
}

pub(super) async fn handle(
    broker: Rc<Broker>,
    caller: &RequestContext,
    header: RequestHeader,
    request: FetchRequest,
    bytes_max: usize,
    trace: &RequestTrace,
    usage: &ConnectionUsage,
) -> BrokerOutcome {
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    trace.allow_wait(max_wait);
    let fetcher = Fetcher::of(caller, &request);
    let meter = caller.meter.as_ref();
    let bytes_max = meter.map_or(bytes_max, |it| bytes_max.min(it.fetch_bytes_max()));
    let rack = replica_selector::client_rack(&broker, &request, header.api_version);
    let is_debugging = request.replica_id == DEBUGGING_REPLICA_ID;
    let terms = Terms {
        allows_followers: rack.is_some() || is_debugging,
        is_debugging,
        bytes_min: u64::try_from(request.min_bytes)
            .unwrap_or(0)
            .min(bytes_max as u64),
        bytes_max,
        deadline: Instant::now() + max_wait,
        isolation: if request.isolation_level == READ_COMMITTED {
            Isolation::Committed
        } else {
            Isolation::HighWatermark
        },
    };
    let view = session_view(&broker.image(), request, header.api_version, fetcher);
    let begun = broker
        .fetch_sessions
        .borrow_mut()
        .begin(view, TimestampMs::now());
    let context = match begun {
        Ok(context) => context,
        Err(error) => return refused(&header, error, trace),
    };
    let places = resolve(&broker.image(), &context.partitions, terms, caller, fetcher);
    let preferred = replica_selector::select(&broker, &rack.unwrap_or_default(), &places).await;
    let mut found = match preferred.is_empty() {
        true => find_records(&broker, &places, terms).await,
        false => read_unless_redirected(&broker, places.clone(), terms, &preferred).await,
    };
    if let Some(redirection) = caller.redirection.as_ref().filter(|_| !is_debugging) {
        refuse_cut_off(&broker, &mut redirection.borrow_mut(), &places, &mut found);
    }
    if meter.is_some_and(|it| !it.admit_fetched(reads(&found).map(|read| read.bytes).sum())) {
        for CountedRead { read, .. } in found.iter_mut().flatten() {
            (read.extents, read.bytes) = (Vec::new(), 0);
        }
    }
    let partitions = context.partitions.clone();
    match finish_session(&broker, context, &found, &preferred) {
        Ok(answer) => {
            count_traffic(&broker, &places, &found);
            let read = places.iter().zip(&found);
            let read = read.filter_map(|(place, found)| {
                Some((place.ok()?.key, found.as_ref().ok()?.read.bytes))
            });
            broker.count_usage(usage, read);
            broker.record_fetch_session(usage, answer.session_id);
            respond(
                &broker, &header, partitions, found, answer, &preferred, trace,
            )
        }
        Err(error) => refused(&header, error, trace),
    }
}

/// Here and not on the owners, whose reads may be repeated or left out of the response.
fn count_traffic(broker: &Broker, places: &[Result<ReadItem, ResponseError>], found: &[Found]) {
    for (place, found) in places.iter().zip(found) {
        if let (Ok(item), Ok(CountedRead { read, records })) = (place, found)
            && read.bytes > 0
        {
            broker
                .shard()
                .partitions()
                .count_traffic(item.key, |traffic| {
                    traffic.out_bytes += read.bytes;
                    traffic.out_records += records;
                });
        }
    }
}

fn refused(header: &RequestHeader, error: SessionError, trace: &RequestTrace) -> BrokerOutcome {
    trace.error(session_code(&error).code());
    let response: FetchResponse<Vec<SharedExtent>> = FetchResponse {
        error_code: session_code(&error).code(),
        session_id: 0,
        topics: Vec::new(),
    };
    outcome_of(header, response, &LeaderHints::default())
}

fn session_view(
    image: &MetadataImage,
    request: FetchRequest,
    version: i16,
    fetcher: Fetcher,
) -> FetchRequestView {
    // Names are copied: each partition clones its topic's, and all cores share the reference counts of the image's.
    let naming = |topic: &TopicRef| match topic {
        TopicRef::Name(name) => (Some(Arc::<str>::from(name.as_str())), TopicId::ZERO),
        TopicRef::Id(id) => (image.topic_by_id(*id).map(|it| Arc::from(&*it.name)), *id),
    };
    let mut partitions = Vec::new();
    for topic in request.topics {
        let (name, topic_id) = naming(&topic.topic);
        partitions.extend(
            topic
                .partitions
                .into_iter()
                .map(|partition| FetchPartition {
                    topic: name.clone(),
                    topic_id,
                    partition: partition.partition,
                    fetch_offset: partition.fetch_offset,
                    max_bytes: partition.max_bytes,
                    current_leader_epoch: partition.current_leader_epoch,
                    log_start_offset: partition.log_start_offset,
                    last_fetched_epoch: partition.last_fetched_epoch,
                }),
        );
    }
    let forget = |topic: ForgottenTopic| {
        let (name, topic_id) = naming(&topic.topic);
        topic
            .partitions
            .into_iter()
            .map(move |partition| ForgottenPartition {
                topic: name.clone(),
                topic_id,
                partition,
            })
    };
    FetchRequestView {
        version,
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        from_follower: fetcher == Fetcher::Replica,
        partitions,
        forgotten: request.forgotten.into_iter().flat_map(forget).collect(),
    }
}

fn topic_ref(partition: &FetchPartition, version: i16) -> TopicRef {
    if version >= TOPIC_IDS_FROM {
        TopicRef::Id(partition.topic_id)
    } else {
        TopicRef::Name(partition.topic.as_deref().unwrap_or_default().to_owned())
    }
}

/// The partitions' places in the cluster, or why they have none.
fn resolve<'a>(
    image: &'a MetadataImage,
    partitions: &'a [FetchPartition],
    terms: Terms,
    caller: &'a RequestContext,
    fetcher: Fetcher,
) -> Vec<Result<ReadItem, ResponseError>> {
    let mut rights = FetchCheck::new(caller, fetcher);
    let place = |partition: &'a FetchPartition| {
        let by_id = partition.topic_id != TopicId::ZERO;
        let topic = match (&partition.topic, by_id) {
            (_, true) => find_topic(image, &TopicRef::Id(partition.topic_id)),
            (Some(name), false) => image.topic(name),
            (None, false) => None,
        };
        rights.check(topic.map(|it| &*it.name).or(partition.topic.as_deref()))?;
        let unnamed = if partition.topic.is_none() || by_id {
            ResponseError::UnknownTopicId
        } else {
            ResponseError::UnknownTopicOrPartition
        };
        let topic = topic.ok_or(unnamed)?;
        let key =
            key_of(topic, partition.partition).ok_or(ResponseError::UnknownTopicOrPartition)?;
        Ok(ReadItem {
            key,
            offset: partition.fetch_offset,
            bytes_max: usize::try_from(partition.max_bytes).unwrap_or(0),
            leader_epoch: partition.current_leader_epoch,
            isolation: terms.isolation,
        })
    };
    partitions.iter().map(place).collect()
}

/// Does not wait, so that the consumer goes to its preferred replicas at once. Those partitions get no records.
async fn read_unless_redirected(
    broker: &Broker,
    mut places: Vec<Result<ReadItem, ResponseError>>,
    terms: Terms,
    preferred: &PreferredReplicas,
) -> Vec<Found> {
    for position in preferred.keys() {
        places[*position] = Err(ResponseError::NotLeaderOrFollower);
    }
    let mut found = read_once(broker, &places, terms, None).await;
    for (&position, &(_, info)) in preferred {
        let read = PartitionRead {
            extents: Vec::new(),
            bytes: 0,
            has_more: false,
            info,
            aborted: None,
        };
        found[position] = Ok(CountedRead { read, records: 0 });
    }
    found
}

/// Reads until there is enough, something is wrong, or the time is over.
async fn find_records(
    broker: &Rc<Broker>,
    places: &[Result<ReadItem, ResponseError>],
    mut terms: Terms,
) -> Vec<Found> {
    let mut found = read_once(broker, places, terms, None).await;
    // Only the object store withholds a first batch. Records of any partition end this wait.
    if reads(&found).all(|read| read.bytes == 0) && reads(&found).any(|read| read.has_more) {
        let wait = broker.config().remote_fetch_wait();
        terms.deadline = terms.deadline.max(Instant::now() + wait);
        terms.bytes_min = terms.bytes_min.max(1);
    }
    if is_enough(&found, terms) {
        return found;
    }
    let parked = Parked::new(broker, places);
    loop {
        // Only now is it worth to be registered: this read finds what came in between.
        parked.gate.close();
        found = read_once(broker, places, terms, Some(parked.watcher)).await;
        if is_enough(&found, terms) {
            return found;
        }
        let has_records = reads(&found).any(|read| read.bytes > 0);
        if has_records {
            // They would stay in memory for as long as the client likes; they are read again.
            found.clear();
        }
        let left = terms.deadline.saturating_duration_since(Instant::now());
        let is_over = executor::timeout(left, parked.gate.pass()).await.is_err();
        if is_over && !has_records {
            return found;
        }
    }
}

/// Also where more is there than the limits let through: the client is to come back for it at once.
fn is_enough(found: &[Found], terms: Terms) -> bool {
    let bytes: u64 = reads(found).map(|read| read.bytes).sum();
    // A partition that is offline stays so, and its consumers ask again at once.
    let is_news = |found: &Found| {
        found
            .as_ref()
            .is_err_and(|error| *error != ResponseError::KafkaStorageError)
    };
    found.is_empty()
        || bytes >= terms.bytes_min
        || (bytes > 0 && reads(found).any(|read| read.has_more))
        || found.iter().any(is_news)
        || Instant::now() >= terms.deadline
}

/// One read of all partitions, in the order of the request and within its limit.
async fn read_once(
    broker: &Broker,
    places: &[Result<ReadItem, ResponseError>],
    terms: Terms,
    watcher: Option<Watcher>,
) -> Vec<Found> {
    let items = || places.iter().filter_map(|place| place.ok()).collect();
    let call = Read {
        bytes_max: terms.bytes_max,
        watcher,
        is_debugging: terms.is_debugging,
    };
    let mut answers = broker.shard.call_retrying(call, items).await.into_iter();
    let mut room = terms.bytes_max as u64;
    let mut is_first = true;
    let (image, node) = (broker.image(), broker.node_id());
    let needs_leader = !terms.allows_followers && image.brokers().len() > 1;
    places
        .iter()
        .map(|place| {
            let item = (*place)?;
            let answer = answers.next().unwrap_or(Err(PartitionError::Stopping));
            let is_from_log = matches!(
                answer,
                Ok(_)
                    | Err(PartitionError::OffsetOutOfRange { .. }
                        | PartitionError::OffsetNotAvailable { .. })
            );
            if needs_leader
                && is_from_log
                && image
                    .partition(item.key)
                    .is_some_and(|(_, it)| it.leader != node)
            {
                return Err(ResponseError::NotLeaderOrFollower);
            }
            let mut counted = answer.map_err(|error| partition_code(&error))?;
            let read = &mut counted.read;
            // Each owner read with the whole limit: what is too much together is left for the
            // next fetch. Only the very first batch may be larger than the limits (KIP-74).
            let is_too_much = read.bytes > room || read.bytes > item.bytes_max as u64;
            if is_too_much && !is_first {
                read.extents.clear();
                read.bytes = 0;
                read.has_more = true;
            }
            is_first &= read.bytes == 0;
            room = room.saturating_sub(read.bytes);
            Ok(counted)
        })
        .collect()
}

/// A parked fetch: unregistered everywhere when it is dropped.
struct Parked {
    broker: Rc<Broker>,
    watcher: Watcher,
    gate: Rc<Gate>,
    keys: Vec<PartitionKey>,
}

impl Parked {
    fn new(broker: &Rc<Broker>, places: &[Result<ReadItem, ResponseError>]) -> Self {
        let (id, gate) = broker.shard().router().park();
        let keys = places.iter().flatten().map(|item| item.key).collect();
        let watcher = Watcher {
            shard: broker.shard().id(),
            id,
        };
        Self {
            broker: Rc::clone(broker),
            watcher,
            gate,
            keys,
        }
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        let broker = Rc::clone(&self.broker);
        let watcher = self.watcher;
        broker.shard().router().unpark(watcher.id);
        let keys = std::mem::take(&mut self.keys);
        executor::spawn_local(async move {
            drop(broker.shard.fan_out(Unwatch(watcher), keys).await);
        })
        .detach();
    }
}

fn finish_session(
    broker: &Broker,
    context: FetchContext,
    found: &[Found],
    preferred: &PreferredReplicas,
) -> Result<FetchAnswer, SessionError> {
    let outcome = |(position, found): (usize, &Found)| match found {
        Ok(CountedRead { read, .. }) => FetchOutcome {
            high_watermark: read.info.high_watermark,
            log_start_offset: read.info.log_start_offset,
            has_records: read.bytes > 0,
            has_preferred_replica: preferred.contains_key(&position),
            ..FetchOutcome::default()
        },
        Err(_) => FetchOutcome {
            high_watermark: Offset::UNKNOWN,
            log_start_offset: Offset::UNKNOWN,
            has_error: true,
            ..FetchOutcome::default()
        },
    };
    let outcomes: Vec<FetchOutcome> = found.iter().enumerate().map(outcome).collect();
    broker
        .fetch_sessions
        .borrow_mut()
        .finish(context, &outcomes, TimestampMs::now(), rand::random)
}

/// Puts the response together: neighbouring partitions of a topic stand under it once.
fn respond(
    broker: &Broker,
    header: &RequestHeader,
    partitions: Vec<FetchPartition>,
    found: Vec<Found>,
    answer: FetchAnswer,
    preferred: &PreferredReplicas,
    trace: &RequestTrace,
) -> BrokerOutcome {
    let mut topics: Vec<FetchTopicResponse<Vec<SharedExtent>>> = Vec::new();
    let mut memory_bytes = 0;
    let mut read_replicas = BTreeMap::new();
    let included = partitions
        .iter()
        .zip(found)
        .enumerate()
        .filter(|(position, _)| answer.included[*position]);
    for (place, (position, (partition, found))) in included.enumerate() {
        read_replicas.extend(preferred.get(&position).map(|(node, _)| (place, *node)));
        let found = found.map_err(|code| code_for(header.api_version, code));
        let response = partition_response(partition, found);
        trace.error_of(response.error_code, || Refused {
            topic: partition.topic.as_deref().map(str::to_owned),
            partition: Some(partition.partition),
            reason: None,
        });
        for extent in &response.records {
            if let Extent::Memory(bytes) = extent {
                memory_bytes += bytes.len() as u64;
            }
        }
        let topic = topic_ref(partition, header.api_version);
        match topics.last_mut() {
            Some(last) if last.topic == topic => last.partitions.push(response),
            _ => topics.push(FetchTopicResponse {
                topic,
                partitions: vec![response],
            }),
        }
    }
    broker
        .shard()
        .metrics()
        .count_fetched_from_memory(memory_bytes);
    let partitions = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| (&topic.topic, it.partition, it.error_code))
    });
    let hints =
        (header.api_version >= FETCH_HINTS_FROM).then(|| Redirects::new(broker).hints(partitions));
    let response = FetchResponse {
        error_code: 0,
        session_id: answer.session_id,
        topics,
    };
    let hints = LeaderHints {
        read_replicas,
        ..hints.unwrap_or_default()
    };
    outcome_of(header, response, &hints)
}

fn partition_response(
    partition: &FetchPartition,
    found: Found,
) -> FetchPartitionResponse<Vec<SharedExtent>> {
    match found {
        Ok(CountedRead { read, .. }) => FetchPartitionResponse {
            partition: partition.partition,
            error_code: 0,
            high_watermark: read.info.high_watermark,
            last_stable_offset: read.info.last_stable_offset,
            log_start_offset: read.info.log_start_offset,
            aborted: read.aborted.map(|aborted| {
                let pairs = aborted
                    .iter()
                    .map(|one| (one.producer_id, one.first_offset));
                pairs.collect()
            }),
            record_bytes: usize::try_from(read.bytes).unwrap_or(usize::MAX),
            records: read.extents,
        },
        Err(code) => FetchPartitionResponse {
            partition: partition.partition,
            error_code: code.code(),
            high_watermark: Offset::UNKNOWN,
            last_stable_offset: Offset::UNKNOWN,
            log_start_offset: Offset::UNKNOWN,
            // Kafka's two kinds of nothing: a partition that was not read has an empty list.
            aborted: is_refused_unread(code).then(Vec::new),
            record_bytes: 0,
            records: Vec::new(),
        },
    }
}

/// Clients up to version 5 do not know the error of a storage, and would not try again.
fn code_for(version: i16, code: ResponseError) -> ResponseError {
    match code {
        ResponseError::KafkaStorageError if version <= 5 => ResponseError::NotLeaderOrFollower,
        _ => code,
    }
}

fn is_refused_unread(code: ResponseError) -> bool {
    use ResponseError as Code;
    matches!(
        code,
        Code::UnknownTopicOrPartition | Code::UnknownTopicId | Code::TopicAuthorizationFailed
    )
}

fn outcome_of(
    header: &RequestHeader,
    response: FetchResponse<Vec<SharedExtent>>,
    hints: &LeaderHints,
) -> BrokerOutcome {
    let mut pieces = Vec::new();
    for piece in encode_with_hints(header, response, hints) {
        match piece {
            Piece::Bytes(bytes) => pieces.push(Extent::Memory(bytes)),
            Piece::Records(extents) => pieces.extend(extents),
        }
    }
    Outcome::Reply(Reply { pieces })
}
