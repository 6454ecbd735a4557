//! Warnings about pools and pins that name something that does not exist, or contradict each other. Such settings are
//! accepted, since topics and pools can be created in any order. Nodes and commands use the same texts.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::CoreLayout;
use crate::log_dirs::Homes;
use ringmain_base::text::nearest_name;
use ringmain_base::{NodeId, PartitionIndex};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::pools::{PINNED, PoolSettings, pool_of_topic};
use ringmain_config::{BrokerConfig, format_cores};

/// Limits the warnings, because finding the closest name for each one reads all topics.
pub const WARNINGS_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Warning {
    pub text: String,
    /// The topics that the text names.
    pub topics: Vec<String>,
}

impl Warning {
    fn new(text: String, topics: &[&str]) -> Self {
        let topics = topics.iter().map(ToString::to_string).collect();
        Self { text, topics }
    }
}

/// Returns all warnings about a node's pools and pins, or `only` those about one topic.
pub fn of_node(
    layout: &CoreLayout,
    config: &BrokerConfig,
    image: &MetadataImage,
    only: Option<&str>,
) -> Vec<Warning> {
    let errors = layout.errors.iter();
    let errors = errors.map(|error| format!("{error} (the setting has no effect on this broker)"));
    let pools = config.settings.pools();
    let listeners = config.client_listeners.clone();
    let listeners: Vec<&str> = listeners.iter().map(|it| it.name.as_str()).collect();
    let of_pools = pools.iter();
    let of_pools = of_pools.flat_map(|(name, pool)| of_pool(name, pool, &listeners));
    let of_settings = errors.chain(of_pools).map(|text| Warning::new(text, &[]));
    let of_settings = of_settings.take_while(|_| only.is_none());
    let pins = layout
        .pins
        .iter()
        .filter(|it| only.is_none_or(|name| name == it.0));
    let pins = pins.flat_map(|(topic, pins)| pins.iter().map(move |pin| (topic, pin)));
    let of_pins = pins.filter_map(|(name, (partition, shard))| {
        let Some(topic) = image.topic(name) else {
            let topics = image.topics().map(|it| &*it.name);
            return Some(unknown_topic(name, *partition, topics));
        };
        let (wanted, pinned) = (layout.pool_of_topic(topic), layout.pool_of_shard(*shard));
        let core = layout.cores[usize::from(shard.0)];
        let pools = (layout.pool_name(wanted), layout.pool_name(pinned));
        of_pin(name, *partition, topic.partitions.len(), core, pools)
    });
    let all = of_settings.chain(missing_pools(layout, config.node_id, image, only));
    all.chain(of_pins).take(WARNINGS_MAX).collect()
}

/// Returns a warning for each topic with a replica on a disk that none of the topic's cores serves.
pub fn of_disks(
    layout: &CoreLayout,
    node: NodeId,
    image: &MetadataImage,
    homes: &Homes,
) -> Vec<Warning> {
    if layout.is_unrestricted() || !homes.dirs.has_map() {
        return Vec::new();
    }
    let of_topic = |topic: &Arc<TopicImage>| {
        let key = topic.keys().find(|key| {
            let disk = homes.shards_of(*key);
            !disk.is_empty()
                && !image.is_assigned_elsewhere(*key, node)
                && !layout.fits_disk(topic, key.partition, disk)
        })?;
        let dir = homes.dirs.get(homes.dir_of(key)?);
        let cores = dir.shards.iter().map(|it| layout.cores[usize::from(it.0)]);
        let text = format!(
            "`{}-{}` cannot follow the pools and pins, because only the cores {} serve its directory {}; move it with \
             `ringmain disk move`, or give each pool and the other topics a core of that disk",
            topic.name,
            key.partition,
            format_cores(&cores.collect::<Vec<_>>()),
            dir.absolute_path().display()
        );
        Some(Warning::new(text, &[&topic.name]))
    };
    image
        .topics()
        .filter_map(of_topic)
        .take(WARNINGS_MAX)
        .collect()
}

fn missing_pools<'a>(
    layout: &'a CoreLayout,
    node: NodeId,
    image: &'a MetadataImage,
    only: Option<&str>,
) -> impl Iterator<Item = Warning> + use<'a> {
    let mut topics_by_pool = BTreeMap::<&str, Vec<&str>>::new();
    for topic in image.pooled_topics() {
        if let Some(pool) = pool_of_topic(&topic.overrides)
            && only.is_none_or(|name| name == &*topic.name)
            && layout.pool_of_topic(topic).is_none()
            && (topic.partitions.iter()).any(|it| it.replicas.contains(&node))
        {
            topics_by_pool.entry(pool).or_default().push(&topic.name);
        }
    }
    topics_by_pool.into_iter().map(|(pool, topics)| {
        let pools = layout.pools.iter().map(|it| it.name.as_str());
        Warning::new(missing_pool(pool, &topics, pools), &topics[..1])
    })
}

/// The warning for `topics` that request a pool that is not among the node's `pools`.
pub fn missing_pool<'a>(
    pool: &str,
    topics: &[&str],
    pools: impl Iterator<Item = &'a str>,
) -> String {
    let topics = match topics {
        [] => "its topics run".to_owned(),
        [topic] => format!("topic `{topic}` runs"),
        [topic, more @ ..] => format!("topic `{topic}` and {} more run", more.len()),
    };
    let nearest = nearest_name(pool, pools);
    let pool = pool.escape_debug();
    let advice = match nearest {
        Some(nearest) => format!("did you mean `{nearest}`?"),
        None => format!("define it with `ringmain.pool.{pool}.cores`"),
    };
    format!("there is no pool `{pool}`, so {topics} on the ordinary cores; {advice}")
}

/// `listeners` are the node's listeners.
pub fn of_pool(name: &str, pool: &PoolSettings, listeners: &[&str]) -> Vec<String> {
    let key = format!("`ringmain.pool.{name}.listeners`");
    let unknown = pool.listeners.iter();
    let unknown = unknown.filter(|it| !listeners.contains(&it.as_str()));
    let mut warnings: Vec<String> = (unknown.take(WARNINGS_MAX))
        .map(|unknown| {
            let advice = match nearest_name(unknown, listeners.iter().copied()) {
                Some(nearest) => format!("did you mean `{nearest}`?"),
                None => format!("choose among {}", listeners.join(", ")),
            };
            let unknown = unknown.escape_debug();
            format!("{key}: there is no client listener `{unknown}`; {advice}")
        })
        .collect();
    if pool.cores.is_empty() && !pool.listeners.is_empty() {
        warnings.push(format!(
            "{key}: the pool has no cores, so its listeners run on the ordinary cores; set `ringmain.pool.{name}.cores`"
        ));
    }
    warnings
}

pub fn unknown_topic<'a>(
    topic: &str,
    partition: PartitionIndex,
    topics: impl Iterator<Item = &'a str>,
) -> Warning {
    let nearest = nearest_name(topic, topics);
    let advice = match nearest {
        Some(nearest) => format!("did you mean `{nearest}`?"),
        None => "the pin applies once it is created".to_owned(),
    };
    let topic = topic.escape_debug();
    let text = format!("`{PINNED}`: `{topic}-{partition}`: there is no topic `{topic}`; {advice}");
    Warning::new(text, nearest.as_slice())
}

/// Checks a pin of an existing topic. `pools` are the topic's pool and the core's pool.
pub fn of_pin(
    topic: &str,
    partition: PartitionIndex,
    partition_count: usize,
    core: usize,
    pools: (Option<&str>, Option<&str>),
) -> Option<Warning> {
    let last = partition_count.saturating_sub(1);
    let problem = match pools {
        _ if usize::try_from(partition).is_ok_and(|it| it > last) => {
            format!("there is no such partition; the topic's last is `{topic}-{last}`")
        }
        (wanted, pinned) if wanted == pinned => return None,
        (Some(pool), _) => format!(
            "the pin is ignored, because core {core} is outside the topic's pool `{pool}`; choose a core of the pool"
        ),
        (None, pool) => format!(
            "the pin is ignored, because core {core} is reserved for pool `{}`; choose an ordinary core, or set the topic's `ringmain.pool`",
            pool.unwrap_or_default()
        ),
    };
    let text = format!("`{PINNED}`: `{topic}-{partition}`: {problem}");
    Some(Warning::new(text, &[topic]))
}
