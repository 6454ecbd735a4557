//! Reads a descriptor's options. A custom option has only its number there, so it is left out unless a file declares it.

use std::collections::HashMap;

use super::fields::Fields;
use super::sites::OptionSite;
use crate::SchemaError;
use crate::protobuf::ast::{Dialect, Scalar, Setting, Value};
use crate::protobuf::budget::{Budget, deeper_option};
use crate::protobuf::known::TYPES;
use crate::protobuf::record::scalars;
use crate::protobuf::types::{Id, Kind, Member, Types};
use crate::protobuf::wire::{Raw, WireType};

/// Of `confluent.field_meta` and its like.
const META_NUMBER: i32 = 1088;
/// `protoc` leaves no such options, and refuses them in text.
const UNINTERPRETED_NUMBER: i32 = 999;

pub(super) struct OptionReader<'a> {
    types: &'a Types,
    dialect: Dialect,
    pub declarations: &'a mut Budget,
    lookups: Budget,
    /// Limits the names, which are much longer than their numbers.
    bytes: Budget,
}

/// Where a value stands in its option.
#[derive(Clone, Copy)]
struct Position {
    depth: usize,
    /// Whether Confluent reads this option too. Its value then gets Confluent's spelling.
    is_known: bool,
}

impl Position {
    const KNOWN: Self = Self {
        depth: 0,
        is_known: true,
    };
    const CUSTOM: Self = Self {
        depth: 0,
        is_known: false,
    };
}

impl<'a> OptionReader<'a> {
    pub fn new(types: &'a Types, dialect: Dialect, declarations: &'a mut Budget) -> Self {
        Self {
            types,
            dialect,
            declarations,
            lookups: Budget::lookups(),
            bytes: Budget::bytes(crate::limits::TOTAL_BYTES_MAX),
        }
    }

    /// `scope` is where `protoc` looks the options' names up.
    pub fn read(
        &mut self,
        site: &OptionSite,
        scope: Id,
        holder: &Fields<'_>,
    ) -> Result<Vec<Setting>, SchemaError> {
        let fields = holder.message(site.number)?;
        if fields.is_empty() {
            return Ok(Vec::new());
        }
        let message = site.message();
        let mut options = self.standard(site, message, &fields)?;
        let meta = TYPES.extensions.get(&(message, META_NUMBER));
        if let Some(meta) = meta {
            let value = self.values(&fields, TYPES.extension(*meta), Position::KNOWN)?;
            let value = value.into_iter().find(|it| *it != Value::Map(Vec::new()));
            options.extend(value.map(|it| Setting::custom(TYPES.full_name(*meta), it)));
        }
        for (number, fields) in fields.by_number() {
            let is_meta = number == META_NUMBER && meta.is_some();
            if let Some(id) = self.extension(message, number).filter(|_| !is_meta) {
                options.extend(self.custom(id, scope, &fields)?);
            }
        }
        Ok(options)
    }

    fn standard(
        &mut self,
        site: &OptionSite,
        message: Id,
        fields: &Fields<'_>,
    ) -> Result<Vec<Setting>, SchemaError> {
        let (message, is_complete) = (TYPES.message(message), self.dialect == Dialect::Protoc);
        let first = (site.confluent_order.iter()).filter_map(|it| message.field(*it));
        let others = message.fields.iter().filter(|it| {
            is_complete
                && it.number != UNINTERPRETED_NUMBER
                && !site.confluent_order.contains(&it.number)
        });
        let mut options = Vec::new();
        for field in first.chain(others) {
            let values = self.values(fields, field, Position::KNOWN)?.into_iter();
            options.extend(values.map(|it| Setting::standard(&field.name, it)));
        }
        Ok(options)
    }

    /// A repeated option is set once for each value.
    fn custom(
        &mut self,
        id: Id,
        scope: Id,
        fields: &Fields<'_>,
    ) -> Result<Vec<Setting>, SchemaError> {
        let mut name = self.types.full_name(id);
        if self.types.is_shadowed(scope, &name, &mut self.lookups)? {
            name.insert(0, '.');
        }
        let values = self.values(fields, self.types.extension(id), Position::CUSTOM)?;
        self.bytes.take(name.len() * values.len().max(1))?;
        let setting = |value| Setting::custom(name.clone(), value);
        Ok(values.into_iter().map(setting).collect())
    }

    fn values(
        &mut self,
        fields: &Fields<'_>,
        field: &Member,
        position: Position,
    ) -> Result<Vec<Value>, SchemaError> {
        let number = field.number;
        let mut values = Vec::new();
        match field.kind {
            Kind::Message(id) if field.is_repeated() => {
                for item in fields.messages(number) {
                    values.push(self.braces(&item?, id, position)?);
                }
            }
            Kind::Message(id) => {
                if fields.has_message(number) {
                    values.push(self.braces(&fields.message(number)?, id, position)?);
                }
            }
            Kind::Scalar(Scalar::String | Scalar::Bytes) => {
                for Raw { bytes, .. } in fields.all(number, WireType::Bytes) {
                    self.declarations.take(1)?;
                    values.push(string(bytes, self.dialect));
                }
            }
            Kind::Unknown => {}
            kind => {
                for bits in fields.numbers(number, WireType::of(kind))? {
                    self.declarations.take(1)?;
                    let word = self.word(kind, bits, position)?;
                    self.bytes.take(word.as_ref().map_or(0, String::len))?;
                    values.extend(word.map(Value::Word));
                }
            }
        }
        if !field.is_repeated() {
            values.drain(..values.len().saturating_sub(1));
        }
        Ok(values)
    }

    /// A number, a boolean or a constant. Only in braces can an open enum have a number without a name.
    fn word(
        &self,
        kind: Kind,
        bits: u64,
        position: Position,
    ) -> Result<Option<String>, SchemaError> {
        let mut json = String::new();
        match kind {
            Kind::Enum(id) => {
                let (it, number) = (self.types.enumeration(id), bits as i32);
                let unnamed = || (!it.is_closed && position.depth > 0).then(|| number.to_string());
                return Ok(it.names.get(&number).cloned().or_else(unnamed));
            }
            Kind::Scalar(scalar) => scalars::print(scalar, Raw { bits, bytes: &[] }, &mut json)?,
            Kind::Message(_) | Kind::Unknown => return Ok(None),
        }
        let word = json.trim_matches('"').replace("Infinity", "inf");
        Ok(Some(word.replace("NaN", "nan")))
    }

    fn braces(
        &mut self,
        fields: &Fields<'_>,
        id: Id,
        mut position: Position,
    ) -> Result<Value, SchemaError> {
        self.declarations.take(1)?;
        position.depth = deeper_option(position.depth)?;
        let (types, message) = (self.types, self.types.message(id));
        // Of a oneof's fields, the last on the wire counts.
        let in_oneof = |number| Some((message.field(number)?.oneof?, number));
        let chosen: HashMap<_, _> = fields.tags().filter_map(in_oneof).collect();
        let mut present = fields.by_number();
        if position.is_known && message.is_map_entry {
            for field in &message.fields {
                present.entry(field.number).or_default();
            }
        }
        let mut entries = Vec::new();
        for (number, fields) in present {
            let (key, field, position) = match message.field(number) {
                Some(field) if field.oneof.is_some_and(|it| chosen[&it] != number) => continue,
                Some(_) if self.is_too_new(id, number) => continue,
                Some(field) => (self.key(id, field).to_owned(), field, position),
                None => {
                    let Some(extension) = self.extension(id, number) else {
                        continue;
                    };
                    let position = Position {
                        is_known: false,
                        ..position
                    };
                    let key = format!("[{}]", self.name_in_braces(id, extension)?);
                    (key, types.extension(extension), position)
                }
            };
            self.bytes.take(key.len())?;
            let mut values = self.values(&fields, field, position)?;
            if position.is_known {
                spell_as_confluent(&mut values, field, message.is_map_entry);
            }
            let value = match field.is_repeated() {
                true => (!values.is_empty()).then_some(Value::List(values)),
                false => values.pop(),
            };
            entries.extend(value.map(|it| (key, it)));
        }
        // Confluent prints these entries in reverse order of their field numbers.
        let key = entries.first().and_then(|it| it.1.text());
        let is_decimal = message.is_map_entry && matches!(key, Some("precision" | "scale"));
        if position.is_known && (is_decimal || types[id].name == "EditionDefault") {
            entries.reverse();
        }
        Ok(Value::Map(entries))
    }

    /// `protoc` looks this name up around the message, and takes no leading dot. So a shadowed name is shortened.
    fn name_in_braces(&mut self, message: Id, extension: Id) -> Result<String, SchemaError> {
        let (types, scope) = (self.types, self.types[message].parent);
        let name = types.full_name(extension);
        if types.is_shadowed(scope, &name, &mut self.lookups)? {
            let mut home = extension;
            for (dot, _) in name.rmatch_indices('.') {
                home = types[home].parent;
                let short = &name[dot + 1..];
                if types.reaches(scope, home, short, &mut self.lookups)? {
                    return Ok(short.to_owned());
                }
            }
        }
        Ok(name)
    }

    /// A group's key is the name of its message. So is that of an edition's field which is declared like a group.
    fn key(&self, holder: Id, field: &'a Member) -> &'a str {
        match field.kind {
            Kind::Message(id)
                if field.is_delimited
                    && self.types[id].parent == holder
                    && self.types[id].name.to_ascii_lowercase() == field.name =>
            {
                &self.types[id].name
            }
            _ => &field.name,
        }
    }

    /// Whether the field is newer than those that Confluent prints.
    fn is_too_new(&self, message: Id, number: i32) -> bool {
        let number_max = match self.types[message].name.as_str() {
            "FeatureSet" => 6,
            "FeatureSupport" => 4,
            _ => i32::MAX,
        };
        self.dialect == Dialect::Confluent && number > number_max
    }

    /// Confluent reads no extensions but its own.
    fn extension(&self, message: Id, number: i32) -> Option<Id> {
        let id = self.types.extension_of(message, number);
        id.filter(|_| self.dialect == Dialect::Protoc)
    }
}

/// To Confluent, every string is UTF-8.
pub(super) fn string(bytes: &[u8], dialect: Dialect) -> Value {
    match dialect {
        Dialect::Protoc => Value::of_bytes(bytes.to_vec()),
        Dialect::Confluent => Value::String(String::from_utf8_lossy(bytes).into_owned()),
    }
}

/// Confluent leaves out empty values, except in the entry of a map, where it adds them.
fn spell_as_confluent(values: &mut Vec<Value>, field: &Member, is_in_entry: bool) {
    let empty = Value::String(String::new());
    if field.is_repeated() {
        values.retain(|it| *it != Value::Map(Vec::new()));
    } else if is_in_entry && values.is_empty() {
        values.push(empty);
    } else if !is_in_entry && !field.has_presence {
        values.retain(|it| *it != empty);
    }
}
