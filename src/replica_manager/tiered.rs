//! Which replicas of this shard are tiered.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use tracing::error;

use super::Partitions;
use crate::cluster::TopicImage;
use crate::config::BrokerConfig;
use crate::config::tier::is_tiered;
use crate::io::local::{Notified, Notify};
use crate::observability::rate_limit::RateLimit;
use crate::partition::Partition;
use crate::shard::messages::{PartitionKey, ShardDisk};

/// A key is added when its replica gets its role, and removed by the first lookup that finds no tiered replica.
#[derive(Default)]
pub(super) struct TieredKeys {
    keys: RefCell<BTreeSet<PartitionKey>>,
    added: Notify,
}

impl TieredKeys {
    pub fn add(&self, key: PartitionKey) {
        if self.keys.borrow_mut().insert(key) {
            self.added.notify_all();
        }
    }
}

impl Partitions {
    /// Some may have left this shard since; [`Self::get_tiered`] tells.
    pub(in crate::shard) fn tiered_keys(&self) -> Vec<PartitionKey> {
        self.0.tiered.keys.borrow().iter().copied().collect()
    }

    pub(in crate::shard) fn tiered_key_added(&self) -> Notified {
        self.0.tiered.added.notified()
    }

    pub(in crate::shard) fn get_tiered(
        &self,
        key: PartitionKey,
    ) -> Option<Rc<Partition<ShardDisk>>> {
        let partition = self.get(key).ok().filter(|it| it.is_tiered());
        if partition.is_none() {
            self.0.tiered.keys.borrow_mut().remove(&key);
        }
        partition
    }
}

/// A running node learns of the topic only once it exists. It matters without a replica too: the node may be the one
/// to save the catalog.
pub(super) fn log_missing_store(config: &BrokerConfig, topic: &TopicImage) {
    static LIMIT: RateLimit<3, 30> = RateLimit::new();
    if is_tiered(&topic.overrides)
        && config.tier_config(&topic.overrides).is_none()
        && LIMIT.allows()
    {
        error!(
            topic = &*topic.name,
            "the topic is tiered, and this node has no object store, so it can neither upload nor read remote records; set ringmain.tier.url and restart it"
        );
    }
}
