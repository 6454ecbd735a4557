//! The image's topics, with totals and indexes so that decisions need not iterate over all topics.

use std::sync::Arc;

use super::{MetadataImage, PartitionImage, TopicImage};
use ringmain_base::shared_map::SharedMap;
use ringmain_base::{NodeId, TopicId};
use ringmain_config::pools::pool_of_topic;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Topics {
    pub(crate) by_name: SharedMap<Arc<str>, Arc<TopicImage>>,
    pub by_id: SharedMap<TopicId, Arc<TopicImage>>,
    pub count: usize,
    pub partition_count: usize,
    /// By preferred leader and by the node that has the replica. No count is zero.
    replica_counts: SharedMap<(NodeId, NodeId), usize>,
    /// The names that contain a dot, as pairs of [`metric_name`] and name.
    dotted: SharedMap<(Arc<str>, Arc<str>), ()>,
    /// The topics that request a core pool, by name.
    pooled: SharedMap<Arc<str>, Arc<TopicImage>>,
}

impl Topics {
    /// Adds the topic, or replaces its former version.
    pub fn put(&mut self, topic: Arc<TopicImage>) {
        let name = &topic.name;
        self.by_name.insert(Arc::clone(name), Arc::clone(&topic));
        match pool_of_topic(&topic.overrides) {
            Some(_) => self.pooled.insert(Arc::clone(name), Arc::clone(&topic)),
            None => self.pooled.remove(name),
        };
        if let Some(former) = self.by_id.insert(topic.id, Arc::clone(&topic)) {
            return self.recount(&former.partitions, &topic.partitions);
        }
        self.count += 1;
        self.recount(&[], &topic.partitions);
        if name.contains('.') {
            self.dotted
                .insert((metric_name(name), Arc::clone(name)), ());
        }
    }

    /// `topic` is the present version.
    pub fn remove(&mut self, topic: &TopicImage) {
        let name = &topic.name;
        self.by_name.remove(name);
        self.by_id.remove(&topic.id);
        self.pooled.remove(name);
        self.dotted.remove(&(metric_name(name), Arc::clone(name)));
        self.count -= 1;
        self.recount(&topic.partitions, &[]);
    }

    fn recount(&mut self, former: &[PartitionImage], present: &[PartitionImage]) {
        self.partition_count = self.partition_count + present.len() - former.len();
        for index in 0..former.len().max(present.len()) {
            let (old, new) = (replicas_at(former, index), replicas_at(present, index));
            if old == new {
                continue;
            }
            for node in new {
                *self.replica_counts.get_or_default((new[0], *node)) += 1;
            }
            for node in old {
                let count = self.replica_counts.get_or_default((old[0], *node));
                *count -= 1;
                if *count == 0 {
                    self.replica_counts.remove(&(old[0], *node));
                }
            }
        }
    }
}

fn replicas_at(partitions: &[PartitionImage], index: usize) -> &[NodeId] {
    partitions.get(index).map_or(&[][..], |it| &it.replicas)
}

/// Kafka's metric names do not distinguish `.` from `_`.
fn metric_name(topic: &str) -> Arc<str> {
    topic.replace('.', "_").into()
}

impl MetadataImage {
    /// The first topic whose name differs from this one only by `.` and `_`, if at all.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&Arc<str>> {
        let wanted = metric_name(name);
        let next = self.topics.dotted.iter_from(|it| it.0 < wanted).next();
        match next {
            Some(((found, name), ())) if *found == wanted => Some(name),
            _ => self.topic(&wanted).map(|it| &it.name),
        }
    }

    /// The topics that request a core pool, in order of their names.
    pub fn pooled_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.pooled.values()
    }

    /// The number of replicas by preferred leader, and by the node that has them.
    pub(crate) fn replica_counts(&self) -> impl Iterator<Item = ((NodeId, NodeId), usize)> {
        self.topics.replica_counts.iter().copied()
    }

    pub fn replica_count(&self, node: NodeId) -> usize {
        let own = self.replica_counts().filter(|((_, it), _)| *it == node);
        own.map(|(_, count)| count).sum()
    }
}
