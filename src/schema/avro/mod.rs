//! Avro, as Java's Avro 1.12 treats it inside Confluent's registry.
//!
//! Reading order: [`types`] and [`name`], then [`parse`] with [`defaults`] and [`values`], [`print`] with [`normalize`],
//! [`compare`] with [`report`], and [`decode`] and [`encode`] with [`wire`] and [`logical`].
//!
//! Deliberately absent: reading a record with another schema than its writer's.

mod compare;
mod decode;
mod defaults;
mod encode;
mod logical;
mod name;
mod normalize;
mod parse;
mod print;
mod report;
#[cfg(test)]
mod tests;
mod types;
mod values;
mod wire;

use crate::limits::{self, Steps};
use crate::{Checks, Import, Incompatibility, Notation, SchemaError, Sides};
use print::Form;
use types::Types;

pub(crate) struct Schema {
    types: Types,
    text: String,
}

impl Schema {
    pub fn parse(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Self, SchemaError> {
        let types = parse::parse(text, imports, checks)?;
        let schema = Self {
            text: print::print(&types, Form::Canonical)?,
            types,
        };
        if checks != Checks::Lenient && schema.text != text {
            schema.check_text_parses(imports)?;
        }
        Ok(schema)
    }

    /// Printing moves each definition to its first use and shortens names. That can exceed a limit, or confuse a type that
    /// has no namespace with one that has. Such a text must not be stored.
    fn check_text_parses(&self, imports: &[Import<'_>]) -> Result<(), SchemaError> {
        limits::check_sizes(&self.text, imports)?;
        match Self::parse(&self.text, imports, Checks::Lenient) {
            Ok(again) if again.text == self.text => Ok(()),
            Err(limit @ SchemaError::Limit(_)) => Err(limit),
            _ => Err(SchemaError::Invalid(
                "a type without a namespace has the name of another type; rename it or give it a namespace".to_owned(),
            )),
        }
    }

    pub fn text(&self) -> String {
        self.text.clone()
    }

    pub fn normalized_text(&self) -> String {
        print::print(&self.types, Form::Normalized).expect("it is as deep as the canonical text")
    }

    pub fn formatted_text(&self, format: &str) -> Result<Option<String>, SchemaError> {
        let is_resolved = format.eq_ignore_ascii_case("resolved");
        is_resolved
            .then(|| print::print(&self.types, Form::Resolved))
            .transpose()
    }

    pub(crate) fn record_names(&self) -> Vec<String> {
        vec![self.types.list[self.types.root.0].full_name().to_owned()]
    }

    pub fn incompatibilities(
        &self,
        writer: &Self,
        sides: Sides,
        steps: &mut Steps,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        let findings = compare::compare(&self.types, &writer.types, steps)?;
        report::report(&findings, sides)
    }

    pub fn decode(&self, payload: &[u8]) -> Result<String, SchemaError> {
        decode::decode(&self.types, payload)
    }

    pub fn encode(&self, json: &str, notation: Notation) -> Result<Vec<u8>, SchemaError> {
        encode::encode(&self.types, json, notation)
    }

    pub(crate) fn has_logical_types(&self) -> bool {
        self.types.has_logical_types
    }
}

fn invalid<T>(problem: std::fmt::Arguments<'_>) -> Result<T, SchemaError> {
    Err(SchemaError::Invalid(problem.to_string()))
}

/// Adds a location to an error, such as "field `a.b`".
fn located(error: SchemaError, place: std::fmt::Arguments<'_>) -> SchemaError {
    match error {
        SchemaError::Invalid(text) => SchemaError::Invalid(format!("{place}: {text}")),
        SchemaError::Limit(text) => SchemaError::Limit(format!("{place}: {text}")),
    }
}

/// The steps that it takes to hash, compare or copy `text`.
fn steps_of(text: &str) -> usize {
    1 + text.len() / 32
}
