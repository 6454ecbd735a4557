//! Prints a message as JSON. Like other libraries, it skips unknown fields and those with the wrong wire type.
//!
//! A message is read both with a length and as a group, since the text of a descriptor does not say which fields are groups.

use std::collections::HashMap;
use std::fmt::Write;

use super::{invalid, located, scalars, well_known};
use crate::json::Quoted;
use crate::limits::{DECODED_BYTES_MAX, deeper};
use crate::protobuf::ast::{Scalar, camel_case};
use crate::protobuf::budget::Budget;
use crate::protobuf::types::{Id, Kind, Member, Special, Types};
use crate::protobuf::wire::{Raw, Reader, WireType};
use crate::{Record, SchemaError};

type Done = Result<(), SchemaError>;

/// Leaves the name of the message to the caller.
pub(super) fn decode(types: &Types, id: Id, bytes: &[u8]) -> Result<Record, SchemaError> {
    let mut decoder = Decoder {
        types,
        out: String::new(),
        path: Vec::new(),
        fields: Budget::record_fields(),
        has_unknown_fields: false,
    };
    let done = decoder.message(id, &[whole(bytes)], 0);
    match done.and_then(|()| decoder.check_size()) {
        Ok(()) => Ok(Record {
            json: decoder.out,
            message: None,
            has_unknown_fields: decoder.has_unknown_fields,
        }),
        Err(error) => Err(located(error, types, id, &decoder.path)),
    }
}

struct Decoder<'a> {
    types: &'a Types,
    out: String,
    /// After an error, the path to the field that failed.
    path: Vec<&'a str>,
    fields: Budget,
    has_unknown_fields: bool,
}

/// One appearance of a field.
#[derive(Clone, Copy)]
struct Item<'a> {
    number: i32,
    is_packed: bool,
    raw: Raw<'a>,
}

fn whole(bytes: &[u8]) -> Item<'_> {
    Item {
        number: 0,
        is_packed: false,
        raw: Raw { bits: 0, bytes },
    }
}

/// The appearances of one field among sorted `items`.
fn of_field<'i, 'p>(items: &'i [Item<'p>], number: i32) -> &'i [Item<'p>] {
    let rest = &items[items.partition_point(|it| it.number < number)..];
    &rest[..rest.partition_point(|it| it.number == number)]
}

/// The last value wins, and an absent field is zero.
fn last<'p>(items: &[Item<'p>]) -> Raw<'p> {
    items.last().map(|it| it.raw).unwrap_or_default()
}

impl<'a> Decoder<'a> {
    /// A message that appears in several `parts` is their concatenation.
    fn message(&mut self, id: Id, parts: &[Item<'_>], depth: usize) -> Done {
        let depth = deeper(depth)?;
        if let Some((special, id)) = self.types[id].special {
            let items = self.items(id, parts)?;
            return self.special(special, id, &items, depth);
        }
        self.out.push('{');
        self.members(id, parts, depth)?;
        self.out.push('}');
        Ok(())
    }

    fn members(&mut self, id: Id, parts: &[Item<'_>], depth: usize) -> Done {
        let items = self.items(id, parts)?;
        let mut numbers = self.types.message(id).always_set.clone();
        numbers.extend(
            items
                .chunk_by(|a, b| a.number == b.number)
                .map(|it| it[0].number),
        );
        numbers.sort();
        numbers.dedup();
        for number in numbers {
            let Some((field, extension)) = self.find(id, number) else {
                continue;
            };
            let items = of_field(&items, number);
            self.separate()?;
            // Names need no escapes.
            let _ = match extension {
                Some(id) => write!(self.out, "\"[{}]\":", self.types.full_name(id)),
                None => write!(self.out, "\"{}\":", field.name),
            };
            self.path.push(&field.name);
            self.field(field, items, depth)?;
            self.path.pop();
        }
        Ok(())
    }

    /// With the extension's id, if it is one.
    fn find(&self, id: Id, number: i32) -> Option<(&'a Member, Option<Id>)> {
        let types = self.types;
        match types.message(id).field(number) {
            Some(field) => Some((field, None)),
            None => {
                (types.extensions.get(&(id, number))).map(|it| (types.extension(*it), Some(*it)))
            }
        }
    }

    /// Sorted by number, and without those that a later field of their oneof replaced.
    fn items<'p>(&mut self, id: Id, parts: &[Item<'p>]) -> Result<Vec<Item<'p>>, SchemaError> {
        let mut items: Vec<Item<'p>> = Vec::new();
        let mut oneofs: HashMap<usize, Vec<Item<'p>>> = HashMap::new();
        for part in parts {
            let mut reader = Reader(part.raw.bytes);
            while let Some(it) = reader.field()? {
                let is_group = it.wire_type == WireType::Group;
                // A group has no length, so each level of nesting reads it again.
                self.fields
                    .take(1 + usize::from(is_group) * it.raw.bytes.len() / 64)?;
                let Some((field, _)) = self.find(id, it.number) else {
                    self.has_unknown_fields = true;
                    continue;
                };
                let is_packed = it.wire_type != WireType::of(field.kind)
                    && !(is_group && matches!(field.kind, Kind::Message(_)));
                let can_be_packed = field.is_repeated() && it.wire_type == WireType::Bytes;
                if is_packed && !can_be_packed && field.kind != Kind::Unknown {
                    self.has_unknown_fields = true;
                    continue;
                }
                let list = match field.oneof {
                    Some(oneof) => oneofs.entry(oneof).or_default(),
                    None => &mut items,
                };
                if field.oneof.is_some() && list.first().is_some_and(|set| set.number != it.number)
                {
                    list.clear();
                }
                list.push(Item {
                    number: it.number,
                    is_packed: is_packed && can_be_packed,
                    raw: it.raw,
                });
            }
        }
        items.extend(oneofs.into_values().flatten());
        items.sort_by_key(|it| it.number);
        Ok(items)
    }

    fn field(&mut self, field: &'a Member, items: &[Item<'_>], depth: usize) -> Done {
        match (field.is_repeated(), field.kind) {
            (false, _) => self.value(field, items, depth),
            (true, Kind::Message(id)) if self.types.message(id).is_map_entry => {
                self.map(id, items, deeper(depth)?)
            }
            (true, _) => self.list(field, items, deeper(depth)?),
        }
    }

    fn list(&mut self, field: &Member, items: &[Item<'_>], depth: usize) -> Done {
        self.out.push('[');
        for item in items {
            if !item.is_packed {
                self.separate()?;
                self.value(field, &[*item], depth)?;
                continue;
            }
            let mut reader = Reader(item.raw.bytes);
            while !reader.0.is_empty() {
                self.separate()?;
                self.plain(field, reader.value(WireType::of(field.kind))?)?;
            }
        }
        self.out.push(']');
        Ok(())
    }

    /// A repeated key keeps the position of its first entry and the value of its last.
    fn map(&mut self, id: Id, items: &[Item<'_>], depth: usize) -> Done {
        let fields = &self.types.message(id).fields;
        let mut places = HashMap::new();
        let mut entries = Vec::new();
        for item in items {
            let entry = self.items(id, &[*item])?;
            let start = self.out.len();
            self.plain(&fields[0], last(of_field(&entry, 1)))?;
            let key = self.out.split_off(start);
            let place = *places.entry(key).or_insert(entries.len());
            match entries.get_mut(place) {
                Some(earlier) => *earlier = item,
                None => entries.push(item),
            }
        }
        let mut keys = vec![""; entries.len()];
        places.iter().for_each(|(key, place)| keys[*place] = key);
        self.out.push('{');
        for (key, item) in keys.into_iter().zip(entries) {
            // Reading it twice takes far less memory than keeping its fields.
            let entry = self.items(id, &[*item])?;
            self.separate()?;
            let quote = if key.starts_with('"') { "" } else { "\"" };
            self.out.extend([quote, key, quote, ":"]);
            self.value(&fields[1], of_field(&entry, 2), depth)?;
        }
        self.out.push('}');
        Ok(())
    }

    fn value(&mut self, field: &Member, items: &[Item<'_>], depth: usize) -> Done {
        match field.kind {
            Kind::Message(id) => self.message(id, items, depth),
            _ => self.plain(field, last(items)),
        }
    }

    /// Anything but a message.
    fn plain(&mut self, field: &Member, raw: Raw<'_>) -> Done {
        Budget::bytes(DECODED_BYTES_MAX).take(self.out.len() + raw.bytes.len())?;
        match field.kind {
            Kind::Scalar(scalar) => return scalars::print(scalar, raw, &mut self.out),
            Kind::Enum(id) if self.types[id].special.is_some() => self.out.push_str("null"),
            Kind::Enum(id) => match self.types.enumeration(id).names.get(&(raw.bits as i32)) {
                Some(name) => self.out.extend(["\"", name, "\""]),
                None => return scalars::print(Scalar::Int32, raw, &mut self.out),
            },
            _ => {
                return Err(invalid(format!(
                    "its type `{}` is unknown",
                    field.type_name
                )));
            }
        }
        Ok(())
    }

    fn special(&mut self, special: Special, id: Id, items: &[Item<'_>], depth: usize) -> Done {
        let message = self.types.message(id);
        match special {
            Special::Any => self.any(items, depth),
            Special::Wrapper => self.field(&message.fields[0], of_field(items, 1), depth),
            Special::Value => match items.iter().find_map(|it| message.field(it.number)) {
                Some(field) => self.value(field, of_field(items, field.number), depth),
                None => self.plain(&message.fields[0], Raw::default()),
            },
            _ => {
                let _ = write!(self.out, "{}", Quoted(&special_text(special, items)?));
                Ok(())
            }
        }
    }

    /// A type that the schema lacks is shown with its bytes, so that the rest of the record can be read.
    fn any(&mut self, items: &[Item<'_>], depth: usize) -> Done {
        let (url, value) = (last(of_field(items, 1)), last(of_field(items, 2)));
        self.out.push('{');
        if !url.bytes.is_empty() || !value.bytes.is_empty() {
            self.out.push_str("\"@type\":");
            scalars::print(Scalar::String, url, &mut self.out)?;
            let name = scalars::utf8(url.bytes)?.rsplit('/').next();
            match name.and_then(|it| self.types.find_message(it)) {
                Some(id) if self.types[id].special.is_none() => {
                    self.members(id, &[whole(value.bytes)], deeper(depth)?)?;
                }
                Some(id) => {
                    self.out.push_str(",\"value\":");
                    self.message(id, &[whole(value.bytes)], depth)?;
                }
                None => {
                    self.out.push_str(",\"value\":");
                    scalars::print(Scalar::Bytes, value, &mut self.out)?;
                }
            }
        }
        self.out.push('}');
        Ok(())
    }

    /// Comes before each member and each item.
    fn separate(&mut self) -> Done {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
        self.check_size()
    }

    fn check_size(&self) -> Done {
        Budget::bytes(DECODED_BYTES_MAX).take(self.out.len())
    }
}

fn special_text(special: Special, items: &[Item<'_>]) -> Result<String, SchemaError> {
    let seconds = last(of_field(items, 1)).bits as i64;
    let nanos = last(of_field(items, 2)).bits as i32;
    let text = match special {
        Special::Timestamp => well_known::print_timestamp(seconds, nanos),
        Special::Duration => well_known::print_duration(seconds, nanos),
        _ => {
            let paths = of_field(items, 1).iter();
            let paths = paths.map(|it| scalars::utf8(it.raw.bytes).map(camel_case));
            Some(paths.collect::<Result<Vec<_>, _>>()?.join(","))
        }
    };
    text.ok_or_else(|| {
        invalid(format!(
            "{seconds} seconds and {nanos} nanoseconds are out of range"
        ))
    })
}
