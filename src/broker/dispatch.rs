//! From a frame to its handler.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, DescribeConfigsRequest, DescribeGroupsRequest,
    DescribeProducersRequest, DescribeTransactionsRequest, MetadataRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use tracing::{error, warn};

use super::{
    Broker, committed, configs, consumers, features, fetch, groups, log_dirs, markers, members,
    metadata, offsets, produce, producer_ids, quorum, quotas, reassignments, replicas, topics,
    transactional_offsets, transactions,
};
use crate::base::limits::NAMED_TIMES_MAX;
use crate::io::disk::Disk;
use crate::io::executor::{self, TaskName};
use crate::io::local::Permit;
use crate::net::{
    ConnectionContext, Frame, Outcome, Reply, ReplyCharge, SentBytes, Service, Started,
};
use crate::protocol::fetch::FetchRequest;
use crate::protocol::frame::{RequestHeader, encode_response};
use crate::protocol::{DecodeError, decode, versions};
use crate::shard::messages::{ShardDisk, SharedFile};

pub type BrokerOutcome = Outcome<SharedFile>;
pub type BrokerStarted = Started<SharedFile>;

/// The service of one shard's connections.
#[derive(Clone)]
pub struct BrokerService(pub Rc<Broker>);

impl Service<<ShardDisk as Disk>::File> for BrokerService {
    async fn start(
        &self,
        context: &ConnectionContext,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let header = match RequestHeader::parse(&frame.bytes) {
            Ok(header) => header,
            Err(error) => return close(format!("a malformed request header: {error}")),
        };
        let api_key = header.api_key;
        self.0.shard().metrics().count_request(api_key);
        let answering = self.start_parsed(context, header, frame, charge);
        let started = executor::named_as(request_name(api_key), answering).await;
        if let Started::Done(Outcome::Close(reason)) = &started {
            self.0.shard().metrics().count_error(api_key);
            warn!(peer = %context.peer, reason, "closing a connection");
        }
        started
    }

    fn count_received(&self, bytes: u64) {
        self.0.shard().metrics().count_bytes(bytes, 0);
    }

    fn count_sent(&self, bytes: SentBytes) {
        let metrics = self.0.shard().metrics();
        metrics.count_bytes(0, bytes.all);
        metrics.count_fetched_from_files(bytes.spliced, bytes.read);
    }
}

/// What a report of a stall calls a request.
fn request_name(api_key: i16) -> &'static TaskName {
    static NAMES: LazyLock<Vec<TaskName>> = LazyLock::new(|| {
        let served = versions::APIS.iter();
        let named = served.map(|api| TaskName::Text(format!("a request {:?}", api.key).into()));
        named.collect()
    });
    static UNKNOWN: TaskName = TaskName::Text(Cow::Borrowed("a request"));
    let place = versions::APIS.binary_search_by_key(&api_key, |api| api.key as i16);
    place
        .ok()
        .and_then(|place| NAMES.get(place))
        .unwrap_or(&UNKNOWN)
}

fn close(reason: String) -> BrokerStarted {
    Started::Done(Outcome::Close(reason))
}

fn done(bytes: Bytes) -> BrokerStarted {
    Started::Done(Outcome::Reply(Reply::from_bytes(bytes)))
}

impl BrokerService {
    async fn start_parsed(
        &self,
        context: &ConnectionContext,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let Some(api) = versions::find(header.api_key) else {
            return close(format!(
                "API key {} (version {}) is not served: see the answer to ApiVersions",
                header.api_key, header.api_version
            ));
        };
        if api.key == ApiKey::ApiVersions {
            return match features::handshake(&self.0, &header, &frame.bytes) {
                Ok(bytes) => done(bytes),
                Err(reason) => close(reason),
            };
        }
        if !api.serves(header.api_version) {
            // The client would read the response in the version that it asked for, which nobody
            // here can write. Kafka closes, too.
            return close(format!(
                "version {} of {:?} is not served: {} to {} are",
                header.api_version, api.key, api.served_min, api.max
            ));
        }
        match api.key {
            ApiKey::Produce => produce::produce(&self.0, header, frame).await,
            ApiKey::Fetch => self.start_fetch(header, frame, charge),
            ApiKey::JoinGroup => self.start_join(context, header, frame).await,
            ApiKey::SyncGroup => self.start_sync(header, frame).await,
            // The rest is rare and short: one at a time on a connection, as in Kafka.
            _ => match self.answer(api.key, context, &header, frame).await {
                Ok(bytes) => done(bytes),
                Err(reason) => close(reason),
            },
        }
    }

    /// A fetch may wait: it goes on in a task while the connection's next requests start.
    fn start_fetch(
        &self,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let body = frame.bytes.get(header.body_start..).unwrap_or_default();
        match FetchRequest::decode(body, header.api_version) {
            Ok(request) => {
                let (broker, charge) = (Rc::clone(&self.0), Rc::clone(charge));
                let bytes_max = fetch::response_bytes_max(&broker, &request, charge.is_core_over());
                charge.expect(bytes_max);
                let task = executor::spawn_local(async move {
                    let outcome = fetch::fetch(broker, header, request, bytes_max).await;
                    if let Outcome::Reply(reply) = &outcome {
                        // From now on, not only when its turn to be sent has come.
                        charge.settle(reply.memory_bytes());
                    }
                    outcome
                });
                Started::Pending(Box::pin(task))
            }
            Err(error) => close(format!("a malformed Fetch request: {error}")),
        }
    }

    async fn start_join(
        &self,
        context: &ConnectionContext,
        header: RequestHeader,
        frame: Frame,
    ) -> BrokerStarted {
        let joining = match Request::new(&header, frame).decode() {
            Ok(request) => members::join_request(context, &header, &request),
            Err(reason) => return close(reason),
        };
        let response = members::join_group(&self.0, header.api_version, joining).await;
        alone(header, response)
    }

    async fn start_sync(&self, header: RequestHeader, frame: Frame) -> BrokerStarted {
        let syncing = match Request::new(&header, frame).decode() {
            Ok(request) => members::sync_request(&request),
            Err(reason) => return close(reason),
        };
        let response = members::sync_group(&self.0, header.api_version, syncing).await;
        alone(header, response)
    }

    async fn answer(
        &self,
        key: ApiKey,
        context: &ConnectionContext,
        header: &RequestHeader,
        frame: Frame,
    ) -> Result<Bytes, String> {
        let broker = &*self.0;
        let version = header.api_version;
        let request = Request::new(header, frame);
        match key {
            ApiKey::Heartbeat => {
                request.encode(&members::heartbeat(broker, request.decode()?).await)
            }
            ApiKey::ConsumerGroupHeartbeat => {
                let asked = request.decode()?;
                let beat = consumers::consumer_group_heartbeat(broker, context, header, asked);
                request.encode(&beat.await)
            }
            ApiKey::ConsumerGroupDescribe => {
                let asked: ConsumerGroupDescribeRequest = request.decode()?;
                check_repetition(&asked.group_ids)?;
                request.encode(&consumers::consumer_group_describe(broker, version, asked).await)
            }
            ApiKey::LeaveGroup => {
                request.encode(&members::leave_group(broker, version, request.decode()?).await)
            }
            ApiKey::OffsetCommit => {
                let asked = request.decode()?;
                request.encode(&committed::offset_commit(broker, version, asked).await)
            }
            ApiKey::TxnOffsetCommit => {
                let asked = request.decode()?;
                request
                    .encode(&transactional_offsets::txn_offset_commit(broker, version, asked).await)
            }
            ApiKey::OffsetFetch => {
                let asked: OffsetFetchRequest = request.decode()?;
                check_repetition(asked.groups.iter().map(|it| &it.group_id))?;
                request.encode(&committed::offset_fetch(broker, version, asked).await)
            }
            ApiKey::OffsetDelete => {
                request.encode(&committed::offset_delete(broker, request.decode()?).await)
            }
            ApiKey::FindCoordinator => {
                let asked = request.decode()?;
                request.encode(&groups::find_coordinator(broker, version, asked).await)
            }
            ApiKey::ListGroups => {
                request.encode(&groups::list_groups(broker, request.decode()?).await)
            }
            ApiKey::DescribeGroups => {
                let asked: DescribeGroupsRequest = request.decode()?;
                check_repetition(&asked.groups)?;
                request.encode(&groups::describe_groups(broker, version, asked).await)
            }
            ApiKey::DeleteGroups => {
                request.encode(&groups::delete_groups(broker, request.decode()?).await)
            }
            ApiKey::Metadata => {
                let asked: MetadataRequest = request.decode()?;
                let _turn = match asked.topics {
                    None => Some(broker.describing.acquire(1).await),
                    Some(_) => None,
                };
                request.encode(&metadata::metadata(broker, version, asked).await)
            }
            ApiKey::DescribeCluster => {
                request.encode(&metadata::describe_cluster(broker, request.decode()?))
            }
            ApiKey::DescribeTopicPartitions => request.encode(
                &metadata::describe_topic_partitions(broker, request.decode()?),
            ),
            ApiKey::CreateTopics => {
                request.encode(&topics::create_topics(broker, request.decode()?).await)
            }
            ApiKey::DeleteTopics => {
                request.encode(&topics::delete_topics(broker, version, request.decode()?).await)
            }
            ApiKey::CreatePartitions => {
                request.encode(&topics::create_partitions(broker, request.decode()?).await)
            }
            ApiKey::DescribeConfigs => {
                let asked: DescribeConfigsRequest = request.decode()?;
                let resources = asked.resources.iter();
                check_repetition(resources.map(|it| (it.resource_type, &it.resource_name)))?;
                let _turn = broker.describing.acquire(1).await;
                request.encode(&configs::describe_configs(broker, asked).await)
            }
            ApiKey::AlterConfigs => {
                request.encode(&configs::alter_configs(broker, request.decode()?).await)
            }
            ApiKey::IncrementalAlterConfigs => {
                request.encode(&configs::incremental_alter_configs(broker, request.decode()?).await)
            }
            ApiKey::ListOffsets => {
                request.encode(&offsets::list_offsets(broker, version, request.decode()?).await)
            }
            ApiKey::OffsetForLeaderEpoch => {
                request.encode(&offsets::offset_for_leader_epoch(broker, request.decode()?).await)
            }
            ApiKey::DeleteRecords => {
                request.encode(&offsets::delete_records(broker, request.decode()?).await)
            }
            ApiKey::InitProducerId => {
                let asked = request.decode()?;
                request.encode(&producer_ids::init_producer_id(broker, version, asked).await)
            }
            ApiKey::AddPartitionsToTxn => {
                let asked = request.decode()?;
                request.encode(&transactions::add_partitions_to_txn(broker, version, asked).await)
            }
            ApiKey::AddOffsetsToTxn => {
                let asked = request.decode()?;
                request.encode(&transactions::add_offsets_to_txn(broker, version, asked).await)
            }
            ApiKey::EndTxn => {
                let asked = request.decode()?;
                request.encode(&transactions::end_txn(broker, version, asked).await)
            }
            ApiKey::DescribeTransactions => {
                let asked: DescribeTransactionsRequest = request.decode()?;
                check_repetition(&asked.transactional_ids)?;
                request.encode(&transactions::describe_transactions(broker, asked).await)
            }
            ApiKey::ListTransactions => {
                request.encode(&transactions::list_transactions(broker, request.decode()?).await)
            }
            ApiKey::WriteTxnMarkers => {
                request.encode(&markers::write_txn_markers(broker, request.decode()?).await)
            }
            ApiKey::DescribeProducers => {
                let asked: DescribeProducersRequest = request.decode()?;
                let partitions = asked.topics.iter().flat_map(|topic| {
                    let partitions = topic.partition_indexes.iter();
                    partitions.map(|partition| (&topic.name, *partition))
                });
                check_repetition(partitions)?;
                request.encode(&producer_ids::describe_producers(broker, asked).await)
            }
            ApiKey::DescribeLogDirs => {
                request.encode(&log_dirs::describe_log_dirs(broker, request.decode()?).await)
            }
            ApiKey::AlterReplicaLogDirs => {
                request.encode(&log_dirs::alter_replica_log_dirs(broker, request.decode()?))
            }
            ApiKey::ElectLeaders => {
                request.encode(&replicas::hold_elections(broker, request.decode()?).await)
            }
            ApiKey::AlterPartitionReassignments => {
                request.encode(&reassignments::alter(broker, request.decode()?).await)
            }
            ApiKey::ListPartitionReassignments => {
                request.encode(&reassignments::list(broker, request.decode()?).await)
            }
            ApiKey::UnregisterBroker => {
                request.encode(&reassignments::unregister_broker(broker, request.decode()?).await)
            }
            ApiKey::DescribeClientQuotas => {
                request.encode(&quotas::describe_client_quotas(request.decode()?))
            }
            ApiKey::UpdateFeatures => {
                let asked = request.decode()?;
                request.encode(&features::update_features(broker, version, asked).await)
            }
            ApiKey::DescribeQuorum => {
                request.encode(&quorum::describe_quorum(broker, version, request.decode()?).await)
            }
            ApiKey::AddRaftVoter => {
                request.encode(&quorum::add_voter(broker, request.decode()?).await)
            }
            ApiKey::RemoveRaftVoter => {
                request.encode(&quorum::remove_voter(broker, request.decode()?).await)
            }
            ApiKey::ListConfigResources => {
                let asked = request.decode()?;
                request.encode(&configs::list_config_resources(broker, version, asked))
            }
            other => Err(format!("{other:?} is advertised but has no handler")),
        }
    }
}

/// A response that may take a whole rebalance.
fn alone<R: Encodable>(
    header: RequestHeader,
    response: impl Future<Output = R> + 'static,
) -> BrokerStarted {
    Started::Alone(Box::pin(async move {
        match encode(&header, &response.await) {
            Ok(bytes) => Outcome::Reply(Reply::from_bytes(bytes)),
            Err(reason) => Outcome::Close(reason),
        }
    }))
}

/// See [`NAMED_TIMES_MAX`].
fn check_repetition<T: Ord>(names: impl IntoIterator<Item = T>) -> Result<(), String> {
    let mut times: BTreeMap<T, usize> = BTreeMap::new();
    for name in names {
        let times = times.entry(name).or_default();
        *times += 1;
        if *times > NAMED_TIMES_MAX {
            return Err(format!(
                "a request names something more than {NAMED_TIMES_MAX} times"
            ));
        }
    }
    Ok(())
}

/// A request whose header was read.
struct Request<'a> {
    header: &'a RequestHeader,
    body: Bytes,
    /// The frame's share of the network budget.
    _permits: Vec<Permit>,
}

impl<'a> Request<'a> {
    fn new(header: &'a RequestHeader, frame: Frame) -> Self {
        let mut body = frame.bytes.freeze();
        body.advance(header.body_start.min(body.len()));
        Self {
            header,
            body,
            _permits: frame.permits,
        }
    }

    fn decode<T: Decodable>(&self) -> Result<T, String> {
        decode(
            self.header.api_key,
            self.header.api_version,
            self.body.clone(),
        )
        .map_err(|error: DecodeError| {
            format!(
                "a malformed request of API key {} version {}: {error}",
                self.header.api_key, self.header.api_version
            )
        })
    }

    fn encode(&self, response: &impl Encodable) -> Result<Bytes, String> {
        encode(self.header, response)
    }
}

fn encode(header: &RequestHeader, response: &impl Encodable) -> Result<Bytes, String> {
    encode_response(header, response).map_err(|reason| {
        // `kafka-protocol` has no typed errors. Our own strings are cut to fit, so this is the client's.
        if reason.starts_with("String is too long") {
            return format!("a name in the request is not UTF-8, and too long for the response once decoded: {reason}");
        }
        error!(
            api_key = header.api_key,
            version = header.api_version,
            reason,
            "a response cannot be encoded; this is a defect of ours"
        );
        format!("the response cannot be encoded: {reason}")
    })
}
