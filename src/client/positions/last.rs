//! Finds where the last records of partitions begin.
//!
//! Transaction markers, aborted records and compaction leave offsets without a record, so the records have to be read.
//! A fetch only reads forward, so each partition is read in growing windows from its end.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use super::Ranges;
use crate::consumer::{Consumer, ConsumerOptions, Event, Next, PartitionRange};
use crate::topics::{LATEST, all_of};
use crate::{ClientError, Cluster, TopicInfo};
use ringmain_base::compact::CollectCompact;

/// A window spans this many offsets more than the number of records still needed. Each further round multiplies the
/// slack.
const FIRST_SLACK: i64 = 16;
const SLACK_GROWTH: i64 = 8;

/// The search in one partition.
#[derive(Debug)]
struct Search {
    /// The offsets that no finished window has covered.
    unread: Range<i64>,
    /// The records still needed after the finished windows.
    missing: i64,
    /// The offsets of the current window's last records, as runs without gaps.
    runs: VecDeque<Range<i64>>,
    /// Records in `runs`; at most `missing`.
    found: i64,
}

impl Search {
    fn new(unread: Range<i64>, count: i64) -> Self {
        Self {
            unread,
            missing: count,
            runs: VecDeque::new(),
            found: 0,
        }
    }

    fn window(&self, slack: i64) -> Range<i64> {
        let length = self.missing.saturating_add(slack);
        (self.unread.end.saturating_sub(length)).max(self.unread.start)..self.unread.end
    }

    /// The caller must add the window's records in offset order.
    fn add(&mut self, offset: i64) {
        match self.runs.back_mut() {
            Some(run) if run.end == offset => run.end += 1,
            _ => self.runs.push_back(offset..offset + 1),
        }
        if self.found < self.missing {
            self.found += 1;
        } else if let Some(oldest) = self.runs.front_mut() {
            oldest.start += 1;
            if oldest.is_empty() {
                self.runs.pop_front();
            }
        }
    }

    fn finish_window(&mut self, slack: i64) {
        self.unread.end = match self.runs.front() {
            Some(oldest) if self.found == self.missing => oldest.start,
            _ => self.window(slack).start,
        };
        self.missing -= std::mem::take(&mut self.found);
        self.runs.clear();
    }

    fn result(&self) -> Option<i64> {
        if self.missing == 0 {
            return Some(self.unread.end);
        }
        let length = self.unread.end.saturating_sub(self.unread.start);
        (length <= self.missing).then_some(self.unread.start)
    }
}

/// In each partition, the offset from which a consumer gets `count` records, or the start if it has fewer.
pub(super) fn offsets_of_last(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    ranges: &Ranges,
    count: i64,
    read_committed: bool,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let mut stable_ends = BTreeMap::new();
    if read_committed && count > 0 {
        let partitions: Vec<i32> = ranges.keys().copied().collect();
        stable_ends = all_of(cluster.offsets(topic, &partitions, LATEST, true)?)?;
    }
    let searches = ranges.iter().map(|(partition, &(start, end))| {
        let end = stable_ends.get(partition).map_or(end, |it| end.min(*it));
        (*partition, Search::new(start..end, count))
    });
    let mut searches: BTreeMap<i32, Search> = searches.collect_compact();
    let (mut offsets, mut slack) = (BTreeMap::new(), FIRST_SLACK);
    loop {
        for (partition, search) in &searches {
            offsets.extend(search.result().map(|it| (*partition, it)));
        }
        searches.retain(|partition, _| !offsets.contains_key(partition));
        if searches.is_empty() {
            return Ok(offsets);
        }
        read_windows(cluster, topic, &mut searches, slack, read_committed)?;
        slack = slack.saturating_mul(SLACK_GROWTH);
    }
}

fn read_windows(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    searches: &mut BTreeMap<i32, Search>,
    slack: i64,
    read_committed: bool,
) -> Result<(), ClientError> {
    let stretches = searches.iter().map(|(partition, search)| {
        let window = search.window(slack);
        PartitionRange {
            partition: *partition,
            next: window.start,
            end: Some(window.end),
        }
    });
    let options = ConsumerOptions {
        read_committed,
        timeout: Some(cluster.options().timeout),
    };
    let mut consumer = Consumer::start(cluster, &[(topic, stretches.collect())], options)?;
    loop {
        let batch = match consumer.next(Duration::from_secs(1))? {
            Next::Event(_, Event::Batch(batch)) => batch,
            Next::Event(..) | Next::Nothing => continue,
            Next::End => break,
        };
        let Some(search) = searches.get_mut(&batch.partition) else {
            continue;
        };
        for record in batch.records() {
            let record = record.map_err(|error| ClientError::Records {
                topic: topic.name.clone(),
                partition: batch.partition,
                offset: batch.next_offset() - 1,
                reason: error.to_string(),
            })?;
            search.add(record.offset.0);
        }
    }
    searches.values_mut().for_each(|it| it.finish_window(slack));
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_result_is_followed_by_exactly_the_last_records(
            offsets in prop::collection::btree_set(5_i64..300, 0..100),
            count in 0_i64..120,
            slack in 0_i64..20,
        ) {
            let mut search = Search::new(5..300, count);
            let start = loop {
                if let Some(start) = search.result() {
                    break start;
                }
                offsets.range(search.window(slack)).for_each(|it| search.add(*it));
                search.finish_window(slack);
            };
            prop_assert_eq!(offsets.range(start..).count(), offsets.len().min(count as usize));
        }
    }
}
