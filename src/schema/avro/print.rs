//! Prints a schema as Java's `Schema.toString()`: each named type in full at its first use, and by name afterwards.

use std::collections::HashSet;
use std::fmt::{Display, Write};

use super::name::Name;
use super::types::{Field, Kind, Named, Record, Shape, Type, TypeId, Types, without_repeats};
use super::{normalize, values};
use crate::SchemaError;
use crate::json::{Json, Quoted};
use crate::limits::deeper;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// The outermost type of an import appears only by name. The types inside it appear in full where the schema names them.
    Canonical,
    /// As [`Self::Canonical`], with the changes in [`normalize`].
    Normalized,
    /// Needs no imports.
    Resolved,
}

pub(super) fn print(types: &Types, form: Form) -> Result<String, SchemaError> {
    // A schema that is just an imported type stands for the import's definition, however it is spelled.
    let root = types[types.root].named.as_ref();
    let is_own = root.is_none_or(|it| !types.imported_names.contains(it.name.full()));
    let mut printer = Printer {
        types,
        is_normalized: form == Form::Normalized && is_own,
        known: HashSet::new(),
        text: String::new(),
    };
    if form != Form::Resolved {
        let imported = types.imported.iter().map(|it| &types[*it]);
        printer.known.extend(
            imported
                .filter(|it| it.kind != Kind::Union)
                .map(Type::full_name),
        );
    }
    printer.any(types.root, "", 0)?;
    Ok(printer.text)
}

struct Printer<'a> {
    types: &'a Types,
    is_normalized: bool,
    known: HashSet<&'a str>,
    text: String,
}

impl<'a> Printer<'a> {
    fn any(&mut self, id: TypeId, namespace: &str, depth: usize) -> Result<(), SchemaError> {
        let it = &self.types[id];
        match (&it.named, &it.shape) {
            (Some(named), _) if !self.known.insert(named.name.full()) => {
                self.put(&Quoted(named.name.within(namespace)));
            }
            (_, Shape::Primitive) if it.properties.is_empty() => self.put(&Quoted(it.kind.name())),
            (_, Shape::Union(union)) => {
                self.text.push('[');
                for branch in &union.branches {
                    self.separate();
                    self.any(*branch, namespace, deeper(depth)?)?;
                }
                self.text.push(']');
            }
            _ => self.object(it, namespace, deeper(depth)?)?,
        }
        Ok(())
    }

    fn object(&mut self, it: &'a Type, namespace: &str, depth: usize) -> Result<(), SchemaError> {
        let is_error =
            matches!(&it.shape, Shape::Record(record) if record.is_error) && !self.is_normalized;
        self.text.push('{');
        self.string(
            "type",
            Some(if is_error { "error" } else { it.kind.name() }),
        );
        if let Some(named) = &it.named {
            self.heading(named, namespace);
        }
        let namespace = it
            .named
            .as_ref()
            .map_or(namespace, |it| it.name.namespace());
        match &it.shape {
            Shape::Primitive | Shape::Union(_) => {}
            Shape::Items(items) => {
                self.key(if it.kind == Kind::Map {
                    "values"
                } else {
                    "items"
                });
                self.any(*items, namespace, depth)?;
            }
            Shape::Record(record) => {
                let is_imported = self.types.imported_names.contains(it.full_name());
                self.fields(record, is_imported, namespace, depth)?;
            }
            Shape::Enum(symbols) => {
                self.strings("symbols", &symbols.symbols);
                self.string("default", symbols.default.as_deref());
            }
            Shape::Fixed(size) => self.member("size", size),
        }
        match self.is_normalized {
            true => self.members(&normalize::properties(it)),
            false => self.members(&it.properties),
        }
        if let Some(named) = it.named.as_ref().filter(|it| !it.aliases.is_empty()) {
            self.type_aliases(named);
        }
        self.text.push('}');
        Ok(())
    }

    fn heading(&mut self, named: &Named, outer_namespace: &str) {
        self.string("name", Some(named.name.simple()));
        self.string(
            "namespace",
            Some(named.name.namespace()).filter(|it| *it != outer_namespace),
        );
        self.string(
            "doc",
            named
                .doc
                .as_deref()
                .filter(|it| !(it.is_empty() && self.is_normalized)),
        );
    }

    fn type_aliases(&mut self, named: &Named) {
        let namespace = named.name.namespace();
        let mut aliases = self.ordered(&named.aliases);
        for alias in &mut aliases {
            // Java prints an alias without a namespace as if it had the type's.
            let simple = alias.strip_prefix('.').filter(|it| !it.contains('.'));
            *alias = Name::new(simple.unwrap_or(alias), namespace)
                .within(namespace)
                .to_owned();
        }
        self.strings("aliases", &without_repeats(aliases));
    }

    fn fields(
        &mut self,
        record: &Record,
        is_imported: bool,
        namespace: &str,
        depth: usize,
    ) -> Result<(), SchemaError> {
        self.key("fields");
        self.text.push('[');
        for field in &record.fields {
            self.separate();
            self.text.push('{');
            self.string("name", Some(&field.name));
            self.key("type");
            self.any(field.type_id, namespace, deeper(deeper(depth)?)?)?;
            self.field_attributes(field, is_imported);
            self.text.push('}');
        }
        self.text.push(']');
        Ok(())
    }

    fn field_attributes(&mut self, field: &Field, is_imported: bool) {
        self.string("doc", field.doc.as_deref());
        if !self.is_normalized {
            field
                .default
                .iter()
                .for_each(|it| self.member("default", it));
        } else if is_imported {
            // With a converted default, the definition would contradict the import's.
            field
                .default
                .iter()
                .for_each(|it| self.member("default", &values::sorted(it)));
        } else if let Some(default) = normalize::default(self.types, field) {
            self.member("default", &default);
        }
        self.string("order", field.order);
        if !field.aliases.is_empty() {
            self.strings("aliases", &self.ordered(&field.aliases));
        }
        match self.is_normalized {
            true => self.members(&values::sorted_members(&field.properties)),
            false => self.members(&field.properties),
        }
    }

    fn ordered(&self, aliases: &[String]) -> Vec<String> {
        let mut aliases = aliases.to_vec();
        if self.is_normalized {
            aliases.sort_by(|a, b| values::java_order(a, b));
        }
        aliases
    }

    fn members(&mut self, members: &[(String, Json)]) {
        for (name, value) in members {
            self.member(name, value);
        }
    }

    fn strings(&mut self, key: &str, texts: &[String]) {
        self.key(key);
        self.text.push('[');
        for text in texts {
            self.separate();
            self.put(&Quoted(text));
        }
        self.text.push(']');
    }

    fn string(&mut self, key: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.member(key, &Quoted(text));
        }
    }

    fn member(&mut self, key: &str, value: &dyn Display) {
        self.key(key);
        self.put(value);
    }

    fn key(&mut self, key: &str) {
        self.separate();
        self.put(&Quoted(key));
        self.text.push(':');
    }

    fn separate(&mut self) {
        if !self.text.ends_with(['[', '{']) {
            self.text.push(',');
        }
    }

    fn put(&mut self, value: &dyn Display) {
        write!(self.text, "{value}").expect("a string takes any text");
    }
}
