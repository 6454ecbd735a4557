//! The rules for a pair of nodes. Only incompatible changes have names here.

use super::{Check, Pair, Stop};
use crate::Sides;
use crate::json_schema::graph::{self, Bound, Bounds, Kind, Number, Text};
use crate::json_schema::text::Brief;
use crate::json_schema::text::Segment::Here;

impl Check<'_, '_> {
    pub(super) fn nodes(&mut self) -> Result<(), Stop> {
        let (written, read) = (self.writer(self.pair.writer), self.reader(self.pair.reader));
        let weight = match written.kind.is_like(&read.kind) {
            true => written.weight + read.weight,
            false => 1,
        };
        self.take(weight as usize)?;
        match (&written.kind, &read.kind) {
            (Kind::Nothing, _) | (_, Kind::Anything) => Ok(()),
            (Kind::String(written), Kind::String(read)) => self.strings(written, read),
            (Kind::Number(written), Kind::Number(read)) => self.numbers(written, read),
            (Kind::Object(written), Kind::Object(read)) => self.objects(written, read),
            (Kind::Array(written), Kind::Array(read)) => self.arrays(written, read),
            (Kind::Const(written), Kind::Const(read)) => self.constants(written, read),
            (Kind::Enum(written), Kind::Enum(read)) => self.enums(written, read),
            (Kind::Combined(written), Kind::Combined(read)) => self.combinations(written, read),
            (Kind::Not(written), Kind::Not(read)) => self.negations(Pair {
                writer: *read,
                reader: *written,
                is_swapped: !self.pair.is_swapped,
            }),
            (Kind::Unresolved(a), Kind::Unresolved(b)) if a != b => self.type_changed(),
            (written, read) if written.is_like(read) => Ok(()),
            // Kafka Connect has changed the type under which it writes decimals.
            _ if written.is_connect_bytes && read.is_connect_bytes => Ok(()),
            _ if self.fits_a_member()? => Ok(()),
            _ => self.type_changed(),
        }
    }

    fn type_changed(&mut self) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        let written = self.writer(self.pair.writer).kind.name();
        let read = self.reader(self.pair.reader).kind.name();
        let predicate =
            format_args!("is {written} in the {writer} schema, but {read} in the {reader} schema");
        self.fail("TYPE_CHANGED", Here, predicate)
    }

    fn strings(&mut self, written: &Text, read: &Text) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        self.bounds(&written.bounds, &read.bounds)?;
        let (rule, other) = match (&written.pattern, &read.pattern) {
            (None, Some(_)) => ("PATTERN_ADDED", "none"),
            (Some(a), Some(b)) if a != b => ("PATTERN_CHANGED", "a different one"),
            _ => return Ok(()),
        };
        let predicate = format_args!(
            "has a `pattern` in the {reader} schema, but {other} in the {writer} schema"
        );
        self.fail(rule, Here, predicate)
    }

    fn numbers(&mut self, written: &Number, read: &Number) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        self.bounds(&written.bounds, &read.bounds)?;
        if read.is_integer && !written.is_integer {
            let predicate = format_args!(
                "is any number in the {writer} schema, but only an integer in the {reader} schema"
            );
            self.fail("TYPE_NARROWED", Here, predicate)?;
        }
        let rule = match (&written.multiple_of, &read.multiple_of) {
            (_, None) => return Ok(()),
            (None, Some(_)) => "MULTIPLE_OF_ADDED",
            (Some(a), Some(b)) if a.is_multiple_of(b) => return Ok(()),
            (Some(a), Some(b)) if b.is_multiple_of(a) => "MULTIPLE_OF_EXPANDED",
            (Some(_), Some(_)) => "MULTIPLE_OF_CHANGED",
        };
        let predicate = format_args!(
            "has a `multipleOf` in the {reader} schema that refuses numbers which the {writer} schema allows"
        );
        self.fail(rule, Here, predicate)
    }

    pub(super) fn bounds(&mut self, written: &Bounds, read: &Bounds) -> Result<(), Stop> {
        let Sides { reader, writer } = self.sides;
        for (bound, limit) in read {
            let (added, tightened) = rules_of(*bound);
            let (rule, before) = match written.iter().find(|it| it.0 == *bound) {
                None => (added, "none".to_owned()),
                Some((_, before)) if before == limit => continue,
                Some((_, before)) if before.compare(limit).is_lt() == bound.is_upper() => continue,
                // Confluent compares doubles, and so tolerates a limit that a tool has rounded.
                Some((_, before)) if before.to_double() == limit.to_double() => continue,
                Some((_, before)) => (tightened, before.to_string()),
            };
            let (keyword, limit) = (bound.keyword(), limit.to_string());
            let (limit, before) = (Brief(&limit), Brief(&before));
            let predicate = format_args!(
                "has `{keyword}` {limit} in the {reader} schema, but {before} in the {writer} schema"
            );
            self.take(8)?;
            self.fail(rule, Here, predicate)?;
        }
        Ok(())
    }

    fn constants(&mut self, written: &str, read: &str) -> Result<(), Stop> {
        if written == read {
            return Ok(());
        }
        let Sides { reader, writer } = self.sides;
        let (written, read) = (Brief(written), Brief(read));
        let predicate = format_args!(
            "is always {written} in the {writer} schema, but always {read} in the {reader} schema"
        );
        self.fail("ENUM_ARRAY_CHANGED", Here, predicate)
    }

    fn enums(&mut self, written: &[String], read: &[String]) -> Result<(), Stop> {
        let Some(value) = first_missing(written, read) else {
            return Ok(());
        };
        let rule = match first_missing(read, written) {
            Some(_) => "ENUM_ARRAY_CHANGED",
            None => "ENUM_ARRAY_NARROWED",
        };
        let Sides { reader, writer } = self.sides;
        let predicate = format_args!(
            "can be {value} in the {writer} schema, but the `enum` of the {reader} schema lacks that value"
        );
        self.fail(rule, Here, predicate)
    }

    fn negations(&mut self, swapped: Pair) -> Result<(), Stop> {
        if self.is_compatible(swapped)? {
            return Ok(());
        }
        let Sides { reader, writer } = self.sides;
        let predicate = format_args!(
            "has a `not` that excludes more in the {reader} schema than in the {writer} schema"
        );
        self.fail("NOT_TYPE_EXTENDED", Here, predicate)
    }
}

/// The first of `wanted` that `sorted` lacks.
pub(super) fn first_missing<'a>(wanted: &'a [String], sorted: &[String]) -> Option<Brief<'a>> {
    let missing = wanted.iter().find(|it| !graph::contains(sorted, it));
    missing.map(|it| Brief(it))
}

/// Returns the names of the rules for adding a bound and for tightening it.
fn rules_of(bound: Bound) -> (&'static str, &'static str) {
    match bound {
        Bound::MaxLength => ("MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
        Bound::MinLength => ("MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
        Bound::Maximum => ("MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
        Bound::Minimum => ("MINIMUM_ADDED", "MINIMUM_INCREASED"),
        Bound::ExclusiveMaximum => ("EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
        Bound::ExclusiveMinimum => ("EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
        Bound::MaxProperties => ("MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
        Bound::MinProperties => ("MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
        Bound::MaxItems => ("MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
        Bound::MinItems => ("MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
        Bound::MaxContains => ("MAX_CONTAINS_ADDED", "MAX_CONTAINS_DECREASED"),
        Bound::MinContains => ("MIN_CONTAINS_ADDED", "MIN_CONTAINS_INCREASED"),
    }
}
