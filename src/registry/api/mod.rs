//! The routes, as pure functions from the state and a request to a response and the records that it needs.
//!
//! Reading order: `request` and `access`, then one file for each group of routes.

mod access;
mod budget;
mod compatibility;
mod deletion;
mod lookup;
mod registration;
mod request;
mod schemas;
mod settings;
mod subjects;
#[cfg(test)]
pub(crate) mod tests;
mod validation;

use serde_json::{Map, Value, json};

use crate::content::Content;
use crate::record::Record;
use crate::state::{Entry, State, Version};
use crate::{RegistryError, subject};
pub use access::{Rights, Unrestricted};
use budget::Budget;
pub use budget::parsing_memory_bytes;
use request::Params;
pub use request::{BODY_BYTES_MAX, Request};
use ringmain_base::memory::Reservation;
use ringmain_schema::{Checks, Format, Schema, SchemaError};
pub use validation::IdCheck;

/// The registry's name in the audit log.
pub const VIA: &str = "schema registry";

/// The result of a request. The response is valid only once the records are committed.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Empty for status 204.
    pub body: String,
    /// A crash may persist any prefix of these records.
    pub records: Vec<Record>,
    /// Says what the records do, for the audit log.
    pub change: String,
}

type Handled = Result<Outcome, RegistryError>;

impl Outcome {
    fn changing(body: &Value, records: Vec<Record>, change: String) -> Self {
        Self {
            body: body.to_string(),
            records,
            change,
        }
    }
}

fn respond_with(body: impl Into<Value>) -> Handled {
    Ok(Outcome::changing(&body.into(), Vec::new(), String::new()))
}

struct Api<'a> {
    state: &'a State,
    rights: &'a dyn Rights,
    request: &'a Request,
    params: Params,
    /// The context in the path's prefix.
    context: Option<String>,
    budget: Budget<'a>,
}

pub(crate) fn respond(
    state: &State,
    request: &Request,
    rights: &dyn Rights,
    memory: &dyn Reservation,
) -> Handled {
    let (context, segments, params) = request.parts()?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let api = Api {
        state,
        rights,
        request,
        params,
        context,
        budget: Budget::new(memory, &request.body)?,
    };
    let method = match &*request.method {
        "HEAD" => "GET",
        method => method,
    };
    match api.route(method, &segments) {
        Some(handler) => {
            let handled = handler();
            api.budget.check().and(handled)
        }
        None if ["GET", "POST", "PUT", "DELETE"]
            .iter()
            .any(|it| api.route(it, &segments).is_some()) =>
        {
            Err(RegistryError::new(405, "HTTP 405 Method Not Allowed"))
        }
        None => Err(RegistryError::new(404, "HTTP 404 Not Found")),
    }
}

impl Api<'_> {
    fn route<'a>(
        &'a self,
        method: &str,
        path: &'a [&str],
    ) -> Option<Box<dyn FnOnce() -> Handled + 'a>> {
        let scope = || self.qualified(path.get(1).unwrap_or(&""));
        macro_rules! routes {
            ($($route:pat => $handler:expr,)*) => {
                match (method, path) {
                    $($route => Some(Box::new(move || $handler)),)*
                    _ => None,
                }
            };
        }
        routes! {
            ("GET" | "POST", []) => respond_with(Map::new()),
            ("GET", ["schemas"]) => self.list_schemas(),
            ("GET", ["schemas", "types"]) => respond_with(Format::ALL.map(Format::name).to_vec()),
            ("GET", ["schemas", "ids", id]) => self.schema_by_id(id),
            ("GET", ["schemas", "ids", id, "schema"]) => self.text_by_id(id),
            ("GET", ["schemas", "ids", id, "subjects"]) => self.subjects_of_id(id),
            ("GET", ["schemas", "ids", id, "versions"]) => self.versions_of_id(id),
            ("GET", ["schemas", "guids", guid]) => self.schema_by_guid(guid),
            ("GET", ["schemas", "guids", guid, "ids"]) => self.ids_of_guid(guid),
            ("GET", ["subjects"]) => self.list_subjects(),
            ("POST", ["subjects", name]) => self.look_up(&self.subject(name)),
            ("DELETE", ["subjects", name]) => self.delete_subject(&self.subject(name)),
            ("GET", ["subjects", name, "metadata"]) => self.latest_with_metadata(&self.subject(name)),
            ("GET", ["subjects", name, "versions"]) => self.list_versions(&self.subject(name)),
            ("POST", ["subjects", name, "versions"]) => self.register(&self.subject(name)),
            ("GET", ["subjects", name, "versions", version]) => self.version(&self.subject(name), version),
            ("DELETE", ["subjects", name, "versions", version]) => self.delete_version(&self.subject(name), version),
            ("GET", ["subjects", name, "versions", version, "schema"]) => self.version_text(&self.subject(name), version),
            ("GET", ["subjects", name, "versions", version, "referencedby"]) => self.referenced_by(&self.subject(name), version),
            ("POST", ["compatibility", "subjects", name, "versions"]) => self.test_compatibility(&self.subject(name), None),
            ("POST", ["compatibility", "subjects", name, "versions", version]) => self.test_compatibility(&self.subject(name), Some(version)),
            ("GET", ["config"] | ["config", _]) => self.config(&scope()),
            ("PUT", ["config"] | ["config", _]) => self.set_config(&scope()),
            ("DELETE", ["config"] | ["config", _]) => self.delete_config(&scope()),
            ("GET", ["mode"] | ["mode", _]) => self.mode(&scope()),
            ("PUT", ["mode"] | ["mode", _]) => self.set_mode(&scope()),
            ("DELETE", ["mode"] | ["mode", _]) => self.delete_mode(&scope()),
            ("GET", ["contexts"]) => self.list_contexts(),
            ("DELETE", ["contexts", name]) => self.delete_context(&request::context_name(name)?),
            // Serializers request associations, and fall back to the topic's name if there are none.
            ("GET", ["associations", "resources" | "subjects", ..]) => respond_with(json!([])),
        }
    }

    fn qualified(&self, name: &str) -> String {
        let context = self.context.as_deref();
        subject::qualified(context.unwrap_or(subject::DEFAULT_CONTEXT), name)
    }

    /// Resolves a request's subject name, following an alias.
    fn subject(&self, name: &str) -> String {
        let subject = self.qualified(name);
        self.state.alias_target(&subject).unwrap_or(subject)
    }

    /// Returns the same name in each other context, unless the subject names a context. Confluent's registry searches
    /// those too.
    fn namesakes(&self, subject: &str) -> Vec<String> {
        let is_plain = subject::context_of(subject) == subject::DEFAULT_CONTEXT;
        let contexts = self.state.context_names().into_iter().skip(1);
        let others = contexts
            .filter(|_| is_plain)
            .map(|it| subject::join(it, subject));
        [subject.to_owned()].into_iter().chain(others).collect()
    }

    /// Parses a stored schema. The outer error is the budget's.
    fn parse(
        &self,
        context: &str,
        content: &Content,
    ) -> Result<Result<Schema, SchemaError>, RegistryError> {
        let imports = self.state.imports(context, &content.references);
        self.budget
            .parse_stored(&content.text, imports.as_deref().unwrap_or_default())?;
        Ok(imports
            .and_then(|it| Schema::parse(content.format, &content.text, &it, Checks::Lenient)))
    }

    /// The stored text, in the request's `format`.
    fn text(&self, context: &str, entry: &Entry) -> Result<String, RegistryError> {
        self.budget.respond(entry.size_bytes)?;
        let formatted = match self
            .params
            .text("format")
            .filter(|it| !it.trim().is_empty())
        {
            Some(format) => self
                .parse(context, &entry.content)??
                .formatted_text(format)?,
            None => None,
        };
        Ok(formatted.unwrap_or_else(|| entry.content.text.to_string()))
    }

    fn version_json(
        &self,
        subject: &str,
        version: &Version,
    ) -> Result<Map<String, Value>, RegistryError> {
        let (context, entry) = (
            subject::context_of(subject),
            self.state.entry_of(subject, version),
        );
        let mut members = entry.content.to_json();
        members.insert("schema".to_owned(), self.text(context, entry)?.into());
        if self.params.text("referenceFormat") == Some("qualified") {
            let references = members.get_mut("references").and_then(Value::as_array_mut);
            for (shown, reference) in references
                .into_iter()
                .flatten()
                .zip(&entry.content.references)
            {
                shown["subject"] = subject::qualified(context, &reference.subject).into();
            }
        }
        let mut put = |name: &str, value| members.insert(name.to_owned(), value);
        put("subject", subject.into());
        put("version", version.number.into());
        put("id", version.id.into());
        if !self.request.is_from_old_client {
            put("guid", entry.guid.to_string().into());
            put("ts", version.timestamp_ms.into());
            put("deleted", version.is_deleted.into());
        } else if entry.content.format == Format::Avro {
            members.remove("schemaType");
        }
        Ok(members)
    }

    fn check_writable(&self, scope: &str) -> Result<(), RegistryError> {
        match self.state.mode(scope).is_read_only() {
            true => Err(RegistryError::about(
                42205,
                scope,
                "is in read-only mode; set its mode to READWRITE",
            )),
            false => Ok(()),
        }
    }
}
