//! The routes of the schema registry. A subject's name is a query parameter, since it can be any text.

mod changes;
mod refusals;
mod subjects;
mod versions;

use axum::Router;
use axum::routing::{get, post};
use serde::Deserialize;

use crate::console::{ApiError, Console};
use ringmain_registry::client::{escaped, if_found};
use ringmain_registry::subject;

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/v1/subjects", get(subjects::list))
        .route(
            "/v1/subject",
            get(subjects::describe)
                .patch(changes::set_level)
                .delete(changes::delete_subject),
        )
        .route(
            "/v1/subject/version",
            get(versions::describe)
                .post(changes::register)
                .delete(changes::delete_version),
        )
        .route("/v1/subject/check", post(changes::check))
        .route("/v1/schema", get(versions::find))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SubjectQuery {
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct VersionQuery {
    name: String,
    version: u32,
}

/// Encodes a subject as a path segment. Rejects the name of a context, because the same routes would act on all its
/// subjects.
fn segment(name: &str) -> Result<String, ApiError> {
    super::check_text("name", name)?;
    match subject::is_context(name) {
        true => Err(ApiError::bad_request(
            "give a subject as `name`, not a context",
        )),
        false => Ok(escaped(name)),
    }
}
