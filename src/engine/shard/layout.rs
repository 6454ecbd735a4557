//! This shard's copy of the node's core pools and host cores, which determine where its connections run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use super::core::Shard;
use ringmain_base::ShardId;
use ringmain_config::BrokerConfig;
use ringmain_io::local::Notify;
use ringmain_placement::pools::CoreLayout;

#[derive(Default)]
pub(super) struct Layout {
    made_from: RefCell<Weak<BrokerConfig>>,
    current: RefCell<Rc<CoreLayout>>,
    pub changed: Notify,
}

impl Shard {
    /// Applies the effective settings.
    pub(super) fn update_layout(&self) {
        let (state, config) = (self.layout_state(), self.replicas().config());
        let made_from = Arc::downgrade(&config);
        if !state
            .made_from
            .replace(made_from.clone())
            .ptr_eq(&made_from)
        {
            let layout = CoreLayout::of(&config).with_hosts(self.layout().hosts().clone());
            state.current.replace(Rc::new(layout));
            state.changed.notify_all();
        }
    }

    pub(super) fn set_hosts(&self, hosts: BTreeMap<ShardId, ShardId>) {
        if hosts != *self.layout().hosts() {
            let (state, layout) = (
                self.layout_state(),
                CoreLayout::of(&self.replicas().config()),
            );
            state.current.replace(Rc::new(layout.with_hosts(hosts)));
            state.changed.notify_all();
        }
    }

    pub(crate) fn layout(&self) -> Rc<CoreLayout> {
        Rc::clone(&self.layout_state().current.borrow())
    }
}
