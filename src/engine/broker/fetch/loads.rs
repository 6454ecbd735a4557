//! A slow consumer's fetch waits briefly for its remote partitions. Otherwise the consumer would get only local
//! records, and be busy processing them when the remote records arrive.

use std::time::{Duration, Instant};

use futures_lite::future::or;
use futures_util::FutureExt;

use super::{Fetch, Part};
use crate::partition::consumers::subscriptions::Subscriber;
use crate::shard::reads::{GrantedRead, Wanted};
use ringmain_base::LeaderEpoch;
use ringmain_base::time::monotonic_now;

impl Fetch {
    /// Waits until no partition is [awaited](Part::awaited_since), or until `remote.fetch.max.wait.ms` after the last
    /// cache miss, so an outage delays a consumer only once. Returns false if there was nothing to wait for.
    pub(super) async fn wait_for_loads(&mut self, parts: &[Part]) -> bool {
        let Some(missed_at) = parts.iter().filter_map(Part::awaited_since).max() else {
            return false;
        };
        let wait = self.broker.config().tier.fetch_wait;
        let left = (missed_at + wait).saturating_sub(monotonic_now());
        let now = Instant::now();
        let deadline = self.deadline.min(now + left);
        if deadline <= now || parts.iter().any(Part::ends_wait) {
            return false;
        }
        let is_recent = |since: Duration| since + wait > monotonic_now();
        // Separate from the session's subscriber, whose changes are needed for the next pass.
        let subscriber = Subscriber::default();
        let awaited = parts
            .iter()
            .filter(|it| it.awaited_since().is_some_and(is_recent));
        let mut loads = Vec::from_iter(awaited.filter_map(|it| Some((it.item?, None))));
        let mut changed = Vec::from_iter(0..loads.len());
        let (shard, call) = (&self.broker.shard, self.call(Wanted::Loads));
        loop {
            let mut reads = Vec::with_capacity(changed.len());
            for &slot in &changed {
                let (subscription, notifier) = subscriber.subscribe(slot);
                loads[slot].1 = Some(subscription);
                reads.push(GrantedRead {
                    item: loads[slot].0,
                    last_fetched_epoch: LeaderEpoch::UNKNOWN,
                    granted_bytes: 0,
                    at_least_one: false,
                    notifier,
                });
            }
            let replies = shard.mailbox().call_retrying(call, || reads.clone()).await;
            for (slot, reply) in changed.drain(..).zip(replies) {
                if !reply.is_ok_and(|it| it.awaited_since.is_some()) {
                    loads[slot].1 = None;
                }
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || loads.iter().all(|it| it.1.is_none()) {
                return true;
            }
            let key_of = |slot: usize| Some(loads[slot].0.key);
            let woken = shard.wait_for_changes(&subscriber, left, key_of);
            let interrupted = (&mut self.interrupted).map(|()| false);
            if !or(woken.map(|it| it.is_ok()), interrupted).await {
                return true;
            }
            subscriber.take_changes(|slot| changed.push(slot));
        }
    }
}
