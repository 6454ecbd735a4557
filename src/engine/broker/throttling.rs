//! Enforces client quotas as in KIP-219: the response is sent immediately with the throttle time, and the connection
//! starts no request for that long.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;

use super::Broker;
use super::dispatch::{BrokerOutcome, BrokerStarted};
use crate::net::{ConnectionContext, Outcome, ReplyCharge, Started};
use crate::shard::Shard;
use ringmain_io::disk::Extent;
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::throttle::with_throttle_time;
use ringmain_security::REGISTRY_PRINCIPAL;
use ringmain_security::quota::QuotaKind;
use ringmain_security::quota::buckets::Account;

/// The usage of one request whose client has a quota.
pub(super) struct Meter {
    shard: Rc<Shard>,
    charge: Rc<ReplyCharge>,
    api: ApiKey,
    version: i16,
    /// For the bytes of Produce and Fetch, and for the partitions that a request creates or deletes.
    volume: Option<Account>,
    time: Option<Account>,
    spent: Cell<Duration>,
    throttle: Cell<Duration>,
    /// The bytes of a Fetch response that have been charged.
    fetched_bytes: Cell<u64>,
}

impl Meter {
    /// `None` if no quota applies.
    pub fn new(
        broker: &Broker,
        connection: &ConnectionContext,
        api: ApiKey,
        header: &RequestHeader,
        charge: &Rc<ReplyCharge>,
    ) -> Option<Rc<Self>> {
        let image = broker.shard.view().security_image();
        if image.quotas.is_empty() || *connection.principal == *REGISTRY_PRINCIPAL {
            return None;
        }
        let user = connection
            .principal
            .split_once(':')
            .map_or("", |(_, name)| name);
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let account = |kind| {
            let quota = image.quotas.find(kind, user, client_id)?;
            Some(
                broker
                    .shard
                    .security()
                    .quota_buckets()
                    .account(kind, quota, user, client_id),
            )
        };
        let volume = match api {
            ApiKey::Produce => account(QuotaKind::Produce),
            ApiKey::Fetch | ApiKey::ShareFetch => account(QuotaKind::Fetch),
            ApiKey::CreateTopics
            | ApiKey::CreatePartitions
            | ApiKey::DeleteTopics
            | ApiKey::Metadata => account(QuotaKind::Mutation),
            _ => None,
        };
        let time = account(QuotaKind::RequestTime);
        (volume.is_some() || time.is_some()).then(|| {
            Rc::new(Self {
                shard: Rc::clone(&broker.shard),
                charge: Rc::clone(charge),
                api,
                version: header.api_version,
                volume,
                time,
                spent: Cell::default(),
                throttle: Cell::default(),
                fetched_bytes: Cell::default(),
            })
        })
    }

    /// Starts the request. `request_bytes` are charged first, so that pipelined requests behind this one wait too.
    pub async fn run(
        self: Rc<Self>,
        request_bytes: usize,
        start: impl Future<Output = BrokerStarted>,
    ) -> BrokerStarted {
        if self.api == ApiKey::Produce {
            self.record_volume(request_bytes as f64);
            self.record_time();
        }
        let later = |outcome| {
            let this = Rc::clone(&self);
            Box::pin(async move { this.finish(this.timed(outcome).await) })
        };
        match self.timed(start).await {
            Started::Done(outcome) => Started::Done(self.finish(outcome)),
            Started::Pending(outcome) => Started::Pending(later(outcome)),
            Started::Alone(outcome) => Started::Alone(later(outcome)),
        }
    }

    /// Counts the time for which `future` occupies this core, not the time that it waits.
    pub async fn timed<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        if self.time.is_none() {
            return future.await;
        }
        poll_fn(|context| {
            let began = Instant::now();
            let poll = future.as_mut().poll(context);
            self.spent.update(|spent| spent + began.elapsed());
            poll
        })
        .await
    }

    /// Counts CPU time that the request has used on a worker thread.
    pub fn add_worker_time(&self, cpu_time: Duration) {
        self.spent.update(|spent| spent + cpu_time);
    }

    /// The most bytes that one fetch may return.
    pub fn fetch_bytes_max(&self) -> usize {
        self.volume.map_or(usize::MAX, |it| it.burst() as usize)
    }

    /// Charges the records that a fetch has read. Returns false while the client is over its quota. The caller must
    /// then omit the records, so that the client gains nothing by ignoring the throttle or opening more connections.
    pub fn admit_fetched(&self, bytes: u64) -> bool {
        let buckets = self.shard.security().quota_buckets();
        let is_admitted = self
            .volume
            .is_none_or(|it| buckets.record_if_within(&it, bytes as f64, Instant::now()));
        if is_admitted {
            self.fetched_bytes.set(bytes);
        }
        is_admitted
    }

    pub fn has_volume_quota(&self) -> bool {
        self.volume.is_some()
    }

    /// Charges partitions that are about to be created or deleted. Returns false if the client is already over its
    /// quota; the caller must then refuse them. Request versions older than THROTTLING_QUOTA_EXCEEDED succeed, and are
    /// throttled afterwards.
    pub fn admit_mutations(&self, partitions: i64) -> bool {
        let can_refuse = match self.api {
            ApiKey::CreateTopics => self.version >= 6,
            ApiKey::CreatePartitions => self.version >= 3,
            ApiKey::DeleteTopics => self.version >= 5,
            _ => true,
        };
        let Some(account) = self.volume.filter(|_| can_refuse) else {
            self.record_volume(partitions as f64);
            return true;
        };
        let buckets = self.shard.security().quota_buckets();
        let is_admitted = buckets.record_if_within(&account, partitions as f64, Instant::now());
        // Muting a Metadata request's connection would also stop its produces and fetches.
        if !is_admitted && self.api != ApiKey::Metadata {
            self.record_volume(0.0);
        }
        is_admitted
    }

    /// Adjusts the admitted partition count up or down, without throttling.
    pub fn correct_mutations(&self, partitions: i64) {
        if let Some(account) = &self.volume {
            let buckets = self.shard.security().quota_buckets();
            buckets.record(account, partitions as f64, Instant::now());
        }
    }

    fn record_volume(&self, amount: f64) {
        self.record(self.volume, amount);
    }

    pub fn throttle_ms(&self) -> i32 {
        self.throttle
            .get()
            .as_millis()
            .try_into()
            .unwrap_or(i32::MAX)
    }

    fn record_time(&self) {
        // The quota is a percentage of one core.
        self.record(self.time, self.spent.take().as_secs_f64() * 100.0);
    }

    fn record(&self, account: Option<Account>, amount: f64) {
        let Some(account) = account else {
            return;
        };
        let throttle =
            self.shard
                .security()
                .quota_buckets()
                .record(&account, amount, Instant::now());
        if throttle > self.throttle.get() {
            self.throttle.set(throttle);
            self.charge.mute(throttle);
        }
    }

    fn finish(&self, mut outcome: BrokerOutcome) -> BrokerOutcome {
        self.record_time();
        if let Outcome::Reply(reply) = &mut outcome {
            if matches!(self.api, ApiKey::Fetch | ApiKey::ShareFetch) {
                self.record_volume(reply.len().saturating_sub(self.fetched_bytes.get()) as f64);
            }
            if let (Some(Extent::Memory(head)), milliseconds @ 1..) =
                (reply.pieces.first_mut(), self.throttle_ms())
            {
                *head =
                    with_throttle_time(std::mem::take(head), self.api, self.version, milliseconds);
            }
        }
        if !self.throttle.get().is_zero() {
            self.shard.metrics().count_throttled_request();
        }
        outcome
    }
}

/// Charges the request's time even if the client disconnects before the response.
impl Drop for Meter {
    fn drop(&mut self) {
        if !self.spent.get().is_zero() {
            self.record_time();
        }
    }
}
