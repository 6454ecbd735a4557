//! Tiered storage, through the object store of the node that serves the request.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::StatusCode;
use futures_lite::future::block_on;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::find_topic;
use crate::admin::tier::restore::{
    Restore, RestoreReport, RestoreRequest, RestoredSchemas, SchemasRequest,
};
use crate::admin::tier::{
    self, AdoptRequest, ClaimRequest, Claimed, PartitionStatus, PartitionTier, TierError,
    TierStatus, Verified, VerifyRequest, ownership,
};
use crate::console::{ApiError, Json, Need, Query, Session};
use crate::registry::restoring;
use ringmain_base::log::warn;
use ringmain_base::text::{printable, shortened};
use ringmain_client::Cluster;
use ringmain_client::survey::Survey;
use ringmain_client::topic_description::survey_partitions;
use ringmain_cluster::MetadataImage;
use ringmain_config::tier::{ENABLE, is_tiered};
use ringmain_engine::shard::tiering::TierLink;
use ringmain_io::tasks::spawn_blocking;
use ringmain_security::acl::{CLUSTER, Operation, ResourceType};
use ringmain_tier::catalog::CATALOGS;
use ringmain_tier::store::Store;

const PROBE_TIME_MAX: Duration = Duration::from_secs(3);
/// Limits concurrent verifications and restores.
static LONG_CALLS: Semaphore = Semaphore::const_new(4);

impl From<TierError> for ApiError {
    fn from(error: TierError) -> Self {
        match error {
            TierError::NotFound(message) => Self::not_found(message),
            TierError::Refused(message) => Self::new(StatusCode::CONFLICT, "refused", message),
            TierError::Unavailable(message) | TierError::Denied(message) => {
                Self::unavailable(message)
            }
        }
    }
}

fn link(session: &Session, operation: Operation) -> Result<TierLink, ApiError> {
    session.require(operation, ResourceType::Cluster, CLUSTER)?;
    let link = session.state().tier_link().ok_or_else(|| {
        ApiError::not_found(
            "this node has no object store; set ringmain.tier.url (docs/tiering.md)",
        )
    })?;
    match session.state().is_serving() {
        true => Ok(link),
        false => Err(ApiError::unavailable("this node is starting or stopping")),
    }
}

/// Runs the call on its own thread, to completion even if the caller disconnects.
async fn long_call<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, TierError> + Send + 'static,
) -> Result<Json<T>, ApiError> {
    let busy = |_| ApiError::unavailable("four verifications or restores are running; try again");
    let permit = LONG_CALLS.try_acquire().map_err(busy)?;
    let called = spawn_blocking(move || {
        let _permit = permit;
        call()
    });
    Ok(Json(called.await.map_err(ApiError::unavailable)??))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct StatusQuery {
    topic: Option<String>,
}

pub(super) async fn status(
    session: Session,
    Query(query): Query<StatusQuery>,
) -> Result<Json<TierStatus>, ApiError> {
    let bucket = link(&session, Operation::Describe)?.bucket;
    let error = match timeout(PROBE_TIME_MAX, bucket.list(CATALOGS.to_owned())).await {
        Ok(Ok(_)) => bucket.metrics().failure(),
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => (bucket.metrics().failure()).or(Some(format!(
            "the object store has not responded within {PROBE_TIME_MAX:?}"
        ))),
    };
    let (image, node_id) = (session.state().image(), session.state().node_id().0);
    let describe = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let origins = image.tiers().topics.values().flat_map(|it| &it.origins);
        let unadopted = origins
            .filter(|it| !it.is_adopted)
            .map(|it| it.cluster_id.clone());
        Ok(Json(TierStatus {
            node_id,
            url: bucket.url().to_owned(),
            error,
            pending_deletions: image.tiers().purges.len(),
            unadopted_clusters: Vec::from_iter(unadopted.collect::<BTreeSet<_>>()),
            partitions: partitions(cluster, &image, query.topic.as_deref())?,
        }))
    };
    session.kafka(Need::Describe, describe).await
}

/// Returns the partitions of one topic, or of all tiered topics that the caller may see.
fn partitions(
    cluster: &mut Cluster,
    image: &MetadataImage,
    name: Option<&str>,
) -> Result<Vec<PartitionStatus>, ApiError> {
    let mut topics = match name {
        Some(name) => vec![find_topic(cluster, name)?],
        None => cluster.info()?.topics,
    };
    topics.retain(|it| {
        image
            .topic(&it.name)
            .is_some_and(|it| is_tiered(&it.overrides))
    });
    if let Some(name) = name.filter(|_| topics.is_empty()) {
        return Err(ApiError::bad_request(format!(
            "`{name}` is not tiered; set {ENABLE}=true for it"
        )));
    }
    let (mut survey, mut partitions) = (Survey::new(cluster)?, Vec::new());
    for topic in &topics {
        let described = survey_partitions(&mut survey, topic, true).into_iter();
        partitions.extend(described.map(|it| PartitionStatus {
            topic: topic.name.clone(),
            partition: it.partition,
            leader: it.leader,
            start_offset: it.start_offset,
            end_offset: it.end_offset,
            local_bytes: it.size_bytes,
            remote: PartitionTier::of(image, &topic.name, it.partition, it.end_offset),
        }));
    }
    Ok(partitions)
}

pub(super) async fn verify(
    session: Session,
    Json(request): Json<VerifyRequest>,
) -> Result<Json<Verified>, ApiError> {
    // Object store reads cost money, so this needs the right to make changes.
    session.require_changes()?;
    let bucket = link(&session, Operation::Alter)?.bucket;
    let image = move || MetadataImage::clone(&session.state().image());
    long_call(move || block_on(tier::verify(&bucket, image, &request))).await
}

pub(super) async fn restore(
    session: Session,
    Json(request): Json<RestoreRequest>,
) -> Result<Json<RestoreReport>, ApiError> {
    session.require_changes()?;
    let link = link(&session, Operation::Alter)?;
    let config = session.state().config();
    let config = config.ok_or_else(|| ApiError::unavailable("the node's settings do not fit"))?;
    long_call(move || {
        let restore = Restore {
            store: &link.bucket,
            control: &link.control,
            image: &session.state().image(),
            defaults: &config.topic_defaults,
            request: &request,
            schemas: &|request| restore_schemas(&session, request),
        };
        let report = block_on(restore.run())?;
        if !request.dry_run {
            let what = request.topic.as_deref().unwrap_or("all topics");
            let (what, from) = (printable(&shortened(what)), printable(&report.cluster_id));
            session.log_change(&format!("restore {what} of cluster {from}"));
        }
        Ok(report)
    })
    .await
}

/// Reads and writes the registry's topic with the caller's principal.
fn restore_schemas(
    session: &Session,
    request: &SchemasRequest<'_>,
) -> Result<Option<RestoredSchemas>, TierError> {
    let (state, unavailable) = (session.state(), |it: ApiError| {
        TierError::Unavailable(it.message)
    });
    let link = link(session, Operation::Alter).map_err(unavailable)?;
    let restored = session.kafka_here(|cluster| {
        Ok(restoring::restore(
            &link,
            &state.image(),
            cluster,
            &session.memory(),
            request,
        ))
    });
    restored.map_err(unavailable)?
}

pub(super) async fn adopt(
    session: Session,
    Json(request): Json<AdoptRequest>,
) -> Result<Json<AdoptRequest>, ApiError> {
    session.require_changes()?;
    let TierLink { bucket, control } = link(&session, Operation::Alter)?;
    long_call(move || {
        let image = || MetadataImage::clone(&session.state().image());
        block_on(ownership::adopt(
            &bucket,
            &control,
            image,
            &request.cluster_id,
        ))?;
        let from = printable(&request.cluster_id);
        session.log_change(&format!("adopt the objects of cluster {from}"));
        // The former cluster may have registered more schemas since the restore.
        let schemas = SchemasRequest {
            cluster_id: &request.cluster_id,
            used_ids: None,
            only_skips_ids: false,
            dry_run: false,
        };
        match restore_schemas(&session, &schemas) {
            Err(TierError::Refused(reason)) => {
                warn!(reason, "the schemas of cluster {from} are not restored")
            }
            restored => _ = restored?,
        }
        Ok(request)
    })
    .await
}

pub(super) async fn claim(
    session: Session,
    Json(ClaimRequest {}): Json<ClaimRequest>,
) -> Result<Json<Claimed>, ApiError> {
    session.require_changes()?;
    let bucket = link(&session, Operation::Alter)?.bucket;
    long_call(move || {
        let image = || MetadataImage::clone(&session.state().image());
        let claimed = block_on(ownership::claim(&bucket, image))?;
        session.log_change("claim the object store");
        Ok(claimed)
    })
    .await
}
