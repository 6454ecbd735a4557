//! The state at an offset of the topic, from its record batches.

use bytes::Bytes;

use crate::record::{Author, HEADER, Record};
use crate::state::{Applied, State, Stored};
use ringmain_base::{TimestampMs, TopicId};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::{BatchContents, ContentsError};

const LISTED_SKIPS_MAX: usize = 20;

#[derive(Debug, Default)]
pub(crate) struct Replica {
    pub state: State,
    /// `None` while there is no topic, or its first load is not complete.
    pub topic: Option<TopicId>,
    pub next_offset: i64,
    /// The leader epoch of the batch before `next_offset`.
    pub last_epoch: Option<i32>,
    pub(crate) skipped_records: u64,
}

/// What applying a batch revealed, apart from its changes.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The offset and the key of the last record that another registry has written.
    pub foreign: Option<(i64, Vec<u8>)>,
    /// The first offsets whose records were skipped, and why.
    pub(crate) skipped: Vec<(i64, String)>,
}

impl Replica {
    /// Whether compaction has removed records between this replica's position and the batch's end. One may have been a tombstone.
    pub(crate) fn has_gap_before_end_of(&self, batch: &BatchContents) -> bool {
        let header = &batch.header;
        let is_whole =
            i64::from(header.record_count) == header.next_offset().0 - header.base_offset.0;
        header.base_offset.0 > self.next_offset
            || !is_whole && header.next_offset().0 > self.next_offset
    }

    pub fn apply(
        &mut self,
        batch: &BatchContents,
        findings: &mut Findings,
    ) -> Result<(), ContentsError> {
        let header = &batch.header;
        for record in batch.records().filter(|_| !header.attributes.is_control()) {
            let record = record?;
            let (offset, key) = (record.offset.0, record.key.unwrap_or_default());
            if offset < self.next_offset {
                continue;
            }
            let marker = record.headers.iter().find(|it| it.0 == HEADER.as_bytes());
            let author = Author::of_header(marker.map(|it| it.1.unwrap_or_default()));
            if author == Author::Other {
                findings.foreign = Some((offset, key.to_vec()));
            }
            let stored = Stored {
                offset,
                timestamp_ms: record.timestamp.0,
                key,
                value: record.value,
                author,
            };
            let reason = match self.state.apply(stored) {
                Applied::Done => None,
                Applied::Skipped(reason) => Some(reason.to_owned()),
                Applied::Conflict(reason) => Some(reason),
            };
            self.skipped_records += u64::from(reason.is_some());
            let reason = reason.filter(|_| findings.skipped.len() < LISTED_SKIPS_MAX);
            findings.skipped.extend(reason.map(|it| (offset, it)));
            self.next_offset = offset + 1;
        }
        if header.next_offset().0 >= self.next_offset {
            (self.next_offset, self.last_epoch) =
                (header.next_offset().0, Some(header.leader_epoch.0));
        }
        Ok(())
    }
}

pub(crate) fn batch_of(records: &[Record], now: TimestampMs) -> Bytes {
    let mut batch = BatchBuilder::new(now);
    for Record { key, value, author } in records {
        let header = author.header().map(|it| (HEADER, Some(it)));
        batch.push(now, Some(key), value.as_deref(), header.as_slice());
    }
    batch.build(Compression::None)
}
