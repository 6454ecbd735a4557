//! `link verify` on a partition's leader: reads both sides for the [`passes`] of a comparison, in steps.

mod passes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures_lite::future::block_on;
use kafka_protocol::ResponseError;

use super::LinkHost;
use super::api::Verified;
use super::fetcher::RESPONSE_BYTES_MAX;
use super::runner::{Runner, is_purged_when_read};
use super::source::{Source, refusal};
use passes::{Failure, Logs, Passes, Read, Removals};
use ringmain_base::sync::lock;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs, TopicId};
use ringmain_client::source::{FetchLimits, SourceFetch};
use ringmain_client::topics::{EARLIEST, LATEST};
use ringmain_config::TopicConfig;
use ringmain_engine::partition::PartitionError;
use ringmain_engine::partition::mirror::losses::{LossSearch, Side};
use ringmain_engine::shard::mirrors::Holdings;
use ringmain_protocol::compaction::gap_filler;
use ringmain_storage::log_manager::PartitionKey;

/// A request returns its partial results after this time.
const TIME_MAX: Duration = Duration::from_secs(2);
const EMPTY_FETCHES_MAX: u32 = 20;
const EMPTY_FETCH_WAIT_MS: i32 = 100;
const READ_BYTES: usize = 2 << 20;
/// How long one read waits for this cluster's object store, and how often it looks for the result.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(30);
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The keys that one comparison follows at a time, in a table of 37 MiB. More keys take further passes.
const KEYS_MAX: usize = 400_000;
/// A link's comparisons that wait for their next step. Beyond either limit the oldest is forgotten, and fails.
const PAUSED_MAX: usize = 4;
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// The comparisons that wait for their next step, oldest first.
#[derive(Default)]
pub(super) struct Paused(Mutex<VecDeque<(String, PartitionKey, Instant, Passes)>>);

impl Paused {
    pub fn expire(&self, now: Instant) {
        lock(&self.0).retain(|(_, _, since, _)| now < *since + PAUSE_MAX);
    }

    /// Returns the token.
    fn keep(&self, key: PartitionKey, passes: Passes) -> String {
        let (mut all, token) = (lock(&self.0), TopicId::random().to_string());
        if all.len() == PAUSED_MAX {
            all.pop_front();
        }
        all.push_back((token.clone(), key, Instant::now(), passes));
        token
    }

    fn take(&self, token: &str, key: PartitionKey) -> Result<Passes, String> {
        let mut all = lock(&self.0);
        let place = all.iter().position(|it| it.0 == token && it.1 == key);
        let paused = place.and_then(|at| all.remove(at));
        paused.map(|it| it.3).ok_or_else(|| {
            format!(
                "the node has forgotten the comparison, since it was paused, the link has changed, or more than {PAUSED_MAX} run at once; run it again"
            )
        })
    }
}

/// Continues comparing the partitions, in order. An error does not mean that the data differs.
pub(super) fn step(
    runner: &Runner,
    mut partitions: Vec<Verified>,
) -> Result<Vec<Verified>, String> {
    let (mut source, mut names) = (Source::new(runner.access()?), BTreeSet::new());
    names.extend(partitions.iter().map(|it| it.topic.as_str()));
    let directory = source.metadata(Some(&Vec::from_iter(names)))?;
    let (image, defaults) = (runner.host.state.image(), runner.host.topic_defaults());
    let (deadline, mut count) = (Instant::now() + TIME_MAX, 0);
    for verified in &mut partitions {
        let (name, partition) = (verified.topic.clone(), verified.partition);
        let failed = |reason: String| {
            format!(
                "{}-{partition}: {reason}",
                ringmain_base::text::shortened(&name)
            )
        };
        let found = image
            .topic(&name)
            .and_then(|it| Some((it, image.links().mirror(it.id)?)));
        let found = found.filter(|(_, it)| it.link.as_ref() == Some(&runner.name));
        let (topic, mirror) =
            found.ok_or_else(|| failed("it is no mirror of this link".to_owned()))?;
        count += 1;
        let (key, token) = (topic.key(partition), verified.token.take());
        if !image.links().was_mirror(key) {
            verified.next = Some(0);
            continue;
        }
        let (address, leader_epoch) = match directory.leader(&name, mirror.source_id, partition) {
            Ok(leader) => leader,
            Err(copy_failure) if copy_failure.is_permanent => {
                verified.difference = Some(copy_failure.cause);
                continue;
            }
            Err(copy_failure) => return Err(failed(copy_failure.cause)),
        };
        let mut sides = Sides {
            host: &runner.host,
            key,
            source: &mut source,
            address,
            fetch: SourceFetch {
                topic: &name,
                topic_id: mirror.source_id,
                partition,
                leader_epoch,
                offset: 0,
            },
            config: TopicConfig::from_overrides(&defaults, &topic.overrides),
            is_purged: is_purged_when_read(&defaults, topic),
        };
        let is_continued = verified.next.is_some();
        if !is_continued {
            let sealed_at = mirror.seals.get(&partition).map(|it| it.end);
            sides.begin(verified, sealed_at).map_err(failed)?;
        }
        let is_compacted = sides.config.cleanup_policy.compact;
        let mut passes = match token {
            Some(token) => runner.paused.take(&token, key).map_err(failed)?,
            None if is_compacted && is_continued => {
                let reason =
                    "this command cannot continue the comparison; use that of the node's release";
                return Err(failed(reason.to_owned()));
            }
            None => Passes::new(is_compacted.then(|| LossSearch::new(KEYS_MAX))),
        };
        while !passes.is_done() && verified.difference.is_none() {
            match passes.advance(&mut sides, verified) {
                Ok(()) if !passes.is_done() && Instant::now() >= deadline => {
                    verified.token = Some(runner.paused.keep(key, passes));
                    break;
                }
                Ok(()) => {}
                Err(Failure::Difference(difference)) => verified.difference = Some(difference),
                Err(Failure::Error(error)) => return Err(failed(error)),
            }
        }
        // A stop is the cause of whatever else differs.
        if let Some(stop) = mirror.stops.get(&partition).filter(|_| verified.is_done()) {
            verified.difference = Some(match verified.difference.take() {
                Some(difference) => format!("{difference}; {stop}"),
                None => stop.to_string(),
            });
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    partitions.truncate(count);
    Ok(partitions)
}

struct Sides<'a> {
    host: &'a LinkHost,
    key: PartitionKey,
    source: &'a mut Source,
    address: &'a str,
    fetch: SourceFetch<'a>,
    config: TopicConfig,
    is_purged: bool,
}

impl Sides<'_> {
    fn source_offset(&mut self, time: i64) -> Result<i64, String> {
        let wanted = [(self.fetch.topic, self.fetch.partition)];
        let offsets = self
            .source
            .call(self.address, |it| it.source_offsets(&wanted, time, false))?;
        offsets[0].map_err(refusal)
    }

    fn holdings(&self) -> Result<Holdings, String> {
        block_on(self.host.shards.holdings(self.key)).map_err(|it| it.to_string())
    }

    fn begin(&mut self, verified: &mut Verified, sealed_at: Option<Offset>) -> Result<(), String> {
        let (ours, source_start) = (self.holdings()?, self.source_offset(EARLIEST)?);
        (verified.start, verified.source_start) = (Some(ours.start.0), Some(source_start));
        verified.from = source_start.max(ours.start.0);
        verified.next = Some(verified.from);
        verified.until = sealed_at.unwrap_or(ours.high_watermark).0;
        verified.source_end = self.source_offset(LATEST)?;
        Ok(())
    }

    /// Reads our batches from either tier.
    fn read_ours(&self, from: i64) -> Result<Read, Failure> {
        let deadline = Instant::now() + LOAD_WAIT_MAX;
        while Instant::now() < deadline {
            match self.host.shards.read(self.key, Offset(from), READ_BYTES) {
                Ok(Some(batches)) => return Ok(Read::Batches(batches)),
                Ok(None) => std::thread::sleep(LOAD_POLL_INTERVAL),
                Err(error) => {
                    let start = self.holdings()?.start.0;
                    return match error {
                        _ if start > from => Ok(Read::RetryAt(start)),
                        PartitionError::Storage(_) => Err(Failure::Difference(format!(
                            "this copy cannot be read at offset {from}: {error}"
                        ))),
                        _ => Err(error.to_string().into()),
                    };
                }
            }
        }
        Err(Failure::Error(format!(
            "the object store has not returned offset {from}; see `ringmain tier status`"
        )))
    }

    fn read_theirs(&mut self, from: i64) -> Result<Read, Failure> {
        let wanted = [SourceFetch {
            offset: from,
            ..self.fetch
        }];
        let mut limits = FetchLimits {
            wait_ms: 0,
            bytes: READ_BYTES as i32,
            partition_bytes: READ_BYTES as i32,
        };
        let mut attempts = 0;
        let theirs = loop {
            let mut fetched = self.source.call(self.address, |client| {
                client.set_response_bytes_max(RESPONSE_BYTES_MAX);
                client.fetch_from_source(&wanted, limits)
            })?;
            // A source that throttles its client responds with no partitions.
            let Some(it) = fetched.pop().flatten() else {
                return Ok(Read::RetryAt(from));
            };
            // A tiered source returns no batches while it waits for its object store.
            if it.error_code != 0 || !it.batches.is_empty() || it.high_watermark <= from {
                break it;
            }
            (attempts, limits.wait_ms) = (attempts + 1, EMPTY_FETCH_WAIT_MS);
            if attempts < EMPTY_FETCHES_MAX {
                continue;
            }
            if !self.config.cleanup_policy.compact {
                return Err(Failure::Error(format!(
                    "the source returns nothing for offset {from}; if the topic is tiered there, check its object store"
                )));
            }
            // Kafka 3's compaction may remove the last batches of a log.
            let last = Offset(it.high_watermark - 1);
            return Ok(Read::Batches(gap_filler(last, 0, LeaderEpoch::UNKNOWN)));
        };
        let code = theirs.error_code;
        if code != 0 {
            let start = self.source_offset(EARLIEST)?;
            if start > from {
                return Ok(Read::RetryAt(start));
            }
            if code == ResponseError::KafkaStorageError.code() {
                return Err(Failure::Difference(format!(
                    "the source cannot be read at offset {from}: a segment or a disk is missing or damaged there (KAFKA_STORAGE_ERROR)"
                )));
            }
            if code != ResponseError::OffsetOutOfRange.code() {
                return Err(refusal(code).into());
            }
        }
        Ok(Read::Batches(theirs.batches.freeze()))
    }
}

impl Logs for Sides<'_> {
    fn start(&mut self, side: Side) -> Result<i64, String> {
        match side {
            Side::Ours => Ok(self.holdings()?.start.0),
            Side::Theirs => self.source_offset(EARLIEST),
        }
    }

    fn high_watermark(&mut self, side: Side) -> Result<i64, String> {
        match side {
            Side::Ours => Ok(self.holdings()?.high_watermark.0),
            Side::Theirs => self.source_offset(LATEST),
        }
    }

    fn read(&mut self, side: Side, from: i64) -> Result<Read, Failure> {
        match side {
            Side::Ours => self.read_ours(from),
            Side::Theirs => self.read_theirs(from),
        }
    }

    fn is_copying(&self) -> bool {
        let image = self.host.state.image();
        let mirror = image.links().mirror(self.key.topic_id);
        mirror.is_some_and(|it| it.is_fetching())
    }

    fn removals(&mut self) -> Result<Removals, String> {
        let (ours, config) = (self.holdings()?, &self.config);
        // Retention by size leaves at least the limit. Compaction may then leave less, and so does a mirror's lag.
        let may_be_smaller = config.cleanup_policy.compact || self.is_copying();
        let is_full = |limit: u64| may_be_smaller || ours.size_bytes.is_none_or(|it| it >= limit);
        let deletes = config.cleanup_policy.delete;
        let deletes_any =
            self.is_purged || (deletes && config.retention_bytes.is_some_and(is_full));
        let kept_ms = config.retention_ms.filter(|_| deletes).unwrap_or(u64::MAX);
        let expired_before = TimestampMs(TimestampMs::now().0.saturating_sub_unsigned(kept_ms));
        Ok(Removals {
            dropped_below: ours.dropped_below,
            gaps: ours.gaps,
            expired_before: (!deletes_any).then_some(expired_before),
        })
    }
}
