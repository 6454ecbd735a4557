//! Avro's binary encoding to JSON.
//!
//! A union's value is printed bare if no other branch has the same JSON type. Otherwise it has Avro's wrapper,
//! `{"long":1}`. Every value adds to the output, so the limit on the output also bounds the work.

use std::fmt::{self, Write};

use super::logical::Logical;
use super::name::{Part, Path};
use super::types::{Kind, Record, Shape, Type, TypeId, Types, Union};
use super::wire::Input;
use super::{invalid, located, values};
use crate::SchemaError;
use crate::json::Quoted;
use crate::limits::{DECODED_BYTES_MAX, deeper};

pub(super) fn decode(types: &Types, payload: &[u8]) -> Result<String, SchemaError> {
    let mut decoder = Decoder {
        types,
        input: Input(payload),
        output: Output(String::new()),
        path: Vec::new(),
    };
    let root = &types[types.root];
    let done = match root.kind {
        Kind::Bytes => {
            decoder.input = Input(&[]);
            decoder
                .output
                .binary(root, top_level_bytes(root.logical, payload))
        }
        _ => decoder.any(types.root, 0),
    };
    match done {
        Err(error @ SchemaError::Invalid(_)) => {
            Err(located(error, format_args!("{}", Path(&decoder.path))))
        }
        Err(limit) => Err(limit),
        Ok(()) => match decoder.input.0.len() {
            0 => Ok(decoder.output.0),
            count => invalid(format_args!(
                "bytes are left after the end of the record: {count}"
            )),
        },
    }
}

/// Confluent's serializers write top-level `bytes` without a length prefix, and release 0.4.0 wrote one. The prefix is
/// detectable only if the logical type rules out the whole payload as a value.
fn top_level_bytes(logical: Option<Logical>, payload: &[u8]) -> &[u8] {
    let mut input = Input(payload);
    match (logical, input.bytes()) {
        (Some(it), Ok(rest))
            if input.0.is_empty() && !it.allows_bytes(payload) && it.allows_bytes(rest) =>
        {
            rest
        }
        _ => payload,
    }
}

struct Decoder<'a> {
    types: &'a Types,
    input: Input<'a>,
    output: Output,
    /// After an error, the path to the value that failed.
    path: Vec<Part<'a>>,
}

impl<'a> Decoder<'a> {
    fn any(&mut self, id: TypeId, depth: usize) -> Result<(), SchemaError> {
        let it = &self.types[id];
        match &it.shape {
            Shape::Primitive => self.primitive(it),
            Shape::Items(items) => self.blocks(*items, it.kind == Kind::Map, deeper(depth)?),
            Shape::Union(union) => self.union(union, depth),
            Shape::Record(record) => self.record(record, deeper(depth)?),
            Shape::Enum(it) => {
                let position = self.input.position(it.symbols.len(), "symbol")?;
                self.output.string(&it.symbols[position])
            }
            Shape::Fixed(size) => self.output.binary(it, self.input.take(*size)?),
        }
    }

    fn primitive(&mut self, it: &Type) -> Result<(), SchemaError> {
        let Self { input, output, .. } = self;
        match it.kind {
            Kind::Boolean => match input.array()? {
                [0] => output.put("false"),
                [1] => output.put("true"),
                [byte] => invalid(format_args!("{byte} is not a boolean")),
            },
            Kind::Int | Kind::Long => match input.long()? {
                value if it.kind == Kind::Int && i32::try_from(value).is_err() => {
                    invalid(format_args!("{value} does not fit an int"))
                }
                value => match it.logical.and_then(|it| it.print_count(value)) {
                    Some(text) => output.string(&text),
                    None => output.print(format_args!("{value}")),
                },
            },
            Kind::Float => {
                let value = f32::from_le_bytes(input.array()?);
                output.real(value.into(), &value)
            }
            Kind::Double => {
                let value = f64::from_le_bytes(input.array()?);
                output.real(value, &value)
            }
            Kind::Bytes => output.binary(it, input.bytes()?),
            Kind::String => output.string(input.string()?),
            _ => output.put("null"),
        }
    }

    fn record(&mut self, record: &'a Record, depth: usize) -> Result<(), SchemaError> {
        self.output.put("{")?;
        for (position, field) in record.fields.iter().enumerate() {
            self.output.put(if position == 0 { "" } else { "," })?;
            self.output.key(&field.name)?;
            self.part(Part::Field(&field.name), field.type_id, depth)?;
        }
        self.output.put("}")
    }

    fn blocks(&mut self, items: TypeId, is_map: bool, depth: usize) -> Result<(), SchemaError> {
        self.output.put(if is_map { "{" } else { "[" })?;
        let mut position = 0;
        while let count @ 1.. = self.input.block_count()? {
            if count > DECODED_BYTES_MAX as u64 {
                return Err(too_large(fmt::Error));
            }
            for _ in 0..count {
                self.output.put(if position == 0 { "" } else { "," })?;
                let mut part = Part::Item(position);
                if is_map {
                    let key = self.input.string()?;
                    self.output.key(key)?;
                    part = Part::Key(key);
                }
                self.part(part, items, depth)?;
                position += 1;
            }
        }
        self.output.put(if is_map { "}" } else { "]" })
    }

    fn part(&mut self, part: Part<'a>, id: TypeId, depth: usize) -> Result<(), SchemaError> {
        self.path.push(part);
        self.any(id, depth)?;
        self.path.pop();
        Ok(())
    }

    fn union(&mut self, union: &Union, depth: usize) -> Result<(), SchemaError> {
        let id = union.branches[self.input.position(union.branches.len(), "branch")?];
        let branch = &self.types[id];
        if !needs_wrapper(union, branch, self.input) {
            return self.any(id, depth);
        }
        self.output.put("{")?;
        self.output.key(branch.full_name())?;
        self.any(id, deeper(depth)?)?;
        self.output.put("}")
    }
}

/// `value` starts with the branch's value. If that is malformed, decoding fails whatever this returns.
fn needs_wrapper(union: &Union, branch: &Type, mut value: Input<'_>) -> bool {
    let has_rival = |kinds: &[Kind]| kinds.contains(&branch.kind) && union.count_of(kinds) > 1;
    let is_wrapper_key = |key: &str| union.wrapped_by(key).is_some();
    if has_rival(Kind::NUMBERS) || has_rival(Kind::TEXTS) || has_rival(Kind::OBJECTS) {
        return true;
    }
    let has_logical_rival = match branch.kind {
        Kind::Int | Kind::Long | Kind::Float | Kind::Double => {
            union.for_numbers.len() > 1 || branch.logical.is_some() && union.for_strings.len() > 1
        }
        Kind::Bytes | Kind::Fixed => union.logical_count > usize::from(branch.logical.is_some()),
        _ => false,
    };
    if has_logical_rival {
        return true;
    }
    match (&branch.shape, branch.kind) {
        (Shape::Record(record), _) => {
            matches!(&record.fields[..], [only] if is_wrapper_key(&only.name))
        }
        (_, Kind::Map) => {
            value.block_count().is_ok_and(|it| it > 0) && value.string().is_ok_and(is_wrapper_key)
        }
        _ if union.count_of(Kind::TEXTS) == 0 => false,
        (_, Kind::Float) => value
            .array()
            .is_ok_and(|it| !f32::from_le_bytes(it).is_finite()),
        (_, Kind::Double) => value
            .array()
            .is_ok_and(|it| !f64::from_le_bytes(it).is_finite()),
        _ => false,
    }
}

/// Never grows beyond [`DECODED_BYTES_MAX`].
struct Output(String);

impl Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > DECODED_BYTES_MAX {
            return Err(fmt::Error);
        }
        self.0.push_str(text);
        Ok(())
    }
}

impl Output {
    fn put(&mut self, text: &str) -> Result<(), SchemaError> {
        self.write_str(text).map_err(too_large)
    }

    fn print(&mut self, text: fmt::Arguments<'_>) -> Result<(), SchemaError> {
        self.write_fmt(text).map_err(too_large)
    }

    fn string(&mut self, text: &str) -> Result<(), SchemaError> {
        self.print(format_args!("{}", Quoted(text)))
    }

    fn key(&mut self, text: &str) -> Result<(), SchemaError> {
        self.print(format_args!("{}:", Quoted(text)))
    }

    /// Without a logical type, each byte is printed as the character with the same code point.
    fn binary(&mut self, it: &Type, bytes: &[u8]) -> Result<(), SchemaError> {
        if let Some(logical) = it.logical {
            return match logical.print_bytes(bytes) {
                Some(text) => self.string(&text),
                None => invalid(format_args!("the bytes are not {logical}")),
            };
        }
        if bytes.len() > DECODED_BYTES_MAX {
            return Err(too_large(fmt::Error));
        }
        self.string(&bytes.iter().copied().map(char::from).collect::<String>())
    }

    /// `digits` is `value` in its own precision.
    fn real(&mut self, value: f64, digits: &dyn fmt::Debug) -> Result<(), SchemaError> {
        match values::non_finite_name(value) {
            Some(name) => self.string(name),
            None => self.print(format_args!("{digits:?}")),
        }
    }
}

fn too_large(_: fmt::Error) -> SchemaError {
    SchemaError::Limit(format!(
        "the record has more than {DECODED_BYTES_MAX} bytes as JSON"
    ))
}
