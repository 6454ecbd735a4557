//! The bytes of a commit log.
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
//! Big-endian. A generation is one run of the process. A log's id is random: it tells its groups from
//! those of former runs, and from records whose producer made them look like groups. `length` counts the
//! group's header. Of one
//! partition the entries count by ownership first, which is greater with each run and each move,
//! and by their order in the log then.

use bytes::Bytes;

use crate::error::SALVAGE_ADVICE;
use ringmain_base::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, ShardId, TopicId, crc};
use ringmain_protocol::wire::{Reader, WireError};

#[cfg(test)]
mod tests;

pub const VERSION: u32 = 2;
/// A log's id was its generation, and not in the header; readable still.
const VERSION_WITHOUT_ID: u32 = 1;
const FILE_MAGIC: &[u8; 4] = b"RMCL";
pub(crate) const GROUP_MAGIC: &[u8; 4] = b"RMCG";
const FILE_HEADER_BYTES: usize = 32;
const FILE_HEADER_BYTES_WITHOUT_ID: usize = 24;
pub const GROUP_HEADER_BYTES: usize = 40;
/// Where what the checksum of a group covers begins.
const GROUP_BODY_START: usize = 8;

/// What every entry begins with, in bytes.
pub const ENTRY_PREFIX_BYTES: usize = 1 + 16 + 4 + 8 + 4 + 8 + 4;
/// Whose file it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileHeader {
    pub generation: u64,
    pub log_id: u64,
    pub shard: ShardId,
    /// How many shards the node had: whether another log may hold entries of the same partitions.
    pub shard_count: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeaderFault {
    /// Nothing was ever written there, or not to its end.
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
    /// That of a new log.
    pub fn new(generation: u64, shard: ShardId, shard_count: u16) -> Self {
        Self {
            generation,
            log_id: rand::random(),
            shard,
            shard_count,
        }
    }

    /// A whole block.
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
    /// The file is not one of ours, not yet, or not of this version.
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

/// What a group's header says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupHeader {
    pub log_id: u64,
    /// Ascending by one within a log, from 1 on.
    pub sequence: u64,
    /// All groups up to this one were flushed when this one was written.
    pub flushed: u64,
    /// Bytes of the group, this header included, without the zeros behind.
    pub len: usize,
    pub entry_count: u32,
}

impl GroupHeader {
    /// The header at the front of `bytes`, whatever its group's checksum.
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

    /// The group at the front of `bytes`, where it is whole.
    pub fn decode_whole(bytes: &[u8]) -> Option<Self> {
        let header = Self::decode(bytes)?;
        let group = bytes.get(..header.len)?;
        let stored = group.get(4..GROUP_BODY_START)?;
        let computed = crc::crc32c(&group[GROUP_BODY_START..]);
        (stored == computed.to_be_bytes()).then_some(header)
    }

    /// Whether `bytes` begin with what is left of a group that would have this log id and sequence.
    pub(crate) fn resembles(bytes: &[u8], log_id: u64, sequence: u64) -> bool {
        let has = |at: usize, value: u64| bytes.get(at..at + 8) == Some(&value.to_be_bytes()[..]);
        has(8, log_id) || (bytes.starts_with(GROUP_MAGIC) && has(16, sequence))
    }

    /// Bytes of the group in its file.
    pub fn padded_len(&self) -> usize {
        self.len.next_multiple_of(DISK_BLOCK_BYTES)
    }
}

/// Where an entry belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryPlace {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// Greater with each run of the process and each move of the partition.
    pub ownership: u64,
    pub leader_epoch: LeaderEpoch,
    pub segment_base: Offset,
    /// In the segment's file, which is below 2 GiB.
    pub position: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    /// Whole batches, one behind the other.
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
    /// Over the batches' headers, each of which has a checksum of the batch's records.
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
    /// Bytes in a group.
    fn encoded_len(&self) -> usize {
        ENTRY_PREFIX_BYTES
            + match &self.kind {
                EntryKind::Inline(batches) => 4 + batches.len(),
                EntryKind::Reference(_) => 8 + 8 + 4 + 4,
                EntryKind::Truncation { .. } => 8,
                EntryKind::Deletion => 0,
            }
    }

    /// The entry at the front of the reader, which stands in `group`.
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

/// A group whose checksum is right and whose entries make no sense: written by another version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryFault {
    #[error("an entry of kind {0}, which this broker does not know")]
    Kind(u8),
    #[error("an entry that does not fit its group: {0}")]
    Wire(#[from] WireError),
}

/// The entries of a whole group.
///
/// # Errors
/// They are not what this version writes.
pub fn decode_entries(group: &Bytes, header: &GroupHeader) -> Result<Vec<Entry>, EntryFault> {
    let (entries, fault) = decode_some_entries(group, header);
    fault.map_or(Ok(entries), Err)
}

/// The entries of a group up to its first fault.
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
    /// How far before the batches of an inline entry its place begins: it follows the kind, and precedes their length.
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
pub struct GroupWriter<'a> {
    buffer: &'a mut [u8],
    /// Where the next entry goes.
    at: usize,
    /// Where the batches of the last entry begin.
    batches_at: usize,
    entry_count: u32,
}

impl<'a> GroupWriter<'a> {
    /// The buffer has a whole number of blocks.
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

    /// False, and nothing done, where there is no room.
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

    /// The same of an [inline](EntryKind::Inline) entry, whose batches are copied from where they lie.
    pub fn push_inline(&mut self, place: &EntryPlace, batches: &[u8]) -> bool {
        let len = (batches.len() as u32).to_be_bytes();
        self.put(INLINE, place, &len, batches)
    }

    /// Appends batches to the last entry, which is inline. False, and nothing done, where there is no room.
    pub(crate) fn extend_inline(&mut self, batches: &[u8]) -> bool {
        let Some(room) = self.buffer.get_mut(self.at..self.at + batches.len()) else {
            return false;
        };
        room.copy_from_slice(batches);
        self.at += batches.len();
        let len = (self.at - self.batches_at) as u32;
        self.buffer[self.batches_at - 4..self.batches_at].copy_from_slice(&len.to_be_bytes());
        true
    }

    /// Of the header and the entries so far.
    pub fn len(&self) -> usize {
        self.at
    }

    fn put(&mut self, kind: u8, place: &EntryPlace, fields: &[u8], batches: &[u8]) -> bool {
        let len = ENTRY_PREFIX_BYTES + fields.len() + batches.len();
        let Some(room) = self.buffer.get_mut(self.at..self.at + len) else {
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
            room[at..at + piece.len()].copy_from_slice(piece);
            at += piece.len();
        }
        self.at += len;
        self.batches_at = self.at - batches.len();
        self.entry_count += 1;
        true
    }

    /// Writes the header, and zeros up to the end of the last block; returns where that is.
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

/// A group in memory of its own, in whole blocks.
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
pub struct HeadersChecksum(u32);

impl HeadersChecksum {
    /// `batch` is whole, or at least its header.
    pub fn add(&mut self, batch: &[u8]) {
        let header = batch.get(..BATCH_HEADER_BYTES).unwrap_or(batch);
        self.0 = crc::crc32c_append(self.0, header);
    }

    pub fn value(self) -> u32 {
        self.0
    }
}
