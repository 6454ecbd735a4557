//! The errors of a log, with one enum per operation.

use std::io;
use std::path::PathBuf;

use rustix::io::Errno;

use ringmain_base::Offset;
use ringmain_io::error::errno_of;

/// The ending of messages about lost records.
pub const SALVAGE_ADVICE: &str =
    "run `ringmain log salvage DATA_DIR` to give up what is lost and keep all other records";

/// The continuation of messages about a discarded torn tail.
pub const TORN_TAIL_CAUSES: &str =
    "a crash interrupted the write, or it was the last one before a crash and is damaged";

/// A log could not be opened. Its partition is offline until an operator intervenes.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Acknowledged records are damaged or missing; nothing was changed.
    #[error(
        "{} is damaged at byte {position}: {reason}. Records below offset {durable_offset} were acknowledged and are not all readable, so nothing was cut. Unless another replica can lead, stop the node, and put back a copy that has all of them, or {SALVAGE_ADVICE}",
        file.display()
    )]
    Corrupt {
        file: PathBuf,
        position: u64,
        durable_offset: Offset,
        reason: String,
    },
    #[error("cannot open the log in {}: {source}", dir.display())]
    Io { dir: PathBuf, source: io::Error },
}

/// Why a replica stays offline.
#[derive(Debug)]
pub struct OpenFailure {
    pub reason: String,
    /// A file could not be created or grow. That also happens with free bytes, for lack of inodes or quota.
    pub lacks_space: bool,
}

impl OpenFailure {
    pub fn io(context: std::fmt::Arguments<'_>, error: &io::Error) -> Self {
        Self {
            reason: format!("{context}: {error}"),
            lacks_space: is_full(error),
        }
    }
}

impl From<String> for OpenFailure {
    fn from(reason: String) -> Self {
        Self {
            reason,
            lacks_space: false,
        }
    }
}

impl From<OpenError> for OpenFailure {
    fn from(error: OpenError) -> Self {
        Self {
            lacks_space: matches!(&error, OpenError::Io { source, .. } if is_full(source)),
            reason: error.to_string(),
        }
    }
}

/// An append was refused; nothing changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The caller's batch does not continue the log.
    #[error(
        "batch {base_offset}..={last_offset} does not continue the log, which ends at {expected}"
    )]
    OutOfOrder {
        expected: Offset,
        base_offset: Offset,
        last_offset: Offset,
    },
    #[error("a batch of {len} bytes exceeds the segment size of {segment_bytes} bytes")]
    TooLarge { len: usize, segment_bytes: u64 },
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Why a log currently accepts or acknowledges no appends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// Retriable: pending batches are written when there is space again.
    #[error("no space left on the device")]
    StorageFull,
    /// A write or flush failed, and the device's contents are unknown until recovery. Or one of several disks is
    /// stalled, which may be temporary.
    #[error("the log has failed: {reason}")]
    Failed { reason: String },
    #[error("the log is closed")]
    Closed,
}

/// A read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("offset {offset} is outside of {start}..={end}")]
    OffsetOutOfRange {
        offset: Offset,
        start: Offset,
        end: Offset,
    },
    #[error("{} is damaged at byte {position}: {reason}", file.display())]
    Corrupt {
        file: PathBuf,
        position: u64,
        reason: String,
    },
    #[error("cannot read {}: {source}", file.display())]
    Io { file: PathBuf, source: io::Error },
    #[error("the log is closed")]
    Closed,
}

/// Whether a read failed because of the medium or the file system, and not for lack of a resource or a permission.
pub fn is_unreadable(error: &io::Error) -> bool {
    matches!(
        errno_of(error),
        Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN | Errno::NODATA)
    )
}

/// Whether a file cannot grow: the file system or a quota is full, or the file has reached `ulimit -f`.
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    ) || errno_of(error) == Some(Errno::FBIG)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use ringmain_io::device::is_device_error;
    use ringmain_io::error::with_path;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}; check the disk")]
    struct WithAdvice(#[source] io::Error);

    #[test]
    fn a_fault_of_the_disk_is_known_by_its_errno_and_not_by_its_text() {
        let named = |errno: Errno| with_path(Path::new("/data"), errno.into());
        for (error, expected) in [
            (io::Error::from(Errno::IO), true),
            (named(Errno::IO), true),
            (io::Error::other(named(Errno::UCLEAN)), true),
            (io::Error::other(WithAdvice(named(Errno::IO))), true),
            (named(Errno::MFILE), false),
            (io::Error::other(format!("no folder {}", Errno::IO)), false),
        ] {
            assert_eq!(is_unreadable(&error), expected, "{error}");
            assert_eq!(is_device_error(&error), expected, "{error}");
        }
        assert!(is_full(&named(Errno::NOSPC)));
    }
}
