//! Lists, creates and deletes SCRAM users, and changes their passwords. No response or log line has a password.

use axum::http::StatusCode;
use serde::{Deserialize, Serialize};

use super::check_text;
use super::paging::{ListQuery, Page, matcher};
use super::sorting::{Field, Key};
use crate::console::{ApiError, Json, Need, Query, Session};
use ringmain_client::users::Credentials;
use ringmain_client::{ClientError, Cluster};
use ringmain_security::acl::lockout::Lockout;
use ringmain_security::acl::validation::check_edges;
use ringmain_security::audit::shorten;
use ringmain_security::sasl::credential::{ITERATIONS, ScramMechanism};

const FIELDS: &[Field<User>] = &[("name", |it| Key::Text(&it.name))];

#[derive(Debug, Serialize)]
pub(super) struct User {
    name: String,
    credentials: Vec<Credential>,
}

#[derive(Debug, Serialize)]
struct Credential {
    mechanism: ScramMechanism,
    iterations: u32,
}

impl User {
    fn new(name: String, credentials: Credentials) -> Self {
        let credential = |(mechanism, iterations)| Credential {
            mechanism,
            iterations,
        };
        Self {
            name,
            credentials: credentials.into_iter().map(credential).collect(),
        }
    }
}

pub(super) async fn list(
    session: Session,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<User>>, ApiError> {
    let (window, order) = (query.window()?, query.order("name", FIELDS)?);
    let list = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let is_wanted = matcher(&query.search);
        let all = cluster
            .with_retries(|it| it.home().users(None))?
            .into_iter();
        let mut users: Vec<User> = all
            .filter(|(name, _)| is_wanted(name))
            .map(|(name, credentials)| User::new(name, credentials))
            .collect();
        order.sort(&mut users);
        Ok(Json(window.cut(users)))
    };
    session.kafka(Need::Describe, list).await
}

/// Not `Debug`, so that it cannot be logged.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Password {
    name: String,
    password: String,
    mechanism: Option<ScramMechanism>,
    iterations: Option<u32>,
}

impl Password {
    fn check(&self) -> Result<(), ApiError> {
        check_text("name", &self.name)?;
        check_text("password", &self.password)?;
        match self.iterations.is_none_or(|it| ITERATIONS.contains(&it)) {
            true => Ok(()),
            false => Err(ApiError::bad_request(format!(
                "give {} to {} `iterations`",
                ITERATIONS.start(),
                ITERATIONS.end()
            ))),
        }
    }

    fn set(self, cluster: &mut Cluster, stored: &Credentials) -> Result<Json<User>, ApiError> {
        let set = cluster.set_password(
            &self.name,
            &self.password,
            stored,
            self.mechanism,
            self.iterations,
        );
        let credentials = set.map_err(|failure| {
            let consequence = failure.consequence();
            let mut error = ApiError::from(failure.source);
            error.message += &consequence;
            error
        })?;
        Ok(Json(User::new(self.name, credentials)))
    }
}

pub(super) async fn create(
    session: Session,
    Json(body): Json<Password>,
) -> Result<Json<User>, ApiError> {
    body.check()?;
    check_edges("the name", &body.name).map_err(ApiError::bad_request)?;
    if body.name.starts_with("User:") {
        return Err(ApiError::bad_request(
            "give the user's name without `User:`",
        ));
    }
    let need = Need::Change(format!("create user {}", shorten(&body.name)));
    let create = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        if find(cluster, &body.name)?.is_some() {
            let message = "the user exists already; change its password, or choose another name";
            return Err(ApiError::new(StatusCode::CONFLICT, "user_exists", message));
        }
        body.set(cluster, &Credentials::new())
    };
    session.kafka(need, create).await
}

pub(super) async fn update(
    session: Session,
    Json(body): Json<Password>,
) -> Result<Json<User>, ApiError> {
    body.check()?;
    let need = Need::Change(format!(
        "change the password of user {}",
        shorten(&body.name)
    ));
    let update = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let stored = find(cluster, &body.name)?.ok_or_else(no_user)?;
        body.set(cluster, &stored)
    };
    session.kafka(need, update).await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Deletion {
    name: String,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct Deleted {
    name: String,
    warnings: Vec<&'static str>,
}

pub(super) async fn delete(
    session: Session,
    Query(Deletion { name, dry_run }): Query<Deletion>,
) -> Result<Json<Deleted>, ApiError> {
    check_text("name", &name)?;
    let caller = session.clone();
    let need = match dry_run {
        true => Need::Describe,
        false => Need::Change(format!("delete user {}", shorten(&name))),
    };
    let delete = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let stored = find(cluster, &name)?.ok_or_else(no_user)?;
        let warnings = lockout_warnings(&caller, cluster, &name)?;
        if !dry_run {
            for (done, mechanism) in stored.into_keys().enumerate() {
                cluster
                    .with_failover(|it| it.home().delete_credential(&name, mechanism))
                    .map_err(|error| partly(error, done))?;
            }
            cluster.await_brokers(|it| Ok(it.users(Some(&name))?.is_empty()));
        }
        Ok(Json(Deleted { name, warnings }))
    };
    session.kafka(need, delete).await
}

/// Says what the caller loses with the user `name`.
fn lockout_warnings(
    session: &Session,
    cluster: &mut Cluster,
    name: &str,
) -> Result<Vec<&'static str>, ClientError> {
    let users = cluster.with_retries(|it| it.home().users(None))?;
    let users = Vec::from_iter(users.keys().map(String::as_str));
    let lockouts = session.administrator().deleting_user(name, &users);
    Ok(lockouts.into_iter().map(Lockout::warning).collect())
}

fn find(cluster: &mut Cluster, name: &str) -> Result<Option<Credentials>, ClientError> {
    let mut users = cluster.with_retries(|it| it.home().users(Some(name)))?;
    Ok(users.remove(name))
}

fn no_user() -> ApiError {
    ApiError::not_found("there is no such SCRAM user; the list of users shows what there is")
}

/// Each mechanism needs its own request, so a change can fail after partial success.
fn partly(error: ClientError, done: usize) -> ApiError {
    let mut error = ApiError::from(error);
    if done > 0 {
        error.message += "; the other mechanism was changed";
    }
    error
}
