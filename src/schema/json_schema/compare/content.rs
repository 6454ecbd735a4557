//! The rules for objects and arrays.
//!
//! A content model says what a schema allows beyond the properties or items that it lists: anything (open), nothing
//! (closed), or what meets another schema (partially open).

use std::collections::hash_map::Entry;

use super::rules::first_missing;
use super::{Check, Stop};
use crate::json_schema::graph::{Array, Graph, Id, Kind, Object, Rest, find};
use crate::json_schema::pattern::Matcher;
use crate::json_schema::text::Segment::{self, Here, Item, Items, OtherProperties, Property};
use crate::{SchemaError, Sides};

#[derive(Clone, Copy, PartialEq)]
enum Model {
    Open,
    Closed,
    Partial(Id),
}

impl Model {
    fn of_schema(graph: &Graph, id: Id) -> Self {
        match graph.node(id).kind {
            Kind::Anything => Self::Open,
            Kind::Nothing => Self::Closed,
            _ => Self::Partial(id),
        }
    }

    fn of_rest(graph: &Graph, rest: Rest) -> Self {
        (rest.additional.or(rest.unevaluated)).map_or(Self::Open, |it| Self::of_schema(graph, it))
    }
}

/// The names of what differs between the rules for properties and those for items.
struct Names {
    noun: &'static str,
    /// The keyword, and the rules for forbidding and for constraining what it allowed.
    additional: [&'static str; 3],
    unevaluated: [&'static str; 3],
    removed_from_closed: &'static str,
    removed_not_covered: &'static str,
    added_not_covered: &'static str,
}

const PROPERTIES: Names = Names {
    noun: "properties",
    additional: [
        "additional",
        "ADDITIONAL_PROPERTIES_REMOVED",
        "ADDITIONAL_PROPERTIES_NARROWED",
    ],
    unevaluated: [
        "unevaluated",
        "UNEVALUATED_PROPERTIES_REMOVED",
        "UNEVALUATED_PROPERTIES_NARROWED",
    ],
    removed_from_closed: "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    removed_not_covered: "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    added_not_covered: "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
};

const ITEMS: Names = Names {
    noun: "items",
    additional: [
        "additional",
        "ADDITIONAL_ITEMS_REMOVED",
        "ADDITIONAL_ITEMS_NARROWED",
    ],
    unevaluated: [
        "unevaluated",
        "UNEVALUATED_ITEMS_REMOVED",
        "UNEVALUATED_ITEMS_NARROWED",
    ],
    removed_from_closed: "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    removed_not_covered: "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    added_not_covered: "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
};

impl<'a> Check<'_, 'a> {
    pub(super) fn objects(&mut self, written: &'a Object, read: &'a Object) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        let [_, reader_graph] = self.comparison.graphs_of(self.pair);
        for (name, id) in &written.properties {
            let at = Property(name);
            let Some(read_id) = find(&read.properties, name) else {
                for model in self.models(reader_graph, read, name)? {
                    self.removed(&PROPERTIES, at, *id, model)?;
                }
                continue;
            };
            if self.must_be_written(read, name, *read_id) && !written.requires(name) {
                let predicate = format_args!(
                    "is required in the {reader} schema, but optional in the {writer} schema; make it optional in both"
                );
                self.fail("REQUIRED_ATTRIBUTE_ADDED", at, predicate)?;
            }
            self.require(at, *id, *read_id)?;
        }
        for (name, id) in &read.properties {
            if find(&written.properties, name).is_none() {
                let is_needed = self.must_be_written(read, name, *id);
                self.property_added(written, name, *id, is_needed)?;
            }
        }
        self.dependencies(written, read)?;
        self.rests(&PROPERTIES, OtherProperties, written.rest, read.rest)?;
        self.bounds(&written.bounds, &read.bounds)
    }

    /// Confluent sees no default beside or behind a `$ref`.
    fn must_be_written(&self, read: &Object, name: &str, id: Id) -> bool {
        let [_, graph] = self.comparison.graphs_of(self.pair);
        read.requires(name) && (graph.resolve(id) != id || !graph.node(id).has_default)
    }

    fn property_added(
        &mut self,
        written: &'a Object,
        name: &'a str,
        id: Id,
        is_needed: bool,
    ) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        let [graph, _] = self.comparison.graphs_of(self.pair);
        let at = Property(name);
        // Confluent calls an object with `patternProperties` not open, even for names that no pattern matches.
        let is_open = written.patterns.is_empty()
            && written.rest.additional.is_none()
            && Model::of_rest(graph, written.rest) == Model::Open;
        if is_open && self.reader(id).kind == Kind::Anything {
            return Ok(());
        }
        if is_open && !is_needed {
            let predicate = format_args!(
                "is only in the {reader} schema, and the {writer} schema allows any value under that name; objects can gain properties only if they have `\"additionalProperties\": false`"
            );
            return self.fail("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", at, predicate);
        }
        for model in self.models(graph, written, name)? {
            self.added(&PROPERTIES, at, model, id)?;
        }
        let rule = match (is_needed, is_open) {
            (false, _) => return Ok(()),
            (true, true) => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
            (true, false) => "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
        };
        let predicate = format_args!(
            "is required in the {reader} schema and has no default, but the {writer} schema lacks it"
        );
        self.fail(rule, at, predicate)
    }

    /// Returns the content models for a property that `object` does not list. A pattern that cannot be run may or may
    /// not match, so there can be several.
    fn models(
        &mut self,
        graph: &Graph,
        object: &'a Object,
        name: &str,
    ) -> Result<Vec<Model>, SchemaError> {
        let mut models = Vec::new();
        for (pattern, id) in &object.patterns {
            let steps = &mut *self.comparison.steps;
            steps.take(1 + pattern.len() / 64)?;
            let matcher = match self.comparison.matchers.entry(pattern) {
                Entry::Occupied(it) => it.into_mut(),
                Entry::Vacant(it) => it.insert(Matcher::new(pattern, steps)?),
            };
            match matcher
                .as_mut()
                .map(|it| it.is_match(name, steps))
                .transpose()?
            {
                Some(false) => {}
                Some(true) => return Ok([models, vec![Model::Partial(*id)]].concat()),
                None => models.push(Model::Partial(*id)),
            }
        }
        models.push(match object.rest.additional {
            Some(id) if graph.node(id).kind != Kind::Nothing => Model::Partial(id),
            _ => match Model::of_rest(graph, object.rest) {
                Model::Open if !object.patterns.is_empty() => Model::Closed,
                model => model,
            },
        });
        Ok(models)
    }

    fn dependencies(&mut self, written: &'a Object, read: &'a Object) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        for (name, needed) in &read.dependent_names {
            let before = find(&written.dependent_names, name);
            let Some(other) = first_missing(needed, before.map_or(&[], |it| it)) else {
                continue;
            };
            let rule = match before.filter(|it| !it.is_empty()) {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(it) if first_missing(it, needed).is_none() => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            let predicate = format_args!(
                "needs `{other}` beside it in the {reader} schema, but not in the {writer} schema"
            );
            self.fail(rule, Property(name), predicate)?;
        }
        for (name, id) in &read.dependent_schemas {
            if let Some(before) = find(&written.dependent_schemas, name) {
                self.require(Here, *before, *id)?;
            } else {
                let predicate = format_args!(
                    "has a dependent schema in the {reader} schema, but none in the {writer} schema"
                );
                self.fail("DEPENDENCY_SCHEMA_ADDED", Property(name), predicate)?;
            }
        }
        Ok(())
    }

    pub(super) fn arrays(&mut self, written: &Array, read: &Array) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        match (written.items, read.items) {
            (Some(written), Some(read)) => _ = self.require(Items, written, read)?,
            (None, Some(_)) => {
                let predicate = format_args!(
                    "has one schema for all its items in the {reader} schema, but none in the {writer} schema"
                );
                self.fail("SCHEMA_ADDED", Here, predicate)?;
            }
            (_, None) => {}
        }
        self.tuples(written, read)?;
        self.rests(&ITEMS, Items, written.rest, read.rest)?;
        if read.is_unique && !written.is_unique {
            let predicate = format_args!(
                "must have unique items in the {reader} schema, but not in the {writer} schema"
            );
            self.fail("UNIQUE_ITEMS_ADDED", Here, predicate)?;
        }
        self.bounds(&written.bounds, &read.bounds)
    }

    fn tuples(&mut self, written: &Array, read: &Array) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        let [writer_graph, reader_graph] = self.comparison.graphs_of(self.pair);
        for (index, id) in written.tuple.iter().enumerate() {
            let model = Model::of_rest(reader_graph, read.rest);
            match read.tuple.get(index) {
                Some(read_id) => _ = self.require(Item(index), *id, *read_id)?,
                None => self.removed(&ITEMS, Item(index), *id, model)?,
            }
        }
        for (index, id) in read.tuple.iter().enumerate().skip(written.tuple.len()) {
            match Model::of_rest(writer_graph, written.rest) {
                Model::Open if self.reader(*id).kind != Kind::Anything => {
                    let predicate = format_args!(
                        "is only in the {reader} schema, and the {writer} schema allows any value there; tuples can gain items only if they forbid additional ones"
                    );
                    self.fail("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", Item(index), predicate)?;
                }
                model => self.added(&ITEMS, Item(index), model, *id)?,
            }
        }
        Ok(())
    }

    /// Checks a property or item that only the writer lists. `model` is the reader's.
    fn removed(
        &mut self,
        names: &Names,
        at: Segment<'a>,
        id: Id,
        model: Model,
    ) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        let (rule, verb) = match model {
            Model::Closed if self.writer(id).kind != Kind::Nothing => {
                (names.removed_from_closed, "allows no")
            }
            Model::Partial(rest) if !self.require(at, id, rest)? => {
                (names.removed_not_covered, "does not allow such values for")
            }
            _ => return Ok(()),
        };
        let noun = names.noun;
        let predicate = format_args!(
            "is only in the {writer} schema, and the {reader} schema {verb} {noun} that it does not list"
        );
        self.fail(rule, at, predicate)
    }

    /// Checks a property or item that only the reader lists. `model` is the writer's.
    fn added(&mut self, names: &Names, at: Segment<'a>, model: Model, id: Id) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        match model {
            Model::Partial(rest) if !self.require(at, rest, id)? => {
                let noun = names.noun;
                let predicate = format_args!(
                    "is only in the {reader} schema, and refuses values that the {writer} schema allows for {noun} that it does not list"
                );
                self.fail(names.added_not_covered, at, predicate)
            }
            _ => Ok(()),
        }
    }

    fn rests(
        &mut self,
        names: &Names,
        at: Segment<'a>,
        written: Rest,
        read: Rest,
    ) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        let [writer_graph, reader_graph] = self.comparison.graphs_of(self.pair);
        for ([adjective, forbidden, narrowed], written, read) in [
            (names.additional, written.additional, read.additional),
            (names.unevaluated, written.unevaluated, read.unevaluated),
        ] {
            let written = written.map(|it| (it, Model::of_schema(writer_graph, it)));
            let read = read.map(|it| (it, Model::of_schema(reader_graph, it)));
            let (rule, verb) = match (written, read) {
                (Some((_, Model::Closed)), _) | (_, None | Some((_, Model::Open))) => continue,
                (_, Some((_, Model::Closed))) => (forbidden, "allows no"),
                (None, Some(_)) => (narrowed, "constrains"),
                (Some((_, Model::Open)), _) if adjective == "unevaluated" => {
                    (narrowed, "constrains")
                }
                (Some((written, _)), Some((read, _))) => {
                    self.require(at, written, read)?;
                    continue;
                }
            };
            let noun = names.noun;
            let predicate = format_args!(
                "{verb} {adjective} {noun} in the {reader} schema, unlike in the {writer} schema"
            );
            self.fail(rule, Here, predicate)?;
        }
        Ok(())
    }
}
