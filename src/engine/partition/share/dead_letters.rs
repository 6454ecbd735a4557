//! The records of a dead-letter topic (KIP-1191), with Kafka's headers and messages.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};

use super::window::Archiving;
use ringmain_base::{Offset, PartitionIndex, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_config::share::DeadLetterConfig;
use ringmain_coordinator::Text;
use ringmain_coordinator::share::state::Cause;
use ringmain_protocol::batch::{BatchHeader, Compression};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::{BatchContents, RecordContents};

/// The topic config that lets share groups write to a topic. They do so without their members' ACLs.
pub(crate) const ENABLE: &str = "errors.deadletterqueue.group.enable";

/// The size of a dead letter's framing and headers, excluding the topic and group names, in bytes.
const LETTER_BYTES: usize = 300;

/// Checks that the topic may be written to, or may be created.
pub(crate) fn check_topic(
    config: &DeadLetterConfig,
    image: &MetadataImage,
) -> Result<(), &'static str> {
    let is_enabled = |value: &String| value.trim().eq_ignore_ascii_case("true");
    match image.topic(&config.topic) {
        _ if config.topic.starts_with("__") => Err("its name starts with __"),
        _ if !config.topic.starts_with(&config.required_prefix) => {
            Err("its name lacks errors.deadletterqueue.topic.name.prefix")
        }
        Some(topic) if !topic.overrides.get(ENABLE).is_some_and(is_enabled) => {
            Err("it does not have errors.deadletterqueue.group.enable=true")
        }
        None if !config.creates_topic => {
            Err("it does not exist, and errors.deadletterqueue.auto.create.topics.enable is false")
        }
        _ => Ok(()),
    }
}

pub(crate) struct Letters {
    pub group: Text,
    pub topic: Text,
    pub partition: PartitionIndex,
    /// Ascending.
    pub ranges: Vec<Archiving>,
    /// The batches from the first offset on, if keys and values are to be copied.
    pub originals: Bytes,
}

pub(crate) struct LetterBatch {
    pub bytes: Bytes,
    /// The offset of each dead letter's original record.
    pub offsets: Vec<Offset>,
}

impl Letters {
    /// Builds a batch of the first dead letters. If a record is unreadable or too large for `bytes_max`, its dead
    /// letter has only headers.
    pub fn build(mut self, bytes_max: usize, now: TimestampMs) -> LetterBatch {
        let offsets = self.ranges.iter().flat_map(|range| {
            (range.offsets.start.0..range.offsets.end.0).map(move |it| (Offset(it), range))
        });
        let mut offsets = offsets.peekable();
        let overhead = LETTER_BYTES + self.group.len() + self.topic.len();
        let mut batch = BatchBuilder::new(now);
        let mut included = Vec::new();
        'batches: loop {
            let header = BatchHeader::parse_whole(&self.originals).ok();
            // One batch of originals at a time, since each may be large once it is decompressed.
            let contents = BatchContents::read(&self.originals).ok();
            let records = contents
                .iter()
                .flat_map(|it| it.records().map_while(Result::ok));
            let records: BTreeMap<_, _> =
                records.map(|it| (it.offset, (it.key, it.value))).collect();
            let known_end = match &header {
                Some(header) => header.next_offset(),
                // The next call continues from here.
                None if batch.record_count() > 0 => break,
                None => Offset(i64::MAX),
            };
            while let Some((offset, range)) = offsets.next_if(|(offset, _)| *offset < known_end) {
                let (mut key, mut value) = records.get(&offset).copied().unwrap_or_default();
                let bytes = overhead + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
                if batch.size_bytes() + bytes > bytes_max {
                    if batch.record_count() > 0 {
                        break 'batches;
                    }
                    (key, value) = (None, None);
                }
                let message = match range.cause {
                    Cause::Rejected => "Offset rejected by client.",
                    Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
                };
                let numbers = [self.partition.into(), offset.0, range.delivery_count.into()]
                    .map(|it: i64| it.to_string());
                let headers = [
                    ("__dlq.errors.topic", &*self.topic),
                    ("__dlq.errors.partition", &*numbers[0]),
                    ("__dlq.errors.offset", &*numbers[1]),
                    ("__dlq.errors.group", &*self.group),
                    ("__dlq.errors.delivery.count", &*numbers[2]),
                    ("__dlq.errors.message", message),
                ];
                batch.push(
                    now,
                    key,
                    value,
                    &headers.map(|(name, it)| (name, Some(it.as_bytes()))),
                );
                included.push(offset);
            }
            match &header {
                Some(header) if offsets.peek().is_some() => {
                    self.originals.advance(header.total_bytes)
                }
                _ => break,
            }
        }
        LetterBatch {
            bytes: batch.build(Compression::None),
            offsets: included,
        }
    }
}

impl LetterBatch {
    /// Returns what to send instead of a batch that the topic has refused: its halves, or a single dead letter without
    /// the copied key and value. Empty if nothing is left to try.
    pub fn fallbacks(&self, now: TimestampMs) -> Vec<Self> {
        let contents = BatchContents::read(&self.bytes).ok();
        let mut letters: Vec<_> = contents
            .iter()
            .flat_map(|it| it.records().map_while(Result::ok))
            .collect();
        match &mut letters[..] {
            [only] if only.key.is_some() || only.value.is_some() => {
                (only.key, only.value) = (None, None);
            }
            [] | [_] => return Vec::new(),
            _ => {}
        }
        let half = letters.len().div_ceil(2);
        let parts = letters.chunks(half).zip(self.offsets.chunks(half));
        parts
            .map(|(letters, offsets)| Self::of(letters, offsets, now))
            .collect()
    }

    fn of(letters: &[RecordContents<'_>], offsets: &[Offset], now: TimestampMs) -> Self {
        let mut batch = BatchBuilder::new(now);
        for letter in letters {
            let headers: Vec<_> = (letter.headers.iter())
                .map(|(name, value)| (str::from_utf8(name).unwrap_or_default(), value))
                .collect();
            batch.push(now, letter.key, letter.value, &headers);
        }
        Self {
            bytes: batch.build(Compression::None),
            offsets: offsets.to_vec(),
        }
    }
}
