//! Writes a message from JSON. A field can have its declared name or its name in JSON.

use std::collections::{HashMap, HashSet};

use super::{invalid, located, scalars, well_known};
use crate::SchemaError;
use crate::json::Json;
use crate::limits::deeper;
use crate::protobuf::ast::{FIELD_NUMBER_MAX, Label, Scalar};
use crate::protobuf::budget::Budget;
use crate::protobuf::from_base64;
use crate::protobuf::types::{Id, Kind, Member, ROOT, Special, Types};
use crate::protobuf::wire::{WireType, Writer};

type Done = Result<(), SchemaError>;
type Members = [(String, Json)];

/// Appends to `out`.
pub(super) fn encode(
    types: &Types,
    id: Id,
    json: &Json,
    out: Writer,
) -> Result<Vec<u8>, SchemaError> {
    let mut encoder = Encoder {
        types,
        out,
        path: Vec::new(),
        lookups: Budget::lookups(),
    };
    match encoder.message(id, json, 0) {
        Ok(()) => Ok(encoder.out.0),
        Err(error) => Err(located(error, types, id, &encoder.path)),
    }
}

struct Encoder<'a> {
    types: &'a Types,
    out: Writer,
    /// After an error, the fields and keys on the path to it.
    path: Vec<&'a str>,
    lookups: Budget,
}

impl<'a> Encoder<'a> {
    fn message(&mut self, id: Id, json: &'a Json, depth: usize) -> Done {
        let depth = deeper(depth)?;
        match self.types[id].special {
            Some((special, id)) => self.special(special, id, json, depth),
            None => self.members(id, object(json)?, None, depth),
        }
    }

    fn members(
        &mut self,
        id: Id,
        members: &'a Members,
        skipped: Option<&str>,
        depth: usize,
    ) -> Done {
        for (field, json) in self.set_fields(id, members, skipped)? {
            self.path.push(&field.name);
            self.field(field, json, depth)?;
            self.path.pop();
        }
        Ok(())
    }

    /// Sorted by number.
    fn set_fields(
        &mut self,
        id: Id,
        members: &'a Members,
        skipped: Option<&str>,
    ) -> Result<Vec<(&'a Member, &'a Json)>, SchemaError> {
        let mut fields = Vec::new();
        let mut oneofs = HashMap::new();
        for (name, json) in members.iter().filter(|it| Some(it.0.as_str()) != skipped) {
            let Some(field) = self.find(id, name)? else {
                return Err(self.refuse(name, "the message has no such field"));
            };
            if *json == Json::Null && !self.takes_null(field) {
                continue;
            }
            if let Some(other) = field.oneof.and_then(|it| oneofs.insert(it, name)) {
                return Err(self.refuse(name, &format!("`{other}` of the same oneof is set too")));
            }
            fields.push((field, json));
        }
        fields.sort_by_key(|it| it.0.number);
        if let Some(pair) = fields
            .windows(2)
            .find(|it| it[0].0.number == it[1].0.number)
        {
            return Err(self.refuse(&pair[0].0.name, "it is set under both its names"));
        }
        let message = self.types.message(id);
        let is_required = |it: &&Member| it.label == Some(Label::Required);
        let is_missing = |it: &&Member| {
            fields
                .binary_search_by_key(&it.number, |it| it.0.number)
                .is_err()
        };
        if fields.iter().map(|it| it.0).filter(is_required).count() < message.required_count
            && let Some(field) = message.fields.iter().filter(is_required).find(is_missing)
        {
            return Err(self.refuse(&field.name, "it is required"));
        }
        Ok(fields)
    }

    fn find(&mut self, id: Id, name: &str) -> Result<Option<&'a Member>, SchemaError> {
        let types = self.types;
        let field = types.message(id).field_named(name);
        let (None, Some(name)) = (
            field,
            name.strip_prefix('[').and_then(|it| it.strip_suffix(']')),
        ) else {
            return Ok(field);
        };
        let extension = types.resolve_extension(ROOT, name, &mut self.lookups)?;
        let extends_it =
            |it: &Id| types.extensions.get(&(id, types.extension(*it).number)) == Some(it);
        Ok(extension.filter(extends_it).map(|it| types.extension(it)))
    }

    /// For any other field, `null` means that it is not set.
    fn takes_null(&self, field: &Member) -> bool {
        let (Kind::Message(id) | Kind::Enum(id)) = field.kind else {
            return false;
        };
        !field.is_repeated()
            && matches!(
                self.types[id].special,
                Some((Special::Value | Special::Null, _))
            )
    }

    fn field(&mut self, field: &Member, json: &'a Json, depth: usize) -> Done {
        if !(1..=FIELD_NUMBER_MAX).contains(&field.number) {
            return Err(invalid("its number is out of range"));
        }
        match (field.is_repeated(), self.types.entry(field.kind), json) {
            (false, ..) => self.value(field, json, field.has_presence, depth),
            (true, Some(entry), _) => self.map(field.number, entry, object(json)?, deeper(depth)?),
            (true, None, Json::Array(items)) => self.list(field, items, deeper(depth)?),
            (true, None, _) => Err(invalid("expected an array")),
        }
    }

    fn list(&mut self, field: &Member, items: &'a [Json], depth: usize) -> Done {
        if !field.is_packed || items.is_empty() {
            return (items.iter()).try_for_each(|it| self.value(field, it, true, depth));
        }
        let start = self.out.open(field.number);
        for item in items {
            let bits = self.bits(field, item)?;
            self.out.bits(WireType::of(field.kind), bits);
        }
        self.out.close(start);
        Ok(())
    }

    fn map(
        &mut self,
        number: i32,
        entry: (&Member, &Member),
        members: &'a Members,
        depth: usize,
    ) -> Done {
        let mut keys = HashSet::new();
        for (name, json) in members {
            self.path.push(name);
            let start = self.out.open(number);
            let key = match name.parse() {
                Ok(key) if entry.0.kind == Kind::Scalar(Scalar::Bool) => Json::Bool(key),
                _ => Json::String(name.clone()),
            };
            self.plain(entry.0, &key, true)?;
            if !keys.insert(self.out.0[start..].to_vec()) {
                return Err(invalid("the map has this key twice"));
            }
            self.value(entry.1, json, true, depth)?;
            self.out.close(start);
            self.path.pop();
        }
        Ok(())
    }

    fn value(&mut self, field: &Member, json: &'a Json, writes_zero: bool, depth: usize) -> Done {
        let Kind::Message(id) = field.kind else {
            return self.plain(field, json, writes_zero);
        };
        if field.is_delimited {
            self.out.tag(field.number, WireType::Group);
            self.message(id, json, depth)?;
            self.out.end_group(field.number);
            return Ok(());
        }
        let start = self.out.open(field.number);
        self.message(id, json, depth)?;
        self.out.close(start);
        Ok(())
    }

    /// Anything but a message.
    fn plain(&mut self, field: &Member, json: &Json, writes_zero: bool) -> Done {
        match field.kind {
            Kind::Scalar(Scalar::String | Scalar::Bytes)
                if !writes_zero && json.as_str() == Some("") => {}
            Kind::Scalar(Scalar::String) => self.out.string(field.number, string(json)?),
            Kind::Scalar(Scalar::Bytes) => self.out.bytes(field.number, &bytes(json)?),
            kind => {
                let bits = self.bits(field, json)?;
                if writes_zero || bits != 0 {
                    self.out.tag(field.number, WireType::of(kind));
                    self.out.bits(WireType::of(kind), bits);
                }
            }
        }
        Ok(())
    }

    fn bits(&self, field: &Member, json: &Json) -> Result<u64, SchemaError> {
        let type_name = &field.type_name;
        match field.kind {
            Kind::Scalar(scalar) => scalars::parse(scalar, json),
            Kind::Enum(id) if *json == Json::Null && self.types[id].special.is_some() => Ok(0),
            Kind::Enum(id) => {
                let it = self.types.enumeration(id);
                if let Some(number) = json.as_str().and_then(|name| it.numbers.get(name)) {
                    return Ok(*number as u64);
                }
                let bits = scalars::parse(Scalar::Int32, json).ok();
                let bits =
                    bits.filter(|bits| !it.is_closed || it.names.contains_key(&(*bits as i32)));
                bits.ok_or_else(|| {
                    invalid(format!(
                        "expected a constant of `{type_name}`, or its number"
                    ))
                })
            }
            _ => Err(invalid(format!("its type `{type_name}` is unknown"))),
        }
    }

    fn special(&mut self, special: Special, id: Id, json: &'a Json, depth: usize) -> Done {
        let fields = &self.types.message(id).fields;
        match special {
            Special::Any => self.any(json, depth),
            Special::Wrapper => self.field(&fields[0], json, depth),
            Special::Value => {
                let index = match json {
                    Json::Null => 0,
                    Json::Number(_) => 1,
                    Json::String(_) => 2,
                    Json::Bool(_) => 3,
                    Json::Object(_) => 4,
                    Json::Array(_) => 5,
                };
                self.value(&fields[index], json, true, depth)
            }
            _ => self.special_text(special, string(json)?),
        }
    }

    fn special_text(&mut self, special: Special, text: &str) -> Done {
        let (seconds, nanos) = match special {
            Special::Timestamp => well_known::parse_timestamp(text)
                .ok_or_else(|| invalid("expected a time such as \"2030-01-31T12:00:00Z\""))?,
            Special::Duration => well_known::parse_duration(text)
                .ok_or_else(|| invalid("expected a duration such as \"1.5s\""))?,
            _ => {
                let paths = text.split(',').filter(|it| !it.is_empty());
                paths.for_each(|it| self.out.string(1, &well_known::snake_case(it)));
                return Ok(());
            }
        };
        for (number, value) in [(1, seconds), (2, nanos.into())] {
            if value != 0 {
                self.out.integer(number, value);
            }
        }
        Ok(())
    }

    fn any(&mut self, json: &'a Json, depth: usize) -> Done {
        let members = object(json)?;
        if members.is_empty() {
            return Ok(());
        }
        let url = json.get("@type").and_then(Json::as_str);
        let url = url.ok_or_else(|| invalid("expected a string in `@type`"))?;
        let id = url
            .rsplit('/')
            .next()
            .and_then(|it| self.types.find_message(it));
        let value = json.get("value").filter(|_| members.len() == 2);
        self.out.string(1, url);
        let start = self.out.open(2);
        match (id, value) {
            (Some(id), _) if self.types[id].special.is_none() => {
                self.members(id, members, Some("@type"), deeper(depth)?)?;
            }
            (Some(id), Some(value)) => self.message(id, value, depth)?,
            (Some(_), None) => return Err(invalid("expected only `@type` and `value`")),
            (None, Some(value @ Json::String(_))) => self.out.0.extend(bytes(value)?),
            (None, _) => return Err(invalid("the schema lacks the message that `@type` names")),
        }
        self.out.close(start);
        Ok(())
    }

    fn refuse(&mut self, field: &'a str, problem: &str) -> SchemaError {
        self.path.push(field);
        invalid(problem)
    }
}

fn object(json: &Json) -> Result<&Members, SchemaError> {
    (json.as_object()).ok_or_else(|| invalid("expected an object"))
}

fn string(json: &Json) -> Result<&str, SchemaError> {
    json.as_str().ok_or_else(|| invalid("expected a string"))
}

fn bytes(json: &Json) -> Result<Vec<u8>, SchemaError> {
    from_base64(string(json)?).ok_or_else(|| invalid("expected base64"))
}
