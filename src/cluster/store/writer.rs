//! Writes directories of format 1, for the tests and fuzz targets of its reader.
#![cfg_attr(fuzzing, allow(dead_code, reason = "only the tests use all of it"))]

use std::path::{Path, PathBuf};

use super::files::publish_file;
use super::frame::{FILE_HEADER_BYTES, FileHeader, FileKind, encode_frame};
use super::{
    MetadataFile, MetadataFiles, SnapshotPolicy, StoreError, create_log, file_name, io_error,
    recover_format_1, recovery,
};
use crate::entries::MetadataEntry;
use crate::{MetadataImage, MetadataRecord};

/// Records per frame of a snapshot: a frame is read into memory whole.
const SNAPSHOT_FRAME_RECORDS: usize = 256;

/// The store of one directory, which must be locked by the caller (see
/// [`identity`](crate::identity)). Its calls block. After an error, it must be opened again.
#[derive(Debug)]
pub struct LocalMetadataStore<F: MetadataFiles> {
    files: F,
    directory: PathBuf,
    cluster_id: String,
    policy: SnapshotPolicy,
    pub(super) log: ActiveLog<F::File>,
    last_snapshot_bytes: u64,
}

/// The log that is appended to.
#[derive(Debug)]
pub(super) struct ActiveLog<File> {
    pub path: PathBuf,
    file: File,
    base_offset: i64,
    /// The offset of the next record.
    next_offset: i64,
    /// The end of the last whole frame, in bytes from the file's start.
    pub end_position: u64,
}

impl<F: MetadataFiles> LocalMetadataStore<F> {
    /// Recovers the image, and continues the last log.
    pub fn open_on(
        files: F,
        data_dir: &Path,
        cluster_id: &str,
        policy: SnapshotPolicy,
    ) -> Result<(Self, MetadataImage), StoreError> {
        let image = recover_format_1(&files, data_dir, cluster_id)?;
        let directory = data_dir.join("metadata");
        let listing = recovery::Listing::read(&files, &directory)?;
        let size_of = |path: &Path| match files.read(path) {
            Ok(bytes) => Ok(bytes.len() as u64),
            Err(error) => Err(io_error("read", path, error)),
        };
        let base_offset = *listing.logs.last().expect("recovery leaves a log");
        let path = directory.join(file_name(FileKind::Log, base_offset));
        let last_snapshot_bytes = match listing.snapshots.last() {
            Some(offset) => size_of(&directory.join(file_name(FileKind::Snapshot, *offset)))?,
            None => 0,
        };
        let log = ActiveLog {
            file: (files.open(&path)).map_err(|error| io_error("open", &path, error))?,
            end_position: size_of(&path)?,
            path,
            base_offset,
            next_offset: image.version(),
        };
        let store = Self {
            files,
            directory,
            cluster_id: cluster_id.to_owned(),
            policy,
            log,
            last_snapshot_bytes,
        };
        Ok((store, image))
    }

    pub(crate) fn append(&mut self, records: &[MetadataRecord]) -> Result<i64, StoreError> {
        self.append_entries(&MetadataEntry::from_records(records))
    }

    pub fn append_entries(&mut self, records: &[MetadataEntry]) -> Result<i64, StoreError> {
        if !records.is_empty() {
            let frame = encode_frame(self.log.next_offset, records);
            self.append_frame(&frame)?;
            self.log.next_offset += records.len() as i64;
        }
        Ok(self.log.next_offset)
    }

    pub(crate) fn is_snapshot_due(&self) -> bool {
        let records = self.log.next_offset.abs_diff(self.log.base_offset);
        let bytes_max = self.policy.log_bytes_max.max(self.last_snapshot_bytes);
        records > 0 && (records >= self.policy.records_max || self.log.end_position >= bytes_max)
    }

    pub fn snapshot(&mut self, image: &MetadataImage) -> Result<(), StoreError> {
        assert_eq!(image.version(), self.log.next_offset, "a stale image");
        if self.log.base_offset == self.log.next_offset {
            return Ok(());
        }
        // Up to here the old log goes on as if nothing had happened. Behind it, a new log may be
        // there already, and recovery would no longer look at the end of the old one.
        let snapshot_bytes = self.publish_snapshot(image)?;
        self.replace_log(image.version())?;
        self.last_snapshot_bytes = snapshot_bytes;
        Ok(())
    }

    fn append_frame(&mut self, frame: &[u8]) -> Result<(), StoreError> {
        let log = &mut self.log;
        log.file
            .write_all_at(frame, log.end_position)
            .and_then(|()| log.file.sync_data())
            .map_err(|error| io_error("write to", &log.path, error))?;
        log.end_position += frame.len() as u64;
        Ok(())
    }

    fn publish_snapshot(&mut self, image: &MetadataImage) -> Result<u64, StoreError> {
        let snapshot = encode_snapshot(image);
        let name = file_name(FileKind::Snapshot, image.version());
        let path = self.directory.join(name);
        publish_file(&self.files, &path, &snapshot)
            .map_err(|error| io_error("write", &path, error))?;
        Ok(snapshot.len() as u64)
    }

    fn replace_log(&mut self, offset: i64) -> Result<(), StoreError> {
        let file = create_log(&self.files, &self.directory, &self.cluster_id, offset)?;
        self.log = ActiveLog {
            path: self.directory.join(file_name(FileKind::Log, offset)),
            file,
            base_offset: offset,
            next_offset: offset,
            end_position: FILE_HEADER_BYTES as u64,
        };
        recovery::remove_outdated(&self.files, &self.directory, offset)
    }
}

/// A snapshot's whole file.
fn encode_snapshot(image: &MetadataImage) -> Vec<u8> {
    let records = image.to_entries();
    let header = FileHeader {
        kind: FileKind::Snapshot,
        base_offset: image.version(),
        record_count: u32::try_from(records.len()).unwrap_or(u32::MAX),
        cluster_id: image.cluster_id().to_string(),
    };
    let mut bytes = header.encode().to_vec();
    for (index, chunk) in records.chunks(SNAPSHOT_FRAME_RECORDS).enumerate() {
        let base_offset = (index * SNAPSHOT_FRAME_RECORDS) as i64;
        bytes.extend(encode_frame(base_offset, chunk));
    }
    bytes
}
