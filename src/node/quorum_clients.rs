//! The connections of Kafka's admin clients to the controller listener (KIP-919). They are read on the main thread, and each
//! request is served on a blocking thread, so no client delays the quorum or this node's heartbeats.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ringmain_base::log::{debug, warn};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use ringmain_cluster::ControlHandle;
use ringmain_config::BrokerConfig;
use ringmain_control::transport::KafkaClient;
use ringmain_engine::broker::admin::ControllerNode;
use ringmain_engine::broker::admin::controller_listener::{ADVICE, ControllerRequest};
use ringmain_engine::shard::connections::{Handled, SaslSession, Verdict};
use ringmain_io::tasks::spawn_blocking;
use ringmain_observability::rate_limit::RateLimit;
use ringmain_protocol::frame::RequestHeader;
use ringmain_security::node::NodeSecurity;
use ringmain_status::AdminState;

/// The most connections queued by the quorum thread. Further connections are closed.
const QUEUED_CLIENTS_MAX: usize = 64;
/// A larger request closes its connection.
const REQUEST_BYTES_MAX: u32 = 4 << 20;
/// The request size limit before SASL authentication. Once this much of a larger request has arrived, it waits for
/// memory from [`LARGE_REQUESTS`].
const SMALL_REQUEST_BYTES_MAX: u32 = 64 << 10;
/// In bytes.
static LARGE_REQUESTS: Semaphore = Semaphore::const_new(4 * REQUEST_BYTES_MAX as usize);
/// Larger responses hold memory from [`UNSENT_RESPONSES`] until they are written. If none is free, the connection is
/// closed.
const SMALL_RESPONSE_BYTES_MAX: usize = 64 << 10;
/// A single response that exceeds this takes the whole budget.
const UNSENT_BYTES_MAX: usize = 64 << 20;
static UNSENT_RESPONSES: Semaphore = Semaphore::const_new(UNSENT_BYTES_MAX);
/// Limits the requests that are served concurrently. Further requests wait.
static THREADS: Semaphore = Semaphore::const_new(8);
/// The timeout for a request to begin, and for the client to read a response.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The timeout for the rest of a request, including the wait for memory. On expiry the connection is closed.
const BODY_WAIT_MAX: Duration = Duration::from_secs(10);

/// A reservation from a memory budget. Small frames need none.
type Memory = Option<SemaphorePermit<'static>>;

pub(super) fn channel() -> (mpsc::Sender<KafkaClient>, mpsc::Receiver<KafkaClient>) {
    mpsc::channel(QUEUED_CLIENTS_MAX)
}

pub(super) struct QuorumClients {
    /// Without the dynamic settings.
    pub config: Arc<BrokerConfig>,
    pub state: AdminState,
    pub security: Arc<NodeSecurity>,
    pub control: ControlHandle,
}

impl QuorumClients {
    /// Needs a `LocalSet`. A client keeps its admission ticket, so it can be evicted when nodes need the slot.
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
        let mut has_sent_request = false;
        loop {
            let bytes_max = match sasl.as_ref().is_none_or(|it| it.principal().is_some()) {
                true => REQUEST_BYTES_MAX,
                false => SMALL_REQUEST_BYTES_MAX,
            };
            let (frame, memory) = match read_frame(&mut reader, bytes_max).await {
                Ok(frame) => frame,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    return Err(error.to_string());
                }
                // A client that finds no Metadata API in the ApiVersions response disconnects without sending a
                // request.
                _ => {
                    return has_sent_request
                        .then_some(())
                        .ok_or_else(|| ADVICE.to_owned());
                }
            };
            let verdict = match &mut sasl {
                Some(sasl) => verdict_of(sasl, &frame).await,
                None => Verdict::Serve,
            };
            let mut unsent = None;
            let (response, is_last) = match verdict {
                Verdict::Serve => {
                    let header = RequestHeader::parse(&frame).map_err(|_| ADVICE)?;
                    has_sent_request |= header.api_key != ApiKey::ApiVersions as i16;
                    let user = sasl.as_ref().and_then(|it| it.principal().cloned());
                    let request = ControllerRequest {
                        header,
                        frame: frame.clone(),
                        principal: user.as_deref().unwrap_or(&principal).to_owned(),
                        address,
                        is_for_controller: self.config.has_controller_role || self.state.is_voter(),
                    };
                    let (response, share) = self.respond(request).await?;
                    unsent = share;
                    (response, false)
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
            drop((frame, memory));
            let send = async {
                let _unsent = unsent;
                writer.write_all(&response).await?;
                writer.flush().await
            };
            if !matches!(timeout(IDLE_MAX, send).await, Ok(Ok(()))) || is_last {
                return Ok(());
            }
        }
    }

    async fn respond(&self, request: ControllerRequest) -> Result<(Bytes, Memory), String> {
        let thread = THREADS.acquire().await;
        let (state, control) = (self.state.clone(), self.control.clone());
        let (own, security) = (Arc::clone(&self.config), Arc::clone(&self.security));
        let serve = move || {
            // Held to the end, even if the client is evicted.
            let _thread = thread;
            let node = ControllerNode {
                // Dynamic settings that conflict with this node's file must not block the request that removes them.
                config: state.config().unwrap_or(own),
                security,
                has_registry: state.schema_registry().is_some(),
                image: Box::new(move || state.image()),
            };
            let response = ringmain_admin::serve_on_controller_listener(&request, control, node)?;
            reserve_unsent(response.len()).map(|memory| (response, memory))
        };
        spawn_blocking(serve)
            .await
            .map_err(|error| error.to_string())?
    }
}

/// Does not wait, because the response would stay in memory meanwhile.
fn reserve_unsent(bytes: usize) -> Result<Memory, String> {
    if bytes <= SMALL_RESPONSE_BYTES_MAX {
        return Ok(None);
    }
    let share = UNSENT_RESPONSES.try_acquire_many(bytes.min(UNSENT_BYTES_MAX) as u32);
    share.map(Some).map_err(|_| {
        format!(
            "a response of {bytes} bytes does not fit beside those that other clients have yet to read; \
             the limit is {UNSENT_BYTES_MAX} bytes, so try again later"
        )
    })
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

async fn read_frame(
    reader: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
) -> io::Result<(Bytes, Memory)> {
    let length = timeout(IDLE_MAX, reader.read_u32()).await??;
    if length > bytes_max {
        let reason = format!("a request of {length} bytes exceeds the limit of {bytes_max}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    let body = timeout(BODY_WAIT_MAX, read_body(reader, length)).await;
    body.map_err(|_| {
        let reason =
            format!("a request of {length} bytes was not complete after {BODY_WAIT_MAX:?}");
        io::Error::new(io::ErrorKind::InvalidData, reason)
    })?
}

async fn read_body(
    reader: &mut (impl AsyncRead + Unpin),
    length: u32,
) -> io::Result<(Bytes, Memory)> {
    let start = length.min(SMALL_REQUEST_BYTES_MAX) as usize;
    let mut frame = vec![0; start];
    reader.read_exact(&mut frame).await?;
    let permit = match length > SMALL_REQUEST_BYTES_MAX {
        true => LARGE_REQUESTS.acquire_many(length).await.ok(),
        false => None,
    };
    frame.resize(length as usize, 0);
    reader.read_exact(&mut frame[start..]).await?;
    Ok((frame.into(), permit))
}
