//! The share-partitions that this shard leads: `partition::share` with a clock, the log and the coordinators.
//!
//! Reading order: [`calls`] (what members ask), `hosting` (one share-partition's task), `reads`, `coordinator` (the way
//! to its stored state), `dead_letters`, [`sessions`].
//!
//! A share-partition is loaded by its first fetch in a leader epoch, and follows its partition to another core.

pub(crate) mod calls;
mod coordinator;
mod dead_letters;
mod hosting;
mod reads;
pub(crate) mod sessions;

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use super::calls::{Lane, Pending};
use super::core::Shard;
use super::messages::PartitionKey;
use crate::base::ShardId;
use crate::cluster::ControlHandle;
use crate::config::share::ShareConfig;
use crate::coordinator::Text;
use crate::partition::PartitionError;
use crate::partition::share::sessions::Sessions;
use crate::partition::share::window::AcknowledgeError;
use hosting::Hosted;

pub(super) use dead_letters::Appended;

/// All shards of a node have the same.
pub(crate) type SharedSessions = Arc<Mutex<Sessions>>;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ShareError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Acknowledge(#[from] AcknowledgeError),
    #[error("There is no share group with this id.")]
    UnknownGroup,
    #[error("ringmain.coordinator.bytes has no room for another share-partition")]
    NoMemory,
    #[error(
        "The group's coordinator has not stored the acknowledgement in time. It may still take effect."
    )]
    TimedOut,
}

/// `None` stands for all groups without configs of their own.
type ConfigsByGroup = HashMap<Option<Text>, Rc<ShareConfig>>;

#[derive(Default)]
pub(crate) struct Shares {
    hosted: RefCell<HashMap<(Text, PartitionKey), Rc<Hosted>>>,
    /// For one version of the image.
    configs: RefCell<(i64, ConfigsByGroup)>,
    kept_budget: reads::KeptBudget,
    pub(super) sessions: OnceCell<SharedSessions>,
    /// For creating dead-letter topics.
    pub control: OnceCell<ControlHandle>,
}

impl Shares {
    fn get(&self, group: &Text, key: PartitionKey) -> Option<Rc<Hosted>> {
        self.hosted.borrow().get(&(group.clone(), key)).cloned()
    }
}

impl Shard {
    pub(crate) fn share_config(&self, group: &Text) -> Rc<ShareConfig> {
        let (image, mut cache) = (self.image(), self.shares().configs.borrow_mut());
        if cache.0 != image.version() {
            *cache = (image.version(), HashMap::new());
        }
        let overrides = image.group_overrides(group);
        let key = (!overrides.is_empty()).then(|| group.clone());
        let read = || {
            let mut config = ShareConfig::new(&self.replicas().config().settings, overrides);
            config
                .dead_letters
                .take_if(|_| image.feature_level("share.version") < 2);
            Rc::new(config)
        };
        Rc::clone(cache.1.entry(key).or_insert_with(read))
    }

    /// Sends a departing partition's share-partitions ahead of it, with their locks.
    pub(super) async fn pass_on_shares(&self, key: PartitionKey, to: ShardId) {
        let leaving: Vec<_> = {
            let mut hosted = self.shares().hosted.borrow_mut();
            hosted
                .extract_if(|id, _| id.1 == key)
                .map(|(_, it)| it)
                .collect()
        };
        let states: Vec<_> = leaving.iter().filter_map(|it| it.depart(self)).collect();
        if states.is_empty() {
            return;
        }
        let adopt = move |shard: &Rc<Shard>| -> Pending<()> {
            for (group, leader_epoch, leased) in states {
                Hosted::start(shard, (group, key), leader_epoch, Some(leased));
            }
            Box::pin(std::future::ready(()))
        };
        self.callee(to, Lane::Replication)
            .await
            .call(adopt, || ())
            .await;
    }
}
