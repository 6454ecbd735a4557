//! The results of a verification, for the text and JSON output.

use std::path::PathBuf;

use serde::Serialize;

use super::{Finding, Verification};

#[derive(Debug, Default, Serialize)]
pub struct Findings {
    /// The first of `dirs`.
    pub dir: PathBuf,
    pub dirs: Vec<PathBuf>,
    pub(crate) is_sound: bool,
    pub partitions: u64,
    pub segments: u64,
    pub records: u64,
    /// Records that are only in a commit log. The next start moves them to their segments.
    pub(crate) records_in_commit_logs: u64,
    pub bytes: u64,
    /// The part of `bytes` that is in the backlog, and may be missing from the segments' files.
    pub(crate) bytes_in_backlog: u64,
    pub(crate) damages: Vec<Finding>,
    pub notes: Vec<Finding>,
}

impl Verification {
    pub(super) fn finish(mut self) -> Findings {
        self.bar.finish_and_clear();
        let findings = self.findings.into_iter();
        (self.found.damages, self.found.notes) = findings.partition(|it| it.is_damage);
        self.found.is_sound = self.found.damages.is_empty();
        self.found
    }
}
