//! Connections to the controller listeners of other nodes, opened on demand.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use crate::tasks::spawn;
use ringmain_base::log::{debug, info, warn};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::dialer::{Connection, Dialer};
use super::frame::{self, BODY_BYTES_MAX, FrameError};
use super::secure::Stream;
use super::{IDLE_MAX, LogLimit, PeerEvent};
use ringmain_base::text::printable;
use ringmain_cluster::addressing::{Destination, Greeting};
use ringmain_security::node::NodeSecurity;

/// Messages beyond any of these limits are dropped. The queue limits are per peer.
const PEERS_MAX: usize = 1024;
const QUEUED_FRAMES_MAX: usize = 1024;
const QUEUED_BYTES_MAX: usize = BODY_BYTES_MAX + (1 << 20);

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(10);
const CONNECT_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The interval doubles up to this while a server answers and the handshake fails. Each attempt costs both sides a
/// log-in, and only an operator or DNS can help.
const CONNECT_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// Causes of failure for which a warning is limited separately. They can hold a peer's text.
const LOGGED_CAUSES_MAX: usize = 16;

type Queued = (Vec<u8>, OwnedSemaphorePermit);

pub(crate) struct Outbound<M> {
    peers: HashMap<Destination, (mpsc::Sender<Queued>, Arc<Semaphore>)>,
    events: mpsc::Sender<PeerEvent<M>>,
    own: watch::Receiver<Greeting>,
    security: Arc<NodeSecurity>,
    log: LogLimit,
}

impl<M: Serialize + Send + 'static> Outbound<M> {
    pub fn new(
        events: mpsc::Sender<PeerEvent<M>>,
        own: watch::Receiver<Greeting>,
        security: Arc<NodeSecurity>,
    ) -> Self {
        Self {
            peers: HashMap::new(),
            events,
            own,
            security,
            log: LogLimit::default(),
        }
    }

    /// Queues the message without waiting.
    pub fn send(&mut self, to: &Destination, message: &M) {
        if let Err(reason) = self.try_send(to, message)
            && self.log.allows()
        {
            warn!(
                address = to.address.to_string(),
                "dropped a message for another node: {reason}"
            );
        }
    }

    fn try_send(&mut self, to: &Destination, message: &M) -> Result<(), String> {
        let frame = frame::encode(message).map_err(|error| error.to_string())?;
        if self
            .peers
            .get(to)
            .is_none_or(|(queue, _)| queue.is_closed())
        {
            self.peers.retain(|_, (queue, _)| !queue.is_closed());
            if self.peers.len() >= PEERS_MAX {
                return Err(format!("this node is at its limit of {PEERS_MAX} peers"));
            }
            let (queue, queued) = mpsc::channel(QUEUED_FRAMES_MAX);
            let dialer = Dialer {
                to: to.clone(),
                own: self.own.clone(),
                security: Arc::clone(&self.security),
            };
            spawn(deliver(dialer, queued, self.events.clone()));
            self.peers.insert(
                to.clone(),
                (queue, Arc::new(Semaphore::new(QUEUED_BYTES_MAX))),
            );
        }
        let (queue, budget) = &self.peers[to];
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
    dialer: Dialer,
    mut queue: mpsc::Receiver<Queued>,
    events: mpsc::Sender<PeerEvent<M>>,
) {
    let mut reporter = Reporter {
        to: dialer.to.clone(),
        events,
        cause: None,
        logs: HashMap::new(),
        has_warned: false,
    };
    let mut first = None;
    let mut has_failed = false;
    let mut interval = CONNECT_INTERVAL_MIN;
    loop {
        let started = Instant::now();
        match dialer.connect().await {
            Ok(connection) => {
                (has_failed, interval) = (false, CONNECT_INTERVAL_MIN);
                reporter.reached().await;
                // Reconnects even with an empty queue: a refusal is the fastest sign that the process has died.
                match write_following_name(&dialer, connection, first.take(), &mut queue).await {
                    Ok(()) => return,
                    Err(error) => {
                        debug!(address = dialer.to.address.to_string(), %error, "a controller connection broke")
                    }
                }
            }
            Err(error) => {
                if matches!(&error, FrameError::Io(it) if it.kind() == ErrorKind::ConnectionRefused)
                {
                    let refused = PeerEvent::Refused(dialer.to.address.clone());
                    let _ = reporter.events.send(refused).await;
                }
                // A process that is just ending resets one attempt. Only the next one tells that it is gone.
                if !std::mem::replace(&mut has_failed, true) {
                    sleep(FIRST_RETRY_DELAY).await;
                    continue;
                }
                interval = match error {
                    FrameError::Io(_) => CONNECT_INTERVAL_MIN,
                    _ => (2 * interval).min(CONNECT_INTERVAL_MAX),
                };
                reporter.failed(&error).await;
                while queue.try_recv().is_ok() {}
                first = timeout(IDLE_MAX, queue.recv()).await.ok().flatten();
                if first.is_none() {
                    return reporter.set_cause(None).await;
                }
            }
        }
        sleep_until(started + interval).await;
    }
}

async fn write_following_name(
    dialer: &Dialer,
    mut connection: Connection,
    mut first: Option<Queued>,
    queue: &mut mpsc::Receiver<Queued>,
) -> io::Result<()> {
    loop {
        let Connection { stream, address } = connection;
        connection = tokio::select! {
            ended = write_queue(stream, first.take(), queue) => return ended,
            moved = dialer.follow_name(address) => moved,
        };
        info!(
            address = dialer.to.address.to_string(),
            from = %address,
            to = %connection.address,
            "the name of another node's controller listener has moved"
        );
    }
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

/// Tells the log and the control plane why a node cannot be reached.
struct Reporter<M> {
    to: Destination,
    events: mpsc::Sender<PeerEvent<M>>,
    /// What the control plane was told last.
    cause: Option<String>,
    logs: HashMap<String, LogLimit>,
    has_warned: bool,
}

impl<M> Reporter<M> {
    async fn reached(&mut self) {
        if std::mem::take(&mut self.has_warned) {
            info!(
                address = self.to.address.to_string(),
                "reached another node's controller listener"
            );
        }
        self.set_cause(None).await;
    }

    async fn failed(&mut self, error: &FrameError) {
        let (cause, advice) = explain(error);
        let cause = printable(&cause);
        let is_tracked = self.logs.len() < LOGGED_CAUSES_MAX || self.logs.contains_key(&cause);
        let key = if is_tracked { cause.as_str() } else { "" };
        if self.logs.entry(key.to_owned()).or_default().allows() {
            self.has_warned = true;
            let advice = advice.map(|it| {
                format!(
                    "; {it} correct the address in `controller.quorum.voters` or `controller.quorum.bootstrap.servers`"
                )
            });
            warn!(
                address = self.to.address.to_string(),
                "cannot reach another node's controller listener: {cause}{}",
                advice.unwrap_or_default()
            );
        }
        self.set_cause(Some(cause)).await;
    }

    async fn set_cause(&mut self, cause: Option<String>) {
        if cause != self.cause {
            self.cause.clone_from(&cause);
            let event = PeerEvent::Reachability(self.to.clone(), cause);
            let _ = self.events.send(event).await;
        }
    }
}

/// The cause and, if a wrong address could be behind it, what to try before correcting that.
fn explain(error: &FrameError) -> (String, Option<&'static str>) {
    let (cause, advice) = match error {
        FrameError::Io(error) => match error.kind() {
            ErrorKind::ConnectionRefused => ("connection refused", "start that node, or"),
            ErrorKind::TimedOut => ("no response", "check that node and the network, or"),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => (
                "it closed the connection",
                "see its log, and if that is a client listener,",
            ),
            _ => return (error.to_string(), Some("check the network, or")),
        },
        FrameError::KafkaClient(_) | FrameError::OtherProtocol => {
            ("another kind of server listens there", "wait for DNS, or")
        }
        FrameError::WrongNode(cause) => (cause.as_str(), "wait for DNS, or"),
        other => return (other.to_string(), None),
    };
    (cause.to_owned(), Some(advice))
}
