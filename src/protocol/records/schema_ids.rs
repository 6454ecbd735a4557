//! Finds the schema ids of records, where Confluent's serializers put them.
//!
//! ```text
//! header __key_schema_id or __value_schema_id    1 | GUID, 16 bytes | ...    or    0 | id, i32 big-endian | ...
//! without it, the key or value itself            0 | id, i32 big-endian | payload
//! ```
//! If there are several such headers, the last wins. One with a null value counts as absent.

#[cfg(test)]
mod tests;

use super::walk::{Fields, Prefix, Source};
use super::{RECORD_ERRORS_MAX, RecordError, RecordsError};
use ringmain_base::limits::SCHEMA_IDS_PER_BATCH_MAX;
use ringmain_base::schema_ids::{SchemaId, SchemaValidation};

const KEY_HEADER: &[u8] = b"__key_schema_id";
const VALUE_HEADER: &[u8] = b"__value_schema_id";
const ID_BYTES: usize = 5;
const GUID_BYTES: usize = 17;

const NO_KEY_ID: &str = "the record's key has no schema id, and the topic has confluent.key.schema.validation=true; \
                         write keys with a schema registry's serializer, or turn that setting off";
const NO_VALUE_ID: &str = "the record's value has no schema id, and the topic has confluent.value.schema.validation=true; \
                           write values with a schema registry's serializer, or turn that setting off";

/// The schema ids of a batch's keys and values, where its topic validates them.
#[derive(Debug, Default)]
pub struct BatchIds {
    pub keys: DistinctIds,
    pub values: DistinctIds,
    /// Records that lack an id.
    errors: Vec<RecordError>,
    /// The prefixes of the last record whose ids were in its prefixes. Most records repeat them.
    last_prefixes: [PackedPrefix; 2],
}

/// Allocates only for a second id.
#[derive(Debug, Default)]
pub struct DistinctIds {
    first: Option<FoundId>,
    /// Sorted. Together with `first`, at most one more than the limit.
    others: Vec<FoundId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundId {
    pub id: SchemaId,
    /// The index of the first record with this id.
    pub batch_index: i32,
}

impl BatchIds {
    /// Fails if a record lacks an id, or there are too many.
    pub fn check(&self) -> Result<(), RecordsError> {
        if let Some(first) = self.errors.first() {
            return Err(RecordsError::Records {
                message: first.message.to_owned(),
                records: self.errors.clone(),
                invalid_timestamp: false,
            });
        }
        if self.keys.exceeds_limit() || self.values.exceeds_limit() {
            return Err(RecordsError::Invalid(format!(
                "the keys or values of the batch have more than {SCHEMA_IDS_PER_BATCH_MAX} different schema ids; \
                 send smaller batches"
            )));
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn add(
        &mut self,
        validation: SchemaValidation,
        batch_index: i32,
        record: &IdFields,
    ) {
        let [last_key, last_value] = &mut self.last_prefixes;
        let errors = &mut self.errors;
        if validation.key.is_some() && !record.key.repeats(*last_key) {
            record.key.add_to(
                &mut self.keys,
                last_key,
                errors,
                RecordError {
                    batch_index,
                    message: NO_KEY_ID,
                },
            );
        }
        if validation.value.is_some() && !record.value.repeats(*last_value) {
            record.value.add_to(
                &mut self.values,
                last_value,
                errors,
                RecordError {
                    batch_index,
                    message: NO_VALUE_ID,
                },
            );
        }
    }
}

impl DistinctIds {
    pub fn iter(&self) -> impl Iterator<Item = FoundId> {
        self.first.iter().chain(&self.others).copied()
    }

    #[inline]
    fn insert(&mut self, found: FoundId) {
        if self.first.get_or_insert(found).id != found.id
            && !self.exceeds_limit()
            && let Err(place) = self.others.binary_search_by_key(&found.id, |it| it.id)
        {
            self.others.insert(place, found);
        }
    }

    fn exceeds_limit(&self) -> bool {
        self.others.len() >= SCHEMA_IDS_PER_BATCH_MAX
    }
}

/// The schema id fields of one record.
#[derive(Default)]
pub(super) struct IdFields {
    key: IdField,
    value: IdField,
}

#[derive(Default)]
struct IdField {
    prefix: PackedPrefix,
    /// `Some(None)` for a header that holds no id.
    header: Option<Option<SchemaId>>,
}

/// The prefix of a key or a value, packed to fit a register.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum PackedPrefix {
    #[default]
    Null,
    NoId,
    Id(i32),
}

impl IdField {
    #[inline(always)]
    fn read<S: Source>(&mut self, source: &mut S) -> Result<bool, S::Error> {
        self.prefix = match source.read_prefix::<ID_BYTES>()? {
            None => PackedPrefix::Null,
            Some(prefix) => match prefix.whole() {
                Some([0, id @ ..]) => PackedPrefix::Id(i32::from_be_bytes(id)),
                _ => PackedPrefix::NoId,
            },
        };
        Ok(self.prefix != PackedPrefix::Null)
    }

    #[inline(always)]
    fn repeats(&self, last: PackedPrefix) -> bool {
        self.prefix == last && self.header.is_none()
    }

    #[inline(never)]
    fn add_to(
        &self,
        ids: &mut DistinctIds,
        last: &mut PackedPrefix,
        errors: &mut Vec<RecordError>,
        error: RecordError,
    ) {
        let id = match (self.prefix, self.header) {
            (PackedPrefix::Null, _) => return,
            (_, Some(id)) => id,
            (PackedPrefix::NoId, None) => None,
            (PackedPrefix::Id(id), None) => {
                *last = self.prefix;
                Some(SchemaId::Id(id))
            }
        };
        match id {
            Some(id) => ids.insert(FoundId {
                id,
                batch_index: error.batch_index,
            }),
            None if errors.len() < RECORD_ERRORS_MAX => errors.push(error),
            None => {}
        }
    }
}

impl Fields for IdFields {
    #[inline(always)]
    fn read_key<S: Source>(&mut self, source: &mut S) -> Result<bool, S::Error> {
        self.key.read(source)
    }

    #[inline(always)]
    fn read_value<S: Source>(&mut self, source: &mut S) -> Result<(), S::Error> {
        self.value.read(source).map(drop)
    }

    #[inline(always)]
    fn read_header<S: Source>(&mut self, source: &mut S) -> Result<bool, S::Error> {
        // One extra byte distinguishes a longer name from these.
        let Some(name) = source.read_prefix::<{ VALUE_HEADER.len() + 1 }>()? else {
            return Ok(false);
        };
        let field = match name.bytes() {
            KEY_HEADER => &mut self.key,
            VALUE_HEADER => &mut self.value,
            _ => return source.skip_field().map(|_| true),
        };
        let value = source.read_prefix::<GUID_BYTES>()?;
        field.header = value.as_ref().map(Prefix::bytes).map(parse_id);
        Ok(true)
    }
}

#[inline(always)]
fn parse_id(bytes: &[u8]) -> Option<SchemaId> {
    match bytes.split_first()? {
        (0, rest) => Some(SchemaId::Id(i32::from_be_bytes(*rest.first_chunk()?))),
        (1, rest) => Some(SchemaId::Guid(*rest.first_chunk()?)),
        _ => None,
    }
}
