//! The offsets of each partition that a time range covers.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::slice;

use ringmain_client::TopicInfo;
use ringmain_client::survey::{Found, Gap, Survey};
use ringmain_client::topics::LATEST;

/// The ListOffsets timestamp that selects the record with the highest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;
/// The year 2000. Earlier timestamps are missing, or not in milliseconds.
const PLAUSIBLE_FROM_MS: i64 = 946_684_800_000;
/// The tolerance for clock skew and out-of-order records.
const CLOCK_SLACK_MS: i64 = 60_000;

/// Unix times. `None` means the start or the end of the topic.
#[derive(Debug, Clone, Copy, Default)]
pub struct TimeRange {
    pub from_ms: Option<i64>,
    pub until_ms: Option<i64>,
}

#[derive(Debug, Clone)]
pub(super) struct PartitionWindow {
    pub partition: i32,
    pub leader: i32,
    pub offsets: Range<i64>,
    /// The last stable offset. Records from here on wait for an open transaction, and cannot be fetched.
    pub stable_end: i64,
    /// Offsets in the whole partition.
    pub retained: u64,
    /// Offsets after the range.
    pub later: u64,
    /// Whether records of the range may have been deleted.
    pub is_truncated: bool,
    /// The timestamps of the range's first and last record, if plausible. If the range ends before the partition does,
    /// only the window's highest `last_ms` is exact.
    pub first_ms: Option<i64>,
    pub last_ms: Option<i64>,
}

impl PartitionWindow {
    pub fn count(&self) -> u64 {
        length(&self.offsets)
    }
}

#[derive(Debug)]
pub(super) struct Window {
    pub partitions: Vec<PartitionWindow>,
    pub unavailable: BTreeMap<i32, Gap>,
    /// The timestamps that records in these offsets should have.
    pub plausible_ms: RangeInclusive<i64>,
    /// Whether the window starts later than requested, because of retention.
    pub is_shortened: bool,
}

impl Window {
    pub fn find(survey: &mut Survey<'_>, topic: &TopicInfo, range: TimeRange, now_ms: i64) -> Self {
        let asked = Self::list(survey, topic, range, now_ms);
        match asked.complete_from_ms() {
            None => asked,
            from_ms => Self {
                is_shortened: true,
                ..Self::list(survey, topic, TimeRange { from_ms, ..range }, now_ms)
            },
        }
    }

    pub fn count(&self) -> u64 {
        let counts = self.partitions.iter().map(PartitionWindow::count);
        counts.fold(0, u64::saturating_add)
    }

    fn list(survey: &mut Survey<'_>, topic: &TopicInfo, range: TimeRange, now_ms: i64) -> Self {
        let topics = slice::from_ref(topic);
        let ranges = survey.ranges(topics, false).remove(&topic.name);
        let mut list = |time, read_committed| {
            let mut found = survey.offsets(topics, time, read_committed);
            found.remove(&topic.name).unwrap_or_default()
        };
        let newest = list(MAX_TIMESTAMP, false);
        let stable = list(LATEST, true);
        let from_ms = range.from_ms.unwrap_or(0);
        let firsts = list(from_ms.max(PLAUSIBLE_FROM_MS), false);
        let ends = range.until_ms.map(|it| list(it, false));
        let until_ms = range.until_ms.unwrap_or(i64::MAX);
        let plausible_ms = (from_ms - CLOCK_SLACK_MS).max(PLAUSIBLE_FROM_MS)
            ..=until_ms.min(now_ms) + CLOCK_SLACK_MS;
        let plausible = |time: i64| plausible_ms.contains(&time).then_some(time);

        let ranges = ranges.unwrap_or_default();
        let (mut partitions, mut unavailable) = (Vec::new(), BTreeMap::new());
        for info in &topic.partitions {
            let of = |listed: &BTreeMap<i32, Found<(i64, i64)>>| {
                (listed.get(&info.index).cloned()).unwrap_or(Err(Gap::Omitted))
            };
            let found = of(&ranges).and_then(|(start, end)| {
                // The offset is -1 if no record is that recent.
                let within = |offset: i64| if offset < 0 { end } else { offset.min(end) };
                let (first_ms, first) = of(&firsts)?;
                let from = range.from_ms.map_or(start, |_| within(first));
                let until = match &ends {
                    Some(ends) => within(of(ends)?.1),
                    None => end,
                };
                Ok(PartitionWindow {
                    partition: info.index,
                    leader: info.leader_id,
                    offsets: from..until.max(from),
                    stable_end: of(&stable)?.1,
                    retained: length(&(start..end)),
                    later: length(&(until.max(from)..end)),
                    is_truncated: start > 0 && from == start,
                    first_ms: plausible(first_ms).filter(|_| from < until),
                    last_ms: (of(&newest).ok())
                        .and_then(|(time, _)| plausible(time))
                        .filter(|_| from < until && until == end),
                })
            });
            match found {
                Ok(partition) => partitions.push(partition),
                Err(gap) => drop(unavailable.insert(info.index, gap)),
            }
        }
        let before_ms = until_ms.min(*plausible_ms.end());
        find_last_time(&mut partitions, before_ms, |time| list(time, false));
        Self {
            partitions,
            unavailable,
            plausible_ms,
            is_shortened: false,
        }
    }

    /// Returns the time from which all busy partitions still have their records, if that cuts more than a tenth off the
    /// range. Retention by size leaves the busiest partitions the shortest history, which would hide skew and lower the
    /// rate.
    fn complete_from_ms(&self) -> Option<i64> {
        let all = || self.partitions.iter();
        let busy_from = self.count() / (2 * self.partitions.len().max(1) as u64);
        let truncated = all().filter(|it| it.is_truncated && it.count() >= busy_from);
        let complete = truncated.filter_map(|it| it.first_ms).max()?;
        let first = all().filter_map(|it| it.first_ms).min()?;
        let last = all().filter_map(|it| it.last_ms).max()?;
        (complete < last && complete - first > (last - first) / 10).then_some(complete)
    }
}

/// Among the partitions that extend beyond the range, sets `last_ms` of the one with the newest record. ListOffsets
/// finds only the first record at or after a time, so this takes a search. It starts near the range's end, where a busy
/// topic's last record is.
fn find_last_time(
    partitions: &mut [PartitionWindow],
    mut before_ms: i64,
    mut list: impl FnMut(i64) -> BTreeMap<i32, Found<(i64, i64)>>,
) {
    let is_cut = |it: &&mut PartitionWindow| it.later > 0 && it.count() > 0;
    let mut cut: Vec<_> = partitions.iter_mut().filter(is_cut).collect();
    for partition in &mut cut {
        partition.last_ms = partition.first_ms;
    }
    let mut reach_ms: i64 = 16;
    while let Some(known_ms) = cut.iter().filter_map(|it| it.last_ms).max()
        && before_ms - known_ms > 1
    {
        let probe_ms = before_ms - reach_ms.min((before_ms - known_ms) / 2);
        let found = list(probe_ms);
        let mut is_found = false;
        for partition in &mut cut {
            if let Some(Ok((time, offset))) = found.get(&partition.partition)
                && partition.offsets.contains(offset)
                && (probe_ms..before_ms).contains(time)
            {
                (partition.last_ms, is_found) = (Some(*time), true);
            }
        }
        if !is_found {
            (before_ms, reach_ms) = (probe_ms, reach_ms.saturating_mul(16));
        }
    }
}

pub(super) fn length(offsets: &Range<i64>) -> u64 {
    offsets.end.saturating_sub(offsets.start).max(0) as u64
}
