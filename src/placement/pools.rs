//! The cores that each partition and each listener's connections may run on: a node's pools and pins, applied to its
//! shards. Pure.
//!
//! A core is in one pool or is *ordinary*. A pool's cores run its topics and listeners, and the ordinary cores run
//! everything else. Cluster-wide settings reach nodes that never validated them, so nothing here fails: a pool or a pin
//! that does not fit the node has no effect, and is reported.

#[cfg(test)]
pub(crate) mod tests;
pub mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringmain_base::compact::CollectCompact;
use ringmain_base::{PartitionIndex, ShardId};
use ringmain_cluster::TopicImage;
use ringmain_config::alter::BrokerScope;
use ringmain_config::pools::{PINNED, PoolSettings, pool_of_topic};
use ringmain_config::{BrokerConfig, Entries, format_cores};

/// Ascending.
pub type ShardSet = Arc<[ShardId]>;

/// The index of a pool in its [`CoreLayout`]; `None` stands for the ordinary cores.
pub(crate) type PoolIndex = Option<usize>;

#[derive(Debug, PartialEq, Eq)]
pub struct Pool {
    pub name: String,
    pub shards: ShardSet,
    pub listeners: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct CoreLayout {
    /// The CPU core of each shard.
    cores: Vec<usize>,
    pool_by_shard: Vec<PoolIndex>,
    /// The pools in effect, ordered by name.
    pools: Vec<Pool>,
    ordinary: ShardSet,
    pins: BTreeMap<String, BTreeMap<PartitionIndex, ShardId>>,
    /// The host core of each packed core; see [`packing`](super::packing).
    hosts: BTreeMap<ShardId, ShardId>,
    errors: Vec<String>,
}

impl CoreLayout {
    /// Builds the layout for the cores that startup has recorded in the settings.
    pub fn of(config: &BrokerConfig) -> Self {
        let cores = config.settings.running_cores();
        cores.map_or_else(Self::default, |cores| Self::new(config, &cores))
    }

    /// `cores` has the CPU core of each shard.
    pub fn new(config: &BrokerConfig, cores: &[usize]) -> Self {
        let (pools, pins) = (config.settings.pools(), &config.placement.pinned);
        let mut layout = Self {
            cores: cores.to_vec(),
            pool_by_shard: vec![None; cores.len()],
            ..Self::default()
        };
        for (name, pool) in pools.into_iter().filter(|(_, it)| !it.cores.is_empty()) {
            if let Err(error) = layout.add_pool(name, pool) {
                layout.errors.push(error);
            }
        }
        let ordinary = (0..).map(ShardId).zip(&layout.pool_by_shard);
        let ordinary = ordinary.filter(|(_, pool)| pool.is_none());
        layout.ordinary = ordinary.map(|(shard, _)| shard).collect();
        for pin in pins {
            match layout.shard_on(pin.core) {
                Ok(shard) => {
                    let of_topic = layout.pins.entry(pin.topic.clone()).or_default();
                    of_topic.insert(pin.partition, shard);
                }
                Err(error) => layout.errors.push(format!(
                    "`{PINNED}`: `{}-{}:{}`: {error}",
                    pin.topic.escape_debug(),
                    pin.partition,
                    pin.core
                )),
            }
        }
        layout
    }

    fn add_pool(&mut self, name: String, settings: PoolSettings) -> Result<(), String> {
        let refuse = |key, reason| format!("`ringmain.pool.{name}.{key}`: {reason}");
        let mut shards = Vec::new();
        for core in settings.cores {
            let shard = self.shard_on(core).map_err(|it| refuse("cores", it))?;
            if let Some(other) = self.pool_name(self.pool_of_shard(shard)) {
                let reason = format!(
                    "core {core} is also in pool `{other}`; a core can be in one pool only"
                );
                return Err(refuse("cores", reason));
            }
            shards.push(shard);
        }
        if shards.len() == self.pool_by_shard.iter().filter(|it| it.is_none()).count() {
            let reason = format!(
                "pools would take all of the broker's cores ({}); leave at least one for the other topics and listeners",
                format_cores(&self.cores)
            );
            return Err(refuse("cores", reason));
        }
        for listener in &settings.listeners {
            if let Some(other) = self.pool_name(self.pool_of_listener(listener)) {
                let reason = format!(
                    "listener `{}` is also in pool `{other}`; a listener can be in one pool only",
                    listener.escape_debug()
                );
                return Err(refuse("listeners", reason));
            }
        }
        for shard in &shards {
            self.pool_by_shard[usize::from(shard.0)] = Some(self.pools.len());
        }
        self.pools.push(Pool {
            name,
            shards: shards.into(),
            listeners: settings.listeners,
        });
        Ok(())
    }

    fn shard_on(&self, core: usize) -> Result<ShardId, String> {
        let mut shards = self.cores.iter().zip((0..).map(ShardId));
        let found = shards.find(|(it, _)| **it == core);
        found.map(|(_, shard)| shard).ok_or_else(|| {
            let cores = format_cores(&self.cores);
            format!("the broker has no core {core}; choose among its cores, {cores}")
        })
    }

    /// The shards that a partition may run on; never empty.
    pub fn shards_for(&self, topic: &TopicImage, partition: PartitionIndex) -> ShardSet {
        match self.pin_of(topic, partition) {
            Some(shard) => Arc::new([shard]),
            None => Arc::clone(self.shards_of(self.pool_of_topic(topic))),
        }
    }

    /// Like [`Self::shards_for`], limited to `disk`, the shards of the partition's data directory. If `disk` has no
    /// allowed shard, falls back to the pool's cores on that disk, then to its ordinary cores, then to any of its
    /// cores.
    pub fn shards_on_disk(
        &self,
        topic: &TopicImage,
        partition: PartitionIndex,
        disk: &[ShardId],
    ) -> ShardSet {
        let wanted = self.shards_for(topic, partition);
        if disk.is_empty() || wanted.iter().all(|it| disk.contains(it)) {
            return wanted;
        }
        let of_pool = self.shards_of(self.pool_of_topic(topic));
        let on_disk = |shards: &ShardSet| -> ShardSet {
            let shards = shards.iter().copied();
            shards.filter(|it| disk.contains(it)).collect()
        };
        let mut choices = [&wanted, of_pool, &self.ordinary].into_iter().map(on_disk);
        choices
            .find(|it| !it.is_empty())
            .unwrap_or_else(|| disk.into())
    }

    /// Whether one of `disk` is a shard that the partition may run on.
    pub(crate) fn fits_disk(
        &self,
        topic: &TopicImage,
        partition: PartitionIndex,
        disk: &[ShardId],
    ) -> bool {
        self.is_unrestricted()
            || (self.shards_for(topic, partition).iter()).any(|it| disk.contains(it))
    }

    /// A pin applies only within the topic's pool.
    pub fn pin_of(&self, topic: &TopicImage, partition: PartitionIndex) -> Option<ShardId> {
        let shard = *self.pins.get(&*topic.name)?.get(&partition)?;
        (self.pool_of_shard(shard) == self.pool_of_topic(topic)).then_some(shard)
    }

    pub fn shards_of(&self, pool: PoolIndex) -> &ShardSet {
        pool.map_or(&self.ordinary, |index| &self.pools[index].shards)
    }

    pub(crate) fn pool_of_topic(&self, topic: &TopicImage) -> PoolIndex {
        let name = pool_of_topic(&topic.overrides)?;
        self.pools.iter().position(|pool| pool.name == name)
    }

    /// `name` is in upper case.
    pub fn pool_of_listener(&self, name: &str) -> PoolIndex {
        let has_it = |pool: &Pool| pool.listeners.iter().any(|it| it == name);
        self.pools.iter().position(has_it)
    }

    /// Returns the shard that serves a connection from another node's shard `theirs`, which is in the pool `their_pool`
    /// there. The result is in the listener's pool, or else in the local pool of that name. If the nodes have the same
    /// layout, it is the partitions' owner.
    pub fn shard_for_peer(
        &self,
        listener: &str,
        theirs: u16,
        their_pool: &[u8],
    ) -> Option<ShardId> {
        let named = || {
            self.pools
                .iter()
                .position(|it| it.name.as_bytes() == their_pool)
        };
        let shards = self.shards_of(self.pool_of_listener(listener).or_else(named));
        let same = Some(ShardId(theirs)).filter(|it| shards.contains(it));
        same.or_else(|| Some(shards[usize::from(theirs).checked_rem(shards.len())?]))
    }

    pub fn with_hosts(self, hosts: BTreeMap<ShardId, ShardId>) -> Self {
        Self { hosts, ..self }
    }

    pub fn hosts(&self) -> &BTreeMap<ShardId, ShardId> {
        &self.hosts
    }

    /// The core that runs this shard's work. A host core in another pool is ignored, because pools may change before
    /// the packing does.
    pub fn host_of(&self, shard: ShardId) -> ShardId {
        let is_in_pool = |host: &ShardId| self.pool_of_shard(*host) == self.pool_of_shard(shard);
        self.hosts
            .get(&shard)
            .copied()
            .filter(is_in_pool)
            .unwrap_or(shard)
    }

    pub(crate) fn hosts_packed_cores(&self, shard: ShardId) -> bool {
        self.hosts.values().any(|it| *it == shard)
    }

    pub fn has_pins(&self, shard: ShardId) -> bool {
        self.pins
            .values()
            .flat_map(BTreeMap::values)
            .any(|it| *it == shard)
    }

    pub fn pool_of_shard(&self, shard: ShardId) -> PoolIndex {
        *self.pool_by_shard.get(usize::from(shard.0))?
    }

    pub fn pool_name(&self, pool: PoolIndex) -> Option<&str> {
        Some(&self.pools[pool?].name)
    }

    pub fn pools(&self) -> &[Pool] {
        &self.pools
    }

    /// Whether every partition may run on every shard.
    pub fn is_unrestricted(&self) -> bool {
        self.pools.is_empty() && self.pins.is_empty()
    }

    /// Why pools and pins have no effect on this node, independent of the topics. A change that adds an error is
    /// rejected.
    pub fn errors(&self) -> &[String] {
        &self.errors
    }
}

/// Rejects dynamic `entries` that add an error on this node. An existing error must not block other changes.
pub fn check_change(
    config: &BrokerConfig,
    scope: BrokerScope,
    entries: &Entries,
) -> Result<(), String> {
    let settings = &config.settings;
    let (for_all, for_this) = (
        &settings.dynamic_default_entries,
        &settings.dynamic_broker_entries,
    );
    let errors = |for_all: &Entries, for_this: &Entries| {
        let config = config.with_dynamic(for_all.clone(), for_this.clone());
        config.map_or_else(|_| Vec::new(), |it| CoreLayout::of(&it).errors)
    };
    let (after, advice) = match scope {
        BrokerScope::ThisBroker => (errors(for_all, entries), String::new()),
        BrokerScope::ClusterDefault => (
            errors(entries, for_this),
            format!(" (checked on broker {})", config.node_id),
        ),
    };
    let before: BTreeSet<String> = errors(for_all, for_this).into_iter().collect_compact();
    let added = after.into_iter().find(|it| !before.contains(it));
    added.map_or(Ok(()), |error| Err(error + &advice))
}
