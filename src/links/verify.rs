//! `link verify` on a partition's leader: reads both sides, and compares them batch by batch.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::future::block_on;
use kafka_protocol::ResponseError;

use super::LinkHost;
use super::api::Verified;
use super::fetcher::RESPONSE_BYTES_MAX;
use super::runner::{Runner, tombstone_retention_ms};
use super::source::{Source, refusal};
use ringmain_base::Offset;
use ringmain_client::fetch_response::whole_batches;
use ringmain_client::source::{FetchLimits, SourceFetch};
use ringmain_client::topics::{EARLIEST, LATEST};
use ringmain_engine::partition::mirror::comparison::compare;
use ringmain_engine::partition::mirror::replica::LINK_COORDINATOR_EPOCH;
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::BatchView;
use ringmain_storage::log_manager::PartitionKey;

/// A request returns its partial results after this time.
const TIME_MAX: Duration = Duration::from_secs(2);
const EMPTY_FETCHES_MAX: u32 = 20;
const READ_BYTES: usize = 2 << 20;
/// How long one read waits for this cluster's object store, and how often it looks for the result.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(30);
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(5);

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
        if !image.links().was_mirror(topic.key(partition)) {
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
            key: topic.key(partition),
            source: &mut source,
            address,
            fetch: SourceFetch {
                topic: &name,
                topic_id: mirror.source_id,
                partition,
                leader_epoch,
                offset: 0,
            },
            is_compacted: tombstone_retention_ms(&defaults, topic).is_some(),
            sealed_at: mirror.seals.get(&partition).map(|it| it.end),
        };
        if verified.next.is_none() {
            sides.begin(verified).map_err(failed)?;
        }
        while !verified.is_done() {
            sides.compare_next(verified).map_err(failed)?;
            if Instant::now() >= deadline {
                break;
            }
        }
        if let Some(stop) = mirror.stops.get(&partition).filter(|_| verified.is_done()) {
            verified.difference.get_or_insert_with(|| stop.to_string());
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
    is_compacted: bool,
    sealed_at: Option<Offset>,
}

impl Sides<'_> {
    fn source_offset(&mut self, time: i64) -> Result<i64, String> {
        let wanted = [(self.fetch.topic, self.fetch.partition)];
        let offsets = self
            .source
            .call(self.address, |it| it.source_offsets(&wanted, time, false))?;
        offsets[0].map_err(refusal)
    }

    /// The later of both log starts, and our high watermark.
    fn range(&mut self) -> Result<(i64, Offset), String> {
        let ours = block_on(self.host.shards.ranges(vec![self.key]))
            .pop()
            .ok_or("the node is stopping")?;
        let (start, end) = ours.map_err(|it| it.to_string())?;
        Ok((self.source_offset(EARLIEST)?.max(start.0), end))
    }

    fn begin(&mut self, verified: &mut Verified) -> Result<(), String> {
        let (start, end) = self.range()?;
        (verified.from, verified.next) = (start, Some(start));
        verified.until = self.sealed_at.unwrap_or(end).0;
        verified.source_end = self.source_offset(LATEST)?;
        verified.source_start = Some(self.source_offset(EARLIEST)?);
        Ok(())
    }

    /// Reads our batches from either tier.
    fn read_ours(&self, from: i64) -> Result<Bytes, String> {
        let deadline = Instant::now() + LOAD_WAIT_MAX;
        while Instant::now() < deadline {
            let read = self.host.shards.read(self.key, Offset(from), READ_BYTES);
            match read.map_err(|it| it.to_string())? {
                Some(batches) => return Ok(batches),
                None => std::thread::sleep(LOAD_POLL_INTERVAL),
            }
        }
        Err(format!(
            "the object store has not returned offset {from}; see `ringmain tier status`"
        ))
    }

    fn compare_next(&mut self, verified: &mut Verified) -> Result<(), String> {
        let from = verified.next.unwrap_or_default();
        let wanted = [SourceFetch {
            offset: from,
            ..self.fetch
        }];
        let limits = FetchLimits {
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
                return Ok(());
            };
            // A tiered source returns no batches while it waits for its object store.
            if it.error_code != 0 || !it.batches.is_empty() || it.high_watermark <= from {
                break it;
            }
            attempts += 1;
            if attempts == EMPTY_FETCHES_MAX {
                return Err(format!(
                    "the source returns nothing for offset {from}; if the topic is tiered there, check its object store"
                ));
            }
        };
        let ours = self.read_ours(from);
        if theirs.error_code != 0 || ours.is_err() {
            let (start, _) = self.range()?;
            if start > from {
                // Retention has overtaken the comparison.
                verified.next = Some(start);
                return Ok(());
            }
            if ![0, ResponseError::OffsetOutOfRange.code()].contains(&theirs.error_code) {
                return Err(refusal(theirs.error_code));
            }
        }
        let ours = ours?;
        let batches = theirs.batches.freeze();
        // Exclude a failover's abort markers, unless the source was itself failed over and has them too. Ours are then
        // copies.
        if self.sealed_at.is_some()
            && without_final_aborts(batches.clone(), verified.until) == verified.until
        {
            verified.until = without_final_aborts(ours.clone(), verified.until);
        }
        let range = (Offset(from), Offset(verified.until));
        match compare(
            (&ours, &batches),
            range,
            self.is_compacted,
            &mut verified.tally,
        ) {
            Ok(next) if next.0 > from || next.0 >= verified.until => verified.next = Some(next.0),
            Ok(_) => {
                let until = verified.until;
                verified.difference = Some(format!(
                    "the source has nothing at offset {from}, and this copy goes on to {until}"
                ));
            }
            Err(difference) => verified.difference = Some(difference),
        }
        Ok(())
    }
}

/// Lowers `until` past a failover's trailing abort markers. If a leader fails between writing them and reporting, the
/// next leader's report counts them as copied.
fn without_final_aborts(batches: Bytes, mut until: i64) -> i64 {
    let batches: Vec<Bytes> = whole_batches(batches).collect();
    for batch in batches.iter().rev() {
        if let Ok(header) = BatchView::header(batch)
            && header.last_offset().next().0 == until
            && Attributes(header.attributes()).is_control()
            && matches!(EndMarker::decode(batch), Ok(Some(it)) if it.coordinator_epoch == LINK_COORDINATOR_EPOCH)
        {
            until -= 1;
        }
    }
    until
}
