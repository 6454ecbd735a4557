//! Interprets ListOffsets requests, and resolves those that need no log search.

use ringmain_base::{LeaderEpoch, Offset, TimestampMs};

use super::epochs::LeaderEpochs;
use super::error::PartitionError;
use super::state::{Isolation, PartitionState};

#[cfg(test)]
mod tests;

/// The special timestamps, with the first version of ListOffsets that knows each.
const LATEST: (i64, i16) = (-1, 1);
const EARLIEST: (i64, i16) = (-2, 1);
/// KIP-734.
const MAX_TIMESTAMP: (i64, i16) = (-3, 7);
/// KIP-405.
const EARLIEST_LOCAL: (i64, i16) = (-4, 8);
/// KIP-1005.
const LATEST_TIERED: (i64, i16) = (-5, 9);
/// KIP-1023.
const EARLIEST_PENDING_UPLOAD: (i64, i16) = (-6, 11);

/// A record's position as ListOffsets reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedOffset {
    pub timestamp: TimestampMs,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
}

impl ListedOffset {
    /// "No such record": all -1.
    pub const NONE: Self = Self {
        timestamp: TimestampMs::NONE,
        offset: Offset::UNKNOWN,
        leader_epoch: LeaderEpoch::UNKNOWN,
    };
}

/// How to resolve one partition. A search result counts only if it is below `below`; see [`confine`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    Resolved(ListedOffset),
    /// The first record at or after the timestamp.
    FindTimestamp {
        timestamp: TimestampMs,
        below: Offset,
    },
    /// The first record with the largest timestamp of the log, when it is committed.
    FindMaxTimestamp,
}

/// Whether the result depends on the records' timestamps.
pub(crate) fn is_search(timestamp: i64) -> bool {
    timestamp >= 0 || timestamp == MAX_TIMESTAMP.0
}

pub(crate) fn is_earliest(timestamp: i64) -> bool {
    timestamp == EARLIEST.0
}

/// Plans the lookup. Searches cover only the local log. With [`Isolation::LogEnd`] a follower also responds, for its
/// own log.
///
/// # Errors
/// Those of `check_leadership`; `UnsupportedTimestamp`; `OffsetNotAvailable` for "latest" just
/// after an election.
pub(crate) fn plan(
    timestamp: i64,
    version: i16,
    claimed_epoch: LeaderEpoch,
    isolation: Isolation,
    state: &PartitionState,
    epochs: &LeaderEpochs,
) -> Result<Plan, PartitionError> {
    check_version(timestamp, version)?;
    match isolation {
        Isolation::LogEnd => state.check_leader_epoch(claimed_epoch)?,
        Isolation::HighWatermark | Isolation::Committed => state.check_leadership(claimed_epoch)?,
    }
    let below = state.visible_end(isolation);
    if timestamp == LATEST.0 {
        state.check_latest_known(isolation)?;
        return Ok(Plan::Resolved(ListedOffset {
            timestamp: TimestampMs::NONE,
            offset: below,
            leader_epoch: state.leader_epoch(),
        }));
    }
    let at = |offset| ListedOffset {
        timestamp: TimestampMs::NONE,
        offset,
        leader_epoch: epochs.epoch_at(offset).unwrap_or(LeaderEpoch::UNKNOWN),
    };
    let earliest = state.earliest_offset();
    if timestamp == EARLIEST.0 {
        return Ok(Plan::Resolved(at(earliest)));
    }
    if timestamp == EARLIEST_LOCAL.0 {
        return Ok(Plan::Resolved(at(state.log_start().max(earliest))));
    }
    if timestamp == LATEST_TIERED.0 || timestamp == EARLIEST_PENDING_UPLOAD.0 {
        let Some(tier) = state.tier() else {
            return Ok(Plan::Resolved(ListedOffset::NONE));
        };
        let found = match timestamp == LATEST_TIERED.0 {
            true => tier.has_records().then(|| ListedOffset {
                leader_epoch: tier.end.epoch,
                ..at(tier.end.offset.plus(-1))
            }),
            false => Some(at(tier.end.offset.max(earliest))),
        };
        return confine(found, below, isolation, state).map(Plan::Resolved);
    }
    if timestamp == MAX_TIMESTAMP.0 {
        return Ok(Plan::FindMaxTimestamp);
    }
    Ok(Plan::FindTimestamp {
        timestamp: TimestampMs(timestamp),
        below,
    })
}

fn check_version(timestamp: i64, version: i16) -> Result<(), PartitionError> {
    let known = [
        LATEST,
        EARLIEST,
        MAX_TIMESTAMP,
        EARLIEST_LOCAL,
        LATEST_TIERED,
        EARLIEST_PENDING_UPLOAD,
    ];
    let is_known = known
        .iter()
        .any(|(special, since)| *special == timestamp && version >= *since);
    if timestamp >= 0 || is_known {
        Ok(())
    } else {
        Err(PartitionError::UnsupportedTimestamp { timestamp, version })
    }
}

/// Returns the result of a log search, unless the record that was found is not visible yet.
///
/// # Errors
/// `OffsetNotAvailable` when nothing visible was found just after an election.
pub(crate) fn confine(
    found: Option<ListedOffset>,
    below: Offset,
    isolation: Isolation,
    state: &PartitionState,
) -> Result<ListedOffset, PartitionError> {
    match found {
        Some(listed) if listed.offset < below => Ok(listed),
        _ => {
            state.check_latest_known(isolation)?;
            Ok(ListedOffset::NONE)
        }
    }
}
