//! The broker's readiness.

use std::collections::BTreeMap;
use std::sync::Mutex;

use ringmain_base::sync::lock;

/// The reasons why the broker is not ready, by component. The broker is ready if there are none.
#[derive(Debug, Default)]
pub struct Health(Mutex<BTreeMap<String, String>>);

impl Health {
    /// Starts as not ready. Call [`Self::clear`] with `"broker"` once the broker accepts connections.
    pub fn starting() -> Self {
        let health = Self::default();
        health.set("broker", "the broker is starting");
        health
    }

    /// Marks `part` as not ready, replacing its earlier reason.
    pub fn set(&self, part: &str, reason: &str) {
        lock(&self.0).insert(part.to_owned(), reason.to_owned());
    }

    /// Marks `part` as ready.
    pub fn clear(&self, part: &str) {
        lock(&self.0).remove(part);
    }

    /// Returns the components that are not ready, with their reasons.
    pub fn reasons(&self) -> BTreeMap<String, String> {
        lock(&self.0).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_is_ready_when_no_reason_remains() {
        let health = Health::starting();
        assert!(!health.reasons().is_empty());
        health.set("shard 1", "its core does not answer");
        health.clear("broker");
        assert!(!health.reasons().is_empty());
        assert_eq!(health.reasons()["shard 1"], "its core does not answer");
        health.clear("shard 1");
        assert!(health.reasons().is_empty());
    }
}
