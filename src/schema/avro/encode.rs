//! JSON to Avro's binary encoding.
//!
//! For a union, an object whose only member has the name of a branch is Avro's wrapper. Any other value takes the first
//! branch that it fits.

use super::name::{Brief, Part, Path};
use super::types::{Kind, Record, Shape, Type, TypeId, Types, Union};
use super::{invalid, located, steps_of, values};
use crate::SchemaError;
use crate::json::Json;
use crate::limits::{COMPARISON_STEPS_MAX, DECODED_BYTES_MAX, deeper};

/// What it costs to describe why a branch does not fit.
const FAILED_BRANCH_STEPS: usize = 16;

pub(super) fn encode(types: &Types, json: &str) -> Result<Vec<u8>, SchemaError> {
    check_size(json.len())?;
    let value = Json::parse(json)?;
    let mut encoder = Encoder {
        types,
        output: Vec::new(),
        path: Vec::new(),
        steps: COMPARISON_STEPS_MAX + json.len(),
        is_in_default: false,
    };
    match encoder.any(&value, types.root, 0) {
        Ok(()) => Ok(encoder.output),
        Err(error) => Err(located(error, format_args!("{}", Path(&encoder.path)))),
    }
}

struct Encoder<'a> {
    types: &'a Types,
    output: Vec<u8>,
    /// After an error, it leads to the value that failed.
    path: Vec<Part<'a>>,
    /// What is left. Defaults and attempts at branches take work that the size of the JSON does not bound.
    steps: usize,
    /// A default has no wrappers, and may have unknown fields.
    is_in_default: bool,
}

impl<'a> Encoder<'a> {
    fn any(&mut self, value: &'a Json, id: TypeId, depth: usize) -> Result<(), SchemaError> {
        self.take(1)?;
        let it = &self.types[id];
        match (value, &it.shape, it.kind) {
            (_, Shape::Union(union), _) => self.union(value, union, depth),
            (Json::Object(members), Shape::Record(record), _) => {
                self.record(members, record, deeper(depth)?)
            }
            (Json::Object(members), Shape::Items(id), Kind::Map) => {
                self.map(members, *id, deeper(depth)?)
            }
            (Json::Array(items), Shape::Items(id), Kind::Array) => {
                self.array(items, *id, deeper(depth)?)
            }
            _ => self.scalar(value, it),
        }?;
        check_size(self.output.len())
    }

    fn scalar(&mut self, value: &Json, it: &Type) -> Result<(), SchemaError> {
        if let Json::Number(text) | Json::String(text) = value {
            self.take(text.len() / 8)?;
        }
        let written = match (value, it.kind) {
            (Json::Null, Kind::Null) => Some(()),
            (Json::Bool(value), Kind::Boolean) => {
                self.output.push(u8::from(*value));
                Some(())
            }
            (Json::Number(text), Kind::Int) => {
                text.parse::<i32>().ok().map(|it| self.long(it.into()))
            }
            (Json::Number(text), Kind::Long) => text.parse().ok().map(|it| self.long(it)),
            (Json::Number(text), Kind::Float) => {
                let value = text.parse::<f32>().ok().filter(|it| it.is_finite());
                value.map(|it| self.output.extend(it.to_le_bytes()))
            }
            (Json::Number(text), Kind::Double) => {
                let value = text.parse::<f64>().ok().filter(|it| it.is_finite());
                value.map(|it| self.output.extend(it.to_le_bytes()))
            }
            (Json::String(name), Kind::Float) => {
                values::non_finite(name).map(|it| self.output.extend((it as f32).to_le_bytes()))
            }
            (Json::String(name), Kind::Double) => {
                values::non_finite(name).map(|it| self.output.extend(it.to_le_bytes()))
            }
            (Json::String(text), kind) if Kind::TEXTS.contains(&kind) => {
                return self.text(text, it);
            }
            _ => None,
        };
        written.map_or_else(
            || invalid(format_args!("expected {it}, found {}", sketch(value))),
            Ok,
        )
    }

    fn text(&mut self, text: &str, it: &Type) -> Result<(), SchemaError> {
        match &it.shape {
            Shape::Enum(symbols) => match symbols.positions.get(text) {
                Some(position) => self.long(*position as i64),
                None => return invalid(format_args!("`{}` is not a symbol of {it}", Brief(text))),
            },
            Shape::Fixed(size) => match bytes_in(text)? {
                bytes if bytes.len() == *size => self.output.extend(bytes),
                bytes => {
                    return invalid(format_args!("{it} has {size} bytes, not {}", bytes.len()));
                }
            },
            _ if it.kind == Kind::Bytes => self.bytes(&bytes_in(text)?),
            _ => self.bytes(text.as_bytes()),
        }
        Ok(())
    }

    fn record(
        &mut self,
        members: &'a [(String, Json)],
        record: &'a Record,
        depth: usize,
    ) -> Result<(), SchemaError> {
        self.take(record.fields.len())?;
        let mut given = vec![None; record.fields.len()];
        for (name, value) in members {
            self.take(steps_of(name))?;
            match record.positions.get(name) {
                Some(position) => given[*position] = Some(value),
                None if self.is_in_default => {}
                None => return self.fail_at(name, "the schema has no such field"),
            }
        }
        let was_in_default = self.is_in_default;
        for (field, given) in record.fields.iter().zip(given) {
            let Some(value) = given.or(field.default.as_ref()) else {
                return self.fail_at(&field.name, "it is missing, and has no default");
            };
            self.is_in_default |= given.is_none();
            let result = self.part(Part::Field(&field.name), value, field.type_id, depth);
            self.is_in_default = was_in_default;
            if let (Err(SchemaError::Invalid(problem)), None, false) =
                (&result, given, was_in_default)
            {
                return invalid(format_args!(
                    "it is missing, and the default is invalid: {problem}"
                ));
            }
            result?;
        }
        Ok(())
    }

    fn fail_at(&mut self, field: &'a str, problem: &str) -> Result<(), SchemaError> {
        self.path.push(Part::Field(field));
        invalid(format_args!("{problem}"))
    }

    fn array(&mut self, items: &'a [Json], id: TypeId, depth: usize) -> Result<(), SchemaError> {
        self.block_count(items.len());
        for (position, item) in items.iter().enumerate() {
            self.part(Part::Item(position), item, id, depth)?;
        }
        self.long(0);
        Ok(())
    }

    fn map(
        &mut self,
        members: &'a [(String, Json)],
        id: TypeId,
        depth: usize,
    ) -> Result<(), SchemaError> {
        self.block_count(members.len());
        for (key, value) in members {
            self.take(steps_of(key))?;
            self.bytes(key.as_bytes());
            self.part(Part::Key(key), value, id, depth)?;
        }
        self.long(0);
        Ok(())
    }

    fn part(
        &mut self,
        part: Part<'a>,
        value: &'a Json,
        id: TypeId,
        depth: usize,
    ) -> Result<(), SchemaError> {
        self.path.push(part);
        self.any(value, id, depth)?;
        self.path.pop();
        Ok(())
    }

    fn union(&mut self, value: &'a Json, union: &Union, depth: usize) -> Result<(), SchemaError> {
        if let Some([(key, inner)]) = value.as_object().filter(|_| !self.is_in_default) {
            self.take(steps_of(key))?;
            if let Some(position) = union.wrapped_by(key) {
                self.long(position as i64);
                return self.any(inner, union.branches[position], deeper(depth)?);
            }
        }
        let (output_length, path_length) = (self.output.len(), self.path.len());
        let mut candidates = union.candidates(value).peekable();
        let mut is_first = true;
        while let Some(position) = candidates.next() {
            let is_only = std::mem::take(&mut is_first) && candidates.peek().is_none();
            self.long(position as i64);
            match self.any(value, union.branches[position], depth) {
                Err(SchemaError::Invalid(_)) if !is_only => self.take(FAILED_BRANCH_STEPS)?,
                result => return result,
            }
            self.output.truncate(output_length);
            self.path.truncate(path_length);
        }
        invalid(format_args!(
            "{} fits no branch of the union",
            sketch(value)
        ))
    }

    /// The end of the blocks is the only count that an empty array or map has.
    fn block_count(&mut self, count: usize) {
        if count > 0 {
            self.long(count as i64);
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.output.extend_from_slice(bytes);
    }

    fn long(&mut self, value: i64) {
        let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
        while zigzag >= 0x80 {
            self.output.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.output.push(zigzag as u8);
    }

    fn take(&mut self, count: usize) -> Result<(), SchemaError> {
        self.steps = self.steps.checked_sub(count).ok_or_else(|| {
            SchemaError::Limit(format!(
                "filling in defaults and choosing branches takes more than {COMPARISON_STEPS_MAX} steps; write out the fields, and name each branch as in {{\"int\": 1}}"
            ))
        })?;
        Ok(())
    }
}

fn bytes_in(text: &str) -> Result<Vec<u8>, SchemaError> {
    let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
    bytes.or_else(|_| {
        invalid(format_args!(
            "bytes are written as the characters U+0000 to U+00FF"
        ))
    })
}

fn check_size(bytes: usize) -> Result<(), SchemaError> {
    match bytes <= DECODED_BYTES_MAX {
        true => Ok(()),
        false => Err(SchemaError::Limit(format!(
            "the record has more than {DECODED_BYTES_MAX} bytes"
        ))),
    }
}

fn sketch(value: &Json) -> String {
    match value {
        Json::Null | Json::Bool(_) => value.to_string(),
        Json::Number(text) => Brief(text).to_string(),
        Json::String(_) => "a string".to_owned(),
        Json::Array(_) => "an array".to_owned(),
        Json::Object(_) => "an object".to_owned(),
    }
}
