//! Confluent's `normalize=true`: sorts what has no order, qualifies names, and turns entry messages back into maps.
//!
//! Messages keep their order, since records name them by index.

use std::collections::HashSet;

use super::ast::{
    Enum, Extend, Field, File, Members, Message, Range, Ranges, Setting, Syntax, Value, grouped,
};
use super::budget::Budget;
use super::known;
use super::types::{Id, Kind, Member, Types};
use crate::{SchemaError, limits};

type Done = Result<(), SchemaError>;

pub(super) fn normalized(file: &File, types: &Types) -> Result<File, SchemaError> {
    let mut it = Normalizer {
        types,
        scope: types.own_file().package,
        lookups: Budget::lookups(),
        bytes: Budget::bytes(limits::TOTAL_BYTES_MAX),
    };
    let mut file = file.clone();
    file.syntax.take_if(|it| *it == Syntax::Proto2);
    for imports in [&mut file.imports, &mut file.public_imports] {
        imports.sort();
        imports.dedup();
    }
    it.options(&mut file.options)?;
    it.types(&mut file.messages, &mut file.enums)?;
    it.extends(&mut file.extends)?;
    for service in &mut file.services {
        it.options(&mut service.options)?;
        for method in &mut service.methods {
            it.qualify(&mut method.request.type_name)?;
            it.qualify(&mut method.response.type_name)?;
            it.options(&mut method.options)?;
        }
    }
    Ok(file)
}

struct Normalizer<'a> {
    types: &'a Types,
    scope: Id,
    lookups: Budget,
    /// Limits the output that can be much longer than what was written.
    bytes: Budget,
}

impl Normalizer<'_> {
    fn types(&mut self, messages: &mut Vec<Message>, enums: &mut [Enum]) -> Done {
        let (types, outer) = (self.types, self.scope);
        let kind = |it: &Message| types.kind_of(types.inside(outer, &it.name));
        messages.retain(|it| types.entry(kind(it)).is_none());
        for message in messages {
            self.scope = types.inside(outer, &message.name);
            self.message(message)?;
            self.types(&mut message.messages, &mut message.enums)?;
        }
        self.scope = outer;
        enums.iter_mut().try_for_each(|it| self.enumeration(it))
    }

    fn message(&mut self, message: &mut Message) -> Done {
        self.ranges(&mut message.reserved)?;
        self.options(&mut message.options)?;
        self.members(&mut message.members)?;
        message.oneofs.retain(|it| !it.members.fields.is_empty());
        for oneof in &mut message.oneofs {
            self.options(&mut oneof.options)?;
            self.members(&mut oneof.members)?;
        }
        (message.oneofs).sort_by_key(|it| it.members.fields[0].number);
        self.ranges(&mut message.extensions)?;
        self.extends(&mut message.extends)
    }

    fn enumeration(&mut self, it: &mut Enum) -> Done {
        self.ranges(&mut it.reserved)?;
        self.options(&mut it.options)?;
        (it.constants).sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
        (it.constants.iter_mut()).try_for_each(|it| self.options(&mut it.options))
    }

    fn members(&mut self, members: &mut Members) -> Done {
        self.fields(&mut members.fields)?;
        members.groups.sort_by_key(|it| it.number);
        (members.groups.iter_mut()).try_for_each(|it| self.fields(&mut it.fields))
    }

    fn fields(&mut self, fields: &mut [Field]) -> Done {
        fields.sort_by_key(|it| it.number);
        for field in fields {
            let kind = self.qualify(&mut field.type_name)?;
            if let (None, Some((key, value))) = (field.key, self.types.entry(kind))
                && let Kind::Scalar(key) = key.kind
            {
                (field.label, field.key) = (None, Some(key));
                field.type_name.clone_from(&value.type_name);
                self.bytes.take(field.type_name.len())?;
                self.name(value.kind, &mut field.type_name)?;
            }
            self.options(&mut field.options)?;
        }
        Ok(())
    }

    fn extends(&mut self, extends: &mut Vec<Extend>) -> Done {
        let mut blocks = Vec::new();
        for mut extend in extends.drain(..).filter(|it| !it.fields.is_empty()) {
            self.qualify(&mut extend.extendee)?;
            blocks.push((extend.extendee, extend.fields));
        }
        for (extendee, blocks) in grouped(blocks) {
            let mut fields: Vec<_> = blocks.into_iter().flatten().collect();
            self.fields(&mut fields)?;
            extends.push(Extend { extendee, fields });
        }
        Ok(())
    }

    /// Gives each range a statement of its own.
    fn ranges(&mut self, statements: &mut Vec<Ranges>) -> Done {
        for mut statement in std::mem::take(statements) {
            self.options(&mut statement.options)?;
            let size = statement.options.iter().map(setting_bytes).sum();
            for range in statement.ranges {
                self.bytes.take(size)?;
                let ranges = vec![match range {
                    Range::Span(start, end) if start == end => Range::One(start),
                    other => other,
                }];
                let options = statement.options.clone();
                statements.push(Ranges { ranges, options });
            }
        }
        statements.sort_by_cached_key(|it| match &it.ranges[0] {
            Range::One(number) => (*number, String::new()),
            Range::Span(start, end) => (*start, end.to_string()),
            Range::Name(name) => (i32::MAX, name.clone()),
        });
        Ok(())
    }

    fn qualify(&mut self, name: &mut String) -> Result<Kind, SchemaError> {
        let kind = self.types.resolve(self.scope, name, &mut self.lookups)?;
        self.name(kind, name)?;
        Ok(kind)
    }

    fn name(&mut self, kind: Kind, name: &mut String) -> Done {
        if let Kind::Message(id) | Kind::Enum(id) = kind {
            *name = format!(".{}", self.full_name(id)?);
        }
        Ok(())
    }

    fn full_name(&mut self, id: Id) -> Result<String, SchemaError> {
        let name = self.types.full_name(id);
        self.bytes.take(name.len())?;
        Ok(name)
    }

    fn extension(&mut self, name: &str) -> Result<Option<Id>, SchemaError> {
        (self.types).resolve_extension(self.scope, name, &mut self.lookups)
    }

    /// A declared option gets its full name and braces, and is set once unless it is repeated.
    fn options(&mut self, options: &mut Vec<Setting>) -> Done {
        let mut named = Vec::new();
        for mut option in options.drain(..) {
            let mut id = None;
            if option.is_custom {
                id = self.extension(&option.name)?;
            }
            if let Some(id) = id {
                option.name = self.full_name(id)?;
                option.value = with_braces(option.value);
            }
            named.push((option.name.clone(), (option, id)));
        }
        let mut groups = grouped(named);
        groups.sort_by(|a, b| a.0.cmp(&b.0));
        for (name, group) in groups {
            let id = group.iter().map(|it| it.1).reduce(Option::and).flatten();
            let settings = group.into_iter().map(|it| it.0);
            match id.filter(|it| !self.types.extension(*it).is_repeated()) {
                Some(id) => {
                    let values = settings.map(|it| it.value).collect();
                    let message = self.message_of(id, self.types.extension(id))?;
                    options.push(Setting {
                        name,
                        is_custom: true,
                        value: self.merged(message, values)?,
                    });
                }
                None => options.extend(settings),
            }
        }
        options.iter_mut().try_for_each(|it| self.setting(it))
    }

    /// Confluent resolves a referenced field's type where the option is used, and not where the field is declared.
    fn message_of(&mut self, holder: Id, field: &Member) -> Result<Option<Id>, SchemaError> {
        let kind = match holder.0 < known::TYPES.nodes.len() {
            true => field.kind,
            false => (self.types).resolve(self.scope, &field.type_name, &mut self.lookups)?,
        };
        Ok(match kind {
            Kind::Message(id) => Some(id),
            _ => None,
        })
    }

    /// Values in braces are merged, and any other value replaces earlier ones.
    fn merged(
        &mut self,
        message: Option<Id>,
        mut values: Vec<Value>,
    ) -> Result<Value, SchemaError> {
        let is_map = |it: &&Value| matches!(it, Value::Map(_));
        let count = values.iter().rev().take_while(is_map).count();
        if count <= 1 {
            return Ok(values.pop().expect("a group is not empty"));
        }
        let mut entries = Vec::new();
        for value in values.split_off(values.len() - count) {
            if let Value::Map(more) = value {
                entries.extend(more);
            }
        }
        let mut merged = Vec::new();
        for (key, mut values) in grouped(entries) {
            let field =
                message.and_then(|id| Some((id, self.types.message(id).field_named(&key)?)));
            let value = match field.filter(|(_, it)| it.name == key && !it.is_repeated()) {
                _ if values.len() == 1 => values.remove(0),
                Some((holder, field)) => match self.message_of(holder, field)? {
                    Some(inner) => self.merged(Some(inner), values)?,
                    None => values.pop().expect("a group is not empty"),
                },
                None => {
                    let mut seen = HashSet::new();
                    let items = values.into_iter().flat_map(Value::into_items);
                    Value::List(items.filter(|it| seen.insert(it.clone())).collect())
                }
            };
            merged.push((key, value));
        }
        Ok(Value::Map(merged))
    }

    fn setting(&mut self, setting: &mut Setting) -> Done {
        match &mut setting.value {
            Value::List(items) => items.iter_mut().try_for_each(|it| self.value(it)),
            value => self.value(value),
        }
    }

    fn value(&mut self, value: &mut Value) -> Done {
        match value {
            Value::String(_) => {}
            Value::Word(word) => {
                if let Some(number) = decimal(word) {
                    self.bytes.take(number.len())?;
                    *word = number;
                }
            }
            Value::Path(rest) => self.setting(rest)?,
            Value::List(items) => {
                items.iter_mut().try_for_each(|it| self.value(it))?;
                if items.len() == 1 {
                    *value = items.remove(0);
                }
            }
            Value::Map(entries) => {
                entries.retain(|it| it.1 != Value::List(Vec::new()));
                for (key, value) in entries.iter_mut() {
                    if let Some(name) = key.strip_prefix('[').and_then(|it| it.strip_suffix(']'))
                        && let Some(id) = self.extension(name)?
                    {
                        *key = format!("[{}]", self.full_name(id)?);
                    }
                    self.value(value)?;
                }
                entries.sort_by(|a, b| a.0.cmp(&b.0));
                entries.dedup_by(|a, b| a.0 == b.0);
            }
        }
        Ok(())
    }
}

/// `.a.b = 1` as `{ a: { b: 1 } }`.
fn with_braces(value: Value) -> Value {
    match value {
        Value::Path(rest) => Value::Map(vec![(rest.name, with_braces(rest.value))]),
        other => other,
    }
}

/// About what a copy takes in memory.
fn setting_bytes(setting: &Setting) -> usize {
    setting.name.len() + value_bytes(&setting.value)
}

fn value_bytes(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::String(text) | Value::Word(text) => text.len(),
            Value::List(items) => items.iter().map(value_bytes).sum(),
            Value::Map(entries) => (entries.iter().map(|it| it.0.len() + value_bytes(&it.1))).sum(),
            Value::Path(rest) => setting_bytes(rest),
        }
}

/// A number as Java's `DecimalFormat` prints it: without an exponent, and rounded to three places.
fn decimal(word: &str) -> Option<String> {
    let (sign, digits) = word.strip_prefix('-').map_or((1, word), |it| (-1, it));
    if !word.starts_with(|it: char| it == '-' || it.is_ascii_digit()) {
        return None;
    }
    let integer = |digits, radix| {
        Some((sign * i128::from(u64::from_str_radix(digits, radix).ok()?)).to_string())
    };
    if let Some(hex) = digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        return integer(hex, 16);
    }
    if digits.bytes().all(|it| it.is_ascii_digit()) {
        return integer(digits, if digits.starts_with('0') { 8 } else { 10 });
    }
    let word = word.strip_suffix(['f', 'F']).unwrap_or(word);
    let mut number = word.parse::<f64>().ok().filter(|it| it.is_finite())?;
    // Java uses a float if that has the same digits.
    if format!("{:e}", number as f32) == format!("{number:e}") {
        number = f64::from(number as f32);
    }
    let shortest = number.to_string();
    if shortest.split_once('.').is_none_or(|it| it.1.len() <= 3) {
        return Some(shortest);
    }
    let rounded = format!("{number:.3}");
    Some(
        rounded
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned(),
    )
}
