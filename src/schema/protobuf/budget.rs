//! The limits that only Protobuf needs. Beyond one, the caller gets [`SchemaError::Limit`].

use crate::SchemaError;

/// The size of one name as written, dots included. Descriptions and qualified names repeat it.
pub(super) const NAME_BYTES_MAX: usize = 1_024;
/// Nesting within one option, whose values the printer indents and normalizing merges recursively.
pub(super) const OPTION_DEPTH_MAX: usize = 32;
/// Statements, ranges and option values of a schema and its references. Each takes far more memory than text.
pub(super) const DECLARATIONS_MAX: usize = 100_000;
/// The lookups in one pass over a schema and its references. A name costs one for each of its parts in each scope that
/// is tried.
pub(super) const LOOKUPS_MAX: usize = 4_000_000;
/// The fields of one record, which decoding holds in memory to sort them. A packed list counts once.
pub(super) const RECORD_FIELDS_MAX: usize = 1_000_000;
/// The JSON size of a record that is being encoded. Its tree takes ten times as much memory.
pub(super) const JSON_BYTES_MAX: usize = 4 << 20;

/// What is left of one limit.
#[derive(Clone)]
pub(super) struct Budget {
    left: usize,
    max: usize,
    unit: &'static str,
}

impl Budget {
    pub fn declarations() -> Self {
        Self::new(DECLARATIONS_MAX, "declarations and option values")
    }

    pub fn lookups() -> Self {
        Self::new(LOOKUPS_MAX, "steps to resolve its names")
    }

    pub fn record_fields() -> Self {
        Self::new(RECORD_FIELDS_MAX, "fields")
    }

    pub fn bytes(max: usize) -> Self {
        Self::new(max, "bytes when it is printed")
    }

    fn new(max: usize, unit: &'static str) -> Self {
        let left = max;
        Self { left, max, unit }
    }

    pub fn take(&mut self, count: usize) -> Result<(), SchemaError> {
        let Self { left, max, unit } = self;
        *left = left.checked_sub(count).ok_or_else(|| {
            SchemaError::Limit(format!("it takes more than {max} {unit}; make it smaller"))
        })?;
        Ok(())
    }
}

/// The steps that hashing or comparing `name` counts as.
pub(super) fn steps_of(name: &str) -> usize {
    1 + name.len() / 32
}

/// The depth of a value inside one at `depth`.
pub(super) fn deeper_option(depth: usize) -> Result<usize, SchemaError> {
    match depth < OPTION_DEPTH_MAX {
        true => Ok(depth + 1),
        false => Err(SchemaError::Limit(format!(
            "an option is nested more than {OPTION_DEPTH_MAX} levels deep; flatten it"
        ))),
    }
}
