//! The image that a core's replicas follow, and the broker's settings as of it. Requests get that image shortly
//! afterwards.

use std::cell::{Cell, Ref, RefCell};
use std::sync::Arc;

use crate::partition::replication::ReplicaId;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::Incarnation;
use ringmain_config::BrokerConfig;
use ringmain_io::local::Semaphore;

pub(crate) struct AppliedImage {
    incarnation: Incarnation,
    image: RefCell<MetadataImage>,
    /// The settings that the node loaded.
    file: Arc<BrokerConfig>,
    /// This core's own copy, so that requests share no reference count with other cores.
    config: RefCell<Arc<BrokerConfig>>,
    lock: Semaphore,
    /// Of the log directories, as of the last image.
    rebuild_count: Cell<u64>,
    is_catching_up: Cell<bool>,
}

impl AppliedImage {
    pub fn new(file: Arc<BrokerConfig>, incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            image: RefCell::new(MetadataImage::empty("")),
            config: RefCell::new(Arc::new(BrokerConfig::clone(&file))),
            file,
            lock: Semaphore::new(1),
            rebuild_count: Cell::new(0),
            is_catching_up: Cell::new(false),
        }
    }

    /// Of this process.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The guard must not be held across an await.
    pub fn image(&self) -> Ref<'_, MetadataImage> {
        self.image.borrow()
    }

    /// Returns the former image.
    pub(super) fn replace_image(&self, image: &MetadataImage) -> MetadataImage {
        self.image.replace(image.clone())
    }

    /// The guard must not be held across an await.
    pub fn config(&self) -> Ref<'_, Arc<BrokerConfig>> {
        self.config.borrow()
    }

    pub(super) fn file(&self) -> &BrokerConfig {
        &self.file
    }

    pub(super) fn set_config(&self, config: BrokerConfig) {
        self.config.replace(Arc::new(config));
    }

    /// Held while an image is applied, a replica moves or is rebuilt, and the logs close.
    pub fn lock(&self) -> &Semaphore {
        &self.lock
    }

    /// `None` until this process has registered.
    pub fn own_id(&self) -> Option<ReplicaId> {
        let (node, image) = (self.config().node_id, self.image());
        let registration = image
            .registration(node)
            .filter(|it| it.incarnation == self.incarnation)?;
        Some(ReplicaId {
            node,
            broker_epoch: registration.epoch,
        })
    }

    /// Returns whether the count has changed since the last call.
    pub(super) fn set_rebuild_count(&self, count: u64) -> bool {
        self.rebuild_count.replace(count) != count
    }

    /// Makes the next image also do the postponed work.
    pub(super) fn request_catch_up(&self) {
        self.is_catching_up.set(true);
    }

    pub(super) fn take_catch_up(&self) -> bool {
        self.is_catching_up.take()
    }
}
