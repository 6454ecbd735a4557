//! A copy of the state as record batches of the topic, and how such a copy is added to another cluster's topic.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::record::{HEADER, Key, Record, SchemaValue};
use crate::service::replica::{Findings, Replica};
use crate::state::State;
use crate::subject;
use ringmain_base::TimestampMs;
use ringmain_base::text::shortened;
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::contents::{BatchContents, ContentsError};

/// The size limit of a batch with several records, so that it fits the default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The keys that remain to be copied. The state may change meanwhile, so each record reflects the state when its batch
/// was built.
pub struct Snapshot {
    /// See `state::ids`.
    pub used_ids: i64,
    keys: VecDeque<Key>,
}

impl Snapshot {
    pub(crate) fn of(state: &State) -> Self {
        Self {
            used_ids: state.used_ids(),
            keys: state.keys().into(),
        }
    }

    /// The same records always give the same bytes.
    pub(crate) fn next_batch(&mut self, state: &State) -> Option<Bytes> {
        let mut batch = BatchBuilder::new(TimestampMs(0));
        while let Some(key) = self.keys.front() {
            if let Some(Record {
                key: bytes,
                value,
                author,
            }) = state.record_of(key)
            {
                let size_bytes = bytes.len() + value.as_ref().map_or(0, Vec::len);
                if batch.record_count() > 0 && batch.size_bytes() + size_bytes > BATCH_BYTES_MAX {
                    break;
                }
                let version = match key {
                    Key::Schema(subject, number) => state.version(subject, *number),
                    _ => None,
                };
                let timestamp = TimestampMs(version.map_or(0, |it| it.timestamp_ms));
                let header = author.header().map(|it| (HEADER, Some(it)));
                batch.push(timestamp, Some(&bytes), value.as_deref(), header.as_slice());
            }
            self.keys.pop_front();
        }
        (batch.record_count() > 0).then(|| batch.build(Compression::None))
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum MergeError {
    Unreadable(String),
    /// The topic has another schema under an id or a version of the copy.
    Conflict(String),
}

impl From<ContentsError> for MergeError {
    fn from(error: ContentsError) -> Self {
        Self::Unreadable(error.to_string())
    }
}

/// The records of one saved batch that the topic lacks.
pub struct Missing {
    pub batch: Option<Bytes>,
    pub versions: usize,
}

/// The topic to which a copy is to be added.
#[derive(Default)]
pub struct Target(Replica);

impl Target {
    /// Applies one of the topic's batches. They must be passed in offset order.
    pub fn read(&mut self, batch: &Bytes) -> Result<(), MergeError> {
        Ok((self.0).apply(&BatchContents::read(batch)?, &mut Findings::default())?)
    }

    pub fn next_offset(&self) -> i64 {
        self.0.next_offset
    }

    pub fn size_bytes(&self) -> usize {
        self.0.state.size_bytes()
    }

    pub fn used_ids(&self) -> i64 {
        self.0.state.used_ids()
    }

    /// Returns the saved records that the topic lacks. Existing records are never replaced, so a second run adds
    /// nothing.
    pub fn missing(&self, saved: &Bytes) -> Result<Missing, MergeError> {
        let (mut batch, mut versions) = (BatchBuilder::new(TimestampMs(0)), 0);
        let saved = BatchContents::read(saved)?;
        for record in saved.records() {
            let record = record?;
            let key = record.key.and_then(Key::decode).ok_or_else(unreadable)?.0;
            if self.lacks(&key, record.value.ok_or_else(unreadable)?)? {
                let author = record.headers.iter().find(|it| it.0 == HEADER.as_bytes());
                let header = author.map(|it| (HEADER, it.1));
                batch.push(
                    record.timestamp,
                    record.key,
                    record.value,
                    header.as_slice(),
                );
                versions += usize::from(matches!(key, Key::Schema(..)));
            }
        }
        let batch = (batch.record_count() > 0).then(|| batch.build(Compression::None));
        Ok(Missing { batch, versions })
    }

    fn lacks(&self, key: &Key, value: &[u8]) -> Result<bool, MergeError> {
        let state = &self.0.state;
        match key {
            Key::Schema(subject, number) => {
                let value: SchemaValue = serde_json::from_slice(value).map_err(|_| unreadable())?;
                let (context, id) = (subject::context_of(subject), value.id);
                if state.is_id_taken(context, id, &value.into_content()) {
                    return Err(taken(context, id));
                }
                let is_deleted = state.retired(context, id).is_some();
                match state.version(subject, *number) {
                    Some(_) if is_deleted || state.entry(context, id).is_some() => Ok(false),
                    Some(_) => Err(MergeError::Conflict(format!(
                        "version {number} of subject `{}`",
                        shortened(subject)
                    ))),
                    None => Ok(!is_deleted),
                }
            }
            Key::Retired(context, id) => {
                let value: serde_json::Value = serde_json::from_slice(value).unwrap_or_default();
                match (state.entry(context, *id), value["guid"].as_str()) {
                    (Some(entry), Some(guid)) if entry.guid.to_string() != guid => {
                        Err(taken(context, *id))
                    }
                    (entry, _) => Ok(entry.is_none() && state.retired(context, *id).is_none()),
                }
            }
            _ => Ok(state.record_of(key).is_none()),
        }
    }
}

fn unreadable() -> MergeError {
    MergeError::Unreadable("a record is not in a format of `_schemas`".to_owned())
}

fn taken(context: &str, id: i32) -> MergeError {
    MergeError::Conflict(match context {
        subject::DEFAULT_CONTEXT => format!("id {id}"),
        _ => format!("id {id} of context `{}`", shortened(context)),
    })
}
