//! The consumer protocol that is embedded in classic group requests (Kafka's ConsumerProtocolSubscription and
//! ConsumerProtocolAssignment). It is opaque to the coordinator, unless the coordinator takes over the assignment.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};

use super::Text;
use ringmain_base::PartitionIndex;
use ringmain_protocol::utf8;
use ringmain_protocol::wire::{Reader, WireError, Writer};

/// Topics by name, with some of their partitions.
pub type NamedPartitions = Vec<(Text, Vec<PartitionIndex>)>;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EmbeddedSubscription {
    pub version: i16,
    pub topics: Vec<Text>,
    /// The partitions that the consumer keeps while it rejoins; empty before version 1.
    pub owned: NamedPartitions,
    pub rack: Option<Text>,
}

impl EmbeddedSubscription {
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let version = reader.read_i16()?;
        let count = reader.read_count(false, 2)?;
        let topics = (0..count).map(|_| reader.read_string_lossy(false).map(storable));
        let topics = topics.collect::<Result<_, _>>()?;
        skip_user_data(&mut reader)?;
        let owned = match version {
            1.. => read_partitions(&mut reader)?,
            _ => Vec::new(),
        };
        if version >= 2 {
            reader.read_i32()?; // the generation of the owned partitions
        }
        let rack = match version {
            3.. => reader.read_nullable_string_lossy(false)?.map(storable),
            _ => None,
        };
        Ok(Self {
            version,
            topics,
            owned,
            rack,
        })
    }

    /// Whether both have the same topics, in any order, and the same rack, which client-side assignors use (KIP-881). The
    /// other fields change whenever a consumer restarts.
    pub(crate) fn asks_for_same(&self, other: &Self) -> bool {
        BTreeSet::from_iter(&self.topics) == BTreeSet::from_iter(&other.topics)
            && self.rack.as_deref().unwrap_or_default() == other.rack.as_deref().unwrap_or_default()
    }
}

/// Encodes an assignment without user data.
pub(crate) fn encode_assignment(version: i16, partitions: &NamedPartitions) -> Bytes {
    let mut bytes = BytesMut::with_capacity(64);
    bytes.put_i16(version);
    bytes.put_count(partitions.len(), false);
    for (topic, partitions) in partitions {
        bytes.put_string(topic, false);
        bytes.put_count(partitions.len(), false);
        for partition in partitions {
            bytes.put_i32(*partition);
        }
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

/// Decodes an assignment's partitions. Returns `None` if a custom client-side assignor has added user data.
pub(crate) fn decode_assignment(bytes: &[u8]) -> Result<Option<NamedPartitions>, WireError> {
    if bytes.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let mut reader = Reader::new(bytes);
    reader.read_i16()?;
    let partitions = read_partitions(&mut reader)?;
    let has_more = skip_user_data(&mut reader)?;
    Ok((!has_more).then_some(partitions))
}

/// The topics in an assignment; empty if it cannot be decoded.
pub(crate) fn assigned_topics(bytes: &[u8]) -> impl Iterator<Item = Text> {
    let mut reader = Reader::new(bytes);
    let topics = reader
        .read_i16()
        .and_then(|_version| read_partitions(&mut reader));
    let topics = topics.unwrap_or_default().into_iter();
    topics.filter(|it| !it.1.is_empty()).map(|it| it.0)
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<NamedPartitions, WireError> {
    let mut topics = Vec::new();
    for _ in 0..reader.read_count(false, 6)? {
        let topic = storable(reader.read_string_lossy(false)?);
        let count = reader.read_count(false, 4)?;
        let partitions = (0..count).map(|_| reader.read_i32());
        topics.push((topic, partitions.collect::<Result<_, _>>()?));
    }
    Ok(topics)
}

/// Truncates a name that replacement characters have made too long for a record. No topic has such a name, truncated or
/// not.
fn storable(text: Cow<'_, str>) -> Text {
    utf8::truncate(&text).into()
}

/// Returns true if there was user data.
fn skip_user_data(reader: &mut Reader<'_>) -> Result<bool, WireError> {
    let length = reader.read_bytes_length(false)?.unwrap_or(0);
    reader.take(length)?;
    Ok(length > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_round_trip_and_user_data_is_detected() {
        let partitions = vec![(Text::from("a"), vec![0, 2]), (Text::from("b"), vec![1])];
        let bytes = encode_assignment(3, &partitions);
        assert_eq!(decode_assignment(&bytes), Ok(Some(partitions)));
        let mut more = bytes[..bytes.len() - 4].to_vec();
        more.extend([0, 0, 0, 1, 9]);
        assert_eq!(decode_assignment(&more), Ok(None));
        assert_eq!(decode_assignment(b""), Ok(Some(Vec::new())));
        assert!(decode_assignment(&more[..7]).is_err());
    }

    #[test]
    fn subscriptions_of_all_versions_are_read() {
        let mut bytes = BytesMut::new();
        bytes.put_i16(0);
        bytes.put_count(1, false);
        bytes.put_string("a", false);
        bytes.put_i32(-1);
        for version in 0..=3_i16 {
            bytes[..2].copy_from_slice(&version.to_be_bytes());
            match version {
                1 => {
                    bytes.put_count(1, false);
                    bytes.put_string("a", false);
                    bytes.put_count(1, false);
                    bytes.put_i32(5);
                }
                2 => bytes.put_i32(7),
                3 => bytes.put_nullable_string(Some("rack"), false),
                _ => {}
            }
            let owned = match version {
                0 => Vec::new(),
                _ => vec![(Text::from("a"), vec![5])],
            };
            let expected = EmbeddedSubscription {
                version,
                topics: vec!["a".into()],
                owned,
                rack: (version == 3).then(|| "rack".into()),
            };
            assert_eq!(EmbeddedSubscription::decode(&bytes), Ok(expected));
        }
    }
}
