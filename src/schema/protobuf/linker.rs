//! Builds [`Types`]. It fails only if a limit is exceeded: a name that cannot be resolved stays unknown.
//!
//! As in Confluent, a file sees every reference and every known file, whether it imports them or not. Of two
//! declarations with one name or number, the later counts.

use std::collections::HashSet;
use std::sync::Arc;

use super::ast::{self, Extend, File, Group, Label, Message, Syntax};
use super::budget::Budget;
use super::known;
use super::types::{
    Definition, EnumType, Id, Kind, Member, MessageType, Node, ROOT, Source, Special, Types,
};
use super::wire::WireType;
use crate::SchemaError;

/// `files` have their paths, and end with the schema itself.
pub(super) fn link(files: &[(String, File)]) -> Result<Types, SchemaError> {
    extended(known::TYPES.clone(), files)
}

pub(super) fn link_known(files: &[(String, File)]) -> Result<Types, SchemaError> {
    let mut types = Types::default();
    types.nodes.push(Arc::default());
    let mut types = extended(types, files)?;
    for (id, node) in types.nodes.iter_mut().enumerate() {
        let path = types.files[node.file].path.strip_prefix("google/protobuf/");
        let special = match (path, node.name.as_str()) {
            _ if matches!(node.definition, Definition::Package) => continue,
            (Some("any.proto"), _) => Special::Any,
            (Some("timestamp.proto"), _) => Special::Timestamp,
            (Some("duration.proto"), _) => Special::Duration,
            (Some("field_mask.proto"), _) => Special::FieldMask,
            (Some("wrappers.proto"), _) | (Some(_), "Struct" | "ListValue") => Special::Wrapper,
            (Some(_), "Value") => Special::Value,
            (Some(_), "NullValue") => Special::Null,
            _ => continue,
        };
        Arc::make_mut(node).special = Some((special, Id(id)));
    }
    Ok(types)
}

fn extended(types: Types, files: &[(String, File)]) -> Result<Types, SchemaError> {
    let mut linker = Linker {
        types,
        lookups: Budget::lookups(),
        messages: Vec::new(),
        extends: Vec::new(),
    };
    for (path, file) in files {
        linker.declare_file(path, file)?;
    }
    for (id, file, message) in std::mem::take(&mut linker.messages) {
        linker.define_message(id, file, message)?;
    }
    for (scope, file, extend) in std::mem::take(&mut linker.extends) {
        linker.define_extensions(scope, file, extend)?;
    }
    Ok(linker.types)
}

struct Linker<'a> {
    types: Types,
    lookups: Budget,
    /// The declarations whose definition is deferred until all names are declared.
    messages: Vec<(Id, Features, &'a Message)>,
    extends: Vec<(Id, Features, &'a Extend)>,
}

/// How fields and enums behave: by the file's syntax, unless an edition's features say otherwise. These count under any
/// syntax, because Confluent's text of a descriptor has them without its edition.
#[derive(Clone, Copy)]
struct Features {
    is_proto3: bool,
    is_edition: bool,
    is_packed: bool,
    is_delimited: bool,
    has_presence: bool,
    is_required: bool,
    has_closed_enums: bool,
}

impl Features {
    fn of_file(file: &File) -> Self {
        let by_syntax = Self {
            is_proto3: file.is_proto3(),
            is_edition: file.is_edition(),
            is_packed: !matches!(file.syntax, None | Some(Syntax::Proto2)),
            is_delimited: false,
            has_presence: !file.is_proto3(),
            is_required: false,
            // A file without a syntax may have been an edition.
            has_closed_enums: file.syntax == Some(Syntax::Proto2),
        };
        by_syntax.with(&file.options)
    }

    fn with(self, options: &[ast::Setting]) -> Self {
        let is = |name, value| ast::feature(options, name).map(|it| it == value);
        let is_packed = ast::option(options, "packed").map(|it| it == "true");
        Self {
            is_packed: is_packed
                .or(is("repeated_field_encoding", "PACKED"))
                .unwrap_or(self.is_packed),
            is_delimited: is("message_encoding", "DELIMITED").unwrap_or(self.is_delimited),
            has_presence: is("field_presence", "IMPLICIT").map_or(self.has_presence, |it| !it),
            is_required: is("field_presence", "LEGACY_REQUIRED").unwrap_or(self.is_required),
            has_closed_enums: is("enum_type", "CLOSED").unwrap_or(self.has_closed_enums),
            ..self
        }
    }
}

impl<'a> Linker<'a> {
    fn declare_file(&mut self, path: &str, file: &'a File) -> Result<(), SchemaError> {
        let mut package = ROOT;
        for part in file.package.split_terminator('.') {
            // A node costs far more than a lookup.
            self.lookups.take(32)?;
            package = match self.types[package].children.get(part) {
                Some(id) => *id,
                None => self.declare(package, part, Definition::Package),
            };
        }
        let features = Features::of_file(file);
        let messages = self.declare_types(package, features, &file.messages, &file.enums);
        let groups = self.declare_extends(package, features, &file.extends);
        for service in &file.services {
            let node = self.node_mut(package);
            node.services.insert(service.name.clone());
            (node.other_names).extend(service.methods.iter().map(|it| it.name.clone()));
        }
        let implied_count = self.count_implied(package, &file.messages, &groups, 0);
        self.types.files.push(Arc::new(Source {
            path: path.to_owned(),
            package,
            messages,
            implied_count,
            groups,
        }));
        Ok(())
    }

    fn declare_types(
        &mut self,
        scope: Id,
        file: Features,
        messages: &'a [Message],
        enums: &[ast::Enum],
    ) -> Vec<Id> {
        for it in enums {
            self.declare(scope, &it.name, Definition::Enum(enum_type(file, it)));
            let constants = it.constants.iter().map(|it| it.name.clone());
            self.node_mut(scope).other_names.extend(constants);
        }
        let mut ids = Vec::new();
        for it in messages {
            ids.push(self.declare_message(scope, file, it));
        }
        ids
    }

    fn declare_message(&mut self, scope: Id, file: Features, it: &'a Message) -> Id {
        let id = self.declare(scope, &it.name, Definition::Message(MessageType::default()));
        let mut groups = Vec::new();
        for (group, _) in it.groups() {
            groups.push(self.declare_message(id, file, &group.body));
        }
        self.message_mut(id).nested = self.declare_types(id, file, &it.messages, &it.enums);
        self.messages.push((id, file, it));
        groups.extend(self.declare_extends(id, file, &it.extends));
        let map_count = it.fields().filter(|it| it.0.key.is_some()).count();
        self.message_mut(id).implied_count =
            self.count_implied(id, &it.messages, &groups, map_count);
        self.message_mut(id).groups = groups;
        let oneofs = it.oneofs.iter().map(|it| it.name.clone());
        self.node_mut(id).other_names.extend(oneofs);
        id
    }

    /// Marks the groups' placeholders. With those, the declared messages have a descriptor's indexes already.
    fn count_implied(
        &mut self,
        scope: Id,
        declared: &[Message],
        groups: &[Id],
        map_count: usize,
    ) -> usize {
        let mut count = groups.len() + map_count;
        let names: HashSet<_> = (groups.iter())
            .map(|it| self.types[*it].name.clone() + ast::PLACEHOLDER_SUFFIX)
            .collect();
        for it in declared
            .iter()
            .filter(|it| names.contains(&it.name) && it.fields().next().is_none())
        {
            let found = self.types[scope].children.get(&it.name);
            if let Some(Kind::Message(id)) = found.map(|it| self.types.kind_of(*it)) {
                self.message_mut(id).is_placeholder = true;
                count = 0;
            }
        }
        count
    }

    /// Returns the messages of their groups.
    fn declare_extends(&mut self, scope: Id, file: Features, extends: &'a [Extend]) -> Vec<Id> {
        let mut groups = Vec::new();
        for extend in extends {
            for group in &extend.members.groups {
                groups.push(self.declare_message(scope, file, &group.body));
            }
            self.extends.push((scope, file, extend));
        }
        groups
    }

    fn declare(&mut self, scope: Id, name: &str, definition: Definition) -> Id {
        let id = self.add(scope, name, definition);
        let Some(earlier) = self.node_mut(scope).children.insert(name.to_owned(), id) else {
            return id;
        };
        match (self.types.kind_of(earlier), self.types.kind_of(id)) {
            (Kind::Message(_), Kind::Message(_)) | (Kind::Enum(_), Kind::Enum(_)) => {
                self.node_mut(id).special = self.types[earlier].special;
            }
            // The contents of a package with the same name stay visible.
            (Kind::Unknown, _) => self.node_mut(id).children = self.types[earlier].children.clone(),
            _ => {}
        }
        id
    }

    /// Adds a node that is not reachable by name.
    fn add(&mut self, parent: Id, name: &str, definition: Definition) -> Id {
        self.types.nodes.push(Arc::new(Node {
            name: name.to_owned(),
            parent,
            file: self.types.files.len(),
            definition,
            ..Node::default()
        }));
        Id(self.types.nodes.len() - 1)
    }

    /// Adds a node once all files are declared.
    fn add_late(&mut self, parent: Id, name: &str, definition: Definition) -> Id {
        let id = self.add(parent, name, definition);
        self.node_mut(id).file = self.types[parent].file;
        id
    }

    fn define_message(
        &mut self,
        id: Id,
        mut file: Features,
        it: &Message,
    ) -> Result<(), SchemaError> {
        let is_map_entry = it.is_map_entry();
        file.is_delimited &= !is_map_entry;
        self.define_fields(id, file, it)?;

        let message = self.message_mut(id);
        // An unknown type may be a message, which has presence.
        let is_always_set =
            |it: &&Member| it.is_repeated() || !it.has_presence && it.kind != Kind::Unknown;
        let always_set = message.fields.iter().filter(is_always_set);
        message.always_set = always_set.map(|it| it.number).collect();
        message.is_message_set = it.is_message_set();
        message.oneofs = it.oneofs.iter().map(|it| it.name.clone()).collect();
        message.is_map_entry = is_map_entry && is_entry(&message.fields);
        Ok(())
    }

    fn define_fields(&mut self, id: Id, file: Features, it: &Message) -> Result<(), SchemaError> {
        let mut fields = Vec::new();
        for (group, oneof) in it.groups() {
            fields.push((self.group(id, file, group, oneof)?, json_name(&group.field)));
        }
        for (field, oneof) in it.fields() {
            fields.push((self.member(id, file, field, oneof)?, json_name(field)));
        }
        fields.reverse();
        fields.sort_by_key(|it| it.0.number);
        fields.dedup_by_key(|it| it.0.number);

        let message = self.message_mut(id);
        for (field, json_name) in fields {
            message.by_name.entry(json_name).or_insert(field.number);
            message.by_name.insert(field.name.clone(), field.number);
            if field.is_group {
                (message.by_name.entry(field.type_name.clone())).or_insert(field.number);
            }
            message.required_count += usize::from(field.label == Some(Label::Required));
            message.fields.push(field);
        }
        Ok(())
    }

    fn group(
        &mut self,
        scope: Id,
        file: Features,
        it: &Group,
        oneof: Option<usize>,
    ) -> Result<Member, SchemaError> {
        Ok(Member {
            is_delimited: true,
            is_group: true,
            ..self.member(scope, file, &it.field, oneof)?
        })
    }

    fn define_extensions(
        &mut self,
        scope: Id,
        file: Features,
        it: &Extend,
    ) -> Result<(), SchemaError> {
        let extendee = self.types.resolve(scope, &it.extendee, &mut self.lookups)?;
        let mut members = Vec::new();
        for field in &it.members.fields {
            members.push(self.member(scope, file, field, None)?);
        }
        for group in &it.members.groups {
            members.push(self.group(scope, file, group, None)?);
        }
        for mut member in members {
            member.has_presence = true;
            let (name, number) = (member.name.clone(), member.number);
            let id = self.add_late(scope, &name, Definition::Extension(member));
            self.node_mut(scope).extensions.insert(name, id);
            if let Kind::Message(extendee) = extendee {
                self.types.extensions.insert((extendee, number), id);
            }
        }
        Ok(())
    }

    fn member(
        &mut self,
        scope: Id,
        file: Features,
        field: &ast::Field,
        oneof: Option<usize>,
    ) -> Result<Member, SchemaError> {
        let mut kind = (self.types).resolve(scope, &field.type_name, &mut self.lookups)?;
        let features = file.with(&field.options);
        let mut label = if features.is_required {
            Some(Label::Required)
        } else {
            (field.label).or((file.is_edition && oneof.is_none()).then_some(Label::Optional))
        };
        if let Some(key) = field.key {
            let fields = vec![
                plain_member("key", 1, Kind::Scalar(key), key.name()),
                plain_member("value", 2, kind, &field.type_name),
            ];
            let entry = Definition::Message(MessageType {
                by_name: (fields.iter().map(|it| (it.name.clone(), it.number))).collect(),
                fields,
                is_map_entry: true,
                ..MessageType::default()
            });
            kind = Kind::Message(self.add_late(scope, &ast::entry_name(&field.name), entry));
            label = Some(Label::Repeated);
        }
        // Only in proto3 does the label `optional` imply presence.
        let is_optional = label == Some(Label::Optional) && file.is_proto3;
        Ok(Member {
            name: field.name.clone(),
            number: field.number,
            label,
            kind,
            type_name: field.type_name.clone(),
            oneof,
            is_packed: features.is_packed && WireType::of(kind) != WireType::Bytes,
            is_delimited: features.is_delimited && matches!(kind, Kind::Message(_)),
            is_group: false,
            has_presence: features.has_presence
                || is_optional
                || matches!(label, Some(Label::Required | Label::Repeated))
                || oneof.is_some()
                || matches!(kind, Kind::Message(_)),
        })
    }

    fn node_mut(&mut self, id: Id) -> &mut Node {
        Arc::make_mut(&mut self.types.nodes[id.0])
    }

    fn message_mut(&mut self, id: Id) -> &mut MessageType {
        match &mut self.node_mut(id).definition {
            Definition::Message(message) => message,
            _ => unreachable!("the id is not a message's"),
        }
    }
}

fn json_name(field: &ast::Field) -> String {
    let name = ast::option(&field.options, "json_name").map(str::to_owned);
    name.unwrap_or_else(|| ast::camel_case(&field.name))
}

fn enum_type(file: Features, it: &ast::Enum) -> EnumType {
    let constants = it.constants.iter().rev();
    EnumType {
        numbers: (constants.clone().map(|it| (it.name.clone(), it.number))).collect(),
        names: constants.map(|it| (it.number, it.name.clone())).collect(),
        is_closed: file.with(&it.options).has_closed_enums,
    }
}

fn is_entry(fields: &[Member]) -> bool {
    let [key, value] = fields else { return false };
    matches!(key.kind, Kind::Scalar(scalar) if scalar.can_be_key())
        && (key.name.as_str(), key.number, key.is_repeated()) == ("key", 1, false)
        && (value.name.as_str(), value.number, value.is_repeated()) == ("value", 2, false)
}

fn plain_member(name: &str, number: i32, kind: Kind, type_name: &str) -> Member {
    Member {
        name: name.to_owned(),
        number,
        label: None,
        kind,
        type_name: type_name.to_owned(),
        oneof: None,
        is_packed: false,
        is_delimited: false,
        is_group: false,
        has_presence: true,
    }
}
