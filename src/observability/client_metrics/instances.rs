//! The node's table of client instances: when each may send a request, what it has pushed, and when it is forgotten.
//!
//! A client can make up instance ids, so room is shared fairly among **sources**, which are pairs of a principal and a
//! host. When the table is full, the source that has the most gives way to one that has less.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;

use super::Client;
use super::export::{client_labels, info_labels};
use super::series::{Dropped, Push, Pushed, SERIES_MAX};
use super::subscriptions::Assignment;

/// As in Kafka. A client that finds no room is served, but not remembered.
pub(super) const INSTANCES_MAX: usize = 16_384;
/// A further one replaces the connection's least recent one.
pub(super) const INSTANCES_PER_CONNECTION_MAX: usize = 4;
/// One instance gets this fraction of the node's bytes.
const INSTANCE_SHARE_DIVISOR: usize = 32;
/// For a series' value and punctuation in `/metrics`, or its struct in memory.
const SERIES_OVERHEAD_BYTES: usize = 64;

/// An instance is kept for so many intervals after its last request, as in Kafka, but at least for [`KEPT_MIN`].
const KEPT_INTERVALS: u32 = 3;
/// Also the time for which the last push of a client that terminates can be scraped.
const KEPT_MIN: Duration = Duration::from_secs(60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Instances {
    by_id: BTreeMap<String, Instance>,
    by_source: BTreeMap<Source, Usage>,
    /// The ids, least recent first.
    by_connection: BTreeMap<SocketAddr, Vec<String>>,
    used_bytes: usize,
    swept_at: Option<Instant>,
    pub(super) dropped: Dropped,
}

type Source = (String, IpAddr);

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    instances: usize,
    bytes: usize,
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Instance {
    pub client: Arc<Client>,
    pub pushed: Arc<Pushed>,
    pub seen_at: Instant,
    pub is_terminating: bool,
    subscription_id: i32,
    interval: Duration,
    /// Of the last request that was not throttled.
    admitted_at: Option<Instant>,
    /// The first push after a subscription may come early, because clients add jitter.
    may_push_early: bool,
    /// The last push got an error after which the client asks for its subscription at once.
    may_subscribe_early: bool,
    bytes: usize,
}

/// What is checked of a push before it is decoded.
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
            if !instance.is_due(now) && !instance.may_subscribe_early {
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

    /// Keeps the series of an admitted push, as far as `bytes_max` for all clients allows.
    pub fn store(&mut self, client: &Client, push: Push<'_>, bytes_max: usize, now: Instant) {
        self.dropped.unsupported += push.dropped.unsupported;
        self.dropped.unrequested += push.dropped.unrequested;
        self.dropped.client_limit += push.dropped.client_limit;
        let Some(mut instance) = self.remove(&client.instance_id) else {
            self.dropped.node_limit +=
                push.apply(&Pushed::default(), now, KEPT_MIN).series.len() as u64;
            return;
        };
        let mut pushed = push.apply(&instance.pushed, now, instance.kept());
        let overhead = SERIES_OVERHEAD_BYTES + client_labels(&instance.client).len();
        // The bytes of the first 0, 1, 2, ... series. The first brings the client's info series with it.
        let mut sizes: Vec<usize> = vec![0];
        let mut size = overhead + info_labels(&instance.client, &pushed).len();
        for series in pushed.series.iter().take(SERIES_MAX) {
            size += overhead + series.key.name.len() + series.key.labels.len();
            sizes.push(size);
        }
        let fitting = |bytes: usize| sizes.partition_point(|it| *it <= bytes) - 1;
        let wanted = fitting(bytes_max / INSTANCE_SHARE_DIVISOR);
        self.free_bytes(&instance.source(), sizes[wanted], bytes_max);
        let kept = wanted.min(fitting(bytes_max.saturating_sub(self.used_bytes)));
        self.dropped.client_limit += (pushed.series.len() - wanted) as u64;
        self.dropped.node_limit += (wanted - kept) as u64;
        pushed.series.truncate(kept);
        pushed.series.shrink_to_fit();
        if kept == 0 {
            pushed.resource_labels = String::new();
        }
        (instance.pushed, instance.bytes) = (Arc::new(pushed), sizes[kept]);
        self.insert(instance);
    }

    /// By instance id.
    pub fn snapshot(&self) -> Vec<Instance> {
        self.by_id.values().cloned().collect()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|at| now < at + SWEEP_INTERVAL) {
            return;
        }
        self.swept_at = Some(now);
        let expired = self
            .by_id
            .iter()
            .filter(|(_, it)| now >= it.seen_at + it.kept());
        for id in Vec::from_iter(expired.map(|(id, _)| id.clone())) {
            self.remove(&id);
        }
    }

    fn update(
        &mut self,
        client: &Client,
        assignment: &Assignment<'_>,
        now: Instant,
        decide: impl FnOnce(&mut Instance) -> Result<(), ResponseError>,
    ) -> Result<(), ResponseError> {
        // Instance ids are no secret: `/metrics` shows them.
        let known = self.by_id.get(&client.instance_id);
        if known.is_some_and(|it| it.client.principal != client.principal) {
            return Err(ResponseError::InvalidRequest);
        }
        let known = self.remove(&client.instance_id);
        let mut instance = Instance::new(client, assignment, now);
        if let Some(known) = known {
            instance.continue_from(known, assignment);
        }
        let verdict = decide(&mut instance);
        if self.free_place(&instance) {
            self.insert(instance);
        }
        verdict
    }

    /// False if there is no room for the instance.
    fn free_place(&mut self, new: &Instance) -> bool {
        let of_connection = self.by_connection.get(&new.client.address);
        let victim = if let Some(ids) =
            of_connection.filter(|it| it.len() >= INSTANCES_PER_CONNECTION_MAX)
        {
            ids.first().cloned()
        } else if self.by_id.len() >= INSTANCES_MAX {
            let largest = self.larger_source(&new.source(), 1, |it| it.instances);
            largest.and_then(|source| self.least_recent(|it| it.is_of(source)))
        } else {
            return true;
        };
        let victim = victim.and_then(|id| self.remove(&id));
        victim
            .inspect(|it| self.dropped.node_limit += it.pushed.series.len() as u64)
            .is_some()
    }

    /// Takes the series of larger sources until `bytes` more fit.
    fn free_bytes(&mut self, source: &Source, bytes: usize, bytes_max: usize) {
        while self.used_bytes + bytes > bytes_max
            && let Some(largest) = self.larger_source(source, bytes, |it| it.bytes)
            && let Some(id) = self.least_recent(|it| it.bytes > 0 && it.is_of(largest))
            && let Some(mut victim) = self.remove(&id)
        {
            self.dropped.node_limit += victim.pushed.series.len() as u64;
            let pushed = Pushed {
                latency: victim.pushed.latency,
                ..Pushed::default()
            };
            (victim.pushed, victim.bytes) = (Arc::new(pushed), 0);
            self.insert(victim);
        }
    }

    /// The source that has the most, if that is more than `source` would have with `added`.
    fn larger_source(
        &self,
        source: &Source,
        added: usize,
        amount: fn(&Usage) -> usize,
    ) -> Option<&Source> {
        let own = self.by_source.get(source).map_or(0, amount);
        let (largest, usage) = self.by_source.iter().max_by_key(|(_, it)| amount(it))?;
        (amount(usage) > own + added).then_some(largest)
    }

    fn least_recent(&self, is_candidate: impl Fn(&Instance) -> bool) -> Option<String> {
        let candidates = self.by_id.iter().filter(|(_, it)| is_candidate(it));
        Some(candidates.min_by_key(|(_, it)| it.seen_at)?.0.clone())
    }

    fn insert(&mut self, instance: Instance) {
        let usage = self.by_source.entry(instance.source()).or_default();
        usage.instances += 1;
        usage.bytes += instance.bytes;
        self.used_bytes += instance.bytes;
        let id = instance.client.instance_id.clone();
        self.by_connection
            .entry(instance.client.address)
            .or_default()
            .push(id.clone());
        self.by_id.insert(id, instance);
    }

    fn remove(&mut self, id: &str) -> Option<Instance> {
        let instance = self.by_id.remove(id)?;
        let source = instance.source();
        let usage = self
            .by_source
            .get_mut(&source)
            .expect("every instance is counted");
        usage.instances -= 1;
        usage.bytes -= instance.bytes;
        if usage.instances == 0 {
            self.by_source.remove(&source);
        }
        let ids = self
            .by_connection
            .entry(instance.client.address)
            .or_default();
        ids.retain(|it| it != id);
        if ids.is_empty() {
            self.by_connection.remove(&instance.client.address);
        }
        self.used_bytes -= instance.bytes;
        Some(instance)
    }
}

impl Instance {
    fn new(client: &Client, assignment: &Assignment<'_>, now: Instant) -> Self {
        Self {
            client: Arc::new(client.clone()),
            pushed: Arc::default(),
            seen_at: now,
            is_terminating: false,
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
        // The client id is a label, so it is part of the series' size.
        if !assignment.metrics.is_empty() && known.client.client_id == self.client.client_id {
            (self.pushed, self.bytes) = (known.pushed, known.bytes);
        }
    }

    fn check_push(&mut self, push: PushHeader, now: Instant) -> Result<(), ResponseError> {
        if self.is_terminating {
            return Err(ResponseError::InvalidRequest);
        }
        if self.may_push_early || self.is_due(now) {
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

    /// Clients count the interval in whole milliseconds, so they may be up to one early.
    fn is_due(&self, now: Instant) -> bool {
        let rounding = Duration::from_millis(1);
        self.admitted_at
            .is_none_or(|at| now + rounding >= at + self.interval)
    }

    fn kept(&self) -> Duration {
        match self.is_terminating {
            true => KEPT_MIN,
            false => KEPT_MIN.max(self.interval * KEPT_INTERVALS),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn source(&self) -> Source {
        (self.client.principal.clone(), self.client.address.ip())
    }

    fn is_of(&self, (principal, host): &Source) -> bool {
        self.client.address.ip() == *host && self.client.principal == *principal
    }
}
