//! Checks a record against a schema.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Mutex;

use fancy_regex::{Regex, RegexBuilder};

use super::graph::{
    self, Array, Bound, Combined, Criterion, Graph, Id, Kind, Number, Object, Text,
};
use super::text::{self, Brief, Segment};
use super::{Budget, pattern};
use crate::SchemaError;
use crate::decimal::Decimal;
use crate::json::Json;
use crate::limits::{self, COMPARISON_STEPS_MAX};

const STEPS_PER_BYTE: usize = 64;
/// What compiling a pattern costs.
const PATTERN_STEPS: usize = 1_000;
const CACHED_PATTERNS_MAX: usize = 256;

/// The patterns that earlier records have compiled.
#[derive(Default)]
pub(super) struct Patterns(Mutex<HashMap<String, Regex>>);

impl Patterns {
    fn replace(&self, patterns: HashMap<String, Regex>) -> HashMap<String, Regex> {
        let kept = self.0.lock();
        kept.map(|mut it| std::mem::replace(&mut *it, patterns))
            .unwrap_or_default()
    }
}

pub(super) fn validate(
    graph: &Graph,
    patterns: &Patterns,
    record: &Json,
    size_bytes: usize,
) -> Result<(), SchemaError> {
    let mut validator = Validator {
        graph,
        budget: Budget {
            left: COMPARISON_STEPS_MAX + STEPS_PER_BYTE * size_bytes,
            problem: "validating the record takes too many steps; simplify the schema",
        },
        patterns: patterns.replace(HashMap::new()),
        path: Vec::new(),
        evaluated: Vec::new(),
        depth: 0,
    };
    let outcome = validator.schema(graph.root, record);
    if validator.patterns.len() <= CACHED_PATTERNS_MAX {
        patterns.replace(validator.patterns);
    }
    outcome.map_err(|it| match it {
        Failure::Mismatch { sentence, .. } => SchemaError::Invalid(sentence),
        Failure::Error(error) => error,
    })
}

enum Failure {
    /// `progress` ranks the failures of alternatives: the one that got furthest is likely the one that was meant.
    Mismatch {
        sentence: String,
        progress: usize,
    },
    Error(SchemaError),
}

impl From<SchemaError> for Failure {
    fn from(error: SchemaError) -> Self {
        Self::Error(error)
    }
}

type Outcome = Result<(), Failure>;

struct Validator<'a, 'g> {
    graph: &'g Graph,
    budget: Budget,
    patterns: HashMap<String, Regex>,
    path: Vec<Segment<'a>>,
    /// The indexes of the current value's members or items that a subschema has accepted.
    evaluated: Vec<usize>,
    depth: usize,
}

impl<'a, 'g: 'a> Validator<'a, 'g> {
    fn schema(&mut self, id: Id, value: &'a Json) -> Outcome {
        let (start, depth) = (self.evaluated.len(), self.depth);
        self.depth = limits::deeper(depth)?;
        let outcome = self.node(id, value, start);
        self.depth = depth;
        if outcome.is_err() {
            self.evaluated.truncate(start);
        }
        outcome
    }

    fn child(&mut self, at: Segment<'a>, id: Id, value: &'a Json) -> Outcome {
        let start = self.evaluated.len();
        self.path.push(at);
        let outcome = self.schema(id, value);
        self.path.pop();
        self.evaluated.truncate(start);
        outcome
    }

    /// `start` is where this node's entries in `evaluated` begin.
    fn node(&mut self, id: Id, value: &'a Json, start: usize) -> Outcome {
        let node = self.graph.node(id);
        self.budget.take(match value {
            Json::String(text) | Json::Number(text) => 1 + text.len() / 16,
            _ => 1,
        })?;
        match (&node.kind, value) {
            (Kind::Anything, _) | (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => {
                Ok(())
            }
            (Kind::MetaSchema, Json::Object(_) | Json::Bool(_)) => Ok(()),
            (Kind::Nothing, _) => self.fail(format_args!("is not allowed by the schema")),
            (Kind::String(it), Json::String(text)) => self.string(it, text),
            (Kind::Number(it), Json::Number(text)) => self.number(it, text),
            (Kind::Object(it), Json::Object(members)) => self.object(it, value, members, start),
            (Kind::Array(it), Json::Array(items)) => self.array(it, items, start),
            (Kind::Const(it), _) => self.constant(std::slice::from_ref(it), value),
            (Kind::Enum(values), _) => self.constant(values, value),
            (Kind::Combined(it), _) => self.combined(it, value, start),
            (Kind::Not(id), _) => match passes(self.schema(*id, value))? {
                true => self.fail(format_args!("matches the schema under `not`")),
                false => Ok(()),
            },
            (Kind::Conditional([None, ..]), _) => Ok(()),
            (Kind::Conditional([Some(test), then, otherwise]), _) => {
                let is_met = passes(self.schema(*test, value))?;
                (if is_met { then } else { otherwise }).map_or(Ok(()), |it| self.schema(it, value))
            }
            (Kind::Unresolved(uri), _) => Err(unusable("`$ref`", uri, &"it leads nowhere").into()),
            (kind, _) if node.is_typed || *kind == Kind::MetaSchema => {
                self.mismatch(0, format_args!("must be {}", kind.name()))
            }
            _ => Ok(()),
        }
    }

    fn combined(&mut self, combined: &Combined, value: &'a Json, start: usize) -> Outcome {
        let mut matches = 0;
        let mut best: Option<(String, usize)> = None;
        for id in &combined.members {
            let outcome = match combined.is_implied && self.graph.resolve(*id) == *id {
                true => self.node(*id, value, start),
                false => self.schema(*id, value),
            };
            match outcome {
                Ok(()) => matches += 1,
                Err(Failure::Mismatch { sentence, progress })
                    if combined.criterion != Criterion::All =>
                {
                    if progress > best.as_ref().map_or(2 * self.path.len(), |it| it.1) {
                        best = Some((sentence, progress));
                    }
                }
                failure => return failure,
            }
        }
        match (combined.criterion, matches, best) {
            (Criterion::All, ..) | (_, 1, _) | (Criterion::Any, 2.., _) => Ok(()),
            (_, 2.., _) => self.fail(format_args!("matches more than one alternative of `oneOf`")),
            (_, _, Some((sentence, progress))) => Err(Failure::Mismatch { sentence, progress }),
            (_, _, None) => self.mismatch(0, format_args!("has none of the allowed types")),
        }
    }

    fn constant(&mut self, allowed: &[String], value: &Json) -> Outcome {
        match allowed {
            _ if graph::contains(allowed, &self.canonical(value)?) => Ok(()),
            [only] => self.fail(format_args!("must be {}", Brief(only))),
            _ => self.fail(format_args!("must be one of the values of its `enum`")),
        }
    }

    fn string(&mut self, schema: &'g Text, text: &str) -> Outcome {
        for (bound, limit) in &schema.bounds {
            self.count(*bound, limit, text.chars().count())?;
        }
        match &schema.pattern {
            Some(pattern) if !self.is_match(pattern, text)? => {
                self.fail(format_args!("must match the pattern `{}`", Brief(pattern)))
            }
            _ => Ok(()),
        }
    }

    fn number(&mut self, schema: &Number, text: &str) -> Outcome {
        let number = Decimal::new(text);
        if schema.is_integer && !number.is_integer() {
            return self.fail(format_args!("must be an integer"));
        }
        for (bound, limit) in &schema.bounds {
            let is_exclusive = bound.is_exclusive() || schema.exclusive.contains(bound);
            self.bound(*bound, is_exclusive, limit, &number)?;
        }
        match &schema.multiple_of {
            Some(divisor) if !number.is_multiple_of(divisor) => {
                self.fail(format_args!("must be a multiple of {divisor}"))
            }
            _ => Ok(()),
        }
    }

    fn object(
        &mut self,
        schema: &'g Object,
        value: &'a Json,
        members: &'a [(String, Json)],
        start: usize,
    ) -> Outcome {
        self.names(schema, members)?;
        for (index, (name, member)) in members.iter().enumerate() {
            let mut ids: Vec<Id> = graph::find(&schema.properties, name)
                .copied()
                .into_iter()
                .collect();
            for (pattern, id) in &schema.patterns {
                ids.extend(self.is_match(pattern, name)?.then_some(*id));
            }
            if ids.is_empty() {
                ids.extend(schema.rest.additional);
            }
            for id in &ids {
                self.child(Segment::Property(name), *id, member)?;
            }
            if !ids.is_empty() || schema.rest.is_stated_open {
                self.evaluated.push(index);
            }
            if let Some(id) = graph::find(&schema.dependent_schemas, name) {
                self.schema(*id, value)?;
            }
        }
        if let Some(id) = schema.rest.unevaluated {
            for index in self.unevaluated(start, members.len())? {
                self.child(Segment::Property(&members[index].0), id, &members[index].1)?;
            }
        }
        Ok(())
    }

    /// Checks which properties an object has.
    fn names(&mut self, schema: &'g Object, members: &'a [(String, Json)]) -> Outcome {
        (self.budget).take(members.iter().map(|it| 1 + it.0.len() / 16).sum())?;
        for (bound, limit) in &schema.bounds {
            self.count(*bound, limit, members.len())?;
        }
        let present: HashSet<&str> = members.iter().map(|it| it.0.as_str()).collect();
        let dependent =
            (members.iter()).filter_map(|it| graph::find(&schema.dependent_names, &it.0));
        for name in schema.required.iter().chain(dependent.flatten()) {
            self.budget.take(1 + name.len() / 16)?;
            if !present.contains(name.as_str()) {
                return self.fail_at(name, format_args!("is required, but missing"));
            }
        }
        let Some(id) = schema.names else {
            return Ok(());
        };
        for (name, _) in members {
            // The name has a shorter lifetime than the record, so it needs its own validator.
            let value = Json::String(name.clone());
            let mut inner = Validator {
                budget: Budget { ..self.budget },
                patterns: std::mem::take(&mut self.patterns),
                path: Vec::new(),
                evaluated: Vec::new(),
                graph: self.graph,
                depth: self.depth,
            };
            let outcome = inner.schema(id, &value);
            (self.budget, self.patterns) = (inner.budget, inner.patterns);
            if !passes(outcome)? {
                return self.fail_at(
                    name,
                    format_args!("has a name that `propertyNames` refuses"),
                );
            }
        }
        Ok(())
    }

    fn array(&mut self, schema: &Array, items: &'a [Json], start: usize) -> Outcome {
        self.budget.take(items.len())?;
        let additional = schema.rest.additional.filter(|_| schema.is_rest_applied);
        let mut distinct = HashSet::new();
        let mut contained = 0;
        for (index, item) in items.iter().enumerate() {
            let at = Segment::Item(index);
            let id = (schema.tuple.get(index).copied()).or(schema.items.or(additional));
            id.map_or(Ok(()), |it| self.child(at, it, item))?;
            let is_contained = match schema.contains {
                Some(id) => passes(self.child(at, id, item))?,
                None => false,
            };
            contained += usize::from(is_contained);
            if id.is_some() || is_contained || schema.rest.is_stated_open {
                self.evaluated.push(index);
            }
            if schema.is_unique && !distinct.insert(self.canonical(item)?) {
                return self.fail(format_args!(
                    "must have unique items, but item {index} is repeated"
                ));
            }
        }
        let has_minimum = schema.bounds.iter().any(|it| it.0 == Bound::MinContains);
        if schema.contains.is_some() && !has_minimum && contained == 0 {
            return self.fail(format_args!("has no item that matches `contains`"));
        }
        for (bound, limit) in &schema.bounds {
            let is_of_contains = matches!(bound, Bound::MaxContains | Bound::MinContains);
            self.count(
                *bound,
                limit,
                if is_of_contains {
                    contained
                } else {
                    items.len()
                },
            )?;
        }
        if let Some(id) = schema.rest.unevaluated {
            for index in self.unevaluated(start, items.len())? {
                self.child(Segment::Item(index), id, &items[index])?;
            }
        }
        Ok(())
    }

    /// Returns the unevaluated indexes, and marks them as evaluated.
    fn unevaluated(&mut self, start: usize, count: usize) -> Result<Vec<usize>, SchemaError> {
        self.budget.take(self.evaluated.len() - start)?;
        let evaluated: HashSet<usize> = self.evaluated.drain(start..).collect();
        self.evaluated.extend(0..count);
        Ok((0..count).filter(|it| !evaluated.contains(it)).collect())
    }

    fn count(&mut self, bound: Bound, limit: &Decimal, count: usize) -> Outcome {
        self.bound(bound, false, limit, &Decimal::new(&count.to_string()))
    }

    fn bound(
        &mut self,
        bound: Bound,
        is_exclusive: bool,
        limit: &Decimal,
        actual: &Decimal,
    ) -> Outcome {
        let order = actual.compare(limit);
        let is_within = match order.is_eq() {
            true => !is_exclusive,
            false => order.is_lt() == bound.is_upper(),
        };
        match is_within {
            true => Ok(()),
            false => self.fail(format_args!("does not meet `{}` {limit}", bound.keyword())),
        }
    }

    fn canonical(&mut self, value: &Json) -> Result<String, SchemaError> {
        let text = text::canonical(value);
        self.budget.take(text.len() / 4)?;
        Ok(text)
    }

    fn is_match(&mut self, pattern: &'g str, text: &str) -> Result<bool, SchemaError> {
        self.budget.take(1 + (pattern.len() + text.len()) / 16)?;
        if !self.patterns.contains_key(pattern) {
            self.budget.take(PATTERN_STEPS)?;
            let built = RegexBuilder::new(&pattern::with_ascii_classes(pattern)).build();
            let regex = built.map_err(|it| unusable("pattern", pattern, &it))?;
            self.patterns.insert(pattern.to_owned(), regex);
        }
        (self.patterns[pattern].is_match(text)).map_err(|it| unusable("pattern", pattern, &it))
    }

    fn fail(&mut self, predicate: fmt::Arguments<'_>) -> Outcome {
        self.mismatch(1, predicate)
    }

    fn fail_at(&mut self, name: &'a str, predicate: fmt::Arguments<'_>) -> Outcome {
        self.path.push(Segment::Property(name));
        let outcome = self.fail(predicate);
        self.path.pop();
        outcome
    }

    /// `progress` is 0 for a wrong type, and otherwise 1.
    fn mismatch(&mut self, progress: usize, predicate: fmt::Arguments<'_>) -> Outcome {
        let sentence = format!("{} {predicate}", text::subject(&self.path));
        self.budget.take(sentence.len() / 32)?;
        let progress = 2 * self.path.len() + progress;
        Err(Failure::Mismatch { sentence, progress })
    }
}

fn passes(outcome: Outcome) -> Result<bool, SchemaError> {
    match outcome {
        Ok(()) => Ok(true),
        Err(Failure::Mismatch { .. }) => Ok(false),
        Err(Failure::Error(error)) => Err(error),
    }
}

fn unusable(what: &str, text: &str, reason: &dyn fmt::Display) -> SchemaError {
    let text = Brief(text);
    SchemaError::Invalid(format!(
        "the schema's {what} `{text}` cannot be applied: {reason}"
    ))
}
