//! The entries of the metadata log: a [`MetadataRecord`], or a kind of change that came later.
//!
//! `MetadataRecord` is exhaustive in the public API, so new kinds are variants here. A batch with
//! one is stored in frame format 2, as a JSON array of entries:
//!
//! ```text
//! [{"group-configs-replaced":{"group":"g","overrides":{"consumer.session.timeout.ms":"55000"}}},
//!  {"record":{"producer-ids-allocated":{"next_producer_id":1000}}}]
//! ```

use serde::{Deserialize, Serialize};

use super::image::Overrides;
use super::records::MetadataRecord;

/// One change of the metadata image; it takes one offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum MetadataEntry {
    Record(MetadataRecord),
    /// All configs of a group, which need not exist. An empty map removes them.
    GroupConfigsReplaced {
        group: String,
        overrides: Overrides,
    },
}

impl MetadataEntry {
    pub(crate) fn from_records(records: &[MetadataRecord]) -> Vec<Self> {
        records.iter().cloned().map(Self::Record).collect()
    }

    /// The batch as plain records, if it has nothing else.
    pub(crate) fn as_records(entries: &[Self]) -> Option<Vec<MetadataRecord>> {
        let records = entries.iter().map(|entry| match entry {
            Self::Record(record) => Some(record.clone()),
            Self::GroupConfigsReplaced { .. } => None,
        });
        records.collect()
    }
}

pub(crate) fn encode_entries(entries: &[MetadataEntry]) -> Vec<u8> {
    serde_json::to_vec(entries).expect("entries have string keys and go to memory")
}
