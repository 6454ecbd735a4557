//! The records that a scan returns: those of the lowest rank, limited in number and in size.

use std::collections::BTreeMap;

use super::decoding::{Decoded, Decodings};
use ringmain_protocol::contents::RecordContents;

/// Applies separately to a key, a value, the decoded text of either, and the sum of a record's header values.
const FIELD_BYTES_MAX: usize = 64 << 10;
const HEADERS_MAX: usize = 256;
const HEADER_NAME_BYTES_MAX: usize = 256;
/// Larger than any single truncated record.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// The approximate size of a header in a response, excluding its name and value.
const HEADER_OVERHEAD_BYTES: usize = 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// False for a record in one of its partition's guaranteed slots in the page.
    pub(crate) is_optional: bool,
    /// Timestamp, offset and partition.
    pub order: (i64, i64, i32),
}

/// The first bytes of a key or a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    pub bytes: Vec<u8>,
    /// The size before truncation.
    pub size: usize,
    pub decoded: Option<Result<Decoded, String>>,
}

impl Field {
    fn new(whole: &[u8], bytes_max: usize) -> Self {
        let bytes = whole[..whole.len().min(bytes_max)].to_vec();
        Self {
            bytes,
            size: whole.len(),
            decoded: None,
        }
    }

    fn with_text(whole: &[u8], mut decoded: Option<Result<Decoded, String>>) -> Self {
        if let Some(Ok(Decoded { text, .. })) = &mut decoded {
            text.truncate(text.floor_char_boundary(FIELD_BYTES_MAX));
            text.shrink_to_fit();
        }
        Self {
            decoded,
            ..Self::new(whole, FIELD_BYTES_MAX)
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannedRecord {
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<Field>,
    pub value: Option<Field>,
    /// The first headers; the record has `header_count` in total.
    pub headers: Vec<(String, Option<Field>)>,
    pub header_count: usize,
}

impl ScannedRecord {
    fn new(partition: i32, record: &RecordContents<'_>, [key, value]: Decodings) -> Self {
        let mut bytes_left = FIELD_BYTES_MAX;
        let headers = record
            .headers
            .iter()
            .take(HEADERS_MAX)
            .map(|(name, value)| {
                let name = String::from_utf8_lossy(&name[..name.len().min(HEADER_NAME_BYTES_MAX)]);
                let value = value.map(|it| Field::new(it, bytes_left));
                bytes_left -= kept_bytes(value.as_ref());
                (name.into_owned(), value)
            });
        Self {
            partition,
            offset: record.offset.0,
            timestamp_ms: record.timestamp.0,
            key: record.key.map(|it| Field::with_text(it, key)),
            value: record.value.map(|it| Field::with_text(it, value)),
            headers: headers.collect(),
            header_count: record.headers.iter().len(),
        }
    }

    fn bytes(&self) -> usize {
        let headers = self.headers.iter();
        let headers = headers
            .map(|(name, value)| HEADER_OVERHEAD_BYTES + name.len() + kept_bytes(value.as_ref()));
        kept_bytes(self.key.as_ref()) + kept_bytes(self.value.as_ref()) + headers.sum::<usize>()
    }
}

fn kept_bytes(field: Option<&Field>) -> usize {
    field.map_or(0, |it| match &it.decoded {
        Some(Ok(Decoded { text, .. }) | Err(text)) => it.bytes.len() + text.len(),
        None => it.bytes.len(),
    })
}

#[derive(Debug)]
pub(super) struct Page {
    limit: usize,
    records: BTreeMap<Rank, ScannedRecord>,
    bytes: usize,
    /// Records of this rank or higher are rejected, so that the page has no gaps.
    cutoff: Option<Rank>,
    /// The lowest offset that was evicted from the page, by partition.
    dropped: BTreeMap<i32, i64>,
}

impl Page {
    pub fn new(limit: usize) -> Self {
        Self {
            limit: limit.max(1),
            records: BTreeMap::new(),
            bytes: 0,
            cutoff: None,
            dropped: BTreeMap::new(),
        }
    }

    pub fn limit(&self) -> usize {
        self.limit
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn admits(&self, rank: Rank) -> bool {
        self.cutoff.is_none_or(|cutoff| rank < cutoff)
    }

    /// Does nothing unless the page admits `rank`.
    pub fn insert(
        &mut self,
        rank: Rank,
        partition: i32,
        record: &RecordContents<'_>,
        decodings: Decodings,
    ) {
        if self.admits(rank) {
            self.add(rank, ScannedRecord::new(partition, record, decodings));
        }
    }

    /// Makes a record optional, if the page has it.
    pub(crate) fn demote(&mut self, rank: Rank) {
        let Some(record) = self.records.remove(&rank) else {
            return;
        };
        self.bytes -= record.bytes();
        let rank = Rank {
            is_optional: true,
            ..rank
        };
        if self.admits(rank) {
            self.add(rank, record);
        }
    }

    fn add(&mut self, rank: Rank, record: ScannedRecord) {
        self.bytes += record.bytes();
        self.records.insert(rank, record);
        while (self.records.len() > self.limit || self.bytes > PAGE_BYTES_MAX)
            && let Some((rank, record)) = self.records.pop_last()
        {
            self.bytes -= record.bytes();
            self.cutoff = Some(rank);
            let dropped = self
                .dropped
                .entry(record.partition)
                .or_insert(record.offset);
            *dropped = record.offset.min(*dropped);
        }
        if self.records.len() == self.limit {
            self.cutoff = self.records.last_key_value().map(|(rank, _)| *rank);
        }
    }

    pub(crate) fn first_dropped(&self, partition: i32) -> Option<i64> {
        self.dropped.get(&partition).copied()
    }

    /// Sorted by [`Rank::order`].
    pub(crate) fn into_records(self) -> Vec<ScannedRecord> {
        let mut records = Vec::from_iter(self.records);
        records.sort_by_key(|(rank, _)| rank.order);
        records.into_iter().map(|(_, record)| record).collect()
    }
}
