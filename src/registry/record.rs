//! The records of `_schemas`, in Confluent's format. Karapace and Redpanda write the same JSON with other spellings.
//!
//! Ringmain-only records have the key type `NOOP`, which the other registries skip. An unknown type would stop
//! Confluent's registry from starting.
//!
//! A permanently deleted id leaves a small record under a `NOOP` key. Otherwise compaction and a restart would free the
//! id.

use serde::Deserialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::content::{Content, Reference};
use crate::contract::{Contract, Metadata, RuleSet, or_default};
use crate::settings::{Config, Mode};
use crate::subject;
use ringmain_schema::Format;
use ringmain_schema::json::Quoted;

/// The header that distinguishes Ringmain's records from those of other registries. Its value is an [`Author`].
pub(crate) const HEADER: &str = "ringmain";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    Ringmain,
    /// Ringmain has printed a client's Protobuf schema with its exact meaning. Any other Protobuf text may be
    /// [Confluent's](ringmain_schema::Schema::confluent_text). Earlier releases read this as [`Self::Ringmain`].
    Exact,
    /// Ringmain has written another registry's schema again, with its text unchanged.
    Copied,
    Other,
}

impl Author {
    pub fn of_header(value: Option<&[u8]>) -> Self {
        match value {
            Some(b"copied") => Self::Copied,
            Some(b"exact") => Self::Exact,
            Some(_) => Self::Ringmain,
            None => Self::Other,
        }
    }

    /// Whether another registry printed the schema's text.
    pub fn is_foreign(self) -> bool {
        matches!(self, Self::Copied | Self::Other)
    }

    pub fn header(self) -> Option<&'static [u8]> {
        match self {
            Self::Ringmain => Some(b""),
            Self::Exact => Some(b"exact"),
            Self::Copied => Some(b"copied"),
            Self::Other => None,
        }
    }
}

/// A record to append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
    pub(crate) author: Author,
}

/// A key's meaning, independent of its JSON spelling. Subjects are normalized, and the empty subject is the default
/// context.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(String, i32),
    Config(String),
    Mode(String),
    Context(String),
    DeleteSubject(String),
    ClearSubject(String),
    /// A deleted id of this context, which must not be reused for another schema.
    Retired(String, i32),
    /// The number of ids that a context without any ids must skip, since lost records may have assigned them.
    SkippedIds,
    /// A copy of the record at this offset, which contradicted an earlier one. It is kept for manual inspection.
    Conflict(i64),
    /// `NOOP`, or a type that means nothing here.
    Other,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyFields {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    context: Option<String>,
    retired_id: Option<i32>,
    #[serde(default)]
    skips_ids: bool,
    seq: Option<i64>,
}

impl Key {
    /// Also returns Redpanda's `seq`: the offset that the writer expected its record to get.
    pub fn decode(bytes: &[u8]) -> Option<(Self, Option<i64>)> {
        let fields: KeyFields = serde_json::from_slice(bytes).ok()?;
        let subject = subject::normalized(&fields.subject.unwrap_or_default());
        let key = match (&*fields.keytype, fields.retired_id) {
            ("SCHEMA", _) => Self::Schema(subject, fields.version?),
            ("CONFIG", _) => Self::Config(subject),
            ("MODE", _) => Self::Mode(subject),
            ("CONTEXT", _) => Self::Context(fields.context?),
            ("DELETE_SUBJECT", _) => Self::DeleteSubject(subject),
            ("CLEAR_SUBJECT", _) => Self::ClearSubject(subject),
            ("NOOP", Some(id)) => Self::Retired(fields.context?, id),
            ("NOOP", None) if fields.skips_ids => Self::SkippedIds,
            _ => Self::Other,
        };
        Some((key, fields.seq))
    }

    /// Confluent's spelling.
    pub fn encode(&self) -> Vec<u8> {
        let of_subject = |subject: &str| match subject {
            "" => r#""magic":0"#.to_owned(),
            _ => format!(r#""subject":{},"magic":0"#, Quoted(subject)),
        };
        let (keytype, rest) = match self {
            Self::Schema(subject, version) => {
                let subject = Quoted(subject);
                let rest = format!(r#""subject":{subject},"version":{version},"magic":1"#);
                ("SCHEMA", rest)
            }
            Self::Config(subject) => ("CONFIG", of_subject(subject)),
            Self::Mode(subject) => ("MODE", of_subject(subject)),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", of_subject(subject)),
            Self::ClearSubject(subject) => ("CLEAR_SUBJECT", of_subject(subject)),
            Self::Context(context) => {
                let context = Quoted(context);
                let rest = format!(r#""tenant":"default","context":{context},"magic":0"#);
                ("CONTEXT", rest)
            }
            Self::Retired(context, id) => {
                let rest = format!(
                    r#""magic":0,"context":{},"retiredId":{id}"#,
                    Quoted(context)
                );
                ("NOOP", rest)
            }
            Self::SkippedIds => ("NOOP", r#""magic":0,"skipsIds":true"#.to_owned()),
            Self::Conflict(offset) => ("NOOP", format!(r#""magic":0,"conflictAt":{offset}"#)),
            Self::Other => ("NOOP", of_subject("")),
        };
        format!(r#"{{"keytype":"{keytype}",{rest}}}"#).into_bytes()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaValue {
    pub id: i32,
    #[serde(default, deserialize_with = "or_default")]
    pub deleted: bool,
    schema: Box<str>,
    schema_type: Option<Format>,
    #[serde(default, deserialize_with = "or_default")]
    references: Box<[Reference]>,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<Box<RuleSet>>,
}

impl SchemaValue {
    pub fn into_content(self) -> Content {
        Content {
            format: self.schema_type.unwrap_or_default(),
            text: self.schema,
            references: self.references,
            contract: Contract {
                metadata: self.metadata,
                rule_set: self.rule_set,
            },
        }
    }
}

impl Record {
    pub fn schema(
        subject: &str,
        version: i32,
        id: i32,
        content: &Content,
        is_deleted: bool,
    ) -> Self {
        let mut members = content.to_json();
        if content.format == Format::Avro {
            members.remove("schemaType");
        }
        members.insert("version".to_owned(), version.into());
        members.insert("id".to_owned(), id.into());
        members.insert("deleted".to_owned(), is_deleted.into());
        Self::of_subject(&Key::Schema(subject.to_owned(), version), subject, members)
    }

    pub fn config(scope: &str, config: &Config) -> Self {
        let key = Key::Config(scope.to_owned());
        Self::of_subject(&key, scope, config.members().clone())
    }

    pub fn mode(scope: &str, mode: Mode) -> Self {
        let members = Map::from_iter([("mode".to_owned(), mode.name().into())]);
        Self::of_subject(&Key::Mode(scope.to_owned()), scope, members)
    }

    /// Soft-deletes the versions up to `version`.
    pub fn delete_subject(subject: &str, version: i32) -> Self {
        let members = Map::from_iter([("version".to_owned(), version.into())]);
        Self::of_subject(&Key::DeleteSubject(subject.to_owned()), subject, members)
    }

    pub fn context(context: &str) -> Self {
        let value = json!({"tenant": "default", "context": context});
        Self::new(&Key::Context(context.to_owned()), &value)
    }

    /// Without a GUID, the id can never be imported again.
    pub(crate) fn retired(context: &str, id: i32, guid: Option<Uuid>) -> Self {
        let value = json!({"guid": guid.map(|it| it.to_string())});
        Self::new(&Key::Retired(context.to_owned(), id), &value)
    }

    pub(crate) fn skipped_ids(count: i32) -> Self {
        Self::new(&Key::SkippedIds, &json!({"count": count}))
    }

    pub fn raw(key: Vec<u8>, value: Option<Vec<u8>>) -> Self {
        let author = Author::Ringmain;
        Self { key, value, author }
    }

    pub fn size_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }

    fn of_subject(key: &Key, subject: &str, mut members: Map<String, Value>) -> Self {
        if !subject.is_empty() {
            members.insert("subject".to_owned(), subject.into());
        }
        Self::new(key, &members.into())
    }

    fn new(key: &Key, value: &Value) -> Self {
        Self::raw(key.encode(), Some(value.to_string().into_bytes()))
    }
}
