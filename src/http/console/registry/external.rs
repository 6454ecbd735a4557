//! An external registry. It sees only the node's credentials, so the user's ACLs are applied here, as the built-in
//! registry would apply them.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;

use super::RegistryTimeout;
use crate::console::Session;
use ringmain_config::schema_registry::ExternalRegistryConfig;
use ringmain_registry::api::Request;
use ringmain_registry::client::http::{Authorization, HttpTransport};
use ringmain_registry::client::{Registered, RegistryClient, Transport, UNREACHABLE, escaped};
use ringmain_registry::service::Response;
use ringmain_registry::{RegistryError, subject};
use ringmain_security::acl::Operation::{self, AlterConfigs, Delete, Describe, Write};
use ringmain_security::acl::ResourceType::Topic;

pub(super) struct ExternalRegistry {
    short: RegistryClient,
    long: RegistryClient,
}

impl ExternalRegistry {
    pub fn new(settings: &ExternalRegistryConfig, response_bytes_max: u64) -> Result<Self, String> {
        let client = |registry_timeout: RegistryTimeout| {
            let authorization = settings.user_info.as_ref().map(|it| -> Authorization {
                let header = format!("Basic {}", STANDARD.encode(it));
                Box::new(move || Ok(header.clone()))
            });
            HttpTransport::new(
                &settings.url,
                &settings.tls,
                authorization,
                registry_timeout.time_max(),
            )
            .map(|it| it.with_responses_up_to(response_bytes_max))
            .map(|it| RegistryClient(Arc::new(AsNode(it))))
        };
        Ok(Self {
            short: client(RegistryTimeout::Short)?,
            long: client(RegistryTimeout::Long)?,
        })
    }

    pub fn for_user(&self, session: &Session, registry_timeout: RegistryTimeout) -> Guarded {
        Guarded {
            unguarded: match registry_timeout {
                RegistryTimeout::Short => self.short.clone(),
                RegistryTimeout::Long => self.long.clone(),
            },
            sees_all: session.may_all(Describe, Topic),
            session: session.clone(),
        }
    }
}

/// Rewrites authentication and authorization errors to say that they concern the node's credentials, not the user's.
struct AsNode(HttpTransport);

impl Transport for AsNode {
    fn send(&self, request: Request) -> Response {
        self.0.send(request).map_err(|error| {
            let refusal = |code| {
                let message = format!("the schema registry refuses this node: {}", error.message);
                RegistryError::new(code, message)
            };
            match error.status() {
                // A 401 would ask the user to log in again.
                401 => refusal(UNREACHABLE),
                403 => refusal(403),
                _ => error,
            }
        })
    }
}

/// Allows only the routes that the console needs.
pub(super) struct Guarded {
    unguarded: RegistryClient,
    session: Session,
    sees_all: bool,
}

impl Transport for Guarded {
    fn send(&self, request: Request) -> Response {
        let segments = request.segments()?;
        // A server or a proxy would normalize these segments, and reach a different route from the one checked here.
        let is_ambiguous = |segment: &String| {
            let has_route =
                segment.contains('/') && segment.split('/').any(|it| matches!(it, "" | "versions"));
            has_route
                || segment.starts_with(":*:")
                || segment.split('/').any(|it| matches!(it, "." | ".."))
        };
        if segments.iter().any(is_ambiguous) {
            let message = "an outside registry cannot be asked for a subject that reads as another path; use that registry's own tools";
            return Err(RegistryError::new(400, message));
        }
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let query = request.target.split_once('?').unwrap_or_default().1;
        let pass = || self.unguarded.0.send(request.clone());
        match (&*request.method, &segments[..]) {
            ("GET", ["subjects"] | ["schemas", "ids", _, "versions"]) => {
                return Ok(self.only_visible(&pass()?));
            }
            ("GET", ["schemas", "ids", id]) => self.require_id(id, query)?,
            ("GET", ["schemas", "guids", guid] | ["schemas", "guids", guid, "ids"]) => {
                self.require_guid(guid)?
            }
            ("GET", ["subjects", name, "versions", _]) => {
                self.require(Describe, name)?;
                // An alias leads to another subject.
                let response = pass()?;
                let found = serde_json::from_str::<Registered>(&response).unwrap_or_default();
                if !found.subject.is_empty() {
                    self.require(Describe, &found.subject)?;
                }
                return Ok(response);
            }
            ("GET", ["subjects", name, "versions", ..] | ["config", name]) => {
                self.require(Describe, name)?
            }
            ("PUT" | "DELETE", ["config", name]) => self.require(AlterConfigs, name)?,
            ("DELETE", ["subjects", name, ..]) => self.require_with_alias(Delete, name)?,
            ("POST", ["subjects", name, "versions"]) => {
                self.require_for_schema(Write, name, &request.body)?
            }
            ("POST", ["compatibility", "subjects", name, "versions"]) => {
                self.require_for_schema(Describe, name, &request.body)?;
            }
            _ => {
                return Err(RegistryError::new(
                    403,
                    "the console does not pass this request on",
                ));
            }
        }
        pass()
    }
}

impl Guarded {
    fn may_see(&self, subject: &str) -> bool {
        self.sees_all
            || self
                .session
                .may(Describe, Topic, subject::topic_of(subject))
    }

    /// Filters a list of subjects, or of objects that have a subject. Any other response becomes `null`.
    fn only_visible(&self, response: &str) -> String {
        let list = serde_json::from_str::<Vec<Value>>(response).map(|mut list| {
            list.retain(|it| {
                it.as_str()
                    .or(it["subject"].as_str())
                    .is_some_and(|it| self.may_see(it))
            });
            list
        });
        Value::from(list.ok()).to_string()
    }

    fn require(&self, operation: Operation, subject: &str) -> Result<(), RegistryError> {
        let required = self
            .session
            .require(operation, Topic, subject::topic_of(subject));
        required.map_err(|it| RegistryError::new(403, it.message))
    }

    fn require_with_alias(&self, operation: Operation, subject: &str) -> Result<(), RegistryError> {
        self.require(operation, subject)?;
        match self
            .unguarded
            .get::<Value>(&format!("/config/{}", escaped(subject)))
        {
            Ok(config) => match config["alias"].as_str().filter(|it| !it.is_empty()) {
                Some(target) => self.require(operation, target),
                None => Ok(()),
            },
            Err(error) if error.status() == 404 => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn require_for_schema(
        &self,
        operation: Operation,
        subject: &str,
        body: &str,
    ) -> Result<(), RegistryError> {
        self.require_with_alias(operation, subject)?;
        let schema: Registered =
            serde_json::from_str(body).map_err(|it| RegistryError::new(400, it))?;
        (schema.references.iter()).try_for_each(|it| self.require(Describe, &it.subject))
    }

    fn require_id(&self, id: &str, query: &str) -> Result<(), RegistryError> {
        match self.sees_all {
            true => Ok(()),
            false => self.require_any(&self.subjects_of(id, query)?),
        }
    }

    fn require_guid(&self, guid: &str) -> Result<(), RegistryError> {
        if self.sees_all {
            return Ok(());
        }
        let ids: Vec<ContextId> = self
            .unguarded
            .get(&format!("/schemas/guids/{}/ids", escaped(guid)))?;
        let mut subjects = Vec::new();
        for ContextId { context, id } in ids {
            let query = format!("subject={}", escaped(&subject::qualified(&context, "")));
            subjects.extend(self.subjects_of(&id.to_string(), &query)?);
        }
        self.require_any(&subjects)
    }

    fn subjects_of(&self, id: &str, query: &str) -> Result<Vec<String>, RegistryError> {
        let id = escaped(id);
        self.unguarded
            .get(&format!("/schemas/ids/{id}/subjects?deleted=true&{query}"))
    }

    /// The error does not name the subjects.
    fn require_any(&self, subjects: &[String]) -> Result<(), RegistryError> {
        match subjects
            .iter()
            .find(|it| self.may_see(it))
            .or(subjects.first())
        {
            Some(subject) => self.require(Describe, subject),
            None => Err(RegistryError::new(40403, "Schema not found")),
        }
    }
}

/// An element of `/schemas/guids/G/ids`.
#[derive(Deserialize)]
pub(crate) struct ContextId {
    pub context: String,
    pub id: i32,
}
