//! `produce --registry`: encodes JSON keys and values with a registered schema.

use std::borrow::Cow;
use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Deserialize;

use ringmain_client::record_json::{ReadRecord, SchemaTag, WrittenParts, is_binary};
use ringmain_command::registry::{RegistryOption, SubjectVersion, parse_subject_version};
use ringmain_command::{ConnectArgs, Failure};
use ringmain_registry::RegistryError;
use ringmain_registry::client::records::{CopyError, Encoder, Original, Part};
use ringmain_registry::client::{Registered, RegistryClient, escaped};
use ringmain_schema::{Notation, SchemaError};

/// The cache size for the schemas that lines name, separately for keys and for values.
const CACHED_SCHEMAS_MAX: usize = 256;

#[derive(Debug, Args)]
pub struct SchemaArgs {
    #[command(flatten)]
    registry: RegistryOption,
    /// Encode values with this subject's latest or given version [default: TOPIC-value]
    #[arg(long, value_name = "SUBJECT[:VERSION]", value_parser = parse_subject_version)]
    value_schema: Option<SubjectVersion>,
    /// Encode values with the schema that has this id
    #[arg(long, value_name = "ID", conflicts_with = "value_schema")]
    value_schema_id: Option<i32>,
    /// Protobuf message of values [default: the schema's first]
    #[arg(long, value_name = "NAME")]
    value_message: Option<String>,
    /// Encode keys too, with this subject's latest or given version; without a subject, TOPIC-key
    #[arg(long, value_name = "SUBJECT[:VERSION]", value_parser = parse_subject_version)]
    key_schema: Option<Option<SubjectVersion>>,
    /// Encode keys too, with the schema that has this id
    #[arg(long, value_name = "ID", conflicts_with = "key_schema")]
    key_schema_id: Option<i32>,
    /// Protobuf message of keys [default: the schema's first]
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
}

pub struct Encoders {
    key: PartEncoder,
    value: PartEncoder,
}

impl Encoders {
    /// Returns `None` without a registry. `has_tags` is true if lines can name their own schemas, so that the topic
    /// needs no subject.
    pub fn new(
        args: &SchemaArgs,
        topic: &str,
        connect: &ConnectArgs,
        has_tags: bool,
    ) -> Result<Option<Self>, Failure> {
        let key = Choice {
            version: args.key_schema.clone().flatten(),
            id: args.key_schema_id,
            message: args.key_message.clone(),
        };
        let value = Choice {
            version: args.value_schema.clone(),
            id: args.value_schema_id,
            message: args.value_message.clone(),
        };
        let has_keys = args.key_schema.is_some() || key.is_given();
        let Some(client) = (args.registry).client(connect, has_keys || value.is_given())? else {
            return Ok(None);
        };
        let key = PartEncoder::new(&client, topic, "key", key, has_keys)?;
        let value = PartEncoder::new(&client, topic, "value", value, true)?;
        for part in [&key, &value] {
            if let Some(Err(reason)) = &part.default
                && (!has_tags || part.choice.is_given())
            {
                return Err(Failure::run(reason));
            }
        }
        Ok(Some(Self { key, value }))
    }

    /// Encodes a line of text. Keys are left unchanged unless an option says otherwise.
    pub(crate) fn encode_text(
        &self,
        key: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(Option<Vec<u8>>, Vec<u8>), String> {
        let key = key.map(|it| self.key.encode(it)).transpose()?;
        Ok((key, self.value.encode(value)?))
    }

    /// Replaces the key and the value of `record`, which was parsed from `line`.
    pub(crate) fn encode_record(
        &mut self,
        line: &[u8],
        record: &mut ReadRecord<'_>,
        default_key: Option<&[u8]>,
    ) -> Result<(), String> {
        let written: WrittenParts<'_> = serde_json::from_slice(line)
            .map_err(|_| "it has binary data; to send it unchanged, give --registry ''")?;
        for (is_key, json, tag, bytes) in [
            (true, written.key, &record.key_schema, &mut record.key.0),
            (
                false,
                written.value,
                &record.value_schema,
                &mut record.value.0,
            ),
        ] {
            let part = if is_key {
                &mut self.key
            } else {
                &mut self.value
            };
            let header = Part::header_name(is_key);
            let has_id = |bytes: &[u8]| {
                matches!(bytes, [0, _, _, _, _, ..])
                    || record.headers.0.iter().any(|it| it.key == header)
            };
            let encoded = match (json.map(|it| it.get()), tag, bytes.as_deref()) {
                (Some(json), Some(Some(tag)), _) => {
                    part.encode_tagged(json, tag, written.offset.is_some())?
                }
                (_, _, None) => match default_key.filter(|_| is_key) {
                    Some(key) => part.encode(key)?,
                    None => continue,
                },
                (_, Some(None), _) => continue,
                _ if part.default.is_none() => continue,
                (Some(json), ..) if is_binary(json) => continue,
                // An already encoded value, as `consume --json` prints it without a registry.
                (Some(json), _, Some(bytes)) if json.starts_with('"') && has_id(bytes) => {
                    let name = part.name;
                    return Err(format!(
                        "its {name} seems to have a schema's id already; to send it unchanged, give --registry ''"
                    ));
                }
                (Some(json), ..) => part.encode(json.as_bytes())?,
                // kcat's `payload`.
                (None, _, Some(text)) => part.encode(text)?,
            };
            *bytes = Some(Cow::Owned(encoded));
            // Remove the schema id header, which consumers would prefer to the id in front of the payload.
            (record.headers.0).retain(|it| it.key != header);
        }
        Ok(())
    }
}

/// What the options say about keys, or about values.
struct Choice {
    version: Option<SubjectVersion>,
    id: Option<i32>,
    message: Option<String>,
}

impl Choice {
    fn is_given(&self) -> bool {
        self.names_schema() || self.message.is_some()
    }

    fn names_schema(&self) -> bool {
        self.version.is_some() || self.id.is_some()
    }
}

struct PartEncoder {
    client: RegistryClient,
    /// `key` or `value`.
    name: &'static str,
    /// The topic's default subject.
    subject: String,
    choice: Choice,
    /// The encoder for lines that name no schema, or the reason why there is none. `None` if such lines are sent
    /// unchanged.
    default: Option<Result<Encoder, String>>,
    /// Each tag's encoder, and whether that encoder uses the tag's own schema.
    tagged: HashMap<SchemaTag, (Encoder, bool)>,
}

impl PartEncoder {
    fn new(
        client: &RegistryClient,
        topic: &str,
        name: &'static str,
        choice: Choice,
        is_on: bool,
    ) -> Result<Self, RegistryError> {
        let mut this = Self {
            client: client.clone(),
            name,
            subject: format!("{topic}-{name}"),
            choice,
            default: None,
            tagged: HashMap::new(),
        };
        if is_on {
            this.default = Some(match this.chosen() {
                Ok(found) => Ok(this.encoder(&found, None)?),
                Err(error) if error.status() == 404 => Err(this.why_missing(&error)),
                Err(error) => return Err(error),
            });
        }
        Ok(this)
    }

    fn encode(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        let Some(default) = &self.default else {
            return Ok(text.to_vec());
        };
        let json = str::from_utf8(text).map_err(|_| {
            format!(
                "its {} is not UTF-8; give the input's --encoding, such as windows-1252",
                self.name
            )
        })?;
        let encoder = default.as_ref()?;
        (encoder.encode(json)).map_err(|reason| self.mismatch(encoder, json, &reason))
    }

    fn encode_tagged(
        &mut self,
        json: &str,
        tag: &SchemaTag,
        has_offset: bool,
    ) -> Result<Vec<u8>, String> {
        let (name, key) = (self.name, tag.schema_only());
        if !self.tagged.contains_key(&key) {
            if self.tagged.len() >= CACHED_SCHEMAS_MAX {
                self.tagged.clear();
            }
            let found = self.schema_for(tag);
            let encoder = found.and_then(|it| self.encoder(&it, Some(tag)));
            let encoder = encoder.map_err(|error| match error.status() {
                404 => self.why_missing(&error),
                _ => error.message,
            })?;
            let is_own = self.id_of(tag).is_ok_and(|it| it == Some(encoder.id));
            self.tagged.insert(key.clone(), (encoder, is_own));
        }
        let (encoder, is_own) = &self.tagged[&key];
        let payload = tag
            .stored
            .as_ref()
            .map(|it| STANDARD.decode(it))
            .transpose();
        let payload = payload.map_err(|it| format!("`{name}_schema.stored` is no base64: {it}"))?;
        let original = Original {
            has_same_schema: *is_own,
            message: tag.message.as_deref(),
            notation: (tag.logical_types).map(|it| {
                if it {
                    Notation::Logical
                } else {
                    Notation::Underlying
                }
            }),
            has_offset,
            payload: payload.as_deref(),
            has_unknown_fields: tag.unknown_fields,
        };
        encoder.copy(json, &original).map_err(|error| match &error {
            CopyError::Mismatch(reason) => self.mismatch(encoder, json, reason),
            CopyError::UnknownFields => format!(
                "its {name} is refused, because {error}; to drop them, remove `{name}_schema.unknown_fields` from the line"
            ),
            CopyError::UnknownNotation => format!(
                "its {name} is refused, because {error}; set `{name}_schema.logical_types` to true for text, or to false for that release's output"
            ),
        })
    }

    fn mismatch(&self, encoder: &Encoder, json: &str, reason: &SchemaError) -> String {
        let (name, id) = (self.name, encoder.id);
        match serde_json::from_str::<serde::de::IgnoredAny>(json) {
            Ok(_) => format!("its {name} does not match the schema with id {id}: {reason}"),
            Err(_) => format!(
                "its {name} is not JSON; write each record on one line, and put a string in double quotes"
            ),
        }
    }

    fn chosen(&self) -> Result<Registered, RegistryError> {
        match (self.choice.id, &self.choice.version) {
            (Some(id), _) => self.by_id(id),
            (None, Some(it)) => self.client.version(&it.subject, &it.version),
            (None, None) => self.client.version(&self.subject, "latest"),
        }
    }

    /// A copied record keeps its schema, unless the topic's subject lacks it: the id may come from another registry.
    fn schema_for(&self, tag: &SchemaTag) -> Result<Registered, RegistryError> {
        let chosen = self.chosen();
        if self.choice.names_schema() || chosen.as_ref().is_err_and(|it| it.status() != 404) {
            return chosen;
        }
        let own = self.id_of(tag).and_then(|id| {
            let Some(id) = id else { return Ok(None) };
            if chosen.is_ok() {
                let subjects: Vec<String> =
                    self.client.get(&format!("/schemas/ids/{id}/subjects"))?;
                if !subjects.contains(&self.subject) {
                    return Ok(None);
                }
            }
            self.by_id(id).map(Some)
        });
        match own {
            Ok(Some(own)) if tag.format.is_none_or(|it| it == own.schema_type) => Ok(own),
            Err(error) if !matches!(error.status(), 403 | 404) => Err(error),
            _ => chosen,
        }
    }

    fn id_of(&self, tag: &SchemaTag) -> Result<Option<i32>, RegistryError> {
        #[derive(Deserialize)]
        struct Use {
            id: i32,
            context: Option<String>,
        }
        let (None, Some(guid)) = (tag.id, &tag.guid) else {
            return Ok(tag.id);
        };
        let target = format!("/schemas/guids/{}/ids", escaped(guid));
        let uses: Vec<Use> = self.client.get(&target)?;
        // In a payload, an id from another context would refer to a different schema.
        let is_plain = |it: &&Use| it.context.as_deref().is_none_or(|it| it == ".");
        Ok(uses.iter().find(is_plain).map(|it| it.id))
    }

    fn by_id(&self, id: i32) -> Result<Registered, RegistryError> {
        let found = self.client.get(&format!("/schemas/ids/{id}"))?;
        Ok(Registered { id, ..found })
    }

    fn encoder(
        &self,
        found: &Registered,
        tag: Option<&SchemaTag>,
    ) -> Result<Encoder, RegistryError> {
        let tag = tag.filter(|it| it.format.is_none_or(|it| it == found.schema_type));
        let message = self.choice.message.as_ref();
        Ok(Encoder {
            id: found.id,
            schema: self.client.parse(found)?,
            message: message.or(tag.and_then(|it| it.message.as_ref())).cloned(),
        })
    }

    fn why_missing(&self, error: &RegistryError) -> String {
        let (name, subject) = (self.name, &self.subject);
        match self.choice.names_schema() {
            true => format!(
                "no schema for {name}s: {}; `ringmain schema list` shows the subjects",
                error.message.trim_end_matches('.')
            ),
            false => format!(
                "the registry has no subject `{subject}`; run `ringmain schema register {subject} FILE`, name another with --{name}-schema, or give --registry '' to send the input unchanged"
            ),
        }
    }
}
