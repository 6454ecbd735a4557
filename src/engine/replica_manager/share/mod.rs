//! The share-partitions that this shard leads: `partition::share` with a clock, the log and the coordinators.
//!
//! Reading order: [`members`] (the members' calls), `hosting` (one share-partition's task), `reads`, `dead_letters`.
//!
//! A share-partition is loaded by its first fetch from a new leader, and follows its partition to another core.

mod dead_letters;
mod hosting;
pub mod members;
mod reads;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::Replica;
use super::core::Core;
use crate::partition::share::sessions::Sessions;
use crate::partition::share::window::AcknowledgeError;
use crate::partition::{PartitionError, flaw};
use hosting::Hosted;
use ringmain_base::sync::lock;
use ringmain_base::{NodeId, PartitionKey, ShardId};
use ringmain_cluster::ControlHandle;
use ringmain_config::share::ShareConfig;
use ringmain_coordinator::share::state::{StateRequest, StateResponse};
use ringmain_coordinator::{MemoryBudget, Text};

pub use dead_letters::Appended;

/// Shared by all shards of a node.
pub type SharedSessions = Arc<Mutex<Sessions>>;

#[derive(Debug, Clone, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Replica(#[from] PartitionError),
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

pub struct Shares {
    /// Shared with the core's coordinators.
    budget: Rc<MemoryBudget>,
    hosted: RefCell<BTreeMap<(Text, PartitionKey), Rc<Hosted>>>,
    /// Cached for one image version.
    configs: RefCell<(i64, ConfigsByGroup)>,
    read_cache_budget: reads::ReadCacheBudget,
    sessions: SharedSessions,
    /// For creating dead-letter topics.
    pub control: OnceCell<ControlHandle>,
}

impl Shares {
    pub fn new(budget: Rc<MemoryBudget>, sessions: SharedSessions) -> Self {
        Self {
            budget,
            hosted: RefCell::default(),
            configs: RefCell::default(),
            read_cache_budget: reads::ReadCacheBudget::default(),
            sessions,
            control: OnceCell::new(),
        }
    }

    /// The guard must not be held across an await.
    pub(crate) fn sessions(&self) -> MutexGuard<'_, Sessions> {
        lock(&self.sessions)
    }

    fn get(&self, group: &Text, key: PartitionKey) -> Option<Rc<Hosted>> {
        self.hosted.borrow().get(&(group.clone(), key)).cloned()
    }
}

/// The interface from share-partitions to their core and to other nodes.
pub trait ShareHost: Core {
    /// A batch of dead letters has to fit a message between nodes.
    const DEAD_LETTER_BYTES_MAX: usize;

    fn shares(&self) -> &Shares;
    /// Returns the replica, if it leads and is not cut off.
    fn leading(&self, key: PartitionKey) -> Result<Replica, PartitionError>;
    /// Loads or writes the state at the group's coordinator.
    async fn access_state(
        &self,
        group: &Text,
        key: PartitionKey,
        request: StateRequest,
    ) -> StateResponse;
    /// `None` if the leader does not respond.
    async fn send_dead_letters(
        &self,
        leader: NodeId,
        key: PartitionKey,
        batch: Bytes,
    ) -> Option<Appended>;

    fn wake_next_member(&self, group: &Text, key: PartitionKey) {
        if let Some(hosted) = self.shares().get(group, key) {
            hosted.wake_next(self);
        }
    }

    fn share_config(&self, group: &Text) -> Rc<ShareConfig> {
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
            Rc::new(self.replicas().0.hooks.share_config(config))
        };
        Rc::clone(cache.1.entry(key).or_insert_with(read))
    }

    /// Sends a departing partition's share-partitions ahead of it, with their locks.
    async fn send_shares(&self, key: PartitionKey, to: ShardId) {
        let leaving: Vec<_> = {
            let mut hosted = self.shares().hosted.borrow_mut();
            hosted
                .extract_if(.., |id, _| id.1 == key)
                .map(|(_, it)| it)
                .collect()
        };
        let states: Vec<_> = leaving.iter().filter_map(|it| it.depart(self)).collect();
        if states.is_empty() || flaw!(MoveWithoutLocks) {
            return;
        }
        let adopt = move |shard: &Rc<Self>| {
            for (group, leading_since, leased) in states {
                Hosted::start(shard, (group, key), leading_since, Some(leased));
            }
        };
        self.call(to, adopt).await;
    }
}
