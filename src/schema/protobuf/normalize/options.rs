//! A declared option gets its full name, and is set once, in braces, unless it is repeated.
//!
//! ```text
//! (rule).text.min = 2, (rule).text.(plate) = true   ──▶   (a.rule) = { text: { [a.plate]: true, min: 2 } }
//! ```
//!
//! Braces cannot express all that paths can, such as two fields of one oneof. Such an option keeps its paths.

use std::collections::HashSet;

use super::{Done, Normalizer, numbers};
use crate::SchemaError;
use crate::protobuf::ast::{Dialect, Setting, Value, bracketed, grouped};
use crate::protobuf::known;
use crate::protobuf::types::{Id, Kind, Member};

impl<'a> Normalizer<'a> {
    pub(super) fn options(&mut self, options: &mut Vec<Setting>) -> Done {
        let mut named = Vec::new();
        for mut option in options.drain(..) {
            let mut id = None;
            if option.is_custom {
                id = self.extension(self.scope, &option.name)?;
            } else if self.merges_as_feature(&option) {
                option = option.split();
            }
            if let Some(id) = id {
                option.name = self.full_name(id)?;
            }
            named.push(((option.name.clone(), option.is_custom, id), option));
        }
        let mut groups = grouped(named);
        groups.sort_by(|(a, _), (b, _)| (&a.0, a.1).cmp(&(&b.0, b.1)));
        for ((_, _, id), mut settings) in groups {
            self.option(id, &mut settings)?;
            options.extend(settings);
        }
        Ok(())
    }

    /// So that text and descriptors, which have features in braces, get one normal form.
    fn merges_as_feature(&self, option: &Setting) -> bool {
        self.dialect == Dialect::Protoc && self.is_edition && option.is_feature()
    }

    /// `settings` are all those of one option, which the extension `id` declares.
    fn option(&mut self, id: Option<Id>, settings: &mut Vec<Setting>) -> Done {
        let (message, is_single) = match id.map(|it| (it, self.types.extension(it))) {
            Some((id, field)) => (self.message_of(id, field)?, !field.is_repeated()),
            None if self.merges_as_feature(&settings[0]) => {
                (self.types.find_message("google.protobuf.FeatureSet"), true)
            }
            None => (None, false),
        };
        if id.is_some() {
            let is_shadowed = self.is_shadowed(self.scope, &settings[0].name)?;
            for setting in settings.iter_mut() {
                if is_shadowed {
                    setting.name.insert(0, '.');
                }
                if self.dialect == Dialect::Confluent {
                    setting.value = with_untyped_braces(setting.value.clone());
                }
            }
        }
        if is_single && let Some(value) = self.single_value(message, settings)? {
            settings.truncate(1);
            settings[0].value = value;
        }
        (settings.iter_mut()).try_for_each(|it| self.setting(message, it))
    }

    fn single_value(
        &mut self,
        message: Option<Id>,
        settings: &[Setting],
    ) -> Result<Option<Value>, SchemaError> {
        let mut values: Vec<_> = settings.iter().map(|it| it.value.clone()).collect();
        if self.dialect == Dialect::Confluent {
            return self.merged(message, values).map(Some);
        }
        for value in &mut values {
            if !self.put_in_braces(message, value)? {
                return Ok(None);
            }
            // Gives the keys one spelling.
            self.value(message, value)?;
        }
        let value = self.merged(message, values)?;
        Ok(self.is_valid_in_braces(message, &value)?.then_some(value))
    }

    /// Turns `.a.(b) = 1` into `{ a: { [b]: 1 } }`. Returns false if a part of the path has no key with the same meaning.
    fn put_in_braces(
        &mut self,
        message: Option<Id>,
        value: &mut Value,
    ) -> Result<bool, SchemaError> {
        let Value::Path(rest) = value else {
            return Ok(true);
        };
        let (Some(message), Some((holder, field))) = (message, self.path_field(message, rest)?)
        else {
            return Ok(false);
        };
        let mut key = rest.name.clone();
        if rest.is_custom {
            key = self.full_name(holder)?;
            if self.is_shadowed(self.types[message].parent, &key)? {
                return Ok(false);
            }
            key = format!("[{key}]");
        } else if field.is_delimited {
            // Versions of `protoc` disagree on the key of a group.
            return Ok(false);
        }
        let inner = self.message_of(holder, field)?;
        if !self.put_in_braces(inner, &mut rest.value)? {
            return Ok(false);
        }
        let inner = std::mem::replace(&mut rest.value, Value::List(Vec::new()));
        *value = Value::Map(vec![(key, inner)]);
        Ok(true)
    }

    /// Braces can have only one field of each oneof.
    fn is_valid_in_braces(
        &mut self,
        message: Option<Id>,
        value: &Value,
    ) -> Result<bool, SchemaError> {
        let Value::Map(entries) = value else {
            return Ok(true);
        };
        let mut oneofs = HashSet::new();
        for (key, value) in entries {
            let Some((holder, field)) = self.key_field(message, key)? else {
                continue;
            };
            let inner = self.message_of(holder, field)?;
            if field.oneof.is_some_and(|it| !oneofs.insert(it))
                || !self.is_valid_in_braces(inner, value)?
            {
                return Ok(false);
            }
        }
        Ok(true)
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
            let value = match self
                .key_field(message, &key)?
                .filter(|it| !it.1.is_repeated())
            {
                _ if values.len() == 1 => values.remove(0),
                Some((holder, field)) => match self.message_of(holder, field)? {
                    Some(inner) => self.merged(Some(inner), values)?,
                    None => values.pop().expect("a group is not empty"),
                },
                None => {
                    let mut items: Vec<_> =
                        values.into_iter().flat_map(Value::into_items).collect();
                    if self.dialect == Dialect::Confluent {
                        let mut seen = HashSet::new();
                        items.retain(|it| seen.insert(it.clone()));
                    }
                    Value::List(items)
                }
            };
            merged.push((key, value));
        }
        Ok(Value::Map(merged))
    }

    /// `message` is the type of its value.
    fn setting(&mut self, message: Option<Id>, setting: &mut Setting) -> Done {
        match &mut setting.value {
            Value::List(items) => items.iter_mut().try_for_each(|it| self.value(message, it)),
            value => self.value(message, value),
        }
    }

    fn value(&mut self, message: Option<Id>, value: &mut Value) -> Done {
        match value {
            Value::String(_) | Value::Bytes(_) => {}
            Value::Word(word) => {
                if let Some(number) = numbers::normalized(word, self.dialect) {
                    self.bytes.take(number.len())?;
                    *word = number;
                }
            }
            Value::Path(rest) => {
                let field = self.path_field(message, rest)?;
                let inner = field.map(|it| self.message_of(it.0, it.1)).transpose()?;
                self.setting(inner.flatten(), rest)?;
            }
            Value::List(items) => {
                items
                    .iter_mut()
                    .try_for_each(|it| self.value(message, it))?;
                if items.len() == 1 {
                    *value = items.remove(0);
                }
            }
            Value::Map(entries) => self.entries(message, entries)?,
        }
        Ok(())
    }

    fn entries(&mut self, message: Option<Id>, entries: &mut Vec<(String, Value)>) -> Done {
        entries.retain(|it| it.1 != Value::List(Vec::new()));
        for (key, value) in entries.iter_mut() {
            let field = self.key_field(message, key)?;
            let inner = field.map(|it| self.message_of(it.0, it.1)).transpose()?;
            self.value(inner.flatten(), value)?;
            let scope = match self.dialect {
                Dialect::Protoc => message.map(|it| self.types[it].parent),
                Dialect::Confluent => Some(self.scope),
            };
            if let (Some(scope), Some(name)) = (scope, bracketed(key))
                && let Some(id) = self.extension(scope, name)?
                && let name = self.full_name(id)?
                && !self.is_shadowed(scope, &name)?
            {
                *key = format!("[{name}]");
            }
        }
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        // A repeated extension may have been written under two names.
        entries.dedup_by(|(key, value), (first_key, first)| {
            if key == first_key && self.dialect == Dialect::Protoc {
                let mut items = std::mem::replace(first, Value::List(Vec::new())).into_items();
                items.extend(value.clone().into_items());
                *first = Value::List(items);
            }
            key == first_key
        });
        Ok(())
    }

    /// The field that a part of a path names, after its message or, for an extension, its own id.
    fn path_field(
        &mut self,
        message: Option<Id>,
        part: &Setting,
    ) -> Result<Option<(Id, &'a Member)>, SchemaError> {
        if !part.is_custom {
            return self.key_field(message, &part.name);
        }
        let (types, id) = (self.types, self.extension(self.scope, &part.name)?);
        Ok(id.map(|it| (it, types.extension(it))))
    }

    /// The same for a key in braces. `protoc` looks an extension up around the message, and not where the option is used.
    fn key_field(
        &mut self,
        message: Option<Id>,
        key: &str,
    ) -> Result<Option<(Id, &'a Member)>, SchemaError> {
        let (types, Some(message)) = (self.types, message) else {
            return Ok(None);
        };
        Ok(match bracketed(key) {
            Some(_) if self.dialect == Dialect::Confluent => None,
            Some(name) => {
                let id = self.extension(types[message].parent, name)?;
                id.map(|it| (it, types.extension(it)))
            }
            None => {
                let is_it = |it: &&Member| it.name == key || it.is_delimited;
                let field = types.message(message).field_named(key).filter(is_it);
                field.map(|it| (message, it))
            }
        })
    }

    /// Confluent resolves a referenced field's type where the option is used, and not where the field is declared.
    fn message_of(&mut self, holder: Id, field: &Member) -> Result<Option<Id>, SchemaError> {
        let kind = match self.dialect == Dialect::Protoc || holder.0 < known::TYPES.nodes.len() {
            true => field.kind,
            false => (self.types).resolve(self.scope, &field.type_name, &mut self.lookups)?,
        };
        Ok(match kind {
            Kind::Message(id) => Some(id),
            _ => None,
        })
    }

    fn extension(&mut self, scope: Id, name: &str) -> Result<Option<Id>, SchemaError> {
        self.types.resolve_extension(scope, name, &mut self.lookups)
    }

    fn is_shadowed(&mut self, scope: Id, full_name: &str) -> Result<bool, SchemaError> {
        Ok(self.dialect == Dialect::Protoc
            && self
                .types
                .is_shadowed(scope, full_name, &mut self.lookups)?)
    }
}

/// `.a.b = 1` as `{ a: { b: 1 } }`. An extension in the path loses its parentheses, as in Confluent.
fn with_untyped_braces(value: Value) -> Value {
    match value {
        Value::Path(rest) => Value::Map(vec![(rest.name, with_untyped_braces(rest.value))]),
        other => other,
    }
}
