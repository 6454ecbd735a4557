//! The types that have been read so far, and what their names refer to.

use std::collections::{HashMap, HashSet};

use crate::SchemaError;
use crate::avro::invalid;
use crate::avro::name::{Brief, Name};
use crate::avro::types::{Field, Kind, Members, Named, Shape, Type, TypeId};
use crate::avro::values::{sorted, sorted_members};
use crate::limits::TOTAL_BYTES_MAX;

/// Limits the total size of all definitions, references and aliases with their namespaces, which a text need not
/// repeat.
const FULL_NAME_BYTES_MAX: usize = 2 * TOTAL_BYTES_MAX;

pub(super) struct Scope {
    /// Starts with the primitives, in the order of [`Kind`].
    list: Vec<Type>,
    /// Where the types of the current text start.
    text_start: usize,
    defined: HashMap<String, TypeId>,
    /// Names whose definition has begun in the current text.
    opened: HashSet<String>,
    /// Names that were used before their definition ended, and the ids reserved for them.
    awaited: HashMap<String, TypeId>,
    /// The first and a later definition of one name.
    repeated: Vec<(TypeId, TypeId)>,
    full_name_bytes: usize,
}

impl Scope {
    pub fn new() -> Self {
        Self {
            list: Kind::PRIMITIVES
                .map(|it| Type::new(it, Shape::Primitive))
                .into(),
            text_start: 0,
            defined: HashMap::new(),
            opened: HashSet::new(),
            awaited: HashMap::new(),
            repeated: Vec::new(),
            full_name_bytes: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.list.len()
    }

    pub fn names(&self) -> HashSet<String> {
        self.defined.keys().cloned().collect()
    }

    pub fn into_list(self) -> Vec<Type> {
        self.list
    }

    pub fn kind(&self, id: TypeId) -> Kind {
        self.list[id.0].kind
    }

    pub fn full_name(&self, id: TypeId) -> &str {
        self.list[id.0].full_name()
    }

    pub fn name(&mut self, name: &str, namespace: &str) -> Result<Name, SchemaError> {
        let name = Name::new(name, namespace);
        self.full_name_bytes += name.full().len();
        match self.full_name_bytes <= FULL_NAME_BYTES_MAX {
            true => Ok(name),
            false => Err(SchemaError::Limit(format!(
                "the full names of the types have more than {FULL_NAME_BYTES_MAX} bytes; shorten the namespaces"
            ))),
        }
    }

    pub fn add(&mut self, it: Type) -> TypeId {
        self.list.push(it);
        TypeId(self.list.len() - 1)
    }

    /// A name without a dot is looked up in `namespace`, and then among the types that have none.
    pub fn find(
        &mut self,
        written: &str,
        namespace: &str,
        is_strict: bool,
    ) -> Result<TypeId, SchemaError> {
        if let Some(kind) = Kind::primitive(written) {
            return Ok(TypeId(kind as usize));
        }
        let mut name = self.name(written, namespace)?;
        if let Some(id) = self
            .defined
            .get(name.full())
            .or_else(|| self.defined.get(written))
        {
            return Ok(*id);
        }
        // Before 1.12, Java also found an enclosing record that has no namespace.
        if !is_strict && !self.opened.contains(name.full()) && self.opened.contains(written) {
            name = Name::new(written, "");
        }
        if let Some(id) = self.awaited.get(name.full()) {
            return Ok(*id);
        }
        self.awaited
            .insert(name.full().to_owned(), TypeId(self.len()));
        let named = Named {
            name,
            doc: None,
            aliases: Vec::new(),
        };
        Ok(self.add(Type {
            named: Some(Box::new(named)),
            ..Type::new(Kind::Null, Shape::Primitive)
        }))
    }

    pub fn open(&mut self, name: &Name) {
        self.opened.insert(name.full().to_owned());
    }

    pub fn define(&mut self, it: Type) -> TypeId {
        let name = it.full_name().to_owned();
        let id = match self.awaited.remove(&name) {
            Some(id) => {
                self.list[id.0] = it;
                id
            }
            None => self.add(it),
        };
        let first = *self.defined.entry(name).or_insert(id);
        if first != id {
            self.repeated.push((first, id));
        }
        id
    }

    /// Ends a text, and returns the first definition of its outermost type.
    pub fn finish(&mut self, root: TypeId) -> Result<TypeId, SchemaError> {
        if let Some(id) = self.awaited.values().min_by_key(|it| it.0) {
            return self.undefined(*id);
        }
        for (first, later) in std::mem::take(&mut self.repeated) {
            if !self.is_same_definition(&self.list[first.0], &self.list[later.0]) {
                return invalid(format_args!(
                    "`{}` is defined twice, in different ways; define it once and refer to it by name",
                    Brief(self.full_name(first))
                ));
            }
        }
        for position in self.text_start..self.len() {
            self.index_union(position);
        }
        self.text_start = self.len();
        self.opened = HashSet::new();
        Ok(match &self.list[root.0].named {
            Some(named) => self.defined[named.name.full()],
            None => root,
        })
    }

    fn undefined(&self, id: TypeId) -> Result<TypeId, SchemaError> {
        let user = self.list[self.text_start..].iter().find_map(|it| {
            let Shape::Record(record) = &it.shape else {
                return None;
            };
            let field = record.fields.iter().find(|it| self.uses(it.type_id, id))?;
            Some(format!("field `{}` of {it}: ", Brief(&field.name)))
        });
        invalid(format_args!(
            "{}the type `{}` is not defined; define it, or add a reference to a schema that does",
            user.unwrap_or_default(),
            Brief(self.full_name(id))
        ))
    }

    fn uses(&self, outer: TypeId, id: TypeId) -> bool {
        match &self.list[outer.0].shape {
            Shape::Items(items) => self.uses(*items, id),
            Shape::Union(union) => union.branches.iter().any(|it| self.uses(*it, id)),
            _ => outer == id,
        }
    }

    /// The kinds and aliases of branches are known only at the end of the text.
    fn index_union(&mut self, position: usize) {
        let shape = std::mem::replace(&mut self.list[position].shape, Shape::Primitive);
        self.list[position].shape = match shape {
            Shape::Union(mut union) => {
                for (position, id) in union.branches.iter().enumerate() {
                    let branch = &self.list[id.0];
                    union.by_kind[branch.kind as usize].push(position);
                    if let Some(named) = &branch.named {
                        let simple = named.name.simple().to_owned();
                        union
                            .by_simple_name
                            .entry(simple)
                            .or_default()
                            .push(position);
                        if !named.aliases.is_empty() {
                            union.with_aliases.push(position);
                        }
                    }
                }
                union.rank_branches(&self.list);
                Shape::Union(union)
            }
            other => other,
        };
    }

    /// Docs and aliases may differ. Named types within are checked on their own.
    fn is_same_definition(&self, a: &Type, b: &Type) -> bool {
        let is_same_shape = match (&a.shape, &b.shape) {
            (Shape::Primitive, Shape::Primitive) => true,
            (Shape::Fixed(a), Shape::Fixed(b)) => a == b,
            (Shape::Enum(a), Shape::Enum(b)) => a.symbols == b.symbols,
            (Shape::Items(a), Shape::Items(b)) => self.is_same_type(*a, *b),
            (Shape::Union(a), Shape::Union(b)) => {
                let mut pairs = a.branches.iter().zip(&b.branches);
                a.branches.len() == b.branches.len()
                    && pairs.all(|(a, b)| self.is_same_type(*a, *b))
            }
            (Shape::Record(a), Shape::Record(b)) => {
                let mut pairs = a.fields.iter().zip(&b.fields);
                a.fields.len() == b.fields.len() && pairs.all(|(a, b)| self.is_same_field(a, b))
            }
            _ => false,
        };
        is_same_shape && a.kind == b.kind && are_same_properties(&a.properties, &b.properties)
    }

    fn is_same_type(&self, a: TypeId, b: TypeId) -> bool {
        let (a, b) = (&self.list[a.0], &self.list[b.0]);
        match (&a.named, &b.named) {
            (Some(a), Some(b)) => a.name.full() == b.name.full(),
            _ => self.is_same_definition(a, b),
        }
    }

    fn is_same_field(&self, a: &Field, b: &Field) -> bool {
        (&a.name, a.order) == (&b.name, b.order)
            && a.default.as_ref().map(sorted) == b.default.as_ref().map(sorted)
            && are_same_properties(&a.properties, &b.properties)
            && self.is_same_type(a.type_id, b.type_id)
    }
}

fn are_same_properties(a: &Members, b: &Members) -> bool {
    sorted_members(a) == sorted_members(b)
}
