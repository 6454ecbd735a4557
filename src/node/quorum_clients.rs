//! Kafka's protocol on the controller listener (KIP-919), as far as `kafka-metadata-quorum --bootstrap-controller`
//! needs it. It runs on the main thread, so no client delays the quorum.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, DescribeClusterResponse,
    DescribeQuorumResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use kafka_protocol::protocol::Decodable;
use ringmain_base::log::{debug, warn};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use ringmain_cluster::ControlHandle;
use ringmain_engine::broker::features;
use ringmain_engine::broker::quorum::{self, QuorumAccess};
use ringmain_engine::shard::connections::{Handled, SaslSession, Verdict};
use ringmain_observability::rate_limit::RateLimit;
use ringmain_protocol::frame::{RequestHeader, encode_response};
use ringmain_protocol::versions::{APIS, ApiRange};
use ringmain_security::acl::{Caller, Operation};
use ringmain_security::audit;
use ringmain_security::node::NodeSecurity;
use ringmain_services::admin::AdminState;
use ringmain_services::transport::KafkaClient;

const SERVED: [ApiKey; 7] = [
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeCluster,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
];
/// Connections on their way from the quorum thread. Further ones are closed.
const QUEUED_CLIENTS_MAX: usize = 64;
/// A larger request closes its connection.
const REQUEST_BYTES_MAX: u32 = 64 << 10;
/// For a request to arrive, and for its response to be read.
const IDLE_MAX: Duration = Duration::from_secs(60);
const ADVICE: &str = "it looks like a Kafka client; point it at a client listener, because the controller listener serves only the requests of kafka-metadata-quorum";

pub(super) fn channel() -> (mpsc::Sender<KafkaClient>, mpsc::Receiver<KafkaClient>) {
    mpsc::channel(QUEUED_CLIENTS_MAX)
}

pub(super) struct QuorumClients {
    pub state: AdminState,
    pub security: Arc<NodeSecurity>,
    pub control: ControlHandle,
}

impl QuorumClients {
    /// Needs a `LocalSet`. A client keeps its ticket, so it is evicted when nodes need the room.
    pub async fn serve(self, mut accepted: mpsc::Receiver<KafkaClient>) {
        static WARNINGS: RateLimit<1, 30> = RateLimit::new();
        let this = Rc::new(self);
        while let Some(client) = accepted.recv().await {
            let this = Rc::clone(&this);
            spawn_local(async move {
                let (peer, eviction) = (client.peer, client.ticket.eviction.clone());
                match eviction.or(this.serve_client(client)).await {
                    Some(Err(reason)) if WARNINGS.allows() => {
                        warn!(%peer, "closed a connection to the controller listener: {reason}")
                    }
                    _ => debug!(%peer, "a client has left the controller listener"),
                }
            });
        }
    }

    /// The error says what the client has done wrong.
    async fn serve_client(&self, client: KafkaClient) -> Result<(), String> {
        let KafkaClient {
            stream,
            start,
            principal,
            peer,
            ticket: _ticket,
        } = client;
        let address = peer.ip().to_canonical();
        let listener = self.security.shared_controller();
        let has_sasl = listener.protocol().has_sasl();
        let mut sasl = has_sasl.then(|| SaslSession::new(listener, address));
        let (reader, mut writer) = tokio::io::split(stream);
        let mut reader = AsyncReadExt::chain(&start[..], reader);
        let mut has_asked = false;
        loop {
            let frame = match timeout(IDLE_MAX, read_frame(&mut reader)).await {
                Ok(Ok(frame)) => frame,
                Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                    return Err(error.to_string());
                }
                // A client that finds no Metadata among the APIs leaves without asking.
                _ => return has_asked.then_some(()).ok_or_else(|| ADVICE.to_owned()),
            };
            let verdict = match &mut sasl {
                Some(sasl) => verdict_of(sasl, &frame).await,
                None => Verdict::Serve,
            };
            let (response, is_last) = match verdict {
                Verdict::Serve => {
                    let header = RequestHeader::parse(&frame).map_err(|_| ADVICE)?;
                    has_asked |= header.api_key != ApiKey::ApiVersions as i16;
                    let user = sasl.as_ref().and_then(|it| it.principal().cloned());
                    let principal = user.as_deref().unwrap_or(&principal);
                    let caller = Caller { principal, address };
                    (self.respond(caller, &header, frame).await?, false)
                }
                Verdict::Respond(response) => (response, false),
                Verdict::Proceed => continue,
                Verdict::Fail(response) => {
                    self.state.count_failed_authentication();
                    sleep(self.security.controller().current().failure_delay).await;
                    (response.map(|(_, bytes)| bytes).unwrap_or_default(), true)
                }
                Verdict::Close(reason) => return Err(reason),
            };
            let send = async {
                writer.write_all(&response).await?;
                writer.flush().await
            };
            if !matches!(timeout(IDLE_MAX, send).await, Ok(Ok(()))) || is_last {
                return Ok(());
            }
        }
    }

    async fn respond(
        &self,
        caller: Caller<'_>,
        header: &RequestHeader,
        frame: Bytes,
    ) -> Result<Bytes, String> {
        let image = self.state.image();
        let apis = APIS.iter().filter(|it| SERVED.contains(&it.key));
        let apis: Vec<ApiRange> = apis.copied().collect();
        if header.api_key == ApiKey::ApiVersions as i16 {
            return features::handshake_for(&image, None, &apis, header, &frame);
        }
        let mut served = apis.iter().filter(|it| it.serves(header.api_version));
        let key = served
            .find(|it| it.key as i16 == header.api_key)
            .ok_or(ADVICE)?
            .key;
        let via = format!("{key:?}");
        let may = |operation| self.security.authorize_on_cluster(caller, &via, operation);
        let denied = ResponseError::ClusterAuthorizationFailed.code();
        let access = QuorumAccess {
            control: self.control.clone(),
            cluster_id: Arc::clone(image.cluster_id()),
            listener_name: self.security.controller().name().to_owned(),
        };
        match key {
            ApiKey::DescribeCluster => {
                let request = decode(header, &frame)?;
                let response = match may(Operation::Describe) {
                    true => quorum::describe_controllers(&access, request).await,
                    false => DescribeClusterResponse::default().with_error_code(denied),
                };
                encode_response(header, &response)
            }
            ApiKey::DescribeQuorum => {
                let request = decode(header, &frame)?;
                let response = match may(Operation::Describe) {
                    true => quorum::describe_quorum(&access, header.api_version, request).await,
                    false => DescribeQuorumResponse::default().with_error_code(denied),
                };
                encode_response(header, &response)
            }
            ApiKey::AddRaftVoter => {
                let request: AddRaftVoterRequest = decode(header, &frame)?;
                let node = request.voter_id;
                let response = match may(Operation::Alter) {
                    true => quorum::add_voter(&access, request).await,
                    false => AddRaftVoterResponse::default().with_error_code(denied),
                };
                if response.error_code == 0 {
                    audit::changed(caller, &via, format_args!("added voter {node}"));
                }
                encode_response(header, &response)
            }
            ApiKey::RemoveRaftVoter => {
                let request: RemoveRaftVoterRequest = decode(header, &frame)?;
                let node = request.voter_id;
                let response = match may(Operation::Alter) {
                    true => quorum::remove_voter(&access, request).await,
                    false => RemoveRaftVoterResponse::default().with_error_code(denied),
                };
                if response.error_code == 0 {
                    audit::changed(caller, &via, format_args!("removed voter {node}"));
                }
                encode_response(header, &response)
            }
            _ => Err(format!(
                "a client tries SASL, but the listener's protocol is {}",
                self.security.controller().protocol()
            )),
        }
    }
}

async fn verdict_of(sasl: &mut SaslSession, frame: &[u8]) -> Verdict {
    match sasl.handle(frame) {
        Handled::Decided(verdict) => verdict,
        Handled::Blocks(step) => match ringmain_engine::net::duplex::unblock(|| step.run()).await {
            Ok(stepped) => sasl.finish(stepped),
            Err(error) => Verdict::Close(error.to_string()),
        },
    }
}

async fn read_frame(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = reader.read_u32().await?;
    if length > REQUEST_BYTES_MAX {
        let reason =
            format!("a request of {length} bytes exceeds the limit of {REQUEST_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    let mut frame = vec![0; length as usize];
    reader.read_exact(&mut frame).await?;
    Ok(frame.into())
}

fn decode<T: Decodable>(header: &RequestHeader, frame: &Bytes) -> Result<T, String> {
    let body = frame.slice(header.body_start.min(frame.len())..);
    ringmain_protocol::decode(header.api_key, header.api_version, body)
        .map_err(|_| "a request is malformed".to_owned())
}
