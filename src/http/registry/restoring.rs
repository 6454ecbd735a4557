//! Adds the schemas that another cluster has [saved](super::saving) to this cluster's topic. Needs no running registry.

use bytes::Bytes;
use futures_lite::future::block_on;

use super::saving::{Index, batches_prefix, index_key};
use crate::admin::tier::TierError;
use crate::admin::tier::restore::{RestoredSchemas, SchemasRequest};
use ringmain_base::memory::Reservation;
use ringmain_base::text::printable;
use ringmain_client::error::error_name;
use ringmain_client::fetch_response::whole_batches;
use ringmain_client::source::{FetchLimits, SourceFetch};
use ringmain_client::topics::{EARLIEST, LATEST};
use ringmain_client::{ClientError, Cluster};
use ringmain_cluster::controller::schemas::{self, UNCOUNTED_IDS};
use ringmain_cluster::{ControlHandle, ControllerError, ControllerErrorKind, MetadataImage};
use ringmain_engine::shard::tiering::TierLink;
use ringmain_registry::TOPIC;
use ringmain_registry::archive::{MergeError, Target};
use ringmain_tier::rotation::Rotation;
use ringmain_tier::store::Store;

const PRODUCE_TIMEOUT_MS: i32 = 8_000;
const LIMITS: FetchLimits = FetchLimits {
    wait_ms: 0,
    bytes: 1 << 20,
    partition_bytes: 1 << 20,
};

/// Blocks. `None` if the former cluster had no registry. After a conflict, nothing is changed.
pub(crate) fn restore(
    link: &TierLink,
    image: &MetadataImage,
    cluster: &mut Cluster,
    memory: &dyn Reservation,
    request: &SchemasRequest<'_>,
) -> Result<Option<RestoredSchemas>, TierError> {
    let (bucket, cluster_id) = (&link.bucket, request.cluster_id);
    let found = block_on(Rotation::new(index_key(cluster_id)).load::<Index>(bucket))?;
    let index = match found.map(|it| it.saved) {
        Some(Err(_)) if request.only_skips_ids => Some(Index::default()),
        saved => saved.transpose().map_err(unreadable)?.map(|it| it.contents),
    };
    if index.is_none() && request.used_ids.is_none() {
        return Ok(None);
    }
    let (is_saved, mut index) = (index.is_some(), index.unwrap_or_default());
    let counted = request.used_ids.unwrap_or(0);
    let mut restored = RestoredSchemas {
        versions: 0,
        is_complete: is_saved && index.used_ids >= counted && !request.only_skips_ids,
    };
    let mut target = Target::default();
    if request.only_skips_ids {
        index.batches.clear();
    } else if image.topic(TOPIC).is_some() {
        read_topic(cluster, image, memory, &mut target)?;
    }
    let missing = |name: &String| {
        let key = format!("{}/{name}", batches_prefix(cluster_id));
        let saved: Bytes = block_on(bucket.get(key, None, Ok)).map_err(unreadable)?;
        target.missing(&saved).map_err(refusal)
    };
    for name in &index.batches {
        restored.versions += missing(name)?.versions;
    }
    // Ids that this cluster assigned after a restore are above this range.
    let uncertain = index.used_ids.saturating_add(1)..UNCOUNTED_IDS;
    if !restored.is_complete && uncertain.contains(&target.used_ids()) {
        return Err(TierError::Refused(format!(
            "the object store lacks schemas of that cluster, and this cluster's `{TOPIC}` may have others under their ids; \
             restore into a cluster without schemas or, if the records have no ids or you have imported their schemas, \
             give --without-schemas"
        )));
    }
    if request.dry_run {
        return Ok(Some(restored));
    }
    // Raise the count of used ids first, so that a concurrent registration gets none of the former cluster's ids. If
    // the topic is already restored, the count stays the same unless the saved copy has grown.
    let own = if restored.versions > 0 {
        target.used_ids()
    } else {
        0
    };
    let count = [own, index.used_ids.max(counted), UNCOUNTED_IDS];
    let count = count.into_iter().fold(0, i64::saturating_add);
    block_on(count_used_ids(&link.control, image, count))?;
    for name in &index.batches {
        if let Some(batch) = missing(name)?.batch {
            cluster.await_metadata(TOPIC, |partitions| partitions > 0);
            let topic = cluster.topic(TOPIC)?;
            cluster.produce_batch(&topic, 0, batch, PRODUCE_TIMEOUT_MS)?;
        }
    }
    Ok(Some(restored))
}

/// Creates the topic if it does not exist.
pub(super) async fn count_used_ids(
    control: &ControlHandle,
    image: &MetadataImage,
    count: i64,
) -> Result<(), ControllerError> {
    let created = control.create_topics(vec![schemas::new_topic(image, count)], false);
    if let Some(Err(error)) = created.await?.pop().map(|it| it.result)
        && error.kind != ControllerErrorKind::TopicAlreadyExists
    {
        return Err(error);
    }
    let results = control.alter_configs(vec![schemas::count_used_ids(count)], false);
    results.await?.into_iter().try_for_each(|it| it.result)
}

fn read_topic(
    cluster: &mut Cluster,
    image: &MetadataImage,
    memory: &dyn Reservation,
    target: &mut Target,
) -> Result<(), TierError> {
    let topic = cluster.topic(TOPIC)?;
    let mut offset_at = |time| {
        let mut offsets = cluster.offsets(&topic, &[0], time, false)?;
        offsets.remove(&0).unwrap_or(Ok(0))
    };
    let (mut offset, end) = (offset_at(EARLIEST)?, offset_at(LATEST)?);
    let failed = |reason: &str| {
        TierError::Unavailable(format!("cannot read `{TOPIC}`: {reason}; try again"))
    };
    let leader = cluster
        .topic(TOPIC)?
        .partitions
        .into_iter()
        .next()
        .and_then(|it| it.leader);
    let (Some(leader), Some(known)) = (leader, image.topic(TOPIC)) else {
        return Err(failed("it has no leader"));
    };
    while offset < end {
        let wanted = SourceFetch {
            topic: TOPIC,
            topic_id: known.id,
            partition: 0,
            leader_epoch: -1,
            offset,
        };
        let fetched = cluster
            .broker(&leader)?
            .fetch_from_source(&[wanted], LIMITS)?
            .pop()
            .flatten();
        let fetched = fetched.ok_or_else(|| failed("its leader has left it out of a response"))?;
        if fetched.error_code != 0 {
            return Err(failed(&error_name(fetched.error_code)));
        }
        for batch in whole_batches(fetched.batches.freeze()) {
            target.read(&batch).map_err(refusal)?;
        }
        let reserved = memory.ensure(target.size_bytes());
        reserved.map_err(|it| TierError::Unavailable(it.to_string()))?;
        if target.next_offset() <= offset {
            return Err(failed("its leader sends no records"));
        }
        offset = target.next_offset();
    }
    Ok(())
}

impl From<ClientError> for TierError {
    fn from(error: ClientError) -> Self {
        Self::Unavailable(format!("the schemas are not restored: {error}"))
    }
}

fn unreadable(reason: impl std::fmt::Display) -> TierError {
    TierError::Unavailable(format!(
        "the schemas cannot be read: {reason}; try again, or restore with --without-schemas"
    ))
}

fn refusal(error: MergeError) -> TierError {
    match error {
        MergeError::Unreadable(reason) => unreadable(reason),
        MergeError::Conflict(what) => TierError::Refused(printable(&format!(
            "this cluster's registry has another schema as {what}, so restored records would be decoded wrongly; \
             restore into a cluster without schemas or, if the records have no schema ids, give --without-schemas"
        ))),
    }
}
