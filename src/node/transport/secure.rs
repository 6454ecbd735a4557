//! TLS and log-in on a controller connection.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::frame::{self, FrameError};
use crate::net::handshake_thread::Duplex;
use crate::net::peer_login::{self, LoginStream, PeerLoginError};
use crate::security::acl::Caller;
use crate::security::node::NodeSecurity;
use crate::security::{ANONYMOUS, audit, tls};

/// What is written must be flushed.
pub(super) type Stream = Box<dyn Duplex>;

impl LoginStream for Box<dyn Duplex + '_> {
    async fn receive(&mut self, len: usize) -> io::Result<BytesMut> {
        let mut bytes = BytesMut::zeroed(len);
        self.read_exact(&mut bytes).await?;
        Ok(bytes)
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes).await?;
        self.flush().await
    }

    async fn sleep(duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// The side that has dialed `host`. The caller bounds the time.
pub(super) async fn open(
    socket: TcpStream,
    host: &str,
    security: &NodeSecurity,
) -> Result<Stream, FrameError> {
    let listener = security.controller();
    let loaded = listener.current();
    let mut stream: Stream = match &loaded.peer_tls {
        None => Box::new(socket),
        Some(client) => {
            let name = tls::server_name(host).map_err(PeerLoginError::from)?;
            let address = socket.peer_addr()?.ip().to_canonical();
            let connected = TlsConnector::from(client.config()).connect(name, socket);
            let stream = connected.await.map_err(tls_failure)?;
            security
                .authorize_dialed(listener, stream.get_ref().1, address)
                .map_err(PeerLoginError::Refused)?;
            Box::new(stream)
        }
    };
    frame::write_preamble(&mut stream).await?;
    // In TLS 1.3, a refusal of this node's certificate comes only now.
    frame::read_preamble(&mut stream)
        .await
        .map_err(|error| match error {
            FrameError::Io(error) => tls_failure(error),
            other => other,
        })?;
    let sasl = match loaded.peer_sasl.clone() {
        None => None,
        Some(client) => {
            let started = tokio::task::spawn_blocking(move || peer_login::start(&client));
            Some(started.await.map_err(io::Error::from)??)
        }
    };
    peer_login::log_in(&mut stream, listener.protocol(), sasl).await?;
    Ok(stream)
}

/// The side that was dialed; also returns the protocol version. The caller bounds the time.
pub(super) async fn admit(
    socket: TcpStream,
    address: IpAddr,
    security: &NodeSecurity,
) -> Result<(Stream, u16), FrameError> {
    let listener = security.controller();
    let (mut stream, principal): (Stream, _) = match &listener.current().tls {
        None => (Box::new(BufReader::new(socket)), ANONYMOUS.to_owned()),
        Some(server) => {
            let accepted = TlsAcceptor::from(server.config()).accept(socket).await;
            let stream = accepted.map_err(tls_failure).inspect_err(|error| {
                if let FrameError::Tls(reason) = error {
                    audit::login_failed(address, listener.name(), "TLS", None, &reason.to_string());
                }
            })?;
            let principal = listener.principal_of(server, stream.get_ref().1);
            (
                Box::new(stream),
                principal.map_err(PeerLoginError::Refused)?,
            )
        }
    };
    let preamble = frame::read_preamble(&mut stream).await;
    // A Kafka client would take the preamble for the length of a huge response.
    if matches!(preamble, Ok(_) | Err(FrameError::Version(_))) {
        frame::write_preamble(&mut stream).await?;
    }
    let (version, principal) = (preamble?, &principal);
    peer_login::admit(
        &mut stream,
        security,
        listener,
        Caller { principal, address },
    )
    .await?;
    Ok((stream, version))
}

fn tls_failure(error: io::Error) -> FrameError {
    match error.kind() {
        io::ErrorKind::InvalidData => FrameError::Tls(error),
        _ => FrameError::Io(error),
    }
}
