//! `consume --registry`: keys and values with a schema's id, as JSON.

use std::collections::HashSet;

use serde_json::value::RawValue;
use uuid::Uuid;

use crate::command::Failure;
use crate::record_json::{DecodedPart, DecodedRecord, SchemaTag};
use ringmain_base::schema_ids::SchemaId;
use ringmain_protocol::contents::RecordContents;
use ringmain_registry::RegistryError;
use ringmain_registry::client::RegistryClient;
use ringmain_registry::client::records::{Decoded, Decoder, Part};

/// Binary data can look like any number of unknown ids.
const WARNINGS_MAX: usize = 10;
/// The `error_code` of a record that does not match its schema.
const MISMATCH: u32 = 422;

pub struct Decoding {
    decoder: Decoder,
    /// Whether the output has keys, and values.
    shown: [bool; 2],
    causes: HashSet<(String, bool, String)>,
}

impl Decoding {
    pub fn new(client: RegistryClient, shown: [bool; 2]) -> Self {
        Self {
            decoder: Decoder::new(client),
            shown,
            causes: HashSet::new(),
        }
    }

    /// Fails if the registry does, rather than the record.
    pub fn decode(
        &mut self,
        topic: &str,
        partition: i32,
        record: &RecordContents<'_>,
        warn: impl Fn(&str),
    ) -> Result<DecodedRecord, Failure> {
        let mut decoded = DecodedRecord::default();
        for (is_key, is_shown, bytes, target) in [
            (true, self.shown[0], record.key, &mut decoded.key),
            (false, self.shown[1], record.value, &mut decoded.value),
        ] {
            let Some(bytes) = bytes.filter(|_| is_shown) else {
                continue;
            };
            let name = Part::header_name(is_key).as_bytes();
            let header = record.headers.iter().filter(|it| it.0 == name).last();
            let part = Part {
                topic,
                is_key,
                bytes,
                header: header.and_then(|it| it.1),
            };
            match self.decode_part(part).transpose() {
                Ok(found) => *target = found,
                Err(error) if !matches!(error.status(), 404 | 422) => return Err(error.into()),
                Err(error) if self.is_new_cause(part, &error) => warn(&format!(
                    "warning: the {} at offset {} in partition {partition} of `{topic}` is printed undecoded, as are {}: {}",
                    if is_key { "key" } else { "value" },
                    record.offset.0,
                    match self.causes.len() {
                        WARNINGS_MAX => "later ones, without further warnings",
                        _ => "others with this cause",
                    },
                    error.message
                )),
                Err(_) => {}
            }
        }
        Ok(decoded)
    }

    fn decode_part(&mut self, part: Part<'_>) -> Option<Result<DecodedPart, RegistryError>> {
        Some(self.decoder.decode(part)?.and_then(|decoded| {
            let schema = tag_of(&decoded);
            let json = RawValue::from_string(decoded.json);
            let json = json.map_err(|error| RegistryError::new(MISMATCH, error))?;
            Ok(DecodedPart { json, schema })
        }))
    }

    fn is_new_cause(&mut self, part: Part<'_>, error: &RegistryError) -> bool {
        // The message of a mismatch differs from record to record.
        let cause = match error.error_code {
            MISMATCH => "",
            _ => &error.message,
        };
        self.causes.len() < WARNINGS_MAX
            && (self.causes).insert((part.topic.to_owned(), part.is_key, cause.to_owned()))
    }
}

fn tag_of(decoded: &Decoded) -> SchemaTag {
    let (id, guid) = match decoded.id {
        SchemaId::Id(id) => (Some(id), None),
        SchemaId::Guid(guid) => (None, Some(Uuid::from_bytes(guid).to_string())),
    };
    SchemaTag {
        id,
        guid,
        format: Some(decoded.format),
        message: decoded.message.clone(),
    }
}
