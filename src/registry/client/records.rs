//! Keys and values with a schema's id, as Confluent's serializers write them.
//!
//! The id is in a header, as byte 1 and a GUID, or else before the payload, as byte 0 and a big-endian 32-bit number.
//! Protobuf's message indexes follow the id in both cases.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::{Registered, RegistryClient, escaped};
use crate::RegistryError;
use ringmain_base::schema_ids::SchemaId;
use ringmain_schema::json::Json;
use ringmain_schema::limits::TOTAL_BYTES_MAX;
use ringmain_schema::{Format, Notation, Record, Schema, SchemaError};

const CACHED_SCHEMAS_MAX: usize = 256;
/// Limits the cached schemas' texts and references. Parsed, they may take forty times as much.
const CACHED_BYTES_MAX: usize = TOTAL_BYTES_MAX;
/// How long a failed fetch of an id is cached.
const FAILURE_CACHE_TIME: Duration = Duration::from_secs(5);

/// A key or a value of a record.
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    pub topic: &'a str,
    pub is_key: bool,
    pub bytes: &'a [u8],
    /// The value of the record's last header named [`Part::header_name`].
    pub header: Option<&'a [u8]>,
}

impl<'a> Part<'a> {
    pub fn header_name(is_key: bool) -> &'static str {
        if is_key {
            "__key_schema_id"
        } else {
            "__value_schema_id"
        }
    }

    /// Returns the schema id, and the bytes that follow it in the header or in the payload.
    pub fn id(&self) -> Option<(SchemaId, &'a [u8])> {
        match self.header.unwrap_or(self.bytes).split_first()? {
            (0, rest) => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
            (1, rest) if self.header.is_some() => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Guid(*id), rest)),
            _ => None,
        }
    }
}

pub struct Decoded<'a> {
    pub record: Record,
    pub id: SchemaId,
    pub format: Format,
    schema: Arc<(Format, Schema)>,
    payload: Cow<'a, [u8]>,
}

impl Decoded<'_> {
    pub fn has_logical_types(&self) -> bool {
        self.schema.1.has_logical_types()
    }

    /// Returns the payload, unless encoding the JSON reproduces it. An exact copy needs it.
    pub fn irreproducible_payload(&self) -> Option<&[u8]> {
        let again = (self.schema.1).encode(&self.record.json, self.record.message.as_deref());
        (again.as_deref() != Ok(&*self.payload)).then_some(&*self.payload)
    }
}

type Fetched = Result<Arc<(Format, Schema)>, RegistryError>;

/// Caches the schemas that it has fetched, so it must serve only one user.
pub struct Decoder {
    client: RegistryClient,
    schemas: HashMap<(SchemaId, String), (Instant, Fetched)>,
    cached_bytes: usize,
}

impl Decoder {
    pub fn new(client: RegistryClient) -> Self {
        Self {
            client,
            schemas: HashMap::new(),
            cached_bytes: 0,
        }
    }

    /// Returns `None` if the part has no id. Any bytes that start with 0 appear to have one. `message` chooses the
    /// Protobuf message if the indexes are ambiguous.
    pub fn decode<'a>(
        &mut self,
        part: Part<'a>,
        message: Option<&str>,
    ) -> Option<Result<Decoded<'a>, RegistryError>> {
        let (id, rest) = part.id()?;
        let subject = format!(
            "{}-{}",
            part.topic,
            if part.is_key { "key" } else { "value" }
        );
        let payload = match part.header {
            Some(_) => Cow::Owned([rest, part.bytes].concat()),
            None => Cow::Borrowed(rest),
        };
        Some(self.schema(id, subject).and_then(|schema| {
            let record = schema.1.decode_record(&payload, message).map_err(|it| {
                RegistryError::new(422, format!("the record does not match its schema: {it}"))
            })?;
            Ok(Decoded {
                record,
                id,
                format: schema.0,
                schema,
                payload,
            })
        }))
    }

    fn schema(&mut self, id: SchemaId, subject: String) -> Fetched {
        let key = (id, subject);
        if let Some((at, fetched)) = self.schemas.get(&key)
            && (fetched.is_ok() || at.elapsed() < FAILURE_CACHE_TIME)
        {
            return fetched.clone();
        }
        if self.schemas.len() >= CACHED_SCHEMAS_MAX {
            self.schemas.retain(|_, it| it.1.is_ok());
        }
        let fetched = self.fetch(id, &key.1);
        let bytes = fetched.as_ref().map_or(0, |it| it.1);
        if self.schemas.len() >= CACHED_SCHEMAS_MAX || self.cached_bytes + bytes > CACHED_BYTES_MAX
        {
            (self.schemas, self.cached_bytes) = (HashMap::new(), 0);
        }
        self.cached_bytes += bytes;
        let fetched = fetched.map(|it| Arc::new(it.0));
        self.schemas.insert(key, (Instant::now(), fetched.clone()));
        fetched
    }

    /// Also returns the size of the schema's texts.
    fn fetch(
        &self,
        id: SchemaId,
        subject: &str,
    ) -> Result<((Format, Schema), usize), RegistryError> {
        let registered: Registered = match id {
            // With the subject, the lookup finds ids in other contexts too. But some registries then reject the ids of
            // other subjects.
            SchemaId::Id(id) => match self
                .client
                .get(&format!("/schemas/ids/{id}?subject={}", escaped(subject)))
            {
                Err(error) if error.status() == 404 => {
                    self.client.get(&format!("/schemas/ids/{id}"))
                }
                result => result,
            },
            SchemaId::Guid(guid) => {
                let guid = Uuid::from_bytes(guid);
                self.client
                    .get(&format!("/schemas/guids/{guid}?referenceFormat=qualified"))
            }
        }?;
        let (schema, bytes) = self.client.parse_sized(&registered)?;
        Ok(((registered.schema_type, schema), bytes))
    }
}

/// Writes JSON as keys or values of one schema, with its id before the payload.
pub struct Encoder {
    pub id: i32,
    pub schema: Schema,
    /// A Protobuf message other than the first.
    pub message: Option<String>,
}

/// What a line of `consume --json` says about the record that it was printed from.
pub struct Original<'a> {
    /// Whether its schema is the encoder's.
    pub has_same_schema: bool,
    pub message: Option<&'a str>,
    /// `None` in lines of release 0.4.0, and in handwritten lines.
    pub notation: Option<Notation>,
    /// Handwritten lines seldom have an offset.
    pub has_offset: bool,
    /// See [`Decoded::irreproducible_payload`].
    pub payload: Option<&'a [u8]>,
    pub has_unknown_fields: bool,
}

impl Encoder {
    /// The error names the field.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, SchemaError> {
        let payload = self.schema.encode(json, self.message.as_deref())?;
        Ok(self.with_id(&payload))
    }

    /// Writes the original payload if it still matches `json`. Otherwise encodes `json`, unless data would be lost.
    pub fn copy(&self, json: &str, original: &Original<'_>) -> Result<Vec<u8>, CopyError> {
        let encoded = self.payload(json, original);
        let is_allowed = original.has_same_schema || encoded.is_ok();
        match original.payload {
            Some(payload)
                if is_allowed
                    && original.message == self.message.as_deref()
                    && self.means(payload, json, encoded.as_deref().ok()) =>
            {
                Ok(self.with_id(payload))
            }
            _ if original.has_unknown_fields && encoded.is_ok() => Err(CopyError::UnknownFields),
            _ => Ok(self.with_id(&encoded?)),
        }
    }

    /// A line without a notation is read in 0.4.0's notation only if no other reading fits, because a mistyped decimal
    /// is also valid bytes.
    fn payload(&self, json: &str, original: &Original<'_>) -> Result<Vec<u8>, CopyError> {
        let encode = |notation| (self.schema).encode_in(notation, json, self.message.as_deref());
        let first = encode(original.notation.unwrap_or(Notation::Logical));
        if original.notation.is_some() || !self.schema.has_logical_types() {
            return Ok(first?);
        }
        let is_valid = |payload: &[u8]| {
            let shown = self.schema.decode(payload);
            shown.is_ok_and(|it| self.schema.encode(&it, None).is_ok())
        };
        match (first, encode(Notation::Underlying)) {
            (Ok(logical), Ok(underlying)) if logical == underlying => Ok(logical),
            (Err(_), Ok(underlying)) if original.has_offset && is_valid(&underlying) => {
                Ok(underlying)
            }
            (_, Ok(_)) => Err(CopyError::UnknownNotation),
            (first, Err(_)) => Ok(first?),
        }
    }

    /// Whether the payload matches `json`. A filter such as `jq` may have changed the order of members and the spelling
    /// of values.
    fn means(&self, payload: &[u8], json: &str, encoded: Option<&[u8]>) -> bool {
        let message = self.message.as_deref();
        let Ok(record) = self.schema.decode_record(payload, message) else {
            return false;
        };
        let is_same_json = || Json::parse(json).is_ok_and(|it| Ok(it) == Json::parse(&record.json));
        let is_same_encoded = || {
            encoded.is_some()
                && self.schema.encode(&record.json, message).as_deref().ok() == encoded
        };
        record.message == self.message
            && (record.json == json || is_same_json() || is_same_encoded())
    }

    fn with_id(&self, payload: &[u8]) -> Vec<u8> {
        [&[0][..], &self.id.to_be_bytes(), payload].concat()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(transparent)]
    Mismatch(#[from] SchemaError),
    #[error("it has unknown fields, which a change of its JSON or its schema would lose")]
    UnknownFields,
    #[error(
        "its logical types can be read as text, or as the stored bytes that release 0.4.0 printed"
    )]
    UnknownNotation,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::Request;
    use crate::client::Transport;
    use crate::service::Response;

    struct Large;

    impl Transport for Large {
        fn send(&self, _: Request) -> Response {
            let schema = json!({"type": "null", "note": "x".repeat(CACHED_BYTES_MAX / 3)});
            Ok(json!({"schema": schema.to_string()}).to_string())
        }
    }

    #[test]
    fn the_cache_is_bounded_by_the_size_of_its_schemas() {
        let mut decoder = Decoder::new(RegistryClient(Arc::new(Large)));
        for (id, cached) in [(1, 1), (2, 2), (2, 2), (3, 1)] {
            let part = Part {
                topic: "t",
                is_key: false,
                bytes: &[0, 0, 0, 0, id],
                header: None,
            };
            assert_eq!(
                decoder.decode(part, None).unwrap().unwrap().record.json,
                "null"
            );
            assert_eq!(decoder.schemas.len(), cached);
        }
    }
}
