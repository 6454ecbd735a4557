//! Requests of coordinators and leaders to other nodes. Responses come in any order, so a verification
//! that waits for a marker does not hold that marker up.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::convert::Infallible;
use std::rc::Rc;

use futures_lite::future::or;
use ringmain_base::log::warn;

use super::messages::{MESSAGE_BYTES_MAX, PeerRequest, PeerResponse, Purpose};
use super::{REQUEST_TIMEOUT, handshake, live_epoch};
use crate::net::peer::{self, PeerError, PeerReader};
use crate::net::transport::Transport;
use crate::shard::replication::Peers;
use ringmain_base::NodeId;
use ringmain_cluster::reports::BrokerEpoch;
use ringmain_io::executor;
use ringmain_io::local::{Gate, OneshotSender, Semaphore, oneshot};

/// Requests of each kind that a connection may have in progress. Further ones fail at once, and are retried.
const IN_PROGRESS_MAX: usize = 1024;
/// The lower limit for gap requests, whose responses are large. A peer's core has one in progress for each of its
/// disks.
const GAPS_IN_PROGRESS_MAX: usize = 4;

/// A shard's connection to one incarnation of another node.
pub(super) struct Client {
    pub broker_epoch: BrokerEpoch,
    unsent: flume::Sender<(u64, PeerRequest)>,
    waiting: RefCell<HashMap<u64, OneshotSender<PeerResponse>>>,
    next_id: Cell<u64>,
    closed: Gate,
}

impl Peers {
    /// Returns `None` if the node is fenced, unreachable or too slow. The node may still execute the request, even
    /// later.
    pub(in crate::shard) async fn request_peer(
        self: &Rc<Self>,
        node: NodeId,
        request: PeerRequest,
    ) -> Option<PeerResponse> {
        let client = self
            .client(node)
            .filter(|client| !client.closed.is_open())?;
        let id = client.next_id.replace(client.next_id.get() + 1);
        client.unsent.try_send((id, request)).ok()?;
        let (sender, response) = oneshot();
        client.waiting.borrow_mut().insert(id, sender);
        let response = executor::timeout(REQUEST_TIMEOUT, response).await;
        client.waiting.borrow_mut().remove(&id);
        response.ok()?.ok()
    }

    fn client(self: &Rc<Self>, node: NodeId) -> Option<Rc<Client>> {
        let peers = self;
        if let Some(client) = peers.clients.borrow().get(&node)
            && !client.closed.is_open()
        {
            return Some(Rc::clone(client));
        }
        let broker_epoch =
            live_epoch(&self.view.image(), node).filter(|_| !peers.stopping.is_open())?;
        let (unsent, queue) = flume::bounded(IN_PROGRESS_MAX);
        let client = Rc::new(Client {
            broker_epoch,
            unsent,
            waiting: RefCell::default(),
            next_id: Cell::new(0),
            closed: Gate::closed(),
        });
        peers.clients.borrow_mut().insert(node, Rc::clone(&client));
        executor::spawn_local(Rc::clone(&client).run(Rc::clone(self), node, queue)).detach();
        Some(client)
    }
}

impl Client {
    /// Fails the requests in progress. The next request reconnects.
    pub fn close(&self) {
        self.closed.open();
        self.waiting.take();
    }

    async fn run(
        self: Rc<Self>,
        peers: Rc<Peers>,
        node: NodeId,
        queue: flume::Receiver<(u64, PeerRequest)>,
    ) {
        let exchange = async {
            let (transport, version) = handshake::connect(&peers, node, Purpose::Requests).await?;
            or(
                self.send(&transport, version, queue),
                self.receive(&transport),
            )
            .await
        };
        let Err(error) = or(exchange, async {
            self.closed.pass().await;
            Err(PeerError::Closed)
        })
        .await;
        if !matches!(error, PeerError::Closed) && peers.request_failures.allows() {
            warn!(node = node.0, address = handshake::address_of(&peers, node), %error, "cannot reach a broker for transactions, share groups, lag or repair; retrying");
        }
        self.close();
    }

    /// A request that the peer's version lacks fails here, since the peer would close the connection.
    async fn send(
        &self,
        transport: &Transport,
        version: u16,
        queue: flume::Receiver<(u64, PeerRequest)>,
    ) -> Result<Infallible, PeerError> {
        loop {
            let (id, request) = queue.recv_async().await.map_err(|_| PeerError::Closed)?;
            if request.version() <= version {
                peer::send(transport, &(id, request)).await?;
            } else {
                self.waiting.borrow_mut().remove(&id);
            }
        }
    }

    async fn receive(&self, transport: &Transport) -> Result<Infallible, PeerError> {
        // The records for a gap are at least one batch, however large the topic allows that to be.
        let mut reader = PeerReader::new(transport, i32::MAX as usize);
        loop {
            let ((id, response), _) = reader.next::<(u64, PeerResponse)>().await?;
            if let Some(waiting) = self.waiting.borrow_mut().remove(&id) {
                // The caller may have cancelled.
                let _ = waiting.send(response);
            }
            executor::yield_if_needed().await;
        }
    }
}

async fn send_responses(
    transport: &Transport,
    queue: flume::Receiver<(u64, PeerResponse)>,
) -> Result<Infallible, PeerError> {
    loop {
        let message = queue.recv_async().await.map_err(|_| PeerError::Closed)?;
        peer::send(transport, &message).await?;
    }
}

pub(super) async fn serve(
    peers: &Rc<Peers>,
    transport: &Transport,
) -> Result<Infallible, PeerError> {
    let (responses, queue) = flume::bounded(IN_PROGRESS_MAX);
    or(
        receive_requests(peers, transport, responses),
        send_responses(transport, queue),
    )
    .await
}

async fn receive_requests(
    peers: &Rc<Peers>,
    transport: &Transport,
    responses: flume::Sender<(u64, PeerResponse)>,
) -> Result<Infallible, PeerError> {
    let mut reader = PeerReader::new(transport, MESSAGE_BYTES_MAX);
    let [markers, verifications, watermarks, states, letters] =
        [(); 5].map(|()| Semaphore::new(IN_PROGRESS_MAX));
    let gaps = Semaphore::new(GAPS_IN_PROGRESS_MAX);
    loop {
        executor::yield_if_needed().await;
        let ((id, request), _) = reader.next::<(u64, PeerRequest)>().await?;
        let permits = match request {
            PeerRequest::Markers(_) => &markers,
            PeerRequest::Verify(_) => &verifications,
            PeerRequest::Watermarks(_)
            | PeerRequest::LeaderStarts(_)
            | PeerRequest::LinkedOffsets(_)
            | PeerRequest::ListLinked(..) => &watermarks,
            PeerRequest::ShareState(..) => &states,
            PeerRequest::DeadLetters(..) => &letters,
            PeerRequest::Gap(_) => &gaps,
        };
        let Some(permit) = permits.try_acquire(1) else {
            responses
                .send_async((id, PeerResponse::Busy))
                .await
                .map_err(|_| PeerError::Closed)?;
            continue;
        };
        let (response, responses) = ((peers.handle_request)(request).await, responses.clone());
        executor::spawn_local(async move {
            // The connection may have ended.
            let _ = responses.send_async((id, response.await)).await;
            drop(permit);
        })
        .detach();
    }
}
