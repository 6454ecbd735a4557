//! A schema's types in one flat list, so that recursive types need no cycles and dropping them needs no recursion.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::ops::Index;

use super::logical::Logical;
use super::name::{Brief, Name};
use crate::json::Json;

pub(super) type Members = Vec<(String, Json)>;

/// A position in [`Types::list`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct TypeId(pub usize);

pub(super) struct Types {
    pub list: Vec<Type>,
    pub root: TypeId,
    /// The outermost type of each import.
    pub imported: Vec<TypeId>,
    /// The full names of all types in the imports.
    pub imported_names: HashSet<String>,
    pub has_logical_types: bool,
}

impl Index<TypeId> for Types {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.list[id.0]
    }
}

pub(super) struct Type {
    pub kind: Kind,
    pub shape: Shape,
    pub named: Option<Box<Named>>,
    pub properties: Members,
    pub(crate) logical: Option<Logical>,
}

impl Type {
    pub fn new(kind: Kind, shape: Shape) -> Self {
        Self {
            kind,
            shape,
            named: None,
            properties: Vec::new(),
            logical: None,
        }
    }

    /// What identifies it among the branches of a union.
    pub(crate) fn full_name(&self) -> &str {
        match &self.named {
            Some(named) => named.name.full(),
            None => self.kind.name(),
        }
    }
}

/// For messages: "int", or "record `shop.Order`".
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        match &self.named {
            Some(named) => write!(f, " `{}`", Brief(named.name.full())),
            None => Ok(()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array,
    Map,
    Union,
    Record,
    Enum,
    Fixed,
}

impl Kind {
    const NAMES: [&str; 14] = [
        "null", "boolean", "int", "long", "float", "double", "bytes", "string", "array", "map",
        "union", "record", "enum", "fixed",
    ];
    pub(crate) const PRIMITIVES: [Self; 8] = [
        Self::Null,
        Self::Boolean,
        Self::Int,
        Self::Long,
        Self::Float,
        Self::Double,
        Self::Bytes,
        Self::String,
    ];
    pub(crate) const NUMBERS: &[Self] = &[Self::Int, Self::Long, Self::Float, Self::Double];
    pub(crate) const REALS: &[Self] = &[Self::Float, Self::Double];
    pub(crate) const TEXTS: &[Self] = &[Self::Bytes, Self::String, Self::Enum, Self::Fixed];
    pub(crate) const OBJECTS: &[Self] = &[Self::Map, Self::Record];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    pub(crate) fn is_name(name: &str) -> bool {
        Self::NAMES.contains(&name)
    }

    pub(crate) fn primitive(name: &str) -> Option<Self> {
        Self::PRIMITIVES.into_iter().find(|it| it.name() == name)
    }
}

pub(super) enum Shape {
    Primitive,
    /// Of an array or a map.
    Items(TypeId),
    Union(Box<Union>),
    Record(Box<Record>),
    Enum(Box<Enum>),
    /// The size in bytes.
    Fixed(usize),
}

pub(super) struct Named {
    pub name: Name,
    pub doc: Option<String>,
    /// Full names. An alias that drops the type's namespace starts with a dot, and so matches no type, as in Java.
    pub aliases: Vec<String>,
}

pub(super) struct Record {
    pub is_error: bool,
    pub fields: Vec<Field>,
    pub positions: HashMap<String, usize>,
}

impl Record {
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.positions.get(name).map(|it| &self.fields[*it])
    }
}

pub(super) struct Field {
    pub name: String,
    pub(crate) type_id: TypeId,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `None` is ascending.
    pub order: Option<&'static str>,
    pub aliases: Vec<String>,
    pub properties: Members,
}

pub(super) struct Enum {
    pub symbols: Vec<String>,
    pub positions: HashMap<String, usize>,
    /// In a stored schema, the default may not be one of the symbols.
    pub default: Option<String>,
    pub has_valid_default: bool,
}

/// The lookups give positions in `branches`, in ascending order unless stated.
#[derive(Default)]
pub(super) struct Union {
    pub branches: Vec<TypeId>,
    pub by_full_name: HashMap<String, usize>,
    pub by_simple_name: HashMap<String, Vec<usize>>,
    pub with_aliases: Vec<usize>,
    pub by_kind: [Vec<usize>; Kind::NAMES.len()],
    pub logical_count: usize,
    /// The candidate branches for a JSON number.
    pub for_numbers: Vec<usize>,
    /// The candidate branches for a JSON string, in order of preference.
    pub for_strings: Vec<usize>,
}

impl Union {
    /// A string goes to a branch that keeps it as text, or else to a logical type. It is treated as bytes only if it
    /// can mean nothing else, so that a mistyped date or decimal is rejected.
    pub fn rank_branches(&mut self, types: &[Type]) {
        let those = |is_wanted: &dyn Fn(&Type) -> bool| -> Vec<usize> {
            let positions = 0..self.branches.len();
            positions
                .filter(|it| is_wanted(&types[self.branches[*it].0]))
                .collect()
        };
        let logical_count = those(&|it| it.logical.is_some()).len();
        let takes_bytes = logical_count + self.count_of(&[Kind::String]) == 0;
        let takes_reals = self.count_of(Kind::TEXTS) == 0;
        let for_strings = [
            those(&|it| matches!(it.kind, Kind::String | Kind::Enum)),
            those(&|it| it.logical.is_some() && it.kind != Kind::String),
            those(&|it| takes_bytes && matches!(it.kind, Kind::Bytes | Kind::Fixed)),
            those(&|it| takes_reals && Kind::REALS.contains(&it.kind)),
        ];
        self.for_numbers = those(&|it| {
            Kind::NUMBERS.contains(&it.kind) || it.logical.is_some_and(Logical::is_decimal)
        });
        self.for_strings = for_strings.concat();
        self.logical_count = logical_count;
    }

    pub fn count_of(&self, kinds: &[Kind]) -> usize {
        kinds
            .iter()
            .map(|it| self.by_kind[*it as usize].len())
            .sum()
    }

    pub fn first_of(&self, kinds: &[Kind]) -> Option<TypeId> {
        let firsts = kinds
            .iter()
            .filter_map(|it| self.by_kind[*it as usize].first());
        firsts.min().map(|it| self.branches[*it])
    }

    /// The positions of the branches whose values are the same sort of JSON as `value`, without logical types.
    pub fn candidates(&self, value: &Json) -> impl Iterator<Item = usize> {
        let kinds = match value {
            Json::Null => &[Kind::Null],
            Json::Bool(_) => &[Kind::Boolean],
            Json::Number(_) => Kind::NUMBERS,
            Json::String(_) if self.count_of(Kind::TEXTS) == 0 => Kind::REALS,
            Json::String(_) => Kind::TEXTS,
            Json::Array(_) => &[Kind::Array],
            Json::Object(_) => Kind::OBJECTS,
        };
        let mut lists: [&[usize]; 4] = [&[]; 4];
        for (list, kind) in lists.iter_mut().zip(kinds) {
            *list = &self.by_kind[*kind as usize];
        }
        std::iter::from_fn(move || {
            let rest = lists.iter_mut().filter(|it| !it.is_empty());
            rest.min_by_key(|it| it[0])?.split_off_first().copied()
        })
    }

    /// The branch that a JSON object with the single member `key` selects.
    pub fn wrapped_by(&self, key: &str) -> Option<usize> {
        self.by_full_name
            .get(key)
            .copied()
            .filter(|_| key != "null")
    }
}

/// Removes duplicates, keeping the first occurrence.
pub(super) fn without_repeats(mut texts: Vec<String>) -> Vec<String> {
    let mut seen = HashSet::new();
    texts.retain(|it| seen.insert(it.clone()));
    texts
}
