//! The dry run's search for message formats 0 and 1. No setting reveals them, since a compacted topic keeps such
//! records through all upgrades. They are a partition's oldest records, so only the first batch is read.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::api::Note;
use super::fetcher::RESPONSE_BYTES_MAX;
use super::source::Source;
use ringmain_base::text::counted;
use ringmain_client::source::{FetchLimits, SourceFetch, SourceFetched};
use ringmain_engine::partition::mirror::explain_old_format;

const SEARCH_TIME_MAX: Duration = Duration::from_secs(60);
const PARTITIONS_PER_FETCH: usize = 1000;
/// A broker omits a batch above the limit, unless it is the response's first. So the limit starts at this value and
/// grows.
const PARTITION_BYTES_MIN: i32 = 1 << 10;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const FETCH_BYTES: i32 = 8 << 20;
const FETCH_WAIT_MS: i32 = 500;

/// The log starts of partitions with records, by the address of their leader.
pub(super) type LogStarts<'a> = BTreeMap<&'a str, Vec<SourceFetch<'a>>>;

/// A note for each topic with an old format, and for each that could not be checked.
pub(super) fn check(source: &mut Source, starts: &LogStarts<'_>) -> Vec<Note> {
    let (deadline, mut findings) = (Instant::now() + SEARCH_TIME_MAX, Findings::default());
    for (address, partitions) in starts {
        for chunk in partitions.chunks(PARTITIONS_PER_FETCH) {
            findings.search(chunk.to_vec(), |wanted, limits| {
                let fetched = source.call(address, |client| {
                    if client.throttled_until().max(Some(Instant::now())) > Some(deadline) {
                        return Ok(Vec::new());
                    }
                    client.set_response_bytes_max(RESPONSE_BYTES_MAX);
                    client.fetch_from_source(wanted, limits)
                });
                fetched.unwrap_or_default()
            });
        }
    }
    findings.into_notes()
}

/// Both maps are keyed by topic.
#[derive(Default)]
struct Findings<'a> {
    old: BTreeMap<&'a str, String>,
    unread_partitions: BTreeMap<&'a str, u64>,
}

impl<'a> Findings<'a> {
    /// `fetch` returns no results to end the search.
    fn search(
        &mut self,
        mut unread: Vec<SourceFetch<'a>>,
        mut fetch: impl FnMut(&[SourceFetch<'a>], FetchLimits) -> Vec<Option<SourceFetched>>,
    ) {
        let mut limits = FetchLimits {
            wait_ms: FETCH_WAIT_MS,
            bytes: FETCH_BYTES,
            partition_bytes: PARTITION_BYTES_MIN,
        };
        while !unread.is_empty() {
            let mut results = fetch(&unread, limits).into_iter();
            let (has_failed, mut bytes) = (results.as_slice().is_empty(), 0);
            unread.retain(|asked| {
                let batches = results
                    .next()
                    .flatten()
                    .map(|it| it.batches)
                    .unwrap_or_default();
                if let Some(reason) = explain_old_format(&batches) {
                    let reason = format!("partition {} begins with {reason}", asked.partition);
                    self.old.entry(asked.topic).or_insert(reason);
                }
                bytes += batches.len();
                batches.is_empty()
            });
            if has_failed || (bytes == 0 && limits.partition_bytes == PARTITION_BYTES_MAX) {
                break;
            }
            if bytes < FETCH_BYTES as usize / 2 {
                limits.partition_bytes = (4 * limits.partition_bytes).min(PARTITION_BYTES_MAX);
            }
        }
        for asked in unread {
            *self.unread_partitions.entry(asked.topic).or_default() += 1;
        }
    }

    fn into_notes(self) -> Vec<Note> {
        let mut reasons = self.old;
        for (topic, count) in self.unread_partitions {
            reasons.entry(topic).or_insert_with(|| format!(
                "any records from before Kafka 0.11; the first batch of {} could not be read in time to rule them out, so repeat the dry run with --topic",
                counted(count, "partition")
            ));
        }
        reasons
            .into_iter()
            .map(|(topic, reason)| Note::new("topic", topic, reason))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;

    #[test]
    fn an_old_batch_is_found_behind_large_ones_and_an_unread_partition_is_named() {
        // The topic, and the format and size of the first batch.
        let mut logs = vec![("new", 2_u8, 10_000_usize); 100];
        logs.extend([("old", 2, 2 << 20), ("old", 1, 2 << 20), ("silent", 2, 0)]);
        let starts = (0..).zip(&logs).map(|(partition, log)| SourceFetch {
            topic: log.0,
            topic_id: TopicId::ZERO,
            partition,
            leader_epoch: -1,
            offset: 0,
        });
        let (mut findings, mut fetches) = (Findings::default(), 0);
        findings.search(starts.collect(), |wanted, limits| {
            fetches += 1;
            let results = wanted.iter().enumerate().map(|(place, asked)| {
                let (_, format, bytes) = logs[asked.partition as usize];
                (place == 0 || bytes <= limits.partition_bytes as usize).then(|| SourceFetched {
                    error_code: 0,
                    log_start: 0,
                    high_watermark: 1,
                    batches: vec![format; bytes].as_slice().into(),
                })
            });
            results.collect()
        });
        let notes = findings.into_notes();
        assert_eq!((notes.len(), fetches), (2, 6));
        assert!(
            notes[0]
                .reason
                .contains("partition 101 begins with message format 1")
        );
        assert!(notes[1].reason.contains("1 partition could not be read"));
    }
}
