//! Matches the cluster's subscriptions against a client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::Client;
use ringmain_base::log::warn;
use ringmain_base::text::printable;
use ringmain_config::Entries;
use ringmain_config::client_metrics::{INTERVAL_MS_DEFAULT, Subscription};

const ALL_METRICS: &str = "*";

/// The configs of each subscription, as the metadata has them.
pub type Stored = BTreeMap<String, Entries>;

#[derive(Default)]
pub struct Subscriptions {
    stored: Arc<Stored>,
    /// By name. Each is compiled once, and is `None` if that fails.
    compiled: BTreeMap<String, Arc<OnceLock<Option<Subscription>>>>,
}

/// The union of the subscriptions that match a client.
pub struct Assignment<'a> {
    /// The same on every node, so that a client can push to any.
    pub id: i32,
    pub interval_ms: i32,
    /// Prefixes of names, sorted; or only `*`.
    pub metrics: Vec<&'a str>,
    /// The prefixes in `metrics` that no shorter prefix covers.
    shortest: Vec<&'a str>,
}

impl Subscriptions {
    /// Reuses the unchanged subscriptions, and compiles nothing.
    pub(super) fn changed_to(&self, stored: &Arc<Stored>) -> Self {
        let compiled = stored.iter().map(|(name, entries)| {
            let is_unchanged = self.stored.get(name) == Some(entries);
            let known = self.compiled.get(name).filter(|_| is_unchanged);
            (name.clone(), known.cloned().unwrap_or_default())
        });
        Self {
            stored: Arc::clone(stored),
            compiled: compiled.collect(),
        }
    }

    /// Blocks if another thread is compiling one of the subscriptions.
    pub(super) fn compile(&self) {
        for ((name, entries), compiled) in self.stored.iter().zip(self.compiled.values()) {
            compiled.get_or_init(|| {
                let compiled = Subscription::compile(entries).inspect_err(|error| {
                    let (name, error) = (printable(name), printable(&error.to_string()));
                    warn!(
                        name,
                        error, "a client metrics subscription is ignored; alter or delete it"
                    );
                });
                compiled.ok()
            });
        }
    }

    pub(super) fn are_of(&self, stored: &Arc<Stored>) -> bool {
        // This compares the addresses first.
        self.stored == *stored
    }

    pub fn assign(&self, client: &Client) -> Assignment<'_> {
        let host = client.address.ip().to_canonical().to_string();
        let port = client.address.port().to_string();
        let attributes: [&str; 6] = [
            &client.instance_id,
            &client.client_id,
            &client.software_name,
            &client.software_version,
            &host,
            &port,
        ];
        let (mut metrics, mut interval_ms) = (BTreeSet::new(), INTERVAL_MS_DEFAULT);
        let compiled = self.compiled.values().filter_map(|it| it.get()?.as_ref());
        for subscription in compiled.filter(|it| it.matches(attributes)) {
            metrics.extend(subscription.metrics.iter().map(String::as_str));
            interval_ms = interval_ms.min(subscription.interval_ms);
        }
        let metrics = match metrics.contains(ALL_METRICS) {
            true => vec![ALL_METRICS],
            false => Vec::from_iter(metrics),
        };
        let mut shortest = metrics.clone();
        shortest.dedup_by(|later, earlier| later.starts_with(*earlier));
        let identity = format!("{} {interval_ms} {}", client.instance_id, metrics.join(","));
        Assignment {
            id: crc32c::crc32c(identity.as_bytes()).cast_signed(),
            interval_ms,
            metrics,
            shortest,
        }
    }
}

impl Assignment<'_> {
    pub(super) fn includes(&self, name: &str) -> bool {
        let not_after = &self.shortest[..self.shortest.partition_point(|it| *it <= name)];
        self.metrics == [ALL_METRICS] || not_after.last().is_some_and(|it| name.starts_with(it))
    }
}
