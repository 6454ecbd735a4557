//! Resolves a session's partitions in the metadata, and authorizes the caller for them. Quiet (unchanged) partitions
//! are checked again only when their metadata, the ACLs or the caller have changed.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::fetch_session::{FetchPartition, Session};
use crate::broker::authorization::records::{FetchCheck, Fetcher};
use crate::broker::context::RequestContext;
use crate::broker::errors::ResponseError;
use crate::broker::key_of;
use crate::partition::consumers::subscriptions::Slot;
use crate::partition::state::Isolation;
use crate::shard::messages::PartitionKey;
use ringmain_base::{NodeId, TopicId};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::image::recent::RecentChanges;

/// The maximum age of the cached offsets of a partition that size limits have kept out of responses.
const OFFSETS_AGE_MAX: Duration = Duration::from_secs(1);

/// The properties of a request that decide whether and how its partitions are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Access {
    pub fetcher: Fetcher,
    pub isolation: Isolation,
    pub(crate) is_debugging: bool,
    /// This node, if it serves only the partitions that it leads.
    pub(crate) required_leader: Option<NodeId>,
    /// The brokers in the consumer's rack, if this node redirects the consumer to them.
    pub(crate) nearby: Vec<NodeId>,
    pub(crate) has_quorum: bool,
}

/// The inputs that a session's [`Target`]s depend on.
#[derive(Debug)]
pub(crate) struct Resolution {
    image_version: i64,
    principal: Box<str>,
    address: IpAddr,
    access: Access,
    refreshed_at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub key: PartitionKey,
    /// If set, every fetch calls the owner, because the consumer may need a redirect even though the log has not
    /// changed.
    pub(crate) may_redirect: bool,
}

impl Access {
    pub(crate) fn lacks_leader(&self, image: &MetadataImage, key: PartitionKey) -> bool {
        let is_other = |node| image.partition(key).is_some_and(|it| it.1.leader != node);
        self.required_leader.is_some_and(is_other)
    }

    pub(crate) fn has_nearby_replica(&self, image: &MetadataImage, key: PartitionKey) -> bool {
        let is_in_sync = |node| (image.partition(key)).is_some_and(|it| it.1.isr.contains(node));
        self.nearby.iter().any(is_in_sync)
    }
}

/// `caller` must have the ACLs of `image`, and `recent` must have the changes up to `image`.
pub(super) fn resolve(
    session: &mut Session,
    image: &MetadataImage,
    recent: &RecentChanges,
    caller: &RequestContext,
    access: &Access,
    now: Instant,
) {
    let who = caller.caller();
    let former = session.resolution.as_ref().filter(|it| {
        (&*it.principal, it.address, &it.access) == (who.principal, who.address, access)
    });
    let is_same_caller = former.is_some();
    let is_current = former.is_some_and(|it| it.image_version == image.version());
    let is_fresh = former.is_some_and(|it| now < it.refreshed_at + OFFSETS_AGE_MAX);
    // A session may come from a core with a newer image.
    let changes = former
        .filter(|it| it.image_version <= image.version())
        .and_then(|it| recent.since(it.image_version));
    let knows_changes = changes.is_some();
    for (topic, key) in changes.into_iter().flatten() {
        session.make_due(topic, key.topic_id, key.partition);
    }
    session.watch.take_changes(drop);
    let (partitions, mut rights) = (&session.partitions, FetchCheck::new(caller, access.fetcher));
    let find = |slot: Slot| {
        let target = target_of(&partitions[slot].request, image, access, &mut rights);
        (slot, target)
    };
    let is_unsettled = |slot: &Slot| !is_current || !is_fresh || !partitions[*slot].stays_here();
    let targets: Vec<_> = match knows_changes {
        true => session.watch.due().filter(is_unsettled).map(find).collect(),
        false => partitions.iter().map(|it| it.0).map(find).collect(),
    };
    for (slot, target) in targets {
        let former = std::mem::replace(&mut session.partitions[slot].target, target);
        match is_same_caller && former == target && session.partitions[slot].stays_here() {
            true => session.watch.reset_if_changed(slot),
            false => session.watch.reset(slot),
        }
    }
    if !is_current || !is_fresh {
        session.resolution = Some(Resolution {
            image_version: image.version(),
            principal: who.principal.into(),
            address: who.address,
            access: access.clone(),
            refreshed_at: now,
        });
    }
}

fn target_of<'a>(
    partition: &'a FetchPartition,
    image: &'a MetadataImage,
    access: &Access,
    rights: &mut FetchCheck<'a>,
) -> Result<Target, ResponseError> {
    let (topic, unknown) = match &partition.topic {
        Some(name) if partition.topic_id == TopicId::ZERO => {
            (image.topic(name), ResponseError::UnknownTopicOrPartition)
        }
        _ => (
            image.topic_by_id(partition.topic_id),
            ResponseError::UnknownTopicId,
        ),
    };
    rights.check(topic.map(|it| &*it.name).or(partition.topic.as_deref()))?;
    let key = key_of(topic.ok_or(unknown)?, partition.partition)
        .ok_or(ResponseError::UnknownTopicOrPartition)?;
    let may_redirect = !access.has_quorum
        || access.lacks_leader(image, key)
        || access.has_nearby_replica(image, key);
    Ok(Target { key, may_redirect })
}
