//! The names of a partition's files, as Kafka gives them: the base offset in 20 digits.

use std::ops::Range;

use super::log_manager::PartitionKey;
use ringmain_base::limits::FILE_NAME_BYTES_MAX;
use ringmain_base::{Offset, PartitionIndex, TopicId};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Log,
    OffsetIndex,
    TimeIndex,
    Snapshot,
    /// Aborted transactions.
    TransactionIndex,
}

impl FileKind {
    fn suffix(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::OffsetIndex => "index",
            Self::TimeIndex => "timeindex",
            Self::Snapshot => "snapshot",
            Self::TransactionIndex => "txnindex",
        }
    }
}

/// Returns the name under which a partition's folder is set aside to free its own name, shortened to the file system's
/// limit.
pub fn folder_aside(folder: &str, id: uuid::Uuid, suffix: &str) -> String {
    let suffix = format!(".{}{suffix}", id.simple());
    let kept = folder.floor_char_boundary(FILE_NAME_BYTES_MAX - suffix.len());
    format!("{}{suffix}", &folder[..kept])
}

/// Whether [`folder_aside`] could have made this name with `suffix`.
pub fn is_folder_aside(name: &str, suffix: &str) -> bool {
    let parts = name.strip_suffix(suffix).and_then(|it| it.rsplit_once('.'));
    parts.is_some_and(|(_, id)| uuid::Uuid::try_parse(id).is_ok())
}

/// Returns `TOPIC.TOPIC_ID.PARTITION` plus the suffix. The name identifies its partition even if the topic is
/// shortened.
pub(crate) fn key_aside(topic: &str, key: PartitionKey, suffix: &str) -> String {
    let suffix = format!(".{}{suffix}", key.partition);
    folder_aside(topic, key.topic_id.0, &suffix)
}

/// The partition of a name that [`key_aside`] made with `suffix`.
pub(crate) fn parse_key_aside(name: &str, suffix: &str) -> Option<PartitionKey> {
    let mut parts = name.strip_suffix(suffix)?.rsplit('.');
    let partition = parts.next()?.parse().ok()?;
    let topic_id = TopicId(uuid::Uuid::try_parse(parts.next()?).ok()?);
    Some(PartitionKey {
        topic_id,
        partition,
    })
}

/// The topic and partition of a folder named `TOPIC-PARTITION`.
pub fn parse_partition_folder(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, digits) = name.rsplit_once('-')?;
    let partition: PartitionIndex = digits.parse().ok()?;
    (partition.to_string() == digits).then_some((topic, partition))
}

/// The name of the file of `kind` at `offset`.
pub fn file_name(offset: Offset, kind: FileKind) -> String {
    format!("{:020}.{}", offset.0, kind.suffix())
}

/// Parses a file name. Returns `None` for a foreign file.
pub fn parse_file_name(name: &str) -> Option<(Offset, FileKind)> {
    let (digits, suffix) = name.split_once('.')?;
    if digits.len() != 20 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let kind = [
        FileKind::Log,
        FileKind::OffsetIndex,
        FileKind::TimeIndex,
        FileKind::Snapshot,
        FileKind::TransactionIndex,
    ]
    .into_iter()
    .find(|kind| kind.suffix() == suffix)?;
    Some((Offset(digits.parse().ok()?), kind))
}

/// Returns the name of the empty file that records a missing segment's offsets.
pub(crate) fn gap_name(gap: &Range<Offset>) -> String {
    format!("{:020}-{:020}.missing", gap.start.0, gap.end.0)
}

pub(crate) fn parse_gap_name(name: &str) -> Option<Range<Offset>> {
    let (from, until) = name.strip_suffix(".missing")?.split_once('-')?;
    let gap = Offset(from.parse().ok()?)..Offset(until.parse().ok()?);
    (!gap.is_empty() && name == gap_name(&gap)).then_some(gap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kafkas_and_foreign_names_are_left_alone() {
        assert_eq!(
            file_name(Offset(123), FileKind::Log),
            "00000000000000000123.log"
        );
        for kind in [
            FileKind::Log,
            FileKind::OffsetIndex,
            FileKind::TimeIndex,
            FileKind::Snapshot,
            FileKind::TransactionIndex,
        ] {
            let name = file_name(Offset(i64::MAX), kind);
            assert_eq!(parse_file_name(&name), Some((Offset(i64::MAX), kind)));
        }
        for name in [
            "leader-epoch-checkpoint",
            "123.log",
            "99999999999999999999.log",
            "0000000000000000012x.log",
            "00000000000000000123.log.deleted",
        ] {
            assert_eq!(parse_file_name(name), None, "{name}");
        }
    }
}
