//! Connections to the controller listeners of other nodes, opened on demand, and the reverse connections that brokers have opened.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringmain_base::log::{debug, info, warn};
use ringmain_io::tasks::spawn;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::dialer::{Connection, Dialer};
use super::frame::{self, BODY_BYTES_MAX, FrameError};
use super::secure::Stream;
use super::{IDLE_MAX, LogLimit, PeerEvent, ReverseConnection};
use ringmain_base::NodeId;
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
/// The most failure causes whose warnings are rate-limited separately. Bounded because a cause can contain a peer's
/// text.
const LOGGED_CAUSES_MAX: usize = 16;

type Queued = (Vec<u8>, OwnedSemaphorePermit);

struct Peer {
    queue: mpsc::Sender<Queued>,
    budget: Arc<Semaphore>,
    /// Holds one reverse connection while another connection is in use.
    offers: mpsc::Sender<Stream>,
    /// True from the first reverse connection until the peer accepts a connection, as after a restart with another
    /// role.
    is_dial_only: Arc<AtomicBool>,
}

pub(crate) struct Outbound<M> {
    peers: HashMap<Destination, Peer>,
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

    /// Uses the reverse connection only if no working connection to that node exists, so a duplicate process cannot
    /// displace the first.
    pub fn adopt(&mut self, ReverseConnection { to, stream }: ReverseConnection) {
        if let Ok(peer) = self.peer(&to) {
            peer.is_dial_only.store(true, Ordering::Relaxed);
            let _ = peer.offers.try_send(stream);
        }
    }

    pub fn dial_only_brokers(&self) -> BTreeSet<NodeId> {
        let peers = self.peers.iter();
        let peers = peers
            .filter(|(_, it)| it.is_dial_only.load(Ordering::Relaxed) && !it.queue.is_closed());
        peers.filter_map(|(to, _)| to.node).collect()
    }

    fn try_send(&mut self, to: &Destination, message: &M) -> Result<(), String> {
        let frame = frame::encode(message).map_err(|error| error.to_string())?;
        let Peer { queue, budget, .. } = self.peer(to)?;
        let permit = Arc::clone(budget)
            .try_acquire_many_owned(frame.len() as u32)
            .ok();
        permit
            .and_then(|permit| queue.try_send((frame, permit)).ok())
            .ok_or_else(|| "it does not read fast enough".to_owned())
    }

    /// Returns the peer, and starts its task if none is running.
    fn peer(&mut self, to: &Destination) -> Result<&mut Peer, String> {
        if self.peers.get(to).is_none_or(|it| it.queue.is_closed()) {
            self.peers.retain(|_, it| !it.queue.is_closed());
            if self.peers.len() >= PEERS_MAX {
                return Err(format!("this node is at its limit of {PEERS_MAX} peers"));
            }
            let (queue, queued) = mpsc::channel(QUEUED_FRAMES_MAX);
            let (offers, offered) = mpsc::channel(1);
            let dialer = Dialer {
                to: to.clone(),
                own: self.own.clone(),
                security: Arc::clone(&self.security),
            };
            let is_dial_only = Arc::default();
            spawn(deliver(
                dialer,
                queued,
                offered,
                Arc::clone(&is_dial_only),
                self.events.clone(),
            ));
            let peer = Peer {
                queue,
                budget: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
                offers,
                is_dial_only,
            };
            self.peers.insert(to.clone(), peer);
        }
        Ok(self.peers.get_mut(to).expect("it was inserted"))
    }
}

enum Route {
    Dialed(Connection),
    Reverse(Stream),
}

/// Ends when there has been nothing to send for a while.
async fn deliver<M>(
    dialer: Dialer,
    mut queue: mpsc::Receiver<Queued>,
    mut offers: mpsc::Receiver<Stream>,
    is_dial_only: Arc<AtomicBool>,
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
    let (mut started, mut next_attempt) = (Instant::now(), None);
    loop {
        let dial = async {
            // After a repeated failure, the next attempt waits for a message.
            if has_failed && next_attempt.is_some() {
                first = Some(timeout(IDLE_MAX, queue.recv()).await.ok()??);
            }
            if let Some(time) = next_attempt {
                sleep_until(time).await;
            }
            started = Instant::now();
            Some(dialer.connect().await)
        };
        let route = tokio::select! {
            biased;
            Some(stream) = offers.recv() => Ok(Route::Reverse(stream)),
            dialed = dial => match dialed {
                Some(dialed) => dialed.map(Route::Dialed),
                None => return reporter.set_cause(None).await,
            },
        };
        match route {
            Ok(route) => {
                (has_failed, interval) = (false, CONNECT_INTERVAL_MIN);
                is_dial_only.store(matches!(route, Route::Reverse(_)), Ordering::Relaxed);
                reporter.reached().await;
                let ended = match route {
                    Route::Dialed(connection) => {
                        write_following_name(&dialer, connection, first.take(), &mut queue).await
                    }
                    Route::Reverse(stream) => write_queue(stream, first.take(), &mut queue).await,
                };
                // Reconnects even with an empty queue: a refusal is the fastest sign that the process has died.
                match ended {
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
                // An exiting process resets one connection attempt. Only the next attempt shows that it is gone.
                if !std::mem::replace(&mut has_failed, true) {
                    sleep(FIRST_RETRY_DELAY).await;
                    next_attempt = None;
                    continue;
                }
                interval = match error {
                    FrameError::Io(_) => CONNECT_INTERVAL_MIN,
                    _ => (2 * interval).min(CONNECT_INTERVAL_MAX),
                };
                reporter.failed(&error).await;
                while queue.try_recv().is_ok() {}
                first = None;
            }
        }
        next_attempt = Some(started + interval);
    }
}

async fn write_following_name(
    dialer: &Dialer,
    mut connection: Connection,
    mut first: Option<Queued>,
    queue: &mut mpsc::Receiver<Queued>,
) -> io::Result<()> {
    loop {
        let Connection {
            stream, address, ..
        } = connection;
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

/// Reports to the log and the control plane why a node cannot be reached.
struct Reporter<M> {
    to: Destination,
    events: mpsc::Sender<PeerEvent<M>>,
    /// The cause last reported to the control plane.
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
        // A dial-only broker connects by itself, and logs its own failures.
        let is_expected = matches!(error, FrameError::DialOnly);
        if !is_expected && self.logs.entry(key.to_owned()).or_default().allows() {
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

/// Returns the cause and, if a wrong address is a possible reason, what to try before correcting the address.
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
