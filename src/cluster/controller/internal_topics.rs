//! The coordinators' topics are created with the replicas that are possible then. They get the rest when brokers join.

use super::assign::Placer;
use super::draft::{Drafts, PartitionDraft};
use super::partitions::{OFFSETS_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME};
use crate::entries::MetadataEntry;
use crate::image::{MIN_IN_SYNC, MetadataImage, NO_LEADER, TopicImage};
use crate::records::MetadataRecord;
use ringmain_config::cluster::InternalTopics;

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
