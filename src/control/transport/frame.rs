//! The bytes on a controller connection. Numbers are big-endian.
//!
//! ```text
//!   preamble, once in each direction:   "RMQUORUM" | lowest and highest protocol version: u16 each
//!   log-in, on a secured listener:      see `net::peer_login`
//!   greeting:                           a log-in message of kind `G` from the side that was dialed (postcard)
//!   frames, from the side that dialed:  length: u32 | CRC-32C of the body: u32 | body (postcard)
//!   or, from version 5:                 0: u32 | a frame with the dialer's greeting; then frames from the other side
//! ```

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::reverse;
use ringmain_base::versions::{NoCommonVersion, PEER_PROTOCOL, VersionRange};
use ringmain_engine::net::peer_login::PeerLoginError;

const MAGIC: [u8; 8] = *b"RMQUORUM";
const HEADER_BYTES: usize = 8;
/// The largest message is a metadata snapshot.
pub(super) const BODY_BYTES_MAX: usize = 256 << 20;

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    #[error(
        "it looks like a Kafka client; point it at a client listener, not at the controller listener"
    )]
    /// With the bytes that were read.
    KafkaClient([u8; 8]),
    #[error("it does not speak Ringmain's controller protocol")]
    OtherProtocol,
    #[error(transparent)]
    Version(#[from] NoCommonVersion),
    #[error("a message of {0} bytes exceeds the limit of {BODY_BYTES_MAX}")]
    TooLarge(usize),
    #[error("a message has a wrong checksum; check the network between the nodes")]
    Checksum,
    #[error("a message is malformed ({0})")]
    Malformed(#[from] postcard::Error),
    #[error(
        "TLS has failed ({0}); check the certificates and trust stores of both nodes, and that both use TLS"
    )]
    Tls(io::Error),
    #[error("{0}")]
    WrongNode(String),
    /// On either side of a connection to a broker that takes only reverse connections.
    #[error("the broker accepts no connections here, and has not connected to this node")]
    DialOnly,
    #[error(transparent)]
    Login(PeerLoginError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<PeerLoginError> for FrameError {
    fn from(error: PeerLoginError) -> Self {
        match error {
            PeerLoginError::Io(error) => Self::Io(error),
            PeerLoginError::Refused(reason) if reason == reverse::REFUSAL => Self::DialOnly,
            other => Self::Login(other),
        }
    }
}

pub(super) async fn write_preamble(stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    stream
        .write_all(&[&MAGIC[..], &PEER_PROTOCOL.to_bytes()].concat())
        .await?;
    stream.flush().await
}

/// Returns the connection's protocol version.
pub(super) async fn read_preamble(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<u16, FrameError> {
    match stream.read_u64().await?.to_be_bytes() {
        MAGIC => {}
        // A short length, then an API key and version.
        start @ [0, 0, high, low, 0, _, 0, _] if high > 0 || low >= 10 => {
            return Err(FrameError::KafkaClient(start));
        }
        _ => return Err(FrameError::OtherProtocol),
    }
    let theirs = VersionRange::from_bytes(stream.read_u32().await?.to_be_bytes());
    Ok(PEER_PROTOCOL.negotiate(theirs)?)
}

pub(super) fn encode(message: &impl Serialize) -> Result<Vec<u8>, FrameError> {
    let mut frame = postcard::to_io(message, vec![0; HEADER_BYTES])?;
    let (header, body) = frame.split_at_mut(HEADER_BYTES);
    if body.len() > BODY_BYTES_MAX {
        return Err(FrameError::TooLarge(body.len()));
    }
    header[..4].copy_from_slice(&(body.len() as u32).to_be_bytes());
    header[4..].copy_from_slice(&crc32c::crc32c(body).to_be_bytes());
    Ok(frame)
}

pub(super) async fn read_length(stream: &mut (impl AsyncRead + Unpin)) -> Result<u32, FrameError> {
    let length = stream.read_u32().await?;
    if length as usize > BODY_BYTES_MAX {
        return Err(FrameError::TooLarge(length as usize));
    }
    Ok(length)
}

/// Reads the rest of the frame. Memory grows with the bytes that arrive, not with the announced length.
pub(super) async fn read_message<M: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    length: u32,
) -> Result<M, FrameError> {
    let checksum = stream.read_u32().await?;
    let mut body = Vec::new();
    if stream.take(length.into()).read_to_end(&mut body).await? < length as usize {
        return Err(FrameError::Io(io::ErrorKind::UnexpectedEof.into()));
    }
    if crc32c::crc32c(&body) != checksum {
        return Err(FrameError::Checksum);
    }
    Ok(postcard::from_bytes(&body)?)
}
