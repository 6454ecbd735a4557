//! Builds the planner's input from the image and the brokers' reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Observation;
use super::timers::Timers;
use crate::image::{MetadataImage, NO_LEADER, TopicImage};
use crate::links::Phase;
use crate::planner::{Goal, Layout, Node, Obstacle, Partition, Stored};
use ringmain_base::id_map::IdMap;
use ringmain_base::{NodeId, PartitionKey, TopicId};
use ringmain_config::rebalance::RebalanceConfig;

pub(super) struct Survey {
    pub layout: Layout,
    /// In the order of the layout's partitions.
    pub keys: Vec<PartitionKey>,
    write_rates: Vec<u64>,
    /// The index of each topic's first partition, and their number.
    topics: IdMap<TopicId, (usize, usize)>,
    /// The write rate of all replicas in each directory that is being relieved.
    fill_rates: BTreeMap<(i32, usize), u64>,
}

fn pin_of(image: &MetadataImage, topic: &TopicImage) -> Option<Obstacle> {
    let mirror = image.links().unpromoted(topic.id);
    let is_promoting = mirror.is_some_and(|it| it.phase != Phase::Copying);
    let excluded = (!image.allows_automatic_moves(topic)).then_some(Obstacle::Excluded);
    excluded.or(is_promoting.then_some(Obstacle::Promotion))
}

impl Survey {
    /// `relieves` says whether nearly full directories are to give up replicas.
    pub fn take(
        seen: &Observation,
        timers: &Timers,
        config: &RebalanceConfig,
        relieves: bool,
    ) -> Self {
        let mut this = Self {
            layout: Layout {
                limits: config.disk,
                ..Layout::default()
            },
            keys: Vec::new(),
            write_rates: vec![0; seen.image.partition_count()],
            topics: IdMap::default(),
            fill_rates: BTreeMap::new(),
        };
        (seen.image.topics()).for_each(|topic| this.add_topic(&seen.image, topic, timers));
        for key in timers.last_copies(seen, config) {
            if let Some(index) = this.index_of(key) {
                let (partition, unusable) = (
                    &mut this.layout.partitions[index],
                    seen.image.unusable_replicas(key),
                );
                partition.needs_second_copy = true;
                partition.unusable = unusable.iter().map(|it| it.0).collect();
            }
        }
        this.add_nodes(seen, timers, relieves);
        this.add_replicas(seen);
        this
    }

    fn add_topic(&mut self, image: &MetadataImage, topic: &TopicImage, timers: &Timers) {
        let leader_racks: Arc<[String]> = image.leader_racks(&topic.overrides).into();
        let (pinned, ids) = (pin_of(image, topic), |it: &[NodeId]| {
            it.iter().map(|it| it.0).collect()
        });
        self.topics
            .insert(topic.id, (self.keys.len(), topic.partitions.len()));
        for (key, partition) in topic.keys().zip(&topic.partitions) {
            let running = image.reassignment(key);
            let has_leader =
                partition.leader != NO_LEADER && !image.has_offline_leader(key, partition);
            self.keys.push(key);
            self.layout.partitions.push(Partition {
                name: (topic.name.to_string(), key.partition),
                replicas: ids(running.map_or(&partition.replicas, |it| &it.target)),
                in_sync: ids(&partition.isr),
                min_in_sync: 0,
                leader: has_leader.then_some(partition.leader.0),
                leader_racks: Arc::clone(&leader_racks),
                is_moving: running.is_some(),
                is_automatic: running.is_some_and(|it| it.automatic.is_some()),
                pinned: pinned.or_else(|| timers.pin_of(key)),
                needs_second_copy: false,
                unusable: Vec::new(),
                size_bytes: 0,
                traffic: 0,
                stored: Vec::new(),
            });
        }
    }

    fn add_nodes(&mut self, seen: &Observation, timers: &Timers, relieves: bool) {
        let image = &seen.image;
        for broker in image.brokers() {
            let (id, report) = (broker.id, seen.loads.get(&broker.id));
            let is_relieved = relieves && report.is_some_and(|it| !it.has_disk_moves);
            let nearly_full = timers
                .nearly_full
                .iter()
                .filter(|it| is_relieved && it.0 == id);
            let node = Node {
                rack: broker.rack.clone(),
                is_up: image.is_active(id),
                is_cordoned: image.is_cordoned(id),
                is_full: image.is_disk_full(id),
                dirs: report.map(|it| it.dirs.clone()).unwrap_or_default(),
                dirs_to_relieve: nearly_full.map(|it| it.1).collect(),
                // Automatic moves start a few at a time, and one that fills its destination is given up.
                neighbours: Vec::new(),
            };
            (self.fill_rates).extend(node.dirs_to_relieve.iter().map(|dir| ((id.0, *dir), 0)));
            self.layout.nodes.insert(id.0, node);
        }
    }

    /// A partition has the size of its largest replica, since any may lead while it is copied.
    fn add_replicas(&mut self, seen: &Observation) {
        for (node, report) in &seen.loads {
            for replica in &report.replicas {
                let Some(index) = self.index_of(replica.key) else {
                    // Its topic was deleted after the report.
                    let dirs = self.layout.nodes.get_mut(&node.0).map(|it| &mut it.dirs);
                    if let Some(dir) = dirs.and_then(|it| it.get_mut(usize::from(replica.dir))) {
                        dir.released_bytes = dir.released_bytes.saturating_add(replica.size_bytes);
                    }
                    continue;
                };
                let partition = &mut self.layout.partitions[index];
                // Both cores report a replica that has just moved between them.
                if partition.stored.last().is_some_and(|it| it.node == node.0) {
                    continue;
                }
                partition.size_bytes = partition.size_bytes.max(replica.size_bytes);
                // Only the leader's appends are the producers'. A copy's own rate would raise its throttle without end.
                if partition.leader == Some(node.0) {
                    self.write_rates[index] = replica.written;
                    let all = replica
                        .written
                        .saturating_mul(partition.replicas.len() as u64);
                    partition.traffic = partition.traffic.saturating_add(all);
                }
                partition.traffic = partition.traffic.saturating_add(replica.read);
                partition.stored.push(Stored {
                    node: node.0,
                    dir: replica.dir.into(),
                    size_bytes: replica.size_bytes,
                });
            }
        }
        for (partition, rate) in self.layout.partitions.iter().zip(&self.write_rates) {
            for stored in &partition.stored {
                if let Some(sum) = self.fill_rates.get_mut(&(stored.node, stored.dir)) {
                    *sum = sum.saturating_add(*rate);
                }
            }
        }
    }

    pub fn index_of(&self, key: PartitionKey) -> Option<usize> {
        let (first, count) = self.topics.get(&key.topic_id)?;
        let offset = usize::try_from(key.partition)
            .ok()
            .filter(|it| it < count)?;
        Some(first + offset)
    }

    /// A copy must overtake the partition's producers. Those that relieve a disk must together outrun the
    /// producers that fill it.
    pub fn extra_rate(
        &self,
        index: usize,
        target: &[i32],
        goal: Goal,
        config: &RebalanceConfig,
    ) -> u64 {
        let stored = self.layout.partitions[index].stored.iter();
        let leaving = stored.filter(|it| goal == Goal::DiskSpace && !target.contains(&it.node));
        let fill_rate = leaving
            .filter_map(|it| self.fill_rates.get(&(it.node, it.dir)))
            .max();
        (self.write_rates[index])
            .saturating_add(fill_rate.map_or(0, |it| it / config.node_moves_max.max(1) as u64))
    }
}
