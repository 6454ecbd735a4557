//! Confluent's compatibility rules. Fields are matched by number, and messages by name. A group counts as both.
//!
//! A referenced message is compared only if a field uses it. If it is incompatible, so is that field:
//!
//! ```text
//! Order.total ──▶ Money.currency ──▶ Currency.code: string becomes int32
//! FIELD_NAMED_TYPE_CHANGED (twice)    FIELD_SCALAR_KIND_CHANGED
//! ```

use std::collections::{HashMap, HashSet};

use super::ast::{Label, Scalar};
use super::budget::steps_of;
use super::types::{Id, Kind, Member, MessageType, Types};
use crate::limits::{INCOMPATIBILITIES_MAX, Steps};
use crate::{Incompatibility, SchemaError, Sides};

type Done = Result<(), SchemaError>;

pub(super) fn incompatibilities(
    reader: &Types,
    writer: &Types,
    sides: Sides,
    steps: &mut Steps,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut it = Comparison {
        reader,
        writer,
        sides,
        steps,
        pairs: Vec::new(),
        places: HashMap::new(),
        current: None,
        found: Vec::new(),
    };
    it.files()?;
    // A queue instead of recursion, as a chain of messages can be as long as the schema.
    let mut next = 0;
    while next < it.pairs.len() && !it.is_full() {
        it.current = Some(next);
        it.messages(it.pairs[next].reader, it.pairs[next].writer)?;
        next += 1;
    }
    it.blame_users();
    Ok(it.found)
}

struct Comparison<'a> {
    reader: &'a Types,
    writer: &'a Types,
    sides: Sides,
    steps: &'a mut Steps,
    pairs: Vec<Pair<'a>>,
    places: HashMap<(Id, Id), usize>,
    /// The pair that is being compared.
    current: Option<usize>,
    found: Vec<Incompatibility>,
}

/// A message in both schemas.
struct Pair<'a> {
    reader: Id,
    writer: Id,
    is_incompatible: bool,
    /// The pairs that contain this one, or have a field of its type.
    users: Vec<(usize, Option<&'a Member>)>,
}

impl<'a> Comparison<'a> {
    fn files(&mut self) -> Done {
        let (reader, writer) = (self.reader.own_file(), self.writer.own_file());
        let new = self.reader.full_name(reader.package);
        let old = self.writer.full_name(writer.package);
        self.steps.take(steps_of(&new) + steps_of(&old))?;
        if new != old {
            self.report("PACKAGE_CHANGED", &|it| {
                format!(
                    "The package is {}",
                    it.both(&format!("\"{new}\""), &format!("\"{old}\""))
                )
            });
        }
        self.declarations(
            [&reader.messages, &reader.groups],
            [&writer.messages, &writer.groups],
        )
    }

    /// Each side has its declared messages, and those of its groups. A group may be removed like any field.
    fn declarations(&mut self, readers: [&[Id]; 2], [declared, groups]: [&[Id]; 2]) -> Done {
        let (reader, writer) = (self.reader, self.writer);
        let mut by_name = HashMap::new();
        for id in readers.into_iter().flatten() {
            self.steps.take(steps_of(&reader[*id].name))?;
            by_name.insert(&reader[*id].name, *id);
        }
        for (index, &old) in declared.iter().chain(groups).enumerate() {
            self.steps.take(steps_of(&writer[old].name))?;
            match by_name.get(&writer[old].name) {
                Some(new) => self.enqueue(*new, old, None),
                None if index >= declared.len() || !writer.message(old).is_record() => {}
                None => self.report("MESSAGE_REMOVED", &|it| {
                    format!("The message {} {}", writer.full_name(old), it.removed())
                }),
            }
        }
        Ok(())
    }

    fn enqueue(&mut self, reader: Id, writer: Id, field: Option<&'a Member>) {
        let place = *(self.places.entry((reader, writer))).or_insert(self.pairs.len());
        if place == self.pairs.len() {
            self.pairs.push(Pair {
                reader,
                writer,
                is_incompatible: false,
                users: Vec::new(),
            });
        }
        (self.pairs[place].users).extend(self.current.map(|it| (it, field)));
    }

    fn messages(&mut self, reader: Id, writer: Id) -> Done {
        let (new, old) = (self.reader.message(reader), self.writer.message(writer));
        let oneofs = new.oneofs.iter().chain(&old.oneofs).map(|it| steps_of(it));
        (self.steps).take(1 + new.fields.len() + old.fields.len() + oneofs.sum::<usize>())?;
        self.moves_into_oneofs(new, old);
        self.removals(new, old);
        for field in &new.fields {
            match old.field(field.number) {
                Some(before) => self.fields(field, before)?,
                None if field.label == Some(Label::Required) => {
                    self.report("REQUIRED_FIELD_ADDED", &|it| {
                        let Sides { reader, writer } = it.sides;
                        let field = it.field_name(field);
                        format!("The {field} is required in the {reader} schema but missing in the {writer} schema")
                    });
                }
                None => {}
            }
        }
        self.declarations([&new.nested, &new.groups], [&old.nested, &old.groups])
    }

    /// Fields that could be set together must not become mutually exclusive.
    fn moves_into_oneofs(&mut self, new: &MessageType, old: &MessageType) {
        let mut origins: Vec<Vec<&Member>> = vec![Vec::new(); new.oneofs.len()];
        for field in &new.fields {
            if let Some(oneof) = field.oneof {
                origins[oneof].extend(old.field(field.number));
            }
        }
        for (name, fields) in new.oneofs.iter().zip(origins) {
            let Some((first, rest)) = fields.split_first() else {
                continue;
            };
            let is_apart = |it: &&&Member| it.oneof.is_none() || it.oneof != first.oneof;
            let Some(second) = rest.iter().find(is_apart) else {
                continue;
            };
            let rule = match fields.iter().filter(|it| it.oneof.is_none()).count() {
                0 | 1 => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            };
            self.report(rule, &|it| {
                let Sides { reader, writer } = it.sides;
                let (first, second, message) = (&first.name, &second.name, it.message_name());
                format!("The fields {first} and {second} of message {message} share the oneof {name} in the {reader} schema but can both be set in the {writer} schema")
            });
        }
    }

    /// A oneof may be removed with all its fields, but must not lose only some.
    fn removals(&mut self, new: &MessageType, old: &MessageType) {
        let names: HashSet<_> = new.oneofs.iter().collect();
        let mut survives: Vec<_> = old.oneofs.iter().map(|it| names.contains(it)).collect();
        let is_kept = |it: &&Member| new.field(it.number).is_some();
        for oneof in old.fields.iter().filter(is_kept).filter_map(|it| it.oneof) {
            survives[oneof] = true;
        }
        for field in old.fields.iter().filter(|it| !is_kept(it)) {
            let (rule, sort) = match field.oneof {
                Some(oneof) if survives[oneof] => ("ONEOF_FIELD_REMOVED", "oneof"),
                None if field.label == Some(Label::Required) => {
                    ("REQUIRED_FIELD_REMOVED", "required")
                }
                _ => continue,
            };
            self.report(rule, &|it| {
                format!("The {sort} {} {}", it.field_name(field), it.removed())
            });
        }
    }

    fn fields(&mut self, new: &'a Member, old: &Member) -> Done {
        let mut rules = Vec::new();
        match (self.reader.entry(new.kind), self.writer.entry(old.kind)) {
            (Some(entry), Some(before)) => {
                rules.extend(self.types(new, entry.0, before.0)?);
                rules.extend(self.types(new, entry.1, before.1)?);
            }
            (None, None) => rules.extend(self.types(new, new, old)?),
            _ => rules.push("FIELD_KIND_CHANGED"),
        }
        if rules.is_empty()
            && encoding(new.kind).is_some_and(|it| it != Scalar::Bytes)
            && let (Some(label), Some(before)) = (new.label, old.label)
            && label != before
        {
            self.report("FIELD_NUMERIC_LABEL_CHANGED", &|it| {
                format!(
                    "The {} is {}",
                    it.field_name(new),
                    it.both(label.name(), before.name())
                )
            });
        }
        for rule in rules {
            self.report(rule, &|it| {
                let types = it.both(&type_name(it.reader, new), &type_name(it.writer, old));
                format!("The {} has the type {types}", it.field_name(new))
            });
        }
        Ok(())
    }

    /// Returns the rule that the types of `new` and `old` break. They are `field` itself, or its keys or values.
    fn types(
        &mut self,
        field: &'a Member,
        new: &Member,
        old: &Member,
    ) -> Result<Option<&'static str>, SchemaError> {
        let is_same = match (encoding(new.kind), encoding(old.kind), new.kind, old.kind) {
            (Some(new), Some(old), ..) => {
                return Ok((new != old).then_some("FIELD_SCALAR_KIND_CHANGED"));
            }
            (Some(_), None, ..) | (None, Some(_), ..) => return Ok(Some("FIELD_KIND_CHANGED")),
            (.., Kind::Message(_), Kind::Message(_)) if !have_same_framing(new, old) => {
                return Ok(Some("FIELD_KIND_CHANGED"));
            }
            (.., Kind::Message(new), Kind::Message(old)) => {
                let is_same = self.have_same_name(new, old)?;
                if is_same && !(self.reader.is_own(new) && self.writer.is_own(old)) {
                    self.enqueue(new, old, Some(field));
                }
                is_same
            }
            _ => {
                self.steps.take(steps_of(&new.type_name))?;
                new.type_name == old.type_name
            }
        };
        Ok((!is_same).then_some("FIELD_NAMED_TYPE_CHANGED"))
    }

    /// Compares the names without their packages.
    fn have_same_name(&mut self, mut new: Id, mut old: Id) -> Result<bool, SchemaError> {
        let (reader, writer) = (self.reader, self.writer);
        let new_package = reader.files[reader[new].file].package;
        let old_package = writer.files[writer[old].file].package;
        while new != new_package && old != old_package {
            self.steps.take(steps_of(&reader[new].name))?;
            if reader[new].name != writer[old].name {
                return Ok(false);
            }
            (new, old) = (reader[new].parent, writer[old].parent);
        }
        Ok(new == new_package && old == old_package)
    }

    /// Takes no steps: each user is visited once, and was charged when it was recorded.
    fn blame_users(&mut self) {
        let places = 0..self.pairs.len();
        let mut pending: Vec<_> = (places.filter(|it| self.pairs[*it].is_incompatible)).collect();
        while let Some(place) = pending.pop() {
            let used = self.pairs[place].reader;
            for (user, field) in std::mem::take(&mut self.pairs[place].users) {
                if !std::mem::replace(&mut self.pairs[user].is_incompatible, true) {
                    pending.push(user);
                }
                let Some(field) = field else { continue };
                self.current = Some(user);
                self.report("FIELD_NAMED_TYPE_CHANGED", &|it| {
                    let Sides { reader, writer } = it.sides;
                    let (field, used) = (it.field_name(field), it.reader.full_name(used));
                    format!("The {field} uses the message {used}, which in the {reader} schema cannot read that of the {writer} schema")
                });
            }
        }
    }

    fn report(&mut self, rule: &'static str, describe: &dyn Fn(&Self) -> String) {
        if let Some(place) = self.current {
            self.pairs[place].is_incompatible = true;
        }
        if !self.is_full() {
            let description = describe(self);
            self.found.push(Incompatibility { rule, description });
        }
    }

    fn is_full(&self) -> bool {
        self.found.len() >= INCOMPATIBILITIES_MAX
    }

    fn message_name(&self) -> String {
        let name = |it: usize| self.reader.full_name(self.pairs[it].reader);
        self.current.map(name).unwrap_or_default()
    }

    fn field_name(&self, field: &Member) -> String {
        let Member { name, number, .. } = field;
        format!(
            "field {name} (number {number}) of message {}",
            self.message_name()
        )
    }

    fn both(&self, new: &str, old: &str) -> String {
        let Sides { reader, writer } = self.sides;
        format!("{new} in the {reader} schema but {old} in the {writer} schema")
    }

    fn removed(&self) -> String {
        let Sides { reader, writer } = self.sides;
        format!("is in the {writer} schema but missing in the {reader} schema")
    }
}

/// Confluent's registry and its Java serializer print a group as a message and a field with that message's full name.
/// Such a field may still be a group.
fn have_same_framing(new: &Member, old: &Member) -> bool {
    let may_stand_for = |field: &Member, group: &Member| {
        group.is_group && field.name == group.name && field.type_name.starts_with('.')
    };
    new.is_delimited == old.is_delimited || may_stand_for(new, old) || may_stand_for(old, new)
}

/// Returns one representative for each set of wire-compatible scalars. `None` for messages.
fn encoding(kind: Kind) -> Option<Scalar> {
    use Scalar::*;
    match kind {
        Kind::Enum(_) | Kind::Scalar(Int32 | Int64 | Uint32 | Uint64 | Bool) => Some(Int64),
        Kind::Scalar(Sint32 | Sint64) => Some(Sint64),
        Kind::Scalar(String | Bytes) => Some(Bytes),
        Kind::Scalar(Fixed32 | Sfixed32) => Some(Fixed32),
        Kind::Scalar(Fixed64 | Sfixed64) => Some(Fixed64),
        Kind::Scalar(scalar @ (Float | Double)) => Some(scalar),
        Kind::Message(_) | Kind::Unknown => None,
    }
}

fn type_name(types: &Types, field: &Member) -> String {
    match types.entry(field.kind) {
        Some((key, value)) => format!("map<{}, {}>", key.type_name, value.type_name),
        None if field.is_delimited => format!("{} (delimited)", field.type_name),
        None => field.type_name.clone(),
    }
}
