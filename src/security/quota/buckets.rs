//! Each client's quota usage, across all cores. Only clients that have a quota use this state.
//!
//! Connections spread unevenly, so buckets for each core would throttle a client too early.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::{Quota, QuotaKind};
use ringmain_config::BrokerSettings;

const STRIPES: usize = 64;
/// Beyond this many recently active clients in one stripe, a user's further client ids share a bucket, and so do
/// further addresses. The limit is needed because clients choose their ids freely.
const BUCKETS_PER_STRIPE_MAX: usize = 2048;
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest throttle time that fits in a response.
const THROTTLE_MAX: Duration = Duration::from_millis(i32::MAX as u64);
/// As in Kafka, a connection over its address's rate waits this long at most, and is closed if that is not enough.
pub const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);

pub struct QuotaBuckets {
    /// A bucket is identified by a keyed 64-bit hash of its owner, so that a lookup copies no name.
    hasher: RandomState,
    stripes: Box<[Mutex<Stripe>]>,
    /// How many seconds' worth of its quota a client may use at once.
    burst_seconds: f64,
    mutation_burst_seconds: f64,
    /// As in Kafka, request time throttles for one window at most, so that consumers keep their sessions.
    window: Duration,
}

#[derive(Default)]
#[repr(align(128))]
struct Stripe {
    buckets: HashMap<u64, Bucket>,
    pruned_at: Option<Instant>,
}

/// A leaky bucket: usage fills it, and it drains at the quota's rate.
struct Bucket {
    level: f64,
    rate: f64,
    updated_at: Instant,
}

impl Bucket {
    fn level_at(&self, now: Instant) -> f64 {
        let elapsed = now.saturating_duration_since(self.updated_at);
        (self.level - elapsed.as_secs_f64() * self.rate).max(0.0)
    }

    fn wait(&self, account: &Account) -> Duration {
        let seconds = (self.level / self.rate - account.burst_seconds).max(0.0);
        Duration::try_from_secs_f64(seconds)
            .unwrap_or(Duration::MAX)
            .min(account.throttle_max)
    }
}

/// One client's handle to one quota.
#[derive(Debug, Clone, Copy)]
pub struct Account {
    key: u64,
    /// The shared bucket that is charged if the stripe is full.
    overflow_key: u64,
    rate: f64,
    burst_seconds: f64,
    throttle_max: Duration,
}

impl Account {
    /// The most that can be used at once without a throttle.
    pub fn burst(&self) -> f64 {
        self.rate * self.burst_seconds
    }
}

impl QuotaBuckets {
    pub fn new(settings: &BrokerSettings) -> Self {
        let number = |key| {
            settings
                .value(key)
                .and_then(|it| it.as_integer())
                .unwrap_or(1) as f64
        };
        Self {
            hasher: RandomState::new(),
            window: Duration::from_secs(number("quota.window.size.seconds") as u64),
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
            burst_seconds: number("quota.window.num") * number("quota.window.size.seconds"),
            mutation_burst_seconds: number("controller.quota.window.num")
                * number("controller.quota.window.size.seconds"),
        }
    }

    pub fn account(&self, kind: QuotaKind, quota: Quota, user: &str, client_id: &str) -> Account {
        let owner = (
            kind,
            quota.is_per_user.then_some(user),
            quota.is_per_client_id.then_some(client_id),
        );
        let account = self.account_of(owner, (kind, user), quota.limit);
        match kind {
            QuotaKind::Mutation => Account {
                burst_seconds: self.mutation_burst_seconds,
                ..account
            },
            QuotaKind::RequestTime => Account {
                throttle_max: self.window,
                ..account
            },
            QuotaKind::Produce | QuotaKind::Fetch => account,
        }
    }

    fn account_of(&self, owner: impl Hash, group: impl Hash, rate: f64) -> Account {
        Account {
            key: self.hasher.hash_one(owner),
            overflow_key: self.hasher.hash_one(group),
            rate,
            burst_seconds: self.burst_seconds,
            throttle_max: THROTTLE_MAX,
        }
    }

    /// Adds usage, and returns how long the client has to pause to be within its quota again.
    pub fn record(&self, account: &Account, amount: f64, now: Instant) -> Duration {
        let mut stripe = self.stripe(account);
        let bucket = stripe.bucket(account, now);
        // Debt beyond what the longest throttle repays is capped at one more burst.
        let level_max = 2.0 * account.burst() + account.rate * account.throttle_max.as_secs_f64();
        bucket.level = (bucket.level + amount).min(level_max);
        bucket.wait(account)
    }

    /// Adds the usage unless the client is over its quota already, in one step for all cores. Returns whether it did.
    pub fn record_if_within(&self, account: &Account, amount: f64, now: Instant) -> bool {
        let mut stripe = self.stripe(account);
        let bucket = stripe.bucket(account, now);
        let is_within = bucket.wait(account).is_zero();
        if is_within {
            bucket.level += amount;
        }
        is_within
    }

    /// Returns how long a new connection must wait. `None` if it must be closed, in which case it is not charged.
    pub fn admit_connection(
        &self,
        address: IpAddr,
        per_second: f64,
        now: Instant,
    ) -> Option<Duration> {
        let account = self.account_of(address, "addresses", per_second);
        let mut stripe = self.stripe(&account);
        let bucket = stripe.bucket(&account, now);
        bucket.level += 1.0;
        let wait = Some(bucket.wait(&account)).filter(|it| *it <= CONNECTION_DELAY_MAX);
        if wait.is_none() {
            bucket.level -= 1.0;
        }
        wait
    }

    fn stripe(&self, account: &Account) -> MutexGuard<'_, Stripe> {
        let stripe = &self.stripes[account.key as usize % STRIPES];
        stripe.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stripe {
    fn bucket(&mut self, account: &Account, now: Instant) -> &mut Bucket {
        let is_new = !self.buckets.contains_key(&account.key);
        if is_new && self.pruned_at.is_none_or(|at| now >= at + PRUNE_INTERVAL) {
            self.buckets.retain(|_, bucket| bucket.level_at(now) > 0.0);
            self.pruned_at = Some(now);
        }
        let has_capacity = !is_new || self.buckets.len() < BUCKETS_PER_STRIPE_MAX;
        let key = if has_capacity {
            account.key
        } else {
            account.overflow_key
        };
        let bucket = self.buckets.entry(key).or_insert(Bucket {
            level: 0.0,
            rate: account.rate,
            updated_at: now,
        });
        bucket.level = bucket.level_at(now);
        bucket.rate = account.rate;
        // Another core may have read the clock later, but taken the lock first.
        bucket.updated_at = bucket.updated_at.max(now);
        bucket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn buckets() -> QuotaBuckets {
        QuotaBuckets::new(&BrokerSettings::default())
    }

    fn per_user(limit: f64) -> Quota {
        Quota {
            limit,
            is_per_user: true,
            is_per_client_id: false,
        }
    }

    #[test]
    fn usage_beyond_the_burst_is_paid_for_at_the_rate_in_force() {
        let (buckets, now) = (buckets(), Instant::now());
        let account = |limit, user, client| {
            buckets.account(QuotaKind::Produce, per_user(limit), user, client)
        };
        assert_eq!(
            buckets.record(&account(100.0, "alice", "a"), 1100.0, now),
            Duration::ZERO
        );
        assert_eq!(
            buckets.record(&account(100.0, "alice", "b"), 300.0, now),
            3 * SECOND
        );
        assert_eq!(
            buckets.record(&account(100.0, "bob", "a"), 300.0, now),
            Duration::ZERO
        );
        assert_eq!(
            buckets.record(&account(100.0, "alice", "a"), 0.0, now + SECOND),
            2 * SECOND
        );
        assert_eq!(
            buckets.record(&account(1000.0, "alice", "a"), 0.0, now + SECOND),
            Duration::ZERO
        );
        assert_eq!(
            buckets.record(&account(1e-300, "carol", "a"), 1e9, now),
            THROTTLE_MAX
        );
    }

    #[test]
    fn request_time_throttles_for_one_window_and_is_forgotten() {
        let (buckets, now) = (buckets(), Instant::now());
        let account = buckets.account(QuotaKind::RequestTime, per_user(1.0), "alice", "a");
        assert_eq!(buckets.record(&account, 1000.0, now), SECOND);
        assert_eq!(
            buckets.record(&account, 0.0, now + 12 * SECOND),
            Duration::ZERO
        );
    }

    #[test]
    fn of_concurrent_fetches_only_one_exceeds_the_quota() {
        let (buckets, now) = (buckets(), Instant::now());
        let account = buckets.account(QuotaKind::Fetch, per_user(100.0), "alice", "a");
        let admitted = [(); 4].map(|()| buckets.record_if_within(&account, 1000.0, now));
        assert_eq!(admitted, [true, true, false, false]);
        assert_eq!(buckets.record(&account, 0.0, now), 9 * SECOND);
    }

    #[test]
    fn a_refused_connection_does_not_count() {
        let (buckets, now) = (buckets(), Instant::now());
        let admit =
            |last, rate, at| buckets.admit_connection(IpAddr::from([127, 0, 0, last]), rate, at);
        for _ in 0..11 {
            assert_eq!(admit(1, 1.0, now), Some(Duration::ZERO));
        }
        assert_eq!(admit(1, 1.0, now), Some(SECOND));
        assert_eq!([admit(1, 1.0, now), admit(1, 1.0, now)], [None, None]);
        assert_eq!(admit(1, 1.0, now + 2 * SECOND), Some(Duration::ZERO));
        assert_eq!(admit(2, 0.0, now), None);
    }

    #[test]
    fn the_number_of_buckets_is_bounded_and_drained_ones_are_dropped() {
        let (mut stripe, now) = (Stripe::default(), Instant::now());
        let account = |key| Account {
            key,
            overflow_key: 0,
            rate: 1.0,
            burst_seconds: 1.0,
            throttle_max: THROTTLE_MAX,
        };
        for key in 1..=2 * BUCKETS_PER_STRIPE_MAX as u64 {
            stripe.bucket(&account(key), now).level += 1.0;
        }
        assert_eq!(stripe.buckets.len(), BUCKETS_PER_STRIPE_MAX + 1);
        stripe.bucket(&account(u64::MAX), now + 2 * SECOND);
        assert_eq!(stripe.buckets.len(), 2);
    }
}
