//! Creating and deleting topics.

use std::collections::{BTreeMap, BTreeSet};

use ringmain_base::compact::CollectCompact;
use ringmain_base::limits::TOPIC_NAME_CHARS_MAX;
use ringmain_base::{NodeId, TopicId};
use ringmain_config::tier;
use ringmain_protocol::METADATA_TOPIC;

use super::super::image::{MetadataImage, Overrides, PartitionImage};
use super::super::records::MetadataRecord;
use super::assign::{Placer, place_manually};
use super::error::{ControllerError, ControllerErrorKind};
use super::{
    ControllerContext, Decision, Defaults, PARTITIONS_PER_REQUEST_MAX, duplicates, first_of_each,
    schemas,
};

/// A topic in a CreateTopics request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewTopic {
    pub name: String,
    /// -1 to use `num.partitions`, or if `assignments` is set.
    pub num_partitions: i32,
    /// -1 to use `default.replication.factor`, or if `assignments` is set.
    pub replication_factor: i16,
    /// If empty, the controller assigns the replicas.
    pub assignments: Vec<ReplicaAssignment>,
    /// The topic's overrides. If a key occurs twice, the last value wins.
    pub configs: Vec<(String, Option<String>)>,
}

impl NewTopic {
    /// A topic with all of the broker's defaults, as auto-creation uses.
    pub fn with_defaults(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            ..Self::default()
        }
    }
}

/// The replicas of one partition, the preferred leader first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaAssignment {
    pub partition: i32,
    pub replicas: Vec<NodeId>,
}

/// The result for one topic name of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopicResult {
    pub name: String,
    pub result: Result<CreatedTopic, ControllerError>,
}

/// A topic that was created or, with `validate_only`, would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    pub id: TopicId,
    pub num_partitions: i32,
    pub replication_factor: i16,
    pub overrides: Overrides,
}

/// A topic by its name or by its id, not both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSelector {
    pub name: Option<String>,
    /// [`TopicId::ZERO`] if the topic is selected by name.
    pub id: TopicId,
}

/// The result for one topic of the request. On success, both name and id are set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteTopicResult {
    pub name: Option<String>,
    pub id: TopicId,
    pub result: Result<(), ControllerError>,
}

/// Kafka's rule for topic names: 1 to 249 of ASCII alphanumerics, `.`, `_`, `-`; neither `.` nor
/// `..`. The error is INVALID_TOPIC_EXCEPTION with Kafka's text.
pub fn validate_topic_name(name: &str) -> Result<(), ControllerError> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let reason = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.chars().count() > TOPIC_NAME_CHARS_MAX {
        format!(
            "the length of '{name}' is longer than the max allowed length {TOPIC_NAME_CHARS_MAX}"
        )
    } else if !name.chars().all(is_legal) {
        format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' \
             and '-'"
        )
    } else {
        return Ok(());
    };
    Err(ControllerErrorKind::InvalidTopic.with(format!("Topic name is invalid: {reason}")))
}

pub(crate) fn create_topics(
    image: &MetadataImage,
    topics: Vec<NewTopic>,
    context: &mut ControllerContext,
) -> Decision<Vec<NewTopicResult>> {
    let too_many = partitions_requested(&topics, context.defaults) > PARTITIONS_PER_REQUEST_MAX;
    let mut partition_count = image.partition_count();
    let mut placer = Placer::new(image);
    let mut records = Vec::new();
    let mut results = Vec::new();
    for (topic, is_repeated) in first_of_each(topics, |it| &it.name) {
        let result = if is_repeated {
            Err(ControllerErrorKind::duplicate_topic_name())
        } else if too_many {
            Err(ControllerErrorKind::PolicyViolation
                .with("Excessively large number of partitions per request."))
        } else {
            create_topic(image, &topic, partition_count, &mut placer, context)
        };
        let result = result.map(|(created, record)| {
            partition_count += created.num_partitions as usize;
            records.push(record);
            created
        });
        results.push(NewTopicResult {
            name: topic.name,
            result,
        });
    }
    Decision {
        records,
        reply: results,
    }
}

fn create_topic(
    image: &MetadataImage,
    topic: &NewTopic,
    partition_count: usize,
    placer: &mut Placer,
    context: &mut ControllerContext,
) -> Result<(CreatedTopic, MetadataRecord), ControllerError> {
    if topic.name == METADATA_TOPIC {
        return Err(ControllerErrorKind::InvalidRequest
            .with(format!("Nobody may create the topic '{}'.", topic.name)));
    }
    validate_topic_name(&topic.name)?;
    if image.topic(&topic.name).is_some() {
        return Err(ControllerErrorKind::TopicAlreadyExists
            .with(format!("Topic '{}' already exists.", topic.name)));
    }
    if let Some(existing) = image.colliding_topic(&topic.name) {
        return Err(ControllerErrorKind::InvalidTopic.with(format!(
            "Topic '{}' collides with existing topic: {existing}",
            topic.name
        )));
    }
    let overrides = overrides_of(image, topic, context)?;
    let id = loop {
        let id = (context.new_topic_id)();
        if image.topic_by_id(id).is_none() {
            break id;
        }
    };
    let mut defaults = context.defaults;
    if schemas::is_protected(image, &topic.name) {
        defaults.num_partitions = 1;
    }
    let partitions = partitions_of(image, topic, &overrides, placer, defaults)?;
    schemas::check_partitions(image, &topic.name, partitions.len())?;
    if partition_count.saturating_add(partitions.len()) > context.defaults.cluster_partitions_max {
        return Err(cluster_full(context.defaults));
    }
    let created = CreatedTopic {
        id,
        // At most PARTITIONS_PER_REQUEST_MAX, and at most one replica per broker.
        num_partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(partitions.first().map_or(0, |p| p.replicas.len()))
            .unwrap_or(i16::MAX),
        overrides: overrides.clone(),
    };
    let record = MetadataRecord::TopicCreated {
        id,
        name: topic.name.as_str().into(),
        partitions,
        overrides,
    };
    Ok((created, record))
}

pub(super) fn cluster_full(defaults: Defaults) -> ControllerError {
    ControllerErrorKind::PolicyViolation.with(format!(
        "The cluster would have more than {} partitions; delete topics that are not needed any \
         more.",
        defaults.cluster_partitions_max
    ))
}

fn overrides_of(
    image: &MetadataImage,
    topic: &NewTopic,
    context: &ControllerContext,
) -> Result<Overrides, ControllerError> {
    let values: BTreeMap<&String, &Option<String>> = topic
        .configs
        .iter()
        .map(|(key, value)| (key, value))
        .collect_compact();
    let without_value: Vec<&str> = values
        .iter()
        .filter(|(_, value)| value.is_none())
        .map(|(key, _)| key.as_str())
        .collect();
    if !without_value.is_empty() {
        return Err(ControllerErrorKind::InvalidConfig.with(format!(
            "Null value not supported for topic configs: {}",
            without_value.join(",")
        )));
    }
    let overrides: Overrides = values
        .into_iter()
        .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
        .collect_compact();
    let overrides = schemas::protected_configs(image, &topic.name, &Overrides::new(), overrides)?;
    (context.validate_topic_configs)(&overrides)
        .and_then(|()| tier::check_change(&topic.name, &Overrides::new(), &overrides))
        .and_then(|()| super::tier_stores::check_change(image, &Overrides::new(), &overrides))
        .map_err(|message| ControllerErrorKind::InvalidConfig.with(message))?;
    Ok(overrides)
}

fn partitions_of(
    image: &MetadataImage,
    topic: &NewTopic,
    overrides: &Overrides,
    placer: &mut Placer,
    defaults: Defaults,
) -> Result<Vec<PartitionImage>, ControllerError> {
    if !topic.assignments.is_empty() {
        return assigned_partitions(image, topic);
    }
    let replication_factor = match topic.replication_factor {
        -1 => defaults.replication_factor,
        asked => asked,
    };
    let replication_factor = usize::try_from(replication_factor)
        .ok()
        .filter(|count| *count > 0)
        .ok_or_else(|| {
            ControllerErrorKind::InvalidReplicationFactor
                .with("Replication factor must be larger than 0, or -1 to use the default value.")
        })?;
    let num_partitions = match topic.num_partitions {
        -1 => defaults.num_partitions,
        asked => asked,
    };
    let num_partitions = usize::try_from(num_partitions)
        .ok()
        .filter(|count| *count > 0)
        .ok_or_else(|| {
            ControllerErrorKind::InvalidPartitions
                .with("Number of partitions was set to an invalid non-positive value.")
        })?;
    placer.place(image, (overrides, &[]), num_partitions, replication_factor)
}

fn assigned_partitions(
    image: &MetadataImage,
    topic: &NewTopic,
) -> Result<Vec<PartitionImage>, ControllerError> {
    let refuse = |text: &str| {
        Err(ControllerErrorKind::InvalidRequest.with(format!(
            "A manual partition assignment was specified, but {text} was not set to -1."
        )))
    };
    if topic.replication_factor != -1 {
        return refuse("replication factor");
    }
    if topic.num_partitions != -1 {
        return refuse("numPartitions");
    }
    let mut partitions = BTreeMap::new();
    let mut replication_factor = None;
    for ReplicaAssignment {
        partition,
        replicas,
    } in &topic.assignments
    {
        if partitions.contains_key(partition) {
            return Err(ControllerErrorKind::InvalidReplicaAssignment.with(format!(
                "Found multiple manual partition assignments for partition {partition}"
            )));
        }
        let placed = place_manually(image, i64::from(*partition), replicas, replication_factor)?;
        replication_factor = Some(replicas.len());
        partitions.insert(*partition, placed);
    }
    if !partitions.keys().copied().eq((0..).take(partitions.len())) {
        return Err(ControllerErrorKind::InvalidReplicaAssignment
            .with("partitions should be a consecutive 0-based integer sequence"));
    }
    Ok(partitions.into_values().collect())
}

/// An upper bound of the partitions that the request would create.
fn partitions_requested(topics: &[NewTopic], defaults: Defaults) -> usize {
    topics.iter().fold(0, |sum: usize, topic| {
        let asked = match (topic.assignments.len(), topic.num_partitions) {
            (0, -1) => usize::try_from(defaults.num_partitions).unwrap_or(0),
            (0, count) => usize::try_from(count).unwrap_or(0),
            (count, _) => count,
        };
        sum.saturating_add(asked)
    })
}

pub(crate) fn delete_topics(
    image: &MetadataImage,
    topics: &[TopicSelector],
) -> Decision<Vec<DeleteTopicResult>> {
    let names = topics.iter().filter_map(|topic| topic.name.as_deref());
    let repeated_names = duplicates(names);
    let ids = || {
        topics
            .iter()
            .map(|topic| topic.id)
            .filter(|id| *id != TopicId::ZERO)
    };
    let repeated_ids = duplicates(ids());
    let given_ids: BTreeSet<TopicId> = ids().collect_compact();
    let named_ids: BTreeSet<TopicId> = topics
        .iter()
        .filter(|topic| topic.id == TopicId::ZERO)
        .filter_map(|topic| Some(image.topic(topic.name.as_deref()?)?.id))
        .collect_compact();
    let mut answered = BTreeSet::new();
    let mut records = Vec::new();
    let mut results = Vec::new();
    for selector in topics {
        let repeated = selector
            .name
            .as_deref()
            .is_some_and(|name| repeated_names.contains(name))
            || repeated_ids.contains(&selector.id);
        if repeated && !answered.insert((selector.name.clone(), selector.id)) {
            continue;
        }
        if selector.name.is_none() && named_ids.contains(&selector.id) {
            // Already rejected under its name.
            continue;
        }
        let mut outcome = DeleteTopicResult {
            name: selector.name.clone(),
            id: selector.id,
            result: Ok(()),
        };
        let invalid = |message: &str| Err(ControllerErrorKind::InvalidRequest.with(message));
        outcome.result = match (&selector.name, selector.id) {
            (None, TopicId::ZERO) => invalid("Neither topic name nor id were specified."),
            (Some(name), TopicId::ZERO) => match image.topic(name) {
                _ if repeated => Err(ControllerErrorKind::duplicate_topic_name()),
                None => Err(ControllerErrorKind::unknown_topic()),
                Some(topic) if given_ids.contains(&topic.id) => {
                    outcome.id = topic.id;
                    invalid("The provided topic name maps to an ID that was already supplied.")
                }
                Some(topic) => {
                    outcome.id = topic.id;
                    Ok(())
                }
            },
            (None, id) => match image.topic_by_id(id) {
                _ if repeated => invalid("Duplicate topic id."),
                None => Err(ControllerErrorKind::unknown_topic_id()),
                Some(topic) => {
                    outcome.name = Some(topic.name.to_string());
                    Ok(())
                }
            },
            (Some(_), _) => invalid("You may not specify both topic name and topic id."),
        };
        if let (Ok(()), Some(name)) = (&outcome.result, &outcome.name) {
            outcome.result = schemas::check_deletion(image, name);
        }
        if outcome.result.is_ok() {
            records.push(MetadataRecord::TopicDeleted { id: outcome.id });
        }
        results.push(outcome);
    }
    Decision {
        records,
        reply: results,
    }
}
