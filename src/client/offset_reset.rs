//! Plans and applies a reset of a group's committed offsets.

use std::collections::BTreeMap;

use serde::Serialize;

use super::groups::GroupOffsets;
use super::positions::{PositionError, When, offsets_at, ranges};
use super::topics::all_of;
use super::{ClientError, Cluster, TopicInfo};
use ringmain_base::compact::CollectCompact;

#[derive(Debug, Serialize)]
pub struct Reset {
    pub topic: String,
    pub partition: i32,
    pub old_offset: Option<i64>,
    pub new_offset: i64,
}

#[derive(Debug, Clone)]
pub enum Target {
    Place(When),
    /// Relative to the committed offset, or to the log start if there is none. Clamped to the log's start and end.
    Shift(i64),
    /// By partition.
    Offsets(BTreeMap<i32, i64>),
}

#[derive(Debug)]
pub enum PlanError {
    /// The start or the end of a partition is not known. The others could be reset without it.
    Unavailable(ClientError),
    Place(PositionError),
}

impl From<PositionError> for PlanError {
    fn from(error: PositionError) -> Self {
        Self::Place(error)
    }
}

/// Computes the new offsets of `partitions` for a group whose current offsets are `committed`. Changes nothing.
pub fn plan(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    partitions: &[i32],
    committed: &GroupOffsets,
    to: &Target,
) -> Result<Vec<Reset>, PlanError> {
    let ranges = ranges(cluster, topic, partitions, false).map_err(PositionError::from)?;
    let ranges = all_of(ranges).map_err(PlanError::Unavailable)?;
    let old = |partition| committed.get(&(topic.name.clone(), partition)).copied();
    let mut new = BTreeMap::new();
    match to {
        Target::Place(when) => new = offsets_at(cluster, topic, &ranges, *when, true)?,
        Target::Shift(by) => new.extend(ranges.iter().map(|(partition, (start, end))| {
            let shifted = old(*partition).unwrap_or(*start).saturating_add(*by);
            (*partition, shifted.min(*end).max(*start))
        })),
        Target::Offsets(offsets) => {
            for (partition, range) in ranges {
                if let Some(offset) = offsets.get(&partition) {
                    let one = BTreeMap::from([(partition, range)]);
                    new.extend(offsets_at(
                        cluster,
                        topic,
                        &one,
                        When::Offset(*offset),
                        true,
                    )?);
                }
            }
        }
    }
    let resets = new.into_iter().map(|(partition, new_offset)| Reset {
        topic: topic.name.clone(),
        partition,
        old_offset: old(partition),
        new_offset,
    });
    Ok(resets.collect())
}

/// Whether the group has committed a different offset in any of the partitions since the reset was planned.
pub fn is_outdated(resets: &[Reset], committed: &GroupOffsets) -> bool {
    let now = |it: &Reset| committed.get(&(it.topic.clone(), it.partition)).copied();
    resets.iter().any(|it| it.old_offset != now(it))
}

/// A group can be reset only while this is 0.
pub fn member_count(cluster: &mut Cluster, group: &str) -> Result<usize, ClientError> {
    let info = cluster.call_coordinator(group, |coordinator| coordinator.group(group))?;
    Ok(info.map_or(0, |info| info.members.len()))
}

/// Returns the number of offsets that were set.
pub fn apply(cluster: &mut Cluster, group: &str, resets: &[Reset]) -> Result<usize, ClientError> {
    let new: GroupOffsets = resets
        .iter()
        .map(|reset| ((reset.topic.clone(), reset.partition), reset.new_offset))
        .collect_compact();
    cluster.call_coordinator(group, |coordinator| {
        match coordinator.describe_share_group(group)? {
            Some(_) => coordinator.reset_share_offsets(group, &new),
            None => coordinator.commit_offsets(group, ("", -1), &new),
        }
    })?;
    Ok(new.len())
}
