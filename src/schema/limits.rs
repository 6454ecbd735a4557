//! What a schema, a comparison and a record may cost. Beyond a limit the caller gets [`SchemaError::Limit`].

use crate::{Import, SchemaError};

/// The size of one schema. With its escapes, it must also fit a record of `_schemas`.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// The size of a schema and all that it references.
pub const TOTAL_BYTES_MAX: usize = 2 << 20;
/// Direct and indirect references of one schema.
pub const IMPORTS_MAX: usize = 1_000;
/// The length of a chain of references.
pub const REFERENCE_DEPTH_MAX: usize = 100;
/// Nesting in a schema's text, in a comparison and in a record. It fits a stack of 2 MiB in an unoptimised build.
pub(crate) const DEPTH_MAX: usize = 200;
/// The steps of all comparisons for one request.
pub(crate) const COMPARISON_STEPS_MAX: usize = 2_000_000;
/// A comparison stops when it has found this many.
pub const INCOMPATIBILITIES_MAX: usize = 100;
/// The size of a decoded record's JSON.
pub const DECODED_BYTES_MAX: usize = 16 << 20;
/// The digits of an Avro decimal. Converting them takes quadratic time.
pub(crate) const DECIMAL_DIGITS_MAX: usize = 2_000;

/// What is left of [`COMPARISON_STEPS_MAX`]. A step is work of constant size, such as looking at one field.
#[derive(Debug)]
pub struct Steps(usize);

impl Default for Steps {
    fn default() -> Self {
        Self(COMPARISON_STEPS_MAX)
    }
}

impl Steps {
    pub fn take(&mut self, count: usize) -> Result<(), SchemaError> {
        self.0 = self.0.checked_sub(count).ok_or_else(|| {
            SchemaError::Limit(format!(
                "comparing the schemas takes more than {COMPARISON_STEPS_MAX} steps; simplify them, or use a compatibility level that compares fewer versions"
            ))
        })?;
        Ok(())
    }
}

/// Returns `depth + 1`, or an error beyond [`DEPTH_MAX`].
pub(crate) fn deeper(depth: usize) -> Result<usize, SchemaError> {
    match depth < DEPTH_MAX {
        true => Ok(depth + 1),
        false => Err(SchemaError::Limit(format!(
            "it is nested more than {DEPTH_MAX} levels deep; flatten it"
        ))),
    }
}

pub fn check_sizes(text: &str, imports: &[Import<'_>]) -> Result<(), SchemaError> {
    let total = text.len() + imports.iter().map(|it| it.text.len()).sum::<usize>();
    let problem = if text.len() > TEXT_BYTES_MAX {
        format!("the schema has more than {TEXT_BYTES_MAX} bytes; split it with references")
    } else if imports.len() > IMPORTS_MAX {
        format!("the schema has more than {IMPORTS_MAX} direct and indirect references; merge some")
    } else if total > TOTAL_BYTES_MAX {
        format!("the schema and its references have more than {TOTAL_BYTES_MAX} bytes; drop some")
    } else {
        return Ok(());
    };
    Err(SchemaError::Limit(problem))
}
