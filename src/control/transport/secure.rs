//! TLS, log-in and greeting on a controller connection.

use std::io;
use std::net::IpAddr;

use tokio::net::TcpStream;

use super::frame::{self, FrameError};
use super::reverse;
use ringmain_cluster::addressing::Greeting;
use ringmain_engine::net::duplex::{self, Duplex};
use ringmain_engine::net::peer_login;
use ringmain_security::acl::Caller;
use ringmain_security::node::NodeSecurity;

const GREETING: u8 = b'G';

/// What is written must be flushed.
pub(super) type Stream = Box<dyn Duplex>;

/// Runs the handshake as the side that dialed `host`. Also returns the protocol version and the peer's greeting. The
/// caller must apply a timeout.
pub(super) async fn open(
    socket: TcpStream,
    host: &str,
    security: &NodeSecurity,
) -> Result<(Stream, u16, Greeting), FrameError> {
    let listener = security.controller();
    let dialed = duplex::dial(socket, host, security, listener).await;
    let mut stream = dialed.map_err(tls_failure)?;
    frame::write_preamble(&mut stream).await?;
    // In TLS 1.3, a refusal of this node's certificate comes only now.
    let version = frame::read_preamble(&mut stream)
        .await
        .map_err(tls_failure)?;
    let client = listener.current().peer_sasl.clone();
    let sasl = match client {
        None => None,
        Some(client) => {
            let host = host.to_owned();
            let started = tokio::task::spawn_blocking(move || peer_login::start(&client, &host));
            Some(started.await.map_err(io::Error::from)??)
        }
    };
    peer_login::log_in(&mut stream, listener.protocol(), sasl).await?;
    let greeting = peer_login::receive(&mut stream, GREETING).await?;
    Ok((stream, version, postcard::from_bytes(&greeting)?))
}

/// The kind of peer that opened the connection.
pub(super) enum Dialer {
    Node {
        version: u16,
    },
    /// With the start of its first request, and the principal of its certificate. It has not logged in.
    KafkaClient {
        start: [u8; 8],
        principal: String,
    },
}

/// Runs the handshake as the side that was dialed. The caller must apply a timeout.
pub(super) async fn admit(
    socket: TcpStream,
    address: IpAddr,
    own: &Greeting,
    security: &NodeSecurity,
) -> Result<(Stream, Dialer), FrameError> {
    let listener = security.controller();
    let accepted = duplex::accept(socket, address, listener, listener.name()).await;
    let (mut stream, principal) = accepted.map_err(tls_failure)?;
    let preamble = frame::read_preamble(&mut stream).await;
    if let Err(FrameError::KafkaClient(start)) = preamble
        && !security.is_dial_only()
    {
        return Ok((stream, Dialer::KafkaClient { start, principal }));
    }
    if matches!(preamble, Ok(_) | Err(FrameError::Version(_))) {
        frame::write_preamble(&mut stream).await?;
    }
    let (version, principal) = (preamble?, &principal);
    if security.is_dial_only() {
        let reason = reverse::REFUSAL.as_bytes();
        peer_login::send(&mut stream, peer_login::REFUSED, reason).await?;
        return Err(FrameError::DialOnly);
    }
    peer_login::admit(
        &mut stream,
        security,
        listener,
        Caller { principal, address },
    )
    .await?;
    let greeting = postcard::to_stdvec(own)?;
    peer_login::send(&mut stream, GREETING, &greeting).await?;
    Ok((stream, Dialer::Node { version }))
}

fn tls_failure(error: impl Into<FrameError>) -> FrameError {
    match error.into() {
        FrameError::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            FrameError::Tls(error)
        }
        other => other,
    }
}
