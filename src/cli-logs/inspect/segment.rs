//! Verifies one segment and its indexes from start to end.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use super::backlog::SegmentView;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_protocol::batch::Attributes;
use ringmain_storage::index::{
    OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TimeEntry, decode_offsets, decode_times,
};
use ringmain_storage::log::scan::Found;
use ringmain_storage::partition_files::LEADER_EPOCH_CHECKPOINT;
use ringmain_storage::{BatchFault, BatchView};

const WRONG_EPOCH_ADVICE: &str = "`ringmain log salvage DATA_DIR` corrects that, and loses no record. \
    If it finds nothing, remove leader-epoch-checkpoint, which the next start makes again";

/// A problem or note about a file.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Finding {
    pub file: PathBuf,
    /// In bytes from the file's start.
    pub position: Option<u64>,
    pub what: String,
    /// False if nothing is lost, or the next start repairs it.
    #[serde(skip)]
    pub(crate) is_damage: bool,
}

/// What follows the last valid batch of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tail {
    /// Nothing.
    Clean,
    /// Zeros: preallocated space.
    Reserved { position: u64 },
    /// Bytes that are not a valid batch.
    Bad { position: u64, fault: BatchFault },
}

/// The result of reading a segment.
#[derive(Debug, Clone, Copy)]
pub struct Walked {
    /// The offset after the last valid batch, or else the base offset.
    pub end: Offset,
    pub records: u64,
    /// Records that a power cut removed from the file ahead of a backlog run, and that a commit log still has.
    pub records_in_commit_logs: u64,
    pub bytes: u64,
    pub tail: Tail,
    /// The number of offset gaps.
    pub gaps: u64,
    pub first_gap: Option<Gap>,
}

/// Offsets that are missing before a batch.
#[derive(Debug, Clone, Copy)]
pub struct Gap {
    /// The byte position of the batch after the gap.
    pub position: u64,
    pub from: Offset,
    pub until: Offset,
}

/// What is known of a segment before it is read.
pub(super) struct Expected<'a> {
    pub base: Offset,
    pub is_last: bool,
    /// A byte position up to which the segment is known to be flushed, and the next offset at that position.
    pub flushed: Option<(u64, Offset)>,
    /// Maps an offset to the end of the contiguous records that the commit logs have from there on.
    pub covered: &'a dyn Fn(Offset) -> Offset,
    pub epochs: &'a mut Epochs,
}

/// Checks the leader epochs of a log's batches, which no CRC covers.
#[derive(Default)]
pub(super) struct Epochs {
    /// From `leader-epoch-checkpoint`.
    listed: Vec<(LeaderEpoch, Offset)>,
    /// From this offset on, that file may lack epochs.
    listed_below: Offset,
    /// The epoch of the last batch that passed the check.
    previous: Option<LeaderEpoch>,
}

impl Epochs {
    pub fn new(listed: Vec<(LeaderEpoch, Offset)>, listed_below: Offset) -> Self {
        Self {
            listed,
            listed_below,
            previous: None,
        }
    }

    /// Returns a description of the problem if the next batch's epoch is wrong.
    fn check(&mut self, batch: &BatchView<'_>) -> Option<String> {
        if batch.records_count() == 0 {
            return None;
        }
        let (found, last) = (batch.leader_epoch(), batch.last_offset());
        let later = self.listed.partition_point(|it| it.1 <= last);
        let lowest = self.previous.unwrap_or(LeaderEpoch::UNKNOWN);
        let what = match later.checked_sub(1).map(|it| self.listed[it].0) {
            Some(listed) if listed == found => None,
            Some(listed) if last < self.listed_below => {
                Some(format!("and {LEADER_EPOCH_CHECKPOINT} has {listed}"))
            }
            _ if found < lowest => Some(format!("which is less than the {lowest} before it")),
            _ => None,
        };
        if what.is_none() {
            self.previous = Some(found);
        }
        let offset = batch.base_offset();
        what.map(|it| format!("the batch at offset {offset} has the leader epoch {found}, {it}; {WRONG_EPOCH_ADVICE}"))
    }
}

/// Reads every batch of a segment, verifies its checksum, and compares both indexes with the batches.
pub(super) async fn walk_segment(
    path: &Path,
    segment: &SegmentView,
    expected: Expected<'_>,
    findings: &mut Vec<Finding>,
    mut progress: impl FnMut(u64),
) -> io::Result<Walked> {
    let (base, is_last, mut flushed) = (expected.base, expected.is_last, expected.flushed);
    let (size_bytes, mut scanner) = (segment.size_bytes, segment.walk());
    let mut indexes = Indexes::read(path, base, size_bytes, findings)?;
    if !is_last {
        indexes.report_missing(findings);
    }
    let mut walked = Walked {
        end: base,
        records: 0,
        records_in_commit_logs: 0,
        bytes: size_bytes,
        tail: Tail::Clean,
        gaps: 0,
        first_gap: None,
    };
    let (mut position, mut has_wrong_epoch) = (0, false);
    loop {
        let fault = match scanner.batch_at(position, None).await? {
            Found::End => break,
            Found::Batch(batch) => {
                if batch.base_offset() < walked.end {
                    let what = format!(
                        "a batch begins at offset {}, where {} or later is due; restore the file from a backup",
                        batch.base_offset(),
                        walked.end
                    );
                    findings.push(damage(path, Some(position), what));
                } else if batch.base_offset() > walked.end {
                    walked.gaps += 1;
                    walked.first_gap = walked.first_gap.or(Some(Gap {
                        position,
                        from: walked.end,
                        until: batch.base_offset(),
                    }));
                }
                if let Some(what) = expected.epochs.check(&batch)
                    && !std::mem::replace(&mut has_wrong_epoch, true)
                {
                    findings.push(damage(path, Some(position), what));
                }
                if flushed == Some((position, batch.base_offset())) {
                    flushed = None;
                }
                indexes.compare(position, &batch, findings);
                if !Attributes(batch.attributes()).is_control() {
                    walked.records += u64::try_from(batch.records_count()).unwrap_or(0);
                }
                walked.end = walked.end.max(batch.last_offset().next());
                position += batch.len() as u64;
                progress(batch.len() as u64);
                continue;
            }
            Found::Bad(fault) => fault,
        };
        // A run (consecutive batches in the backlog) may follow bytes that were written without an fsync, because a
        // commit log has them.
        if is_last
            && flushed.is_none_or(|flushed| flushed == (position, walked.end))
            && let Some(next) = segment.next_span(position)
            && let Found::Batch(batch) = scanner.header_at(next).await?
            && walked.end < batch.base_offset()
            && batch.base_offset() <= (expected.covered)(walked.end)
        {
            walked.records_in_commit_logs += batch.base_offset().0.abs_diff(walked.end.0);
            (position, walked.end, flushed) = (next, batch.base_offset(), None);
            indexes.offsets.clear();
            indexes.times.clear();
            continue;
        }
        if scanner.is_blank_at(position).await? {
            walked.tail = Tail::Reserved { position };
            break;
        }
        // If only a batch's contents are corrupt, its length still leads to the next batch.
        let len = match (fault, scanner.header_at(position).await?) {
            (BatchFault::Checksum { .. }, Found::Batch(batch)) => batch.len() as u64,
            _ => 0,
        };
        let is_followed = len > 0
            && matches!(
                scanner.batch_at(position + len, None).await?,
                Found::Batch(_)
            );
        if !is_followed {
            walked.tail = Tail::Bad { position, fault };
            break;
        }
        let what = format!(
            "the batch at offset {} is damaged: {fault}; restore the file from a backup",
            walked.end
        );
        findings.push(damage(path, Some(position), what));
        if let Found::Batch(damaged) = scanner.header_at(position).await? {
            // The damage may be in the batch's timestamp.
            indexes.times.clear();
            indexes.compare(position, &damaged, findings);
            walked.end = walked.end.max(damaged.last_offset().next());
        }
        position += len;
    }
    indexes.finish(position, walked.end, findings);
    if let Some((due, offset)) = flushed.filter(|flushed| *flushed != (position, walked.end)) {
        let what = format!(
            "offset {offset} was flushed up to there, and no batch ends there: the file is not what it was; restore it from a backup"
        );
        findings.push(damage(path, Some(due), what));
    }
    Ok(walked)
}

/// The entries of both indexes that have not been checked yet.
struct Indexes {
    base: Offset,
    offsets_path: PathBuf,
    offsets: VecDeque<OffsetEntry>,
    times_path: PathBuf,
    times: VecDeque<TimeEntry>,
    /// The highest timestamp of the preceding batches.
    newest: TimestampMs,
    /// The offset of the last offset index entry that was checked.
    last_indexed: Option<Offset>,
}

impl Indexes {
    fn read(
        log: &Path,
        base: Offset,
        size_bytes: u64,
        findings: &mut Vec<Finding>,
    ) -> io::Result<Self> {
        let offsets_path = log.with_extension("index");
        let times_path = log.with_extension("timeindex");
        let offsets = read_index(&offsets_path, OFFSET_ENTRY_BYTES, findings, |bytes| {
            decode_offsets(bytes, size_bytes)
        })?;
        let times = read_index(&times_path, TIME_ENTRY_BYTES, findings, decode_times)?;
        Ok(Self {
            base,
            offsets: offsets.into(),
            offsets_path,
            times: times.into(),
            times_path,
            newest: TimestampMs::NONE,
            last_indexed: None,
        })
    }

    /// Reports missing index files. Only the newest segment may have its indexes solely in the broker's memory.
    fn report_missing(&self, findings: &mut Vec<Finding>) {
        for path in [&self.offsets_path, &self.times_path] {
            if !path.exists() {
                findings.push(Finding {
                    file: path.clone(),
                    position: None,
                    what: "it is missing; the next start makes it again".to_owned(),
                    is_damage: false,
                });
            }
        }
    }

    /// Checks the index entries up to this batch. A lookup starts at an entry, so no record that it should find may
    /// precede the entry.
    fn compare(&mut self, position: u64, batch: &BatchView<'_>, findings: &mut Vec<Finding>) {
        while let Some(entry) = self.offsets.front().copied() {
            let points_to = u64::try_from(entry.position).unwrap_or(0);
            if points_to > position {
                break;
            }
            self.offsets.pop_front();
            let offset = self.base.plus(entry.relative.into());
            self.last_indexed = Some(offset);
            if points_to != position || batch.base_offset() > offset {
                let what = format!("offset {offset} is not at byte {points_to}, where it says");
                findings.push(wrong_index(&self.offsets_path, what));
                self.offsets.clear();
            }
        }
        while let Some(entry) = self.times.front().copied() {
            let offset = self.base.plus(entry.relative.into());
            if offset > batch.last_offset() {
                break;
            }
            self.times.pop_front();
            let newest = self.newest.max(batch.max_timestamp());
            if self.newest > entry.timestamp || newest < entry.timestamp {
                let what = format!(
                    "it says that {} is the newest record up to offset {offset}, and that is {newest}",
                    entry.timestamp
                );
                findings.push(wrong_index(&self.times_path, what));
                self.times.clear();
            }
        }
        self.newest = self.newest.max(batch.max_timestamp());
    }

    /// `position` and `end` are where the segment's batches end.
    fn finish(self, position: u64, end: Offset, findings: &mut Vec<Finding>) {
        let ahead = self
            .offsets
            .front()
            .map(|entry| self.base.plus(entry.relative.into()))
            .or(self.last_indexed.filter(|offset| *offset >= end));
        if let Some(offset) = ahead {
            let what = format!(
                "it knows offset {offset}, and the segment ends before {end} at byte {position}"
            );
            findings.push(wrong_index(&self.offsets_path, what));
        }
    }
}

fn damage(path: &Path, position: Option<u64>, what: String) -> Finding {
    Finding {
        file: path.to_owned(),
        position,
        what,
        is_damage: true,
    }
}

fn wrong_index(path: &Path, what: String) -> Finding {
    let what = format!("{what}; remove the file, the next start makes it again");
    damage(path, None, what)
}

/// Returns the entries of an index, or none if the file is missing.
fn read_index<T>(
    path: &Path,
    entry_bytes: usize,
    findings: &mut Vec<Finding>,
    decode: impl FnOnce(&[u8]) -> Result<Vec<T>, String>,
) -> io::Result<Vec<T>> {
    let mut bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    // Kafka preallocates the index files of its newest segment, and a kill leaves the trailing zeros.
    while bytes.len() >= entry_bytes
        && bytes[bytes.len() - entry_bytes..]
            .iter()
            .all(|byte| *byte == 0)
    {
        bytes.truncate(bytes.len() - entry_bytes);
    }
    Ok(decode(&bytes).unwrap_or_else(|reason| {
        findings.push(wrong_index(path, reason));
        Vec::new()
    }))
}
