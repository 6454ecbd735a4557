//! `metadata/quorum.log`: a snapshot, the Raft entries and votes since, and zeros to write the next ones into.
//!
//! ```text
//! file    "RMQUORUM" | version u16 | frame: Raft id, snapshot, update | frame: update | ... | zeros | seal
//! frame   FF 'R' 'M' 'F' | length u32 | CRC-32C u32 | postcard
//! update  term, vote, commit index, entries (which replace those from their first index on)
//! seal    FF 'R' 'M' 'S' | position u64 | CRC-32C u32
//! ```
//! A new snapshot replaces the whole file by a rename. Each update is flushed before the next is written, so a bad
//! frame is a torn write only if no whole frame follows it, and no seal covers it.
//!
//! The seal records up to which position the frames are flushed. It is rewritten after each flush, and reaches the disk
//! with the next one. It is placed after the zeros, so that one lost sector cannot destroy both it and the last frames.
//! Releases up to 0.4.0 write no seal, and erase it as the remains of a torn write.

use std::io;
use std::path::{Path, PathBuf};

use raft::prelude::{Entry, HardState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::log::RaftLog;
use super::messages::{StoredEntry, are_consecutive};
use super::state::{COUNTER_MAX, RaftId, State, encode};
use crate::store::files::{publish_file, was_not_replaced};
use crate::store::{
    Damage, MetadataFile, MetadataFiles, SnapshotPolicy, StoreError, io_error, is_disk_full,
};
use ringmain_base::versions::METADATA_LEVELS;
use ringmain_storage::error::TORN_TAIL_CAUSES;

const MAGIC: &[u8; 8] = b"RMQUORUM";
const VERSION: u16 = 1;
/// The first byte never occurs in UTF-8, so a client cannot embed a frame in an entry.
const FRAME_MARK: &[u8; 4] = b"\xFFRMF";
const FRAME_HEADER_BYTES: usize = 12;
const SEAL_MARK: &[u8; 4] = b"\xFFRMS";
const SEAL_BYTES: usize = 16;
/// The size of the preallocated zeros, with which a node on a full disk can still start, vote and delete topics.
const RESERVE_BYTES_MAX: u64 = 256 << 10;
const RESERVE_BYTES_MIN: u64 = 4 << 10;

pub fn path_in(data_dir: &Path) -> PathBuf {
    data_dir.join("metadata/quorum.log")
}

#[derive(Serialize, Deserialize)]
struct Update {
    term: u64,
    vote: RaftId,
    commit: u64,
    entries: Vec<StoredEntry>,
}

impl Update {
    fn new(hard_state: &HardState, entries: &[Entry]) -> Self {
        Self {
            term: hard_state.term,
            vote: hard_state.vote,
            commit: hard_state.commit,
            entries: entries.iter().map(StoredEntry::from).collect(),
        }
    }

    fn replay(self, log: &mut RaftLog) -> Result<(), Damage> {
        let previous = self
            .entries
            .first()
            .map_or(log.last(), |first| first.index.wrapping_sub(1));
        let fits = (log.hard_state.commit..=log.last()).contains(&previous)
            && are_consecutive(&self.entries, previous, 1..=self.term)
            && (log.hard_state.commit..=previous + self.entries.len() as u64)
                .contains(&self.commit)
            && (log.hard_state.term..COUNTER_MAX).contains(&self.term);
        if !fits {
            return Err(Damage::UnreadableRecords(
                "the entries do not continue the log".to_owned(),
            ));
        }
        log.append(
            &self
                .entries
                .into_iter()
                .map(Entry::from)
                .collect::<Vec<_>>(),
        );
        log.hard_state = HardState {
            term: self.term,
            vote: self.vote,
            commit: self.commit,
            ..HardState::default()
        };
        Ok(())
    }
}

pub(super) struct Contents {
    pub id: RaftId,
    pub log: RaftLog,
    snapshot_end: usize,
    end: usize,
}

impl Contents {
    pub fn decode(path: &Path, bytes: &[u8]) -> Result<Self, StoreError> {
        let damaged = |position: usize, damage| StoreError::Damaged {
            path: path.to_owned(),
            position: position as u64,
            damage,
        };
        let version = bytes
            .strip_prefix(MAGIC)
            .and_then(<[u8]>::first_chunk)
            .ok_or_else(|| damaged(0, Damage::WrongMagic))?;
        let version = u16::from_be_bytes(*version);
        let too_new = |version| StoreError::TooNew {
            path: path.to_owned(),
            version,
        };
        if version != VERSION {
            return Err(too_new(version));
        }
        let start = MAGIC.len() + 2;
        let mut contents = Self::of_first_frame(bytes, start).map_err(|damage| {
            unknown_level(&bytes[start..]).map_or_else(|| damaged(start, damage), too_new)
        })?;
        while let Some(payload) = payload_of(&bytes[contents.end..]) {
            parse::<Update>(payload)
                .and_then(|update| update.replay(&mut contents.log))
                .map_err(|damage| damaged(contents.end, damage))?;
            contents.end += FRAME_HEADER_BYTES + payload.len();
        }
        let shows_flush = |rest| {
            payload_of(rest).is_some()
                || sealed_end(rest).is_some_and(|it| it > contents.end as u64)
        };
        if (contents.end..bytes.len())
            .any(|at| bytes[at] == FRAME_MARK[0] && shows_flush(&bytes[at..]))
        {
            return Err(damaged(contents.end, Damage::WrongChecksum));
        }
        Ok(contents)
    }

    fn of_first_frame(bytes: &[u8], start: usize) -> Result<Self, Damage> {
        let payload = payload_of(&bytes[start..]).ok_or(Damage::WrongChecksum)?;
        let (id, state, update): (std::num::NonZeroU64, Vec<u8>, Update) = parse(payload)?;
        let mut log = RaftLog::new(State::decode(&state).map_err(Damage::UnreadableRecords)?);
        update.replay(&mut log)?;
        let end = start + FRAME_HEADER_BYTES + payload.len();
        Ok(Self {
            id: id.get(),
            log,
            snapshot_end: end,
            end,
        })
    }
}

pub(super) struct QuorumFile<F: MetadataFiles> {
    path: PathBuf,
    file: F::File,
    policy: SnapshotPolicy,
    snapshot_end: u64,
    end: u64,
    /// The end of the zeros, where the seal is.
    allocated: u64,
    is_seal_flushed: bool,
}

impl<F: MetadataFiles> QuorumFile<F> {
    /// Writes a new file in place of any old one. A full disk leaves the old one in use.
    pub fn create(
        files: &F,
        path: PathBuf,
        id: RaftId,
        log: &RaftLog,
        policy: SnapshotPolicy,
    ) -> Result<Self, StoreError> {
        let first = frame(&(
            id,
            log.state.encode(),
            Update::new(&log.hard_state, log.unapplied()),
        ));
        let mut bytes = [MAGIC, &VERSION.to_be_bytes()[..], &first].concat();
        let end = bytes.len() as u64;
        let allocated = end + reserve_bytes(policy);
        bytes.resize(allocated as usize, 0);
        bytes.extend(seal(end));
        match publish_file(files, &path, &bytes) {
            Ok(file) => Ok(Self {
                path,
                file,
                policy,
                snapshot_end: end,
                end,
                allocated,
                is_seal_flushed: true,
            }),
            Err(error) if is_disk_full(&error) && was_not_replaced(files, &path, &bytes) => {
                Err(StoreError::DiskFull { path })
            }
            Err(error) => Err(io_error("write", &path, error)),
        }
    }

    /// Opens the file that `bytes` were read from, for appending.
    pub fn open(
        files: &F,
        path: PathBuf,
        bytes: &[u8],
        contents: &Contents,
        policy: SnapshotPolicy,
    ) -> Result<Self, StoreError> {
        let end = contents.end as u64;
        let allocated = bytes.len().saturating_sub(SEAL_BYTES).max(contents.end);
        let open = || {
            let mut file = files.open(&path)?;
            let torn_bytes = torn_len(&bytes[contents.end..]);
            if torn_bytes > 0 {
                ringmain_base::log::warn!(path = %path.display(), position = end, bytes = torn_bytes, "dropping an incomplete last write of the metadata: {TORN_TAIL_CAUSES}");
                file.write_all_at(&vec![0; torn_bytes], end)?;
            }
            // Rewrites the zeros: after a copy of the directory, they may share their blocks and so reserve nothing.
            match file.write_all_at(&vec![0; allocated - contents.end], end) {
                Err(error) if !is_disk_full(&error) => return Err(error),
                _ => {}
            }
            // A killed process may have left a frame, or the rename, unflushed.
            file.sync_data()?;
            files.sync_dir(path.parent().unwrap_or(Path::new(".")))?;
            io::Result::Ok(file)
        };
        let file = open().map_err(|error| io_error("open", &path, error))?;
        let mut opened = Self {
            path,
            file,
            policy,
            snapshot_end: contents.snapshot_end as u64,
            end,
            allocated: allocated as u64,
            is_seal_flushed: true,
        };
        opened.write_seal()?;
        Ok(opened)
    }

    /// Ensures that `bytes` of entries can be written. Only essential entries may use the second half of the reserve.
    pub fn reserve(&mut self, bytes: usize, is_essential: bool) -> Result<(), StoreError> {
        let (needed, reserve) = (self.end + bytes as u64, reserve_bytes(self.policy));
        // Where a copy or snapshot shares the blocks, overwriting them takes space too.
        let overwritten = (needed + reserve / 16).min(self.allocated) - self.end;
        match self
            .file
            .write_all_at(&vec![0; overwritten as usize], self.end)
        {
            Ok(()) => {}
            Err(error) if is_disk_full(&error) => {
                return Err(StoreError::DiskFull {
                    path: self.path.clone(),
                });
            }
            Err(error) => return Err(io_error("write to", &self.path, error)),
        }
        if self.allocated >= needed + reserve / 2 {
            return Ok(());
        }
        let zeros = vec![0; (needed + reserve - self.allocated) as usize + SEAL_BYTES];
        let grown = self.file.write_all_at(&zeros, self.allocated);
        if grown.is_ok() {
            self.allocated = needed + reserve;
        }
        self.write_seal()?;
        match grown {
            Ok(()) => Ok(()),
            Err(error) if !is_disk_full(&error) => Err(io_error("write to", &self.path, error)),
            Err(_) if is_essential && self.allocated >= needed + reserve / 16 => Ok(()),
            Err(_) => Err(StoreError::DiskFull {
                path: self.path.clone(),
            }),
        }
    }

    /// The update is durable when this returns. After an error the process must exit.
    pub fn append(&mut self, hard_state: &HardState, entries: &[Entry]) -> Result<(), StoreError> {
        let frame = frame(&Update::new(hard_state, entries));
        self.file
            .write_durably_at(&frame, self.end)
            .map_err(|error| io_error("write to", &self.path, error))?;
        self.end += frame.len() as u64;
        self.allocated = self.allocated.max(self.end);
        self.write_seal()
    }

    /// Must be called only when all frames are flushed. A full disk leaves them unsealed.
    fn write_seal(&mut self) -> Result<(), StoreError> {
        match self.file.write_all_at(&seal(self.end), self.allocated) {
            Ok(()) => self.is_seal_flushed = false,
            Err(error) if is_disk_full(&error) => {}
            Err(error) => return Err(io_error("write to", &self.path, error)),
        }
        Ok(())
    }

    /// Makes the seal durable, unless it already is.
    pub fn flush_seal(&mut self) -> Result<(), StoreError> {
        if std::mem::replace(&mut self.is_seal_flushed, true) {
            return Ok(());
        }
        match self.file.write_durably_at(&seal(self.end), self.allocated) {
            Err(error) if !is_disk_full(&error) => Err(io_error("flush", &self.path, error)),
            _ => Ok(()),
        }
    }

    pub fn is_snapshot_due(&self, applied_count: usize) -> bool {
        applied_count > 0
            && (applied_count as u64 >= self.policy.records_max
                || self.end - self.snapshot_end >= self.policy.log_bytes_max.max(self.snapshot_end))
    }
}

/// The metadata level of a whole first frame, if a later release has written it.
fn unknown_level(bytes: &[u8]) -> Option<u16> {
    let (_, state): (RaftId, Vec<u8>) = parse(payload_of(bytes)?).ok()?;
    State::level_in(&state).filter(|level| *level > METADATA_LEVELS.max)
}

fn reserve_bytes(policy: SnapshotPolicy) -> u64 {
    policy
        .log_bytes_max
        .clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
}

fn frame(value: &impl Serialize) -> Vec<u8> {
    let payload = encode(value);
    [
        &FRAME_MARK[..],
        &(payload.len() as u32).to_be_bytes(),
        &crc32c::crc32c(&payload).to_be_bytes(),
        &payload,
    ]
    .concat()
}

fn seal(end: u64) -> Vec<u8> {
    let end = end.to_be_bytes();
    [&SEAL_MARK[..], &end, &crc32c::crc32c(&end).to_be_bytes()].concat()
}

/// The position in the seal at the start of `bytes`, if there is one.
fn sealed_end(bytes: &[u8]) -> Option<u64> {
    let end = u64::from_be_bytes(*bytes.strip_prefix(SEAL_MARK)?.first_chunk()?);
    bytes.starts_with(&seal(end)).then_some(end)
}

/// The length of the bytes after the frames, up to the last byte that is neither zero nor part of a seal.
fn torn_len(mut rest: &[u8]) -> usize {
    while let Some(last) = rest.iter().rposition(|byte| *byte != 0) {
        let mut starts = last.saturating_sub(SEAL_BYTES - 1)..last;
        match starts.find(|at| sealed_end(&rest[*at..]).is_some()) {
            Some(at) => rest = &rest[..at],
            None => return last + 1,
        }
    }
    0
}

/// The payload of the whole frame at the start of `bytes`, if there is one.
fn payload_of(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.strip_prefix(FRAME_MARK)?.split_first_chunk()?;
    let (crc, rest) = rest.split_first_chunk()?;
    rest.get(..u32::from_be_bytes(*length) as usize)
        .filter(|payload| {
            !payload.is_empty() && crc32c::crc32c(payload) == u32::from_be_bytes(*crc)
        })
}

fn parse<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Damage> {
    postcard::from_bytes(payload).map_err(|error| Damage::UnreadableRecords(error.to_string()))
}
