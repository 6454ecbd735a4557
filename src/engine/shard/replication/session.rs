//! The leader's end of a follower core's connection. Each partition's fetch is parked separately until there is new
//! data. Progress reports are read while responses are sent.

use std::cell::RefCell;
use std::collections::HashMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::task::Waker;

use futures_lite::future::or;

use super::key_queue::KeyQueue;
use super::messages::{Fetched, MESSAGE_BYTES_MAX, PositionUpdate};
use super::throttle::Throttle;
use crate::net::peer::{self, PeerError, PeerReader};
use crate::net::transport::Transport;
use crate::partition::replica::serving::{FollowerMessage, Served};
use crate::partition::replication::{FetchOutcome, Need, Position, ReplicaId};
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::messages::{PartitionKey, ShardDisk};
use crate::shard::replication::Peers;
use ringmain_base::limits::FETCH_RESPONSE_BYTES_MAX;
use ringmain_base::time::monotonic_now;
use ringmain_io::disk::{Disk, Extent};
use ringmain_io::executor;
use ringmain_io::local::Gate;

/// The limit on partitions that are read for one response.
const PARTITIONS_PER_RESPONSE_MAX: usize = 256;
/// The limit on parked fetches of partitions that this node does not know yet. Beyond it, the connection is closed.
const UNKNOWN_PARTITIONS_MAX: usize = 16_384;

#[derive(Clone)]
pub(super) struct Parked {
    key: PartitionKey,
    position: Position,
    waker: Waker,
}

struct Session<'a> {
    peers: &'a Rc<Peers>,
    transport: &'a Transport,
    call: Serve,
    parked: RefCell<HashMap<PartitionKey, Parked>>,
    due: KeyQueue,
    throttle: Throttle,
    pinged: Gate,
}

pub(super) async fn serve(
    peers: &Rc<Peers>,
    transport: &Transport,
    call: Serve,
) -> Result<Infallible, PeerError> {
    let session = Session {
        peers,
        transport,
        call,
        parked: RefCell::default(),
        due: KeyQueue::new(),
        throttle: Throttle::new(peers, &peers.quotas.leader, call.from.node),
        pinged: Gate::closed(),
    };
    or(
        or(session.receive(), session.respond()),
        session.throttle.run(),
    )
    .await
}

impl Session<'_> {
    async fn receive(&self) -> Result<Infallible, PeerError> {
        let mut reader = PeerReader::new(self.transport, MESSAGE_BYTES_MAX);
        loop {
            let (updates, _) = reader.next::<Vec<PositionUpdate>>().await?;
            self.peers.record_follower_contact(self.call.from.node);
            if updates.is_empty() {
                self.pinged.open();
            }
            updates.iter().for_each(|update| self.park(update));
            if self.parked.borrow().len()
                > self.peers.view.image().partition_count() + UNKNOWN_PARTITIONS_MAX
            {
                return Err(PeerError::Malformed("too many unknown partitions"));
            }
            drop(
                self.peers
                    .mailbox
                    .fan_out(RecordProgress(self.call.from), updates)
                    .await,
            );
            executor::yield_if_needed().await;
        }
    }

    fn park(
        &self,
        &PositionUpdate {
            key,
            position,
            is_fetch,
        }: &PositionUpdate,
    ) {
        let mut parked = self.parked.borrow_mut();
        if is_fetch {
            let fetch = parked.entry(key).or_insert_with(|| Parked {
                key,
                position,
                waker: self.due.waker(key),
            });
            fetch.position = position;
            fetch.waker.wake_by_ref();
        } else if let Some(fetch) = parked.get_mut(&key)
            && fetch.position.is_same_fetch(&position)
        {
            // The owner may learn of its leadership only after this progress report, but before it serves the fetch.
            fetch.position = position;
        }
    }

    async fn respond(&self) -> Result<Infallible, PeerError> {
        loop {
            let pinged = async {
                self.pinged.pass().await;
                Vec::new()
            };
            let keys = or(self.due.next(PARTITIONS_PER_RESPONSE_MAX), pinged).await;
            let fetches: Vec<Parked> = keys
                .iter()
                .filter_map(|key| self.parked.borrow().get(key).cloned())
                .filter(|fetch| {
                    self.throttle
                        .admits(fetch.key, &fetch.position, &fetch.waker)
                })
                .collect();
            let served = self
                .peers
                .mailbox
                .fan_out(self.call, fetches.clone())
                .await
                .await;
            let (mut responses, mut batches, mut bytes) = (Vec::new(), Vec::new(), 0);
            for (fetch, served) in fetches.into_iter().zip(served) {
                let Some((response, extents)) = served else {
                    self.throttle.record(fetch.key, 0);
                    continue;
                };
                // Each owner has read up to the whole limit.
                if bytes >= self.call.response_bytes_max {
                    fetch.waker.wake();
                    continue;
                }
                let mut parked = self.parked.borrow_mut();
                if !parked
                    .get(&fetch.key)
                    .is_some_and(|newest| newest.position.is_same_fetch(&fetch.position))
                {
                    continue;
                }
                parked.remove(&fetch.key);
                let batch_bytes = extents.iter().map(Extent::len).sum();
                self.throttle.record(fetch.key, batch_bytes);
                if batch_bytes > 0 {
                    let partitions = &self.peers.replicas;
                    partitions
                        .count_traffic(fetch.key, |it| it.replication_out_bytes += batch_bytes);
                }
                responses.push(Fetched {
                    key: fetch.key,
                    response,
                    batch_bytes,
                });
                batches.extend(extents);
                bytes += batch_bytes;
            }
            if !responses.is_empty() || self.pinged.is_open() {
                self.pinged.close();
                let sent = peer::send_with_batches::<<ShardDisk as Disk>::File>(
                    self.transport,
                    &responses,
                    batches,
                )
                .await?;
                let metrics = &self.peers.metrics;
                metrics.count_fetched_from_files(sent.spliced, sent.read, 0);
                metrics.count_fetched_from_memory(bytes - sent.spliced - sent.read);
            }
            executor::yield_if_needed().await;
        }
    }
}

#[derive(Clone)]
struct RecordProgress(ReplicaId);

impl PartitionCall for RecordProgress {
    const LANE: Lane = Lane::Replication;
    type Receiver = Peers;
    type Item = PositionUpdate;
    type Reply = ();

    fn key(update: &PositionUpdate) -> PartitionKey {
        update.key
    }

    fn start(self, peers: &Rc<Peers>, updates: Vec<PositionUpdate>) -> Replies<()> {
        let (image, now) = (peers.view.image(), monotonic_now());
        for PositionUpdate { key, position, .. } in &updates {
            if let Ok(partition) = peers.replicas.get(*key) {
                // The response to the follower's fetch reports the error.
                let _ = partition.record_progress(FollowerMessage {
                    from: self.0,
                    position,
                    image: &image,
                    now,
                });
            }
        }
        Box::pin(std::future::ready(vec![(); updates.len()]))
    }

    fn stopping() {}
}

/// Reads for parked fetches. The reply is `None` for a fetch that stays parked and will be woken.
#[derive(Clone, Copy)]
pub(super) struct Serve {
    from: ReplicaId,
    partition_bytes_max: usize,
    response_bytes_max: u64,
}

impl Serve {
    pub fn new(from: ReplicaId, partition_bytes_max: usize, response_bytes_max: usize) -> Self {
        let response_bytes_max = response_bytes_max.clamp(1, FETCH_RESPONSE_BYTES_MAX);
        Self {
            from,
            partition_bytes_max: partition_bytes_max.clamp(1, response_bytes_max),
            response_bytes_max: response_bytes_max as u64,
        }
    }
}

impl PartitionCall for Serve {
    const LANE: Lane = Lane::Replication;
    type Receiver = Peers;
    type Item = Parked;
    type Reply = Option<Served<ShardDisk>>;

    fn key(fetch: &Parked) -> PartitionKey {
        fetch.key
    }

    fn start(self, peers: &Rc<Peers>, fetches: Vec<Parked>) -> Replies<Self::Reply> {
        let peers = Rc::clone(peers);
        Box::pin(async move {
            let (mut replies, mut bytes) = (Vec::with_capacity(fetches.len()), 0);
            for Parked {
                key,
                position,
                waker,
            } in &fetches
            {
                let served = match peers.replicas.get(*key) {
                    _ if bytes >= self.response_bytes_max => {
                        waker.wake_by_ref();
                        None
                    }
                    Ok(partition) => {
                        if position.need == Need::Summary {
                            // Expire first, or the follower would keep overdue producers for another full expiration
                            // period.
                            let expiration_ms = peers.replicas.config().producer_id_expiration_ms;
                            partition.expire_producers(peers.replicas.time_range(), expiration_ms);
                        }
                        let message = FollowerMessage {
                            from: self.from,
                            position,
                            image: &peers.view.image(),
                            now: monotonic_now(),
                        };
                        let served =
                            partition.serve_fetch(message, self.partition_bytes_max, waker);
                        let served = peers.replicas.unless_stalled(*key, served).await;
                        served.unwrap_or_else(|_| {
                            Some((position.respond(FetchOutcome::Stale), Vec::new()))
                        })
                    }
                    Err(_) => Some((position.respond(FetchOutcome::Stale), Vec::new())),
                };
                bytes += served
                    .iter()
                    .flat_map(|(_, extents)| extents)
                    .map(Extent::len)
                    .sum::<u64>();
                replies.push(served);
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        None
    }
}
