//! What a node reports of its pools, and of the partitions on each core.

use serde::{Deserialize, Serialize};

use super::state::AdminState;
use ringmain_cluster::MetadataImage;
use ringmain_config::BrokerConfig;
use ringmain_placement::pools::CoreLayout;
use ringmain_placement::pools::warnings::{self, Warning};

/// The most topics listed for one core, in name order.
pub(crate) const TOPICS_PER_CORE_MAX: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolStatus {
    pub name: String,
    pub cores: Vec<usize>,
    pub listeners: Vec<String>,
}

/// The cores that run the partitions which are being written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CoresInUse {
    pub cores: Vec<usize>,
    /// The reason for the last change.
    pub reason: String,
}

/// A topic's partitions on one core, whether it leads or follows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicOnCore {
    pub topic: String,
    pub partitions: Vec<usize>,
}

pub fn pool_of(pools: &[PoolStatus], core: usize) -> Option<String> {
    let pool = pools.iter().find(|it| it.cores.contains(&core))?;
    Some(pool.name.clone())
}

/// The pools in effect, and the warnings: all, or those about one topic.
pub(crate) fn pools(state: &AdminState, topic: Option<&str>) -> (Vec<PoolStatus>, Vec<Warning>) {
    let Some(config) = state.config().filter(|it| it.cluster.has_broker_role) else {
        return Default::default();
    };
    let shards = state.metrics().shards();
    let cores: Vec<usize> = shards.iter().map(|shard| shard.core()).collect();
    let layout = CoreLayout::new(&config, &cores);
    let pools = layout.pools().iter().map(|pool| PoolStatus {
        name: pool.name.clone(),
        cores: (pool.shards.iter().map(|it| cores[usize::from(it.0)])).collect(),
        listeners: pool.listeners.clone(),
    });
    let warnings = warnings(state, &layout, &config, &state.image(), topic);
    (pools.collect(), warnings)
}

pub fn warnings(
    state: &AdminState,
    layout: &CoreLayout,
    config: &BrokerConfig,
    image: &MetadataImage,
    topic: Option<&str>,
) -> Vec<Warning> {
    let mut found = warnings::of_node(layout, config, image, topic);
    if let Some(dirs) = state.log_dirs() {
        let mut of_disks = warnings::of_disks(layout, config.node_id, image, &dirs.homes());
        of_disks.retain(|it| topic.is_none_or(|name| it.topics == [name]));
        found.append(&mut of_disks);
    }
    found
}

/// By shard: all topics, or one.
pub(super) fn topics_by_shard(state: &AdminState, only: Option<&str>) -> Vec<Vec<TopicOnCore>> {
    let mut by_shard = vec![Vec::<TopicOnCore>::new(); state.metrics().shards().len()];
    let image = state.image();
    let topics = image.topics();
    for topic in topics.filter(|it| only.is_none_or(|name| name == &*it.name)) {
        for (index, (key, partition)) in topic.keys().zip(&topic.partitions).enumerate() {
            if !partition.replicas.contains(&state.node_id()) {
                continue;
            }
            let Some(listed) = by_shard.get_mut(usize::from(state.owner_of(key).0)) else {
                continue;
            };
            if let Some(last) = listed.last_mut().filter(|it| *it.topic == *topic.name) {
                last.partitions.push(index);
            } else if listed.len() < TOPICS_PER_CORE_MAX {
                listed.push(TopicOnCore {
                    topic: topic.name.to_string(),
                    partitions: vec![index],
                });
            }
        }
    }
    by_shard
}
