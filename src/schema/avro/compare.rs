//! Decides whether one schema reads what another wrote, by the rules of Java's `SchemaCompatibility`.
//!
//! Each pair of types is compared once. A pair that is met again inside itself counts as compatible.

use std::collections::HashMap;

use super::name::Part;
use super::steps_of;
use super::types::{Enum, Field, Kind, Named, Record, Shape, Type, TypeId, Types, Union};
use crate::SchemaError;
use crate::limits::{INCOMPATIBILITIES_MAX, Steps, deeper};

/// What is wrong with each incompatible pair of types. Pairs refer to each other, as copies could be exponentially many.
pub(super) struct Findings<'a> {
    pub pairs: Vec<Pair<'a>>,
    pub root: Outcome,
}

/// A position in [`Findings::pairs`], or `None` if the types are compatible.
pub(super) type Outcome = Option<usize>;

pub(super) struct Pair<'a> {
    pub reader: &'a Type,
    pub writer: &'a Type,
    /// Never empty.
    pub problems: Vec<Problem<'a>>,
}

pub(super) enum Problem<'a> {
    /// The problem is in a nested pair: a part of these types, or a branch of the writer's union.
    Within(Option<Part<'a>>, usize),
    Type,
    Name,
    Size {
        reader: usize,
        writer: usize,
    },
    Symbols {
        first: &'a str,
        count: usize,
    },
    MissingDefault(&'a Field),
    /// The field's enum has a default, but the field has none.
    OnlyEnumDefault(&'a Field),
    AmbiguousAlias(&'a Field),
    /// No branch of the reader's union fits. `cause` is what is wrong with the closest.
    Branch {
        writer: &'a Type,
        cause: Outcome,
    },
}

pub(super) fn compare<'a>(
    reader: &'a Types,
    writer: &'a Types,
    steps: &mut Steps,
) -> Result<Findings<'a>, SchemaError> {
    let mut comparison = Comparison {
        reader,
        writer,
        steps,
        outcomes: HashMap::new(),
        aliases: HashMap::new(),
        renamed: Vec::new(),
        pairs: Vec::new(),
    };
    Ok(Findings {
        root: comparison.pair(reader.root, writer.root, 0)?,
        pairs: comparison.pairs,
    })
}

type Problems<'a> = Result<Vec<Problem<'a>>, SchemaError>;

struct Comparison<'a, 's> {
    reader: &'a Types,
    writer: &'a Types,
    steps: &'s mut Steps,
    outcomes: HashMap<(TypeId, TypeId), Outcome>,
    /// The branches of the reader's unions by alias. Indexing all unions when parsing would take quadratic space.
    aliases: HashMap<TypeId, HashMap<&'a str, Vec<usize>>>,
    /// The enclosing pairs whose names do not match.
    renamed: Vec<(TypeId, TypeId)>,
    pairs: Vec<Pair<'a>>,
}

impl<'a> Comparison<'a, '_> {
    fn pair(
        &mut self,
        reader_id: TypeId,
        writer_id: TypeId,
        depth: usize,
    ) -> Result<Outcome, SchemaError> {
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        self.steps.take(1)?;
        if let (Shape::Primitive, Shape::Primitive) = (&reader.shape, &writer.shape) {
            let is_readable = readers_of(writer.kind).contains(&reader.kind);
            return self.outcome(
                reader,
                writer,
                Vec::from_iter((!is_readable).then_some(Problem::Type)),
            );
        }
        if let Some(outcome) = self.outcomes.get(&(reader_id, writer_id)) {
            return Ok(*outcome);
        }
        self.steps.take(2)?;
        self.outcomes.insert((reader_id, writer_id), None);
        let problems = self.problems(reader_id, writer_id, deeper(depth)?)?;
        let outcome = self.outcome(reader, writer, problems)?;
        if outcome.is_some() {
            self.outcomes.insert((reader_id, writer_id), outcome);
        }
        Ok(outcome)
    }

    fn outcome(
        &mut self,
        reader: &'a Type,
        writer: &'a Type,
        problems: Vec<Problem<'a>>,
    ) -> Result<Outcome, SchemaError> {
        if problems.is_empty() {
            return Ok(None);
        }
        // The steps also bound the memory that is kept.
        self.steps.take(8 + 2 * problems.len())?;
        self.pairs.push(Pair {
            reader,
            writer,
            problems,
        });
        Ok(Some(self.pairs.len() - 1))
    }

    fn problems(&mut self, reader_id: TypeId, writer_id: TypeId, depth: usize) -> Problems<'a> {
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        let is_renamed = match (&reader.named, &writer.named) {
            (Some(ours), Some(theirs)) if reader.kind == writer.kind => {
                !self.names_match(ours, theirs)?
            }
            _ => false,
        };
        self.renamed
            .extend(is_renamed.then_some((reader_id, writer_id)));
        let mut problems = match (&reader.shape, &writer.shape) {
            (_, Shape::Union(union)) => return self.writer_branches(reader_id, union, depth),
            (Shape::Union(union), _) => {
                return self.reader_branches(reader_id, union, writer_id, depth);
            }
            _ if reader.kind != writer.kind => return Ok(vec![Problem::Type]),
            (Shape::Items(ours), Shape::Items(theirs)) => {
                let part = if reader.kind == Kind::Map {
                    Part::Values
                } else {
                    Part::Items
                };
                let outcome = self.pair(*ours, *theirs, depth)?;
                Vec::from_iter(outcome.map(|it| Problem::Within(Some(part), it)))
            }
            (Shape::Record(ours), Shape::Record(theirs)) => self.fields(ours, theirs, depth)?,
            (Shape::Enum(ours), Shape::Enum(theirs)) => self.symbols(ours, theirs)?,
            (&Shape::Fixed(reader), &Shape::Fixed(writer)) if reader != writer => {
                vec![Problem::Size { reader, writer }]
            }
            _ => Vec::new(),
        };
        if is_renamed {
            self.renamed.pop();
            problems.insert(0, Problem::Name);
        }
        Ok(problems)
    }

    /// Namespaces count only in aliases.
    fn names_match(&mut self, reader: &Named, writer: &Named) -> Result<bool, SchemaError> {
        let name = &writer.name;
        self.steps.take(steps_of(name.simple()))?;
        if reader.name.simple() == name.simple() {
            return Ok(true);
        }
        self.steps
            .take(reader.aliases.len().saturating_mul(steps_of(name.full())))?;
        Ok(reader.aliases.iter().any(|it| it == name.full()))
    }

    fn writer_branches(&mut self, reader_id: TypeId, union: &Union, depth: usize) -> Problems<'a> {
        let mut problems = Vec::new();
        for id in &union.branches {
            match &self.reader[reader_id].shape {
                Shape::Union(ours) => {
                    problems.extend(self.reader_branches(reader_id, ours, *id, depth)?)
                }
                _ => problems.extend(
                    self.pair(reader_id, *id, depth)?
                        .map(|it| Problem::Within(None, it)),
                ),
            }
            if problems.len() >= INCOMPATIBILITIES_MAX {
                break;
            }
        }
        Ok(problems)
    }

    /// Tries only the branches whose kind or name can match.
    fn reader_branches(
        &mut self,
        union_id: TypeId,
        union: &Union,
        writer_id: TypeId,
        depth: usize,
    ) -> Problems<'a> {
        let writer = &self.writer[writer_id];
        self.steps.take(steps_of(writer.full_name()))?;
        let namesake = union.by_full_name.get(writer.full_name());
        let mut cause = None;
        let mut is_read = self.any_reads(
            union,
            namesake.copied().as_slice(),
            writer_id,
            &mut cause,
            depth,
        )?;
        match &writer.named {
            _ if is_read => {}
            None => is_read = union.count_of(readers_of(writer.kind)) > 0,
            Some(_) if self.has_renamed_branch(union, writer_id)? => is_read = true,
            Some(named) => {
                let similar = union
                    .by_simple_name
                    .get(named.name.simple())
                    .map_or(&[][..], |it| it);
                is_read = self.any_reads(union, similar, writer_id, &mut cause, depth)? || {
                    let aliased = self.branches_with_alias(union_id, union, named.name.full())?;
                    self.any_reads(union, &aliased, writer_id, &mut cause, depth)?
                };
            }
        }
        Ok(Vec::from_iter(
            (!is_read).then_some(Problem::Branch { writer, cause }),
        ))
    }

    /// A recursive record that was renamed is reported for its name, and not again for each union inside it.
    fn has_renamed_branch(
        &mut self,
        union: &Union,
        writer_id: TypeId,
    ) -> Result<bool, SchemaError> {
        self.steps.take(self.renamed.len())?;
        for (reader_id, _) in self.renamed.iter().filter(|it| it.1 == writer_id) {
            let name = self.reader[*reader_id].full_name();
            self.steps.take(steps_of(name))?;
            if union.by_full_name.contains_key(name) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn any_reads(
        &mut self,
        union: &Union,
        positions: &[usize],
        writer_id: TypeId,
        first_cause: &mut Outcome,
        depth: usize,
    ) -> Result<bool, SchemaError> {
        for position in positions {
            match self.pair(union.branches[*position], writer_id, depth)? {
                None => return Ok(true),
                cause => *first_cause = first_cause.or(cause),
            }
        }
        Ok(false)
    }

    fn branches_with_alias(
        &mut self,
        union_id: TypeId,
        union: &Union,
        alias: &str,
    ) -> Result<Vec<usize>, SchemaError> {
        if !self.aliases.contains_key(&union_id) {
            let mut index: HashMap<&str, Vec<usize>> = HashMap::new();
            for position in &union.with_aliases {
                let named = self.reader[union.branches[*position]].named.iter();
                for alias in named.flat_map(|it| &it.aliases) {
                    self.steps.take(4 + steps_of(alias))?;
                    index.entry(alias).or_default().push(*position);
                }
            }
            self.aliases.insert(union_id, index);
        }
        let positions = self.aliases[&union_id]
            .get(alias)
            .cloned()
            .unwrap_or_default();
        self.steps.take(positions.len())?;
        Ok(positions)
    }

    fn fields(&mut self, reader: &'a Record, writer: &Record, depth: usize) -> Problems<'a> {
        let mut problems = Vec::new();
        for field in &reader.fields {
            let names = || std::iter::once(&field.name).chain(&field.aliases);
            self.steps.take(names().map(|it| steps_of(it)).sum())?;
            let mut matches = names().filter_map(|it| writer.field(it));
            problems.extend(match (matches.next(), matches.next()) {
                (Some(_), Some(_)) => Some(Problem::AmbiguousAlias(field)),
                (Some(written), None) => {
                    let outcome = self.pair(field.type_id, written.type_id, depth)?;
                    outcome.map(|it| Problem::Within(Some(Part::Field(&field.name)), it))
                }
                _ if field.default.is_some() => None,
                _ => Some(match &self.reader[field.type_id].shape {
                    Shape::Enum(it) if it.has_valid_default => Problem::OnlyEnumDefault(field),
                    _ => Problem::MissingDefault(field),
                }),
            });
            if problems.len() >= INCOMPATIBILITIES_MAX {
                break;
            }
        }
        Ok(problems)
    }

    fn symbols(&mut self, reader: &Enum, writer: &'a Enum) -> Problems<'a> {
        if reader.has_valid_default {
            return Ok(Vec::new());
        }
        self.steps
            .take(writer.symbols.iter().map(|it| steps_of(it)).sum())?;
        let mut missing = writer
            .symbols
            .iter()
            .filter(|it| !reader.positions.contains_key(*it));
        Ok(Vec::from_iter(missing.next().map(|first| {
            Problem::Symbols {
                first,
                count: 1 + missing.count(),
            }
        })))
    }
}

/// The primitives that can read `writer`.
fn readers_of(writer: Kind) -> &'static [Kind] {
    match writer {
        Kind::Null => &[Kind::Null],
        Kind::Boolean => &[Kind::Boolean],
        Kind::Int => Kind::NUMBERS,
        Kind::Long => &[Kind::Long, Kind::Float, Kind::Double],
        Kind::Float => Kind::REALS,
        Kind::Double => &[Kind::Double],
        Kind::Bytes | Kind::String => &[Kind::Bytes, Kind::String],
        _ => &[],
    }
}
