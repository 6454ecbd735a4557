//! One version of a subject, and the versions that have a schema id.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{VersionQuery, if_found, segment};
use crate::console::registry::ContextId;
use crate::console::{ApiError, Json, Need, Query, Session};
use ringmain_registry::client::{Registered, RegistryClient, escaped};
use ringmain_registry::{RegistryError, subject};

/// Limited because each id needs a registry call.
const REFERRING_IDS_MAX: usize = 50;

#[derive(Debug, Serialize)]
pub(super) struct Version {
    #[serde(flatten)]
    registered: Registered,
    referenced_by: Vec<Use>,
    has_more_referrers: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Use {
    subject: String,
    version: i32,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IdQuery {
    /// A number or a GUID.
    id: String,
    /// Chooses the context.
    #[serde(default)]
    subject: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Uses {
    versions: Vec<Use>,
}

pub(super) async fn describe(
    session: Session,
    Query(VersionQuery { name, version }): Query<VersionQuery>,
) -> Result<Json<Version>, ApiError> {
    let target = format!(
        "/subjects/{}/versions/{version}/referencedby",
        segment(&name)?
    );
    let describe = move |client: &RegistryClient| {
        let mut registered = client.version(&name, &version.to_string())?;
        let context = subject::context_of(&registered.subject);
        for reference in &mut registered.references {
            reference.subject = subject::qualified(context, &reference.subject);
        }
        let ids: Vec<i32> = if_found(client.get(&target))?.unwrap_or_default();
        let (scope, mut referenced_by) = (subject::qualified(context, ""), Vec::new());
        for id in ids.iter().take(REFERRING_IDS_MAX) {
            match uses(client, *id, &scope, false) {
                Err(error) if matches!(error.status(), 403 | 404) => {}
                result => referenced_by.extend(result?),
            }
        }
        Ok(Json(Version {
            registered,
            referenced_by,
            has_more_referrers: ids.len() > REFERRING_IDS_MAX,
        }))
    };
    session.registry(Need::Describe, describe).await
}

/// Soft-deleted versions count, since records may still have their id.
pub(super) async fn find(
    session: Session,
    Query(query): Query<IdQuery>,
) -> Result<Json<Uses>, ApiError> {
    let find = move |client: &RegistryClient| {
        let mut versions = Vec::new();
        if let Ok(id) = query.id.parse() {
            // The decoder's lookup order: the subject's context, then the default context.
            versions = match if_found(uses(client, id, &query.subject, true))? {
                Some(versions) => versions,
                None => uses(client, id, "", true)?,
            };
        } else {
            let guid = Uuid::try_parse(&query.id)
                .map_err(|_| ApiError::bad_request("give a number or a GUID as `id`"))?;
            for ContextId { context, id } in
                client.get::<Vec<_>>(&format!("/schemas/guids/{guid}/ids"))?
            {
                versions.extend(uses(client, id, &subject::qualified(&context, ""), true)?);
            }
        }
        match versions.is_empty() {
            true => Err(ApiError::not_found(
                "no subject that you may see has this schema",
            )),
            false => Ok(Json(Uses { versions })),
        }
    };
    session.registry(Need::Describe, find).await
}

fn uses(
    client: &RegistryClient,
    id: i32,
    scope: &str,
    with_deleted: bool,
) -> Result<Vec<Use>, RegistryError> {
    let mut target = format!("/schemas/ids/{id}/versions?deleted={with_deleted}");
    if !scope.is_empty() {
        target += &format!("&subject={}", escaped(scope));
    }
    client.get(&target)
}
