//! The metrics that clients push (KIP-714), from the subscriptions to the text of `/metrics`.
//!
//! In reading order: [`subscriptions`] (what a client is asked for), [`series`] (a push as Prometheus series, with its
//! [`latency`]), [`instances`] (the node's table of clients, and its limits), `export`.
//!
//! Calls may wait for a lock or match patterns, so shards make them on a worker thread.
//! Deliberately absent: the wire formats, which are in `broker::telemetry`.

mod export;
pub mod instances;
pub mod latency;
pub mod series;
pub mod subscriptions;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use crate::collectors::label_of;
use instances::Instances;
use ringmain_base::sync::lock;
use subscriptions::{Stored, Subscriptions};

/// One for each node.
#[derive(Default)]
pub struct ClientMetrics {
    subscriptions: Mutex<Arc<Subscriptions>>,
    instances: Mutex<Instances>,
}

/// Who has sent a telemetry request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// As Kafka prints a UUID.
    pub instance_id: String,
    pub client_id: String,
    pub principal: String,
    pub address: SocketAddr,
    pub software_name: String,
    pub software_version: String,
}

/// A client's text, short and printable enough for a field of [`Client`].
pub fn bounded(text: &str) -> String {
    label_of(text).into_owned()
}

impl ClientMetrics {
    /// Compiles them if they are not those of the last call.
    pub fn subscriptions(&self, stored: &Arc<Stored>) -> Arc<Subscriptions> {
        let mut compiled = lock(&self.subscriptions);
        if !compiled.are_of(stored) {
            *compiled = Arc::new(Subscriptions::compile(stored));
        }
        Arc::clone(&compiled)
    }

    /// Without those that have expired.
    pub fn instances(&self, now: Instant) -> MutexGuard<'_, Instances> {
        let mut instances = lock(&self.instances);
        instances.expire(now);
        instances
    }

    pub(crate) fn append_to(&self, text: &mut String, now: Instant) {
        let (clients, dropped) = {
            let instances = self.instances(now);
            (instances.snapshot(), instances.dropped)
        };
        export::append(text, &clients, dropped);
    }
}

impl fmt::Debug for ClientMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientMetrics").finish_non_exhaustive()
    }
}
