//! The records that change the metadata image, and their bytes.
//!
//! Records are written in *batches*: a batch is what one append makes durable, atomically. The metadata store frames it
//! (see [`store`](super::store)). This module defines the payload, a JSON array of records in the order of their
//! offsets:
//!
//! ```text
//! [{"topic-created":{"id":"AAECAwQFBgcICQoLDA0ODw","name":"orders",
//!                    "partitions":[[1,[1],[1],0,0]],"overrides":{"retention.ms":"1000"}}}, ...]
//! ```
//!
//! The format is JSON because metadata is small and rarely written, it can be read with `strings`, and the parser is
//! safe on hostile input. An unknown record type or field is an error: silently skipping one would fork the image.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use ringmain_base::{NodeId, ProducerId, TopicId};

use super::image::{BrokerImage, Overrides, PartitionImage};

/// One change of the metadata image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum MetadataRecord {
    /// A broker is new, or has a new address.
    BrokerRegistered(BrokerImage),
    TopicCreated {
        id: TopicId,
        #[serde(with = "as_name")]
        name: Arc<str>,
        partitions: Vec<PartitionImage>,
        overrides: Overrides,
    },
    /// A topic is deleted with all of its data.
    TopicDeleted { id: TopicId },
    /// Partitions that follow the topic's last one.
    PartitionsAdded {
        id: TopicId,
        partitions: Vec<PartitionImage>,
    },
    /// All settings of the topic.
    TopicConfigsReplaced { id: TopicId, overrides: Overrides },
    /// All dynamic settings of one broker, or of the cluster-wide default (`None`).
    BrokerConfigsReplaced {
        // Makes a missing field an error instead of `None`.
        #[serde(deserialize_with = "Option::deserialize")]
        broker: Option<NodeId>,
        overrides: Overrides,
    },
    /// Producer ids below this one are allocated.
    ProducerIdsAllocated { next_producer_id: ProducerId },
    /// All nodes use a feature at this level; 0 is off.
    FeatureLevelSet { name: String, level: i16 },
}

/// A batch's payload that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("its metadata records cannot be read: {0}")]
pub struct DecodeError(#[from] serde_json::Error);

#[cfg(any(test, fuzzing))]
pub(crate) fn encode_records(records: &[MetadataRecord]) -> Vec<u8> {
    // The only failures of serde_json's writer are non-string keys and failing sinks.
    serde_json::to_vec(records).expect("records have string keys and go to memory")
}

pub(crate) fn decode_records(payload: &[u8]) -> Result<Vec<MetadataRecord>, DecodeError> {
    Ok(serde_json::from_slice(payload)?)
}

mod as_name {
    use super::Arc;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(name: &Arc<str>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(name)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
        Ok(String::deserialize(deserializer)?.into())
    }
}

#[cfg(test)]
mod tests;
