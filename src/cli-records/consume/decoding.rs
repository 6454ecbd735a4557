//! `consume --registry`: decodes keys and values that have a schema id into JSON.

use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::format::RecordFormat;
use ringmain_base::schema_ids::SchemaId;
use ringmain_client::record_json::{DecodedPart, DecodedRecord, JsonBytes, SchemaTag};
use ringmain_command::Failure;
use ringmain_protocol::contents::RecordContents;
use ringmain_registry::RegistryError;
use ringmain_registry::client::RegistryClient;
use ringmain_registry::client::records::{Decoded, Decoder, Part};

/// Binary data can look like any number of unknown ids.
const WARNINGS_MAX: usize = 10;
/// The `error_code` of a record that does not match its schema.
const MISMATCH: u32 = 422;

#[derive(Debug, Clone, Args)]
pub struct MessageArgs {
    /// Protobuf message of those values whose message indexes can mean several
    #[arg(long, value_name = "NAME")]
    value_message: Option<String>,
    /// The same for keys
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
}

impl MessageArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.value_message.is_some() || self.key_message.is_some()
    }
}

pub struct Decoding {
    decoder: Decoder,
    messages: MessageArgs,
    /// Whether the output is JSON lines, from which `produce` must be able to make an exact copy.
    is_for_copy: bool,
    /// Whether the output includes keys, and whether it includes values.
    shown: [bool; 2],
    causes: HashSet<(String, bool, String)>,
}

impl Decoding {
    pub fn new(client: RegistryClient, format: &RecordFormat, messages: MessageArgs) -> Self {
        Self {
            decoder: Decoder::new(client),
            messages,
            is_for_copy: matches!(format, RecordFormat::Json),
            shown: format.shows_key_and_value(),
            causes: HashSet::new(),
        }
    }

    /// Fails only on a registry failure, not on a record that cannot be decoded.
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
        let message = match part.is_key {
            true => self.messages.key_message.as_deref(),
            false => self.messages.value_message.as_deref(),
        };
        Some(self.decoder.decode(part, message)?.and_then(|decoded| {
            let mismatch = |error: serde_json::Error| RegistryError::new(MISMATCH, error);
            let mut schema = tag_of(&decoded);
            if self.is_for_copy {
                // `produce` would refuse the line of a record such as `{"base64":"?"}`.
                serde_json::from_str::<JsonBytes<'_>>(&decoded.record.json).map_err(mismatch)?;
                schema.stored = decoded
                    .irreproducible_payload()
                    .map(|it| STANDARD.encode(it));
            }
            let json = RawValue::from_string(decoded.record.json).map_err(mismatch)?;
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

fn tag_of(decoded: &Decoded<'_>) -> SchemaTag {
    let (id, guid) = match decoded.id {
        SchemaId::Id(id) => (Some(id), None),
        SchemaId::Guid(guid) => (None, Some(Uuid::from_bytes(guid).to_string())),
    };
    SchemaTag {
        id,
        guid,
        format: Some(decoded.format),
        message: decoded.record.message.clone(),
        logical_types: decoded.has_logical_types().then_some(true),
        stored: None,
        unknown_fields: decoded.record.has_unknown_fields,
    }
}
