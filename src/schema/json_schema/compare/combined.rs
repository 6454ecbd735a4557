//! The rules for `allOf`, `anyOf` and `oneOf`, written or implied.

use std::collections::{HashSet, VecDeque};

use super::{Check, Purpose, Stop};
use crate::json_schema::graph::{Combined, Criterion, Id, Kind};
use crate::json_schema::text::Segment::Here;
use crate::{SchemaError, Sides};

impl Check<'_, '_> {
    /// For a pair of which at most one side is combined.
    pub(super) fn fits_a_member(&mut self) -> Result<bool, SchemaError> {
        let (writer, reader) = (self.pair.writer, self.pair.reader);
        match (&self.writer(writer).kind, &self.reader(reader).kind) {
            (_, Kind::Combined(it)) if it.criterion != Criterion::All || it.members.len() == 1 => {
                for member in &it.members {
                    if self.is_compatible(self.pair(writer, *member))? {
                        return Ok(true);
                    }
                }
            }
            (Kind::Combined(it), _) if it.criterion == Criterion::All || it.members.len() == 1 => {
                for member in &it.members {
                    if self.is_compatible(self.pair(*member, reader))? {
                        return Ok(true);
                    }
                }
            }
            _ => {}
        }
        Ok(false)
    }

    pub(super) fn combinations(&mut self, written: &Combined, read: &Combined) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        if !can_become(written, read) {
            let written = self.writer(self.pair.writer).kind.name();
            let read = self.reader(self.pair.reader).kind.name();
            let predicate = format_args!(
                "is {written} in the {writer} schema, but {read} in the {reader} schema"
            );
            return self.fail("COMBINED_TYPE_CHANGED", Here, predicate);
        }
        let (writers, readers) = (distinct(&written.members), distinct(&read.members));
        if writers.len() < readers.len() && read.criterion == Criterion::All {
            let predicate = format_args!(
                "must meet more constraints in the {reader} schema than in the {writer} schema"
            );
            self.fail("PRODUCT_TYPE_EXTENDED", Here, predicate)?;
        }
        if writers.len() > readers.len() && written.criterion != Criterion::All {
            let predicate = format_args!(
                "has fewer alternatives in the {reader} schema than in the {writer} schema"
            );
            self.fail("SUM_TYPE_NARROWED", Here, predicate)?;
        }
        let mut matching = Matching::new(&writers, &readers);
        let Some(unmatched) = matching.first_unmatched(self)? else {
            return Ok(());
        };
        let predicate = format_args!(
            "has an alternative or a constraint that is not compatible between the {writer} and the {reader} schema"
        );
        self.fail("COMBINED_TYPE_SUBSCHEMAS_CHANGED", Here, predicate)?;
        // That message does not say what has changed, so also describe the unmatched member.
        if let Purpose::Describe(_) = self.purpose
            && let Some((writer, reader)) = matching.counterpart(self, unmatched)
        {
            self.require(Here, writer, reader)?;
        }
        Ok(())
    }
}

fn can_become(written: &Combined, read: &Combined) -> bool {
    let (has_one_writer, has_one_reader) = (written.members.len() == 1, read.members.len() == 1);
    written.criterion == read.criterion
        || read.criterion == Criterion::Any
        || (has_one_writer && (has_one_reader || read.criterion == Criterion::One))
        || (has_one_reader && written.criterion == Criterion::All)
}

fn distinct(members: &[Id]) -> Vec<Id> {
    let mut seen = HashSet::with_capacity(members.len());
    (members.iter().copied())
        .filter(|it| seen.insert(*it))
        .collect()
}

/// Bipartite matching: pairs each member of the shorter list with a distinct compatible member of the longer one.
struct Matching<'m> {
    shorter: &'m [Id],
    longer: &'m [Id],
    is_writer_shorter: bool,
    /// For each of `longer`, an index into `shorter`.
    partners: Vec<Option<usize>>,
}

impl<'m> Matching<'m> {
    fn new(writers: &'m [Id], readers: &'m [Id]) -> Self {
        let is_writer_shorter = writers.len() <= readers.len();
        let (shorter, longer) = match is_writer_shorter {
            true => (writers, readers),
            false => (readers, writers),
        };
        Self {
            shorter,
            longer,
            is_writer_shorter,
            partners: vec![None; longer.len()],
        }
    }

    fn first_unmatched(&mut self, check: &mut Check<'_, '_>) -> Result<Option<usize>, SchemaError> {
        // Members mostly keep their order, so the search starts after the last partner.
        let mut start = 0;
        for member in 0..self.shorter.len() {
            match self.augment(check, member, start)? {
                Some(partner) => start = partner + 1,
                None => return Ok(Some(member)),
            }
        }
        Ok(None)
    }

    /// Searches for an augmenting path from `member`, and returns the free partner at its end.
    fn augment(
        &mut self,
        check: &mut Check<'_, '_>,
        member: usize,
        start: usize,
    ) -> Result<Option<usize>, SchemaError> {
        // Each move has a member, the partner that it takes, and the move that waits for the member's present partner.
        let mut moves: Vec<(usize, usize, Option<usize>)> = Vec::new();
        let mut wanted = HashSet::new();
        let mut seekers = VecDeque::from([(member, None)]);
        while let Some((seeker, waiting)) = seekers.pop_front() {
            for partner in (start..self.longer.len()).chain(0..start) {
                let (writer, reader) = self.ids(seeker, partner);
                if wanted.contains(&partner) {
                    check.take(1)?;
                } else if check.is_compatible(check.pair(writer, reader))? {
                    wanted.insert(partner);
                    moves.push((seeker, partner, waiting));
                    let mut next = Some(moves.len() - 1);
                    if let Some(displaced) = self.partners[partner] {
                        seekers.push_back((displaced, next));
                        continue;
                    }
                    while let Some((member, partner, waiting)) = next.map(|it| moves[it]) {
                        self.partners[partner] = Some(member);
                        next = waiting;
                    }
                    return Ok(Some(partner));
                }
            }
        }
        Ok(None)
    }

    /// Guesses an unmatched member's counterpart: the only free member of its kind, or the member at the same index.
    fn counterpart(&self, check: &Check<'_, '_>, member: usize) -> Option<(Id, Id)> {
        let mut alike = (0..self.longer.len()).filter(|partner| {
            let (writer, reader) = self.ids(member, *partner);
            let (written, read) = (&check.writer(writer).kind, &check.reader(reader).kind);
            self.partners[*partner].is_none() && written.is_like(read)
        });
        let first = alike.next()?;
        let is_in_place = first == member && self.shorter.len() == self.longer.len();
        (is_in_place || alike.next().is_none()).then(|| self.ids(member, first))
    }

    /// Returns the writer's id and the reader's.
    fn ids(&self, member: usize, partner: usize) -> (Id, Id) {
        match self.is_writer_shorter {
            true => (self.shorter[member], self.longer[partner]),
            false => (self.longer[partner], self.shorter[member]),
        }
    }
}
