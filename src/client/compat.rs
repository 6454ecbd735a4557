//! Released items that Ringmain no longer uses, and auto traits that public types had in release
//! 0.1.0 and that their private fields no longer give them.

use std::net::TcpStream;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Encodable;

use super::connection::{body_writer, encode_frame};
use super::connector::Connector;
use super::consumer::{Consumer, ConsumerOptions, Stretch};
use super::error::is_retriable;
use super::member::Membership;
use super::retry::Retry;
use super::{Client, ClientError, Cluster, TopicInfo};

impl UnwindSafe for Client {}
impl RefUnwindSafe for Client {}

// In `Cluster` and in the arguments of the commands.
impl UnwindSafe for Connector {}
impl RefUnwindSafe for Connector {}

impl Consumer {
    /// Starts to read. `topic` has a leader for each partition of `stretches`.
    #[deprecated(note = "use `cli::consume`, or a Kafka client library")]
    pub fn start(
        cluster: &mut Cluster,
        topic: &TopicInfo,
        stretches: &[Stretch],
        options: ConsumerOptions,
    ) -> Result<Self, ClientError> {
        Self::start_topics(cluster, &[(topic, stretches.to_vec())], options)
    }
}

impl Membership {
    /// Joins a group for one topic; `member_id` is empty, or that of the membership before. Waits
    /// for the other members.
    #[deprecated(note = "use `cli::consume`, or a Kafka client library")]
    pub fn join(
        cluster: &mut Cluster,
        group: &str,
        topic: &str,
        member_id: &str,
    ) -> Result<Self, ClientError> {
        Self::join_topics(cluster, group, &[topic], member_id)
    }
}

/// Asks again while a broker says that it will be ready soon: a topic that was just made may have no leader yet.
#[deprecated(note = "use `Cluster::patiently`")]
pub fn patiently<Asked, T>(
    asked: &mut Asked,
    timeout: Duration,
    mut ask: impl FnMut(&mut Asked) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let retry = Retry::new(timeout);
    loop {
        match ask(asked) {
            Err(ClientError::Refused { code, .. }) if is_retriable(code) && retry.wait() => {}
            other => return other,
        }
    }
}

impl Client {
    /// The socket, for a caller that speaks the protocol itself from here on.
    #[deprecated(note = "loses the TLS session; use `Client::call`")]
    pub fn into_stream(self) -> TcpStream {
        self.stream.into_socket()
    }
}

/// A whole request frame: length, header, body.
#[deprecated(note = "use `Client::call`")]
pub fn encode_request(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    request: &impl Encodable,
) -> Result<Bytes, ClientError> {
    let put_body = body_writer(api, version, request);
    encode_frame(api, version, correlation_id, client_id, put_body)
}
