//! What `--registry` adds to a record's line.
//!
//! ```json
//! {"key":"a","value":{"total":7},"key_schema":null,"value_schema":{"id":3,"type":"AVRO"}}
//! ```
//! A key or value with a schema is shown as decoded JSON. If its schema is null, it is shown as bytes, as without a
//! registry.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use ringmain_schema::Format;

/// Identifies the schema that a key or value was written with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaTag {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    #[serde(rename = "type")]
    pub format: Option<Format>,
    /// A Protobuf message other than the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Whether Avro's logical types are in human-readable form. Release 0.4.0 printed their stored values, and lacked
    /// this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logical_types: Option<bool>,
    /// The payload in base64, if encoding the JSON does not reproduce it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored: Option<String>,
    /// Whether `stored` has Protobuf fields that the JSON lacks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unknown_fields: bool,
}

impl SchemaTag {
    /// Returns the tag without its per-record fields.
    pub fn schema_only(&self) -> Self {
        Self {
            id: self.id,
            guid: self.guid.clone(),
            format: self.format,
            message: self.message.clone(),
            ..Self::default()
        }
    }
}

#[derive(Debug, Default)]
pub struct DecodedRecord {
    pub key: Option<DecodedPart>,
    pub value: Option<DecodedPart>,
}

#[derive(Debug)]
pub struct DecodedPart {
    pub json: Box<RawValue>,
    pub schema: SchemaTag,
}

/// A line's key and value as raw JSON, including a string's quotes.
#[derive(Debug, Deserialize)]
pub struct WrittenParts<'a> {
    #[serde(default, borrow, deserialize_with = "present")]
    pub key: Option<&'a RawValue>,
    #[serde(default, borrow, deserialize_with = "present")]
    pub value: Option<&'a RawValue>,
    pub offset: Option<serde::de::IgnoredAny>,
}

/// Distinguishes a null from a missing field.
pub(super) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
