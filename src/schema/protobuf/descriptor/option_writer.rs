//! Writes options into a descriptor. A stored text may have options that `protoc` would refuse, so what has no
//! declaration or the wrong type is left out.

use super::sites::OptionSite;
use crate::SchemaError;
use crate::protobuf::ast::{Scalar, Setting, Value, bracketed};
use crate::protobuf::budget::Budget;
use crate::protobuf::normalize::decimal_integer;
use crate::protobuf::record::scalars;
use crate::protobuf::types::{Id, Kind, Member, Special, Types};
use crate::protobuf::wire::{WireType, Writer};

type Done = Result<(), SchemaError>;

pub(super) struct OptionWriter<'a> {
    pub types: &'a Types,
    /// Where `protoc` looks the options' names up.
    pub scope: Id,
    pub is_edition: bool,
    pub lookups: &'a mut Budget,
}

impl<'a> OptionWriter<'a> {
    /// Leaves out `features` outside of editions, where libraries refuse them.
    pub fn write(&mut self, site: &OptionSite, options: &[Setting], out: &mut Writer) -> Done {
        let mut body = Writer::default();
        for option in options {
            if self.is_edition || !option.is_feature() {
                self.setting(site.message(), &option.clone().split(), &mut body)?;
            }
        }
        if !body.0.is_empty() {
            out.bytes(site.number, &body.0);
        }
        Ok(())
    }

    /// An option, or the rest of its path.
    fn setting(&mut self, message: Id, setting: &Setting, out: &mut Writer) -> Done {
        let field = match setting.is_custom {
            true => self.extension(message, self.scope, &setting.name)?,
            false => self.field(message, &setting.name),
        };
        field.map_or(Ok(()), |it| self.value(it, &setting.value, out))
    }

    fn value(&mut self, field: &Member, value: &Value, out: &mut Writer) -> Done {
        match (field.kind, value) {
            (_, Value::List(items)) => {
                (items.iter()).try_for_each(|it| self.value(field, it, out))?;
            }
            (Kind::Message(id), Value::Map(_) | Value::Path(_)) => {
                if field.is_delimited && self.types.entry(field.kind).is_none() {
                    out.tag(field.number, WireType::Group);
                    self.body(id, value, out)?;
                    out.end_group(field.number);
                } else {
                    let start = out.open(field.number);
                    self.body(id, value, out)?;
                    out.close(start);
                }
            }
            (Kind::Scalar(Scalar::String | Scalar::Bytes), _) => {
                if let Some(bytes) = value.bytes() {
                    out.bytes(field.number, bytes);
                }
            }
            (kind, _) => {
                if let Some(bits) = value.text().and_then(|it| self.bits(kind, it)) {
                    out.tag(field.number, WireType::of(kind));
                    out.bits(WireType::of(kind), bits);
                }
            }
        }
        Ok(())
    }

    fn body(&mut self, message: Id, value: &Value, out: &mut Writer) -> Done {
        match value {
            Value::Path(rest) => self.setting(message, rest, out),
            Value::Map(entries) => self.braces(message, entries, out),
            _ => Ok(()),
        }
    }

    /// Like `protoc`, it looks an extension up around the message, and writes the fields in the order of their numbers.
    fn braces(&mut self, message: Id, entries: &[(String, Value)], out: &mut Writer) -> Done {
        let mut fields = Vec::new();
        for (key, value) in entries {
            let field = match bracketed(key) {
                Some(url) if url.contains('/') => return self.any(message, url, value, out),
                Some(name) => self.extension(message, self.types[message].parent, name)?,
                None => self.field(message, key),
            };
            fields.extend(field.map(|it| (it, value)));
        }
        fields.sort_by_key(|it| it.0.number);
        (fields.into_iter()).try_for_each(|(field, value)| self.value(field, value, out))
    }

    /// `[type.googleapis.com/a.B] { … }` stands for both fields of an `Any`.
    fn any(&mut self, message: Id, url: &str, value: &Value, out: &mut Writer) -> Done {
        let is_any = matches!(self.types[message].special, Some((Special::Any, _)));
        let name = url.rsplit('/').next().filter(|_| is_any);
        let Some(id) = name.and_then(|it| self.types.find_message(it)) else {
            return Ok(());
        };
        out.string(1, url);
        let start = out.open(2);
        self.body(id, value, out)?;
        out.close(start);
        Ok(())
    }

    /// A group may be named by its message.
    fn field(&self, message: Id, name: &str) -> Option<&'a Member> {
        let message = self.types.message(message);
        let field = message.field_named(name).filter(|it| it.name == name);
        let group = || message.field_named(&name.to_ascii_lowercase());
        field.or_else(|| group().filter(|it| it.is_delimited))
    }

    fn extension(
        &mut self,
        message: Id,
        scope: Id,
        name: &str,
    ) -> Result<Option<&'a Member>, SchemaError> {
        let types = self.types;
        let id = types.resolve_extension(scope, name, self.lookups)?;
        let extends =
            |id: &Id| types.extension_of(message, types.extension(*id).number) == Some(*id);
        Ok(id.filter(extends).map(|it| types.extension(it)))
    }

    fn bits(&self, kind: Kind, word: &str) -> Option<u64> {
        let integer = decimal_integer(word);
        let real = || {
            let word = integer.as_deref().unwrap_or(word);
            let without_suffix = || word.strip_suffix(['f', 'F'])?.parse().ok();
            word.parse::<f64>().ok().or_else(without_suffix)
        };
        match kind {
            Kind::Enum(id) => {
                let named = self.types.enumeration(id).numbers.get(word).copied();
                named.or_else(|| integer?.parse().ok()).map(|it| it as u64)
            }
            Kind::Scalar(Scalar::Bool) => {
                Some(matches!(&*word.to_ascii_lowercase(), "true" | "t" | "1").into())
            }
            Kind::Scalar(Scalar::Double) => real().map(f64::to_bits),
            Kind::Scalar(Scalar::Float) => real().map(|it| (it as f32).to_bits().into()),
            Kind::Scalar(scalar) => scalars::number(scalar, &integer?),
            Kind::Message(_) | Kind::Unknown => None,
        }
    }
}
