//! Which replicas of this shard are tiered.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use tracing::error;

use super::{Replica, ReplicaManager};
use crate::base::PartitionKey;
use crate::cluster::TopicImage;
use crate::config::BrokerConfig;
use crate::config::tier::is_tiered;
use crate::io::local::Notify;
use crate::io::runtime::Runtime;
use crate::observability::rate_limit::RateLimit;
use crate::partition::tier::{TierHost, Tiering};

const LOGGER: &str = "ringmain::shard::partitions::tiered";

const TICK: Duration = Duration::from_millis(100);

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

impl<R: Runtime> ReplicaManager<R> {
    /// Some may have left this shard since; [`Self::get_tiered`] tells.
    pub(crate) fn tiered_keys(&self) -> Vec<PartitionKey> {
        self.0.tiered.keys.borrow().iter().copied().collect()
    }

    /// Starts the replicas' work with the object store until the task is dropped.
    pub async fn run_tiering(&self, tiering: &Rc<Tiering<impl TierHost>>) {
        loop {
            let keys = self.tiered_keys();
            if keys.is_empty() && tiering.cache.used_bytes() == 0 {
                self.0.tiered.added.notified().await;
                continue;
            }
            for key in keys {
                if let Some(partition) = self.get_tiered(key) {
                    tiering.poll(&partition);
                }
                R::yield_if_needed().await;
            }
            tiering.cache.trim();
            R::sleep(TICK).await;
        }
    }

    pub(crate) fn get_tiered(&self, key: PartitionKey) -> Option<Replica<R>> {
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
            target: LOGGER,
            topic = &*topic.name,
            "the topic is tiered, and this node has no object store, so it can neither upload nor read remote records; set ringmain.tier.url and restart it"
        );
    }
}
