//! Produce requests that are encoded once and sent many times, and the parsing of their responses.

use std::io::{self, IoSlice, Write};
use std::ops::Range;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;

use ringmain_client::error::is_retriable;
use ringmain_client::produce_response::{ProducedPartition, parse_produce_response};
use ringmain_client::{ClientError, ConnectOptions};
use ringmain_protocol::frame::patch_length;
use ringmain_protocol::wire::{Reader, WireError, Writer};

/// The versions of Produce that identify topics by name.
pub(crate) const PRODUCE_VERSIONS: (i16, i16) = (3, 12);

/// The client id, unless `--command-config` sets `client.id`.
const CLIENT_ID: &str = "ringmain-bench";

/// The timeout for connecting and for setup requests. For a topic with thousands of partitions, a busy broker takes
/// longer than the client's default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn connect_options() -> ConnectOptions {
    ConnectOptions {
        timeout: CONNECT_TIMEOUT,
        client_id: CLIENT_ID.to_owned(),
    }
}

/// The correlation id's position: after the length, API key and version.
const CORRELATION_ID: Range<usize> = 8..12;

/// A request's fields other than its batches.
#[derive(Debug, Clone)]
pub struct ProduceShape<'a> {
    pub version: i16,
    pub acks: i16,
    pub timeout_ms: i32,
    pub topic: &'a str,
    pub client_id: &'a str,
}

/// One request: small owned pieces, interleaved with the shared batches.
///
/// ```text
/// frame  | header, topic, partition 3, length | batch | partition 4, length | batch | tags |
/// own    | 0 .............................. a |       | a ............... b |       | b  c |
/// ```
#[derive(Debug)]
pub struct ProduceRequest {
    own: Vec<u8>,
    /// The end of each owned piece; a batch follows each but the last.
    ends: Vec<usize>,
    batches: Vec<Bytes>,
    total_bytes: usize,
}

impl ProduceRequest {
    /// Encodes everything but the batches. `batch_of` returns each partition's batch.
    pub fn new(
        shape: &ProduceShape<'_>,
        partitions: &[i32],
        batch_of: impl Fn(i32) -> Bytes,
    ) -> Self {
        let batches: Vec<Bytes> = partitions.iter().copied().map(batch_of).collect();
        let flexible = shape.version >= 9;
        let mut own = BytesMut::new();
        let mut ends = Vec::with_capacity(partitions.len() + 1);
        own.put_i32(0);
        put_header(
            &mut own,
            ApiKey::Produce,
            shape.version,
            flexible,
            shape.client_id,
        );
        own.put_nullable_string(None, flexible); // transactional id
        own.put_i16(shape.acks);
        own.put_i32(shape.timeout_ms);
        own.put_count(1, flexible);
        own.put_string(shape.topic, flexible);
        own.put_count(partitions.len(), flexible);
        for (position, (partition, batch)) in partitions.iter().zip(&batches).enumerate() {
            if position > 0 {
                own.put_no_tags(flexible);
            }
            own.put_i32(*partition);
            own.put_count(batch.len(), flexible); // a byte string's length has the same form
            ends.push(own.len());
        }
        own.put_no_tags(flexible); // of the last partition
        own.put_no_tags(flexible); // of the topic
        own.put_no_tags(flexible); // of the request
        ends.push(own.len());
        let batch_bytes = batches.iter().map(Bytes::len).sum();
        patch_length(&mut own, batch_bytes);
        Self {
            total_bytes: own.len() + batch_bytes,
            own: own.to_vec(),
            ends,
            batches,
        }
    }

    pub fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    pub(crate) fn set_correlation_id(&mut self, id: i32) {
        self.own[CORRELATION_ID].copy_from_slice(&id.to_be_bytes());
    }

    /// Writes from byte `sent` on, in one system call if the socket accepts it all. Returns the new `sent`.
    pub(crate) fn write_from(&self, sent: usize, out: &mut impl Write) -> io::Result<usize> {
        const PIECES_MAX: usize = 256;
        let mut slices = [IoSlice::new(&[]); PIECES_MAX];
        let mut count = 0;
        let mut skip = sent;
        let mut start = 0;
        for (position, end) in self.ends.iter().enumerate() {
            let batch = self.batches.get(position).map_or(&[][..], |it| it);
            for piece in [&self.own[start..*end], batch] {
                if skip >= piece.len() {
                    skip -= piece.len();
                } else if count < PIECES_MAX {
                    slices[count] = IoSlice::new(&piece[skip..]);
                    skip = 0;
                    count += 1;
                }
            }
            start = *end;
        }
        match out.write_vectored(&slices[..count])? {
            0 => Err(io::ErrorKind::WriteZero.into()),
            written => Ok(sent + written),
        }
    }
}

/// Request header version 1, or 2 where `flexible`; the correlation id is 0.
pub(crate) fn put_header(
    buffer: &mut BytesMut,
    api: ApiKey,
    version: i16,
    flexible: bool,
    client_id: &str,
) {
    buffer.put_i16(api as i16);
    buffer.put_i16(version);
    buffer.put_i32(0);
    buffer.put_string(client_id, false);
    buffer.put_no_tags(flexible);
}

/// A parsed Produce response.
#[derive(Debug, PartialEq, Eq)]
pub struct ProduceReply {
    pub correlation_id: i32,
    /// The first error that is not retriable.
    pub refusal: Option<String>,
    /// Each partition's base offset or error.
    pub partitions: Vec<ProducedPartition>,
    pub throttle_ms: i32,
}

/// Reads a response of versions 3 to 12.
pub(crate) fn read_produce_response(frame: &[u8], version: i16) -> Result<ProduceReply, WireError> {
    let mut reader = Reader::new(frame);
    let correlation_id = reader.read_i32()?;
    reader.skip_tagged_fields(version >= 9)?;
    let (partitions, throttle_ms) =
        parse_produce_response(reader.take(reader.remaining())?, version)?;
    let is_fatal = |code| code != 0 && !is_retriable(code);
    let refused = partitions.iter().find(|it| is_fatal(it.error_code));
    let refusal = refused.map(|refused| batch_error(refused).to_string());
    Ok(ProduceReply {
        correlation_id,
        refusal,
        partitions,
        throttle_ms,
    })
}

/// Converts a partition's error code into an error.
pub(super) fn batch_error(refused: &ProducedPartition) -> ClientError {
    let what = format!(
        "the broker refused a batch for partition {}",
        refused.partition
    );
    ClientError::refused(what, refused.error_code, refused.message.as_deref())
}
