//! Finds the offsets of positions in partitions: start, end, a time, or the last records.

mod last;

use std::collections::BTreeMap;

use super::topics::{EARLIEST, LATEST, PerPartition, all_of};
use super::{ClientError, Cluster, TopicInfo};
use ringmain_base::TimestampMs;
use ringmain_base::compact::CollectCompact;

/// A position in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    Start,
    End,
    Offset(i64),
    /// The first of each partition's last N records.
    Last(i64),
    /// The first record at or after this time.
    Time(TimestampMs),
}

/// The start offset and the end offset of each partition.
pub(crate) type Ranges = BTreeMap<i32, (i64, i64)>;

/// Returns each partition's current start and end offset. [`all_of`] converts the result to [`Ranges`].
pub fn ranges(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    partitions: &[i32],
    read_committed: bool,
) -> Result<PerPartition<(i64, i64)>, ClientError> {
    let first = cluster.offsets(topic, partitions, EARLIEST, false)?;
    let mut ends = cluster.offsets(topic, partitions, LATEST, read_committed)?;
    let both = first.into_iter().filter_map(|(partition, first)| {
        let end = ends.remove(&partition)?;
        let range = first.and_then(|first| end.map(|end| (first, end)));
        Some((partition, range))
    });
    Ok(both.collect_compact())
}

/// Resolves a position to an offset in each partition of `ranges`. With `read_committed`, [`When::Last`] does not count
/// records of aborted and open transactions.
///
/// # Errors
/// A request fails, or the offset is outside a partition. The error then gives the valid range.
pub fn offsets_at(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    ranges: &Ranges,
    when: When,
    read_committed: bool,
) -> Result<BTreeMap<i32, i64>, PositionError> {
    let found = match when {
        When::Time(TimestampMs(time)) => {
            let partitions: Vec<i32> = ranges.keys().copied().collect();
            all_of(cluster.offsets(topic, &partitions, time, false)?)?
        }
        When::Last(count) => last::offsets_of_last(cluster, topic, ranges, count, read_committed)?,
        When::Start | When::End | When::Offset(_) => BTreeMap::new(),
    };
    let place = |(partition, (first, end)): (&i32, &(i64, i64))| {
        let (partition, first, end) = (*partition, *first, *end);
        let offset = match when {
            When::Start => first,
            When::End => end,
            When::Offset(offset) if (first..=end).contains(&offset) => offset,
            When::Offset(offset) => {
                return Err(PositionError::Outside {
                    topic: topic.name.clone(),
                    offset,
                    partition,
                    first,
                    end,
                });
            }
            // The offset is -1 if all records are older.
            When::Time(_) | When::Last(_) => match found.get(&partition) {
                Some(offset) if *offset >= 0 => (*offset).min(end),
                _ => end,
            },
        };
        Ok((partition, offset))
    };
    ranges.iter().map(place).collect()
}

#[derive(Debug, thiserror::Error)]
pub enum PositionError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(
        "offset {offset} is outside of partition {partition} of `{topic}`, {}; choose another, or other partitions with --partition",
        match .end == .first {
            true => format!("which is empty and goes on at {end}"),
            false => format!("which has {first} to {}", .end.saturating_sub(1)),
        }
    )]
    Outside {
        topic: String,
        offset: i64,
        partition: i32,
        first: i64,
        end: i64,
    },
}
