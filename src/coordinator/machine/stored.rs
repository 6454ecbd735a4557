//! Records as they are stored. The bytes have more than [`Record`] has fields for: an offset's topic id, and a member's
//! assignment epochs.

use bytes::Bytes;

use super::GroupCoordinator;
use crate::consumer::ConsumerRecord;
use crate::consumer::records::decode_assignment_epochs;
use crate::records::{Record, RecordError};
use crate::share::records::ShareRecord;
use ringmain_base::ProducerSession;

impl GroupCoordinator {
    /// Key and value of a record that has been replayed.
    pub fn encode(&self, record: &Record) -> (Bytes, Option<Bytes>) {
        match record {
            Record::Offset {
                group,
                topic,
                partition,
                ..
            } => {
                let group = self.groups.get(group);
                record.encode_with(group.and_then(|it| it.offsets.topic_id(topic, *partition)))
            }
            Record::Consumer {
                group,
                record: record @ ConsumerRecord::Current(member, _),
            } => {
                let consumer = self.groups.get(group).and_then(|it| it.consumer.as_ref());
                record.encode_with(group, &|topic, partition| {
                    consumer?.assignment_epoch(member, topic, partition)
                })
            }
            Record::Group { .. } | Record::Consumer { .. } => record.encode(),
        }
    }

    /// Replays a stored record.
    pub fn load(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerSession>,
    ) -> Result<(), RecordError> {
        if let Some((record, topic_id)) = Record::decode_with_topic_id(key, value, transaction)? {
            self.replay_with(&record, topic_id);
            if let Record::Consumer { group, record } = &record
                && let (ConsumerRecord::Current(_, Some(current)), Some(value)) = (record, value)
                && let Some(group) = self.consumer_group(group)
            {
                group.load_assignment_epochs(current, decode_assignment_epochs(value)?);
            }
        } else if let Some((group, record)) = ShareRecord::decode(key, value)? {
            self.replay_share(&group, record);
        }
        Ok(())
    }
}
