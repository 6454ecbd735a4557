//! Reverse connections, from peer protocol version 5: a broker dials a controller, which then sends on that connection.
//!
//! They are for a broker that [cannot authenticate controllers](NodeSecurity::is_dial_only). It keeps one open to every
//! voter, so a new leader reaches it at once. The controller admits it like any node, with ClusterAction.
//!
//! **Invariant:** a broker that has an authorizer and cannot authenticate controllers admits nobody on its controller
//! listener, unless it is a voter. It takes the quorum's messages only on connections that it opens to the configured
//! addresses and the voters.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::NodeId;
use ringmain_base::log::{debug, warn};
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::dialer::{Connection, Dialer};
use super::frame::{self, BODY_BYTES_MAX, FrameError};
use super::secure::Stream;
use super::{LogLimit, PeerEvent, inbound};
use ringmain_cluster::addressing::{Destination, Greeting};
use ringmain_config::Endpoint;
use ringmain_io::tasks::spawn;
use ringmain_security::node::NodeSecurity;

pub(super) const VERSION: u16 = 5;
/// Sent in place of the first frame's length. Unambiguous, because no message is empty.
pub(super) const MARKER: u32 = 0;
const GREETING_BYTES_MAX: u32 = 4096;
/// Controllers recognise this text. Controllers of earlier releases display it.
pub(super) const REFUSAL: &str = "this broker takes metadata only on connections that it opens, because the controller \
    listener does not authenticate; the controllers need Ringmain 0.4.0 or later";

const CONNECT_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The interval doubles up to this while a server answers, and connections do not last.
const CONNECT_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The controller's end of a reverse connection.
pub(crate) struct ReverseConnection {
    pub(super) to: Destination,
    pub(super) stream: Stream,
}

impl ReverseConnection {
    /// Reads the greeting that follows [`MARKER`].
    pub(super) async fn read(mut stream: Stream) -> Result<Self, FrameError> {
        let length = frame::read_length(&mut stream).await?;
        if length > GREETING_BYTES_MAX {
            return Err(FrameError::OtherProtocol);
        }
        let broker: Greeting = frame::read_message(&mut stream, length).await?;
        let address = broker.address.ok_or(FrameError::OtherProtocol)?;
        let to = Destination::of(broker.node, address);
        Ok(Self { to, stream })
    }
}

impl fmt::Debug for ReverseConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReverseConnection").field(&self.to).finish()
    }
}

impl PartialEq for ReverseConnection {
    fn eq(&self, other: &Self) -> bool {
        self.to == other.to
    }
}

/// On the broker: its reverse connections.
pub(crate) struct Controllers<M> {
    /// Each sender holds the id of the node expected at the address. A task ends when its sender is dropped.
    tasks: BTreeMap<Endpoint, watch::Sender<Option<NodeId>>>,
    events: mpsc::Sender<PeerEvent<M>>,
    own: watch::Receiver<Greeting>,
    security: Arc<NodeSecurity>,
    budget: Arc<Semaphore>,
}

impl<M: DeserializeOwned + Send + 'static> Controllers<M> {
    pub fn new(
        events: mpsc::Sender<PeerEvent<M>>,
        own: watch::Receiver<Greeting>,
        security: Arc<NodeSecurity>,
    ) -> Self {
        Self {
            tasks: BTreeMap::new(),
            events,
            own,
            security,
            budget: Arc::new(Semaphore::new(BODY_BYTES_MAX)),
        }
    }

    /// Keeps a connection open to each of these addresses, and to no others. Where no node is named, any is trusted.
    pub fn follow(&mut self, addresses: BTreeMap<Endpoint, Option<NodeId>>) {
        self.tasks
            .retain(|address, _| addresses.contains_key(address));
        for (address, node) in addresses {
            let task = self.tasks.entry(address).or_insert_with_key(|address| {
                let dialer = Dialer {
                    to: address.clone().into(),
                    own: self.own.clone(),
                    security: Arc::clone(&self.security),
                };
                let (budget, events) = (Arc::clone(&self.budget), self.events.clone());
                let (running, expected) = watch::channel(node);
                let mut changes = expected.clone();
                spawn(async move {
                    tokio::select! {
                        biased;
                        () = async { while changes.changed().await.is_ok() {} } => {}
                        never = run_receiver(dialer, expected, &budget, &events) => match never {},
                    }
                });
                running
            });
            task.send_if_modified(|it| std::mem::replace(it, node) != node);
        }
    }

    /// Returns the message if it should be sent. Messages to this node are delivered directly. Messages to other
    /// brokers are dropped: they would reject them, and the controller passes on what they need.
    pub fn route(&self, to: &Destination, message: M) -> Option<M> {
        if self.own.borrow().address.as_ref() == Some(&to.address) {
            let _ = self.events.try_send(PeerEvent::Message(message));
            return None;
        }
        self.tasks.contains_key(&to.address).then_some(message)
    }
}

/// Does not report an unreachable controller, because the outbound connection does.
async fn run_receiver<M: DeserializeOwned>(
    mut dialer: Dialer,
    mut expected: watch::Receiver<Option<NodeId>>,
    budget: &Semaphore,
    events: &mpsc::Sender<PeerEvent<M>>,
) -> Infallible {
    let (address, warnings) = (dialer.to.address.to_string(), LogLimit::default());
    let mut interval = CONNECT_INTERVAL_MIN;
    loop {
        let started = Instant::now();
        dialer.to.node = *expected.borrow();
        let is_quick = match dialer.connect().await {
            Ok(connection) if connection.version < VERSION => {
                if warnings.allows() {
                    warn!(
                        address,
                        "this controller cannot send metadata on a connection that the broker has opened; upgrade it to Ringmain 0.4.0 or later"
                    );
                }
                false
            }
            Ok(connection) => {
                let (current, node) = (connection.address, connection.node);
                let is_wrong_node = async {
                    let other = expected.wait_for(|it| it.is_some_and(|it| it != node));
                    other.await.is_ok()
                };
                tokio::select! {
                    biased;
                    true = is_wrong_node => {}
                    Err(error) = receive(&dialer, connection, budget, events) => {
                        debug!(address, %error, "a reverse connection ended");
                    }
                    _ = dialer.follow_name(current) => {}
                }
                started.elapsed() > CONNECT_INTERVAL_MAX
            }
            Err(error) => matches!(error, FrameError::Io(_)),
        };
        interval = match is_quick {
            true => CONNECT_INTERVAL_MIN,
            false => (2 * interval).min(CONNECT_INTERVAL_MAX),
        };
        sleep_until(started + interval).await;
    }
}

async fn receive<M: DeserializeOwned>(
    dialer: &Dialer,
    connection: Connection,
    budget: &Semaphore,
    events: &mpsc::Sender<PeerEvent<M>>,
) -> Result<Infallible, FrameError> {
    let mut stream = connection.stream;
    let greeting = frame::encode(&*dialer.own.borrow())?;
    let request = [&MARKER.to_be_bytes()[..], &greeting].concat();
    stream.write_all(&request).await?;
    stream.flush().await?;
    loop {
        inbound::forward(&mut stream, budget, events).await?;
    }
}
