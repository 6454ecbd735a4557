//! Connections between brokers. They share the inter-broker listener with Kafka clients, and begin with a preamble that
//! would be a negative length in Kafka's protocol.
//!
//! ```text
//! preamble   F2 'R' 'M' 'P' | lowest and highest version, u16 each     from the side that connects, then from the other
//! log-in     see `peer_login`
//! frame      length u32 | message length u32 | CRC-32C of the message u32 | message (postcard) | record batches
//! ```
//! Big-endian. Batches have checksums of their own, and are sent as they are to consumers: by reference or spliced.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::frame_reader::{FrameError, FrameReader, RequestBudget};
use super::peer_login::{self, LoginStream, PeerLoginError};
use super::reply::{self, Reply, SentBytes};
use super::tls::TlsSession;
use super::transport::Transport;
use ringmain_base::versions::{NoCommonVersion, PEER_PROTOCOL, VersionRange};
use ringmain_config::Endpoint;
use ringmain_io::disk::{DiskFile, Extent};
use ringmain_io::executor;
use ringmain_io::ring::across_threads;
use ringmain_io::socket::Socket;
use ringmain_io::workers::Lane;
use ringmain_security::node::NodeSecurity;

pub(crate) const MAGIC: [u8; 4] = *b"\xF2RMP";
/// Without this timeout, TCP's backoff would keep a connection silent long after a network partition has healed.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the connection was closed")]
    Closed,
    #[error("the bytes are not Ringmain's inter-broker protocol ({0})")]
    Malformed(&'static str),
    #[error(transparent)]
    Version(#[from] NoCommonVersion),
    #[error(transparent)]
    Login(#[from] PeerLoginError),
    #[error("refused: {0:?}")]
    Refused(String),
    #[error("no response in time")]
    TimedOut,
}

impl From<FrameError> for PeerError {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::Closed | FrameError::ClosedInFrame => Self::Closed,
            FrameError::Length { .. } => Self::Malformed("a frame is too large"),
            FrameError::NoMemory { .. } => Self::TimedOut,
            FrameError::Io(error) => Self::Io(error),
        }
    }
}

/// Resolves all addresses of the endpoint's host.
pub(crate) async fn look_up(endpoint: &Endpoint) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = endpoint.host.parse() {
        return Ok(vec![SocketAddr::new(ip, endpoint.port)]);
    }
    let endpoint = endpoint.clone();
    on_own_thread("resolver", move || endpoint.resolve_all()).await?
}

/// Connects to one address of `endpoint`, negotiates the protocol version and logs in. Also returns the version. The
/// caller must apply a timeout.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    address: SocketAddr,
    node: &NodeSecurity,
) -> Result<(Transport, u16), PeerError> {
    let socket = Rc::new(Socket::connect(address).await?);
    socket.detect_dead_peer(UNACKNOWLEDGED_MAX)?;
    let security = node.inter_broker();
    let loaded = security.current();
    let tls = match &loaded.peer_tls {
        Some(tls) => {
            let connection = tls.connect(&endpoint.host).map_err(PeerLoginError::from)?;
            let session =
                TlsSession::handshake(&socket, connection.into(), Lane::PeerHandshake).await?;
            node.authorize_dialed(security, session.connection(), address.ip())
                .map_err(PeerLoginError::Refused)?;
            Some(session)
        }
        None => None,
    };
    let mut transport = Transport::new(socket, tls);
    write_preamble(&transport).await?;
    let version = PEER_PROTOCOL.negotiate(read_preamble(&transport).await?)?;
    let sasl = match loaded.peer_sasl.clone() {
        Some(client) => {
            let host = endpoint.host.clone();
            Some(on_own_thread("login", move || peer_login::start(&client, &host)).await??)
        }
        None => None,
    };
    peer_login::log_in(&mut transport, security.protocol(), sasl).await?;
    Ok((transport, version))
}

/// A slow name server, token issuer or KDC must not hold up the executor's file operations.
async fn on_own_thread<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = flume::bounded(1);
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || drop(sender.send(work())))?;
    across_threads(result.recv_async())
        .await
        .map_err(io::Error::other)
}

/// The accepting side of [`connect`], up to the login. Returns the protocol version. If there is no common version,
/// both sides get the reason.
pub async fn accept(transport: &Transport) -> Result<u16, PeerError> {
    let theirs = read_preamble(transport).await?;
    write_preamble(transport).await?;
    Ok(PEER_PROTOCOL.negotiate(theirs)?)
}

async fn write_preamble(transport: &Transport) -> io::Result<()> {
    transport
        .write_all_gathered(&[&MAGIC, &PEER_PROTOCOL.to_bytes()])
        .await
}

async fn read_preamble(transport: &Transport) -> Result<VersionRange, PeerError> {
    const PREAMBLE_BYTES: usize = 8;
    let mut bytes = match transport.read_exact(PREAMBLE_BYTES).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Err(PeerError::Closed);
        }
        read => read?,
    };
    if bytes.get_u32().to_be_bytes() != MAGIC {
        return Err(PeerError::Malformed("wrong preamble"));
    }
    Ok(VersionRange::from_bytes(bytes.get_u32().to_be_bytes()))
}

impl LoginStream for Transport {
    async fn receive(&mut self, len: usize) -> io::Result<BytesMut> {
        self.read_exact(len).await
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all_gathered(&[bytes]).await
    }

    async fn sleep(duration: Duration) {
        executor::sleep(duration).await;
    }

    async fn unblock<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        Ok(ringmain_io::workers::run(Lane::PeerHandshake, work).await)
    }
}

/// Reads one frame at a time, outside the clients' memory budget.
pub(crate) struct PeerReader(FrameReader);

impl PeerReader {
    pub fn new(transport: &Transport, frame_bytes_max: usize) -> Self {
        Self(FrameReader::over(
            transport.clone(),
            frame_bytes_max,
            RequestBudget::new(frame_bytes_max),
        ))
    }

    /// Reads the next message and the batches that follow it.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<(T, Bytes), PeerError> {
        decode(self.0.next().await?.bytes.freeze())
    }
}

pub async fn send(transport: &Transport, message: &impl Serialize) -> Result<(), PeerError> {
    Ok(transport
        .write_all_gathered(&[&encode(message, 0)?])
        .await?)
}

pub(crate) async fn send_with_batches<F: DiskFile>(
    transport: &Transport,
    message: &impl Serialize,
    mut pieces: Vec<Extent<F::Shared>>,
) -> Result<SentBytes, PeerError> {
    let head = encode(message, pieces.iter().map(Extent::len).sum())?;
    pieces.insert(0, Extent::Memory(head));
    Ok(reply::send_to_peer::<F>(transport, Reply::new(pieces)).await?)
}

pub fn encode(message: &impl Serialize, batch_bytes: u64) -> io::Result<Bytes> {
    let message = postcard::to_stdvec(message).map_err(io::Error::other)?;
    let length = i32::try_from(8 + message.len() as u64 + batch_bytes).map_err(io::Error::other)?;
    let mut frame = BytesMut::with_capacity(12 + message.len());
    frame.put_i32(length);
    frame.put_u32(message.len() as u32);
    frame.put_u32(crc32c::crc32c(&message));
    frame.put_slice(&message);
    Ok(frame.freeze())
}

/// `frame` excludes the length prefix.
pub fn decode<T: DeserializeOwned>(mut frame: Bytes) -> Result<(T, Bytes), PeerError> {
    let short = || PeerError::Malformed("a frame is too short");
    let length = frame.try_get_u32().map_err(|_| short())? as usize;
    let crc = frame.try_get_u32().map_err(|_| short())?;
    let message = frame.get(..length).ok_or_else(short)?;
    if crc32c::crc32c(message) != crc {
        return Err(PeerError::Malformed("wrong checksum"));
    }
    let message =
        postcard::from_bytes(message).map_err(|_| PeerError::Malformed("unknown message"))?;
    Ok((message, frame.slice(length..)))
}

#[cfg(fuzzing)]
pub mod fuzzing;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_round_trips_and_any_damage_to_its_message_is_an_error() {
        let message = (7_u32, "seven".to_owned());
        let head = encode(&message, 3).unwrap();
        assert_eq!(head[..8], [0, 0, 0, 18, 0, 0, 0, 7]);
        let frame = [&head[4..], b"abc"].concat();
        let decode = |bytes: &[u8]| decode::<(u32, String)>(Bytes::copy_from_slice(bytes));
        assert_eq!(
            decode(&frame).unwrap(),
            (message, Bytes::from_static(b"abc"))
        );
        for at in 0..head.len() - 4 {
            let mut damaged = frame.clone();
            damaged[at] ^= 1;
            assert!(decode(&damaged).is_err(), "bit flipped at {at}");
            assert!(decode(&frame[..at]).is_err(), "cut at {at}");
        }
    }
}
