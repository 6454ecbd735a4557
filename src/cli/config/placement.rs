//! Warns about pools and pins that a change leaves without effect. The Kafka protocol cannot carry a broker's warnings,
//! so the command derives them from what the brokers describe. It skips whatever the user may not read.

use std::collections::BTreeMap;

use crate::topic::joined;
use ringmain_client::broker_configs::Scope;
use ringmain_client::configs::DescribedConfig;
use ringmain_client::{BrokerInfo, Cluster, TopicInfo};
use ringmain_command::print_notice;
use ringmain_config::PinnedPartition;
use ringmain_config::pools::{self, PINNED, PoolKey, PoolSettings, TOPIC_POOL};
use ringmain_placement::pools::warnings::{self, WARNINGS_MAX};

/// Call after the broker settings `names` have changed.
pub(super) fn warn_of_brokers(cluster: &mut Cluster, brokers: &[BrokerInfo], names: &[&str]) {
    let changed: Vec<&str> = (names.iter().filter_map(|it| Some(PoolKey::parse(it)?.0))).collect();
    if changed.is_empty() && !names.contains(&PINNED) {
        return;
    }
    let Ok(info) = cluster.info() else { return };
    let mut topics = Topics::new(info.topics);
    warn(cluster, brokers, |cluster, broker| {
        let listeners = broker.client_listeners();
        let listeners: Vec<&str> = listeners.iter().map(String::as_str).collect();
        let pools = broker
            .pools
            .iter()
            .filter(|it| changed.contains(&it.0.as_str()));
        let of_pools = pools.flat_map(|(name, pool)| warnings::of_pool(name, pool, &listeners));
        let of_pins = broker
            .pins()
            .filter_map(|pin| topics.check(cluster, broker, &pin));
        of_pools.chain(of_pins).take(WARNINGS_MAX).collect()
    });
}

/// Call after these settings have been applied to a topic.
pub(crate) fn warn_of_topic(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    settings: &[(String, String)],
) {
    let Some((_, pool)) = settings.iter().find(|it| it.0 == TOPIC_POOL) else {
        return;
    };
    let (pool, mut brokers) = (pool.trim(), cluster.live_brokers().unwrap_or_default());
    brokers.retain(|broker| (topic.partitions.iter()).any(|it| it.replicas.contains(&broker.id)));
    let mut topics = Topics::new(vec![topic.clone()]);
    topics
        .pools
        .insert(topic.name.clone(), Some(pool.to_owned()));
    warn(cluster, &brokers, |cluster, broker| {
        let is_missing = !pool.is_empty() && broker.pool_names().all(|it| it != pool);
        let missing =
            is_missing.then(|| warnings::missing_pool(pool, &[&topic.name], broker.pool_names()));
        let pins = broker.pins().filter(|it| it.topic == topic.name);
        let of_pins = pins.filter_map(|pin| topics.check(cluster, broker, &pin));
        missing
            .into_iter()
            .chain(of_pins)
            .take(WARNINGS_MAX)
            .collect()
    });
}

/// Prints each warning once, with the brokers that it is about.
fn warn(
    cluster: &mut Cluster,
    brokers: &[BrokerInfo],
    mut check: impl FnMut(&mut Cluster, &Described) -> Vec<String>,
) {
    let mut brokers_of = BTreeMap::<String, Vec<i32>>::new();
    for broker in brokers {
        let Ok(configs) = cluster.broker_configs(Scope::Broker(broker)) else {
            continue;
        };
        let entries = configs.iter();
        let entries = entries.filter_map(|it| Some((it.name.as_str(), it.value.as_deref()?)));
        let pools = pools::from_entries(entries);
        for warning in check(cluster, &Described { configs, pools }) {
            brokers_of.entry(warning).or_default().push(broker.id);
        }
    }
    for (warning, ids) in brokers_of {
        print_notice(&format!("warning: broker {}: {warning}", joined(&ids)));
    }
}

struct Described {
    configs: Vec<DescribedConfig>,
    pools: BTreeMap<String, PoolSettings>,
}

impl Described {
    fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        let config = self.configs.iter().find(|it| it.name == name);
        let text = config.and_then(|it| it.value.as_deref());
        text.unwrap_or_default().split(',').map(str::trim)
    }

    fn pins(&self) -> impl Iterator<Item = PinnedPartition> {
        self.list(PINNED).filter_map(PinnedPartition::parse)
    }

    fn client_listeners(&self) -> Vec<String> {
        let is_controller = |name: &str| {
            (self.list("controller.listener.names")).any(|it| it.eq_ignore_ascii_case(name))
        };
        let names = self
            .list("listeners")
            .filter_map(|it| Some(it.split_once("://")?.0));
        let names = names.filter(|it| !is_controller(it));
        names.map(str::to_ascii_uppercase).collect()
    }

    fn pool_names(&self) -> impl Iterator<Item = &str> {
        let pools = self.pools.iter().filter(|it| !it.1.cores.is_empty());
        pools.map(|it| it.0.as_str())
    }
}

struct Topics {
    all: Vec<TopicInfo>,
    /// The `ringmain.pool` setting of each topic queried so far; `None` if it cannot be read.
    pools: BTreeMap<String, Option<String>>,
}

impl Topics {
    fn new(all: Vec<TopicInfo>) -> Self {
        let pools = BTreeMap::new();
        Self { all, pools }
    }

    fn check(
        &mut self,
        cluster: &mut Cluster,
        broker: &Described,
        pin: &PinnedPartition,
    ) -> Option<String> {
        let Some(topic) = self.all.iter().find(|it| it.name == pin.topic) else {
            let names = self.all.iter().map(|it| it.name.as_str());
            return Some(warnings::unknown_topic(&pin.topic, pin.partition, names).text);
        };
        let wanted = self.pools.entry(pin.topic.clone()).or_insert_with(|| {
            let configs = cluster.home().topic_configs(&pin.topic, None).ok()?;
            configs.into_iter().find(|it| it.name == TOPIC_POOL)?.value
        });
        let pinned = broker
            .pools
            .iter()
            .find(|it| it.1.cores.contains(&pin.core));
        let pools = wanted.as_deref().map_or((None, None), |wanted| {
            let wanted = broker.pool_names().find(|it| *it == wanted);
            (wanted, pinned.map(|it| it.0.as_str()))
        });
        let count = topic.partitions.len();
        Some(warnings::of_pin(&pin.topic, pin.partition, count, pin.core, pools)?.text)
    }
}
