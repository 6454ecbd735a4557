//! Share groups in `__consumer_offsets`. The formats are Ringmain's own, under key types that Kafka does not use.
//!
//! ```text
//!   key                                            value (null: tombstone)
//!   i16 20000, group                               i16 0, group epoch
//!   i16 20001, group, member                       i16 0, Member
//!   i16 20002, group, topic id, i32 partition      i16 0, StoredPartition
//! ```
//! After its version, a value is in postcard's encoding.

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::state::StoredPartition;
use crate::Text;
use crate::records::{Encoded, RecordError};
use ringmain_base::{PartitionIndex, PartitionKey, TopicId};
use ringmain_protocol::wire::{Reader, WireError, Writer};

const GROUP_KEY: i16 = 20_000;
const MEMBER_KEY: i16 = 20_001;
const PARTITION_KEY: i16 = 20_002;
const VALUE_VERSION: i16 = 0;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareRecord {
    Group(Option<i32>),
    Member(Text, Option<Member>),
    Partition(PartitionKey, Option<StoredPartition>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub epoch: i32,
    /// Still accepted, because a response may be lost.
    pub previous_epoch: i32,
    pub session_timeout_ms: u32,
    pub client_id: String,
    pub client_host: String,
    pub rack: Option<String>,
    /// Sorted and distinct, like `assigned`.
    pub topics: Vec<String>,
    pub assigned: Vec<(TopicId, PartitionIndex)>,
}

impl ShareRecord {
    /// The key types of these records.
    pub(crate) const KEYS: [i16; 3] = [GROUP_KEY, MEMBER_KEY, PARTITION_KEY];

    pub(crate) fn encode(&self, group: &str) -> Encoded {
        let key_of = |kind| {
            let mut key = BytesMut::new();
            key.put_i16(kind);
            key.put_string(group, false);
            key
        };
        match self {
            Self::Group(epoch) => (key_of(GROUP_KEY).freeze(), epoch.as_ref().map(encode_value)),
            Self::Member(id, member) => {
                let mut key = key_of(MEMBER_KEY);
                key.put_string(id, false);
                (key.freeze(), member.as_ref().map(encode_value))
            }
            Self::Partition(partition, stored) => {
                let mut key = key_of(PARTITION_KEY);
                key.put_slice(partition.topic_id.0.as_bytes());
                key.put_i32(partition.partition);
                (key.freeze(), stored.as_ref().map(encode_value))
            }
        }
    }

    /// Decodes a record whose key type is in [`Self::KEYS`], starting after the group id in the key.
    pub(crate) fn decode(
        kind: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Self, RecordError> {
        Ok(match kind {
            GROUP_KEY => Self::Group(decode_value(value)?),
            MEMBER_KEY => Self::Member(key.read_string(false)?.into(), decode_value(value)?),
            _ => {
                let partition = PartitionKey {
                    topic_id: TopicId(key.read_uuid()?),
                    partition: key.read_i32()?,
                };
                Self::Partition(partition, decode_value(value)?)
            }
        })
    }
}

fn encode_value<T: Serialize>(value: &T) -> Bytes {
    let bytes = postcard::to_extend(value, VALUE_VERSION.to_be_bytes().to_vec());
    bytes.expect("postcard encodes these types").into()
}

fn decode_value<T: DeserializeOwned>(value: Option<&[u8]>) -> Result<Option<T>, RecordError> {
    let Some(value) = value else { return Ok(None) };
    let version = Reader::new(value).read_i16()?;
    if version != VALUE_VERSION {
        return Err(RecordError::Version(version));
    }
    let truncated = WireError::Truncated {
        at: value.len(),
        wanted: 1,
    };
    Ok(Some(
        postcard::from_bytes(&value[2..]).map_err(|_| truncated)?,
    ))
}
