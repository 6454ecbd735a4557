//! Carries the control plane's messages between nodes: [`frame`], [`secure`], [`inbound`], [`dialer`],
//! [`outbound`], [`reverse`].
//!
//! A connection carries messages one way, from the node that dialed unless it is [`reverse`]. Delivery is best effort: the
//! control plane repeats what matters, so messages for a slow or unreachable peer are dropped.

mod dialer;
mod frame;
mod inbound;
mod outbound;
mod reverse;
mod secure;

#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

pub use inbound::KafkaClient;
pub(crate) use inbound::accept;
pub(crate) use outbound::Outbound;
pub(crate) use reverse::{Controllers, ReverseConnection};
use ringmain_cluster::addressing::Destination;
use ringmain_config::Endpoint;
use ringmain_observability::rate_limit::RateLimit;

/// The timeout for connecting, and for sent bytes to be acknowledged. Without the latter, TCP's exponential backoff
/// would keep a connection silent long after a network partition has healed.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for TLS, the preamble and the log-in.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// The sender closes a connection that it has not used for this long.
const IDLE_MAX: Duration = Duration::from_secs(30);

type LogLimit = RateLimit<1, 30>;

#[derive(Debug, PartialEq)]
pub(crate) enum PeerEvent<M> {
    Message(M),
    /// Nothing listens at this address.
    Refused(Endpoint),
    /// Why connections to a node now fail, or `None` when they no longer do.
    Reachability(Destination, Option<String>),
    /// For [`Outbound::adopt`].
    Reverse(ReverseConnection),
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_tcp_user_timeout(stream, PEER_TIMEOUT.as_millis() as u32)?;
    sockopt::set_tcp_keepidle(stream, PEER_TIMEOUT)?;
    sockopt::set_tcp_keepintvl(stream, PEER_TIMEOUT)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

#[cfg(fuzzing)]
pub mod fuzzing;
