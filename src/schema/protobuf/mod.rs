//! Protobuf, in the layout of Confluent's registry and with the meaning that `protoc` gives it.
//!
//! Reading order: [`ast`] and [`budget`]; [`text`] and [`descriptor`], the two forms of a file; [`types`], [`linker`] and
//! [`known`], which resolve names; [`checks`], [`normalize`] and [`compare`]; [`wire`] and [`record`].
//!
//! Deliberately absent: `protox` and `prost-reflect`. Their descriptors lose what Confluent's text shows, they refuse
//! schemas that it accepts, and they do not bound their work on a record.

mod ast;
mod budget;
mod checks;
mod compare;
mod descriptor;
mod known;
mod linker;
mod normalize;
mod record;
#[cfg(test)]
mod tests;
mod text;
mod types;
pub mod wire;

use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use crate::limits::{Steps, TEXT_BYTES_MAX, TOTAL_BYTES_MAX};
use crate::{Checks, Import, Incompatibility, Record, SchemaError, Sides};
use ast::{Dialect, File};
use budget::Budget;
use known::TYPES;
use text::Extensions;
use types::{Id, Types};

pub(crate) struct Schema {
    /// The text or descriptor as it was given.
    source: String,
    text: String,
    /// The references with their paths, and last the schema itself.
    files: Vec<(String, File)>,
    types: OnceLock<Result<Types, SchemaError>>,
}

impl Schema {
    pub fn parse(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Self, SchemaError> {
        let is_strict = checks != Checks::Lenient;
        let mut budgets = Budgets::new();
        let mut files = Vec::new();
        for import in imports {
            match Form::of(import.text).parse(Dialect::Protoc, &TYPES, false, &mut budgets) {
                Ok(file) => files.push((import.name.to_owned(), file)),
                Err(SchemaError::Invalid(problem)) if is_strict => {
                    let problem = format!("in the reference \"{}\": {problem}", import.name);
                    return Err(SchemaError::Invalid(problem));
                }
                Err(SchemaError::Invalid(_)) => {}
                Err(limit) => return Err(limit),
            }
        }
        let (form, mut second_budgets) = (Form::of(text), budgets.clone());
        let file = form.parse(Dialect::Protoc, &TYPES, is_strict, &mut budgets)?;
        files.push((String::new(), file));
        let mut schema = Self {
            source: text.to_owned(),
            text: String::new(),
            files,
            types: OnceLock::new(),
        };
        // The printed text is what gets stored and parsed again.
        let bytes_max = if is_strict {
            TEXT_BYTES_MAX
        } else {
            TOTAL_BYTES_MAX
        };
        schema.text = match schema.add_custom_options(&form, is_strict, &mut second_budgets) {
            Some(text) => text,
            None => text::print(schema.file(), Extensions::Kept, bytes_max)?,
        };
        if is_strict {
            checks::check(schema.file(), schema.types()?)?;
        }
        Ok(schema)
    }

    /// Reads a descriptor again, and returns its text. Its custom options need the types, of which the file itself may
    /// declare some. If the options exceed a limit, they stay out, as in Confluent.
    fn add_custom_options(
        &mut self,
        form: &Form<'_>,
        is_strict: bool,
        budgets: &mut Budgets,
    ) -> Option<String> {
        if let Form::Text(_) = form {
            return None;
        }
        let file = form
            .parse(Dialect::Protoc, self.types().ok()?, is_strict, budgets)
            .ok()?;
        let text = text::print(&file, Extensions::Kept, TEXT_BYTES_MAX).ok()?;
        self.files.last_mut()?.1 = file;
        Some(text)
    }

    pub fn text(&self) -> String {
        self.text.clone()
    }

    /// A schema stays as it is if its normal form would exceed a limit, and so could not be stored.
    pub fn normalized_text(&self) -> String {
        self.normalized(self.file()).unwrap_or_else(|_| self.text())
    }

    pub fn confluent_text(&self, is_normalized: bool) -> String {
        let text = || {
            let file = Form::of(&self.source).parse(
                Dialect::Confluent,
                &TYPES,
                false,
                &mut Budgets::new(),
            )?;
            match is_normalized.then(|| self.normalized(&file)) {
                Some(Ok(text)) => Ok(text),
                _ => text::print(&file, Extensions::Kept, TOTAL_BYTES_MAX),
            }
        };
        text().unwrap_or_else(|_| self.text())
    }

    fn normalized(&self, file: &File) -> Result<String, SchemaError> {
        let file = normalize::normalized(file, self.types()?)?;
        let text = text::print(&file, Extensions::Kept, TEXT_BYTES_MAX)?;
        text::parse(&text, file.dialect, false, &mut Budget::declarations()).map(|_| text)
    }

    pub fn formatted_text(&self, format: &str) -> Result<Option<String>, SchemaError> {
        Ok(Some(match format.to_ascii_lowercase().as_str() {
            "serialized" => STANDARD.encode(descriptor::write(self.file(), self.types()?)?),
            "ignore_extensions" => text::print(self.file(), Extensions::Ignored, TOTAL_BYTES_MAX)?,
            _ => return Ok(None),
        }))
    }

    /// Includes nested messages.
    pub(crate) fn record_names(&self) -> Vec<String> {
        let (Ok(types), Ok(messages)) = (self.types(), self.top_messages()) else {
            return Vec::new();
        };
        let (mut waiting, mut names, mut bytes) = (messages.to_vec(), Vec::new(), 0);
        while let Some(message) = waiting.pop().filter(|_| bytes < TOTAL_BYTES_MAX) {
            waiting.extend(&types.message(message).nested);
            let name = types.full_name(message);
            bytes += name.len();
            names.push(name);
        }
        names
    }

    pub fn incompatibilities(
        &self,
        writer: &Self,
        sides: Sides,
        steps: &mut Steps,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        compare::incompatibilities(self.types()?, writer.types()?, sides, steps)
    }

    pub(crate) fn decode_record(
        &self,
        payload: &[u8],
        message: Option<&str>,
    ) -> Result<Record, SchemaError> {
        record::decode(self.types()?, self.top_messages()?, payload, message)
    }

    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, SchemaError> {
        record::encode(self.types()?, self.top_messages()?, json, message)
    }

    /// A file that only imports one other publicly stands for that file.
    fn top_messages(&self) -> Result<&[Id], SchemaError> {
        let (file, types) = (self.file(), self.types()?);
        if let [path] = file.public_imports.as_slice()
            && file.messages.is_empty()
            && let Some(source) = types.files.iter().rfind(|it| it.path == *path)
        {
            return Ok(&source.messages);
        }
        Ok(&types.own_file().messages)
    }

    fn file(&self) -> &File {
        &self.files.last().expect("a schema has a file").1
    }

    fn types(&self) -> Result<&Types, SchemaError> {
        let types = self.types.get_or_init(|| linker::link(&self.files));
        types.as_ref().map_err(SchemaError::clone)
    }
}

/// The remaining budgets for a schema and its references. A descriptor's declarations count in both.
#[derive(Clone)]
struct Budgets {
    text: Budget,
    descriptors: Budget,
}

impl Budgets {
    fn new() -> Self {
        Self {
            text: Budget::declarations(),
            descriptors: Budget::declarations(),
        }
    }
}

/// A file as it was sent.
enum Form<'a> {
    Text(&'a str),
    Descriptor(Vec<u8>),
}

impl<'a> Form<'a> {
    /// Text with a declaration has a brace or a semicolon, which base64 lacks.
    fn of(text: &'a str) -> Self {
        let bytes = from_base64(text.trim()).filter(|_| !text.trim().starts_with("//"));
        bytes.map_or(Self::Text(text), Self::Descriptor)
    }

    /// A descriptor goes through its text, so that the schema is the same before and after it is stored. It keeps the
    /// custom options that `types` declare.
    fn parse(
        &self,
        dialect: Dialect,
        types: &Types,
        is_strict: bool,
        budgets: &mut Budgets,
    ) -> Result<File, SchemaError> {
        let bytes = match self {
            Self::Text(text) => return text::parse(text, dialect, is_strict, &mut budgets.text),
            Self::Descriptor(bytes) => bytes,
        };
        let file = descriptor::read(bytes, dialect, types, &mut budgets.descriptors)
            .and_then(|it| text::print(&it, Extensions::Kept, TOTAL_BYTES_MAX))
            .and_then(|it| text::parse(&it, dialect, is_strict, &mut budgets.text));
        file.map_err(|error| match error {
            SchemaError::Invalid(problem) => SchemaError::Invalid(format!(
                "the schema is neither Protobuf's text nor a valid descriptor in base64: {problem}"
            )),
            limit => limit,
        })
    }
}

/// Accepts both alphabets, with or without padding.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text
        .trim_end_matches('=')
        .replace('-', "+")
        .replace('_', "/");
    STANDARD_NO_PAD.decode(text).ok()
}
