//! ShareFetch and ShareAcknowledge.
//!
//! ```text
//!   session --> acknowledgements are applied --> records are acquired, or waited for --> response
//!                          `------------------ their commit ---------------------------^
//! ```
//! A fetch that waits for `MinBytes` holds no locks: it measures until there is enough, and only then acquires.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Refusal, check_member_id, check_served, invalid};
use crate::base::limits::{FETCH_BYTES_OVER_LIMIT, FETCH_RESPONSE_BYTES_MAX, GROUP_TEXT_BYTES_MAX};
use crate::base::time::monotonic_now;
use crate::broker::context::RequestContext;
use crate::broker::dispatch::{BrokerOutcome, BrokerStarted};
use crate::broker::errors::{ResponseError, share_code, share_session_code};
use crate::broker::redirects::Redirects;
use crate::broker::{Broker, key_of};
use crate::coordinator::Text;
use crate::io::disk::Extent;
use crate::io::executor;
use crate::io::local::Gate;
use crate::net::{Outcome, Reply, ReplyCharge, Started};
use crate::partition::share::sessions::{Session, SessionRequest};
use crate::partition::share::window::Demand;
use crate::protocol::fetch::TopicRef;
use crate::protocol::frame::RequestHeader;
use crate::protocol::share::{
    CLOSES_SESSION, FetchLimits, OPENS_SESSION, PartitionResponse, ShareRequest, ShareResponse,
    Status, acknowledgements,
};
use crate::security::acl::Operation::Read;
use crate::security::acl::ResourceType::{Group, Topic};
use crate::shard::Shard;
use crate::shard::messages::{PartitionKey, Watcher};
use crate::shard::share::ShareError;
use crate::shard::share::calls::{Acknowledge, Acquire, StopWaiting};

/// How long a fetch waits at least for records that exist, while their state is being loaded or confirmed.
const PENDING_WAIT: Duration = Duration::from_secs(1);

const DEADLINE_STEP_MAX: Duration = Duration::from_millis(25);

type Partitions = BTreeMap<PartitionKey, PartitionResponse>;

/// Resolves when the acknowledgements are on their way, so they count even if the client leaves.
pub(in crate::broker) async fn start(
    broker: &Rc<Broker>,
    context: RequestContext,
    header: RequestHeader,
    request: ShareRequest,
    charge: &Rc<ReplyCharge>,
) -> BrokerStarted {
    let (group, session) = match begin(broker, &context, &request, charge) {
        Ok(begun) => begun,
        Err((error, message)) => {
            let status = Status {
                code: error.code(),
                message: Some(message),
            };
            let outcome = respond(
                &header,
                &ShareResponse {
                    status,
                    ..ShareResponse::default()
                },
                charge,
            );
            if error != ResponseError::ShareSessionLimitReached {
                return Started::Done(outcome);
            }
            // Clients ask again at once, so Kafka too lets them wait.
            let wait = request
                .limits
                .map_or(Duration::ZERO, wait_of)
                .min(PENDING_WAIT);
            charge.trace().allow_wait(wait);
            return Started::Alone(Box::pin(async move {
                executor::sleep(wait).await;
                outcome
            }));
        }
    };
    let (mut partitions, mut batches) = (Partitions::new(), BTreeMap::<_, Vec<_>>::new());
    for (topic_id, partition, own) in request.partitions {
        let key = PartitionKey {
            topic_id,
            partition,
        };
        partitions.entry(key).or_default();
        batches.entry(key).or_default().extend(own);
    }
    let mut items = Vec::new();
    for (key, batches) in batches.into_iter().filter(|(_, it)| !it.is_empty()) {
        let ranges =
            acknowledgements(&batches, request.has_renewals).map_err(|it| status(invalid(it)));
        match check_partition(broker, &context, key).and(ranges) {
            Ok(ranges) => items.push((key, ranges)),
            Err(status) => partitions.entry(key).or_default().acknowledge = status,
        }
    }
    let keys: Vec<_> = items.iter().map(|(key, _)| *key).collect();
    let acknowledged = broker
        .shard
        .fan_out(Acknowledge(group.clone(), session.holder), items)
        .await;
    let is_closing = request.session_epoch == CLOSES_SESSION;
    if is_closing {
        broker
            .shard
            .release_share_session(group.clone(), &session)
            .await;
    }
    let limits = request
        .limits
        .filter(|_| !is_closing && !request.has_renewals);
    let (broker, charge) = (Rc::clone(broker), Rc::clone(charge));
    Started::Alone(Box::pin(async move {
        if let Some(limits) = limits {
            let fetch = Fetch {
                broker: &broker,
                context: &context,
                charge: &charge,
                limits,
            };
            fetch.run(&group, &session, &mut partitions).await;
            // The records count while they wait for the acknowledgements' commit.
            let records = partitions.values().flat_map(|it| &it.records);
            charge.settle(records.map(|it| it.len()).sum());
        }
        for (key, outcome) in keys.into_iter().zip(acknowledged.await) {
            partitions.entry(key).or_default().acknowledge =
                outcome.err().map(failure).unwrap_or_default();
        }
        let named: Vec<_> = partitions
            .keys()
            .map(|it| (TopicRef::Id(it.topic_id), it.partition))
            .collect();
        let codes = partitions.values().map(|it| {
            if it.fetch.code == 0 {
                it.acknowledge.code
            } else {
                it.fetch.code
            }
        });
        let hints = Redirects::new(&broker).hints(
            named
                .iter()
                .zip(codes)
                .map(|((topic, index), code)| (topic, *index, code)),
        );
        let response = ShareResponse {
            status: Status::default(),
            lock_ms: broker.shard.share_config(&group).lock_ms,
            partitions: partitions
                .into_iter()
                .map(|(key, it)| (key.topic_id, key.partition, it))
                .collect(),
            hints,
        };
        respond(&header, &response, &charge)
    }))
}

/// Checks the request as a whole, and advances its session.
fn begin(
    broker: &Broker,
    context: &RequestContext,
    request: &ShareRequest,
    charge: &ReplyCharge,
) -> Result<(Text, Session), Refusal> {
    check_served(broker)?;
    let group = request
        .group
        .as_deref()
        .filter(|it| it.len() <= GROUP_TEXT_BYTES_MAX);
    let group = Text::from(group.ok_or_else(|| invalid("Invalid group id in the request."))?);
    let allowed = context.require(Read, Group, &group);
    allowed.map_err(|error| (error, "Group authorization failed.".to_owned()))?;
    let member = Text::from(request.member.as_deref().unwrap_or_default());
    check_member_id(&member)?;
    let opens = request.session_epoch == OPENS_SESSION;
    match request.limits {
        None if opens => {
            return Err((
                ResponseError::InvalidShareSessionEpoch,
                "Only ShareFetch opens a share session.".to_owned(),
            ));
        }
        Some(it)
            if request.has_renewals
                && [it.wait_ms_max, it.bytes_min, it.bytes_max, it.records_max] != [0; 4] =>
        {
            return Err(invalid(
                "With IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0.",
            ));
        }
        Some(it) if !matches!(it.acquire_mode, 0 | 1) => {
            return Err(invalid("The acquire mode is unknown."));
        }
        _ if opens
            && request
                .partitions
                .iter()
                .any(|(.., batches)| !batches.is_empty()) =>
        {
            return Err(invalid(
                "A request that opens a share session cannot acknowledge.",
            ));
        }
        _ => {}
    }
    let fetched = request
        .partitions
        .iter()
        .filter(|_| request.limits.is_some());
    let added: Vec<_> = fetched
        .map(|&(topic_id, partition, _)| PartitionKey {
            topic_id,
            partition,
        })
        .collect();
    let forgotten: Vec<_> = request
        .forgotten
        .iter()
        .map(|&(topic_id, partition)| PartitionKey {
            topic_id,
            partition,
        })
        .collect();
    let shard = broker.shard();
    let session = SessionRequest {
        group: &group,
        member: &member,
        epoch: request.session_epoch,
        connection: if opens {
            shard.share_connection(charge.usage())
        } else {
            0
        },
        added: &added,
        forgotten: &forgotten,
    };
    let sessions_max = shard.share_config(&group).sessions_max;
    let session = shard
        .share_sessions()
        .handle(&session, sessions_max, monotonic_now());
    let session = session.map_err(|error| (share_session_code(error), error.to_string()))?;
    Ok((group, session))
}

fn check_partition(
    broker: &Broker,
    context: &RequestContext,
    key: PartitionKey,
) -> Result<(), Status> {
    let image = broker.image();
    let checked = image
        .topic_by_id(key.topic_id)
        .ok_or(ResponseError::UnknownTopicId)
        .and_then(|topic| {
            context.require(Read, Topic, &topic.name)?;
            key_of(topic, key.partition).ok_or(ResponseError::UnknownTopicOrPartition)
        });
    checked.map(drop).map_err(|error| Status {
        code: error.code(),
        message: None,
    })
}

fn wait_of(limits: FetchLimits) -> Duration {
    Duration::from_millis(limits.wait_ms_max.try_into().unwrap_or(0))
}

/// At most a twentieth of `wait` early, on a grid. Idle members then time out together, in one wakeup of the core.
fn shared_deadline(began: Duration, wait: Duration) -> Duration {
    let (deadline, step) = (began + wait, (wait / 20).min(DEADLINE_STEP_MAX));
    let excess = deadline.as_nanos().checked_rem(step.as_nanos());
    deadline - Duration::from_nanos(excess.unwrap_or(0) as u64)
}

fn status((error, message): Refusal) -> Status {
    Status {
        code: error.code(),
        message: Some(message),
    }
}

fn failure(error: ShareError) -> Status {
    status((share_code(&error), error.to_string()))
}

fn respond(
    header: &RequestHeader,
    response: &ShareResponse,
    charge: &ReplyCharge,
) -> BrokerOutcome {
    let partitions = response
        .partitions
        .iter()
        .flat_map(|(.., it)| [&it.fetch, &it.acknowledge]);
    partitions
        .chain([&response.status])
        .for_each(|it| charge.trace().error(it.code));
    let pieces = response.encode(header).into_iter().map(Extent::Memory);
    Outcome::Reply(Reply {
        pieces: pieces.collect(),
    })
}

struct Fetch<'a> {
    broker: &'a Broker,
    context: &'a RequestContext,
    charge: &'a ReplyCharge,
    limits: FetchLimits,
}

/// What asking the partitions once has found.
struct Pass {
    /// There are records or an error, or the call is satisfied.
    is_due: bool,
    is_pending: bool,
    /// Extends [`PENDING_WAIT`]. The lease that a fetch has asked for would be too old for the next one.
    lease_wait: Duration,
    /// The leading partitions that had nothing, and the next one if it had records. They go to the back.
    served_count: usize,
}

impl Fetch<'_> {
    /// Acquires until there are records or an error, or the time is over.
    async fn run(&self, group: &Text, session: &Session, partitions: &mut Partitions) {
        let wait = wait_of(self.limits);
        self.charge.trace().allow_wait(wait + PENDING_WAIT);
        let mut keys = session.partitions.to_vec();
        keys.retain(|key| {
            let checked = check_partition(self.broker, self.context, *key);
            checked
                .map_err(|status| partitions.entry(*key).or_default().fetch = status)
                .is_ok()
        });
        // Over its quota, a client gets no records: they would stay locked while it pauses.
        if keys.is_empty()
            || self
                .context
                .meter
                .as_ref()
                .is_some_and(|it| !it.admit_fetched(0))
        {
            return;
        }
        let first = session.rotation.load(Ordering::Relaxed) % keys.len();
        keys.rotate_left(first);
        let mut parked = Parked::new(&self.broker.shard, group);
        let (began, mut asked_at) = (monotonic_now(), monotonic_now());
        let waits_until = shared_deadline(began, wait);
        let mut pending_until = began + PENDING_WAIT;
        let bytes_min = usize::try_from(self.limits.bytes_min).unwrap_or(0);
        let mut bytes_min =
            Some(bytes_min.min(self.bytes_max())).filter(|it| *it > 1 && !wait.is_zero());
        loop {
            parked.gate.close();
            let call = Acquire {
                group: group.clone(),
                demand: Demand {
                    holder: session.holder,
                    records_max: self.limits.records_max.into(),
                    is_exact: self.limits.acquire_mode == 1,
                    has_records: false,
                },
                bytes_min,
                bytes_max: self.bytes_max(),
                is_held_up: false,
                watcher: parked.watcher,
                asked_at,
                session_grown_at: session.grown_at,
                session_end: session.end.clone(),
            };
            let pass = self.acquire(call, &keys, &mut parked, partitions).await;
            let is_pending = pass.is_pending && bytes_min.is_none();
            let deadline = match is_pending {
                true => (pending_until + pass.lease_wait).max(waits_until),
                false => waits_until,
            };
            let left = deadline.saturating_sub(monotonic_now());
            // Only one member is woken when a write is committed, and only if there are records.
            let pause = if is_pending {
                left.min(PENDING_WAIT / 20)
            } else {
                left
            };
            let is_over = pass.is_due
                || left.is_zero()
                || (executor::timeout(pause, parked.gate.pass()).await.is_err() && !is_pending);
            // The wait for `MinBytes` ends with a pass that takes what there is.
            if is_over && bytes_min.take().is_none() {
                session
                    .rotation
                    .store(first + pass.served_count, Ordering::Relaxed);
                return;
            }
            if is_over {
                // The lease may have ended during that wait.
                pending_until = monotonic_now() + PENDING_WAIT;
            }
            if !is_pending {
                asked_at = monotonic_now();
            }
        }
    }

    fn bytes_max(&self) -> usize {
        let limit = match self.charge.is_core_over() {
            true => FETCH_BYTES_OVER_LIMIT,
            false => FETCH_RESPONSE_BYTES_MAX.min(self.broker.shard.unsent().full_bytes() / 4),
        };
        let quota = self
            .context
            .meter
            .as_ref()
            .map_or(usize::MAX, |it| it.fetch_bytes_max());
        let asked = usize::try_from(self.limits.bytes_max).unwrap_or(0);
        asked
            .min(self.broker.config().fetch_max_bytes)
            .min(limit)
            .min(quota)
    }

    /// Asks one owner after the other, since they share the limits and nothing that is acquired may be left out.
    async fn acquire(
        &self,
        mut call: Acquire,
        keys: &[PartitionKey],
        parked: &mut Parked,
        partitions: &mut Partitions,
    ) -> Pass {
        let shard = self.broker.shard();
        let (mut rest, mut is_done, mut is_pending) = (keys.to_vec(), false, false);
        let (mut empty, mut lease_wait) = (Vec::new(), Duration::ZERO);
        while let Some(owner) = rest
            .first()
            .map(|it| shard.owner_of(*it))
            .filter(|_| !call.is_satisfied() && !call.is_held_up)
        {
            let keys: Vec<_> = rest
                .extract_if(.., |it| shard.owner_of(*it) == owner)
                .collect();
            // Until the reply, in case this future is dropped.
            parked.asked.clone_from(&keys);
            let holds = shard.router().routes().holds();
            let replies = shard.fan_out(call.clone(), keys.clone()).await.await;
            parked.asked.clear();
            for (key, reply) in keys.into_iter().zip(replies) {
                if reply.as_ref().ok().is_none_or(|it| it.is_watched) {
                    empty.push(key);
                }
                match reply {
                    Ok(acquired) => {
                        call.deduct(&acquired);
                        is_pending |= acquired.is_pending;
                        lease_wait = lease_wait.max(acquired.lease_wait);
                        parked.keys.extend(acquired.is_watched.then_some(key));
                        if !acquired.ranges.is_empty() {
                            shard.partitions().count_traffic(key, |traffic| {
                                traffic.out_bytes += acquired.bytes() as u64;
                                traffic.out_records += acquired.count() as u64;
                            });
                            let response = partitions.entry(key).or_default();
                            (response.records, response.acquired) =
                                (acquired.records, acquired.ranges);
                            (response.fetch, is_done) = (Status::default(), true);
                        }
                    }
                    // It may have moved to another core.
                    Err(_) if shard.router().routes().holds() != holds => is_pending = true,
                    Err(error) => {
                        // A partition that is offline stays so, and its members would ask again at once.
                        is_done |= share_code(&error) != ResponseError::KafkaStorageError;
                        partitions.entry(key).or_default().fetch = failure(error);
                    }
                }
            }
        }
        empty.sort_unstable();
        let leading = keys
            .iter()
            .take_while(|it| empty.binary_search(it).is_ok())
            .count();
        let next = keys.get(leading).and_then(|it| partitions.get(it));
        Pass {
            is_due: is_done || call.is_satisfied(),
            is_pending,
            lease_wait,
            served_count: leading + usize::from(next.is_some_and(|it| !it.acquired.is_empty())),
        }
    }
}

/// A member that may wait for records. It leaves all queues when it is dropped.
struct Parked {
    shard: Rc<Shard>,
    group: Text,
    watcher: Watcher,
    gate: Rc<Gate>,
    keys: BTreeSet<PartitionKey>,
    asked: Vec<PartitionKey>,
}

impl Parked {
    fn new(shard: &Rc<Shard>, group: &Text) -> Self {
        let (id, gate) = shard.router().park();
        Self {
            shard: Rc::clone(shard),
            group: group.clone(),
            watcher: Watcher {
                shard: shard.id(),
                id,
            },
            gate,
            keys: BTreeSet::new(),
            asked: Vec::new(),
        }
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.shard.router().unpark(self.watcher.id);
        let keys: Vec<_> = self.keys.iter().chain(&self.asked).copied().collect();
        StopWaiting(self.group.clone(), self.watcher).send(&self.shard, keys);
    }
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
