//! A client's connections, and the metadata that it has learnt through them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::{Buf, BufMut, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use super::scheduler::ip_of;
use super::world::World;
use ringmain_base::{NodeId, PartitionKey};
use ringmain_io::socket::Socket;

pub const PORT: u16 = 9092;
/// `request.timeout.ms`.
pub const CALL_TIMEOUT_MS: u64 = 700;

/// A client closes its connection after its own timeout, so that is a `NetworkException` too.
pub type Outcome<T> = Result<T, ResponseError>;

pub fn check(code: i16) -> Outcome<()> {
    use ResponseError as E;
    match E::try_from_code(code) {
        Some(
            error @ (E::UnknownServerError
            | E::UnsupportedVersion
            | E::InvalidRequest
            | E::CorruptMessage
            | E::InvalidRecord),
        ) => {
            panic!("a correct client gets {error:?}")
        }
        error => error.map_or(Ok(()), Err),
    }
}

/// Converts to any of the protocol's types for text.
pub fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

/// Requests may be pipelined.
pub struct Connection {
    pub socket: Socket,
    received: BytesMut,
    sent_count: i32,
    received_count: i32,
}

impl Connection {
    pub async fn open(node: NodeId) -> Outcome<Self> {
        let socket = Socket::connect(SocketAddr::new(ip_of(node), PORT)).await;
        Ok(Self {
            socket: socket.map_err(|_| ResponseError::NetworkException)?,
            received: BytesMut::new(),
            sent_count: 0,
            received_count: 0,
        })
    }

    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> Outcome<()> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.sent_count)
            .with_client_id(Some(text("simulation")));
        self.sent_count += 1;
        let (mut body, mut length) = (BytesMut::new(), Vec::new());
        header
            .encode(&mut body, R::header_version(version))
            .unwrap();
        request.encode(&mut body, version).unwrap();
        length.put_u32(body.len() as u32);
        let written = self.socket.write_all_gathered(&[&length, &body]).await;
        written.map_err(|_| ResponseError::NetworkException)
    }

    /// Returns the response to the oldest request that has none yet.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Outcome<R::Response> {
        let length = self.read(4).await?.get_u32();
        let mut frame = self.read(length as usize).await?.freeze();
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version));
        assert_eq!(
            header.unwrap().correlation_id,
            self.received_count,
            "a response is missing or out of order"
        );
        self.received_count += 1;
        let response = R::Response::decode(&mut frame, version).expect("a valid response");
        assert!(frame.is_empty(), "a response has bytes after its end");
        Ok(response)
    }

    async fn read(&mut self, count: usize) -> Outcome<BytesMut> {
        while self.received.len() < count {
            if let Ok(0) | Err(_) = self.socket.read_into(&mut self.received, 4096).await {
                return Err(ResponseError::NetworkException);
            }
        }
        Ok(self.received.split_to(count))
    }
}

/// What a coordinator is looked up by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coordinator {
    Group,
    Transaction,
}

/// Keeps its connections and metadata until an error shows that they are stale.
pub struct Client {
    pub world: Rc<World>,
    pub timeout_ms: u64,
    connections: BTreeMap<NodeId, Connection>,
    leaders: BTreeMap<PartitionKey, NodeId>,
    leader_epochs: BTreeMap<PartitionKey, i32>,
    coordinators: BTreeMap<Coordinator, NodeId>,
}

impl Client {
    pub fn new(world: &Rc<World>) -> Self {
        Self {
            world: Rc::clone(world),
            timeout_ms: CALL_TIMEOUT_MS,
            connections: BTreeMap::new(),
            leaders: BTreeMap::new(),
            leader_epochs: BTreeMap::new(),
            coordinators: BTreeMap::new(),
        }
    }

    /// Runs `exchange` within the timeout. The connection is closed unless that succeeds.
    pub async fn with_connection<T>(
        &mut self,
        node: NodeId,
        exchange: impl AsyncFnOnce(&mut Connection) -> Outcome<T>,
    ) -> Outcome<T> {
        let known = self.connections.remove(&node);
        // A real client has noticed by now that the broker has closed it.
        let known = known.filter(|it| !it.socket.has_ended());
        let exchange = async {
            let mut connection = match known {
                Some(connection) => connection,
                None => Connection::open(node).await?,
            };
            Ok((exchange(&mut connection).await?, connection))
        };
        let exchanged = self.world.clients.timeout(self.timeout_ms, exchange).await;
        let (output, connection) = exchanged.ok_or(ResponseError::NetworkException)??;
        self.connections.insert(node, connection);
        Ok(output)
    }

    pub async fn call<R: Request>(
        &mut self,
        node: NodeId,
        version: i16,
        request: &R,
    ) -> Outcome<R::Response> {
        let call = async |connection: &mut Connection| {
            connection.send(version, request).await?;
            connection.receive::<R>(version).await
        };
        self.with_connection(node, call).await
    }

    /// Asks a random node, whose metadata may be stale.
    pub async fn leader(&mut self, key: PartitionKey) -> Outcome<NodeId> {
        if let Some(leader) = self.leaders.get(&key) {
            return Ok(*leader);
        }
        let topic = MetadataRequestTopic::default()
            .with_topic_id(key.topic_id.0)
            .with_name(None);
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let response = self.call(self.world.any_node(), 12, &request).await?;
        let topic = &response.topics[0];
        check(topic.error_code)?;
        let mut partitions = topic.partitions.iter();
        let partition = partitions.find(|it| it.partition_index == key.partition);
        let partition =
            partition.filter(|it| it.leader_id.0 > 0 && it.leader_epoch >= self.leader_epoch(key));
        let partition = partition.ok_or(ResponseError::LeaderNotAvailable)?;
        let leader = NodeId(partition.leader_id.0);
        self.leader_epochs.insert(key, partition.leader_epoch);
        self.leaders.insert(key, leader);
        Ok(leader)
    }

    /// The highest that it has seen. Metadata with a lower one is ignored (KIP-320).
    pub fn leader_epoch(&self, key: PartitionKey) -> i32 {
        self.leader_epochs.get(&key).copied().unwrap_or(-1)
    }

    /// Forgets the leader after the errors that are an `InvalidMetadataException` in Java.
    pub fn note_error(&mut self, key: PartitionKey, error: ResponseError) {
        use ResponseError as E;
        if let E::NotLeaderOrFollower
        | E::UnknownTopicOrPartition
        | E::UnknownTopicId
        | E::FencedLeaderEpoch
        | E::KafkaStorageError
        | E::NetworkException = error
        {
            self.forget_leader(key);
        }
    }

    pub fn forget_leader(&mut self, key: PartitionKey) {
        self.leaders.remove(&key);
    }

    /// Each internal topic has one partition, so the key of a lookup does not matter.
    pub async fn coordinator(&mut self, kind: Coordinator) -> Outcome<NodeId> {
        if let Some(node) = self.coordinators.get(&kind) {
            return Ok(*node);
        }
        let request = FindCoordinatorRequest::default()
            .with_key_type(kind as i8)
            .with_key(text("any"));
        let response = self.call(self.world.any_node(), 3, &request).await?;
        check(response.error_code)?;
        self.coordinators.insert(kind, NodeId(response.node_id.0));
        Ok(NodeId(response.node_id.0))
    }

    /// Returns the response if `code_of` finds no error in it.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        kind: Coordinator,
        (version, request): (i16, &R),
        code_of: impl FnOnce(&R::Response) -> i16,
    ) -> Outcome<R::Response> {
        use ResponseError as E;
        let node = self.coordinator(kind).await?;
        let response = self.call(node, version, request).await;
        let response = response.and_then(|it| check(code_of(&it)).map(|()| it));
        if let Err(
            E::NotCoordinator
            | E::CoordinatorNotAvailable
            | E::NetworkException
            | E::RequestTimedOut,
        ) = response
        {
            self.coordinators.remove(&kind);
        }
        response
    }
}
