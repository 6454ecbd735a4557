//! Converts records to and from proto3's JSON, with the fields' names as declared.
//!
//! ```text
//! count | index … | message       zigzag varints; a count of 0 stands for the one index 0
//! ```

mod decoder;
mod encoder;
mod scalars;
mod well_known;

use super::budget::JSON_BYTES_MAX;
use super::types::{Id, Types};
use super::wire::{Reader, Writer, unzigzag, zigzag};
use crate::json::Json;
use crate::{SchemaError, limits};

/// `top` are the messages that the first index counts.
pub(super) fn decode(types: &Types, top: &[Id], payload: &[u8]) -> Result<String, SchemaError> {
    let mut reader = Reader(payload);
    let id = read_indexes(types, top, &mut reader).ok_or_else(|| {
        SchemaError::Invalid("the record's message indexes lead to no message".to_owned())
    })?;
    decoder::decode(types, id, reader.0)
}

pub(super) fn message_of(types: &Types, top: &[Id], payload: &[u8]) -> Option<String> {
    let id = read_indexes(types, top, &mut Reader(payload))?;
    (top.first() != Some(&id)).then(|| types.full_name(id))
}

pub(super) fn encode(
    types: &Types,
    top: &[Id],
    json: &str,
    name: Option<&str>,
) -> Result<Vec<u8>, SchemaError> {
    if json.len() > JSON_BYTES_MAX {
        return Err(SchemaError::Limit(format!(
            "the record has more than {JSON_BYTES_MAX} bytes of JSON; make it smaller"
        )));
    }
    let id = match name {
        Some(name) => named(types, top, name)?,
        None => *(top.first())
            .ok_or_else(|| SchemaError::Invalid("the schema has no message".to_owned()))?,
    };
    let mut out = Writer::default();
    match indexes(types, top, id).as_slice() {
        [0] => out.varint(0),
        all => ([all.len()].iter().chain(all)).for_each(|it| out.varint(zigzag(*it as i64))),
    }
    encoder::encode(types, id, &Json::parse(json)?, out)
}

/// Each index descends one level, so a large count fails early.
fn read_indexes(types: &Types, top: &[Id], reader: &mut Reader<'_>) -> Option<Id> {
    let mut next = || usize::try_from(unzigzag(reader.varint().ok()?)).ok();
    let (mut id, mut level) = (*top.first()?, top);
    for _ in 0..next()? {
        id = *level.get(next()?)?;
        level = &types.message(id).nested;
    }
    Some(id)
}

fn indexes(types: &Types, top: &[Id], mut id: Id) -> Vec<usize> {
    let package = types.files[types[id].file].package;
    let mut indexes = Vec::new();
    while id != package {
        let parent = types[id].parent;
        let level = if parent == package {
            top
        } else {
            &types.message(parent).nested
        };
        indexes.extend(level.iter().position(|it| *it == id));
        id = parent;
    }
    indexes.reverse();
    indexes
}

/// The message with this full name, or else the outermost whose name ends with it.
fn named(types: &Types, top: &[Id], name: &str) -> Result<Id, SchemaError> {
    let name = name.strip_prefix('.').unwrap_or(name);
    let is_own = |id: &Id| {
        top.first()
            .is_some_and(|it| types[*it].file == types[*id].file)
    };
    if let Some(id) = types.find_message(name).filter(is_own) {
        return Ok(id);
    }
    let parts: Vec<_> = name.rsplit('.').take(limits::DEPTH_MAX + 1).collect();
    let ends_with_name = |id: &&Id| {
        let step = |id: Id, part: &&str| (types[id].name == *part).then_some(types[id].parent);
        parts.iter().try_fold(**id, step).is_some()
    };
    let mut level = top.to_vec();
    while !level.is_empty() {
        let mut matches = level.iter().filter(ends_with_name);
        match (matches.next(), matches.next()) {
            (Some(id), None) => return Ok(*id),
            (Some(first), Some(second)) => {
                let (first, second) = (types.full_name(*first), types.full_name(*second));
                let problem =
                    format!("`{name}` can be `{first}` or `{second}`; give the full name");
                return Err(SchemaError::Invalid(problem));
            }
            _ => {
                level = (level
                    .iter()
                    .flat_map(|it| &types.message(*it).nested)
                    .copied())
                .collect()
            }
        }
    }
    Err(SchemaError::Invalid(format!(
        "the schema has no message `{name}`"
    )))
}

/// Adds the place to an error. `path` has the names of the fields that lead there from the message `id`.
fn located(error: SchemaError, types: &Types, id: Id, path: &[&str]) -> SchemaError {
    let SchemaError::Invalid(problem) = error else {
        return error;
    };
    let message = types.full_name(id);
    invalid(match path.join(".").as_str() {
        "" => format!("invalid `{message}`: {problem}"),
        path => format!("invalid field `{path}` of `{message}`: {problem}"),
    })
}

fn invalid(problem: impl Into<String>) -> SchemaError {
    SchemaError::Invalid(problem.into())
}
