//! Lists, adds and removes ACLs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::check_text;
use super::paging::{ListQuery, Page, matcher};
use super::sorting::{Field, Key};
use crate::console::{ApiError, Json, Need, Query, Session};
use ringmain_base::compact::SortCompact;
use ringmain_client::responses::Status;
use ringmain_client::{Client, ClientError, Cluster};
use ringmain_security::acl::lockout::Lockout;
use ringmain_security::acl::validation::{
    check_name, check_new_host, check_operations, java_form, parse_new_principal,
};
use ringmain_security::acl::{Acl, CLUSTER, Operation, PatternType, ResourceType};

/// Limited because each ACL adds a line to the audit log.
const ACLS_MAX: usize = 100;

const FIELDS: &[Field<Acl>] = &[
    ("principal", |it| Key::Text(&it.principal)),
    ("permission", |it| Key::Text(it.permission.name())),
    ("operation", |it| Key::Text(it.operation.name())),
    ("resource", |it| Key::Text(it.resource.name())),
    ("pattern", |it| Key::Text(it.pattern.name())),
    ("name", |it| Key::Text(&it.name)),
    ("host", |it| Key::Text(&it.host)),
];

pub(super) async fn list(
    session: Session,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<Acl>>, ApiError> {
    let (window, order) = (query.window()?, query.order("principal", FIELDS)?);
    let list = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let is_wanted = matcher(&query.search);
        let mut acls = cluster.with_retries(|it| it.home().acls())?;
        acls.retain(|acl| {
            let is_match =
                |(_, key): &Field<Acl>| matches!(key(acl), Key::Text(text) if is_wanted(text));
            FIELDS.iter().any(is_match)
        });
        acls.sort_compact();
        order.sort(&mut acls);
        Ok(Json(window.cut(acls)))
    };
    session.kafka(Need::Describe, list).await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Acls {
    #[serde(deserialize_with = "ringmain_base::object::objects")]
    acls: Vec<Acl>,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct Changed {
    acls: Vec<Acl>,
    /// How many of them existed before they were added, or did not before they were removed.
    unchanged: usize,
    warnings: Vec<&'static str>,
}

pub(super) async fn add(
    session: Session,
    Json(mut body): Json<Acls>,
) -> Result<Json<Changed>, ApiError> {
    check_sizes(&body.acls)?;
    for acl in &mut body.acls {
        acl.host = java_form(&acl.host);
        check_new(acl).map_err(ApiError::bad_request)?;
    }
    change(session, body, "add", Client::create_acls, true).await
}

pub(super) async fn remove(
    session: Session,
    Json(body): Json<Acls>,
) -> Result<Json<Changed>, ApiError> {
    check_sizes(&body.acls)?;
    change(session, body, "remove", Client::delete_acls, false).await
}

type Request = fn(&mut Client, &[Acl]) -> Result<Vec<Status>, ClientError>;

/// Brokers apply each ACL separately, so successful changes are logged even if another one fails.
async fn change(
    session: Session,
    Acls { acls, dry_run }: Acls,
    verb: &'static str,
    request: Request,
    should_exist: bool,
) -> Result<Json<Changed>, ApiError> {
    let preview = preview(&session, acls, should_exist);
    if dry_run {
        if !session.may(Operation::Alter, ResourceType::Cluster, CLUSTER) {
            session.require(Operation::Describe, ResourceType::Cluster, CLUSTER)?;
        }
        return Ok(Json(preview));
    }
    let auditor = session.clone();
    let need = Need::Change(format!("{verb} ACLs"));
    let change = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let (changed, outcome) =
            cluster.change_acls(&preview.acls, &format!("cannot {verb} ACLs"), request);
        for acl in &changed {
            auditor.log_change(&format!("{verb} the ACL {acl}"));
        }
        cluster.await_acls(&changed, should_exist);
        outcome.map_err(|error| {
            let mut error = ApiError::from(error);
            if !changed.is_empty() {
                error.message += &format!("; {} of them succeeded", changed.len());
            }
            error
        })?;
        Ok(Json(Changed {
            acls: changed,
            ..preview
        }))
    };
    session.kafka(need, change).await
}

/// Judges the change by this node's ACLs.
fn preview(session: &Session, acls: Vec<Acl>, should_exist: bool) -> Changed {
    let mut seen = BTreeSet::new();
    let unchanged = acls
        .iter()
        .filter(|it| !seen.insert(*it) || session.acls().contains(it) == should_exist)
        .count();
    let lockouts = session.administrator().changing_acls(&acls, should_exist);
    Changed {
        acls,
        unchanged,
        warnings: lockouts.into_iter().map(Lockout::warning).collect(),
    }
}

fn check_sizes(acls: &[Acl]) -> Result<(), ApiError> {
    if !(1..=ACLS_MAX).contains(&acls.len()) {
        return Err(ApiError::bad_request(format!(
            "give 1 to {ACLS_MAX} `acls`"
        )));
    }
    acls.iter().try_for_each(|acl| {
        check_text("principal", &acl.principal)?;
        check_text("name", &acl.name)?;
        check_text("host", &acl.host)
    })
}

fn check_new(acl: &Acl) -> Result<(), String> {
    parse_new_principal(&acl.principal)?;
    check_operations(acl.resource, &[acl.operation])?;
    check_name(acl.resource, &acl.name, acl.pattern)?;
    if acl.resource == ResourceType::Cluster
        && (acl.name != CLUSTER || acl.pattern != PatternType::Literal)
    {
        return Err(format!("give the literal name `{CLUSTER}` for the cluster"));
    }
    check_new_host(&acl.host)
}
