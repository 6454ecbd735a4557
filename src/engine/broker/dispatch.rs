//! Dispatches a request frame to its handler.

mod admin;
mod postponed;

use std::borrow::Cow;
use std::pin::pin;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{self as api, ApiKey};
use kafka_protocol::protocol::{Decodable, Encodable};
use ringmain_base::log::error;

use super::admin::features;
use super::authorization::members::{refuse_join, refuse_sync};
use super::authorization::{Call, Rule};
use super::context::RequestContext;
use super::groups::members;
use super::throttling::Meter;
use super::{Broker, fetch, produce, share, telemetry};
use crate::net::connection::ServiceState;
use crate::net::{
    ConnectionContext, ConnectionUnsent, Frame, Outcome, Reply, ReplyCharge, SentBytes, Service,
    Started,
};
use crate::shard::messages::{ShardDisk, SharedFile};
pub use admin::{AdminRequest, AdminResponse, ServeAdmin};
use postponed::{Postponed, is_repeatable};
use ringmain_io::disk::Disk;
use ringmain_io::executor::{self, TaskName};
use ringmain_io::local::Permit;
use ringmain_observability::request_log;
use ringmain_observability::request_trace::RequestTrace;
use ringmain_protocol::error_codes::ErrorCodes;
use ringmain_protocol::fetch::FetchRequest;
use ringmain_protocol::frame::{RequestHeader, encode_response};
use ringmain_protocol::share::ShareRequest;
use ringmain_protocol::{DecodeError, decode, versions};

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
            request_log::invalid(context.peer, reason);
        }
        started
    }

    fn count_received(&self, bytes: u64) {
        self.0.shard().metrics().count_bytes(bytes, 0);
    }

    fn count_sent(&self, bytes: SentBytes) {
        let metrics = self.0.shard().metrics();
        metrics.count_bytes(0, bytes.all);
        metrics.count_fetched_from_files(bytes.spliced, bytes.read, bytes.prefetched);
    }

    fn detach_connection(&self, connection: &ConnectionUnsent) -> Option<ServiceState> {
        self.0.detach_connection(connection.usage())
    }

    fn attach_connection(&self, connection: &ConnectionUnsent, state: &mut ServiceState) -> bool {
        self.0.attach_connection(connection.usage(), state)
    }
}

/// Returns the task name that stall reports show for a request.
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
        connection: &ConnectionContext,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let Some(api) = versions::find(header.api_key) else {
            if header.api_key == ringmain_protocol::link::LINK_API_KEY {
                return done(
                    Box::pin(super::admin::links::handle(
                        &self.0, connection, &header, frame,
                    ))
                    .await,
                );
            }
            return close(format!(
                "API key {} (version {}) is not served: see the answer to ApiVersions",
                header.api_key, header.api_version
            ));
        };
        charge.trace().begin(
            self.0.shard().clients().request_observer(),
            api.key,
            connection.peer,
            &connection.principal,
            header.client_id.as_deref(),
        );
        if api.key == ApiKey::ApiVersions {
            telemetry::note_software(charge.usage(), &header, &frame.bytes);
            return match features::handshake(&self.0, &header, &frame.bytes) {
                Ok(bytes) => {
                    // In every version, the code follows the length and the correlation id.
                    if let Some(&[high, low]) = bytes.get(8..10) {
                        charge.trace().error(i16::from_be_bytes([high, low]));
                    }
                    done(bytes)
                }
                Err(reason) => close(reason),
            };
        }
        if !api.serves(header.api_version) {
            // The client would parse the response in the version that it requested, which this broker cannot encode.
            // Kafka also closes the connection.
            return close(format!(
                "version {} of {:?} is not served: {} to {} are",
                header.api_version, api.key, api.served_min, api.max
            ));
        }
        let mut context = RequestContext::new(&self.0, connection, api.key);
        context.redirection = match self.0.redirection(connection.peer, api.key) {
            Ok(redirection) => redirection,
            Err(reason) => return close(reason),
        };
        context.is_token_session = charge.is_of_token_session();
        context.meter = Meter::new(&self.0, connection, api.key, &header, charge);
        let (meter, request_bytes) = (context.meter.clone(), frame.bytes.len());
        // Pinned here, so that this future holds it once.
        let start = pin!(self.start_served(api.key, context, connection, header, frame, charge));
        match meter {
            None => start.await,
            Some(meter) => meter.run(request_bytes, start).await,
        }
    }

    async fn start_served(
        &self,
        api: ApiKey,
        context: RequestContext,
        connection: &ConnectionContext,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        match api {
            ApiKey::Produce => {
                produce::handle(&self.0, &context, header, frame, Rc::clone(charge)).await
            }
            ApiKey::Fetch => self.start_fetch(context, header, frame, charge),
            ApiKey::ShareFetch | ApiKey::ShareAcknowledge => {
                let body = frame.bytes.get(header.body_start..).unwrap_or_default();
                match ShareRequest::decode(body, api, header.api_version) {
                    Ok(request) => {
                        Box::pin(share::fetch::start(
                            &self.0, context, header, request, charge,
                        ))
                        .await
                    }
                    Err(error) => close(format!("a malformed {api:?} request: {error}")),
                }
            }
            ApiKey::JoinGroup => {
                Box::pin(self.start_join(&context, connection, header, frame, charge)).await
            }
            ApiKey::SyncGroup => Box::pin(self.start_sync(&context, header, frame, charge)).await,
            // Other requests are rare and short, and run one at a time per connection, as in Kafka.
            _ => Box::pin(self.start_other(api, context, connection, header, frame, charge)).await,
        }
    }

    /// Boxed by the caller, or every Produce request would move the memory of the largest handler.
    async fn start_other(
        &self,
        api: ApiKey,
        context: RequestContext,
        connection: &ConnectionContext,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let call = Call {
            broker: &self.0,
            context: &context,
            connection,
            header: &header,
            usage: charge.usage(),
        };
        let request = Request::new(&header, frame, charge.trace());
        match route_request(api, call, &request).await {
            Ok(response) if is_repeatable(api) && !charge.admit_repeatable(response.len()) => {
                // Copied, so that the request pins no shared buffer.
                let body = Bytes::copy_from_slice(&request.body);
                let postponed = Postponed {
                    broker: Rc::clone(&self.0),
                    context,
                    connection: connection.clone(),
                    header,
                    body,
                };
                Started::Alone(Box::pin(postponed.route_request(
                    api,
                    response.len(),
                    Rc::clone(charge),
                )))
            }
            response => response.map_or_else(close, done),
        }
    }

    /// A fetch may wait, so it continues in a task while the connection's next requests start.
    fn start_fetch(
        &self,
        context: RequestContext,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let body = frame.bytes.get(header.body_start..).unwrap_or_default();
        match FetchRequest::decode(body, header.api_version) {
            Ok(request) => {
                let (broker, charge) = (Rc::clone(&self.0), Rc::clone(charge));
                let bytes_max = fetch::bytes_max(&broker, &context, request.max_bytes);
                charge.expect(bytes_max);
                let (meter, own) = (context.meter.clone(), Rc::clone(&charge));
                let fetching = Box::pin(fetch::start(
                    broker, context, header, request, bytes_max, own,
                ));
                let task = executor::spawn_unboxed(async move {
                    let outcome = match meter {
                        None => fetching.await,
                        Some(meter) => meter.timed(fetching).await,
                    };
                    charge.trace().ready();
                    if let Outcome::Reply(reply) = &outcome {
                        // Charge the reply's memory now, not only when it is next to be sent.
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
        context: &RequestContext,
        connection: &ConnectionContext,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let joining = match Request::new(&header, frame, charge.trace()).decode() {
            Ok(request) => match refuse_join(context, header.api_version, &request) {
                Some(refusal) => return at_once(&header, &refusal, charge.trace()),
                None => members::join_request(connection, &header, &request),
            },
            Err(reason) => return close(reason),
        };
        let response = members::join_group(&self.0, header.api_version, joining).await;
        alone(header, response, Rc::clone(charge))
    }

    async fn start_sync(
        &self,
        context: &RequestContext,
        header: RequestHeader,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> BrokerStarted {
        let syncing = match Request::new(&header, frame, charge.trace()).decode() {
            Ok(request) => match refuse_sync(context, header.api_version, &request) {
                Some(refusal) => return at_once(&header, &refusal, charge.trace()),
                None => members::sync_request(&request),
            },
            Err(reason) => return close(reason),
        };
        let response = members::sync_group(&self.0, header.api_version, syncing).await;
        alone(header, response, Rc::clone(charge))
    }
}

/// Serves the requests of producers and consumers itself.
async fn route_request(
    key: ApiKey,
    call: Call<'_>,
    request: &Request<'_>,
) -> Result<Bytes, String> {
    match key {
        ApiKey::Heartbeat => request.serve::<api::HeartbeatRequest>(call).await,
        ApiKey::ConsumerGroupHeartbeat => {
            request
                .serve::<api::ConsumerGroupHeartbeatRequest>(call)
                .await
        }
        ApiKey::StreamsGroupHeartbeat => {
            request
                .serve::<api::StreamsGroupHeartbeatRequest>(call)
                .await
        }
        ApiKey::ShareGroupHeartbeat => request.serve::<api::ShareGroupHeartbeatRequest>(call).await,
        ApiKey::LeaveGroup => request.serve::<api::LeaveGroupRequest>(call).await,
        ApiKey::OffsetCommit => request.serve::<api::OffsetCommitRequest>(call).await,
        ApiKey::TxnOffsetCommit => request.serve::<api::TxnOffsetCommitRequest>(call).await,
        ApiKey::OffsetFetch => request.serve::<api::OffsetFetchRequest>(call).await,
        ApiKey::FindCoordinator => request.serve::<api::FindCoordinatorRequest>(call).await,
        ApiKey::Metadata => request.serve::<api::MetadataRequest>(call).await,
        ApiKey::ListOffsets => request.serve::<api::ListOffsetsRequest>(call).await,
        ApiKey::OffsetForLeaderEpoch => {
            request
                .serve::<api::OffsetForLeaderEpochRequest>(call)
                .await
        }
        ApiKey::InitProducerId => request.serve::<api::InitProducerIdRequest>(call).await,
        ApiKey::AddPartitionsToTxn => request.serve::<api::AddPartitionsToTxnRequest>(call).await,
        ApiKey::AddOffsetsToTxn => request.serve::<api::AddOffsetsToTxnRequest>(call).await,
        ApiKey::EndTxn => request.serve::<api::EndTxnRequest>(call).await,
        ApiKey::GetTelemetrySubscriptions => {
            request
                .serve::<api::GetTelemetrySubscriptionsRequest>(call)
                .await
        }
        ApiKey::PushTelemetry => request.serve::<api::PushTelemetryRequest>(call).await,
        ApiKey::SaslHandshake => request.serve::<api::SaslHandshakeRequest>(call).await,
        ApiKey::SaslAuthenticate => request.serve::<api::SaslAuthenticateRequest>(call).await,
        // These start a log's writers, which go on to write the producers' batches.
        ApiKey::DeleteRecords => request.serve::<api::DeleteRecordsRequest>(call).await,
        ApiKey::WriteTxnMarkers => request.serve::<api::WriteTxnMarkersRequest>(call).await,
        _ => (call.broker.serve_admin)(AdminRequest { key, call, request }).await,
    }
}

fn at_once(
    header: &RequestHeader,
    response: &(impl Encodable + ErrorCodes),
    trace: &RequestTrace,
) -> BrokerStarted {
    encode(header, response, trace).map_or_else(close, done)
}

/// Starts a response that may wait for a whole rebalance. Until it is encoded, it shares its bytes with the
/// coordinator.
fn alone<R: Encodable + ErrorCodes>(
    header: RequestHeader,
    response: impl Future<Output = R> + 'static,
    charge: Rc<ReplyCharge>,
) -> BrokerStarted {
    charge.trace().allow_wait(Duration::MAX);
    Started::Alone(Box::pin(async move {
        let response = response.await;
        let bytes = response.compute_size(header.api_version).unwrap_or(0);
        let _first = charge.admit(bytes).await;
        match encode(&header, &response, charge.trace()) {
            Ok(bytes) => Outcome::Reply(Reply::from_bytes(bytes)),
            Err(reason) => Outcome::Close(reason),
        }
    }))
}

/// A request whose header has been parsed.
struct Request<'a> {
    header: &'a RequestHeader,
    trace: &'a RequestTrace,
    body: Bytes,
    /// The frame's permits from the network budget.
    _permits: Vec<Permit>,
}

impl<'a> Request<'a> {
    fn new(header: &'a RequestHeader, frame: Frame, trace: &'a RequestTrace) -> Self {
        let mut body = frame.bytes.freeze();
        body.advance(header.body_start.min(body.len()));
        Self {
            header,
            trace,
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

    async fn serve<R: Rule<Response: ErrorCodes>>(&self, call: Call<'_>) -> Result<Bytes, String> {
        let request: R = self.decode()?;
        request.validate()?;
        self.encode(&request.serve(call).await)
    }

    fn encode(&self, response: &(impl Encodable + ErrorCodes)) -> Result<Bytes, String> {
        encode(self.header, response, self.trace)
    }
}

fn encode(
    header: &RequestHeader,
    response: &(impl Encodable + ErrorCodes),
    trace: &RequestTrace,
) -> Result<Bytes, String> {
    response.visit_error_codes(&mut |code| trace.error(code));
    encode_response(header, response).map_err(|reason| {
        // `kafka-protocol` has no typed errors. Our own strings are truncated to fit, so this one came from the client.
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
