//! How far consumer groups and share groups have read each partition, from the batches of a stopped node's offsets topic.

use std::collections::HashMap;

use bytes::Bytes;

use ringmain_base::{Offset, PartitionKey};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::Record;
use ringmain_coordinator::share::records::ShareRecord;
use ringmain_protocol::contents::BatchContents;

/// Indexed by record key.
#[derive(Default)]
pub struct ConsumedOffsets(HashMap<Vec<u8>, (PartitionKey, Offset)>);

impl ConsumedOffsets {
    /// The caller must pass each partition's batches in order. Undecodable data is skipped.
    pub fn replay(&mut self, batch: &Bytes, image: &MetadataImage) {
        let batch = BatchContents::read(batch).ok();
        let Some(batch) = batch.filter(|it| !it.header.attributes.is_control()) else {
            return;
        };
        for record in batch.records().map_while(Result::ok) {
            let key = record.key.unwrap_or_default();
            let former = self.0.remove(key);
            let mut consumed = consumed(key, record.value, image);
            if batch.header.attributes.is_transactional() {
                // The transaction may be aborted, so keep the higher offset.
                consumed = consumed.into_iter().chain(former).max_by_key(|it| it.1);
            }
            self.0.extend(consumed.map(|it| (key.to_vec(), it)));
        }
    }

    /// The highest offset of any group, for each partition.
    pub fn highest(self) -> HashMap<PartitionKey, Offset> {
        let mut highest = HashMap::new();
        for (key, offset) in self.0.into_values() {
            let known = highest.entry(key).or_insert(offset);
            *known = offset.max(*known);
        }
        highest
    }
}

fn consumed(
    key: &[u8],
    value: Option<&[u8]>,
    image: &MetadataImage,
) -> Option<(PartitionKey, Offset)> {
    match Record::decode(key, value, None).ok()?? {
        Record::Share {
            record: ShareRecord::Partition(key, stored),
            ..
        } => Some((key, stored?.snapshot?.end())),
        Record::Offset {
            topic,
            topic_id,
            partition,
            value,
            ..
        } => {
            let key = PartitionKey {
                topic_id: topic_id.or_else(|| Some(image.topic(&topic)?.id))?,
                partition,
            };
            Some((key, value?.offset))
        }
        _ => None,
    }
}
