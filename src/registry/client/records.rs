//! Keys and values with a schema's id, as Confluent's serializers write them.
//!
//! The id is in a header, as byte 1 and a GUID, or else before the payload, as byte 0 and a big-endian 32-bit number.
//! Protobuf's message indexes follow the id in both cases.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::{Registered, RegistryClient, escaped};
use crate::RegistryError;
use ringmain_base::schema_ids::SchemaId;
use ringmain_schema::limits::TOTAL_BYTES_MAX;
use ringmain_schema::{Format, Schema};

const CACHED_SCHEMAS_MAX: usize = 256;
/// Of their texts and references. Parsed, they may take forty times as much.
const CACHED_BYTES_MAX: usize = TOTAL_BYTES_MAX;
/// For how long an id that could not be fetched is not asked for again.
const FAILURE_KEPT: Duration = Duration::from_secs(5);

/// A key or a value of a record.
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    pub topic: &'a str,
    pub is_key: bool,
    pub bytes: &'a [u8],
    /// The value of the record's last header named [`Part::header_name`].
    pub header: Option<&'a [u8]>,
}

impl Part<'_> {
    pub fn header_name(is_key: bool) -> &'static str {
        if is_key {
            "__key_schema_id"
        } else {
            "__value_schema_id"
        }
    }

    /// With what follows the id in the header or in the bytes.
    pub fn id(&self) -> Option<(SchemaId, &[u8])> {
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    /// One line.
    pub json: String,
    pub id: SchemaId,
    pub format: Format,
    /// A Protobuf message other than the first.
    pub message: Option<String>,
}

type Fetched = Result<Arc<(Format, Schema)>, RegistryError>;

/// Keeps the schemas that it has fetched. So it must serve only one user.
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

    /// `None` if the part has no id. Any bytes that start with 0 look as if they had one.
    pub fn decode(&mut self, part: Part<'_>) -> Option<Result<Decoded, RegistryError>> {
        let (id, rest) = part.id()?;
        let subject = format!(
            "{}-{}",
            part.topic,
            if part.is_key { "key" } else { "value" }
        );
        Some(self.schema(id, subject).and_then(|found| {
            let (format, schema) = (found.0, &found.1);
            let payload = match part.header {
                Some(_) => &[rest, part.bytes].concat(),
                None => rest,
            };
            let json = schema.decode(payload).map_err(|it| {
                RegistryError::new(422, format!("the record does not match its schema: {it}"))
            })?;
            let message = schema.message_of(payload);
            Ok(Decoded {
                json,
                id,
                format,
                message,
            })
        }))
    }

    fn schema(&mut self, id: SchemaId, subject: String) -> Fetched {
        let key = (id, subject);
        if let Some((at, fetched)) = self.schemas.get(&key)
            && (fetched.is_ok() || at.elapsed() < FAILURE_KEPT)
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

    /// With the size of its texts.
    fn fetch(
        &self,
        id: SchemaId,
        subject: &str,
    ) -> Result<((Format, Schema), usize), RegistryError> {
        let registered: Registered = match id {
            // The subject finds the id in other contexts too. Some registries then refuse the ids of other subjects.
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

impl Encoder {
    /// The error names the field.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        let payload = self.schema.encode(json, self.message.as_deref());
        Ok([
            &[0][..],
            &self.id.to_be_bytes(),
            &payload.map_err(|it| it.to_string())?,
        ]
        .concat())
    }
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
            assert_eq!(decoder.decode(part).unwrap().unwrap().json, "null");
            assert_eq!(decoder.schemas.len(), cached);
        }
    }
}
