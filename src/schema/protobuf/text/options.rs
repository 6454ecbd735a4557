//! Parses options. They need no declaration, so their values have no types.

use super::scanner::{Scanner, is_literal};
use crate::SchemaError;
use crate::protobuf::ast::{Dialect, Setting, Value, grouped};
use crate::protobuf::budget::deeper_option;

impl Scanner<'_> {
    /// What follows the word `option`.
    pub fn option_statement(&mut self) -> Result<Setting, SchemaError> {
        let setting = self.setting(0)?;
        self.expect(b';')?;
        Ok(setting)
    }

    /// `[a = 1, b = 2]`, if it is there.
    pub fn option_list(&mut self) -> Result<Vec<Setting>, SchemaError> {
        let mut options = Vec::new();
        if self.skip(b'[') {
            options.push(self.setting(0)?);
            while self.skip(b',') {
                options.push(self.setting(0)?);
            }
            self.expect(b']')?;
        }
        Ok(options)
    }

    /// Confluent moves `default` and `json_name` to the end, and drops the quotes of a default unless the field is a
    /// string. `protoc` needs them for bytes too.
    pub fn field_options(&mut self, type_name: &str) -> Result<Vec<Setting>, SchemaError> {
        let mut options = self.option_list()?;
        for (name, is_string) in [("default", type_name == "string"), ("json_name", true)] {
            let is_it = |it: &mut Setting| !it.is_custom && it.name == name;
            let Some(last) = options.extract_if(.., is_it).last() else {
                continue;
            };
            let keeps_quotes = type_name == "bytes" && self.dialect == Dialect::Protoc;
            let value = match last.value {
                Value::Word(text) if is_string => Value::String(text),
                Value::String(text) if !is_string && !keeps_quotes && is_literal(&text) => {
                    Value::Word(text)
                }
                value if value.bytes().is_some() => value,
                _ => return Err(self.error(&format!("`{name}` must have a single value"))),
            };
            options.push(Setting::standard(name, value));
        }
        Ok(options)
    }

    fn setting(&mut self, depth: usize) -> Result<Setting, SchemaError> {
        let is_custom = self.skip(b'(');
        let mut name = self.dotted("an option's name")?;
        if is_custom {
            self.expect(b')')?;
        }
        let value = if !is_custom && name.ends_with('.') && self.peek() == Some(b'(') {
            name.pop();
            self.extension_path(depth)?
        } else {
            self.assignment(depth)?
        };
        Ok(Setting {
            name,
            is_custom,
            value,
        })
    }

    /// The `(b).c = 1` of `(a).(b).c = 1`.
    fn extension_path(&mut self, depth: usize) -> Result<Value, SchemaError> {
        Ok(Value::Path(Box::new(self.setting(deeper_option(depth)?)?)))
    }

    /// The rest of an option's name, and its value.
    fn assignment(&mut self, mut depth: usize) -> Result<Value, SchemaError> {
        if !self.skip(b'.') {
            self.expect(b'=')?;
            return self.value(depth);
        }
        if self.peek() == Some(b'(') {
            return self.extension_path(depth);
        }
        let word = self.dotted("a field's name")?;
        let names = word.strip_suffix('.').unwrap_or(&word);
        for name in names.split('.') {
            depth = deeper_option(depth)?;
            self.declarations.take(1)?;
            if name.is_empty() {
                return Err(self.error("expected a field's name"));
            }
        }
        let value = if names == word {
            self.assignment(depth)?
        } else if self.peek() == Some(b'(') {
            self.extension_path(depth)?
        } else {
            return Err(self.error("expected a field's name"));
        };
        let wrap = |value, name| Value::Path(Box::new(Setting::standard(name, value)));
        Ok(names.rsplit('.').fold(value, wrap))
    }

    fn value(&mut self, depth: usize) -> Result<Value, SchemaError> {
        self.declarations.take(1)?;
        if self.skip(b'{') {
            self.map(b'}', deeper_option(depth)?)
        } else if self.skip(b'<') {
            self.map(b'>', deeper_option(depth)?)
        } else if self.skip(b'[') {
            self.list(deeper_option(depth)?)
        } else if self.is_at_string() {
            self.bytes().map(Value::of_bytes)
        } else {
            self.literal("a value").map(Value::Word)
        }
    }

    fn list(&mut self, depth: usize) -> Result<Value, SchemaError> {
        let mut items = Vec::new();
        while !self.skip(b']') {
            items.push(self.value(depth)?);
            if !self.skip(b',') && self.peek() != Some(b']') {
                return Err(self.error("expected `,` or `]`"));
            }
        }
        Ok(Value::List(items))
    }

    /// A repeated key becomes a list. So a key's list adds no nesting depth, or the printed text could exceed a limit.
    fn map(&mut self, end: u8, depth: usize) -> Result<Value, SchemaError> {
        let mut entries = Vec::new();
        while !self.skip(end) {
            let key = self.key()?;
            if !matches!(self.peek(), Some(b'{' | b'<' | b'[')) {
                self.expect(b':')?;
            }
            let value = match self.skip(b'[') {
                true => self.declarations.take(1).and_then(|()| self.list(depth))?,
                false => self.value(depth)?,
            };
            entries.push((key, value));
            let _ = self.skip(b',') || self.skip(b';');
        }
        let joined = |(key, mut values): (String, Vec<Value>)| match values.len() {
            1 => (key, values.remove(0)),
            _ => {
                let items = values.into_iter().flat_map(Value::into_items);
                (key, Value::List(items.collect()))
            }
        };
        let entries = grouped(entries).into_iter().map(joined);
        Ok(Value::Map(entries.collect()))
    }

    /// Brackets hold an extension's name, or the type URL of an `Any`.
    fn key(&mut self) -> Result<String, SchemaError> {
        if !self.skip(b'[') {
            return Ok(self.word("a field's name or `}`")?.to_owned());
        }
        let mut name = self.dotted("an extension's name")?;
        while self.skip(b'/') {
            name = name + "/" + &self.dotted("a type")?;
            self.check_length(&name)?;
        }
        self.expect(b']')?;
        Ok(format!("[{name}]"))
    }
}
