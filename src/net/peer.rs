//! Connections between brokers. They share the inter-broker listener with Kafka clients, and begin with a preamble that
//! would be a negative length in Kafka's protocol.
//!
//! ```text
//! preamble   F2 'R' 'M' 'P' | lowest and highest version, u16 each     from the side that connects, then from the other
//! frame      length u32 | message length u32 | CRC-32C of the message u32 | message (postcard) | record batches
//! ```
//! Big-endian. Batches have checksums of their own, and are sent as they are to consumers: by reference or spliced.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::frame_reader::{FrameError, FrameReader, RequestBudget};
use super::reply::{self, Reply, SentBytes};
use super::unsent::ConnectionUnsent;
use crate::base::versions::{NoCommonVersion, PEER_PROTOCOL, VersionRange};
use crate::config::Endpoint;
use crate::io::disk::{DiskFile, Extent};
use crate::io::ring::across_threads;
use crate::io::socket::Socket;

pub(crate) const MAGIC: [u8; 4] = *b"\xF2RMP";
/// Without it, TCP's backoff would keep a connection silent long after a network partition has healed.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the connection was closed")]
    Closed,
    #[error("the bytes are not Ringmain's inter-broker protocol ({0})")]
    Malformed(&'static str),
    #[error(transparent)]
    Version(#[from] NoCommonVersion),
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

/// Connects and negotiates the protocol version. The caller bounds the time.
pub(crate) async fn connect(endpoint: &Endpoint) -> Result<Rc<Socket>, PeerError> {
    let address = match endpoint.host.parse() {
        Ok(ip) => std::net::SocketAddr::new(ip, endpoint.port),
        Err(_) => {
            // A thread of its own: a slow name server must not hold up the executor's file operations.
            let (sender, resolved) = flume::bounded(1);
            let endpoint = endpoint.clone();
            std::thread::Builder::new()
                .name("resolver".to_owned())
                .spawn(move || drop(sender.send(endpoint.resolve())))?;
            across_threads(resolved.recv_async())
                .await
                .map_err(io::Error::other)??
        }
    };
    let socket = Socket::connect(address).await?;
    socket.detect_dead_peer(UNACKNOWLEDGED_MAX)?;
    write_preamble(&socket).await?;
    PEER_PROTOCOL.negotiate(read_preamble(&socket).await?)?;
    Ok(Rc::new(socket))
}

/// The other side of [`connect`]; returns the protocol version. Without a common one, both sides learn why.
pub(crate) async fn accept(socket: &Socket) -> Result<u16, PeerError> {
    let theirs = read_preamble(socket).await?;
    write_preamble(socket).await?;
    Ok(PEER_PROTOCOL.negotiate(theirs)?)
}

async fn write_preamble(socket: &Socket) -> io::Result<()> {
    socket
        .write_all_gathered(&[&MAGIC, &PEER_PROTOCOL.to_bytes()])
        .await
}

async fn read_preamble(socket: &Socket) -> Result<VersionRange, PeerError> {
    const PREAMBLE_BYTES: usize = 8;
    let mut bytes = BytesMut::new();
    while bytes.len() < PREAMBLE_BYTES {
        let missing = PREAMBLE_BYTES - bytes.len();
        if socket.read_into(&mut bytes, missing).await? == 0 {
            return Err(PeerError::Closed);
        }
    }
    if bytes.get_u32().to_be_bytes() != MAGIC {
        return Err(PeerError::Malformed("wrong preamble"));
    }
    Ok(VersionRange::from_bytes(bytes.get_u32().to_be_bytes()))
}

/// Reads one frame at a time, outside the clients' memory budget.
pub(crate) struct PeerReader(FrameReader);

impl PeerReader {
    pub fn new(socket: &Rc<Socket>, frame_bytes_max: usize) -> Self {
        Self(FrameReader::new(
            Rc::clone(socket),
            frame_bytes_max,
            RequestBudget::new(frame_bytes_max),
        ))
    }

    /// A message and the batches behind it.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<(T, Bytes), PeerError> {
        decode(self.0.next().await?.bytes.freeze())
    }
}

pub(crate) async fn send(socket: &Socket, message: &impl Serialize) -> Result<(), PeerError> {
    Ok(socket.write_all_gathered(&[&encode(message, 0)?]).await?)
}

pub(crate) async fn send_with_batches<F: DiskFile>(
    socket: &Rc<Socket>,
    message: &impl Serialize,
    mut pieces: Vec<Extent<F::Shared>>,
) -> Result<SentBytes, PeerError> {
    let head = encode(message, pieces.iter().map(Extent::len).sum())?;
    pieces.insert(0, Extent::Memory(head));
    // Not charged to the core: slow consumers must not slow replication.
    let charge = ConnectionUnsent::new(Rc::default()).charge();
    Ok(reply::send::<F>(socket, Reply { pieces }, &charge).await?)
}

fn encode(message: &impl Serialize, batch_bytes: u64) -> io::Result<Bytes> {
    let message = postcard::to_stdvec(message).map_err(io::Error::other)?;
    let length = i32::try_from(8 + message.len() as u64 + batch_bytes).map_err(io::Error::other)?;
    let mut frame = BytesMut::with_capacity(12 + message.len());
    frame.put_i32(length);
    frame.put_u32(message.len() as u32);
    frame.put_u32(crc32c::crc32c(&message));
    frame.put_slice(&message);
    Ok(frame.freeze())
}

fn decode<T: DeserializeOwned>(mut frame: Bytes) -> Result<(T, Bytes), PeerError> {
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
pub(crate) mod fuzzing;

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
