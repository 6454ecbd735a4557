//! The writer of format 1, which only the released API keeps. Tests make old directories with it.
#![allow(deprecated)]

use std::io;
use std::path::Path;

use super::files::{publish_file, temporary_path};
use super::frame::{FRAME_BYTES_MAX, FileHeader, FileKind, encode_frame};
use super::{
    BATCH_BYTES_MAX, LocalMetadataStore, MetadataFile, MetadataFiles, RealFiles, SnapshotPolicy,
    StoreError, create_log, file_name, io_error, is_disk_full, recovery,
};
use crate::entries::MetadataEntry;
use crate::{MetadataImage, MetadataRecord};

/// Records per frame of a snapshot, where they fit: a frame is read into memory whole.
const SNAPSHOT_FRAME_RECORDS: usize = 256;

/// Where decided records become durable.
#[deprecated(note = "writes format 1; use `ControlHandle` to change the metadata of a broker")]
pub trait MetadataStore {
    /// Makes a batch durable, all of it or nothing, and returns the offset after it. Records must
    /// not be applied before this has returned.
    fn append(&mut self, records: &[MetadataRecord]) -> Result<i64, StoreError>;
    /// Whether the store implements [`MetadataStore::append_entries`], and its snapshots hold
    /// [`MetadataImage::to_entries`]. If not, changes that need them are refused.
    fn supports_entries(&self) -> bool {
        false
    }
    /// Like [`MetadataStore::append`], for entries of any kind.
    fn append_entries(&mut self, entries: &[MetadataEntry]) -> Result<i64, StoreError> {
        let unsupported = || {
            io_error(
                "append to",
                Path::new("metadata"),
                io::ErrorKind::Unsupported.into(),
            )
        };
        self.append(&MetadataEntry::as_records(entries).ok_or_else(unsupported)?)
    }
    /// Whether enough was appended that a snapshot is worth its cost.
    fn is_snapshot_due(&self) -> bool;
    /// Lets the store forget the records up to the image's version; the image must hold all that
    /// was appended.
    fn snapshot(&mut self, image: &MetadataImage) -> Result<(), StoreError>;
}

impl LocalMetadataStore<RealFiles> {
    /// [`LocalMetadataStore::open_on`] on the real file system.
    #[deprecated(note = "use `read_image` or `open_on`")]
    pub fn open(data_dir: &Path, cluster_id: &str) -> Result<(Self, MetadataImage), StoreError> {
        Self::open_on(RealFiles, data_dir, cluster_id, SnapshotPolicy::default())
    }
}

impl<F: MetadataFiles> MetadataStore for LocalMetadataStore<F> {
    fn append(&mut self, records: &[MetadataRecord]) -> Result<i64, StoreError> {
        self.append_entries(&MetadataEntry::from_records(records))
    }

    fn supports_entries(&self) -> bool {
        true
    }

    fn append_entries(&mut self, records: &[MetadataEntry]) -> Result<i64, StoreError> {
        if self.is_stopped {
            return Err(StoreError::Stopped);
        }
        if !records.is_empty() {
            let frame = encode_frame(self.log.next_offset, records, BATCH_BYTES_MAX)?;
            self.append_frame(&frame)?;
            self.log.next_offset += records.len() as i64;
        }
        Ok(self.log.next_offset)
    }

    fn is_snapshot_due(&self) -> bool {
        let records = self.log.next_offset.abs_diff(self.log.base_offset);
        let bytes_max = self.policy.log_bytes_max.max(self.last_snapshot_bytes);
        records > 0 && (records >= self.policy.records_max || self.log.end_position >= bytes_max)
    }

    fn snapshot(&mut self, image: &MetadataImage) -> Result<(), StoreError> {
        assert_eq!(image.version(), self.log.next_offset, "a stale image");
        if self.is_stopped {
            return Err(StoreError::Stopped);
        }
        if self.log.base_offset == self.log.next_offset {
            return Ok(());
        }
        // Up to here the old log goes on as if nothing had happened. Behind it, a new log may be
        // there already, and recovery would no longer look at the end of the old one.
        let snapshot_bytes = self.publish_snapshot(image)?;
        self.replace_log(image.version())
            .inspect_err(|error| self.is_stopped = !error.is_refusal())?;
        self.last_snapshot_bytes = snapshot_bytes;
        Ok(())
    }
}

impl<F: MetadataFiles> LocalMetadataStore<F> {
    fn append_frame(&mut self, frame: &[u8]) -> Result<(), StoreError> {
        let log = &mut self.log;
        if let Err(error) = log.file.write_all_at(frame, log.end_position) {
            // A full disk is no damage where the log's old end can be put back.
            if is_disk_full(&error) && log.file.set_len(log.end_position).is_ok() {
                return Err(StoreError::DiskFull {
                    path: log.path.clone(),
                });
            }
            self.is_stopped = true;
            return Err(io_error("write to", &log.path, error));
        }
        // Never repeated: after a failed flush the kernel may have dropped the bytes.
        log.file.sync_data().map_err(|error| {
            self.is_stopped = true;
            io_error("flush", &log.path, error)
        })?;
        log.end_position += frame.len() as u64;
        Ok(())
    }

    fn publish_snapshot(&mut self, image: &MetadataImage) -> Result<u64, StoreError> {
        let snapshot = encode_snapshot(image)?;
        let name = file_name(FileKind::Snapshot, image.version());
        let path = self.directory.join(name);
        publish_file(&self.files, &path, &snapshot).map_err(|error| {
            if is_disk_full(&error) {
                // Best effort: it would be removed at the next start.
                let _ = self.files.remove(&temporary_path(&path));
                return StoreError::DiskFull { path: path.clone() };
            }
            self.is_stopped = true;
            io_error("write", &path, error)
        })?;
        Ok(snapshot.len() as u64)
    }

    fn replace_log(&mut self, offset: i64) -> Result<(), StoreError> {
        let created = create_log(&self.files, &self.directory, &self.cluster_id, offset);
        self.log = created.map_err(|error| match error {
            // While it has its temporary name, the old log goes on.
            StoreError::Io { path, error, .. }
                if is_disk_full(&error) && self.files.remove(&temporary_path(&path)).is_ok() =>
            {
                StoreError::DiskFull { path }
            }
            error => error,
        })?;
        recovery::remove_outdated(&self.files, &self.directory, offset)
    }
}

/// A snapshot's whole file.
fn encode_snapshot(image: &MetadataImage) -> Result<Vec<u8>, StoreError> {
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
        append_snapshot_frames(&mut bytes, base_offset, chunk)?;
    }
    Ok(bytes)
}

/// One frame, or several where the records are too large for one.
fn append_snapshot_frames(
    bytes: &mut Vec<u8>,
    base_offset: i64,
    records: &[MetadataEntry],
) -> Result<(), StoreError> {
    match encode_frame(base_offset, records, FRAME_BYTES_MAX) {
        Ok(frame) => bytes.extend_from_slice(&frame),
        Err(_) if records.len() > 1 => {
            let (first, second) = records.split_at(records.len() / 2);
            append_snapshot_frames(bytes, base_offset, first)?;
            append_snapshot_frames(bytes, base_offset + first.len() as i64, second)?;
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
