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

/// The size of a generated key, excluding the topic and group names, in bytes.
const KEY_BYTES: usize = 40;

/// Checks that the topic may be written to, or may be created. The error says what to do.
pub(crate) fn check_topic(config: &DeadLetterConfig, image: &MetadataImage) -> Result<(), String> {
    let is_enabled = |value: &String| value.trim().eq_ignore_ascii_case("true");
    let (name, prefix) = (&config.topic, &config.required_prefix);
    match image.topic(name) {
        _ if name.starts_with("__") => Err("its name starts with __; choose another".to_owned()),
        _ if !name.starts_with(prefix) => Err(format!(
            "its name lacks errors.deadletterqueue.topic.name.prefix; choose one that starts with `{prefix}`"
        )),
        Some(topic) if !topic.overrides.get(ENABLE).is_some_and(is_enabled) => Err(format!(
            "it has not opted in; run `ringmain topic alter {name} -c {ENABLE}=true`"
        )),
        None if !config.creates_topic => Err(format!(
            "it does not exist; run `ringmain topic create {name} -c {ENABLE}=true`"
        )),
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
    /// Whether the dead-letter topic is compacted.
    pub is_compacted: bool,
}

pub(crate) struct LetterBatch {
    pub bytes: Bytes,
    /// The offset of each dead letter's original record.
    pub offsets: Vec<Offset>,
    /// Those of `offsets` whose key and value were left out, because the topic does not accept them.
    pub uncopied: Vec<Offset>,
    is_compacted: bool,
}

impl Letters {
    /// Builds a batch of the first dead letters. If a record is unreadable or too large for `bytes_max`, its dead
    /// letter has only headers.
    pub fn build(mut self, bytes_max: usize, now: TimestampMs) -> LetterBatch {
        let offsets = self.ranges.iter().flat_map(|range| {
            (range.offsets.start.0..range.offsets.end.0).map(move |it| (Offset(it), range))
        });
        let mut offsets = offsets.peekable();
        let names_bytes = self.group.len() + self.topic.len();
        let key_bytes = usize::from(self.is_compacted) * (KEY_BYTES + names_bytes);
        let overhead = LETTER_BYTES + names_bytes + key_bytes;
        let mut batch = BatchBuilder::new(now);
        let (mut included, mut uncopied) = (Vec::new(), Vec::new());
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
                    uncopied.extend(key.or(value).map(|_| offset));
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
                let headers = headers.map(|(name, it)| (name, Some(it.as_bytes())));
                push_letter(&mut batch, now, (key, value), &headers, self.is_compacted);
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
            uncopied,
            is_compacted: self.is_compacted,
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
        if let [only] = &mut letters[..] {
            (only.key, only.value) = (None, None);
            let timestamp = only.timestamp;
            let bare = Self {
                uncopied: self.offsets.clone(),
                ..self.part(&letters, &self.offsets, timestamp)
            };
            return Vec::from_iter((bare.bytes != self.bytes).then_some(bare));
        }
        let half = letters.len().div_ceil(2).max(1);
        let parts = letters.chunks(half).zip(self.offsets.chunks(half));
        parts
            .map(|(letters, offsets)| self.part(letters, offsets, now))
            .collect()
    }

    fn part(&self, letters: &[RecordContents<'_>], offsets: &[Offset], now: TimestampMs) -> Self {
        let mut batch = BatchBuilder::new(now);
        for letter in letters {
            let headers: Vec<_> = (letter.headers.iter())
                .map(|(name, value)| (str::from_utf8(name).unwrap_or_default(), value))
                .collect();
            let contents = (letter.key, letter.value);
            push_letter(&mut batch, now, contents, &headers, self.is_compacted);
        }
        let mut uncopied = self.uncopied.clone();
        uncopied.retain(|it| offsets.contains(it));
        Self {
            bytes: batch.build(Compression::None),
            offsets: offsets.to_vec(),
            uncopied,
            is_compacted: self.is_compacted,
        }
    }
}

/// A compacted topic refuses a record without a key, and removes one without a value as a tombstone. There, a missing
/// key becomes `TOPIC:PARTITION:OFFSET:GROUP`, from the first four headers, and a missing value becomes empty.
fn push_letter(
    batch: &mut BatchBuilder,
    now: TimestampMs,
    (key, value): (Option<&[u8]>, Option<&[u8]>),
    headers: &[(&str, Option<&[u8]>)],
    is_compacted: bool,
) {
    if !is_compacted {
        return batch.push(now, key, value, headers);
    }
    let origin: Vec<&[u8]> = headers.iter().take(4).filter_map(|it| it.1).collect();
    let generated = origin.join(&b':');
    let (key, value) = (key.unwrap_or(&generated), value.unwrap_or_default());
    batch.push(now, Some(key), Some(value), headers);
}
