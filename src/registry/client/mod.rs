//! A client of any registry with Confluent's API, for the commands and the console.
//!
//! [`http`] reaches a registry by its URL. [`records`] converts keys and values to and from JSON.

pub mod http;
pub mod records;

use std::collections::HashSet;
use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::Request;
pub use crate::content::Reference;
use crate::contract::or_default;
use crate::service::Response;
use crate::state::parsed_bytes;
use crate::{RegistryError, subject};
use ringmain_schema::limits::{IMPORTS_MAX, REFERENCE_DEPTH_MAX, TOTAL_BYTES_MAX};
use ringmain_schema::{Checks, Format, Import, Schema};

/// The `error_code` of a registry that cannot be reached, or whose response is unreadable.
pub const UNREACHABLE: u32 = 502;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Blocks.
pub trait Transport: Send + Sync {
    fn send(&self, request: Request) -> Response;
}

#[derive(Clone)]
pub struct RegistryClient(pub Arc<dyn Transport>);

/// A response with a schema. A lookup by id may lack the subject, the version and the id.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
pub struct Registered {
    #[serde(deserialize_with = "or_default")]
    pub subject: String,
    #[serde(deserialize_with = "or_default")]
    pub version: i32,
    #[serde(deserialize_with = "or_default")]
    pub id: i32,
    pub guid: Option<String>,
    #[serde(deserialize_with = "or_default")]
    pub schema_type: Format,
    #[serde(deserialize_with = "or_default")]
    pub references: Vec<Reference>,
    pub schema: String,
}

/// Maps "not found" to `None`.
pub fn if_found<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(error) if error.status() == 404 => Ok(None),
        result => result.map(Some),
    }
}

/// For a path's segment or a parameter's value.
pub fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

impl RegistryClient {
    pub fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, RegistryError> {
        self.call("GET", target, None)
    }

    pub fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<T, RegistryError> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let response = self.0.send(Request::new(method, target, &body))?;
        serde_json::from_str(&response).map_err(|error| {
            RegistryError::new(
                UNREACHABLE,
                format!("the response is not a schema registry's ({error}); check its URL"),
            )
        })
    }

    /// `version` is a number or `latest`. A number may be that of a soft-deleted version.
    pub fn version(&self, subject: &str, version: &str) -> Result<Registered, RegistryError> {
        let query = if version == "latest" {
            ""
        } else {
            "?deleted=true"
        };
        self.get(&format!(
            "/subjects/{}/versions/{}{query}",
            escaped(subject),
            escaped(version)
        ))
    }

    /// Parses the schema, fetching its references.
    pub fn parse(&self, registered: &Registered) -> Result<Schema, RegistryError> {
        self.parse_sized(registered).map(|it| it.0)
    }

    /// Also returns the total size of the parsed texts.
    fn parse_sized(&self, registered: &Registered) -> Result<(Schema, usize), RegistryError> {
        let mut texts = Vec::new();
        self.collect(registered, 0, &mut HashSet::new(), &mut texts)?;
        let imports: Vec<_> = texts
            .iter()
            .map(|(name, text)| Import { name, text })
            .collect();
        let (format, text) = (registered.schema_type, &registered.schema);
        let schema = Schema::parse(format, text, &imports, Checks::Lenient)?;
        Ok((schema, parsed_bytes(text, &imports)))
    }

    fn collect(
        &self,
        referrer: &Registered,
        depth: usize,
        names: &mut HashSet<String>,
        texts: &mut Vec<(String, String)>,
    ) -> Result<(), RegistryError> {
        for Reference {
            name,
            subject,
            version,
        } in &referrer.references
        {
            if !names.insert(name.clone()) {
                continue;
            }
            let bytes = texts.iter().map(|it| it.1.len()).sum::<usize>();
            if depth >= REFERENCE_DEPTH_MAX || names.len() > IMPORTS_MAX || bytes > TOTAL_BYTES_MAX
            {
                return Err(RegistryError::invalid_schema(
                    "its references are too many, too deep or too large",
                ));
            }
            let subject = subject::qualified(subject::context_of(&referrer.subject), subject);
            let found = self.version(&subject, &version.to_string())?;
            self.collect(&found, depth + 1, names, texts)?;
            texts.push((name.clone(), found.schema));
        }
        Ok(())
    }
}
