//! The fetch half of a ShareFetch: it calls the owners of the partitions that may have records, and waits for
//! notifications.
//!
//! A fetch that waits for `MinBytes` holds no locks: it measures until there is enough, and only then acquires.
//!
//! An oversized first batch is locked only once there is memory for it.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use futures_util::FutureExt;

use super::fetch::{PENDING_WAIT, Partitions, check_partition, failure, wait_of};
use super::watching::Watching;
use crate::broker::context::RequestContext;
use crate::broker::errors::{ResponseError, share_code};
use crate::broker::{Broker, fetch};
use crate::net::ReplyCharge;
use crate::partition::consumers::subscriptions::Slot;
use crate::partition::share::sessions::Session;
use crate::partition::share::window::Demand;
use crate::replica_manager::share::members::Acquire;
use ringmain_base::time::monotonic_now;
use ringmain_coordinator::Text;
use ringmain_io::local::Notified;
use ringmain_protocol::share::{FetchLimits, Status};

/// Members request 50 MiB but take a few hundred records. Reserving the full amount would starve other fetches.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

const DEADLINE_STEP_MAX: Duration = Duration::from_millis(25);

/// The polling interval for pending partitions. A committed write wakes only one member, and only if there are records.
const PENDING_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Fetch<'a> {
    pub broker: &'a Broker,
    pub context: &'a RequestContext,
    /// The version of the image that the ACLs in `context` come from.
    pub(crate) image_version: i64,
    pub charge: &'a ReplyCharge,
    pub limits: FetchLimits,
    pub session: &'a Session,
    pub(crate) memory_deadline: Cell<Option<Instant>>,
    /// Once notified, the client may have disconnected, so the fetch acquires no more records.
    pub(crate) interrupted: Notified,
}

/// The result of one pass over the partitions.
#[derive(Default)]
struct Pass {
    /// Whether to respond now: there are records or an error, or the call is satisfied.
    is_due: bool,
    is_pending: bool,
    /// Extends [`PENDING_WAIT`], because a lease that this fetch requested would be too old for the next fetch.
    lease_wait: Duration,
    /// The memory that a large first batch needs.
    needed_bytes: usize,
    /// The partitions that had no records at their last call.
    empty: BTreeSet<Slot>,
    /// Where the next fetch starts: the first non-empty partition, or its successor if it returned records.
    next_start: Option<Slot>,
}

impl Fetch<'_> {
    /// Acquires until there are records or an error, or the deadline passes.
    pub async fn run(&self, group: &Text, partitions: &mut Partitions) {
        let wait = wait_of(self.limits);
        self.charge.trace().allow_wait(wait + PENDING_WAIT);
        let session = self.session;
        let mut watching = Watching::begin(&self.broker.shard, group, session);
        if wait.is_zero() {
            // The request's own acknowledgements may release records, whose notification would come too late.
            let slots = partitions
                .keys()
                .flat_map(|it| session.partitions.binary_search(it));
            slots.for_each(|slot| watching.watch().make_due(slot));
        }
        let caller = self.context.caller();
        let has_partitions = watching.watch().check(self.image_version, caller, |slot| {
            let key = session.partitions[slot];
            let checked = check_partition(self.broker, self.context, key);
            checked
                .map_err(|status| partitions.entry(key).or_default().fetch = status)
                .is_ok()
        });
        // Over its quota, a client gets no records: they would stay locked while it pauses.
        if !has_partitions
            || self
                .context
                .meter
                .as_ref()
                .is_some_and(|it| !it.admit_fetched(0))
        {
            return;
        }
        let first = session.rotation.load(Ordering::Relaxed) % session.partitions.len();
        let bytes_max = fetch::bytes_max(self.broker, self.context, self.limits.bytes_max);
        let (began, mut asked_at) = (monotonic_now(), monotonic_now());
        let waits_until = shared_deadline(began, wait);
        let mut pending_until = began + PENDING_WAIT;
        let bytes_min = usize::try_from(self.limits.bytes_min).unwrap_or(0);
        let mut bytes_min = Some(bytes_min.min(bytes_max)).filter(|it| *it > 1 && !wait.is_zero());
        loop {
            let call = Acquire {
                group: group.clone(),
                demand: Demand {
                    holder: session.holder,
                    records_max: self.limits.records_max.into(),
                    is_exact: self.limits.acquire_mode == 1,
                    has_records: false,
                },
                bytes_min,
                bytes_max,
                reserved_bytes: 0,
                is_held_up: false,
                asked_at,
                session_grown_at: session.grown_at,
                session_end: session.end.clone(),
            };
            let due = watching.watch().due(first);
            let pass = match due.is_empty() {
                true => Pass {
                    is_due: call.is_satisfied(),
                    ..Pass::default()
                },
                // Boxed, so that an idle member's future is small.
                false => {
                    Box::pin(self.acquire_within_memory(call, &due, &mut watching, partitions))
                        .await
                }
            };
            let is_pending = pass.is_pending && bytes_min.is_none();
            let deadline = match is_pending {
                true => (pending_until + pass.lease_wait).max(waits_until),
                false => waits_until,
            };
            let left = deadline.saturating_sub(monotonic_now());
            let pause = if is_pending {
                left.min(PENDING_PAUSE)
            } else {
                left
            };
            let is_over = pass.is_due || left.is_zero() || {
                let woken = watching.wait(pause).map(Some);
                match or(self.interruption(), woken).await {
                    Some(woken) => woken.is_err() && !is_pending,
                    None => return,
                }
            };
            // The wait for `MinBytes` ends with a pass that acquires whatever is available.
            if is_over && bytes_min.take().is_none() {
                session
                    .rotation
                    .store(pass.next_start.unwrap_or(first), Ordering::Relaxed);
                return;
            }
            if is_over {
                // The lease may have expired during that wait.
                pending_until = monotonic_now() + PENDING_WAIT;
            }
            if !is_pending {
                asked_at = monotonic_now();
            }
        }
    }

    /// Resolves with `None` once the fetch is interrupted.
    async fn interruption<T>(&self) -> Option<T> {
        if !self.interrupted.is_notified() {
            self.charge.interrupted().await;
        }
        None
    }

    async fn acquire_within_memory(
        &self,
        mut call: Acquire,
        due: &[Slot],
        watching: &mut Watching<'_>,
        partitions: &mut Partitions,
    ) -> Pass {
        if call.bytes_min.is_some() {
            return self.acquire(call, due, watching, partitions).await;
        }
        let (wanted, mut needed) = (call.bytes_max.min(RESPONSE_BYTES_MAX), 0);
        loop {
            let unsent = self.broker.shard.clients().unsent();
            let reserved = unsent.reserve_by(&self.memory_deadline, needed, wanted);
            let Some(mut memory) = or(self.interruption(), reserved).await else {
                return Pass {
                    is_due: true,
                    ..Pass::default()
                };
            };
            (call.reserved_bytes, call.bytes_max) = (memory.bytes(), wanted.min(memory.bytes()));
            let pass = self.acquire(call.clone(), due, watching, partitions).await;
            if pass.is_due || pass.needed_bytes == 0 {
                memory.fill(partitions.values().flat_map(|it| &it.records));
                self.charge.hold_records(Some(memory));
                return pass;
            }
            needed = pass.needed_bytes;
        }
    }

    /// Fills one response. Once the response has records, waits for the leases that other partitions are renewing for
    /// it, because they would expire again before a slow member's next fetch.
    async fn acquire(
        &self,
        mut call: Acquire,
        due: &[Slot],
        watching: &mut Watching<'_>,
        partitions: &mut Partitions,
    ) -> Pass {
        let (mut pass, mut slots) = (Pass::default(), due.to_vec());
        let deadline = monotonic_now() + PENDING_WAIT;
        loop {
            slots = self
                .acquire_from_owners(&mut call, slots, watching, partitions, &mut pass)
                .await;
            let is_partial = call.demand.has_records && !call.is_satisfied();
            if slots.is_empty() || !is_partial || monotonic_now() >= deadline {
                break;
            }
            // The partitions are called again whether or not the wait times out.
            let _ = watching.wait(PENDING_PAUSE).await;
            watching.watch().take_changes();
        }
        let next = due.iter().find(|it| !pass.empty.contains(*it));
        let was_served = |slot: Slot| {
            partitions
                .get(&self.session.partitions[slot])
                .is_some_and(|it| !it.acquired.is_empty())
        };
        pass.next_start = next.map(|slot| slot + usize::from(was_served(*slot)));
        pass.is_due |= call.is_satisfied();
        pass
    }

    /// Calls the owners sequentially, because they share the limits and no acquired record may be left out of the
    /// response. Returns the partitions that are about to deliver.
    async fn acquire_from_owners(
        &self,
        call: &mut Acquire,
        mut rest: Vec<Slot>,
        watching: &mut Watching<'_>,
        partitions: &mut Partitions,
        pass: &mut Pass,
    ) -> Vec<Slot> {
        let (shard, keys) = (self.broker.shard(), &self.session.partitions);
        let mut imminent = Vec::new();
        while let Some(owner) = rest
            .first()
            .map(|it| shard.owner_of(keys[*it]))
            .filter(|_| !call.is_satisfied() && !call.is_held_up && !self.interrupted.is_notified())
        {
            let is_its = |it: &mut Slot| shard.owner_of(keys[*it]) == owner;
            let slots: Vec<Slot> = rest.extract_if(.., is_its).collect();
            let items = slots
                .iter()
                .map(|it| (keys[*it], watching.watch().begin_call(*it)))
                .collect();
            let holds = shard.mailbox().routes().holds();
            let replies = shard.mailbox().fan_out(call.clone(), items).await.await;
            for (slot, reply) in slots.into_iter().zip(replies) {
                let key = keys[slot];
                if reply.as_ref().ok().is_none_or(|it| it.is_watched) {
                    pass.empty.insert(slot);
                } else {
                    pass.empty.remove(&slot);
                }
                match reply {
                    Ok(acquired) => {
                        call.deduct(&acquired);
                        pass.is_pending |= acquired.is_pending;
                        pass.lease_wait = pass.lease_wait.max(acquired.lease_wait);
                        pass.needed_bytes = pass.needed_bytes.max(acquired.needed_bytes);
                        let has_records = !acquired.ranges.is_empty();
                        watching
                            .watch()
                            .end_call(slot, acquired.is_quiet, has_records);
                        if has_records {
                            shard.replicas().count_traffic(key, |traffic| {
                                traffic.out_bytes += acquired.bytes() as u64;
                                traffic.out_records += acquired.count() as u64;
                            });
                            let response = partitions.entry(key).or_default();
                            (response.records, response.acquired) =
                                (acquired.records, acquired.ranges);
                            (response.fetch, pass.is_due) = (Status::default(), true);
                        } else if acquired.is_imminent {
                            imminent.push(slot);
                        }
                    }
                    // The partition may have moved to another core.
                    Err(_) if shard.mailbox().routes().holds() != holds => pass.is_pending = true,
                    Err(error) => {
                        // An offline partition does not end the wait: it stays offline, and its members would fetch
                        // again immediately.
                        pass.is_due |= share_code(&error) != ResponseError::KafkaStorageError;
                        partitions.entry(key).or_default().fetch = failure(error);
                    }
                }
            }
        }
        imminent
    }
}

/// Rounds the deadline down to a grid, by at most a twentieth of `wait`. Idle members then time out together, in one
/// wakeup of the core.
fn shared_deadline(began: Duration, wait: Duration) -> Duration {
    let (deadline, step) = (began + wait, (wait / 20).min(DEADLINE_STEP_MAX));
    let excess = deadline.as_nanos().checked_rem(step.as_nanos());
    deadline - Duration::from_nanos(excess.unwrap_or(0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_deadlines_coincide_and_none_is_late() {
        let ms = Duration::from_millis;
        let deadline = |began, wait| shared_deadline(ms(began), ms(wait));
        assert_eq!(
            [1001, 1024, 1025].map(|it| deadline(it, 500)),
            [1500, 1500, 1525].map(ms)
        );
        assert_eq!(deadline(1001, 60_000), ms(61_000));
        assert_eq!(deadline(1001, 0), ms(1001));
    }
}
