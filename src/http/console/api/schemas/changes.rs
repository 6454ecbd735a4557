//! Checks and registers schemas, sets compatibility levels, and deletes. Deletion is soft, so records stay readable.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::refusals::Verdict;
use super::{SubjectQuery, VersionQuery, if_found, segment};
use crate::console::{ApiError, Json, Need, Query, Session};
use ringmain_registry::client::{Reference, RegistryClient};
use ringmain_registry::subject;

const LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];

/// Serialized in the format that the registry expects.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all(serialize = "camelCase"))]
pub(super) struct NewSchema {
    schema_type: String,
    schema: String,
    #[serde(default)]
    references: Vec<Reference>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewLevel {
    /// Required, because an accidentally omitted level would remove the subject's own level.
    #[serde(deserialize_with = "Option::deserialize")]
    compatibility: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NewId {
    id: i32,
}

pub(super) async fn check(
    session: Session,
    Query(SubjectQuery { name }): Query<SubjectQuery>,
    Json(schema): Json<NewSchema>,
) -> Result<Json<Verdict>, ApiError> {
    let target = format!(
        "/compatibility/subjects/{}/versions?verbose=true",
        segment(&name)?
    );
    let check = move |client: &RegistryClient| {
        let response = client.call("POST", &target, Some(&json!(schema)))?;
        Ok(Json(Verdict::of(response)))
    };
    session.registry(Need::Describe, check).await
}

pub(super) async fn register(
    session: Session,
    Query(SubjectQuery { name }): Query<SubjectQuery>,
    Json(schema): Json<NewSchema>,
) -> Result<Json<NewId>, ApiError> {
    let target = format!("/subjects/{}/versions", changed_segment(&name)?);
    let need = Need::Change(format!("register a schema under subject {name}"));
    let register = move |client: &RegistryClient| {
        Ok(Json(client.call("POST", &target, Some(&json!(schema)))?))
    };
    session.registry(need, register).await
}

pub(super) async fn set_level(
    session: Session,
    Query(SubjectQuery { name }): Query<SubjectQuery>,
    Json(NewLevel { compatibility }): Json<NewLevel>,
) -> Result<Json<Value>, ApiError> {
    let target = format!("/config/{}", changed_segment(&name)?);
    let need = Need::Change(match &compatibility {
        Some(level) if LEVELS.contains(&&**level) => {
            format!("set compatibility of subject {name} to {level}")
        }
        None => format!("delete config of subject {name}"),
        Some(_) => {
            let message = format!(
                "give null or one of {} as `compatibility`",
                LEVELS.join(", ")
            );
            return Err(ApiError::bad_request(message));
        }
    });
    let set = move |client: &RegistryClient| {
        match compatibility {
            Some(level) => drop(client.call::<Value>(
                "PUT",
                &target,
                Some(&json!({"compatibility": level})),
            )?),
            None => inherit_level(client, &target)?,
        }
        Ok(Json(json!({"name": name})))
    };
    session.registry(need, set).await
}

/// A registry removes only a whole config, which may also have rules or an alias.
fn inherit_level(client: &RegistryClient, target: &str) -> Result<(), ApiError> {
    let Some(config) = if_found(client.get::<serde_json::Map<String, Value>>(target))? else {
        return Ok(());
    };
    if config
        .iter()
        .any(|(name, value)| name != "compatibilityLevel" && !value.is_null())
    {
        return Err(ApiError::bad_request(
            "the subject's config has more than a level, and would be lost; choose a level, or delete the config through the registry's API",
        ));
    }
    client.call::<Value>("DELETE", target, None)?;
    Ok(())
}

pub(super) async fn delete_subject(
    session: Session,
    Query(SubjectQuery { name }): Query<SubjectQuery>,
) -> Result<Json<Value>, ApiError> {
    let target = format!("/subjects/{}", changed_segment(&name)?);
    delete(&session, target, format!("delete subject {name}"), name).await
}

pub(super) async fn delete_version(
    session: Session,
    Query(VersionQuery { name, version }): Query<VersionQuery>,
) -> Result<Json<Value>, ApiError> {
    let target = format!("/subjects/{}/versions/{version}", changed_segment(&name)?);
    delete(
        &session,
        target,
        format!("delete version {version} of subject {name}"),
        name,
    )
    .await
}

async fn delete(
    session: &Session,
    target: String,
    what: String,
    name: String,
) -> Result<Json<Value>, ApiError> {
    let delete = move |client: &RegistryClient| {
        client.call::<Value>("DELETE", &target, None)?;
        Ok(Json(json!({"name": name})))
    };
    session.registry(Need::Change(what), delete).await
}

/// Also refuses the names that stand for a whole registry, such as `__GLOBAL`.
fn changed_segment(name: &str) -> Result<String, ApiError> {
    subject::check_subject(name)?;
    segment(name)
}
