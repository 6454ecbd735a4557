//! A consumer group's records in `__consumer_offsets` (Kafka's schemas ConsumerGroupMetadata,
//! …MemberMetadata, …TargetAssignmentMetadata, …TargetAssignmentMember, …CurrentMemberAssignment and
//! …RegularExpression, version 0).
//!
//! ```text
//!   key                       value, after its version
//!   i16 3,  group             epoch, hash of the topics
//!   i16 5,  group, member     the member's subscription and metadata
//!   i16 6,  group             epoch of the target
//!   i16 7,  group, member     target assignment
//!   i16 8,  group, member     current assignment, member epoch, and each partition's assignment epoch
//!   i16 16, group, pattern    the topics that match
//! ```

use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};

use super::partitions::Partitions;
use super::reconcile::{Current, Phase};
use crate::Text;
use crate::messages::Protocol;
use crate::records::{Encoded, RecordError};
use ringmain_base::{PartitionIndex, TimestampMs, TopicId};
use ringmain_protocol::wire::{Reader, WireError, Writer};

/// One record of a consumer group. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumerRecord {
    Epoch(Option<GroupEpoch>),
    Subscription(Text, Option<Rc<Subscription>>),
    TargetEpoch(Option<i32>),
    Target(Text, Option<Rc<Partitions>>),
    Current(Text, Option<Rc<Current>>),
    Pattern(Text, Option<Rc<Matches>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// A hash of the subscribed topics, to detect changes.
    pub(crate) topics_hash: i64,
}

/// A member's subscription and metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Subscription {
    pub instance: Option<Text>,
    pub rack: Option<Text>,
    pub client_id: Text,
    pub client_host: Text,
    /// Sorted and distinct.
    pub topics: Vec<Text>,
    /// A regular expression for further topics. An empty one matches nothing.
    pub pattern: Option<Text>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<Text>,
    /// Set for a member that uses the classic protocol.
    pub classic: Option<ClassicMember>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClassicMember {
    pub session_timeout_ms: i32,
    pub protocols: Vec<Protocol>,
}

/// The topics that a pattern matched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matches {
    /// Ascending.
    pub topics: Vec<Text>,
    /// The version of the cluster's metadata.
    pub version: i64,
    pub(crate) matched_at: TimestampMs,
}

/// The member epoch in which a member got a partition (KIP-1251).
pub(crate) type AssignmentEpoch = ((TopicId, PartitionIndex), i32);

/// Looks up an assignment epoch; `None` stands for the member's current epoch.
type EpochLookup<'a> = &'a dyn Fn(TopicId, PartitionIndex) -> Option<i32>;

/// The tagged field of a topic with one assignment epoch for each of its partitions.
const ASSIGNMENT_EPOCHS_TAG: u32 = 0;

const EPOCH_KEY: i16 = 3;
const SUBSCRIPTION_KEY: i16 = 5;
const TARGET_EPOCH_KEY: i16 = 6;
const TARGET_KEY: i16 = 7;
const CURRENT_KEY: i16 = 8;
const PATTERN_KEY: i16 = 16;

const VERSION: i16 = 0;

impl ConsumerRecord {
    /// The key types of these records.
    pub(crate) const KEYS: [i16; 6] = [
        EPOCH_KEY,
        SUBSCRIPTION_KEY,
        TARGET_EPOCH_KEY,
        TARGET_KEY,
        CURRENT_KEY,
        PATTERN_KEY,
    ];

    pub(crate) fn is_tombstone(&self) -> bool {
        match self {
            Self::Epoch(value) => value.is_none(),
            Self::Subscription(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Pattern(_, value) => value.is_none(),
        }
    }

    /// `epoch_of` gives the assignment epochs that are stored with a [`Current`].
    pub(crate) fn encode(&self, group: &str, epoch_of: EpochLookup<'_>) -> Encoded {
        let (kind, part, value) = match self {
            Self::Epoch(value) => (EPOCH_KEY, None, value.as_ref().map(encode_epoch)),
            Self::Subscription(member, value) => (
                SUBSCRIPTION_KEY,
                Some(member),
                value.as_deref().map(encode_subscription),
            ),
            Self::TargetEpoch(value) => {
                let encode = |epoch: i32| value_of(|bytes| bytes.put_i32(epoch));
                (TARGET_EPOCH_KEY, None, value.map(encode))
            }
            Self::Target(member, value) => {
                let encode = |target: &Partitions| {
                    value_of(|bytes| put_partitions(bytes, target, |_, _| None))
                };
                (TARGET_KEY, Some(member), value.as_deref().map(encode))
            }
            Self::Current(member, value) => (
                CURRENT_KEY,
                Some(member),
                value.as_deref().map(|it| encode_current(it, epoch_of)),
            ),
            Self::Pattern(pattern, value) => (
                PATTERN_KEY,
                Some(pattern),
                value.as_deref().map(encode_matches),
            ),
        };
        let mut key = BytesMut::with_capacity(64);
        key.put_i16(kind);
        key.put_string(group, false);
        if let Some(part) = part {
            key.put_string(part, false);
        }
        (key.freeze(), value)
    }

    /// Decodes a record whose key type is in [`ConsumerRecord::KEYS`], starting after the group id in the key.
    pub fn decode(
        kind: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Self, RecordError> {
        let mut value = value.map(Reader::of_response);
        if let Some(value) = &mut value {
            match value.read_i16()? {
                VERSION => {}
                version => return Err(RecordError::Version(version)),
            }
        }
        let value = value.as_mut();
        let mut part = || key.read_string(false).map(Text::from);
        Ok(match kind {
            EPOCH_KEY => Self::Epoch(value.map(decode_epoch).transpose()?),
            SUBSCRIPTION_KEY => {
                let value = value.map(decode_subscription).transpose()?;
                Self::Subscription(part()?, value.map(Rc::new))
            }
            TARGET_EPOCH_KEY => Self::TargetEpoch(value.map(Reader::read_i32).transpose()?),
            TARGET_KEY => {
                let value = value.map(read_partitions).transpose()?;
                Self::Target(part()?, value.map(|(target, _)| Rc::new(target)))
            }
            CURRENT_KEY => {
                let value = value.map(decode_current).transpose()?;
                Self::Current(part()?, value.map(|(current, _)| Rc::new(current)))
            }
            _ => {
                let value = value.map(decode_matches).transpose()?;
                Self::Pattern(part()?, value.map(Rc::new))
            }
        })
    }
}

/// A value without tagged fields.
fn value_of(put: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::with_capacity(64);
    bytes.put_i16(VERSION);
    put(&mut bytes);
    bytes.put_no_tags(true);
    bytes.freeze()
}

fn encode_epoch(value: &GroupEpoch) -> Bytes {
    let mut bytes = BytesMut::with_capacity(20);
    bytes.put_i16(VERSION);
    bytes.put_i32(value.epoch);
    if value.topics_hash == 0 {
        bytes.put_no_tags(true);
    } else {
        // One tagged field: tag 0, eight bytes.
        bytes.put_slice(&[1, 0, 8]);
        bytes.put_i64(value.topics_hash);
    }
    bytes.freeze()
}

fn decode_epoch(value: &mut Reader<'_>) -> Result<GroupEpoch, WireError> {
    let epoch = value.read_i32()?;
    let mut topics_hash = 0;
    value.read_tagged_fields(true, |tag, mut field| {
        if tag == 0 {
            topics_hash = field.read_i64()?;
        }
        Ok(())
    })?;
    Ok(GroupEpoch { epoch, topics_hash })
}

fn encode_subscription(value: &Subscription) -> Bytes {
    let mut bytes = BytesMut::with_capacity(128);
    bytes.put_i16(VERSION);
    bytes.put_nullable_string(value.instance.as_deref(), true);
    bytes.put_nullable_string(value.rack.as_deref(), true);
    bytes.put_string(&value.client_id, true);
    bytes.put_string(&value.client_host, true);
    put_texts(&mut bytes, &value.topics);
    bytes.put_nullable_string(value.pattern.as_deref(), true);
    bytes.put_i32(value.rebalance_timeout_ms);
    bytes.put_nullable_string(value.assignor.as_deref(), true);
    // One tagged field, which starts with a byte that marks it as null or present.
    bytes.put_slice(&[1, 0]);
    match &value.classic {
        None => bytes.put_slice(&[1, 0]),
        Some(classic) => {
            let mut field = BytesMut::new();
            field.put_u8(1);
            field.put_i32(classic.session_timeout_ms);
            field.put_count(classic.protocols.len(), true);
            for protocol in &classic.protocols {
                field.put_string(&protocol.name, true);
                field.put_count(protocol.metadata.len(), true);
                field.put_slice(&protocol.metadata);
                field.put_no_tags(true);
            }
            field.put_no_tags(true);
            bytes.put_unsigned_varint(field.len() as u32);
            bytes.put_slice(&field);
        }
    }
    bytes.freeze()
}

fn decode_subscription(value: &mut Reader<'_>) -> Result<Subscription, WireError> {
    let nullable = |value: &mut Reader<'_>| {
        let text = value.read_nullable_string(true)?;
        Ok::<_, WireError>(text.map(Text::from))
    };
    let mut subscription = Subscription {
        instance: nullable(value)?,
        rack: nullable(value)?,
        client_id: value.read_string(true)?.into(),
        client_host: value.read_string(true)?.into(),
        topics: read_texts(value)?,
        pattern: nullable(value)?,
        rebalance_timeout_ms: value.read_i32()?,
        assignor: nullable(value)?,
        classic: None,
    };
    value.read_tagged_fields(true, |tag, mut field| {
        if tag == 0 && field.read_i8()? > 0 {
            subscription.classic = Some(decode_classic(&mut field)?);
        }
        Ok(())
    })?;
    Ok(subscription)
}

fn decode_classic(field: &mut Reader<'_>) -> Result<ClassicMember, WireError> {
    let session_timeout_ms = field.read_i32()?;
    let count = field.read_count(true, 1)?;
    let mut protocols = Vec::with_capacity(count);
    for _ in 0..count {
        let name = field.read_string(true)?.into();
        let length = field.read_bytes_length(true)?.unwrap_or(0);
        let metadata = Bytes::copy_from_slice(field.take(length)?);
        field.skip_tagged_fields(true)?;
        protocols.push(Protocol { name, metadata });
    }
    Ok(ClassicMember {
        session_timeout_ms,
        protocols,
    })
}

fn encode_current(value: &Current, epoch_of: EpochLookup<'_>) -> Bytes {
    let epochs = |topic: TopicId, partitions: &[PartitionIndex]| {
        let epochs = partitions
            .iter()
            .map(|it| epoch_of(topic, *it).unwrap_or(value.epoch));
        let epochs: Vec<i32> = epochs.collect();
        epochs.iter().any(|it| *it != value.epoch).then_some(epochs)
    };
    value_of(|bytes| {
        bytes.put_i32(value.epoch);
        bytes.put_i32(value.previous_epoch);
        bytes.put_i8(match value.phase {
            Phase::Stable => 0,
            Phase::Revoking => 1,
            Phase::Waiting => 2,
        });
        put_partitions(bytes, &value.assigned, epochs);
        put_partitions(bytes, &value.revoking, epochs);
    })
}

fn decode_current(value: &mut Reader<'_>) -> Result<(Current, Vec<AssignmentEpoch>), WireError> {
    let (epoch, previous_epoch) = (value.read_i32()?, value.read_i32()?);
    let phase = match value.read_i8()? {
        0 => Phase::Stable,
        1 => Phase::Revoking,
        // An unknown phase, from a newer version, is also reconciled again.
        _ => Phase::Waiting,
    };
    let (assigned, mut epochs) = read_partitions(value)?;
    let (revoking, more_epochs) = read_partitions(value)?;
    epochs.extend(more_epochs);
    let current = Current {
        epoch,
        previous_epoch,
        phase,
        assigned,
        revoking,
    };
    Ok((current, epochs))
}

/// Reads the assignment epochs in the value of a [`ConsumerRecord::Current`]. A partition without one has the member's
/// epoch.
pub(crate) fn decode_assignment_epochs(value: &[u8]) -> Result<Vec<AssignmentEpoch>, WireError> {
    let mut value = Reader::of_response(value);
    value.read_i16()?; // version
    Ok(decode_current(&mut value)?.1)
}

fn encode_matches(value: &Matches) -> Bytes {
    value_of(|bytes| {
        put_texts(bytes, &value.topics);
        bytes.put_i64(value.version);
        bytes.put_i64(value.matched_at.0);
    })
}

fn decode_matches(value: &mut Reader<'_>) -> Result<Matches, WireError> {
    Ok(Matches {
        topics: read_texts(value)?,
        version: value.read_i64()?,
        matched_at: TimestampMs(value.read_i64()?),
    })
}

fn put_texts(bytes: &mut BytesMut, texts: &[Text]) {
    bytes.put_count(texts.len(), true);
    for text in texts {
        bytes.put_string(text, true);
    }
}

fn read_texts(value: &mut Reader<'_>) -> Result<Vec<Text>, WireError> {
    let count = value.read_count(true, 1)?;
    let texts = (0..count).map(|_| value.read_string(true).map(Text::from));
    texts.collect()
}

fn put_integers(bytes: &mut BytesMut, integers: &[i32]) {
    bytes.put_count(integers.len(), true);
    for integer in integers {
        bytes.put_i32(*integer);
    }
}

fn read_integers(value: &mut Reader<'_>) -> Result<Vec<i32>, WireError> {
    let count = value.read_count(true, 4)?;
    (0..count).map(|_| value.read_i32()).collect()
}

fn put_partitions(
    bytes: &mut BytesMut,
    partitions: &Partitions,
    epochs_of: impl Fn(TopicId, &[PartitionIndex]) -> Option<Vec<i32>>,
) {
    bytes.put_count(partitions.topics().len(), true);
    for (topic, partitions) in partitions.topics() {
        bytes.put_slice(topic.0.as_bytes());
        put_integers(bytes, partitions);
        let Some(epochs) = epochs_of(topic, partitions) else {
            bytes.put_no_tags(true);
            continue;
        };
        let mut field = BytesMut::new();
        put_integers(&mut field, &epochs);
        bytes.put_unsigned_varint(1); // tagged fields
        bytes.put_unsigned_varint(ASSIGNMENT_EPOCHS_TAG);
        bytes.put_unsigned_varint(field.len() as u32);
        bytes.put_slice(&field);
    }
}

fn read_partitions(
    value: &mut Reader<'_>,
) -> Result<(Partitions, Vec<AssignmentEpoch>), WireError> {
    let (mut all, mut epochs) = (Partitions::default(), Vec::new());
    for _ in 0..value.read_count(true, 17)? {
        let topic = TopicId(value.read_uuid()?);
        let indexes = read_integers(value)?;
        let partitions = indexes.iter().map(|it| (topic, *it));
        all.extend(partitions.clone());
        value.read_tagged_fields(true, |tag, mut field| {
            if tag == ASSIGNMENT_EPOCHS_TAG {
                // This reader does not limit the number of elements, as a request's reader would.
                let mut field = Reader::of_response(field.take(field.remaining())?);
                epochs.extend(partitions.clone().zip(read_integers(&mut field)?));
            }
            Ok(())
        })?;
    }
    Ok((all, epochs))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn assignment_epochs_have_the_bytes_that_kafka_4_4_writes() {
        let written = "0000000000050000000401020000000000000000000000000000000903000000000000000201000903000000030000000502000000000000000000000000000000090200000001010005020000000400";
        let topic = TopicId(Uuid::from_u128(9));
        let current = Current {
            epoch: 5,
            previous_epoch: 4,
            phase: Phase::Revoking,
            assigned: [(topic, 0), (topic, 2)].into_iter().collect(),
            revoking: [(topic, 1)].into_iter().collect(),
        };
        let value = encode_current(&current, &|_, partition| Some(partition + 3));
        assert_eq!(format!("{value:x}"), written);
        let epochs = vec![((topic, 0), 3), ((topic, 2), 5), ((topic, 1), 4)];
        assert_eq!(decode_assignment_epochs(&value), Ok(epochs));
    }
}
