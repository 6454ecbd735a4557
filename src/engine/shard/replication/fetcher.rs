//! A follower core's connection to one leader node, for the replicas of one data directory. Each partition's [`FetchPlan`]
//! decides what is sent.
//!
//! While the disk is behind, the fetcher stops reading, and TCP holds the leader back. Other disks have their own connections.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::future::or;
use ringmain_base::log::warn;

use super::key_queue::KeyQueue;
use super::messages::{Fetched, ITEMS_PER_MESSAGE_MAX, PositionUpdate, Purpose};
use super::throttle::Throttle;
use super::{LogLimit, handshake};
use crate::net::peer::{self, PeerError, PeerReader};
use crate::net::transport::Transport;
use crate::partition::fetch_plan::{Applied, FetchPlan, FetchSettings, Next, Update};
use crate::partition::replica::follower::FetchError;
use crate::partition::replication::FetchOutcome;
use crate::replica_manager::hooks::ReplicaEvent;
use crate::shard::messages::PartitionKey;
use crate::shard::replication::Peers;
use ringmain_base::id_map::IdMap;
use ringmain_base::timers::Timers;
use ringmain_base::{NodeId, TimestampMs};
use ringmain_config::cluster::ClusterConfig;
use ringmain_io::executor;
use ringmain_io::local::{Gate, Semaphore};
use ringmain_placement::log_dirs::DirIndex;

const TRUNCATIONS_AT_A_TIME: usize = 16;
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// Stops the fetcher when it is dropped, after the response that is being applied.
pub(super) struct FetcherHandle(Rc<Fetcher>);

struct Fetcher {
    peers: Rc<Peers>,
    leader: NodeId,
    dir: DirIndex,
    config: ClusterConfig,
    followed: RefCell<IdMap<PartitionKey, Followed>>,
    due: KeyQueue,
    retries: RefCell<Timers<PartitionKey>>,
    throttle: Throttle,
    truncations: Semaphore,
    stopped: Gate,
    failures: LogLimit,
    /// Whether a response has arrived on the current connection.
    has_response: Cell<bool>,
}

struct Followed {
    waker: Waker,
    plan: FetchPlan,
}

impl FetcherHandle {
    pub fn start(peers: &Rc<Peers>, leader: NodeId, dir: DirIndex) -> Self {
        let fetcher = Rc::new(Fetcher {
            peers: Rc::clone(peers),
            leader,
            dir,
            config: peers.replicas.config().cluster.clone(),
            followed: RefCell::default(),
            due: KeyQueue::new(),
            retries: RefCell::default(),
            throttle: Throttle::new(
                peers,
                &peers.quotas.follower,
                peers.replicas.config().node_id,
            ),
            truncations: Semaphore::new(TRUNCATIONS_AT_A_TIME),
            stopped: Gate::closed(),
            failures: LogLimit::default(),
            has_response: Cell::new(false),
        });
        executor::spawn_local(Rc::clone(&fetcher).run()).detach();
        Self(fetcher)
    }

    /// Makes the fetcher check a partition. The fetcher itself drops partitions whose leader, core or disk has changed.
    pub fn follow(&self, key: PartitionKey) {
        let new = || Followed {
            waker: self.0.due.waker(key),
            plan: FetchPlan::default(),
        };
        self.0
            .followed
            .borrow_mut()
            .entry(key)
            .or_insert_with(new)
            .waker
            .wake_by_ref();
    }
}

impl Drop for FetcherHandle {
    fn drop(&mut self) {
        self.0.stopped.open();
    }
}

impl Fetcher {
    async fn run(self: Rc<Self>) {
        let mut backoff = Duration::ZERO;
        while !self.stopped.is_open() {
            let started = Instant::now();
            let Err(error) = self.connect_and_fetch().await;
            // A leader closes the connection to serve it on another core. If the leader is down, the next attempt shows
            // that.
            let was_served =
                self.has_response.take() && matches!(error, PeerError::Closed | PeerError::Io(_));
            if !was_served && !self.stopped.is_open() && self.failures.allows() {
                warn!(leader = self.leader.0, address = handshake::address_of(&self.peers, self.leader), %error, "cannot fetch from a leader; retrying");
            }
            for followed in self.followed.borrow_mut().values_mut() {
                followed.plan.handle_disconnected();
                followed.waker.wake_by_ref();
            }
            backoff = self
                .settings()
                .reconnect_backoff(backoff, started.elapsed());
            or(executor::sleep(backoff), self.stopped.pass()).await;
        }
    }

    fn settings(&self) -> FetchSettings {
        FetchSettings {
            backoff_max: self.config.replica_fetch_backoff,
            pipelined_bytes_min: self.peers.replicas.hooks().pipelined_bytes_min(),
        }
    }

    async fn connect_and_fetch(self: &Rc<Self>) -> Result<Infallible, PeerError> {
        let purpose = Purpose::Fetch {
            partition_bytes_max: self.config.replica_fetch_bytes_max,
            response_bytes_max: self.config.replica_fetch_response_bytes_max,
        };
        let restarted = handshake::restarted(&self.peers, self.leader);
        let (transport, _) = self
            .unless_stopped(handshake::connect(&self.peers, self.leader, purpose))
            .await?;
        let (this, sending) = (Rc::clone(self), transport.clone());
        let sending = executor::spawn_local(async move {
            let Err(_) = or(or(this.send(&sending), this.throttle.run()), restarted).await;
            sending.shutdown();
        });
        let ended = self.receive(&transport).await;
        transport.shutdown();
        sending.cancel().await;
        ended
    }

    async fn unless_stopped<T>(
        &self,
        step: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        or(
            async {
                self.stopped.pass().await;
                Err(PeerError::Closed)
            },
            step,
        )
        .await
    }

    async fn send(&self, transport: &Transport) -> Result<Infallible, PeerError> {
        let mut ping_at = Instant::now() + PING_INTERVAL;
        loop {
            let wake_at = self
                .retries
                .borrow()
                .next()
                .map_or(ping_at, |at| at.min(ping_at));
            let wait = wake_at.saturating_duration_since(Instant::now());
            let keys = executor::timeout(wait, self.due.next(ITEMS_PER_MESSAGE_MAX))
                .await
                .unwrap_or_default();
            let updates: Vec<PositionUpdate> = keys
                .into_iter()
                .filter_map(|key| self.update_of(key))
                .collect();
            if !updates.is_empty() {
                peer::send(transport, &updates).await?;
            }
            let now = Instant::now();
            while let Some(key) = self.retries.borrow_mut().pop_due(now) {
                if let Some(followed) = self.followed.borrow_mut().get_mut(&key) {
                    followed.plan.handle_retry_due();
                    followed.waker.wake_by_ref();
                }
            }
            if now >= ping_at {
                ping_at = now + PING_INTERVAL;
                peer::send(transport, &Vec::<PositionUpdate>::new()).await?;
            }
            executor::yield_if_needed().await;
        }
    }

    /// Returns the partition's update that has not yet been sent to the leader.
    fn update_of(&self, key: PartitionKey) -> Option<PositionUpdate> {
        let mut all = self.followed.borrow_mut();
        let Some(partition) = self
            .peers
            .replicas
            .get(key)
            .ok()
            .filter(|it| it.leader() == Some(self.leader))
            .filter(|_| self.peers.replicas.stores().dir_with(key) == Some(self.dir))
        else {
            all.remove(&key);
            return None;
        };
        let followed = all.get_mut(&key)?;
        partition.watch(&followed.waker);
        let position = partition.position()?;
        let may_fetch = || {
            !self.peers.replicas.awaits_room(key)
                && self.throttle.admits(key, &position, &followed.waker)
        };
        let is_fetch = followed.plan.poll(position, may_fetch)? == Update::Fetch;
        if is_fetch && position.flushed < position.end.offset {
            self.peers.replicas.reach("fetch during a flush");
        }
        Some(PositionUpdate {
            key,
            position,
            is_fetch,
        })
    }

    async fn receive(self: &Rc<Self>, transport: &Transport) -> Result<Infallible, PeerError> {
        // A response has at least one batch, however large the topic allows that to be.
        let mut reader = PeerReader::new(transport, i32::MAX as usize);
        let silence_max = self.config.replica_socket_timeout.max(2 * PING_INTERVAL);
        loop {
            let next = executor::timeout(
                silence_max,
                self.unless_stopped(reader.next::<Vec<Fetched>>()),
            );
            let (responses, mut batches) = next.await.map_err(|_| PeerError::TimedOut)??;
            self.peers.record_leader_contact(self.leader);
            self.has_response.set(true);
            for fetched in responses {
                let length = usize::try_from(fetched.batch_bytes)
                    .ok()
                    .filter(|length| *length <= batches.len());
                let length = length.ok_or(PeerError::Malformed("a response lacks its batches"))?;
                let batches = batches.split_to(length);
                self.throttle.record(fetched.key, fetched.batch_bytes);
                if length > 0 {
                    let partitions = &self.peers.replicas;
                    partitions
                        .count_traffic(fetched.key, |it| it.replication_in_bytes += length as u64);
                }
                let is_slow = matches!(
                    fetched.response.outcome,
                    FetchOutcome::Diverged(_)
                        | FetchOutcome::Reset { .. }
                        | FetchOutcome::Summary(_)
                );
                if is_slow {
                    // This takes several fsyncs or reads, for which the other partitions need not wait.
                    let (this, permit) = (Rc::clone(self), self.truncations.acquire(1).await);
                    executor::spawn_local(async move {
                        this.apply(fetched, batches).await;
                        drop(permit);
                    })
                    .detach();
                } else if self.peers.replicas.log_dirs().has_map() {
                    // Runs in a task, because it must not be cancelled, and the fetcher must outlive a disk that hangs
                    // and is replaced.
                    let (this, key) = (Rc::clone(self), fetched.key);
                    let mut applying =
                        executor::spawn_local(async move { this.apply(fetched, batches).await });
                    let partitions = &self.peers.replicas;
                    if partitions.unless_stalled(key, &mut applying).await.is_err() {
                        applying.detach();
                    }
                } else {
                    self.apply(fetched, batches).await;
                }
                executor::yield_if_needed().await;
            }
            let replicas = &self.peers.replicas;
            replicas.wait_for_capacity(|it| it.dir == self.dir).await;
        }
    }

    async fn apply(&self, Fetched { key, response, .. }: Fetched, batches: Bytes) {
        let (leader_epoch, batch_bytes) = (response.leader_epoch, batches.len());
        let (result, position) = match self.peers.replicas.get(key) {
            Ok(partition) if partition.leader() == Some(self.leader) => {
                let known = partition.producer_count();
                let replicas = &self.peers.replicas;
                replicas.observe(key, ReplicaEvent::Fetched(&response.outcome));
                let result = partition
                    .apply_fetched(response, batches, TimestampMs::now())
                    .await;
                replicas.observe(key, ReplicaEvent::FetchApplied(&result));
                let added = partition.producer_count().saturating_sub(known);
                replicas.producers_added(&partition, added);
                (result, partition.position())
            }
            _ => (Err(FetchError::Stale), None),
        };
        if let Err(FetchError::Failed(reason)) = &result
            && self.failures.allows()
        {
            let image = self.peers.view.image();
            let topic = image.topic_by_id(key.topic_id).map(|topic| &*topic.name);
            warn!(
                topic,
                partition = key.partition,
                leader = self.leader.0,
                reason,
                "cannot replicate a partition; retrying"
            );
        }
        let applied = Applied {
            leader_epoch,
            batch_bytes,
            is_ok: result.is_ok(),
            position,
        };
        if let Some(followed) = self.followed.borrow_mut().get_mut(&key) {
            match followed.plan.handle_applied(applied, &self.settings()) {
                Next::Fetch => followed.waker.wake_by_ref(),
                Next::RetryAfter(pause) => {
                    self.peers.replicas.reach("fetch backoff");
                    self.retries.borrow_mut().set(key, Instant::now() + pause);
                    followed.waker.wake_by_ref();
                }
                Next::AwaitFlush => self.peers.replicas.reach("fetch waits for a flush"),
                Next::Ignore => {}
            }
        }
    }
}
