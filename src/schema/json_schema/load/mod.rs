//! Builds the [`Graph`] of a schema, and checks its keywords on the way.
//!
//! This file has what any schema may contain, and [`types`] the keywords of each type. Like Confluent, it checks only
//! what a keyword or a reference leads to. A lenient load ignores a keyword that a strict one refuses.

mod types;

use std::collections::HashMap;

use self::types::Type;
use super::graph::{Combined, Criterion, Graph, Id, Kind, Node};
use super::references::{Draft, Identity, Place, References, Target};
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
    while let Some(place) = loader.referenced.get(targets.len()).copied() {
        if !loader.loaded.contains_key(&place.identity()) {
            loader.references.charge_copy(place)?;
        }
        targets.push(loader.schema(place)?);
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
    referenced: Vec<Place<'a>>,
}

impl<'a> Loader<'a> {
    /// The parser has bounded the depth.
    fn schema(&mut self, place: Place<'a>) -> Result<Id, SchemaError> {
        match place.json {
            Json::Bool(true) => return Ok(ANYTHING),
            Json::Bool(false) => return Ok(NOTHING),
            Json::Object(members) if members.is_empty() => return Ok(ANYTHING),
            Json::Object(_) => {}
            _ => {
                self.refuse(place, "must be a schema: an object or a boolean")?;
                return Ok(ANYTHING);
            }
        }
        let place = self.references.descend(place, place)?;
        if let Some(id) = self.loaded.get(&place.identity()) {
            return Ok(*id);
        }
        let node = match place.get("$ref") {
            Some(uri) if !place.draft.is_modern() => node(self.reference("$ref", uri)?),
            _ => self.keywords(place)?,
        };
        let id = self.intern(node);
        self.loaded.insert(place.identity(), id);
        Ok(id)
    }

    fn keywords(&mut self, place: Place<'a>) -> Result<Node, SchemaError> {
        self.annotations(place)?;
        let mut parts = Vec::new();
        self.constants(place, &mut parts)?;
        self.applicators(place, &mut parts)?;
        // Last, because `unevaluatedProperties` and `unevaluatedItems` depend on all other parts.
        self.types(place, &mut parts)?;
        let mut whole = match parts.len() {
            0 => node(Kind::Anything),
            1 => parts.remove(0),
            _ => self.implied(Criterion::All, parts),
        };
        let default = place.json.get("default");
        whole.has_default = default.is_some_and(|it| *it != Json::Null || !place.draft.is_modern());
        whole.is_connect_bytes =
            place.json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        Ok(whole)
    }

    fn annotations(&mut self, place: Place<'a>) -> Result<(), SchemaError> {
        for keyword in ["title", "description", "format", place.draft.id_keyword()] {
            self.string(place.get(keyword))?;
        }
        if place.draft >= Draft::V7 {
            self.flag(place.get("readOnly"))?;
            self.flag(place.get("writeOnly"))?;
        }
        if place.draft.is_modern() && !place.is_imported {
            self.flag(place.get("deprecated"))?;
            self.named_schemas(place.get("$defs"))?;
        }
        Ok(())
    }

    fn constants(&mut self, place: Place<'a>, parts: &mut Vec<Node>) -> Result<(), SchemaError> {
        if let Some(value) = place.get("const").filter(|_| place.draft >= Draft::V6) {
            parts.push(node(Kind::Const(self.constant(value.json)?)));
        }
        if let Some(list) = self.list(place.get("enum"))? {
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

    fn applicators(&mut self, place: Place<'a>, parts: &mut Vec<Node>) -> Result<(), SchemaError> {
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            if let Some(uri) = place.get(keyword).filter(|_| place.draft.is_modern()) {
                parts.push(node(self.reference(keyword, uri)?));
            }
        }
        for (keyword, criterion) in [
            ("allOf", Criterion::All),
            ("anyOf", Criterion::Any),
            ("oneOf", Criterion::One),
        ] {
            if let Some(members) = self.schemas(place.get(keyword))? {
                parts.push(node(Kind::Combined(Combined {
                    criterion,
                    members,
                    is_implied: false,
                })));
            }
        }
        if let Some(id) = self.optional(place.get("not"))? {
            parts.push(node(Kind::Not(id)));
        }
        if place.draft >= Draft::V7 {
            let mut ids = [None; 3];
            for (id, keyword) in ids.iter_mut().zip(["if", "then", "else"]) {
                *id = self.optional(place.get(keyword))?;
            }
            if ids[0].is_some() || (ids != [None; 3] && !place.draft.is_modern()) {
                parts.push(node(Kind::Conditional(ids)));
            }
        }
        Ok(())
    }

    fn types(&mut self, place: Place<'a>, parts: &mut Vec<Node>) -> Result<(), SchemaError> {
        let stated = self.stated_types(place)?;
        for it in Type::WITH_KEYWORDS {
            let is_stated =
                stated.contains(&it) || (it == Type::Number && stated.contains(&Type::Integer));
            if !is_stated && it.has_keywords(place) {
                parts.push(node(self.of_type(it, place)?));
            }
        }
        let mut typed = Vec::new();
        for it in stated {
            typed.push(Node {
                is_typed: true,
                ..node(self.of_type(it, place)?)
            });
        }
        match place.json.get("type") {
            Some(Json::Array(_)) => parts.push(self.implied(Criterion::Any, typed)),
            _ => parts.append(&mut typed),
        }
        Ok(())
    }

    fn stated_types(&self, place: Place<'a>) -> Result<Vec<Type>, SchemaError> {
        let names = match place.json.get("type") {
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
                    place.at(name),
                    "must be one of the types array, boolean, integer, null, number, object and string",
                )?,
            }
        }
        Ok(types)
    }

    fn reference(&mut self, keyword: &str, place: Place<'a>) -> Result<Kind, SchemaError> {
        let Some(uri) = self.string(Some(place))? else {
            return Ok(Kind::Anything);
        };
        match self.references.resolve(place, keyword, uri)? {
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
                self.refuse(place, &problem)?;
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

    fn optional(&mut self, place: Option<Place<'a>>) -> Result<Option<Id>, SchemaError> {
        place.map(|it| self.schema(it)).transpose()
    }

    fn schemas(&mut self, place: Option<Place<'a>>) -> Result<Option<Vec<Id>>, SchemaError> {
        let Some((place, items)) = place.zip(self.list(place)?) else {
            return Ok(None);
        };
        let mut ids = Vec::new();
        for item in items {
            ids.push(self.schema(place.at(item))?);
        }
        Ok(Some(ids))
    }

    fn named_schemas(&mut self, map: Option<Place<'a>>) -> Result<Vec<(String, Id)>, SchemaError> {
        let mut schemas = Vec::new();
        for (name, place) in self.members(map)? {
            schemas.push((name.to_owned(), self.schema(place)?));
        }
        Ok(schemas)
    }

    /// Sorted by name.
    fn members(&self, place: Option<Place<'a>>) -> Result<Vec<(&'a str, Place<'a>)>, SchemaError> {
        let members = self.read(place, Json::as_object, "must be an object")?;
        let Some((place, members)) = place.zip(members) else {
            return Ok(Vec::new());
        };
        let members = members.iter().map(|it| (it.0.as_str(), place.at(&it.1)));
        let mut members: Vec<_> = members.collect();
        members.sort_unstable_by_key(|it| it.0);
        Ok(members)
    }

    fn list(&self, place: Option<Place<'a>>) -> Result<Option<&'a [Json]>, SchemaError> {
        self.read(place, Json::as_array, "must be an array")
    }

    fn string(&self, place: Option<Place<'a>>) -> Result<Option<&'a str>, SchemaError> {
        self.read(place, Json::as_str, "must be a string")
    }

    fn flag(&self, place: Option<Place<'a>>) -> Result<bool, SchemaError> {
        let value = |it: &Json| matches!(it, Json::Bool(_)).then(|| *it == Json::Bool(true));
        Ok(self.read(place, value, "must be true or false")? == Some(true))
    }

    fn read<T>(
        &self,
        place: Option<Place<'a>>,
        convert: fn(&'a Json) -> Option<T>,
        problem: &str,
    ) -> Result<Option<T>, SchemaError> {
        let value = place.and_then(|it| convert(it.json));
        if let (Some(place), None) = (place, &value) {
            self.refuse(place, problem)?;
        }
        Ok(value)
    }

    /// Fails only if the load is strict.
    fn refuse(&self, place: Place<'a>, problem: &str) -> Result<(), SchemaError> {
        if !self.is_strict || place.is_imported {
            return Ok(());
        }
        let pointer = self.references.pointer_to(place.json);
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
