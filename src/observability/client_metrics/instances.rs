//! The node's table of client instances: their throttling state, pushed series and expiry.
//!
//! A client can make up instance ids, so capacity is divided fairly among **sources**, which are pairs of a principal
//! and a host. When the table is full, the largest source is evicted in favor of a smaller one.
//!
//! A request reaches only the instances of its own source. A client whose address changes starts a new instance, as it
//! does on another node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;

use super::export::{client_labels, description_bytes, info_labels};
use super::series::{Dropped, Push, Pushed, SERIES_MAX};
use super::shares::Shares;
use super::subscriptions::Assignment;
use super::{Client, InstanceKey, SWEEP_INTERVAL, Source};

/// As in Kafka. If the table is full, a client is served but not stored.
pub(super) const INSTANCES_MAX: usize = 16_384;
/// A further instance evicts the connection's least recently used one.
pub(super) const INSTANCES_PER_CONNECTION_MAX: usize = 4;
/// One instance gets this fraction of the node's bytes.
const INSTANCE_SHARE_DIVISOR: usize = 32;
/// For a series' value and punctuation in `/metrics`, or its struct in memory.
const SERIES_OVERHEAD_BYTES: usize = 64;

/// An instance is retained for this many push intervals after its last request, as in Kafka, but at least for
/// [`RETENTION_MIN`]. Its series are retained equally long after its last stored push.
const RETENTION_INTERVALS: u32 = 3;
/// Also how long a terminating client's last push can be scraped.
const RETENTION_MIN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Instances {
    by_key: BTreeMap<InstanceKey, Instance>,
    /// By source and port; least recent first.
    by_connection: BTreeMap<(Source, u16), Vec<InstanceKey>>,
    slots: Shares,
    bytes: Shares,
    /// How many instances have had an id that another source was using.
    duplicates: u64,
    swept_at: Option<Instant>,
    pub(super) dropped: Dropped,
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Instance {
    /// Its id ends in `~` and a number if another source had that id first, so that their series differ.
    pub client: Arc<Client>,
    pub pushed: Arc<Pushed>,
    pub seen_at: Instant,
    pub is_terminating: bool,
    /// When `pushed` was stored.
    stored_at: Option<Instant>,
    subscription_id: i32,
    interval: Duration,
    /// The time of the last request that was not throttled.
    admitted_at: Option<Instant>,
    /// The first push after a subscription may come early, because clients add jitter.
    may_push_early: bool,
    /// The last push got an error after which the client requests its subscription at once.
    may_subscribe_early: bool,
    bytes: usize,
}

/// The fields of a push that are checked before it is decoded.
#[derive(Debug, Clone, Copy)]
pub struct PushHeader {
    pub subscription_id: i32,
    pub is_terminating: bool,
    pub has_known_compression: bool,
    pub is_too_large: bool,
}

impl Instances {
    /// GetTelemetrySubscriptions.
    pub fn subscribe(
        &mut self,
        client: &Client,
        assignment: &Assignment<'_>,
        now: Instant,
    ) -> Result<(), ResponseError> {
        self.update(client, assignment, now, |instance| {
            if !instance.has_interval_elapsed(now) && !instance.may_subscribe_early {
                return Err(ResponseError::ThrottlingQuotaExceeded);
            }
            instance.admitted_at = Some(now);
            (instance.may_push_early, instance.may_subscribe_early) = (true, false);
            Ok(())
        })
    }

    /// PushTelemetry, with Kafka's checks in Kafka's order.
    pub fn admit_push(
        &mut self,
        client: &Client,
        assignment: &Assignment<'_>,
        push: PushHeader,
        now: Instant,
    ) -> Result<(), ResponseError> {
        self.update(client, assignment, now, |instance| {
            let verdict = instance.check_push(push, now);
            instance.is_terminating = push.is_terminating;
            instance.may_subscribe_early = matches!(
                verdict,
                Err(ResponseError::UnknownSubscriptionId
                    | ResponseError::UnsupportedCompressionType)
            );
            verdict
        })
    }

    /// Stores the series of an admitted push, within the limit `bytes_max` for all clients.
    pub fn store(&mut self, client: &Client, push: Push<'_>, bytes_max: usize, now: Instant) {
        self.dropped.unsupported += push.dropped.unsupported;
        self.dropped.unrequested += push.dropped.unrequested;
        self.dropped.client_limit += push.dropped.client_limit;
        let key = client.key();
        let Some(mut instance) = self.remove(&key) else {
            self.dropped.node_limit += push
                .apply(&Pushed::default(), now, RETENTION_MIN)
                .series
                .len() as u64;
            return;
        };
        let mut pushed = push.apply(&instance.pushed, now, instance.kept());
        let overhead = SERIES_OVERHEAD_BYTES + client_labels(&instance.client).len();
        // The total size of the first 0, 1, 2, ... series. The first also includes the client's info series.
        let mut sizes: Vec<usize> = vec![0];
        let mut size = overhead + info_labels(&instance.client, &pushed).len();
        // Each client is charged for its metrics' descriptions, because other clients with the same metrics may leave.
        let mut names = BTreeSet::new();
        for series in pushed.series.iter().take(SERIES_MAX) {
            if names.insert(&*series.key.name) {
                size += description_bytes(&series.key.name);
            }
            size += overhead + series.key.name.len() + series.key.labels.len();
            sizes.push(size);
        }
        let fitting = |bytes: usize| sizes.partition_point(|it| *it <= bytes) - 1;
        let wanted = fitting(bytes_max / INSTANCE_SHARE_DIVISOR);
        self.free_bytes(&key.source, sizes[wanted], bytes_max);
        let kept = wanted.min(fitting(bytes_max.saturating_sub(self.bytes.total())));
        self.dropped.client_limit += (pushed.series.len() - wanted) as u64;
        self.dropped.node_limit += (wanted - kept) as u64;
        pushed.series.truncate(kept);
        pushed.series.shrink_to_fit();
        if kept == 0 {
            pushed.resource_labels = String::new();
        }
        (instance.pushed, instance.bytes) = (Arc::new(pushed), sizes[kept]);
        instance.stored_at = Some(now);
        self.insert(key, instance);
    }

    /// By instance id.
    pub fn snapshot(&self) -> Vec<Instance> {
        self.by_key.values().cloned().collect()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|at| now < at + SWEEP_INTERVAL) {
            return;
        }
        self.swept_at = Some(now);
        let expired = self.by_key.iter().filter(|(_, it)| {
            it.has_expired(it.seen_at, now)
                || it.stored_at.is_some_and(|at| it.has_expired(at, now))
        });
        for key in Vec::from_iter(expired.map(|(key, _)| key.clone())) {
            if let Some(mut instance) = self.remove(&key)
                && !instance.has_expired(instance.seen_at, now)
            {
                (instance.pushed, instance.bytes, instance.stored_at) = (Arc::default(), 0, None);
                self.insert(key, instance);
            }
        }
    }

    fn update(
        &mut self,
        client: &Client,
        assignment: &Assignment<'_>,
        now: Instant,
        decide: impl FnOnce(&mut Instance) -> Result<(), ResponseError>,
    ) -> Result<(), ResponseError> {
        let key = client.key();
        let known = self.remove(&key);
        let instance_id = match &known {
            Some(known) => known.client.instance_id.clone(),
            None => self.unique_id(&key.id),
        };
        let client = Client {
            instance_id,
            ..client.clone()
        };
        let mut instance = Instance::new(client, assignment, now);
        if let Some(known) = known {
            instance.continue_from(known, assignment);
        }
        let verdict = decide(&mut instance);
        if self.free_slot(&key, &instance) {
            self.insert(key, instance);
        }
        verdict
    }

    /// Returns the id under which a new instance is exported.
    fn unique_id(&mut self, id: &Arc<str>) -> String {
        let lowest = InstanceKey {
            id: Arc::clone(id),
            source: (Arc::default(), Ipv4Addr::UNSPECIFIED.into()),
        };
        let next = self.by_key.range(lowest..).next();
        if next.is_none_or(|(key, _)| key.id != *id) {
            return id.to_string();
        }
        self.duplicates += 1;
        format!("{id}~{}", self.duplicates)
    }

    /// Evicts another instance if necessary. Returns false if the new instance does not fit.
    fn free_slot(&mut self, key: &InstanceKey, new: &Instance) -> bool {
        let of_connection = self.by_connection.get(&new.connection(key));
        let victim = if let Some(keys) =
            of_connection.filter(|it| it.len() >= INSTANCES_PER_CONNECTION_MAX)
        {
            keys.first().cloned()
        } else if self.slots.total() >= INSTANCES_MAX {
            self.slots.victim(&key.source, 1)
        } else {
            return true;
        };
        let victim = victim.and_then(|key| self.remove(&key));
        victim
            .inspect(|it| self.dropped.node_limit += it.pushed.series.len() as u64)
            .is_some()
    }

    /// Evicts the series of larger sources until `bytes` more fit.
    fn free_bytes(&mut self, source: &Source, bytes: usize, bytes_max: usize) {
        while self.bytes.total() + bytes > bytes_max
            && let Some(key) = self.bytes.victim(source, bytes)
            && let Some(mut victim) = self.remove(&key)
        {
            self.dropped.node_limit += victim.pushed.series.len() as u64;
            let pushed = Pushed {
                latency: victim.pushed.latency,
                ..Pushed::default()
            };
            (victim.pushed, victim.bytes) = (Arc::new(pushed), 0);
            self.insert(key, victim);
        }
    }

    fn insert(&mut self, key: InstanceKey, instance: Instance) {
        self.slots.add(&key, instance.seen_at, 1);
        self.bytes.add(&key, instance.seen_at, instance.bytes);
        self.by_connection
            .entry(instance.connection(&key))
            .or_default()
            .push(key.clone());
        self.by_key.insert(key, instance);
    }

    fn remove(&mut self, key: &InstanceKey) -> Option<Instance> {
        let instance = self.by_key.remove(key)?;
        self.slots.remove(key, instance.seen_at, 1);
        self.bytes.remove(key, instance.seen_at, instance.bytes);
        let connection = instance.connection(key);
        let keys = self.by_connection.entry(connection.clone()).or_default();
        keys.retain(|it| it != key);
        if keys.is_empty() {
            self.by_connection.remove(&connection);
        }
        Some(instance)
    }
}

impl Instance {
    fn new(client: Client, assignment: &Assignment<'_>, now: Instant) -> Self {
        Self {
            client: Arc::new(client),
            pushed: Arc::default(),
            seen_at: now,
            is_terminating: false,
            stored_at: None,
            subscription_id: assignment.id,
            interval: Duration::from_millis(assignment.interval_ms.unsigned_abs().into()),
            admitted_at: None,
            may_push_early: false,
            may_subscribe_early: false,
            bytes: 0,
        }
    }

    /// As in Kafka, a client whose subscription has changed is not throttled.
    fn continue_from(&mut self, known: Self, assignment: &Assignment<'_>) {
        if known.subscription_id == assignment.id {
            (self.admitted_at, self.is_terminating) = (known.admitted_at, known.is_terminating);
            self.may_push_early = known.may_push_early;
            self.may_subscribe_early = known.may_subscribe_early;
        }
        // These are labels, so they are part of the series' size.
        let (old, new) = (&known.client, &self.client);
        let has_same_labels = old.client_id == new.client_id
            && old.software_name == new.software_name
            && old.software_version == new.software_version;
        if !assignment.metrics.is_empty() && has_same_labels {
            (self.pushed, self.bytes, self.stored_at) =
                (known.pushed, known.bytes, known.stored_at);
        }
    }

    fn check_push(&mut self, push: PushHeader, now: Instant) -> Result<(), ResponseError> {
        if self.is_terminating {
            return Err(ResponseError::InvalidRequest);
        }
        if self.may_push_early || self.has_interval_elapsed(now) {
            (self.admitted_at, self.may_push_early) = (Some(now), false);
        } else if !push.is_terminating {
            return Err(ResponseError::ThrottlingQuotaExceeded);
        }
        if push.subscription_id != self.subscription_id {
            Err(ResponseError::UnknownSubscriptionId)
        } else if !push.has_known_compression {
            Err(ResponseError::UnsupportedCompressionType)
        } else if push.is_too_large {
            Err(ResponseError::TelemetryTooLarge)
        } else {
            Ok(())
        }
    }

    /// Clients count the interval in whole milliseconds, so they may be up to 1 ms early.
    fn has_interval_elapsed(&self, now: Instant) -> bool {
        let rounding = Duration::from_millis(1);
        self.admitted_at
            .is_none_or(|at| now + rounding >= at + self.interval)
    }

    fn kept(&self) -> Duration {
        match self.is_terminating {
            true => RETENTION_MIN,
            false => RETENTION_MIN.max(self.interval * RETENTION_INTERVALS),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn has_expired(&self, since: Instant, now: Instant) -> bool {
        now >= since + self.kept()
    }

    fn connection(&self, key: &InstanceKey) -> (Source, u16) {
        (key.source.clone(), self.client.address.port())
    }
}
