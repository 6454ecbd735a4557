//! The on-disk format of a commit log.
//!
//! ```text
//! file     block 0: header; from block 1 on: groups, each on a fresh block, one behind the other
//! header   "RMCL"  u32 version  u32 CRC-32C of what follows
//!          u64 generation  u64 log id  u16 shard  u16 shards
//! group    "RMCG"  u32 CRC-32C of what follows, up to `length`
//!          u64 log id  u64 sequence  u64 flushed sequence  u32 length  u32 entries
//!          entries, then zeros up to the block's end; a seal has no entries
//! entry    u8 kind  topic id (16)  i32 partition  u64 ownership  i32 leader epoch
//!          i64 segment base  u32 position, and by kind:
//!   1 inline     u32 length, batches v2 that lie there
//!   2 reference  i64 from offset  i64 end offset  u32 length  u32 CRC-32C of the batches' headers
//!   3 truncation i64 end offset: the log ends there, and its segment at the position
//!   4 deletion   the partition's log is gone, whatever came before
//! ```
//! Big-endian. A generation is one run of the process. A log's id is random, which distinguishes its commit groups from
//! those of earlier generations, and from records that a producer crafted to look like groups. `length` includes the
//! group's header. A partition's entries are ordered first by ownership, which increases with each generation and each
//! core move, and then by their position in the log.

use bytes::Bytes;

use crate::error::SALVAGE_ADVICE;
use ringmain_base::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, ShardId, TopicId, crc};
use ringmain_protocol::wire::{Reader, WireError};

#[cfg(test)]
mod tests;

pub(crate) const VERSION: u32 = 2;
/// The format in which the header had no log id, and the generation served as the id. Still readable.
const VERSION_WITHOUT_ID: u32 = 1;
const FILE_MAGIC: &[u8; 4] = b"RMCL";
pub(crate) const GROUP_MAGIC: &[u8; 4] = b"RMCG";
const FILE_HEADER_BYTES: usize = 32;
const FILE_HEADER_BYTES_WITHOUT_ID: usize = 24;
pub(crate) const GROUP_HEADER_BYTES: usize = 40;
/// The first byte that a commit group's checksum covers.
const GROUP_BODY_START: usize = 8;

/// The size of the fields that all entries begin with.
pub(crate) const ENTRY_PREFIX_BYTES: usize = 1 + 16 + 4 + 8 + 4 + 8 + 4;
/// Identifies the commit log that a file belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileHeader {
    pub generation: u64,
    pub log_id: u64,
    pub shard: ShardId,
    /// The node's shard count, which determines whether another commit log may hold entries of the same partitions.
    pub shard_count: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeaderFault {
    /// The header was never written, or only partly.
    #[error("it has no header")]
    Missing,
    #[error("its header is damaged")]
    Damaged,
    #[error(
        "it has version {0}; this broker knows version {VERSION}: start the newer broker that wrote it. If none did, the file is damaged: {SALVAGE_ADVICE}"
    )]
    Version(u32),
}

impl FileHeader {
    /// Returns the header of a new commit log.
    pub fn new(generation: u64, shard: ShardId, shard_count: u16) -> Self {
        Self {
            generation,
            log_id: rand::random(),
            shard,
            shard_count,
        }
    }

    /// Returns a whole block.
    pub fn encode(self) -> Vec<u8> {
        let mut block = Vec::with_capacity(DISK_BLOCK_BYTES);
        block.extend_from_slice(FILE_MAGIC);
        block.extend_from_slice(&VERSION.to_be_bytes());
        block.extend_from_slice(&[0; 4]);
        block.extend_from_slice(&self.generation.to_be_bytes());
        block.extend_from_slice(&self.log_id.to_be_bytes());
        block.extend_from_slice(&self.shard.0.to_be_bytes());
        block.extend_from_slice(&self.shard_count.to_be_bytes());
        let checksum = crc::crc32c(&block[12..]);
        block[8..12].copy_from_slice(&checksum.to_be_bytes());
        block.resize(DISK_BLOCK_BYTES, 0);
        block
    }

    /// # Errors
    /// Fails if the header is missing, damaged or of an unknown version.
    pub fn decode(block: &[u8]) -> Result<Self, HeaderFault> {
        let header = block.get(..FILE_HEADER_BYTES).ok_or(HeaderFault::Missing)?;
        let mut reader = Reader::new(header);
        let parsed = (|| {
            let magic = reader.take(4)?;
            let version = reader.read_u32()?;
            let checksum = reader.read_u32()?;
            let generation = reader.read_u64()?;
            let log_id = match version {
                VERSION_WITHOUT_ID => generation,
                _ => reader.read_u64()?,
            };
            let parsed = Self {
                generation,
                log_id,
                shard: ShardId(reader.read_u16()?),
                shard_count: reader.read_u16()?,
            };
            Ok::<_, WireError>((magic, version, checksum, parsed))
        })();
        let Ok((magic, version, checksum, parsed)) = parsed else {
            return Err(HeaderFault::Missing);
        };
        if magic != FILE_MAGIC {
            // A file is zeros until its header is written.
            let is_empty = header.iter().all(|byte| *byte == 0);
            return Err(if is_empty {
                HeaderFault::Missing
            } else {
                HeaderFault::Damaged
            });
        }
        let len = match version {
            VERSION => FILE_HEADER_BYTES,
            VERSION_WITHOUT_ID => FILE_HEADER_BYTES_WITHOUT_ID,
            other => return Err(HeaderFault::Version(other)),
        };
        match checksum == crc::crc32c(&header[12..len]) {
            true => Ok(parsed),
            false => Err(HeaderFault::Damaged),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupHeader {
    pub log_id: u64,
    /// Starts at 1, and increases by one within a commit log.
    pub sequence: u64,
    /// The sequence up to which all groups were flushed when this group was written.
    pub flushed: u64,
    /// The group's size in bytes, including this header but not the padding.
    pub len: usize,
    pub entry_count: u32,
}

impl GroupHeader {
    /// Decodes the header at the start of `bytes`, without verifying the checksum.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let header = bytes.get(..GROUP_HEADER_BYTES)?;
        let mut reader = Reader::new(header);
        if reader.take(4).ok()? != GROUP_MAGIC {
            return None;
        }
        let _checksum = reader.read_u32().ok()?;
        let header = Self {
            log_id: reader.read_u64().ok()?,
            sequence: reader.read_u64().ok()?,
            flushed: reader.read_u64().ok()?,
            len: reader.read_u32().ok()? as usize,
            entry_count: reader.read_u32().ok()?,
        };
        (header.len >= GROUP_HEADER_BYTES).then_some(header)
    }

    /// Decodes the header at the start of `bytes`, if the whole group is present and intact.
    pub fn decode_whole(bytes: &[u8]) -> Option<Self> {
        let header = Self::decode(bytes)?;
        let group = bytes.get(..header.len)?;
        let stored = group.get(4..GROUP_BODY_START)?;
        let computed = crc::crc32c(&group[GROUP_BODY_START..]);
        (stored == computed.to_be_bytes()).then_some(header)
    }

    /// Whether `bytes` starts with the remains of a group with this log id and sequence.
    pub(crate) fn resembles(bytes: &[u8], log_id: u64, sequence: u64) -> bool {
        let has = |at: usize, value: u64| bytes.get(at..at + 8) == Some(&value.to_be_bytes()[..]);
        has(8, log_id) || (bytes.starts_with(GROUP_MAGIC) && has(16, sequence))
    }

    /// The group's size in its file, padding included.
    pub(crate) fn padded_len(&self) -> usize {
        self.len.next_multiple_of(DISK_BLOCK_BYTES)
    }
}

/// Where an entry belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryPlace {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// Increases with each process restart and each core move of the partition.
    pub ownership: u64,
    pub leader_epoch: LeaderEpoch,
    pub segment_base: Offset,
    /// The position in the segment file, which is smaller than 2 GiB.
    pub position: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    /// Complete, consecutive batches.
    Inline(Bytes),
    Reference(Reference),
    Truncation {
        end: Offset,
    },
    Deletion,
}

/// Batches that were flushed in their segment before the entry was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reference {
    pub from: Offset,
    pub end: Offset,
    pub len: u32,
    /// Covers the batches' headers, each of which has the checksum of its records.
    pub headers_checksum: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub place: EntryPlace,
    pub kind: EntryKind,
}

const INLINE: u8 = 1;
const REFERENCE: u8 = 2;
const TRUNCATION: u8 = 3;
const DELETION: u8 = 4;

impl Entry {
    fn encoded_len(&self) -> usize {
        ENTRY_PREFIX_BYTES
            + match &self.kind {
                EntryKind::Inline(batches) => 4 + batches.len(),
                EntryKind::Reference(_) => 8 + 8 + 4 + 4,
                EntryKind::Truncation { .. } => 8,
                EntryKind::Deletion => 0,
            }
    }

    /// Decodes the next entry from `reader`, which must be positioned within `group`.
    fn decode(group: &Bytes, reader: &mut Reader<'_>) -> Result<Self, EntryFault> {
        let kind = reader.read_u8()?;
        let place = EntryPlace::decode(reader)?;
        let kind = match kind {
            INLINE => {
                let len = reader.read_u32()? as usize;
                let at = reader.position();
                reader.take(len)?;
                EntryKind::Inline(group.slice(at..at + len))
            }
            REFERENCE => EntryKind::Reference(Reference {
                from: Offset(reader.read_i64()?),
                end: Offset(reader.read_i64()?),
                len: reader.read_u32()?,
                headers_checksum: reader.read_u32()?,
            }),
            TRUNCATION => EntryKind::Truncation {
                end: Offset(reader.read_i64()?),
            },
            DELETION => EntryKind::Deletion,
            other => return Err(EntryFault::Kind(other)),
        };
        Ok(Self { place, kind })
    }
}

/// A commit group has a valid checksum but undecodable entries, so another version wrote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryFault {
    #[error("an entry of kind {0}, which this broker does not know")]
    Kind(u8),
    #[error("an entry that does not fit its group: {0}")]
    Wire(#[from] WireError),
}

/// Decodes the entries of an intact commit group.
pub fn decode_entries(group: &Bytes, header: &GroupHeader) -> Result<Vec<Entry>, EntryFault> {
    let (entries, fault) = decode_some_entries(group, header);
    fault.map_or(Ok(entries), Err)
}

/// Decodes the entries of a commit group up to the first invalid one.
pub(crate) fn decode_some_entries(
    group: &Bytes,
    header: &GroupHeader,
) -> (Vec<Entry>, Option<EntryFault>) {
    let own = group.slice(..header.len.min(group.len()));
    let (mut reader, mut entries) = (Reader::new(&own), Vec::new());
    let mut decode = || -> Result<(), EntryFault> {
        reader.take(GROUP_HEADER_BYTES)?;
        for _ in 0..header.entry_count {
            entries.push(Entry::decode(&own, &mut reader)?);
        }
        Ok(())
    };
    let fault = decode().err();
    (entries, fault)
}

impl EntryPlace {
    /// The distance from an inline entry's encoded place to its batches. The place follows the kind, and precedes the
    /// batches' length.
    pub(crate) const BEFORE_BATCHES_BYTES: usize = ENTRY_PREFIX_BYTES - 1 + size_of::<u32>();

    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut id = [0; 16];
        id.copy_from_slice(reader.take(16)?);
        Ok(Self {
            topic_id: TopicId(uuid::Uuid::from_bytes(id)),
            partition: reader.read_i32()?,
            ownership: reader.read_u64()?,
            leader_epoch: LeaderEpoch(reader.read_i32()?),
            segment_base: Offset(reader.read_i64()?),
            position: reader.read_u32()?,
        })
    }
}

/// Writes a group into memory, entry by entry.
pub(crate) struct GroupWriter<'a> {
    buffer: &'a mut [u8],
    /// Where the next entry goes.
    at: usize,
    /// Where the batches of the last entry begin.
    batches_at: usize,
    entry_count: u32,
}

impl<'a> GroupWriter<'a> {
    /// The buffer's length must be a multiple of the block size.
    pub fn new(buffer: &'a mut [u8]) -> Self {
        Self {
            buffer,
            at: GROUP_HEADER_BYTES,
            batches_at: GROUP_HEADER_BYTES,
            entry_count: 0,
        }
    }

    pub fn entry_count(&self) -> u32 {
        self.entry_count
    }

    /// Returns false, and writes nothing, if the entry does not fit.
    pub fn push(&mut self, entry: &Entry) -> bool {
        let place = &entry.place;
        match &entry.kind {
            EntryKind::Inline(batches) => self.push_inline(place, batches),
            EntryKind::Reference(reference) => {
                let mut fields = [0; 24];
                fields[..8].copy_from_slice(&reference.from.0.to_be_bytes());
                fields[8..16].copy_from_slice(&reference.end.0.to_be_bytes());
                fields[16..20].copy_from_slice(&reference.len.to_be_bytes());
                fields[20..].copy_from_slice(&reference.headers_checksum.to_be_bytes());
                self.put(REFERENCE, place, &fields, &[])
            }
            EntryKind::Truncation { end } => self.put(TRUNCATION, place, &end.0.to_be_bytes(), &[]),
            EntryKind::Deletion => self.put(DELETION, place, &[], &[]),
        }
    }

    /// Like [`push`](Self::push) for an [inline](EntryKind::Inline) entry, but copies the batches directly from
    /// `batches`.
    pub fn push_inline(&mut self, place: &EntryPlace, batches: &[u8]) -> bool {
        let len = (batches.len() as u32).to_be_bytes();
        self.put(INLINE, place, &len, batches)
    }

    /// Appends batches to the last entry, which must be inline. Returns false, and writes nothing, if they do not fit.
    pub(crate) fn extend_inline(&mut self, batches: &[u8]) -> bool {
        let Some(destination) = self.buffer.get_mut(self.at..self.at + batches.len()) else {
            return false;
        };
        destination.copy_from_slice(batches);
        self.at += batches.len();
        let len = (self.at - self.batches_at) as u32;
        self.buffer[self.batches_at - 4..self.batches_at].copy_from_slice(&len.to_be_bytes());
        true
    }

    /// The size of the header and the entries so far.
    pub fn len(&self) -> usize {
        self.at
    }

    fn put(&mut self, kind: u8, place: &EntryPlace, fields: &[u8], batches: &[u8]) -> bool {
        let len = ENTRY_PREFIX_BYTES + fields.len() + batches.len();
        let Some(destination) = self.buffer.get_mut(self.at..self.at + len) else {
            return false;
        };
        let pieces: [&[u8]; 9] = [
            &[kind],
            place.topic_id.0.as_bytes(),
            &place.partition.to_be_bytes(),
            &place.ownership.to_be_bytes(),
            &place.leader_epoch.0.to_be_bytes(),
            &place.segment_base.0.to_be_bytes(),
            &place.position.to_be_bytes(),
            fields,
            batches,
        ];
        let mut at = 0;
        for piece in pieces {
            destination[at..at + piece.len()].copy_from_slice(piece);
            at += piece.len();
        }
        self.at += len;
        self.batches_at = self.at - batches.len();
        self.entry_count += 1;
        true
    }

    /// Writes the header, pads the last block with zeros, and returns the padded length.
    pub fn finish(self, log_id: u64, sequence: u64, flushed: u64) -> usize {
        let Self {
            buffer,
            at: len,
            entry_count,
            ..
        } = self;
        buffer[..4].copy_from_slice(GROUP_MAGIC);
        buffer[8..16].copy_from_slice(&log_id.to_be_bytes());
        buffer[16..24].copy_from_slice(&sequence.to_be_bytes());
        buffer[24..32].copy_from_slice(&flushed.to_be_bytes());
        buffer[32..36].copy_from_slice(&(len as u32).to_be_bytes());
        buffer[36..40].copy_from_slice(&entry_count.to_be_bytes());
        let checksum = crc::crc32c(&buffer[GROUP_BODY_START..len]);
        buffer[4..GROUP_BODY_START].copy_from_slice(&checksum.to_be_bytes());
        let end = len.next_multiple_of(DISK_BLOCK_BYTES);
        buffer[len..end].fill(0);
        end
    }
}

/// Encodes a commit group into a new buffer, padded to whole blocks.
pub fn encode_group(log_id: u64, sequence: u64, flushed: u64, entries: &[Entry]) -> Vec<u8> {
    let len = entries.iter().map(Entry::encoded_len).sum::<usize>() + GROUP_HEADER_BYTES;
    let mut bytes = vec![0; len.next_multiple_of(DISK_BLOCK_BYTES)];
    let mut group = GroupWriter::new(&mut bytes);
    for entry in entries {
        group.push(entry);
    }
    group.finish(log_id, sequence, flushed);
    bytes
}

/// The checksum of a [`Reference`], fed batch by batch.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct HeadersChecksum(u32);

impl HeadersChecksum {
    /// `batch` must contain at least the batch header.
    pub fn add(&mut self, batch: &[u8]) {
        let header = batch.get(..BATCH_HEADER_BYTES).unwrap_or(batch);
        self.0 = crc::crc32c_append(self.0, header);
    }

    pub fn value(self) -> u32 {
        self.0
    }
}
