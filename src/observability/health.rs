//! The broker's readiness.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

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
        self.with(|reasons| reasons.insert(part.to_owned(), reason.to_owned()));
    }

    /// Marks `part` as ready.
    pub fn clear(&self, part: &str) {
        self.with(|reasons| reasons.remove(part));
    }

    /// Returns the components that are not ready, with their reasons.
    pub fn reasons(&self) -> BTreeMap<String, String> {
        self.with(|reasons| reasons.clone())
    }

    fn with<R>(&self, action: impl FnOnce(&mut BTreeMap<String, String>) -> R) -> R {
        // Poisoning can be ignored: entries are inserted and removed whole, so a panic leaves the map consistent.
        action(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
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
