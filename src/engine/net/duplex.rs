//! Accepts and dials tokio connections, with a listener's TLS if it has any. Shards use `transport` instead.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::peer_login::{LoginStream, PeerLoginError};
use ringmain_base::limits::WORKER_THREADS_PER_LANE_MAX;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::node::NodeSecurity;
use ringmain_security::tls::server_name;
use ringmain_security::{ANONYMOUS, audit};

/// A connection with or without TLS. Writes must be flushed.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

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

    async fn unblock<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        unblock(work).await
    }
}

/// Runs a login step that reads files. Unauthenticated peers can trigger these steps, so they may use only a few of
/// tokio's blocking threads.
pub async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    static THREADS: Semaphore = Semaphore::const_new(WORKER_THREADS_PER_LANE_MAX);
    let permit = THREADS.acquire().await.map_err(io::Error::other)?;
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    Ok(task.await?)
}

/// Also returns the principal of the peer's certificate. A TLS failure has the kind `InvalidData`, and goes to the
/// audit log under `via`. The caller must apply a timeout.
pub async fn accept(
    socket: TcpStream,
    address: IpAddr,
    listener: &ListenerSecurity,
    via: &str,
) -> io::Result<(Box<dyn Duplex>, String)> {
    let Some(tls) = listener.current().tls.clone() else {
        return Ok((Box::new(BufReader::new(socket)), ANONYMOUS.to_owned()));
    };
    let error = match TlsAcceptor::from(tls.config()).accept(socket).await {
        Ok(stream) => match listener.principal_of(&tls, stream.get_ref().1) {
            Ok(principal) => return Ok((Box::new(stream), principal)),
            Err(reason) => io::Error::new(io::ErrorKind::InvalidData, reason),
        },
        Err(error) => error,
    };
    if error.kind() == io::ErrorKind::InvalidData {
        audit::login_failed(address, via, "TLS", None, &error.to_string());
    }
    Err(error)
}

/// `socket` must be connected to `listener` of the node at `host`. A TLS failure has the kind `InvalidData`. The caller
/// must apply a timeout.
pub async fn dial(
    socket: TcpStream,
    host: &str,
    node: &NodeSecurity,
    listener: &ListenerSecurity,
) -> Result<Box<dyn Duplex>, PeerLoginError> {
    let Some(tls) = listener.current().peer_tls.clone() else {
        return Ok(Box::new(socket));
    };
    let (name, address) = (server_name(host)?, socket.peer_addr()?.ip().to_canonical());
    let stream = TlsConnector::from(tls.config())
        .connect(name, socket)
        .await?;
    node.authorize_dialed(listener, stream.get_ref().1, address)
        .map_err(PeerLoginError::Refused)?;
    Ok(Box::new(stream))
}
