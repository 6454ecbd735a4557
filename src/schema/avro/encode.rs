//! JSON to Avro's binary encoding.
//!
//! For a union, an object whose only member has the name of a branch is Avro's wrapper. Any other value takes the first
//! branch that stores it unchanged, or else the first that it fits.

use std::fmt::LowerExp;
use std::str::FromStr;

use super::logical::Logical;
use super::name::{Brief, Part, Path};
use super::types::{Kind, Record, Shape, Type, TypeId, Types, Union};
use super::wire::{Input, Writer};
use super::{invalid, located, steps_of, values};
use crate::json::Json;
use crate::limits::{COMPARISON_STEPS_MAX, DECODED_BYTES_MAX, deeper};
use crate::{Notation, SchemaError, decimal};

/// What it costs to describe why a branch does not fit.
const FAILED_BRANCH_STEPS: usize = 16;

pub(super) fn encode(
    types: &Types,
    json: &str,
    notation: Notation,
) -> Result<Vec<u8>, SchemaError> {
    check_size(json.len())?;
    let value = Json::parse_record(json)?;
    let mut encoder = Encoder {
        types,
        output: Writer::default(),
        path: Vec::new(),
        steps: COMPARISON_STEPS_MAX + json.len(),
        reading: match notation {
            Notation::Logical => Reading::Logical,
            Notation::Underlying => Reading::Underlying,
        },
    };
    match encoder.any(&value, types.root, 0) {
        // Confluent's serializers write top-level `bytes` without a length prefix.
        Ok(()) if types[types.root].kind == Kind::Bytes => {
            Ok(Input(&encoder.output.0).bytes()?.to_vec())
        }
        Ok(()) => Ok(encoder.output.0),
        Err(error) => Err(located(error, format_args!("{}", Path(&encoder.path)))),
    }
}

struct Encoder<'a> {
    types: &'a Types,
    output: Writer,
    /// After an error, the path to the value that failed.
    path: Vec<Part<'a>>,
    /// The remaining steps. Defaults and attempts at branches take work that the size of the JSON does not bound.
    steps: usize,
    reading: Reading,
}

/// How the current value is read.
#[derive(Clone, Copy, PartialEq)]
enum Reading {
    Logical,
    /// For the first attempt at a union's branches: like `Logical`, but no number is rounded, and no text becomes
    /// Latin-1.
    Exact,
    Underlying,
    /// The specification writes defaults as their underlying types. They have no wrappers, and may have unknown fields.
    Default,
}

impl Reading {
    fn is_logical(self) -> bool {
        matches!(self, Self::Logical | Self::Exact)
    }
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
        check_size(self.output.0.len())
    }

    fn scalar(&mut self, value: &Json, it: &Type) -> Result<(), SchemaError> {
        if let Json::Number(text) | Json::String(text) = value {
            self.take(text.len() / 8)?;
        }
        let logical = it.logical.filter(|_| self.reading.is_logical());
        let written = match (value, logical) {
            (Json::String(text), None) if Kind::TEXTS.contains(&it.kind) => {
                return self.text(text, it);
            }
            (_, None) => self.primitive(value, it.kind),
            (_, Some(logical @ Logical::Count(..))) => self.count(value, it.kind, logical),
            (Json::String(text), Some(logical)) if it.kind == Kind::String => logical
                .parse_bytes(text)
                .map(|_| self.output.bytes(text.as_bytes())),
            (Json::Number(text) | Json::String(text), Some(logical)) => {
                match logical.parse_bytes(text) {
                    Some(bytes) => return self.padded(&bytes, it),
                    None => None,
                }
            }
            _ => None,
        };
        match (written, logical, value) {
            (Some(()), ..) => Ok(()),
            (_, Some(logical), Json::String(text)) => invalid(format_args!(
                "expected {logical}, found {:?}",
                Brief(text).to_string()
            )),
            (_, Some(logical), _) => {
                invalid(format_args!("expected {logical}, found {}", sketch(value)))
            }
            _ => invalid(format_args!("expected {it}, found {}", sketch(value))),
        }
    }

    fn primitive(&mut self, value: &Json, kind: Kind) -> Option<()> {
        match (value, kind) {
            (Json::Null, Kind::Null) => {}
            (Json::Bool(value), Kind::Boolean) => self.output.0.push(u8::from(*value)),
            (Json::Number(text), Kind::Int) => self.output.long(text.parse::<i32>().ok()?.into()),
            (Json::Number(text), Kind::Long) => self.output.long(text.parse().ok()?),
            (Json::Number(text), Kind::Float) => {
                let value: f32 = self.real(text)?;
                self.output.0.extend(value.to_le_bytes());
            }
            (Json::Number(text), Kind::Double) => {
                let value: f64 = self.real(text)?;
                self.output.0.extend(value.to_le_bytes());
            }
            (Json::String(name), Kind::Float) => {
                self.output
                    .0
                    .extend((values::non_finite(name)? as f32).to_le_bytes());
            }
            (Json::String(name), Kind::Double) => {
                self.output
                    .0
                    .extend(values::non_finite(name)?.to_le_bytes());
            }
            _ => return None,
        }
        Some(())
    }

    fn real<T: FromStr + Into<f64> + LowerExp + Copy>(&self, text: &str) -> Option<T> {
        match self.reading {
            Reading::Default => text.parse().ok().filter(|it: &T| (*it).into().is_finite()),
            // Most readers widen a float, so that 0.1 would come back as 0.10000000149.
            Reading::Exact => decimal::nearest_real(text)
                .filter(|it: &T| decimal::is_kept::<f64>(text, (*it).into())),
            Reading::Logical | Reading::Underlying => decimal::nearest_real(text),
        }
    }

    /// A date or a time, or the number that is stored for it.
    fn count(&mut self, value: &Json, kind: Kind, logical: Logical) -> Option<()> {
        let count = match value {
            Json::Number(text) => text.parse().ok()?,
            Json::String(text) => logical.parse_count(text)?,
            _ => return None,
        };
        let fits = kind == Kind::Long || i32::try_from(count).is_ok();
        (fits && logical.allows_count(count)).then(|| self.output.long(count))
    }

    /// The bytes of a logical type. A decimal's sign fills the rest of a `fixed`.
    fn padded(&mut self, bytes: &[u8], it: &Type) -> Result<(), SchemaError> {
        self.take(bytes.len() / 8)?;
        let Shape::Fixed(size) = it.shape else {
            self.output.bytes(bytes);
            return Ok(());
        };
        check_size(size)?;
        self.take(size / 64)?;
        let Some(padding) = size.checked_sub(bytes.len()) else {
            return invalid(format_args!("{it} has too few bytes for this value"));
        };
        let sign = if bytes.first() >= Some(&0x80) {
            0xFF
        } else {
            0
        };
        self.output.0.extend(std::iter::repeat_n(sign, padding));
        self.output.0.extend(bytes);
        Ok(())
    }

    fn text(&mut self, text: &str, it: &Type) -> Result<(), SchemaError> {
        match &it.shape {
            Shape::Enum(symbols) => match symbols.positions.get(text) {
                Some(position) => self.output.long(*position as i64),
                None => return invalid(format_args!("`{}` is not a symbol of {it}", Brief(text))),
            },
            Shape::Fixed(size) => match self.bytes_in(text, it)? {
                bytes if bytes.len() == *size => self.output.0.extend(bytes),
                bytes => {
                    return invalid(format_args!("{it} has {size} bytes, not {}", bytes.len()));
                }
            },
            _ if it.kind == Kind::Bytes => {
                let bytes = self.bytes_in(text, it)?;
                self.output.bytes(&bytes);
            }
            _ => self.output.bytes(text.as_bytes()),
        }
        Ok(())
    }

    fn bytes_in(&self, text: &str, it: &Type) -> Result<Vec<u8>, SchemaError> {
        let bytes: Option<Vec<u8>> = text.chars().map(|it| u8::try_from(it).ok()).collect();
        let Some(bytes) = bytes.filter(|_| self.reading != Reading::Exact || text.is_ascii())
        else {
            return invalid(format_args!(
                "bytes are written as the characters U+0000 to U+00FF"
            ));
        };
        match it.logical {
            // For example "0.00", whose bytes would mean 8083333.60.
            Some(logical) if self.reading == Reading::Default && !logical.allows_bytes(&bytes) => {
                invalid(format_args!(
                    "a default is written as bytes, and these are not {logical}"
                ))
            }
            _ => Ok(bytes),
        }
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
                None if self.reading == Reading::Default => {}
                None => return self.fail_at(name, "the schema has no such field"),
            }
        }
        let reading = self.reading;
        for (field, given) in record.fields.iter().zip(given) {
            let Some(value) = given.or(field.default.as_ref()) else {
                return self.fail_at(&field.name, "it is missing, and has no default");
            };
            self.reading = given.map_or(Reading::Default, |_| reading);
            let result = self.part(Part::Field(&field.name), value, field.type_id, depth);
            self.reading = reading;
            if let (Err(SchemaError::Invalid(problem)), None, false) =
                (&result, given, reading == Reading::Default)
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
        self.output.block_count(items.len());
        for (position, item) in items.iter().enumerate() {
            self.part(Part::Item(position), item, id, depth)?;
        }
        self.output.long(0);
        Ok(())
    }

    fn map(
        &mut self,
        members: &'a [(String, Json)],
        id: TypeId,
        depth: usize,
    ) -> Result<(), SchemaError> {
        self.output.block_count(members.len());
        for (key, value) in members {
            self.take(steps_of(key))?;
            self.output.bytes(key.as_bytes());
            self.part(Part::Key(key), value, id, depth)?;
        }
        self.output.long(0);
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
        let reading = self.reading;
        if let Some([(key, inner)]) = value.as_object().filter(|_| reading != Reading::Default) {
            self.take(steps_of(key))?;
            if let Some(position) = union.wrapped_by(key) {
                self.output.long(position as i64);
                return self.any(inner, union.branches[position], deeper(depth)?);
            }
        }
        let mut first_two = candidates(union, value, reading);
        if let (Some(only), None) = (first_two.next(), first_two.next()) {
            self.output.long(only as i64);
            return self.any(value, union.branches[only], depth);
        }
        if reading == Reading::Logical {
            self.reading = Reading::Exact;
            let is_written = self.first_fit(value, union, depth);
            self.reading = reading;
            if is_written? {
                return Ok(());
            }
        }
        match self.first_fit(value, union, depth)? {
            true => Ok(()),
            false => invalid(format_args!(
                "{} fits no branch of the union",
                sketch(value)
            )),
        }
    }

    /// Returns whether a branch accepted the value.
    fn first_fit(
        &mut self,
        value: &'a Json,
        union: &Union,
        depth: usize,
    ) -> Result<bool, SchemaError> {
        let (output_length, path_length) = (self.output.0.len(), self.path.len());
        // A number that must be rounded loses less as a double.
        let skips_float = self.reading == Reading::Logical && union.count_of(&[Kind::Double]) > 0;
        for position in candidates(union, value, self.reading) {
            let id = union.branches[position];
            if skips_float && self.types[id].kind == Kind::Float {
                continue;
            }
            self.output.long(position as i64);
            match self.any(value, id, depth) {
                Err(SchemaError::Invalid(_)) => self.take(FAILED_BRANCH_STEPS)?,
                result => return result.map(|()| true),
            }
            self.output.0.truncate(output_length);
            self.path.truncate(path_length);
        }
        Ok(false)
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

/// The positions of the branches to try.
fn candidates<'u>(
    union: &'u Union,
    value: &'u Json,
    reading: Reading,
) -> Box<dyn Iterator<Item = usize> + 'u> {
    match value {
        Json::String(_) if reading.is_logical() => Box::new(union.for_strings.iter().copied()),
        Json::Number(_) if reading.is_logical() => Box::new(union.for_numbers.iter().copied()),
        _ => Box::new(union.candidates(value)),
    }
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
