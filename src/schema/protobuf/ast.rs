//! A file as it was written, without comments and with its names unresolved.
//!
//! It keeps what Confluent's layout shows and a descriptor loses: `map<…>`, the ranges that share a statement, and the
//! spelling of options.

use std::collections::HashMap;
use std::hash::Hash;

pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;
/// The extensions of a message with `message_set_wire_format` can have higher numbers.
pub(super) const MESSAGE_SET_NUMBER_MAX: i32 = i32::MAX - 1;
/// After a group's name, it names the empty message that stands where a descriptor had the group's. So the later messages
/// keep their indexes.
pub(super) const PLACEHOLDER_SUFFIX: &str = "_GroupIndex";
/// With their numbers in descriptors.
pub(super) const EDITIONS: [(&str, i32); 4] = [
    ("2023", 1000),
    ("2024", 1001),
    ("2026", 1002),
    ("UNSTABLE", 9999),
];

/// Whose rules to follow in the few places where Confluent's registry changes what a file means to `protoc`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Dialect {
    #[default]
    Protoc,
    /// Only for recognizing stored texts. See [`crate::Schema::confluent_text`].
    Confluent,
}

#[derive(Debug, Clone, Default)]
pub(super) struct File {
    /// It is normalized and printed in the dialect in which it was read.
    pub dialect: Dialect,
    /// Without one, the file is proto2.
    pub syntax: Option<Syntax>,
    /// Empty if there is none.
    pub package: String,
    pub imports: Vec<String>,
    pub public_imports: Vec<String>,
    pub weak_imports: Vec<String>,
    pub option_imports: Vec<String>,
    pub options: Vec<Setting>,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extends: Vec<Extend>,
    pub services: Vec<Service>,
}

impl File {
    pub fn is_proto3(&self) -> bool {
        self.syntax == Some(Syntax::Proto3)
    }

    pub fn is_edition(&self) -> bool {
        matches!(self.syntax, Some(Syntax::Edition(_)))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
    Edition(String),
}

/// Whether other files can use a type, since edition 2024. Numbered as in descriptors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    Local = 1,
    Export,
}

impl Visibility {
    pub const ALL: [Self; 2] = [Self::Local, Self::Export];

    pub fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Export => "export",
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Message {
    pub visibility: Option<Visibility>,
    pub name: String,
    pub reserved: Vec<Ranges>,
    pub options: Vec<Setting>,
    pub members: Members,
    pub oneofs: Vec<Oneof>,
    pub extensions: Vec<Ranges>,
    pub extends: Vec<Extend>,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
}

impl Message {
    /// Each field with the index of its oneof.
    pub fn fields(&self) -> impl Iterator<Item = (&Field, Option<usize>)> {
        let oneofs = self.oneofs.iter().enumerate();
        let within = oneofs.flat_map(|(index, it)| {
            let fields = it.members.fields.iter();
            fields.map(move |field| (field, Some(index)))
        });
        let outside = self.members.fields.iter().map(|it| (it, None));
        outside.chain(within)
    }

    /// Each group with the index of its oneof.
    pub fn groups(&self) -> impl Iterator<Item = (&Group, Option<usize>)> {
        let oneofs = self.oneofs.iter().enumerate();
        let within = oneofs.flat_map(|(index, it)| {
            let groups = it.members.groups.iter();
            groups.map(move |group| (group, Some(index)))
        });
        within.chain(self.members.groups.iter().map(|it| (it, None)))
    }

    pub fn is_map_entry(&self) -> bool {
        option(&self.options, "map_entry") == Some("true")
    }

    pub fn is_message_set(&self) -> bool {
        option(&self.options, "message_set_wire_format") == Some("true")
    }

    /// What `max` stands for in its ranges.
    pub fn number_max(&self) -> i32 {
        match self.is_message_set() {
            true => MESSAGE_SET_NUMBER_MAX,
            false => FIELD_NUMBER_MAX,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Members {
    pub fields: Vec<Field>,
    pub groups: Vec<Group>,
}

impl Members {
    /// The fields, and then those of the groups.
    pub fn all(&self) -> impl Iterator<Item = &Field> {
        (self.fields.iter()).chain(self.groups.iter().map(|it| &it.field))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Field {
    pub label: Option<Label>,
    /// Set for `map<…>`, whose values have `type_name`.
    pub key: Option<Scalar>,
    pub(crate) type_name: String,
    pub name: String,
    pub number: i32,
    /// `default` and `json_name` come last.
    pub options: Vec<Setting>,
}

/// A message, and a field of its type that has its name in lower case.
#[derive(Debug, Clone)]
pub(super) struct Group {
    pub field: Field,
    pub body: Message,
}

/// Numbered as in descriptors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    Optional = 1,
    Required,
    Repeated,
}

impl Label {
    pub const ALL: [Self; 3] = [Self::Optional, Self::Required, Self::Repeated];

    pub fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Oneof {
    pub name: String,
    pub options: Vec<Setting>,
    pub members: Members,
}

/// A `reserved` or an `extensions` statement.
#[derive(Debug, Clone, Default)]
pub(super) struct Ranges {
    pub ranges: Vec<Range>,
    pub options: Vec<Setting>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Range {
    One(i32),
    /// Includes both ends.
    Span(i32, i32),
    /// Up to `max`.
    From(i32),
    Name(String),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Enum {
    pub visibility: Option<Visibility>,
    pub name: String,
    pub reserved: Vec<Ranges>,
    pub options: Vec<Setting>,
    pub constants: Vec<Constant>,
}

#[derive(Debug, Clone)]
pub(super) struct Constant {
    pub name: String,
    pub number: i32,
    pub options: Vec<Setting>,
}

#[derive(Debug, Clone)]
pub(super) struct Extend {
    pub extendee: String,
    pub members: Members,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Service {
    pub name: String,
    pub options: Vec<Setting>,
    pub methods: Vec<Method>,
}

#[derive(Debug, Clone)]
pub(super) struct Method {
    pub name: String,
    pub request: Argument,
    pub response: Argument,
    pub options: Vec<Setting>,
}

#[derive(Debug, Clone)]
pub(super) struct Argument {
    pub is_stream: bool,
    pub type_name: String,
}

/// An option with its value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Setting {
    pub name: String,
    /// Whether the name is in parentheses.
    pub(crate) is_custom: bool,
    pub value: Value,
}

impl Setting {
    pub(crate) fn standard(name: &str, value: Value) -> Self {
        Self {
            name: name.to_owned(),
            is_custom: false,
            value,
        }
    }

    pub fn custom(name: String, value: Value) -> Self {
        Self {
            name,
            is_custom: true,
            value,
        }
    }

    /// Moves the second part of a standard name, as in `features.a = 1`, into a [`Value::Path`].
    pub fn split(self) -> Self {
        match self.name.split_once('.').filter(|_| !self.is_custom) {
            Some((name, rest)) => Self::standard(
                name,
                Value::Path(Box::new(Self::standard(rest, self.value))),
            ),
            None => self,
        }
    }

    pub fn is_feature(&self) -> bool {
        !self.is_custom && self.name.split('.').next() == Some("features")
    }
}

/// The text of the last standard option with this name.
pub(super) fn option<'a>(options: &'a [Setting], name: &str) -> Option<&'a str> {
    let is_it = |it: &&Setting| !it.is_custom && it.name == name;
    options.iter().rfind(is_it)?.value.text()
}

/// The value of an edition's feature, which is written as `features.name = A` or as `features = { name: A }`.
pub(super) fn feature<'a>(options: &'a [Setting], name: &str) -> Option<&'a str> {
    let mut standard = options.iter().rev().filter(|it| !it.is_custom);
    standard.find_map(|it| match (it.name.strip_prefix("features")?, &it.value) {
        ("", Value::Map(entries)) => entries.iter().find(|it| it.0 == name)?.1.text(),
        ("", Value::Path(rest)) if rest.name == name => rest.value.text(),
        (rest, value) if rest.strip_prefix('.') == Some(name) => value.text(),
        _ => None,
    })
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Value {
    String(String),
    /// A string that is not UTF-8.
    Bytes(Vec<u8>),
    /// A number, a boolean or an enum's constant.
    Word(String),
    List(Vec<Value>),
    Map(Vec<(String, Value)>),
    /// The `b = 1` of `(a).b = 1`.
    Path(Box<Setting>),
}

impl Value {
    pub fn of_bytes(bytes: Vec<u8>) -> Self {
        String::from_utf8(bytes).map_or_else(|it| Self::Bytes(it.into_bytes()), Self::String)
    }

    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            other => other.text().map(str::as_bytes),
        }
    }

    pub fn text(&self) -> Option<&str> {
        match self {
            Self::String(text) | Self::Word(text) => Some(text),
            _ => None,
        }
    }

    /// A list's items, or the value alone.
    pub(crate) fn into_items(self) -> Vec<Self> {
        match self {
            Self::List(items) => items,
            other => vec![other],
        }
    }
}

/// The extension or type URL that a key in braces names.
pub(super) fn bracketed(key: &str) -> Option<&str> {
    key.strip_prefix('[')?.strip_suffix(']')
}

/// The values of each key, in the order in which the keys first appear.
pub(super) fn grouped<K: Clone + Eq + Hash, T>(entries: Vec<(K, T)>) -> Vec<(K, Vec<T>)> {
    let mut places = HashMap::new();
    let mut groups: Vec<(K, Vec<T>)> = Vec::new();
    for (key, value) in entries {
        let place = *places.entry(key.clone()).or_insert(groups.len());
        match groups.get_mut(place) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

/// `foo_bar` as `fooBar`, which is a field's default name in JSON.
pub(super) fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + &capitalized(part))
}

/// The message that `protoc` declares for the map `field`.
pub(super) fn entry_name(field: &str) -> String {
    capitalized(&camel_case(field)) + "Entry"
}

fn capitalized(word: &str) -> String {
    let mut word = word.to_owned();
    if let Some(first) = word.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    word
}

/// Numbered as in descriptors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalar {
    Double = 1,
    Float,
    Int64,
    Uint64,
    Int32,
    Fixed64,
    Fixed32,
    Bool,
    String,
    Bytes = 12,
    Uint32,
    Sfixed32 = 15,
    Sfixed64,
    Sint32,
    Sint64,
}

impl Scalar {
    const NAMES: [(Self, &str); 15] = [
        (Self::Double, "double"),
        (Self::Float, "float"),
        (Self::Int64, "int64"),
        (Self::Uint64, "uint64"),
        (Self::Int32, "int32"),
        (Self::Fixed64, "fixed64"),
        (Self::Fixed32, "fixed32"),
        (Self::Bool, "bool"),
        (Self::String, "string"),
        (Self::Bytes, "bytes"),
        (Self::Uint32, "uint32"),
        (Self::Sfixed32, "sfixed32"),
        (Self::Sfixed64, "sfixed64"),
        (Self::Sint32, "sint32"),
        (Self::Sint64, "sint64"),
    ];

    pub fn of_name(name: &str) -> Option<Self> {
        Some(Self::NAMES.iter().find(|it| it.1 == name)?.0)
    }

    pub(crate) fn of_number(number: i32) -> Option<Self> {
        Some(Self::NAMES.iter().find(|it| it.0 as i32 == number)?.0)
    }

    pub fn name(self) -> &'static str {
        let row = Self::NAMES.iter().find(|it| it.0 == self);
        row.expect("every scalar has a name").1
    }

    pub(crate) fn can_be_key(self) -> bool {
        !matches!(self, Self::Double | Self::Float | Self::Bytes)
    }
}
