//! Converts records to and from proto3's JSON, with the fields' names as declared, and with the defaults of
//! fields that have no presence.
//!
//! ```text
//! count | index … | message       zigzag varints; a count of 0 stands for the one index 0
//! ```
//!
//! Serializers disagree on the index of a nested message. Java's counts the messages in the registered text, as we do when
//! we write. Those for Go, Python and .NET count in the compiled descriptor, which also has a message for each map and group.
//! The text does not say where those were among the others, so an index can mean several messages, and the payload must decide.

mod decoder;
mod encoder;
pub(super) mod scalars;
mod well_known;

use super::budget::JSON_BYTES_MAX;
use super::types::{Id, Types};
use super::wire::{Reader, Writer, unzigzag, zigzag};
use crate::json::Json;
use crate::{Record, SchemaError, limits};

/// The most messages that one record's indexes can mean. Each is tried.
const CANDIDATES_MAX: usize = 64;

/// `top` are the messages that the first index counts. `name` chooses among those that the indexes can mean.
pub(super) fn decode(
    types: &Types,
    top: &[Id],
    payload: &[u8],
    name: Option<&str>,
) -> Result<Record, SchemaError> {
    let mut reader = Reader(payload);
    let mut candidates = read_indexes(types, top, &mut reader).unwrap_or_default();
    if let (Some(name), [_, _, ..]) = (name, &candidates[..]) {
        let chosen = named(types, top, name)?;
        if candidates.contains(&chosen) {
            candidates = vec![chosen];
        }
    }
    let (id, record) = match candidates[..] {
        [] => return Err(invalid("the record's message indexes lead to no message")),
        [id] => (id, decoder::decode(types, id, reader.0)?),
        _ => only_fit(types, &candidates, reader.0)?,
    };
    Ok(Record {
        message: (top.first() != Some(&id)).then(|| types.full_name(id)),
        ..record
    })
}

/// The one candidate that has all fields of the payload.
fn only_fit(types: &Types, candidates: &[Id], bytes: &[u8]) -> Result<(Id, Record), SchemaError> {
    let undecided = |ids: &[Id]| {
        let (first, second) = (types.full_name(ids[0]), types.full_name(ids[1]));
        invalid(format!(
            "it can be `{first}` or `{second}`, since serializers count maps and groups differently in message indexes; name the message to `ringmain consume` with --value-message or --key-message"
        ))
    };
    if candidates.len() > CANDIDATES_MAX {
        return Err(undecided(candidates));
    }
    let mut found = None;
    for id in candidates {
        match (decoder::decode(types, *id, bytes), &found) {
            (Err(SchemaError::Invalid(_)), _) => {}
            (Err(limit), _) => return Err(limit),
            (Ok(record), _) if record.has_unknown_fields => {}
            (Ok(_), Some((other, _))) => return Err(undecided(&[*other, *id])),
            (Ok(record), None) => found = Some((*id, record)),
        }
    }
    found.ok_or_else(|| undecided(candidates))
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
    let indexes = indexes(types, top, id).ok_or_else(|| {
        let name = types.full_name(id);
        invalid(format!(
            "`{name}` is a group or lies in one, so it cannot be a record"
        ))
    })?;
    match indexes.as_slice() {
        [0] => out.varint(0),
        all => ([all.len()].iter().chain(all)).for_each(|it| out.varint(zigzag(*it as i64))),
    }
    encoder::encode(types, id, &Json::parse_record(json)?, out)
}

/// Returns the messages that the indexes can mean. Each index descends one level, so a large count fails early.
fn read_indexes(types: &Types, top: &[Id], reader: &mut Reader<'_>) -> Option<Vec<Id>> {
    let mut next = || usize::try_from(unzigzag(reader.varint().ok()?)).ok();
    let count = next()?;
    let file = &types.files[types[*top.first()?].file];
    let index = if count == 0 { 0 } else { next()? };
    let mut candidates = Vec::from_iter(at_index(top, file.implied_count, index));
    candidates.retain(|it| types.message(*it).is_record());
    for _ in 1..count {
        let index = next()?;
        let within = |parent: &Id| nested_at_index(types, *parent, index);
        candidates = candidates.iter().flat_map(within).collect();
        candidates.first()?;
    }
    Some(candidates)
}

/// The messages in `parent` that can have `index`. A group can have any that is not known to be a declared message's.
fn nested_at_index(types: &Types, parent: Id, index: usize) -> impl Iterator<Item = Id> {
    let (parent, is_record) = (types.message(parent), |it: &Id| {
        types.message(*it).is_record()
    });
    let is_declared = parent.implied_count == 0 && parent.nested.get(index).is_some_and(is_record);
    let count = parent.nested.len() + parent.implied_count.max(parent.groups.len());
    let groups = if !is_declared && index < count {
        &parent.groups[..]
    } else {
        &[]
    };
    let declared = at_index(&parent.nested, parent.implied_count, index);
    declared.filter(is_record).chain(groups.iter().copied())
}

/// Those of the `declared` messages that can have `index`, if any of the implied ones may stand before them.
fn at_index(declared: &[Id], implied_count: usize, index: usize) -> impl Iterator<Item = Id> {
    let first = index.saturating_sub(implied_count);
    declared.iter().skip(first).take(index - first + 1).copied()
}

fn indexes(types: &Types, top: &[Id], mut id: Id) -> Option<Vec<usize>> {
    let package = types.files[types[id].file].package;
    let mut indexes = Vec::new();
    while id != package {
        let parent = types[id].parent;
        let level = if parent == package {
            top
        } else {
            &types.message(parent).nested
        };
        indexes.push(level.iter().position(|it| *it == id)?);
        id = parent;
    }
    indexes.reverse();
    Some(indexes)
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

/// Adds a location to an error. `path` has the names of the fields that lead there from the message `id`.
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
