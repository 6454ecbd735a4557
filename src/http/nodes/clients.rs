//! Kafka clients whose connections have the principal of a console's user.

use std::io;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use super::Nodes;
use super::handshake::TRANSFER_TIMEOUT;
use crate::admin::ApiError;
use ringmain_base::NodeId;
use ringmain_client::connector::{Connector, Dialer};
use ringmain_client::stream::Stream;
use ringmain_client::{Client, Cluster, ConnectOptions};
use ringmain_engine::net::console_link::{Purpose, User};

/// For how long retriable errors are retried.
const READ_RETRY_TIME: Duration = Duration::from_secs(2);
const CHANGE_RETRY_TIME: Duration = Duration::from_secs(10);
/// The response timeout for a live node. A broker may take all of [`CHANGE_RETRY_TIME`] before it reports a timeout.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(15);

impl Nodes {
    pub(crate) fn read_as<T>(
        self: &Arc<Self>,
        user: &User,
        call: impl FnOnce(&mut Cluster) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let mut cluster = match self.clients.take(user).and_then(Cluster::reused) {
            Some(cluster) => cluster,
            None => self.client(user, READ_RETRY_TIME)?,
        };
        let result = call(&mut cluster);
        if let Some(cluster) = cluster.reused() {
            self.clients.put(user.clone(), cluster);
        }
        result
    }

    /// Uses new connections, because after a failure on a stale connection it would be unknown whether the change was
    /// applied.
    pub(crate) fn change_as<T>(
        self: &Arc<Self>,
        user: &User,
        call: impl FnOnce(&mut Cluster) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        call(&mut self.client(user, CHANGE_RETRY_TIME)?)
    }

    /// Returns a single connection without retries.
    pub(crate) fn client_of(
        self: &Arc<Self>,
        node: NodeId,
        user: &User,
        client_id: &str,
    ) -> Result<Client, String> {
        let address = match node == self.own_id {
            true => self.own_address.clone(),
            false => self.endpoint(node)?.to_string(),
        };
        let connector = self.connector(user, client_id, READ_RETRY_TIME);
        connector.connect(&address).map_err(|it| it.to_string())
    }

    fn client(self: &Arc<Self>, user: &User, timeout: Duration) -> Result<Cluster, ApiError> {
        let connector = self.connector(user, "ringmain-console", timeout);
        Ok(Cluster::connect(&self.own_address, &connector)?)
    }

    fn connector(self: &Arc<Self>, user: &User, client_id: &str, timeout: Duration) -> Connector {
        let dialer = Arc::new(UserDialer {
            nodes: Arc::clone(self),
            user: user.clone(),
        });
        let options = ConnectOptions {
            timeout,
            client_id: client_id.to_owned(),
        };
        Connector::through(dialer, options)
    }

    fn node_at(&self, address: &str) -> Result<NodeId, String> {
        if !self.is_clustered || address == self.own_address {
            return Ok(self.own_id);
        }
        let image = self.state.image();
        let has_address = |node: &NodeId| {
            let registration = image.registration(*node);
            registration.is_some_and(|it| it.inter_broker.to_string() == address)
        };
        let found = image.brokers().map(|it| it.id).find(has_address);
        found.ok_or_else(|| format!("no node has the inter-broker address {address}; try again"))
    }

    fn connect_to_own_shards(&self, user: &User) -> io::Result<Stream> {
        let (ours, theirs) = UnixStream::pair()?;
        theirs.set_nonblocking(true)?;
        ours.set_read_timeout(Some(TRANSFER_TIMEOUT))?;
        ours.set_write_timeout(Some(TRANSFER_TIMEOUT))?;
        self.own_shards
            .try_send((theirs.into(), user.clone()))
            .map_err(|_| io::Error::other("its cores take no connections"))?;
        // The client only reads, writes, polls and sets timeouts, which all stream sockets support.
        Ok(Stream::Plain(TcpStream::from(OwnedFd::from(ours))))
    }
}

struct UserDialer {
    nodes: Arc<Nodes>,
    user: User,
}

impl Dialer for UserDialer {
    fn dial(&self, address: &str) -> Result<Stream, String> {
        let node = self.nodes.node_at(address)?;
        if node != self.nodes.own_id {
            return self.nodes.connect(node, Purpose::Kafka(self.user.clone()));
        }
        self.nodes
            .connect_to_own_shards(&self.user)
            .map_err(|error| format!("node {node} cannot be reached: {error}"))
    }

    fn await_response(&self, address: &str, stream: &Stream) -> Result<(), String> {
        let node = self.nodes.node_at(address)?;
        self.nodes.await_response(node, stream, RESPONSE_TIME_MAX)
    }
}
