//! Sends responses. Long file ranges are spliced where the kernel supports it. Memory, including file ranges that are
//! read ahead into memory, is sent with vectored writes. The batches in file ranges are [verified](checks) first.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::ops::Deref;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};

use super::transport::Transport;
use super::unsent::{ConnectionUnsent, ReplyCharge};
pub use checks::RangeCheck;
use checks::{Checks, FileRange};
use file_read::ReadBytes;
pub(super) use prefetch::Prefetch;
use read_ahead::ReadAhead;
use ringmain_base::limits::{
    COPIED_PEER_PIECE_BYTES_MAX, COPIED_PIECE_BYTES_MAX, SEND_QUEUE_BYTES_MIN, SPLICED_BYTES_MIN,
    SPLICED_SCATTERED_BYTES_MIN,
};
use ringmain_io::disk::{DiskFile, Extent};
use ringmain_io::splice::{self, SpliceSource, Splicer};

mod checks;
mod file_read;
mod prefetch;
mod read_ahead;
#[cfg(test)]
pub(crate) mod tests;

/// A response with at most this many small in-memory pieces is sent directly, without an allocation.
const FEW_PIECES: usize = 8;

/// The bytes of one response frame, its length prefix included, in order. `S` is a file that can
/// cross cores ([`DiskFile::Shared`]).
#[derive(Debug)]
pub struct Reply<S> {
    pub pieces: Vec<Extent<S>>,
    /// The checks for all file ranges among the pieces, in order. Empty for a follower, which verifies what it receives.
    pub checks: Vec<Box<dyn RangeCheck>>,
    /// The file ranges that the connection's next response is likely to have.
    pub next: Vec<Extent<S>>,
}

impl<S> Reply<S> {
    pub fn new(pieces: Vec<Extent<S>>) -> Self {
        Self {
            pieces,
            checks: Vec::new(),
            next: Vec::new(),
        }
    }

    pub(crate) fn from_bytes(bytes: impl Into<Bytes>) -> Self {
        Self::new(vec![Extent::Memory(bytes.into())])
    }

    /// The total size in bytes.
    pub fn len(&self) -> u64 {
        self.pieces.iter().map(Extent::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.iter().all(Extent::is_empty)
    }

    pub(crate) fn has_file_ranges(&self) -> bool {
        self.pieces.iter().any(|it| it.file_bytes() > 0)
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

/// Byte counts of a sent response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SentBytes {
    pub all: u64,
    /// The parts of `all` that were spliced from files and read from files.
    pub spliced: u64,
    pub read: u64,
    /// The part of `read` that was prefetched during an earlier response.
    pub prefetched: u64,
}

/// Sends a reply, and charges the buffers of its file reads to `charge`. After an error the stream is in the middle of
/// a frame, so the caller must close it. With TLS, file ranges cannot be spliced and are read instead.
/// With `prefetch`, also starts the reads for the next response.
pub(crate) async fn send_to_client<F: DiskFile>(
    transport: &Transport,
    mut reply: Reply<F::Shared>,
    charge: &ReplyCharge,
    prefetch: Option<&Prefetch<F>>,
) -> io::Result<SentBytes> {
    if reply.len() > SEND_QUEUE_BYTES_MIN as u64 {
        transport.limit_send_queue(charge.send_queue_bytes());
    }
    prefetch.inspect(|it| it.expect(std::mem::take(&mut reply.next)));
    let mut sent = send_pieces(transport, reply, charge, prefetch, false).await?;
    if let Some(prefetch) = prefetch.filter(|_| sent.read + sent.spliced > 0) {
        let bytes_max;
        (sent.prefetched, bytes_max) = prefetch.end_response(sent.read);
        // For splices, the kernel reads ahead.
        charge.allow_prefetch(if sent.spliced == 0 { bytes_max } else { 0 });
    }
    Ok(sent)
}

/// Like [`send_to_client`], for a response to a follower.
pub(super) async fn send_to_peer<F: DiskFile>(
    transport: &Transport,
    reply: Reply<F::Shared>,
) -> io::Result<SentBytes> {
    // Not charged to the core: slow consumers must not slow replication.
    let charge = ConnectionUnsent::new(Rc::default()).charge();
    send_pieces::<F>(transport, reply, &charge, None, true).await
}

async fn send_pieces<F: DiskFile>(
    transport: &Transport,
    Reply { pieces, checks, .. }: Reply<F::Shared>,
    charge: &ReplyCharge,
    prefetch: Option<&Prefetch<F>>,
    is_follower: bool,
) -> io::Result<SentBytes> {
    let copied_bytes_max = match is_follower {
        true => COPIED_PEER_PIECE_BYTES_MAX,
        false => COPIED_PIECE_BYTES_MAX,
    };
    let mut sent_bytes = SentBytes {
        all: pieces.iter().map(Extent::len).sum(),
        read: pieces.iter().map(Extent::file_bytes).sum(),
        ..SentBytes::default()
    };
    if sent_bytes.read == 0
        && pieces.len() <= FEW_PIECES
        && sent_bytes.all <= SEND_QUEUE_BYTES_MIN as u64
    {
        let mut slices: [&[u8]; FEW_PIECES] = Default::default();
        for (slice, piece) in slices.iter_mut().zip(&pieces) {
            if let Extent::Memory(bytes) = piece {
                *slice = bytes;
            }
        }
        transport
            .write_all_gathered(&slices[..pieces.len()])
            .await?;
        return Ok(sent_bytes);
    }
    let socket = transport.splice_target().filter(|_| sent_bytes.read > 0);
    let chosen = socket.map_or_else(Vec::new, |_| choose_spliced::<F>(&pieces));
    let peer = transport.socket().peer();
    let is_lone = !chosen.is_empty()
        && !is_follower
        && charge.has_spare_memory()
        && splice::is_lone_reader(peer);
    let (mut splicer, mut chosen) = (Splicer::default(), chosen.into_iter().peekable());
    let (mut all, mut spliced, mut direct) = (Vec::new(), Vec::new(), VecDeque::new());
    for (at, range) in FileRange::<F>::all(&pieces) {
        let mut source = chosen.next_if(|it| it.0 == at).map(|it| it.1);
        if let Some(source) = source.take_if(|_| is_lone) {
            splice::report_direct_read(peer, &source, range.bytes.clone());
        }
        match &source {
            Some(source) => {
                splicer.plan(source, range.bytes.start, range.len());
                spliced.push((at, range.clone()));
            }
            None => direct.push_back(range.clone()),
        }
        all.push((range, source));
    }
    let checks = &mut Checks::new(all, checks, charge);
    // Direct reads continue while spliced ranges are sent, and vice versa.
    let prefetch = prefetch.filter(|_| spliced.is_empty());
    let (reads, mut next) = (&mut ReadAhead::new(direct, charge, prefetch), 0);
    for (at, mut range) in spliced {
        let before = &pieces[next..at];
        write_pieces(transport, before, reads, checks, copied_bytes_max).await?;
        if let Some(socket) = socket {
            let (place, start) = (range.place, range.bytes.start);
            let verify = async |end: u64| checks.pass(place + (end - start)).await;
            let sent = splicer.send(socket, range.len(), verify).await?;
            sent_bytes.spliced += sent;
            sent_bytes.read -= sent;
            range.advance(sent);
        }
        // Read directly whatever could not be spliced for lack of a pipe.
        if range.len() > 0 {
            checks.stop_splicing(range.place);
            let (rest, charge) = ([range.extent()], charge.sibling());
            let reads = &mut ReadAhead::new([range].into(), &charge, None);
            write_pieces(transport, &rest, reads, checks, copied_bytes_max).await?;
        }
        next = at + 1;
    }
    write_pieces(transport, &pieces[next..], reads, checks, copied_bytes_max).await?;
    Ok(sent_bytes)
}

/// Returns the pieces to splice, by index. A splice triggers kernel read-ahead. That helps in a segment, where a
/// response has one range, but is wasted on the scattered ranges of a backlog file, which partitions share.
fn choose_spliced<F: DiskFile>(pieces: &[Extent<F::Shared>]) -> Vec<(usize, SpliceSource)> {
    let is_long = |at: usize| pieces[at].len() >= SPLICED_SCATTERED_BYTES_MIN;
    let is_file = |at: usize| matches!(pieces.get(at), Some(Extent::File { .. }));
    let is_isolated = |at: usize| !is_file(at + 1) && !at.checked_sub(1).is_some_and(is_file);
    let candidate = |(at, piece): (usize, &Extent<F::Shared>)| match piece {
        Extent::File { file, len, .. }
            if is_long(at) || (*len >= SPLICED_BYTES_MIN && is_isolated(at)) =>
        {
            Some((at, F::splice_source(file)?))
        }
        Extent::File { .. } | Extent::Memory(_) => None,
    };
    let mut chosen: Vec<_> = pieces.iter().enumerate().filter_map(candidate).collect();
    let mut ranges_by_file = HashMap::new();
    for (_, source) in &chosen {
        *ranges_by_file
            .entry(source.as_fd().as_raw_fd())
            .or_insert(0_usize) += 1;
    }
    chosen.retain(|(at, source)| is_long(*at) || ranges_by_file[&source.as_fd().as_raw_fd()] == 1);
    chosen
}

/// Sends pieces with vectored writes. Their file ranges must be the next ones in `reads`.
async fn write_pieces<F: DiskFile>(
    transport: &Transport,
    pieces: &[Extent<F::Shared>],
    reads: &mut ReadAhead<'_, F>,
    checks: &mut Checks<'_, F>,
    copied_bytes_max: usize,
) -> io::Result<()> {
    let mut gathered = Gathered::default();
    let queue_bytes = transport.socket().send_queue_bytes();
    reads.start_reads()?;
    for piece in pieces {
        let mut left = piece.len();
        while left > 0 {
            match piece {
                Extent::Memory(bytes) => {
                    left = 0;
                    match bytes.len() <= copied_bytes_max {
                        true => gathered.copy(bytes),
                        false => gathered.push(Slice::Memory(bytes)),
                    }
                }
                Extent::File { .. } => {
                    let bytes = reads.next(checks).await?;
                    left -= bytes.len() as u64;
                    gathered.push(Slice::Read(bytes));
                }
            }
            if gathered.is_full(queue_bytes) || reads.needs_release() {
                gathered.flush(transport).await?;
                reads.release_taken();
                reads.start_reads()?;
            }
        }
    }
    gathered.flush(transport).await?;
    reads.release_taken();
    reads.start_reads()
}

/// One buffer of a vectored write. `B` is the buffer type of a file read.
enum Slice<'a, B> {
    Memory(&'a [u8]),
    Copied(BytesMut),
    Read(ReadBytes<B>),
}

impl<B: Deref<Target = [u8]>> Slice<'_, B> {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Memory(bytes) => bytes,
            Self::Copied(bytes) => bytes,
            Self::Read(bytes) => bytes,
        }
    }
}

/// Bytes that wait to be sent together.
struct Gathered<'a, B> {
    slices: Vec<Slice<'a, B>>,
    /// Small pieces copied together, to be sent after `slices`.
    copied: BytesMut,
    bytes: usize,
}

impl<B> Default for Gathered<'_, B> {
    fn default() -> Self {
        Self {
            slices: Vec::new(),
            copied: BytesMut::new(),
            bytes: 0,
        }
    }
}

impl<'a, B: Deref<Target = [u8]>> Gathered<'a, B> {
    const BYTES_MAX: usize = 1 << 20;
    /// A push adds up to two slices, and one system call takes at most 64.
    const SLICES_MAX: usize = 62;

    /// Copies a small piece, which costs less than a separate slice.
    fn copy(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        self.copied.extend_from_slice(bytes);
    }

    fn push(&mut self, slice: Slice<'a, B>) {
        self.bytes += slice.bytes().len();
        self.seal_copied();
        self.slices.push(slice);
    }

    fn is_full(&self, queue_bytes: usize) -> bool {
        self.bytes >= Self::BYTES_MAX.min(queue_bytes) || self.slices.len() >= Self::SLICES_MAX
    }

    fn seal_copied(&mut self) {
        if !self.copied.is_empty() {
            self.slices.push(Slice::Copied(self.copied.split()));
        }
    }

    async fn flush(&mut self, transport: &Transport) -> io::Result<()> {
        self.seal_copied();
        if !self.slices.is_empty() {
            let slices: Vec<&[u8]> = self.slices.iter().map(Slice::bytes).collect();
            transport.write_all_gathered(&slices).await?;
            self.slices.clear();
            self.bytes = 0;
        }
        Ok(())
    }
}
