//! Turns the findings of a comparison into sentences.

use super::compare::{Findings, Pair, Problem};
use super::name::{Brief, Part, Path};
use crate::limits::{DEPTH_MAX, INCOMPATIBILITIES_MAX, deeper};
use crate::{Incompatibility, SchemaError, Sides};

/// A named type that several fields share is reported once, under the first of them.
pub(super) fn report(
    findings: &Findings<'_>,
    sides: Sides,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut report = Report {
        pairs: &findings.pairs,
        sides,
        is_reported: vec![false; findings.pairs.len()],
        path: Vec::new(),
        list: Vec::new(),
    };
    if let Some(root) = findings.root {
        report.pair(root, 0)?;
    }
    Ok(report.list)
}

struct Report<'a> {
    pairs: &'a [Pair<'a>],
    sides: Sides,
    is_reported: Vec<bool>,
    path: Vec<Part<'a>>,
    list: Vec<Incompatibility>,
}

impl<'a> Report<'a> {
    fn pair(&mut self, position: usize, depth: usize) -> Result<(), SchemaError> {
        let pair = &self.pairs[position];
        let is_named = pair.reader.named.is_some() || pair.writer.named.is_some();
        let is_shared = is_named && !matches!(pair.problems[..], [Problem::Type]);
        if std::mem::replace(&mut self.is_reported[position], true) && is_shared {
            return Ok(());
        }
        for problem in &pair.problems {
            if self.list.len() == INCOMPATIBILITIES_MAX {
                break;
            }
            let length = self.path.len();
            if let Problem::Within(part, inner) = problem {
                self.path.extend(part);
                self.pair(*inner, deeper(depth)?)?;
            } else {
                let description = self.describe(pair, problem);
                self.list.push(Incompatibility {
                    rule: rule(problem),
                    description,
                });
            }
            self.path.truncate(length);
        }
        Ok(())
    }

    /// For a branch that fails because of something inside it, adds a sentence on that.
    fn describe(&mut self, mut pair: &'a Pair<'a>, mut problem: &'a Problem<'a>) -> String {
        let first = self.sentence(pair, problem);
        for hops in 0..DEPTH_MAX {
            let inner = match problem {
                Problem::Branch {
                    cause: Some(inner), ..
                } => inner,
                Problem::Within(part, inner) => {
                    self.path.extend(part);
                    inner
                }
                _ if hops == 0 => break,
                _ => return format!("{first}. {}", self.sentence(pair, problem)),
            };
            pair = &self.pairs[*inner];
            problem = &pair.problems[0];
        }
        first
    }

    fn sentence(&self, pair: &Pair<'_>, problem: &Problem<'a>) -> String {
        let Sides { reader, writer } = self.sides;
        let (ours, theirs) = (pair.reader, pair.writer);
        let mut path = self.path.clone();
        if let Problem::MissingDefault(field)
        | Problem::OnlyEnumDefault(field)
        | Problem::AmbiguousAlias(field) = problem
        {
            path.push(Part::Field(&field.name));
        }
        let place = Path(&path);
        // Only the new schema can be changed.
        let advice = |for_reader, for_writer| match reader == Sides::BACKWARD.reader {
            true => for_reader,
            false => for_writer,
        };
        match problem {
            Problem::Type | Problem::Within(..) => format!(
                "The type of {place} is {ours} in the {reader} schema, which cannot read {theirs} of the {writer} schema"
            ),
            Problem::Name => format!(
                "The type of {place} is {ours} in the {reader} schema and {theirs} in the {writer} schema; {}",
                advice(
                    "keep the name, or add the old full name to `aliases`",
                    "keep the name"
                )
            ),
            Problem::Size {
                reader: our_size,
                writer: their_size,
            } => format!(
                "The size of {ours} at {place} is {our_size} in the {reader} schema and {their_size} in the {writer} schema; keep the size"
            ),
            Problem::Symbols { first, count } => format!(
                "The {reader} schema lacks the symbol `{}`{} of the {writer} schema in {ours} at {place}; {}",
                Brief(first),
                if *count > 1 {
                    format!(" and {} more", count - 1)
                } else {
                    String::new()
                },
                advice(
                    "keep the symbols, or give the enum a default",
                    "first register a version in which the enum has a default"
                )
            ),
            Problem::MissingDefault(_) | Problem::OnlyEnumDefault(_) => format!(
                "The {place} has no default in the {reader} schema and is missing from the {writer} schema; {}{}",
                advice(
                    "give it a default",
                    "keep it, or first register a version in which it has a default"
                ),
                if let Problem::OnlyEnumDefault(_) = problem {
                    " (the default of its enum does not count)"
                } else {
                    ""
                }
            ),
            Problem::AmbiguousAlias(_) => format!(
                "The name and the aliases of {place} in the {reader} schema match a field of the {writer} schema more than once; {}",
                advice("remove an alias", "keep only one of these fields")
            ),
            Problem::Branch {
                writer: branch,
                cause,
            } => format!(
                "The union at {place} has no branch in the {reader} schema that reads {branch} of the {writer} schema{}",
                if cause.is_none() {
                    advice("; add one", "")
                } else {
                    ""
                }
            ),
        }
    }
}

fn rule(problem: &Problem<'_>) -> &'static str {
    match problem {
        // Java compares the enum of such a field with the writer's record.
        Problem::Type | Problem::Within(..) | Problem::OnlyEnumDefault(_) => "TYPE_MISMATCH",
        // Java has no rule for an ambiguous alias, and throws.
        Problem::Name | Problem::AmbiguousAlias(_) => "NAME_MISMATCH",
        Problem::Size { .. } => "FIXED_SIZE_MISMATCH",
        Problem::Symbols { .. } => "MISSING_ENUM_SYMBOLS",
        Problem::MissingDefault(_) => "READER_FIELD_MISSING_DEFAULT_VALUE",
        Problem::Branch { .. } => "MISSING_UNION_BRANCH",
    }
}
