//! Applies [`Redirection`] to the connections of a node that has lost the quorum.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{ApiKey, BrokerId};

use super::Broker;
use super::context::RequestContext;
use super::errors::ResponseError;
use super::fetch::Part;
use crate::partition::redirection::{Redirection, successor_at};
use crate::shard::messages::PartitionKey;
use ringmain_base::limits::REDIRECTED_CONNECTIONS_MAX;
use ringmain_base::time::monotonic_now;
use ringmain_base::{NodeId, TopicId};

/// A connection's state is dropped after it has been idle for one to two times this duration.
const IDLE_MAX: Duration = Duration::from_secs(10);

pub(super) type SharedRedirection = Rc<RefCell<Redirection>>;

/// The redirection state of one listener on one core. Empty while the node has the quorum.
#[derive(Default)]
pub(super) struct Redirections {
    /// Each connection's state and the time of its last request.
    connections: RefCell<BTreeMap<SocketAddr, (SharedRedirection, Duration)>>,
    next_expiry: Cell<Duration>,
}

impl Redirections {
    fn of(&self, peer: SocketAddr, now: Duration) -> SharedRedirection {
        let mut connections = self.connections.borrow_mut();
        if now >= self.next_expiry.get() {
            self.next_expiry.set(now + IDLE_MAX);
            connections.retain(|_, (_, used_at)| now < *used_at + IDLE_MAX);
        }
        if connections.len() >= REDIRECTED_CONNECTIONS_MAX && !connections.contains_key(&peer) {
            connections.clear();
        }
        let (redirection, used_at) = connections.entry(peer).or_default();
        *used_at = now;
        Rc::clone(redirection)
    }
}

impl Broker {
    /// Returns the connection's state, or `None` while the node has the quorum. An error is the reason to close the
    /// connection.
    pub(super) fn redirection(
        &self,
        peer: SocketAddr,
        api: ApiKey,
    ) -> Result<Option<SharedRedirection>, String> {
        // The console's connections have no port, and must get each node's own view.
        if peer.port() == 0 {
            return Ok(None);
        }
        if !self.shard.peers().has_lost_quorum() {
            self.redirections.connections.take();
            return Ok(None);
        }
        let is_lookup = matches!(
            api,
            ApiKey::Metadata
                | ApiKey::FindCoordinator
                | ApiKey::InitProducerId
                | ApiKey::OffsetForLeaderEpoch
        );
        let now = monotonic_now();
        let redirection = self.redirections.of(peer, now);
        if redirection.borrow_mut().admit_request(is_lookup, now) {
            return Ok(Some(redirection));
        }
        self.redirections.connections.borrow_mut().remove(&peer);
        Err("this node has lost the quorum, so the client has to ask another broker".to_owned())
    }

    /// Returns the node to redirect the clients of a cut-off partition to: an in-sync replica that this node has lost
    /// contact with, or else any broker that it has lost contact with.
    pub(super) fn successor(&self, key: PartitionKey, now: Duration) -> Option<NodeId> {
        if !self.shard.peers().is_cut_off(key) {
            return None;
        }
        let (view, own) = (self.view(), self.node_id());
        let fits = |node: &NodeId| {
            *node != own && view.is_live(*node) && self.shard.peers().is_silent(*node)
        };
        let (_, partition) = view.image.partition(key)?;
        let mut nodes: Vec<NodeId> = partition.isr.iter().copied().filter(fits).collect();
        if nodes.is_empty() {
            nodes.extend(view.image.brokers().map(|it| it.id).filter(fits));
        }
        successor_at(&nodes, now)
    }

    /// Substitutes other leaders for the partitions for which this connection was refused.
    pub(super) fn redirect(&self, context: &RequestContext, topics: &mut [MetadataResponseTopic]) {
        let Some(redirection) = &context.redirection else {
            return;
        };
        let now = monotonic_now();
        for topic in topics {
            for partition in &mut topic.partitions {
                let key = PartitionKey {
                    topic_id: TopicId(topic.topic_id),
                    partition: partition.partition_index,
                };
                if redirection.borrow_mut().redirects(key, now)
                    && let Some(node) = self.successor(key, now)
                {
                    partition.leader_id = BrokerId(node.0);
                }
            }
        }
    }
}

/// A cut-off leader gets no further records, so a consumer at the log end gets an error that makes it look for another
/// leader.
pub(super) fn refuse_cut_off(broker: &Broker, redirection: &mut Redirection, parts: &mut [Part]) {
    let mut refuses_at_end = None;
    for part in parts {
        let item = part
            .item
            .filter(|it| broker.shard.peers().is_cut_off(it.key));
        let Some((item, found)) = item.zip(part.found.as_mut()) else {
            continue;
        };
        let is_refused = match &*found {
            Ok(read) if read.bytes == 0 && !read.has_more => {
                *refuses_at_end.get_or_insert_with(|| redirection.refuses_at_end(monotonic_now()))
            }
            Ok(_) => false,
            Err(error) => matches!(
                error,
                ResponseError::NotLeaderOrFollower | ResponseError::UnknownLeaderEpoch
            ),
        };
        if is_refused {
            *found = Err(ResponseError::NotLeaderOrFollower);
            redirection.record_refusal(item.key);
        }
    }
}
