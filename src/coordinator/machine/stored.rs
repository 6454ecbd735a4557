//! Stores and loads records with the members' assignment epochs. A consumer group derives these from the sequence of
//! a member's records, and each record stores them because the log may lose the earlier ones.

use super::GroupCoordinator;
use crate::consumer::ConsumerRecord;
use crate::consumer::records::decode_assignment_epochs;
use crate::records::{Encoded, Record, RecordError};
use ringmain_base::ProducerSession;

impl GroupCoordinator {
    /// Key and value of a record that has been replayed.
    pub fn encode(&self, record: &Record) -> Encoded {
        match record {
            Record::Consumer {
                group,
                record: record @ ConsumerRecord::Current(member, _),
            } => {
                let consumer = self.consumer(group);
                record.encode(group, &|topic, partition| {
                    consumer?.assignment_epoch(member, topic, partition)
                })
            }
            _ => record.encode(),
        }
    }

    /// Replays a stored record.
    pub fn load(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerSession>,
    ) -> Result<(), RecordError> {
        let Some(record) = Record::decode(key, value, transaction)? else {
            return Ok(());
        };
        self.replay(&record);
        if let Record::Consumer { group, record } = &record
            && let (ConsumerRecord::Current(_, Some(current)), Some(value)) = (record, value)
            && let Some(group) = self.consumer_group(group)
        {
            group.load_assignment_epochs(current, decode_assignment_epochs(value)?);
        }
        Ok(())
    }
}
