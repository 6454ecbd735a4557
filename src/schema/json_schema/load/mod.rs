//! Builds the [`Graph`] of a schema, and checks its keywords on the way.
//!
//! This file has what any schema may contain, and [`types`] the keywords of each type. Like Confluent, it checks only
//! what a keyword or a reference leads to. A lenient load ignores a keyword that a strict one refuses.

mod types;

use std::collections::HashMap;

use self::types::Type;
use super::graph::{Combined, Criterion, Graph, Id, Kind, Node};
use super::references::{Draft, Identity, Location, References, Target};
use super::text::{self, Brief};
use crate::json::Json;
use crate::{Import, SchemaError};

const ANYTHING: Id = 0;
const NOTHING: Id = 1;

pub(super) fn load(
    json: &Json,
    imports: &[Import<'_>],
    is_strict: bool,
) -> Result<Graph, SchemaError> {
    let parsed = |it: &Import<'_>| Json::parse(it.text).ok();
    let imports: Vec<_> = (imports.iter())
        .filter_map(|it| Some((it.name, parsed(it)?)))
        .collect();
    let mut loader = Loader {
        references: References::new(json, &imports)?,
        is_strict,
        ids: HashMap::new(),
        loaded: HashMap::new(),
        slots: HashMap::new(),
        referenced: Vec::new(),
    };
    loader.intern(node(Kind::Anything));
    loader.intern(node(Kind::Nothing));
    let root = loader.schema(loader.references.root())?;
    // References are queued, so that only the nesting of the text uses stack.
    let mut targets = Vec::new();
    while let Some(location) = loader.referenced.get(targets.len()).copied() {
        if !loader.loaded.contains_key(&location.identity()) {
            loader.references.charge_copy(location)?;
        }
        targets.push(loader.schema(location)?);
    }
    let mut nodes: Vec<_> = (0..loader.ids.len()).map(|_| node(Kind::Nothing)).collect();
    for (node, id) in loader.ids {
        nodes[id as usize] = node;
    }
    shorten_chains(&nodes, &mut targets);
    Ok(Graph {
        root,
        nodes,
        targets,
    })
}

struct Loader<'a> {
    references: References<'a>,
    is_strict: bool,
    ids: HashMap<Node, Id>,
    loaded: HashMap<Identity, Id>,
    /// Indexes into `referenced`.
    slots: HashMap<Identity, usize>,
    referenced: Vec<Location<'a>>,
}

impl<'a> Loader<'a> {
    /// The parser has bounded the depth.
    fn schema(&mut self, location: Location<'a>) -> Result<Id, SchemaError> {
        match location.json {
            Json::Bool(true) => return Ok(ANYTHING),
            Json::Bool(false) => return Ok(NOTHING),
            Json::Object(members) if members.is_empty() => return Ok(ANYTHING),
            Json::Object(_) => {}
            _ => {
                self.refuse(location, "must be a schema: an object or a boolean")?;
                return Ok(ANYTHING);
            }
        }
        let location = self.references.descend(location, location)?;
        if let Some(id) = self.loaded.get(&location.identity()) {
            return Ok(*id);
        }
        let node = match location.get("$ref") {
            Some(uri) if !location.draft.is_modern() => node(self.reference("$ref", uri)?),
            _ => self.keywords(location)?,
        };
        let id = self.intern(node);
        self.loaded.insert(location.identity(), id);
        Ok(id)
    }

    fn keywords(&mut self, location: Location<'a>) -> Result<Node, SchemaError> {
        self.annotations(location)?;
        let mut parts = Vec::new();
        self.constants(location, &mut parts)?;
        self.applicators(location, &mut parts)?;
        // Last, because `unevaluatedProperties` and `unevaluatedItems` depend on all other parts.
        self.types(location, &mut parts)?;
        let mut whole = match parts.len() {
            0 => node(Kind::Anything),
            1 => parts.remove(0),
            _ => self.implied(Criterion::All, parts),
        };
        let default = location.json.get("default");
        whole.has_default =
            default.is_some_and(|it| *it != Json::Null || !location.draft.is_modern());
        whole.is_connect_bytes =
            location.json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        Ok(whole)
    }

    fn annotations(&mut self, location: Location<'a>) -> Result<(), SchemaError> {
        for keyword in [
            "title",
            "description",
            "format",
            location.draft.id_keyword(),
        ] {
            self.string(location.get(keyword))?;
        }
        if location.draft >= Draft::V7 {
            self.flag(location.get("readOnly"))?;
            self.flag(location.get("writeOnly"))?;
        }
        if location.draft.is_modern() && !location.is_imported {
            self.flag(location.get("deprecated"))?;
            self.named_schemas(location.get("$defs"))?;
        }
        Ok(())
    }

    fn constants(
        &mut self,
        location: Location<'a>,
        parts: &mut Vec<Node>,
    ) -> Result<(), SchemaError> {
        if let Some(value) = location
            .get("const")
            .filter(|_| location.draft >= Draft::V6)
        {
            parts.push(node(Kind::Const(self.constant(value.json)?)));
        }
        if let Some(list) = self.list(location.get("enum"))? {
            let mut values = Vec::new();
            for value in list {
                values.push(self.constant(value)?);
            }
            values.sort_unstable();
            values.dedup();
            parts.push(node(Kind::Enum(values)));
        }
        Ok(())
    }

    /// Charges for the size, because references into constants could otherwise copy one value at each level of nesting.
    fn constant(&mut self, value: &Json) -> Result<String, SchemaError> {
        let text = text::canonical(value);
        let is_nested = matches!(value, Json::Array(_) | Json::Object(_));
        let cost = if is_nested { 3 * text.len() } else { 0 };
        self.references.budget.take(cost)?;
        Ok(text)
    }

    fn applicators(
        &mut self,
        location: Location<'a>,
        parts: &mut Vec<Node>,
    ) -> Result<(), SchemaError> {
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            if let Some(uri) = location.get(keyword).filter(|_| location.draft.is_modern()) {
                parts.push(node(self.reference(keyword, uri)?));
            }
        }
        for (keyword, criterion) in [
            ("allOf", Criterion::All),
            ("anyOf", Criterion::Any),
            ("oneOf", Criterion::One),
        ] {
            if let Some(members) = self.schemas(location.get(keyword))? {
                parts.push(node(Kind::Combined(Combined {
                    criterion,
                    members,
                    is_implied: false,
                })));
            }
        }
        if let Some(id) = self.optional(location.get("not"))? {
            parts.push(node(Kind::Not(id)));
        }
        if location.draft >= Draft::V7 {
            let mut ids = [None; 3];
            for (id, keyword) in ids.iter_mut().zip(["if", "then", "else"]) {
                *id = self.optional(location.get(keyword))?;
            }
            if ids[0].is_some() || (ids != [None; 3] && !location.draft.is_modern()) {
                parts.push(node(Kind::Conditional(ids)));
            }
        }
        Ok(())
    }

    fn types(&mut self, location: Location<'a>, parts: &mut Vec<Node>) -> Result<(), SchemaError> {
        let stated = self.stated_types(location)?;
        for it in Type::WITH_KEYWORDS {
            let is_stated =
                stated.contains(&it) || (it == Type::Number && stated.contains(&Type::Integer));
            if !is_stated && it.has_keywords(location) {
                parts.push(node(self.of_type(it, location)?));
            }
        }
        let mut typed = Vec::new();
        for it in stated {
            typed.push(Node {
                is_typed: true,
                ..node(self.of_type(it, location)?)
            });
        }
        match location.json.get("type") {
            Some(Json::Array(_)) => parts.push(self.implied(Criterion::Any, typed)),
            _ => parts.append(&mut typed),
        }
        Ok(())
    }

    fn stated_types(&self, location: Location<'a>) -> Result<Vec<Type>, SchemaError> {
        let names = match location.json.get("type") {
            Some(Json::Array(names)) => names.as_slice(),
            Some(name) => std::slice::from_ref(name),
            None => &[],
        };
        let mut types = Vec::new();
        for name in names {
            match name.as_str().and_then(Type::of_name) {
                Some(it) if types.contains(&it) => {}
                Some(it) => types.push(it),
                None => self.refuse(
                    location.at(name),
                    "must be one of the types array, boolean, integer, null, number, object and string",
                )?,
            }
        }
        Ok(types)
    }

    fn reference(&mut self, keyword: &str, location: Location<'a>) -> Result<Kind, SchemaError> {
        let Some(uri) = self.string(Some(location))? else {
            return Ok(Kind::Anything);
        };
        match self.references.resolve(location, keyword, uri)? {
            Target::Schema(target) => {
                let slot = self.slots.entry(target.identity()).or_insert_with(|| {
                    self.referenced.push(target);
                    self.referenced.len() - 1
                });
                Ok(Kind::Reference(*slot))
            }
            Target::MetaSchema => Ok(Kind::MetaSchema),
            Target::Missing => {
                let problem = format!(
                    "is `{}`, which is neither in the schema nor in its references; correct it, or add a reference with that name",
                    Brief(uri)
                );
                self.refuse(location, &problem)?;
                Ok(Kind::Unresolved(uri.to_owned()))
            }
        }
    }

    fn implied(&mut self, criterion: Criterion, parts: Vec<Node>) -> Node {
        node(Kind::Combined(Combined {
            criterion,
            members: parts.into_iter().map(|it| self.intern(it)).collect(),
            is_implied: true,
        }))
    }

    fn intern(&mut self, node: Node) -> Id {
        let next = self.ids.len() as Id;
        *self.ids.entry(node).or_insert(next)
    }

    fn optional(&mut self, location: Option<Location<'a>>) -> Result<Option<Id>, SchemaError> {
        location.map(|it| self.schema(it)).transpose()
    }

    fn schemas(&mut self, location: Option<Location<'a>>) -> Result<Option<Vec<Id>>, SchemaError> {
        let Some((location, items)) = location.zip(self.list(location)?) else {
            return Ok(None);
        };
        let mut ids = Vec::new();
        for item in items {
            ids.push(self.schema(location.at(item))?);
        }
        Ok(Some(ids))
    }

    fn named_schemas(
        &mut self,
        map: Option<Location<'a>>,
    ) -> Result<Vec<(String, Id)>, SchemaError> {
        let mut schemas = Vec::new();
        for (name, location) in self.members(map)? {
            schemas.push((name.to_owned(), self.schema(location)?));
        }
        Ok(schemas)
    }

    /// Sorted by name.
    fn members(
        &self,
        location: Option<Location<'a>>,
    ) -> Result<Vec<(&'a str, Location<'a>)>, SchemaError> {
        let members = self.read(location, Json::as_object, "must be an object")?;
        let Some((location, members)) = location.zip(members) else {
            return Ok(Vec::new());
        };
        let members = members.iter().map(|it| (it.0.as_str(), location.at(&it.1)));
        let mut members: Vec<_> = members.collect();
        members.sort_unstable_by_key(|it| it.0);
        Ok(members)
    }

    fn list(&self, location: Option<Location<'a>>) -> Result<Option<&'a [Json]>, SchemaError> {
        self.read(location, Json::as_array, "must be an array")
    }

    fn string(&self, location: Option<Location<'a>>) -> Result<Option<&'a str>, SchemaError> {
        self.read(location, Json::as_str, "must be a string")
    }

    fn flag(&self, location: Option<Location<'a>>) -> Result<bool, SchemaError> {
        let value = |it: &Json| matches!(it, Json::Bool(_)).then(|| *it == Json::Bool(true));
        Ok(self.read(location, value, "must be true or false")? == Some(true))
    }

    fn read<T>(
        &self,
        location: Option<Location<'a>>,
        convert: fn(&'a Json) -> Option<T>,
        problem: &str,
    ) -> Result<Option<T>, SchemaError> {
        let value = location.and_then(|it| convert(it.json));
        if let (Some(location), None) = (location, &value) {
            self.refuse(location, problem)?;
        }
        Ok(value)
    }

    /// Fails only if the load is strict.
    fn refuse(&self, location: Location<'a>, problem: &str) -> Result<(), SchemaError> {
        if !self.is_strict || location.is_imported {
            return Ok(());
        }
        let pointer = self.references.pointer_to(location.json);
        Err(SchemaError::Invalid(format!("`{pointer}` {problem}")))
    }
}

fn node(kind: Kind) -> Node {
    Node {
        weight: 1 + kind.weight() as u32,
        kind,
        is_typed: false,
        has_default: false,
        is_connect_bytes: false,
    }
}

/// Makes each target the end of its chain of references. A cycle of nothing but references constrains nothing.
fn shorten_chains(nodes: &[Node], targets: &mut [Id]) {
    for first in 0..targets.len() {
        let mut chain = vec![first];
        // A slot on the chain holds `ANYTHING`, which is where a cycle then ends.
        let mut end = std::mem::replace(&mut targets[first], ANYTHING);
        while let Kind::Reference(slot) = nodes[end as usize].kind {
            chain.push(slot);
            end = std::mem::replace(&mut targets[slot], ANYTHING);
        }
        chain.into_iter().for_each(|slot| targets[slot] = end);
    }
}
