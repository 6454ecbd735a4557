//! The metadata that a shard's requests see, and the node's core pools and host cores, which determine where
//! connections run.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ringmain_base::ShardId;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::image::recent::RecentChanges;
use ringmain_config::BrokerConfig;
use ringmain_io::local::Notify;
use ringmain_placement::pools::CoreLayout;
use ringmain_security::image::SecurityImage;

pub struct MetadataView {
    image: RefCell<Arc<MetadataImage>>,
    recent_changes: RefCell<RecentChanges>,
    /// The settings that `layout` is made from.
    config: RefCell<Arc<BrokerConfig>>,
    layout: RefCell<Rc<CoreLayout>>,
    pub(super) layout_changed: Notify,
}

impl MetadataView {
    pub(super) fn new(image: &MetadataImage, config: Arc<BrokerConfig>) -> Self {
        Self {
            image: RefCell::new(own_copy(image)),
            recent_changes: RefCell::new(RecentChanges::new(image)),
            layout: RefCell::new(Rc::new(CoreLayout::of(&config))),
            config: RefCell::new(config),
            layout_changed: Notify::new(),
        }
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// The guard must not be held across an await.
    pub(crate) fn security_image(&self) -> Ref<'_, SecurityImage> {
        Ref::map(self.image.borrow(), |image| image.security())
    }

    /// Returns the changes up to [`Self::image`]. The guard must not be held across an await.
    pub(crate) fn recent_changes(&self) -> Ref<'_, RecentChanges> {
        self.recent_changes.borrow()
    }

    pub(crate) fn layout(&self) -> Rc<CoreLayout> {
        Rc::clone(&self.layout.borrow())
    }

    /// `config` has the effective settings. Returns the former image.
    pub(super) fn publish(
        &self,
        image: &MetadataImage,
        config: Arc<BrokerConfig>,
    ) -> Arc<MetadataImage> {
        let former = self.image.replace(own_copy(image));
        self.recent_changes.borrow_mut().follow(&former, image);
        if !Arc::ptr_eq(&self.config.replace(Arc::clone(&config)), &config) {
            self.update_layout(self.layout().hosts().clone());
        }
        former
    }

    pub(super) fn set_hosts(&self, hosts: BTreeMap<ShardId, ShardId>) {
        if hosts != *self.layout().hosts() {
            self.update_layout(hosts);
        }
    }

    fn update_layout(&self, hosts: BTreeMap<ShardId, ShardId>) {
        let layout = CoreLayout::of(&self.config.borrow()).with_hosts(hosts);
        self.layout.replace(Rc::new(layout));
        self.layout_changed.notify_all();
    }
}

/// Every produce and fetch clones the image's `Arc`, so each core has one with a reference count of its own. The copy
/// is shallow.
fn own_copy(image: &MetadataImage) -> Arc<MetadataImage> {
    Arc::new(image.clone())
}
