//! The types of a schema and its references, with their names resolved.
//!
//! Packages and types form one tree. No node holds its full name, which a long package would multiply.

use std::collections::{HashMap, HashSet};
use std::ops::Index;
use std::sync::Arc;

use super::ast::{Label, Scalar};
use super::budget::{Budget, steps_of};
use super::known;
use crate::SchemaError;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Id(pub usize);

pub(super) const ROOT: Id = Id(0);

#[derive(Clone, Default)]
pub(super) struct Types {
    /// The nodes of the known files are shared between all schemas, and copied on write.
    pub nodes: Vec<Arc<Node>>,
    /// The known files, the references, and last the schema itself.
    pub files: Vec<Arc<Source>>,
    /// By extended message and number.
    pub extensions: HashMap<(Id, i32), Id>,
}

pub(super) struct Source {
    pub path: String,
    pub package: Id,
    pub messages: Vec<Id>,
    /// The messages of extensions that are groups.
    pub groups: Vec<Id>,
    /// As in [`MessageType`].
    pub implied_count: usize,
}

#[derive(Clone, Default)]
pub(super) struct Node {
    pub name: String,
    pub parent: Id,
    /// An index into [`Types::files`].
    pub file: usize,
    pub children: HashMap<String, Id>,
    pub extensions: HashMap<String, Id>,
    /// Of oneofs, enums' constants and methods. They matter only because they shadow extensions, as services do.
    pub other_names: HashSet<String>,
    pub services: HashSet<String>,
    /// With the known declaration, which is used even if a reference has its own.
    pub special: Option<(Special, Id)>,
    pub definition: Definition,
}

#[derive(Clone, Default)]
pub(super) enum Definition {
    #[default]
    Package,
    Message(MessageType),
    Enum(EnumType),
    Extension(Member),
}

/// The types that have a form of their own in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Special {
    Any,
    Timestamp,
    Duration,
    FieldMask,
    /// Shown as its only field: `Struct`, `ListValue`, `Int32Value` and the like.
    Wrapper,
    Value,
    Null,
}

#[derive(Clone, Default)]
pub(super) struct MessageType {
    /// Sorted by number, with each number once.
    pub fields: Vec<Member>,
    /// The numbers of the fields, by declared name and by JSON name.
    pub by_name: HashMap<String, i32>,
    pub required_count: usize,
    /// The sorted numbers of the lists, the maps and the fields without presence. They have a value even if a record
    /// lacks them.
    pub always_set: Vec<i32>,
    pub oneofs: Vec<String>,
    /// Without the messages that `map<…>` and groups imply.
    pub nested: Vec<Id>,
    /// The messages of groups.
    pub groups: Vec<Id>,
    /// The number of implied messages that may stand before one of `nested` in a descriptor.
    pub implied_count: usize,
    /// If so, `fields` are a valid key and a value.
    pub is_map_entry: bool,
    pub is_placeholder: bool,
    pub is_message_set: bool,
}

impl MessageType {
    pub fn field(&self, number: i32) -> Option<&Member> {
        let index = self.fields.binary_search_by_key(&number, |it| it.number);
        Some(&self.fields[index.ok()?])
    }

    /// Whether records can have this type, and so whether its removal matters.
    pub fn is_record(&self) -> bool {
        !self.is_map_entry && !self.is_placeholder
    }

    pub fn field_named(&self, name: &str) -> Option<&Member> {
        self.field(*self.by_name.get(name)?)
    }
}

#[derive(Clone, Default)]
pub(super) struct EnumType {
    pub numbers: HashMap<String, i32>,
    /// The first of any aliases.
    pub names: HashMap<i32, String>,
    /// Whether readers treat a number without a name as an unknown field.
    pub is_closed: bool,
}

/// A field. A map is a repeated message.
#[derive(Clone)]
pub(super) struct Member {
    pub name: String,
    pub number: i32,
    pub label: Option<Label>,
    pub kind: Kind,
    /// As written.
    pub type_name: String,
    pub oneof: Option<usize>,
    pub is_packed: bool,
    /// Whether a message is written as a group.
    pub is_delimited: bool,
    /// Whether it is declared as one.
    pub is_group: bool,
    /// Whether zero differs from no value.
    pub has_presence: bool,
}

impl Member {
    pub fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(Scalar),
    Enum(Id),
    Message(Id),
    /// Only in schemas that were not checked.
    Unknown,
}

impl Index<Id> for Types {
    type Output = Node;

    fn index(&self, id: Id) -> &Node {
        &self.nodes[id.0]
    }
}

impl Types {
    pub fn own_file(&self) -> &Source {
        self.files.last().expect("a schema has a file")
    }

    /// The paths of all files that can be imported.
    pub fn paths(&self) -> HashSet<&str> {
        let others = self.files.iter().rev().skip(1);
        others.map(|it| it.path.as_str()).collect()
    }

    pub fn is_own(&self, id: Id) -> bool {
        self[id].file + 1 == self.files.len()
    }

    pub fn message(&self, id: Id) -> &MessageType {
        match &self[id].definition {
            Definition::Message(message) => message,
            _ => unreachable!("the id is not a message's"),
        }
    }

    pub fn enumeration(&self, id: Id) -> &EnumType {
        match &self[id].definition {
            Definition::Enum(enumeration) => enumeration,
            _ => unreachable!("the id is not an enum's"),
        }
    }

    pub fn extension(&self, id: Id) -> &Member {
        match &self[id].definition {
            Definition::Extension(field) => field,
            _ => unreachable!("the id is not an extension's"),
        }
    }

    /// The extension of `message` with this number. If a reference has its own copy of a known file, other references
    /// extend that copy's messages.
    pub fn extension_of(&self, message: Id, number: i32) -> Option<Id> {
        let find = |message| self.extensions.get(&(message, number)).copied();
        let is_known = message.0 < known::TYPES.nodes.len();
        let copy = is_known.then(|| self.find_message(&self.full_name(message)));
        copy.flatten().and_then(find).or_else(|| find(message))
    }

    /// The key and the value, if `kind` is a map's entry.
    pub fn entry(&self, kind: Kind) -> Option<(&Member, &Member)> {
        let Kind::Message(id) = kind else { return None };
        let message = self.message(id);
        (message.is_map_entry).then(|| (&message.fields[0], &message.fields[1]))
    }

    /// The scope of the declarations within the message `name`.
    pub fn inside(&self, scope: Id, name: &str) -> Id {
        self[scope].children.get(name).copied().unwrap_or(scope)
    }

    /// Without a leading dot.
    pub fn full_name(&self, mut id: Id) -> String {
        let mut parts = Vec::new();
        while id != ROOT {
            parts.push(self[id].name.as_str());
            id = self[id].parent;
        }
        parts.reverse();
        parts.join(".")
    }

    pub fn find_message(&self, full_name: &str) -> Option<Id> {
        let mut parts = full_name.split('.');
        let id = parts.try_fold(ROOT, |id, part| self[id].children.get(part).copied())?;
        (self.kind_of(id) == Kind::Message(id)).then_some(id)
    }

    /// What `name` means as the type of a field in `scope`.
    pub fn resolve(
        &self,
        scope: Id,
        name: &str,
        lookups: &mut Budget,
    ) -> Result<Kind, SchemaError> {
        if let Some(scalar) = Scalar::of_name(name) {
            return Ok(Kind::Scalar(scalar));
        }
        let find = |node: &Node, last: &str| {
            let id = *node.children.get(last)?;
            (self.kind_of(id) != Kind::Unknown).then_some(id)
        };
        let id = self.search(scope, name, &find, lookups)?;
        Ok(id.map_or(Kind::Unknown, |it| self.kind_of(it)))
    }

    pub fn resolve_extension(
        &self,
        scope: Id,
        name: &str,
        lookups: &mut Budget,
    ) -> Result<Option<Id>, SchemaError> {
        let find = |node: &Node, last: &str| node.extensions.get(last).copied();
        self.search(scope, name, &find, lookups)
    }

    /// Whether `protoc` would look `full_name` up inside a declaration of `scope` or around it, and not from the root.
    pub fn is_shadowed(
        &self,
        scope: Id,
        full_name: &str,
        lookups: &mut Budget,
    ) -> Result<bool, SchemaError> {
        // The methods of a file without a package are listed at the root.
        Ok(self[ROOT].other_names.contains(full_name)
            || !self.reaches(scope, ROOT, full_name, lookups)?)
    }

    /// Whether `protoc`, which searches outwards from `scope`, gets as far as `home` to look `name` up.
    pub fn reaches(
        &self,
        mut scope: Id,
        home: Id,
        name: &str,
        lookups: &mut Budget,
    ) -> Result<bool, SchemaError> {
        let first = name.split_once('.').map_or(name, |it| it.0);
        while scope != home && scope != ROOT {
            lookups.take(steps_of(first))?;
            let node = &self[scope];
            let has_member = || {
                node.extensions.contains_key(first)
                    || node.other_names.contains(first)
                    || matches!(&node.definition, Definition::Message(it) if it.by_name.contains_key(first))
            };
            // What has no declarations of its own shadows only a name without dots.
            if node.children.contains_key(first)
                || node.services.contains(first)
                || first == name && has_member()
            {
                return Ok(false);
            }
            scope = node.parent;
        }
        Ok(scope == home)
    }

    pub fn kind_of(&self, id: Id) -> Kind {
        match self[id].definition {
            Definition::Message(_) => Kind::Message(id),
            Definition::Enum(_) => Kind::Enum(id),
            Definition::Package | Definition::Extension(_) => Kind::Unknown,
        }
    }

    /// Tries the whole name in each scope, from the inside out. `protoc` would stop where its first part matches.
    fn search(
        &self,
        scope: Id,
        name: &str,
        find: &dyn Fn(&Node, &str) -> Option<Id>,
        lookups: &mut Budget,
    ) -> Result<Option<Id>, SchemaError> {
        let (mut scope, name) = name
            .strip_prefix('.')
            .map_or((scope, name), |it| (ROOT, it));
        let (path, last) = name.rsplit_once('.').unwrap_or(("", name));
        loop {
            let mut holder = Some(scope);
            for part in path.split_terminator('.') {
                let Some(id) = holder else { break };
                lookups.take(steps_of(part))?;
                holder = self[id].children.get(part).copied();
            }
            lookups.take(steps_of(last))?;
            let found = holder.and_then(|it| find(&self[it], last));
            if found.is_some() || scope == ROOT {
                return Ok(found);
            }
            scope = self[scope].parent;
        }
    }
}
