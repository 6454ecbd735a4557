//! Streaming decoders that accept the framings Kafka accepts, and report whether every client can read them.
//!
//! Kafka stores whatever Java's decoders accept, including concatenated streams and trailing padding. Other clients
//! fail on those or stop after the first stream.

use std::io::{self, BufRead, Read};

use flate2::bufread::GzDecoder;
use zstd::zstd_safe;

use super::{XERIAL_MAGIC, XERIAL_VERSIONS};
use crate::batch::Compression;

/// Snappy's maximum expansion ratio: three bytes encode a copy of 64.
const SNAPPY_EXPANSION_MAX: usize = 22;

/// librdkafka triples its buffer for a Zstandard frame that does not declare its size, and gives up past 100 MB.
const ZSTD_UNDECLARED_BYTES_MAX: u64 = 33_000_000;

/// How a stream that decoded without an error was framed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// One complete stream and nothing else.
    Portable,
    /// Valid for Kafka, but not for every client: compress the records again before storing them.
    Irregular,
    /// An LZ4 frame without its end mark. Produce refuses it, but stored batches may have it.
    Unterminated,
}

/// The decompressed records of a batch.
pub(crate) struct Decoder<'a> {
    packed: &'a [u8],
    codec: Codec<'a>,
    framing: Framing,
    decoded_bytes: u64,
}

enum Codec<'a> {
    None(&'a [u8]),
    Gzip(Box<GzDecoder<GzipInput<'a>>>),
    Snappy(SnappyBlocks<'a>),
    Lz4(lz4::Decoder<&'a [u8]>),
    Zstd(zstd::stream::read::Decoder<'static, &'a [u8]>),
}

impl<'a> Decoder<'a> {
    /// A gzip decoder fails once `is_overdue`, because no size limit bounds its cost.
    pub fn new(
        compression: Compression,
        packed: &'a [u8],
        is_overdue: &'a dyn Fn() -> bool,
    ) -> io::Result<Self> {
        let mut framing = Framing::Portable;
        let codec = match compression {
            Compression::None => Codec::None(packed),
            Compression::Gzip => Codec::Gzip(Box::new(GzDecoder::new(GzipInput {
                rest: packed,
                is_overdue,
            }))),
            Compression::Snappy => Codec::Snappy(SnappyBlocks::new(packed, &mut framing)),
            Compression::Lz4 => {
                let frame;
                (frame, framing) = first_lz4_frame(packed)?;
                Codec::Lz4(lz4::Decoder::new(frame)?)
            }
            Compression::Zstd => Codec::Zstd(zstd::stream::read::Decoder::with_buffer(packed)?),
        };
        Ok(Self {
            packed,
            codec,
            framing,
            decoded_bytes: 0,
        })
    }

    pub(crate) fn decoded_bytes(&self) -> u64 {
        self.decoded_bytes
    }

    /// Meaningful once the stream has been read to its end.
    pub(crate) fn framing(&self) -> Framing {
        match self.codec {
            Codec::Zstd(_) if !is_portable_zstd(self.packed, self.decoded_bytes) => {
                Framing::Irregular
            }
            _ => self.framing,
        }
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if out.is_empty() {
            return Ok(0);
        }
        let count = match &mut self.codec {
            Codec::None(plain) => plain.read(out),
            Codec::Gzip(member) => read_gzip(member, out, &mut self.framing),
            Codec::Snappy(blocks) => blocks.read(out, &mut self.framing),
            Codec::Lz4(frame) => frame.read(out),
            Codec::Zstd(frames) => frames.read(out),
        }?;
        self.decoded_bytes += count as u64;
        Ok(count)
    }
}

fn invalid(text: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Supplies the compressed bytes in pieces, and checks the deadline between them.
#[derive(Clone, Copy)]
struct GzipInput<'a> {
    rest: &'a [u8],
    is_overdue: &'a dyn Fn() -> bool,
}

impl Read for GzipInput<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.rest.read(out)
    }
}

impl BufRead for GzipInput<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        const PIECE_BYTES: usize = 4 << 10;
        match (self.is_overdue)() {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => Ok(&self.rest[..self.rest.len().min(PIECE_BYTES)]),
        }
    }

    fn consume(&mut self, bytes: usize) {
        self.rest.consume(bytes);
    }
}

/// Continues with the next gzip member if there is one. Other trailing bytes are ignored.
fn read_gzip(
    member: &mut GzDecoder<GzipInput<'_>>,
    out: &mut [u8],
    framing: &mut Framing,
) -> io::Result<usize> {
    loop {
        let count = member.read(out)?;
        let input = *member.get_ref();
        if count > 0 || input.rest.is_empty() {
            return Ok(count);
        }
        *framing = Framing::Irregular;
        let next = GzDecoder::new(input);
        if next.header().is_none() {
            return Ok(0);
        }
        *member = next;
    }
}

fn is_portable_zstd(packed: &[u8], decoded_bytes: u64) -> bool {
    let declares_size = matches!(zstd_safe::get_frame_content_size(packed), Ok(Some(_)));
    packed.starts_with(&zstd_safe::MAGICNUMBER.to_le_bytes())
        && zstd_safe::find_frame_compressed_size(packed) == Ok(packed.len())
        && (declares_size || decoded_bytes <= ZSTD_UNDECLARED_BYTES_MAX)
}

/// The part of `packed` that Java's clients read: one standard frame with independent blocks, up to the first
/// block of length 0.
///
/// ```text
/// magic 4 | flags 1 | block size 1 | [content size 8] | header checksum 1
/// | (length 4 | block | [checksum 4])* | end mark 4 | [content checksum 4]
/// ```
fn first_lz4_frame(packed: &[u8]) -> io::Result<(&[u8], Framing)> {
    const DICTIONARY: u8 = 1;
    const CONTENT_CHECKSUM: u8 = 1 << 2;
    const CONTENT_SIZE: u8 = 1 << 3;
    const BLOCK_CHECKSUMS: u8 = 1 << 4;
    const INDEPENDENT_BLOCKS: u8 = 1 << 5;
    const UNCOMPRESSED: u32 = 1 << 31;
    let flags = match *packed {
        [0x04, 0x22, 0x4d, 0x18, flags, ..]
            if flags & (INDEPENDENT_BLOCKS | DICTIONARY) == INDEPENDENT_BLOCKS =>
        {
            flags
        }
        _ => {
            return Err(invalid(
                "LZ4 must be in frames with independent blocks and no dictionary",
            ));
        }
    };
    let optional = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    let mut at = 7 + optional(CONTENT_SIZE, 8);
    while let Some(length) = packed.get(at..).and_then(<[u8]>::first_chunk) {
        let length = u32::from_le_bytes(*length);
        let end = at + 4 + optional(CONTENT_CHECKSUM, 4);
        match length {
            0 | UNCOMPRESSED if end > packed.len() => break,
            0 if end == packed.len() => return Ok((packed, Framing::Portable)),
            0 => return Ok((&packed[..end], Framing::Irregular)),
            UNCOMPRESSED => return Ok((&packed[..at], Framing::Irregular)),
            _ => at += 4 + (length & !UNCOMPRESSED) as usize + optional(BLOCK_CHECKSUMS, 4),
        }
    }
    Ok((packed, Framing::Unterminated))
}

/// Snappy blocks, framed or bare, one in memory at a time.
struct SnappyBlocks<'a> {
    rest: &'a [u8],
    framed: bool,
    block: io::Cursor<Vec<u8>>,
}

/// The version fields of a xerial header, and what follows them.
fn split_xerial_header(bytes: &[u8]) -> Option<(&[u8; 8], &[u8])> {
    bytes.strip_prefix(&XERIAL_MAGIC)?.split_first_chunk()
}

impl<'a> SnappyBlocks<'a> {
    fn new(bytes: &'a [u8], framing: &mut Framing) -> Self {
        let header = split_xerial_header(bytes);
        if header.is_some_and(|(versions, _)| *versions != XERIAL_VERSIONS) {
            *framing = Framing::Irregular;
        }
        Self {
            rest: header.map_or(bytes, |(_, rest)| rest),
            framed: header.is_some(),
            block: io::Cursor::default(),
        }
    }

    /// The next compressed block, or none at the end.
    fn next_block(&mut self, framing: &mut Framing) -> io::Result<Option<&'a [u8]>> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        if !self.framed {
            return Ok(Some(std::mem::take(&mut self.rest)));
        }
        while let Some((_, rest)) = split_xerial_header(self.rest) {
            *framing = Framing::Irregular;
            self.rest = rest;
        }
        let Some((length, rest)) = self.rest.split_first_chunk() else {
            *framing = Framing::Irregular;
            return Ok(None);
        };
        let block = rest.split_at_checked(u32::from_be_bytes(*length) as usize);
        let (block, rest) = block.ok_or_else(|| invalid("a snappy block is cut off"))?;
        self.rest = rest;
        Ok(Some(block))
    }

    fn read(&mut self, out: &mut [u8], framing: &mut Framing) -> io::Result<usize> {
        loop {
            let count = self.block.read(out)?;
            if count > 0 {
                return Ok(count);
            }
            let Some(block) = self.next_block(framing)? else {
                return Ok(0);
            };
            let len = snap::raw::decompress_len(block).map_err(io::Error::other)?;
            // The length is untrusted, and must not determine the allocation.
            if len > block.len().saturating_mul(SNAPPY_EXPANSION_MAX) {
                return Err(invalid("a snappy block claims more than it can hold"));
            }
            if len == 0 {
                *framing = Framing::Irregular;
            }
            let block = snap::raw::Decoder::new().decompress_vec(block);
            self.block = io::Cursor::new(block.map_err(io::Error::other)?);
        }
    }
}
