//! The records in `__transaction_state`, byte for byte as Apache Kafka writes them (its schemas TransactionLogKey and
//! TransactionLogValue), so that Kafka's tools can read them.
//!
//! ```text
//!   key     i16 0, transactional id
//!   value   i16 1, i64 producer id, i16 epoch, i32 timeout, i8 state, partitions by topic,
//!           i64 time of the last change, i64 start;
//!           tags: 0 the producer id before, 1 the next one, 2 the client's transaction version
//! ```
//! Big-endian. Version 0 of the value has neither compact lengths nor tags; it is read, too.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};

use crate::Text;
use crate::records::{Encoded, RecordError};
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession, TimestampMs, TopicPartition};
use ringmain_protocol::marker::TransactionResult;
use ringmain_protocol::wire::{Reader, Writer};

/// A transactional id's new state. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub transactional_id: Text,
    pub value: Option<Rc<Stored>>,
}

/// A transactional id's stored state: its producer, and its last transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub producer: ProducerSession,
    /// The previous producer id, whose epochs ran out; the current id if this producer requested its new epoch itself
    /// (KIP-360); or none.
    pub(crate) previous_id: ProducerId,
    /// The producer id that follows when the transaction has ended; or none.
    pub next_id: ProducerId,
    pub timeout_ms: i32,
    pub state: State,
    pub partitions: BTreeSet<TopicPartition>,
    pub changed_at: TimestampMs,
    /// The start of the last transaction; [`TimestampMs::NONE`] before the first.
    pub started_at: TimestampMs,
    /// Kafka's `transaction.version` that the client used: 2 if each transaction has its own epoch.
    pub(crate) client_version: i16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// The producer has not begun a transaction.
    Empty,
    Ongoing,
    /// The outcome is decided, and the transaction markers are being written.
    Prepare(TransactionResult),
    Complete(TransactionResult),
}

use TransactionResult::{Abort, Commit};

/// Every state, with its number in the log and its name in requests.
pub const STATES: [(State, i8, &str); 6] = [
    (State::Empty, 0, "Empty"),
    (State::Ongoing, 1, "Ongoing"),
    (State::Prepare(Commit), 2, "PrepareCommit"),
    (State::Prepare(Abort), 3, "PrepareAbort"),
    (State::Complete(Commit), 4, "CompleteCommit"),
    (State::Complete(Abort), 5, "CompleteAbort"),
];

impl State {
    /// As Kafka's tools write it.
    pub fn name(self) -> &'static str {
        self.row().2
    }

    fn row(self) -> (Self, i8, &'static str) {
        let row = STATES.into_iter().find(|(state, ..)| *state == self);
        row.expect("the table has every state")
    }

    /// Whether a transaction has begun and is not complete.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Ongoing | Self::Prepare(_))
    }
}

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;
const PREVIOUS_ID_TAG: u32 = 0;
const NEXT_ID_TAG: u32 = 1;
const CLIENT_VERSION_TAG: u32 = 2;

impl Record {
    pub fn encode(&self) -> Encoded {
        let mut key = BytesMut::with_capacity(4 + self.transactional_id.len());
        key.put_i16(KEY_VERSION);
        key.put_string(&self.transactional_id, false);
        (key.freeze(), self.value.as_deref().map(Stored::encode))
    }

    /// Decodes a record. Returns `None` for a record type that this broker does not keep.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let mut reader = Reader::new(key);
        if reader.read_i16()? != KEY_VERSION {
            return Ok(None);
        }
        Ok(Some(Self {
            transactional_id: reader.read_string(false)?.into(),
            value: value.map(Stored::decode).transpose()?.map(Rc::new),
        }))
    }
}

impl Stored {
    fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(64 + 32 * self.partitions.len());
        bytes.put_i16(VALUE_VERSION);
        bytes.put_i64(self.producer.id.0);
        bytes.put_i16(self.producer.epoch.0);
        bytes.put_i32(self.timeout_ms);
        bytes.put_i8(self.state.row().1);
        self.encode_partitions(&mut bytes);
        bytes.put_i64(self.changed_at.0);
        bytes.put_i64(self.started_at.0);
        self.encode_tags(&mut bytes);
        bytes.freeze()
    }

    fn encode_partitions(&self, bytes: &mut BytesMut) {
        if self.state == State::Empty {
            bytes.put_unsigned_varint(0); // null, as Kafka writes it
            return;
        }
        let partitions: Vec<&TopicPartition> = self.partitions.iter().collect();
        let topics = partitions.chunk_by(|one, other| one.topic == other.topic);
        bytes.put_count(topics.clone().count(), true);
        for partitions in topics {
            bytes.put_string(partitions.first().map_or("", |it| &it.topic), true);
            bytes.put_count(partitions.len(), true);
            for partition in partitions {
                bytes.put_i32(partition.partition);
            }
            bytes.put_no_tags(true);
        }
    }

    /// Omits fields that have their default values.
    fn encode_tags(&self, bytes: &mut BytesMut) {
        let ids = [
            (PREVIOUS_ID_TAG, self.previous_id),
            (NEXT_ID_TAG, self.next_id),
        ];
        let ids = ids.into_iter().filter(|(_, id)| *id != ProducerId::NONE);
        let has_version = self.client_version != 0;
        let count = ids.clone().count() + usize::from(has_version);
        bytes.put_unsigned_varint(count as u32);
        for (tag, id) in ids {
            bytes.put_unsigned_varint(tag);
            bytes.put_unsigned_varint(size_of::<i64>() as u32);
            bytes.put_i64(id.0);
        }
        if has_version {
            bytes.put_unsigned_varint(CLIENT_VERSION_TAG);
            bytes.put_unsigned_varint(size_of::<i16>() as u32);
            bytes.put_i16(self.client_version);
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        // A transaction may have more partitions than a request.
        let mut reader = Reader::of_response(bytes);
        let flexible = match reader.read_i16()? {
            0 => false,
            VALUE_VERSION => true,
            version => return Err(RecordError::Version(version)),
        };
        let producer = ProducerSession {
            id: ProducerId(reader.read_i64()?),
            epoch: ProducerEpoch(reader.read_i16()?),
        };
        let timeout_ms = reader.read_i32()?;
        let state = reader.read_i8()?;
        let row = STATES.iter().find(|(_, number, _)| *number == state);
        let (state, ..) = row.ok_or(RecordError::State(state))?;
        let mut partitions = BTreeSet::new();
        for _ in 0..reader.read_count(flexible, 1)? {
            let topic = Text::from(reader.read_string(flexible)?);
            for _ in 0..reader.read_count(flexible, size_of::<i32>())? {
                partitions.insert(TopicPartition {
                    topic: Text::clone(&topic),
                    partition: reader.read_i32()?,
                });
            }
            reader.skip_tagged_fields(flexible)?;
        }
        let changed_at = TimestampMs(reader.read_i64()?);
        let started_at = TimestampMs(reader.read_i64()?);
        let mut stored = Self {
            producer,
            previous_id: ProducerId::NONE,
            next_id: ProducerId::NONE,
            timeout_ms,
            state: *state,
            partitions,
            changed_at,
            started_at,
            client_version: 0,
        };
        reader.read_tagged_fields(flexible, |tag, mut field| {
            match tag {
                PREVIOUS_ID_TAG => stored.previous_id = ProducerId(field.read_i64()?),
                NEXT_ID_TAG => stored.next_id = ProducerId(field.read_i64()?),
                CLIENT_VERSION_TAG => stored.client_version = field.read_i16()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(stored)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn partition(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition {
            topic: topic.into(),
            partition,
        }
    }

    fn stored(state: State) -> Stored {
        Stored {
            producer: ProducerSession {
                id: ProducerId(4000),
                epoch: ProducerEpoch(7),
            },
            previous_id: ProducerId::NONE,
            next_id: ProducerId::NONE,
            timeout_ms: 60_000,
            state,
            partitions: BTreeSet::new(),
            changed_at: TimestampMs(1_000_002),
            started_at: TimestampMs(1_000_001),
            client_version: 0,
        }
    }

    /// Written down from Kafka's schemas, field by field.
    #[test]
    fn records_have_the_bytes_that_kafka_writes() {
        let record = Record {
            transactional_id: "tx".into(),
            value: Some(Rc::new(Stored {
                previous_id: ProducerId(3),
                partitions: [partition("a", 0), partition("a", 2), partition("b", 1)].into(),
                client_version: 2,
                ..stored(State::Ongoing)
            })),
        };
        let (key, value) = record.encode();
        assert_eq!(&key[..], [0, 0, 0, 2, b't', b'x']);
        let mut expected = vec![0, 1];
        expected.extend(4000_i64.to_be_bytes());
        expected.extend(7_i16.to_be_bytes());
        expected.extend(60_000_i32.to_be_bytes());
        expected.extend([1, 3]); // ongoing; two topics
        expected.extend([2, b'a', 3, 0, 0, 0, 0, 0, 0, 0, 2, 0]);
        expected.extend([2, b'b', 2, 0, 0, 0, 1, 0]);
        expected.extend(1_000_002_i64.to_be_bytes());
        expected.extend(1_000_001_i64.to_be_bytes());
        expected.extend([2, 0, 8, 0, 0, 0, 0, 0, 0, 0, 3, 2, 2, 0, 2]);
        assert_eq!(value.as_deref(), Some(&expected[..]));
        assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record)));
    }

    #[test]
    fn values_of_older_brokers_are_read() {
        let mut value = vec![0, 0];
        value.extend(4000_i64.to_be_bytes());
        value.extend(7_i16.to_be_bytes());
        value.extend(60_000_i32.to_be_bytes());
        value.extend([4, 0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 1, 0, 0, 0, 5]);
        value.extend(1_000_002_i64.to_be_bytes());
        value.extend(1_000_001_i64.to_be_bytes());
        let expected = Stored {
            partitions: [partition("a", 5)].into(),
            ..stored(State::Complete(Commit))
        };
        assert_eq!(Stored::decode(&value), Ok(expected));
    }

    #[test]
    fn what_cannot_be_read_is_an_error() {
        let mut value = stored(State::Empty).encode().to_vec();
        value[16] = 6;
        assert_eq!(Stored::decode(&value), Err(RecordError::State(6)));
        value[1] = 9;
        assert_eq!(Stored::decode(&value), Err(RecordError::Version(9)));
        assert_eq!(Record::decode(&[0, 5, 0, 0], None), Ok(None));
    }

    proptest! {
        #[test]
        fn every_record_round_trips(
            ids in proptest::array::uniform3(-1_i64..5), client_version in 0_i16..3,
            state in 1..STATES.len(), partitions in proptest::collection::btree_set(("[a-c]{1,3}", 0..9), 0..20),
        ) {
            let [id, previous_id, next_id] = ids.map(ProducerId);
            let epoch = ProducerEpoch(i16::MAX);
            let record = Record {
                transactional_id: "ü".into(),
                value: Some(Rc::new(Stored {
                    producer: ProducerSession { id, epoch },
                    previous_id,
                    next_id,
                    partitions: partitions.iter().map(|(topic, number)| partition(topic, *number)).collect(),
                    client_version,
                    ..stored(STATES[state].0)
                })),
            };
            let (key, value) = record.encode();
            prop_assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record)));
        }

        #[test]
        fn no_foreign_bytes_make_the_decoder_panic(version in 0_u8..2, bytes: Vec<u8>) {
            let value = [&[0, version], &bytes[..]].concat();
            let _ = Record::decode(&[0, 0, 0, 0], Some(&value));
        }
    }
}
