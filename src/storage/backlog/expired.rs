//! Bounds the disk space of expired records, which stay in a backlog file as long as it has any live records.

/// A file's other records often expire in the same retention pass, which saves their write-back.
pub(super) const GRACE_MS: i64 = 2_000;

/// Files are written back while more than 1/N of the backlog has expired.
const TOLERATED_PART: u64 = 4;

/// Expired records never block new files while they total less than this many files.
const STOPPING_FILES_MIN: u64 = 4;

#[derive(Debug, Clone, Copy)]
pub(super) struct PartlyExpired {
    pub number: u64,
    pub size_bytes: u64,
    pub expired_bytes: u64,
}

/// Returns the number of the last file to write back regardless of load, if any. `files` are in ascending order.
pub(super) fn due_through(files: &[PartlyExpired], mut backlog_bytes: u64) -> Option<u64> {
    let mut expired_bytes: u64 = files.iter().map(|it| it.expired_bytes).sum();
    let mut due = None;
    for file in files {
        if expired_bytes <= backlog_bytes / TOLERATED_PART {
            break;
        }
        expired_bytes -= file.expired_bytes;
        backlog_bytes = backlog_bytes.saturating_sub(file.size_bytes);
        due = Some(file.number);
    }
    due
}

/// Whether write-back of partly expired files is so far behind that no new file may be created. That is so while over
/// half of the backlog has expired.
pub(super) fn stops_new_files(expired_bytes: u64, backlog_bytes: u64, file_bytes: u64) -> bool {
    expired_bytes > (backlog_bytes / 2).max(STOPPING_FILES_MIN * file_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_files_are_written_back_until_at_most_a_quarter_of_the_rest_has_expired() {
        for (expired, backlog_bytes, expected) in [
            (&[][..], 0, None),
            (&[90, 90], 10_000, None),
            (&[90, 90, 10], 400, Some(2)),
            (&[10, 90, 90], 300, Some(3)),
        ] {
            let files = (1..).zip(expired).map(|(number, bytes)| PartlyExpired {
                number,
                size_bytes: 100,
                expired_bytes: *bytes,
            });
            let due = due_through(&files.collect::<Vec<_>>(), backlog_bytes);
            assert_eq!(due, expected, "{expired:?} of {backlog_bytes}");
        }
    }

    #[test]
    fn only_a_large_backlog_that_has_mostly_expired_gets_no_new_file() {
        assert!(stops_new_files(600, 1_000, 100));
        assert!(!stops_new_files(600, 2_000, 100));
        assert!(!stops_new_files(290, 300, 100));
    }
}
