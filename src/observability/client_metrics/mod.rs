//! The metrics that clients push (KIP-714), from the subscriptions to the text of `/metrics`.
//!
//! In reading order: [`subscriptions`] (the metrics requested from a client), [`series`] (a push as Prometheus series,
//! with its [`latency`]), [`instances`] (the node's table of clients, and its limits), `shares` (fair eviction),
//! [`cpu_budget`], `export`.
//!
//! Calls may wait for a lock or match patterns, so shards make them on a worker thread.
//! Deliberately absent: the wire formats, which are in `broker::telemetry`.

pub(crate) mod cpu_budget;
mod export;
pub mod instances;
pub mod latency;
pub mod series;
mod shares;
pub mod subscriptions;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::audience::Audience;
use crate::collectors::label_of;
use cpu_budget::CpuBudget;
use instances::Instances;
use ringmain_base::sync::lock;
use subscriptions::{Stored, Subscriptions};

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// One for each node.
#[derive(Default)]
pub struct ClientMetrics {
    /// With the newest metadata version that any request has seen.
    subscriptions: Mutex<(i64, Arc<Subscriptions>)>,
    cpu_budget: Mutex<CpuBudget>,
    instances: Mutex<Instances>,
}

/// The sender of a telemetry request.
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

/// A principal and a host, in canonical form.
type Source = (Arc<str>, IpAddr);

/// Instance ids are not secret, since `/metrics` shows them, so instances are scoped to their source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct InstanceKey {
    id: Arc<str>,
    source: Source,
}

impl Client {
    fn source(&self) -> Source {
        (
            self.principal.as_str().into(),
            self.address.ip().to_canonical(),
        )
    }

    fn key(&self) -> InstanceKey {
        InstanceKey {
            id: self.instance_id.as_str().into(),
            source: self.source(),
        }
    }
}

/// Truncates a client's text and makes it printable, for a field of [`Client`].
pub fn bounded(text: &str) -> String {
    label_of(text).into_owned()
}

impl ClientMetrics {
    /// Returns the subscriptions at metadata `version`, or at a newer one that another core has seen. Compiles the
    /// changed ones.
    pub fn subscriptions(&self, stored: &Arc<Stored>, version: i64) -> Arc<Subscriptions> {
        let subscriptions = {
            let (newest_version, newest) = &mut *lock(&self.subscriptions);
            if version >= *newest_version {
                *newest_version = version;
                if !newest.are_of(stored) {
                    *newest = Arc::new(newest.changed_to(stored));
                }
            }
            Arc::clone(newest)
        };
        subscriptions.compile();
        subscriptions
    }

    pub fn cpu_budget(&self) -> MutexGuard<'_, CpuBudget> {
        lock(&self.cpu_budget)
    }

    /// Locks the table, after removing expired instances.
    pub fn instances(&self, now: Instant) -> MutexGuard<'_, Instances> {
        let mut instances = lock(&self.instances);
        instances.expire(now);
        instances
    }

    pub(crate) fn append_to(&self, text: &mut String, now: Instant, audience: &Audience) {
        let (clients, dropped) = {
            let instances = self.instances(now);
            (instances.snapshot(), instances.dropped)
        };
        export::append(text, &clients, dropped, audience);
    }
}

impl fmt::Debug for ClientMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientMetrics").finish_non_exhaustive()
    }
}
