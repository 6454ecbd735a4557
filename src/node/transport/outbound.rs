//! Connections to the controller listeners of other nodes, opened on demand.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info, warn};

use super::frame::{self, BODY_BYTES_MAX, FrameError};
use super::secure::{self, Stream};
use super::{HANDSHAKE_TIMEOUT, IDLE_MAX, LogLimit, PEER_TIMEOUT, PeerEvent, configure};
use crate::config::Endpoint;
use crate::security::node::NodeSecurity;

/// Messages beyond any of these limits are dropped. The queue limits are per peer.
const PEERS_MAX: usize = 256;
const QUEUED_FRAMES_MAX: usize = 1024;
const QUEUED_BYTES_MAX: usize = BODY_BYTES_MAX + (1 << 20);

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(10);
const CONNECT_INTERVAL_MIN: Duration = Duration::from_millis(50);

type Queued = (Vec<u8>, OwnedSemaphorePermit);

pub(in crate::node) struct Outbound<M> {
    peers: HashMap<Endpoint, (mpsc::Sender<Queued>, Arc<Semaphore>)>,
    events: mpsc::Sender<PeerEvent<M>>,
    security: Arc<NodeSecurity>,
    log: LogLimit,
}

impl<M: Serialize + Send + 'static> Outbound<M> {
    pub fn new(events: mpsc::Sender<PeerEvent<M>>, security: Arc<NodeSecurity>) -> Self {
        Self {
            peers: HashMap::new(),
            events,
            security,
            log: LogLimit::default(),
        }
    }

    /// Queues the message without waiting.
    pub fn send(&mut self, address: &Endpoint, message: &M) {
        if let Err(reason) = self.try_send(address, message)
            && self.log.allows()
        {
            warn!(
                address = address.to_string(),
                "dropped a message for another node: {reason}"
            );
        }
    }

    fn try_send(&mut self, address: &Endpoint, message: &M) -> Result<(), String> {
        let frame = frame::encode(message).map_err(|error| error.to_string())?;
        if self
            .peers
            .get(address)
            .is_none_or(|(queue, _)| queue.is_closed())
        {
            self.peers.retain(|_, (queue, _)| !queue.is_closed());
            if self.peers.len() >= PEERS_MAX {
                return Err(format!("this node is at its limit of {PEERS_MAX} peers"));
            }
            let (queue, queued) = mpsc::channel(QUEUED_FRAMES_MAX);
            tokio::spawn(deliver(
                address.clone(),
                queued,
                self.events.clone(),
                Arc::clone(&self.security),
            ));
            self.peers.insert(
                address.clone(),
                (queue, Arc::new(Semaphore::new(QUEUED_BYTES_MAX))),
            );
        }
        let (queue, budget) = &self.peers[address];
        let permit = Arc::clone(budget)
            .try_acquire_many_owned(frame.len() as u32)
            .ok();
        permit
            .and_then(|permit| queue.try_send((frame, permit)).ok())
            .ok_or_else(|| "it does not read fast enough".to_owned())
    }
}

/// Ends when there has been nothing to send for a while.
async fn deliver<M>(
    address: Endpoint,
    mut queue: mpsc::Receiver<Queued>,
    events: mpsc::Sender<PeerEvent<M>>,
    security: Arc<NodeSecurity>,
) {
    let mut logs: HashMap<String, LogLimit> = HashMap::new();
    let mut has_warned = false;
    let mut first = None;
    let mut has_failed = false;
    loop {
        let next_attempt = Instant::now() + CONNECT_INTERVAL_MIN;
        match connect(&address, &security).await {
            Ok(stream) => {
                has_failed = false;
                if std::mem::take(&mut has_warned) {
                    info!(
                        address = address.to_string(),
                        "reached another node's controller listener"
                    );
                }
                // Reconnects even with an empty queue: a refusal is the fastest sign that the process has died.
                match write_queue(stream, first.take(), &mut queue).await {
                    Ok(()) => return,
                    Err(error) => {
                        debug!(address = address.to_string(), %error, "a controller connection broke")
                    }
                }
            }
            Err(error) => {
                if matches!(&error, FrameError::Io(it) if it.kind() == ErrorKind::ConnectionRefused)
                {
                    let _ = events.send(PeerEvent::Refused(address.clone())).await;
                }
                // A process that is just ending resets one attempt. Only the next one tells that it is gone.
                if !std::mem::replace(&mut has_failed, true) {
                    sleep(FIRST_RETRY_DELAY).await;
                    continue;
                }
                let cause = explain(&error);
                if logs.entry(cause.clone()).or_default().allows() {
                    has_warned = true;
                    warn!(
                        address = address.to_string(),
                        "cannot reach another node's controller listener: {cause}"
                    );
                }
                while queue.try_recv().is_ok() {}
                first = timeout(IDLE_MAX, queue.recv()).await.ok().flatten();
                if first.is_none() {
                    return;
                }
            }
        }
        sleep_until(next_attempt).await;
    }
}

async fn connect(address: &Endpoint, security: &NodeSecurity) -> Result<Stream, FrameError> {
    // No timeout: lookups cannot be cancelled, and would pile up.
    let lookup = address.clone();
    let resolved = tokio::task::spawn_blocking(move || lookup.resolve())
        .await
        .map_err(io::Error::from)??;
    let socket = timeout(PEER_TIMEOUT, TcpStream::connect(resolved))
        .await
        .map_err(io::Error::from)??;
    if socket.local_addr()? == resolved {
        // TCP connects a socket to itself if it is given the unused port that it dials. Free that port at once.
        rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO))
            .map_err(io::Error::from)?;
        return Err(FrameError::Io(ErrorKind::ConnectionRefused.into()));
    }
    configure(&socket)?;
    timeout(
        HANDSHAKE_TIMEOUT,
        secure::open(socket, &address.host, security),
    )
    .await
    .map_err(io::Error::from)?
}

async fn write_queue(
    mut stream: Stream,
    mut next: Option<Queued>,
    queue: &mut mpsc::Receiver<Queued>,
) -> io::Result<()> {
    loop {
        if let Some((frame, _permit)) = next {
            stream.write_all(&frame).await?;
            stream.flush().await?;
        }
        next = tokio::select! {
            queued = timeout(IDLE_MAX, queue.recv()) => queued.ok().flatten(),
            // The peer sends nothing after the handshake.
            read = stream.read_u8() => return read.and(Err(ErrorKind::InvalidData.into())),
        };
        if next.is_none() {
            return Ok(());
        }
    }
}

fn explain(error: &FrameError) -> String {
    let cause = match error {
        FrameError::Io(error) => match error.kind() {
            ErrorKind::ConnectionRefused => "connection refused; start that node, or",
            ErrorKind::TimedOut => "no response; check that node and the network, or",
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                "it closed the connection; see its log, and if that is a client listener,"
            }
            _ => &format!("{error}; check the network, or"),
        },
        FrameError::KafkaClient | FrameError::OtherProtocol => {
            "another kind of server listens there;"
        }
        other => return other.to_string(),
    };
    format!(
        "{cause} correct the address in `controller.quorum.voters` or `controller.quorum.bootstrap.servers`"
    )
}
