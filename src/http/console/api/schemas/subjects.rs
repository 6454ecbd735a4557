//! The list of subjects, and one subject.

use serde::{Deserialize, Serialize};

use super::{SubjectQuery, if_found, segment};
use crate::console::api::paging::{LIMIT_DEFAULT, Page, Window, matcher};
use crate::console::api::sorting::{Field, Key, Order};
use crate::console::{ApiError, Json, Need, Query, Session};
use ringmain_registry::client::{Registered, RegistryClient, escaped};
use ringmain_registry::{RegistryError, subject};

/// Sorting by any other field would need a registry call per subject.
const FIELDS: [Field<String>; 1] = [("name", |it| Key::Text(it))];

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ListQuery {
    search: String,
    topic: Option<String>,
    sort: Option<String>,
    offset: usize,
    limit: Option<usize>,
}

#[derive(Debug, Serialize)]
pub(super) struct Subjects {
    #[serde(flatten)]
    page: Page<Summary>,
    errors: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Summary {
    name: String,
    schema_type: Option<&'static str>,
    version: Option<i32>,
    id: Option<i32>,
    compatibility: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Subject {
    name: String,
    topic: Option<String>,
    versions: Vec<i32>,
    compatibility: Option<String>,
    inherits_compatibility: bool,
}

#[derive(Debug, Deserialize)]
struct Config {
    #[serde(rename = "compatibilityLevel")]
    level: Option<String>,
}

pub(super) async fn list(
    session: Session,
    Query(query): Query<ListQuery>,
) -> Result<Json<Subjects>, ApiError> {
    let window = Window::new(query.offset, query.limit.unwrap_or(LIMIT_DEFAULT))?;
    let order = Order::parse(query.sort.as_deref().unwrap_or("name"), &FIELDS)?;
    let list = move |client: &RegistryClient| {
        let mut names: Vec<String> = client.get("/subjects")?;
        let (matches, topic) = (matcher(&query.search), query.topic.as_deref());
        names.retain(|it| matches(it) && topic.is_none_or(|topic| topic == subject::topic_of(it)));
        order.sort(&mut names);
        let Page { total, items } = window.cut(names);
        let mut failure = None;
        let items = Vec::from_iter(
            items
                .into_iter()
                .map(|it| summary(client, it, &mut failure)),
        );
        Ok(Json(Subjects {
            page: Page { total, items },
            errors: Vec::from_iter(failure.map(|it| it.message)),
        }))
    };
    session.registry(Need::Describe, list).await
}

fn summary(client: &RegistryClient, name: String, failure: &mut Option<RegistryError>) -> Summary {
    let latest: Option<Registered> = noting(if_found(client.version(&name, "latest")), failure);
    Summary {
        schema_type: latest.as_ref().map(|it| it.schema_type.name()),
        version: latest.as_ref().map(|it| it.version),
        id: latest.map(|it| it.id),
        compatibility: noting(level(client, &name, true), failure),
        name,
    }
}

fn noting<T>(
    result: Result<Option<T>, RegistryError>,
    failure: &mut Option<RegistryError>,
) -> Option<T> {
    result.unwrap_or_else(|error| {
        failure.get_or_insert(error);
        None
    })
}

fn level(
    client: &RegistryClient,
    name: &str,
    may_inherit: bool,
) -> Result<Option<String>, RegistryError> {
    let target = format!("/config/{}?defaultToGlobal={may_inherit}", escaped(name));
    Ok(if_found(client.get::<Config>(&target))?.and_then(|it| it.level))
}

pub(super) async fn describe(
    session: Session,
    Query(SubjectQuery { name }): Query<SubjectQuery>,
) -> Result<Json<Subject>, ApiError> {
    let target = format!("/subjects/{}/versions", segment(&name)?);
    let topic = subject::topic_of(&name);
    let topic = session
        .state()
        .image()
        .topic(topic)
        .map(|_| topic.to_owned());
    let describe = move |client: &RegistryClient| {
        let versions = client.get(&target)?;
        let own = level(client, &name, false)?;
        Ok(Json(Subject {
            topic,
            versions,
            inherits_compatibility: own.is_none(),
            compatibility: match own {
                Some(own) => Some(own),
                None => level(client, &name, true)?,
            },
            name,
        }))
    };
    session.registry(Need::Describe, describe).await
}
