//! The schema registry's topic. While any broker runs a registry, no command may make it lose records.

use super::internal_topics::{SCHEMAS_REPLICAS, schemas_min_in_sync};
use super::{
    ConfigChange, ConfigEdit, ConfigResource, ControllerError, ControllerErrorKind, NewTopic,
};
use crate::image::{MIN_IN_SYNC, MetadataImage, Overrides, TopicImage};
use crate::records::MetadataRecord;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_config::schema_registry::{LISTEN, USED_IDS};

/// An upper bound of the ids that a registry can have assigned since the last surviving count.
pub const UNCOUNTED_IDS: i64 = 1_000_000;
/// The largest schema with its escapes, and its metadata.
const RECORD_BYTES_MAX: usize = 8 << 20;
const POLICY: &str = "cleanup.policy";
const COMPACT: &str = "compact";

/// The topic gets as many replicas as there are brokers for. The controller adds the rest when brokers join.
pub fn new_topic(image: &MetadataImage, used_ids: i64) -> NewTopic {
    let replicas = image.uncordoned_broker_count().clamp(1, SCHEMAS_REPLICAS);
    let mut configs = configs(replicas);
    raise(&mut configs, used_ids);
    NewTopic {
        num_partitions: 1,
        replication_factor: replicas as i16,
        configs: Vec::from_iter(configs.into_iter().map(|(name, it)| (name, Some(it)))),
        ..NewTopic::with_defaults(SCHEMAS_TOPIC)
    }
}

pub(super) fn configs(replicas: usize) -> Overrides {
    let mut configs = super::internal_topics::overrides(&[
        (POLICY, COMPACT),
        ("unclean.leader.election.enable", "false"),
        ("max.message.bytes", &RECORD_BYTES_MAX.to_string()),
    ]);
    // A value of 1 would override a higher cluster default.
    if let min_in_sync @ 2.. = schemas_min_in_sync(replicas) {
        configs.insert(MIN_IN_SYNC.to_owned(), min_in_sync.to_string());
    }
    configs
}

pub fn used_ids(overrides: &Overrides) -> i64 {
    let text = overrides.get(USED_IDS);
    text.and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

/// Raises the count of used ids. It also makes the topic compacted, since it may be older than the registry.
pub fn count_used_ids(count: i64) -> ConfigChange {
    ConfigChange {
        resource: ConfigResource::Topic(SCHEMAS_TOPIC.to_owned()),
        edit: ConfigEdit::from_fn(move |present| {
            let mut overrides = present.clone();
            overrides.insert(POLICY.to_owned(), COMPACT.to_owned());
            raise(&mut overrides, count);
            Ok(overrides)
        }),
    }
}

/// For an event that may lose records together with their count.
pub(super) fn skip_uncounted_ids(topic: &TopicImage) -> MetadataRecord {
    let (id, mut overrides) = (topic.id, topic.overrides.clone());
    raise(
        &mut overrides,
        used_ids(&topic.overrides).saturating_add(UNCOUNTED_IDS),
    );
    MetadataRecord::TopicConfigsReplaced { id, overrides }
}

fn raise(overrides: &mut Overrides, count: i64) {
    if count > used_ids(overrides) {
        overrides.insert(USED_IDS.to_owned(), count.to_string());
    }
}

pub fn is_protected(image: &MetadataImage, topic: &str) -> bool {
    topic == SCHEMAS_TOPIC && image.has_schema_registry()
}

pub(super) fn check_deletion(image: &MetadataImage, topic: &str) -> Result<(), ControllerError> {
    match is_protected(image, topic) {
        true => Err(refusal(&format!(
            "cannot be deleted; delete subjects instead, or first unset `{LISTEN}` on all brokers"
        ))),
        false => Ok(()),
    }
}

pub(super) fn check_partitions(
    image: &MetadataImage,
    topic: &str,
    count: usize,
) -> Result<(), ControllerError> {
    match is_protected(image, topic) && count > 1 {
        true => Err(refusal("must have one partition")),
        false => Ok(()),
    }
}

/// Returns the configs to store when a request replaces `before` with `after`. The topic never inherits its cleanup
/// policy.
pub(super) fn protected_configs(
    image: &MetadataImage,
    topic: &str,
    before: &Overrides,
    mut after: Overrides,
) -> Result<Overrides, ControllerError> {
    if !is_protected(image, topic) {
        return Ok(after);
    }
    let policy = after.entry(POLICY.to_owned()).or_insert(COMPACT.to_owned());
    if policy.split(',').any(|it| it.trim() != COMPACT) {
        return Err(refusal("must have cleanup.policy=compact"));
    }
    raise(&mut after, used_ids(before));
    Ok(after)
}

fn refusal(rule: &str) -> ControllerError {
    ControllerErrorKind::PolicyViolation.with(format!(
        "`{SCHEMAS_TOPIC}` holds the schema registry, and {rule}."
    ))
}
