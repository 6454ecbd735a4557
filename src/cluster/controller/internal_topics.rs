//! The topics of the coordinators and of the schema registry are created with as many replicas as there are brokers
//! for. They get the remaining replicas, and their `min.insync.replicas`, when brokers join.

use serde::{Deserialize, Serialize};

use super::assign::Placer;
use super::draft::{Drafts, PartitionDraft};
use super::partitions::{OFFSETS_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME};
use crate::entries::MetadataEntry;
use crate::image::{MIN_IN_SYNC, MetadataImage, NO_LEADER, Overrides, TopicImage};
use crate::records::MetadataRecord;
use ringmain_base::compact::CollectCompact;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_config::BrokerConfig;
use ringmain_config::cluster::InternalTopics;

/// The minimum of a topic's `segment.bytes`. The broker settings for internal topics may be smaller.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;
pub const SCHEMAS_REPLICAS: usize = 3;

pub fn offsets_configs(config: &BrokerConfig) -> Overrides {
    compacted(config.groups.offsets_topic_segment_bytes, &[])
}

pub fn transactions_configs(config: &BrokerConfig, replicas: i16) -> Overrides {
    let config = &config.transactions;
    let min_in_sync = config.topic_min_isr.min(replicas).to_string();
    let others = [
        ("compression.type", "uncompressed"),
        (MIN_IN_SYNC, &min_in_sync),
        ("unclean.leader.election.enable", "false"),
    ];
    compacted(config.topic_segment_bytes, &others)
}

fn compacted(segment_bytes: i64, others: &[(&str, &str)]) -> Overrides {
    let segment_bytes = segment_bytes.max(SEGMENT_BYTES_MIN).to_string();
    let mut configs = overrides(others);
    configs.insert("cleanup.policy".to_owned(), "compact".to_owned());
    configs.insert("segment.bytes".to_owned(), segment_bytes);
    configs
}

pub(super) fn overrides(configs: &[(&str, &str)]) -> Overrides {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    configs.iter().map(owned).collect_compact()
}

/// A majority, so that schema changes still work while one of two replicas is down.
pub(super) fn schemas_min_in_sync(replicas: usize) -> usize {
    replicas.min(SCHEMAS_REPLICAS).div_ceil(2)
}

/// What an internal topic should have, given enough brokers.
struct Goal<'a> {
    topic: &'a TopicImage,
    replicas: usize,
    /// Maps a number of replicas to its `min.insync.replicas`.
    min_in_sync: Box<dyn Fn(usize) -> usize>,
}

fn goals(image: &MetadataImage, wanted: InternalTopics) -> impl Iterator<Item = Goal<'_>> {
    let goal = |name, replicas, min_in_sync: Box<dyn Fn(usize) -> usize>| {
        Some(Goal {
            topic: image.topic(name)?,
            replicas,
            min_in_sync,
        })
    };
    let of_transactions = move |replicas: usize| {
        let replicas = replicas.min(wanted.transactions_replicas);
        wanted.transactions_min_in_sync.min(replicas)
    };
    let goals = [
        // As in Kafka, the offsets topic inherits the cluster's `min.insync.replicas`.
        goal(OFFSETS_TOPIC_NAME, wanted.offsets_replicas, Box::new(|_| 1)),
        goal(
            TRANSACTIONS_TOPIC_NAME,
            wanted.transactions_replicas,
            Box::new(of_transactions),
        ),
        goal(
            SCHEMAS_TOPIC,
            SCHEMAS_REPLICAS,
            Box::new(schemas_min_in_sync),
        )
        .filter(|_| image.has_schema_registry()),
    ];
    goals.into_iter().flatten()
}

/// The reassignments to start, and all entries for them.
pub(super) fn grow(image: &MetadataImage, wanted: InternalTopics) -> (Vec<MetadataEntry>, Drafts) {
    let (mut entries, mut drafts) = (Vec::new(), Drafts::default());
    for goal in goals(image, wanted) {
        let topic = goal.topic;
        let mut replicas = add_replicas(image, topic, goal.replicas, &mut drafts);
        // An operator's lower value stays until the topic grows again.
        if !topic.overrides.contains_key(MIN_IN_SYNC) {
            replicas = replicas.max(image.target_replication_factor(topic));
        }
        let min_in_sync = (goal.min_in_sync)(replicas);
        // The new minimum takes effect for each partition when its reassignment completes.
        if min_in_sync > image.min_in_sync_of(topic, replicas) {
            let mut overrides = topic.overrides.clone();
            overrides.insert(MIN_IN_SYNC.to_owned(), min_in_sync.to_string());
            entries.push(MetadataEntry::Record(
                MetadataRecord::TopicConfigsReplaced {
                    id: topic.id,
                    overrides,
                },
            ));
        }
    }
    entries.extend(drafts.entries());
    (entries, drafts)
}

/// Returns the largest target size among the partitions that gain replicas, including by an operator's reassignment, or
/// 0.
fn add_replicas(
    image: &MetadataImage,
    topic: &TopicImage,
    wanted: usize,
    drafts: &mut Drafts,
) -> usize {
    let available = image
        .brokers()
        .filter(|it| image.is_active(it.id) && !image.is_cordoned(it.id));
    let wanted = wanted.min(available.count());
    let (mut placer, mut largest) = (None, 0);
    for (key, partition) in topic.keys().zip(&topic.partitions) {
        if let Some(running) = image.reassignment(key) {
            // While a broker is down, the operator may need a lower minimum.
            let is_moving = running.target.iter().all(|it| image.is_active(*it));
            if is_moving && running.target.len() > running.original.len() {
                largest = largest.max(running.target.len());
            }
            continue;
        }
        if partition.replicas.len() >= wanted || partition.leader == NO_LEADER {
            continue;
        }
        let mut target = placer
            .get_or_insert_with(|| Placer::new(image))
            .extend(&partition.replicas, wanted);
        target.retain(|node| partition.replicas.contains(node) || image.is_active(*node));
        if target.len() > partition.replicas.len() {
            largest = largest.max(target.len());
            let mut draft = PartitionDraft::new(image, key, topic, partition);
            draft.reassign(target);
            drafts.insert(key, draft);
        }
    }
    largest
}

/// An internal topic with fewer replicas or a lower `min.insync.replicas` than the cluster's brokers allow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    pub topic: String,
    /// The lowest replica count of any partition, excluding replicas that are being added.
    pub replicas: usize,
    pub wanted_replicas: usize,
    pub min_in_sync: usize,
    pub wanted_min_in_sync: usize,
}

pub fn shortfalls(image: &MetadataImage, wanted: InternalTopics) -> Vec<Shortfall> {
    let of = |goal: Goal<'_>| {
        let topic = goal.topic;
        let counts = topic.keys().zip(&topic.partitions).map(|(key, partition)| {
            let running = image.reassignment(key);
            running.map_or(&partition.replicas, |it| &it.original).len()
        });
        let replicas = counts.min()?;
        let wanted_replicas = goal.replicas.min(image.uncordoned_broker_count());
        let found = Shortfall {
            topic: topic.name.to_string(),
            replicas,
            wanted_replicas,
            min_in_sync: image.min_in_sync_of(topic, replicas),
            wanted_min_in_sync: (goal.min_in_sync)(wanted_replicas),
        };
        (replicas < wanted_replicas || found.min_in_sync < found.wanted_min_in_sync)
            .then_some(found)
    };
    goals(image, wanted).filter_map(of).collect()
}
