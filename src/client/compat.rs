//! Released items that Ringmain no longer uses, and auto traits that public types had in release
//! 0.1.0 and that their private fields no longer give them.

use std::net::TcpStream;
use std::panic::{RefUnwindSafe, UnwindSafe};

use super::connector::Connector;
use super::consumer::{Consumer, ConsumerOptions, Stretch};
use super::member::Membership;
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

impl Client {
    /// The socket, for a caller that speaks the protocol itself from here on.
    #[deprecated(note = "loses the TLS session; use `Client::call`")]
    pub fn into_stream(self) -> TcpStream {
        self.stream.into_socket()
    }
}
