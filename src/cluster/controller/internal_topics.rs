//! The coordinators' topics are created with the replicas that are possible then. They get the rest when brokers join.

use super::assign::Placer;
use super::draft::{Drafts, PartitionDraft};
use super::partitions::{OFFSETS_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME};
use crate::entries::MetadataEntry;
use crate::image::{MIN_IN_SYNC, MetadataImage, NO_LEADER, Overrides, TopicImage};
use crate::records::MetadataRecord;
use ringmain_base::compact::CollectCompact;
use ringmain_config::BrokerConfig;
use ringmain_config::cluster::InternalTopics;

/// The settings of internal topics may be smaller than `segment.bytes` of a topic.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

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

/// The reassignments to start, and all entries for them.
pub(super) fn grow(image: &MetadataImage, wanted: InternalTopics) -> (Vec<MetadataEntry>, Drafts) {
    let (mut entries, mut drafts) = (Vec::new(), Drafts::default());
    if let Some(topic) = image.topic(OFFSETS_TOPIC_NAME) {
        add_replicas(image, topic, wanted.offsets_replicas, &mut drafts);
    }
    if let Some(topic) = image.topic(TRANSACTIONS_TOPIC_NAME) {
        let replicas = add_replicas(image, topic, wanted.transactions_replicas, &mut drafts);
        let min_in_sync = wanted.transactions_min_in_sync.min(replicas);
        // For each partition it takes effect when its reassignment completes.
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

/// Returns the size of the largest new target, or 0.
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
        if partition.replicas.len() >= wanted
            || partition.leader == NO_LEADER
            || image.reassignment(key).is_some()
        {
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
