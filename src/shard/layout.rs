//! This shard's copy of the node's core pools, by which its connections are placed.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use super::core::Shard;
use crate::cluster::pools::CoreLayout;
use crate::config::BrokerConfig;
use crate::io::local::Notify;

#[derive(Default)]
pub(super) struct Layout {
    made_from: RefCell<Weak<BrokerConfig>>,
    current: RefCell<Rc<CoreLayout>>,
    pub changed: Notify,
}

impl Shard {
    /// Follows the settings in force.
    pub(super) fn update_layout(&self) {
        let (state, config) = (self.layout_state(), self.replicas().config());
        let made_from = Arc::downgrade(&config);
        if !state
            .made_from
            .replace(made_from.clone())
            .ptr_eq(&made_from)
        {
            state.current.replace(Rc::new(CoreLayout::of(&config)));
            state.changed.notify_all();
        }
    }

    pub(crate) fn layout(&self) -> Rc<CoreLayout> {
        Rc::clone(&self.layout_state().current.borrow())
    }
}
