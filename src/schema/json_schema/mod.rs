//! JSON Schema: drafts 4, 6, 7 (the default), 2019-09 and 2020-12.
//!
//! Reading order: [`text`] prints a schema. [`load`] turns it into a [`graph`], with the help of [`references`],
//! [`scopes`] and [`pattern`]. [`compare`] and [`validate`] work on graphs.
//!
//! Deliberately absent: checks of `format`, which is an annotation.

mod compare;
mod graph;
mod load;
mod pattern;
mod references;
mod scopes;
#[cfg(test)]
mod tests;
mod text;
mod validate;

use self::graph::Graph;
use crate::json::Json;
use crate::limits::{self, DECODED_BYTES_MAX, Steps};
use crate::{Checks, Import, Incompatibility, SchemaError, Sides};

pub(crate) struct Schema {
    json: Json,
    /// A stored schema that exceeds a limit still has its text.
    graph: Result<Graph, SchemaError>,
    patterns: validate::Patterns,
}

impl Schema {
    pub fn parse(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Self, SchemaError> {
        let is_strict = checks != Checks::Lenient;
        let mut json = Json::parse(text)?;
        let are_numbers_in_range = text::respell_numbers(&mut json);
        if is_strict {
            if !are_numbers_in_range {
                let problem = "a number's exponent does not fit 32 bits; use a smaller one";
                return Err(SchemaError::Invalid(problem.to_owned()));
            }
            // Numbers can grow when they are respelled, and the stored text must parse again.
            limits::check_sizes(&json.to_string(), imports)?;
        }
        match load::load(&json, imports, is_strict) {
            Err(error) if is_strict => Err(error),
            graph => Ok(Self {
                json,
                graph,
                patterns: validate::Patterns::default(),
            }),
        }
    }

    pub fn text(&self) -> String {
        self.json.to_string()
    }

    pub fn normalized_text(&self) -> String {
        let mut json = self.json.clone();
        text::sort_members(&mut json);
        json.to_string()
    }

    pub fn formatted_text(&self, _: &str) -> Result<Option<String>, SchemaError> {
        Ok(None)
    }

    pub(crate) fn record_names(&self) -> Vec<String> {
        Vec::from_iter(
            self.json
                .get("title")
                .and_then(Json::as_str)
                .map(str::to_owned),
        )
    }

    pub fn incompatibilities(
        &self,
        writer: &Self,
        sides: Sides,
        steps: &mut Steps,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        compare::incompatibilities(self.graph()?, writer.graph()?, sides, steps)
    }

    pub fn decode(&self, payload: &[u8]) -> Result<String, SchemaError> {
        check_record_size(payload.len())?;
        text::compact(payload)
    }

    pub fn encode(&self, json: &str) -> Result<Vec<u8>, SchemaError> {
        check_record_size(json.len())?;
        let record = Json::parse_record(json)?;
        validate::validate(self.graph()?, &self.patterns, &record, json.len())?;
        Ok(record.to_string().into_bytes())
    }

    fn graph(&self) -> Result<&Graph, SchemaError> {
        self.graph.as_ref().map_err(Clone::clone)
    }
}

fn check_record_size(size_bytes: usize) -> Result<(), SchemaError> {
    match size_bytes <= DECODED_BYTES_MAX {
        true => Ok(()),
        false => Err(SchemaError::Limit(format!(
            "the record has more than {DECODED_BYTES_MAX} bytes of JSON"
        ))),
    }
}

/// The remaining work budget for loading a schema or validating a record.
struct Budget {
    left: usize,
    problem: &'static str,
}

impl Budget {
    fn take(&mut self, count: usize) -> Result<(), SchemaError> {
        let left = self.left.checked_sub(count);
        self.left = left.ok_or_else(|| SchemaError::Limit(self.problem.to_owned()))?;
        Ok(())
    }
}
