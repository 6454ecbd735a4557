//! A response on its way out: small pieces from memory, large ones by reference, spliced from their
//! file where the kernel can do it.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::transport::Transport;
use super::unsent::ReplyCharge;
use crate::base::limits::{
    COPIED_PIECE_BYTES_MAX, FILE_READ_BYTES, FILE_READ_BYTES_SPARING, SPLICED_BYTES_MIN,
};
use crate::io::disk::{DiskFile, Extent};
use crate::io::pace;
use crate::io::splice::{SpliceSource, Splicer};

#[allow(deprecated)]
pub use super::compat::send;

/// The bytes of one response frame, its length prefix included, in order. `S` is a file that can
/// cross cores ([`DiskFile::Shared`]).
#[derive(Debug)]
pub struct Reply<S> {
    pub pieces: Vec<Extent<S>>,
}

impl<S> Reply<S> {
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Self {
        Self {
            pieces: vec![Extent::Memory(bytes.into())],
        }
    }

    /// Bytes of the whole.
    pub fn len(&self) -> u64 {
        self.pieces.iter().map(Extent::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.iter().all(Extent::is_empty)
    }

    /// Bytes that this reply keeps in memory until it is sent.
    pub fn memory_bytes(&self) -> usize {
        let in_memory = |piece: &Extent<S>| match piece {
            Extent::Memory(bytes) => bytes.len(),
            Extent::File { .. } => 0,
        };
        self.pieces.iter().map(in_memory).sum()
    }
}

/// What was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SentBytes {
    pub all: u64,
    /// Of all, what was spliced from files, and what was read from them.
    pub spliced: u64,
    pub read: u64,
}

/// Sends a reply. `charge` is told what is read from files for it. After an error the stream is in the middle of a
/// frame: the caller closes it. What has to be encrypted cannot be spliced, and is read from its file.
pub(crate) async fn send_over<F: DiskFile>(
    transport: &Transport,
    reply: Reply<F::Shared>,
    charge: &ReplyCharge,
) -> io::Result<SentBytes> {
    let splice_target = transport.splice_target();
    let mut gathered = Gathered::default();
    let mut sent_bytes = SentBytes::default();
    let mut splicer = Splicer::default();
    for piece in &reply.pieces {
        if let Extent::File { position, len, .. } = piece
            && splice_target.is_some()
            && let Some(source) = spliced_from::<F>(piece)
        {
            splicer.plan(&source, *position, *len);
        }
    }
    for piece in reply.pieces {
        sent_bytes.all += piece.len();
        let is_spliced = spliced_from::<F>(&piece).is_some();
        match piece {
            Extent::Memory(bytes) => gathered.push(transport, bytes).await?,
            Extent::File {
                file,
                position,
                len,
            } => {
                gathered.flush(transport).await?;
                let sent = match splice_target {
                    Some(socket) if is_spliced => splicer.send(socket, len).await?,
                    _ => 0,
                };
                sent_bytes.spliced += sent;
                sent_bytes.read += len - sent;
                if sent < len {
                    let file = F::from_shared(&file)?;
                    let rest = position + sent..position + len;
                    send_file::<F>(transport, &file, rest, charge).await?;
                }
            }
        }
    }
    gathered.flush(transport).await?;
    Ok(sent_bytes)
}

/// What a piece is spliced from; nothing where it is sent in another way.
fn spliced_from<F: DiskFile>(piece: &Extent<F::Shared>) -> Option<SpliceSource> {
    match piece {
        Extent::File { file, len, .. } if *len >= SPLICED_BYTES_MIN => F::splice_source(file),
        Extent::File { .. } | Extent::Memory(_) => None,
    }
}

/// Streams a part of a file with direct reads, one buffer ahead of the socket. Where replies have too much memory
/// already, it takes little: thousands of slow readers may do this at a time.
async fn send_file<F: DiskFile>(
    transport: &Transport,
    file: &F,
    part: Range<u64>,
    charge: &ReplyCharge,
) -> io::Result<()> {
    let chunk_bytes = match charge.is_core_over() {
        false => FILE_READ_BYTES,
        true => FILE_READ_BYTES_SPARING,
    };
    charge.settle((part.end - part.start).min(2 * chunk_bytes as u64) as usize);
    let mut position = part.start;
    let mut next = Some(read_chunk(file, position..part.end, chunk_bytes).await?);
    while let Some(chunk) = next.take() {
        position += chunk.len() as u64;
        if position < part.end {
            let pieces = [&chunk[..]];
            let write = transport.write_all_gathered(&pieces);
            let read_ahead = read_chunk(file, position..part.end, chunk_bytes);
            let (read, sent) = futures_lite::future::zip(read_ahead, write).await;
            sent?;
            next = Some(read?);
        } else {
            transport.write_all_gathered(&[&chunk]).await?;
        }
    }
    charge.settle(0);
    Ok(())
}

async fn read_chunk<F: DiskFile>(
    file: &F,
    part: Range<u64>,
    bytes_max: usize,
) -> io::Result<F::Bytes> {
    let len = (part.end - part.start).min(bytes_max as u64);
    pace::before_read(len as usize).await;
    let chunk = file.read_at(part.start, len as usize).await?;
    if chunk.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "a segment file ends before the position that its partition made visible",
        ));
    }
    Ok(chunk)
}

/// Memory pieces that wait to be sent together. Small ones are copied into one buffer, which costs
/// less than a slice of a gathered write each.
#[derive(Default)]
struct Gathered {
    pieces: Vec<Bytes>,
    small: bytes::BytesMut,
    bytes: usize,
}

impl Gathered {
    const BYTES_MAX: usize = 1 << 20;
    const PIECES_MAX: usize = 32;

    async fn push(&mut self, transport: &Transport, bytes: Bytes) -> io::Result<()> {
        self.bytes += bytes.len();
        if bytes.len() <= COPIED_PIECE_BYTES_MAX {
            self.small.extend_from_slice(&bytes);
        } else {
            self.seal_small();
            self.pieces.push(bytes);
        }
        if self.bytes >= Self::BYTES_MAX || self.pieces.len() >= Self::PIECES_MAX {
            self.flush(transport).await?;
        }
        Ok(())
    }

    fn seal_small(&mut self) {
        if !self.small.is_empty() {
            self.pieces.push(self.small.split().freeze());
        }
    }

    async fn flush(&mut self, transport: &Transport) -> io::Result<()> {
        self.seal_small();
        if !self.pieces.is_empty() {
            let slices: Vec<&[u8]> = self.pieces.iter().map(|piece| &piece[..]).collect();
            transport.write_all_gathered(&slices).await?;
            self.pieces.clear();
            self.bytes = 0;
        }
        Ok(())
    }
}
