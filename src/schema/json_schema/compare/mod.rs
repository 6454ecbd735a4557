//! Whether one schema reads all that another writes, by Confluent's strict policy.
//!
//! Reading order: this file decides pairs of nodes and reports on them, [`rules`] compares one pair, and [`content`] and
//! [`combined`] have the rules for objects and arrays and for `allOf`, `anyOf` and `oneOf`.
//!
//! Schemas are recursive, so a pair counts as compatible until a rule fails. Then each pair that relied on it is decided
//! again. A pair can fail only once, so this ends. Only after that are the failed pairs described.
//!
//! Deliberately absent, as in Confluent: changes to `if`, `contains`, `propertyNames` and `patternProperties` themselves,
//! and `required` names that `properties` does not list.

mod combined;
mod content;
mod rules;

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt;

use super::graph::{Graph, Id, Kind, Node};
use super::pattern::Matcher;
use super::text::{self, Segment};
use crate::limits::{DEPTH_MAX, INCOMPATIBILITIES_MAX, Steps};
use crate::{Incompatibility, SchemaError, Sides};

/// A deeper pair waits in a queue, so that chains of references may have any length.
const RECURSION_MAX: usize = DEPTH_MAX / 4;
/// The steps charged for memoizing a pair, which also bounds the pairs' memory.
const PAIR_STEPS: usize = 6;
/// A description shows only the end of a longer path.
const PATH_SEGMENTS_MAX: usize = 32;

pub(super) fn incompatibilities(
    reader: &Graph,
    writer: &Graph,
    sides: Sides,
    steps: &mut Steps,
) -> Result<Vec<Incompatibility>, SchemaError> {
    if reader.nodes.len() == writer.nodes.len() {
        steps.take(
            reader
                .nodes
                .iter()
                .map(|it| it.weight as usize)
                .sum::<usize>()
                / 16,
        )?;
        if reader == writer {
            return Ok(Vec::new());
        }
    }
    let mut comparison = Comparison {
        graphs: [writer, reader],
        sides,
        steps,
        indexes: HashMap::new(),
        verdicts: Vec::new(),
        undecided: VecDeque::new(),
        matchers: HashMap::new(),
        report: Report::default(),
    };
    comparison.describe()?;
    Ok(comparison.report.found)
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    writer: Id,
    reader: Id,
    /// Under `not`, the two schemas change roles.
    is_swapped: bool,
}

struct Verdict {
    pair: Pair,
    is_compatible: bool,
    is_queued: bool,
    /// The verdicts that assume this one to be compatible.
    dependents: Vec<u32>,
}

struct Comparison<'a> {
    /// The writer's and the reader's.
    graphs: [&'a Graph; 2],
    sides: Sides,
    steps: &'a mut Steps,
    /// Indexes into `verdicts`.
    indexes: HashMap<Pair, u32>,
    verdicts: Vec<Verdict>,
    undecided: VecDeque<u32>,
    matchers: HashMap<&'a str, Option<Matcher>>,
    report: Report<'a>,
}

#[derive(Default)]
struct Report<'a> {
    found: Vec<Incompatibility>,
    /// The failed pairs in the order of their description, each with the index of its parent and the step from there.
    failed: Vec<(Pair, usize, Segment<'a>)>,
    /// A pair that several references lead to is described once.
    referenced: HashSet<Pair>,
}

impl<'a> Comparison<'a> {
    fn describe(&mut self) -> Result<(), SchemaError> {
        let root = self.resolve(Pair {
            writer: self.graphs[0].root,
            reader: self.graphs[1].root,
            is_swapped: false,
        });
        self.report.referenced.insert(root);
        self.report.failed.push((root, 0, Segment::Here));
        let mut index = 0;
        while let Some(&(pair, ..)) = self.report.failed.get(index)
            && self.report.found.len() < INCOMPATIBILITIES_MAX
        {
            self.check(pair, Purpose::Describe(index), 0)?;
            index += 1;
        }
        Ok(())
    }

    /// The index of a pair's verdict, which is provisional while any pair is undecided.
    fn verdict(&mut self, pair: Pair, depth: usize) -> Result<u32, SchemaError> {
        let next = self.verdicts.len() as u32;
        let index = *self.indexes.entry(pair).or_insert(next);
        if index == next {
            self.steps.take(PAIR_STEPS)?;
            self.verdicts.push(Verdict {
                pair,
                is_compatible: true,
                is_queued: false,
                dependents: Vec::new(),
            });
            match depth < RECURSION_MAX {
                true => self.decide(index, depth + 1)?,
                false => self.enqueue(index),
            }
        }
        Ok(index)
    }

    fn decide(&mut self, index: u32, depth: usize) -> Result<(), SchemaError> {
        let pair = self.verdicts[index as usize].pair;
        if !self.check(pair, Purpose::Decide(index), depth)? {
            let verdict = &mut self.verdicts[index as usize];
            verdict.is_compatible = false;
            for dependent in std::mem::take(&mut verdict.dependents) {
                self.enqueue(dependent);
            }
        }
        Ok(())
    }

    fn enqueue(&mut self, index: u32) {
        if !std::mem::replace(&mut self.verdicts[index as usize].is_queued, true) {
            self.undecided.push_back(index);
        }
    }

    fn decide_all(&mut self) -> Result<(), SchemaError> {
        while let Some(index) = self.undecided.pop_front() {
            let verdict = &mut self.verdicts[index as usize];
            verdict.is_queued = false;
            if verdict.is_compatible {
                self.decide(index, 0)?;
            }
        }
        Ok(())
    }

    /// Returns false if the rules stopped early.
    fn check(&mut self, pair: Pair, purpose: Purpose, depth: usize) -> Result<bool, SchemaError> {
        let mut check = Check {
            sides: self.sides,
            comparison: self,
            pair,
            purpose,
            depth,
        };
        match check.nodes() {
            Ok(()) => Ok(true),
            Err(Stop::Enough) => Ok(false),
            Err(Stop::Error(error)) => Err(error),
        }
    }

    fn resolve(&self, pair: Pair) -> Pair {
        let [writer, reader] = self.graphs_of(pair);
        Pair {
            writer: writer.resolve(pair.writer),
            reader: reader.resolve(pair.reader),
            ..pair
        }
    }

    fn graphs_of(&self, pair: Pair) -> [&'a Graph; 2] {
        let [writer, reader] = self.graphs;
        match pair.is_swapped {
            true => [reader, writer],
            false => [writer, reader],
        }
    }
}

/// The context for checking one pair.
struct Check<'c, 'a> {
    comparison: &'c mut Comparison<'a>,
    sides: Sides,
    pair: Pair,
    purpose: Purpose,
    depth: usize,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// Stop at the first failure, for the verdict with this index.
    Decide(u32),
    /// Report every failure, for this index into [`Report::failed`].
    Describe(usize),
}

enum Stop {
    /// The pair has failed, or the report is full.
    Enough,
    Error(SchemaError),
}

impl From<SchemaError> for Stop {
    fn from(error: SchemaError) -> Self {
        Self::Error(error)
    }
}

impl<'a> Check<'_, 'a> {
    fn writer(&self, id: Id) -> &'a Node {
        self.comparison.graphs_of(self.pair)[0].node(id)
    }

    fn reader(&self, id: Id) -> &'a Node {
        self.comparison.graphs_of(self.pair)[1].node(id)
    }

    fn take(&mut self, count: usize) -> Result<(), SchemaError> {
        self.comparison.steps.take(count)
    }

    fn pair(&self, writer: Id, reader: Id) -> Pair {
        Pair {
            writer,
            reader,
            ..self.pair
        }
    }

    fn is_compatible(&mut self, pair: Pair) -> Result<bool, SchemaError> {
        self.take(1)?;
        let comparison = &mut *self.comparison;
        let pair = comparison.resolve(pair);
        let [writer, reader] = comparison.graphs_of(pair);
        let kinds = (
            &writer.node(pair.writer).kind,
            &reader.node(pair.reader).kind,
        );
        // Long lists of constants are common, and their pairs are not worth memoizing.
        if let (Kind::Const(written), Kind::Const(read)) = kinds {
            comparison.steps.take(kinds.0.weight())?;
            return Ok(written == read);
        }
        let index = comparison.verdict(pair, self.depth)? as usize;
        match self.purpose {
            Purpose::Describe(_) => comparison.decide_all()?,
            Purpose::Decide(dependent) if comparison.verdicts[index].is_compatible => {
                comparison.verdicts[index].dependents.push(dependent);
            }
            Purpose::Decide(_) => {}
        }
        Ok(comparison.verdicts[index].is_compatible)
    }

    /// Requires two subschemas to be compatible, and returns whether they are.
    fn require(&mut self, at: Segment<'a>, writer: Id, reader: Id) -> Result<bool, Stop> {
        let pair = self.pair(writer, reader);
        if self.is_compatible(pair)? {
            return Ok(true);
        }
        let Purpose::Describe(parent) = self.purpose else {
            return Err(Stop::Enough);
        };
        let resolved = self.comparison.resolve(pair);
        let report = &mut self.comparison.report;
        if resolved == pair || report.referenced.insert(resolved) {
            report.failed.push((resolved, parent, at));
        }
        Ok(false)
    }

    /// `predicate` continues a sentence whose subject is the value at `at`.
    fn fail(
        &mut self,
        rule: &'static str,
        at: Segment<'a>,
        predicate: fmt::Arguments<'_>,
    ) -> Result<(), Stop> {
        let Purpose::Describe(mut index) = self.purpose else {
            return Err(Stop::Enough);
        };
        let report = &mut self.comparison.report;
        let mut path = vec![at];
        while index > 0 && path.len() < PATH_SEGMENTS_MAX {
            let (_, parent, segment) = report.failed[index];
            path.push(segment);
            index = parent;
        }
        path.extend((index > 0).then_some(Segment::Property("(...)")));
        path.reverse();
        let mut description = format!("{} {predicate}", text::subject(&path));
        description[..1].make_ascii_uppercase();
        report.found.push(Incompatibility { rule, description });
        match report.found.len() < INCOMPATIBILITIES_MAX {
            true => Ok(()),
            false => Err(Stop::Enough),
        }
    }
}
