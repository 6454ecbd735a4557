//! A schema without its annotations, in the shape that Confluent compares.
//!
//! Each node constrains one thing. A schema that constrains several becomes an implied `allOf`, and a list of types an
//! implied `anyOf`:
//!
//! ```text
//! {"type": ["string", "null"], "maxLength": 3, "enum": ["a", null]}  =>  All(Enum, Any(String, Null))
//! ```

use crate::decimal::Decimal;

/// An index into [`Graph::nodes`]. Equal nodes of one graph have the same id.
pub(super) type Id = u32;

#[derive(PartialEq)]
pub(super) struct Graph {
    pub root: Id,
    pub nodes: Vec<Node>,
    /// The final target of each [`Kind::Reference`], which is never another reference.
    pub targets: Vec<Id>,
}

impl Graph {
    pub fn resolve(&self, id: Id) -> Id {
        match self.nodes[id as usize].kind {
            Kind::Reference(slot) => self.targets[slot],
            _ => id,
        }
    }

    /// Follows a reference.
    pub fn node(&self, id: Id) -> &Node {
        &self.nodes[self.resolve(id) as usize]
    }
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub kind: Kind,
    /// Whether `type` is stated. Otherwise, values of other types pass.
    pub is_typed: bool,
    pub has_default: bool,
    /// Whether `connect.type` is `bytes`.
    pub is_connect_bytes: bool,
    /// The steps that reading this node takes, without its subschemas.
    pub weight: u32,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Anything,
    Nothing,
    Null,
    Boolean,
    String(Box<Text>),
    Number(Box<Number>),
    Object(Box<Object>),
    Array(Box<Array>),
    /// As [`super::text::canonical`] prints it.
    Const(String),
    /// Canonical texts as in `Const`, sorted.
    Enum(Vec<String>),
    Not(Id),
    /// `if`, `then` and `else`.
    Conditional([Option<Id>; 3]),
    Combined(Combined),
    /// An index into [`Graph::targets`].
    Reference(usize),
    MetaSchema,
    /// An unresolvable `$ref` in a stored schema.
    Unresolved(String),
}

impl Kind {
    /// For messages.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Anything => "any value",
            Self::Nothing => "no value",
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::String(_) => "a string",
            Self::Number(number) if number.is_integer => "an integer",
            Self::Number(_) => "a number",
            Self::Object(_) => "an object",
            Self::Array(_) => "an array",
            Self::Const(_) => "a `const`",
            Self::Enum(_) => "an `enum`",
            Self::Not(_) => "a `not`",
            Self::Conditional(_) => "an `if`",
            Self::Combined(it) => match (it.criterion, it.is_implied) {
                (Criterion::All, true) => "a combination of constraints",
                (Criterion::All, false) => "an `allOf`",
                (Criterion::Any, true) => "a list of types",
                (Criterion::Any, false) => "an `anyOf`",
                (Criterion::One, _) => "a `oneOf`",
            },
            Self::MetaSchema => "a JSON schema",
            Self::Reference(_) | Self::Unresolved(_) => "an unresolved `$ref`",
        }
    }

    pub(crate) fn is_like(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    pub fn weight(&self) -> usize {
        let text = |it: &String| 1 + it.len() / 64;
        let texts = |it: &[String]| it.iter().map(text).sum::<usize>();
        let names = |it: &[(String, Id)]| it.iter().map(|it| text(&it.0)).sum::<usize>();
        let number = |it: &Decimal| 2 + it.digit_count() / 4;
        let bounds = |it: &Bounds| it.iter().map(|it| number(&it.1)).sum::<usize>();
        match self {
            Self::String(it) => bounds(&it.bounds) + texts(it.pattern.as_slice()),
            Self::Number(it) => {
                let division = it.multiple_of.as_ref().map_or(0, |it| 8 + number(it));
                bounds(&it.bounds) + division
            }
            Self::Object(it) => {
                let lists = it.dependent_names.iter();
                let lists: usize = lists.map(|it| text(&it.0) + texts(&it.1)).sum();
                let schemas = names(&it.properties) + names(&it.dependent_schemas);
                bounds(&it.bounds) + texts(&it.required) + names(&it.patterns) + schemas + lists
            }
            Self::Array(it) => bounds(&it.bounds) + it.tuple.len(),
            Self::Const(it) | Self::Unresolved(it) => it.len() / 64,
            Self::Enum(values) => texts(values),
            Self::Combined(it) => it.members.len(),
            _ => 0,
        }
    }
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct Text {
    pub bounds: Bounds,
    pub pattern: Option<String>,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct Number {
    pub(crate) is_integer: bool,
    pub bounds: Bounds,
    /// The bounds that draft 4 makes exclusive with a boolean.
    pub(crate) exclusive: Vec<Bound>,
    pub(crate) multiple_of: Option<Decimal>,
}

/// Its lists are sorted by name.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Object {
    pub bounds: Bounds,
    pub properties: Vec<(String, Id)>,
    pub required: Vec<String>,
    pub patterns: Vec<(String, Id)>,
    pub rest: Rest,
    pub names: Option<Id>,
    pub(crate) dependent_names: Vec<(String, Vec<String>)>,
    pub(crate) dependent_schemas: Vec<(String, Id)>,
}

impl Object {
    pub(crate) fn requires(&self, name: &str) -> bool {
        contains(&self.required, name)
    }
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct Array {
    pub bounds: Bounds,
    /// The schema of all items, if there is no tuple.
    pub items: Option<Id>,
    pub(crate) tuple: Vec<Id>,
    pub rest: Rest,
    /// False where `additionalItems` has no tuple to follow. Confluent compares it even so.
    pub(crate) is_rest_applied: bool,
    pub contains: Option<Id>,
    pub is_unique: bool,
}

/// What holds for properties or items that are not listed. `additional` is `None` for `true`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Rest {
    pub(crate) additional: Option<Id>,
    /// Whether `additional` is written as `true`, which leaves nothing unevaluated.
    pub(crate) is_stated_open: bool,
    pub(crate) unevaluated: Option<Id>,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct Combined {
    pub criterion: Criterion,
    pub members: Vec<Id>,
    /// Whether the members are parts of one schema as it is written.
    pub is_implied: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Criterion {
    All,
    Any,
    One,
}

pub(super) type Bounds = Vec<(Bound, Decimal)>;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Bound {
    MaxLength,
    MinLength,
    Maximum,
    Minimum,
    ExclusiveMaximum,
    ExclusiveMinimum,
    MaxProperties,
    MinProperties,
    MaxItems,
    MinItems,
    MaxContains,
    MinContains,
}

impl Bound {
    pub fn keyword(self) -> &'static str {
        match self {
            Self::MaxLength => "maxLength",
            Self::MinLength => "minLength",
            Self::Maximum => "maximum",
            Self::Minimum => "minimum",
            Self::ExclusiveMaximum => "exclusiveMaximum",
            Self::ExclusiveMinimum => "exclusiveMinimum",
            Self::MaxProperties => "maxProperties",
            Self::MinProperties => "minProperties",
            Self::MaxItems => "maxItems",
            Self::MinItems => "minItems",
            Self::MaxContains => "maxContains",
            Self::MinContains => "minContains",
        }
    }

    pub fn is_upper(self) -> bool {
        self == Self::ExclusiveMaximum || self.keyword().starts_with("max")
    }

    pub fn is_exclusive(self) -> bool {
        matches!(self, Self::ExclusiveMaximum | Self::ExclusiveMinimum)
    }
}

pub(super) fn find<'a, T>(sorted: &'a [(String, T)], name: &str) -> Option<&'a T> {
    let index = sorted.binary_search_by(|it| it.0.as_str().cmp(name)).ok()?;
    Some(&sorted[index].1)
}

pub(super) fn contains(sorted: &[String], text: &str) -> bool {
    sorted.binary_search_by(|it| it.as_str().cmp(text)).is_ok()
}
