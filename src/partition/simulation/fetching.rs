//! Both ends of replication, driven as `shard::replication` drives them: one fetch outstanding for each replica, parked
//! on the leader until a waker fires.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Wake, Waker};

use bytes::Bytes;

use super::broker::{Broker, Replica};
use super::network::{Kind, Message};
use crate::base::NodeId;
use crate::cluster::reports::BrokerEpoch;
use crate::io::sim_disk::SimFile;
use crate::partition::replica::follower::FetchError;
use crate::partition::replica::serving::FollowerMessage;
use crate::partition::replication::{FetchOutcome, FetchResponse, Position, ReplicaId};
use crate::storage::log_manager::PartitionKey;

const BACKOFF_MS_MIN: u64 = 10;
const BACKOFF_MS_MAX: u64 = 300;

#[derive(Default)]
pub struct Connections {
    fetchers: RefCell<BTreeMap<PartitionKey, flume::Sender<FetcherEvent>>>,
    sessions: RefCell<BTreeMap<SessionKey, Rc<Session>>>,
}

type SessionKey = (PartitionKey, NodeId, BrokerEpoch);

#[derive(Default)]
enum FetcherEvent {
    #[default]
    Woken,
    Fetched(NodeId, FetchResponse, Bytes),
    Disconnected(NodeId),
}

struct Session {
    parked: Cell<Option<Position>>,
    waker: Waker,
}

struct ChannelWaker<T>(flume::Sender<T>);

impl<T: Default> Wake for ChannelWaker<T> {
    fn wake(self: Arc<Self>) {
        // A full channel wakes its task anyway.
        let _ = self.0.try_send(T::default());
    }
}

impl Session {
    fn is_at(&self, position: &Position) -> bool {
        self.parked
            .get()
            .is_some_and(|it| (it.leader_epoch, it.end) == (position.leader_epoch, position.end))
    }
}

/// The follower's end.
impl Broker {
    pub fn wake_fetcher(self: &Rc<Self>, key: PartitionKey) {
        self.tell_fetcher(key, FetcherEvent::Woken);
    }

    pub fn receive_fetched(
        self: &Rc<Self>,
        key: PartitionKey,
        from: NodeId,
        response: FetchResponse,
        batches: Bytes,
    ) {
        self.tell_fetcher(key, FetcherEvent::Fetched(from, response, batches));
    }

    pub fn disconnected_from(self: &Rc<Self>, leader: NodeId) {
        for replica in self.replicas() {
            self.tell_fetcher(replica.key(), FetcherEvent::Disconnected(leader));
        }
    }

    fn tell_fetcher(self: &Rc<Self>, key: PartitionKey, event: FetcherEvent) {
        let mut fetchers = self.connections.fetchers.borrow_mut();
        let fetcher = fetchers.entry(key).or_insert_with(|| {
            let (sender, events) = flume::unbounded();
            let waker = Waker::from(Arc::new(ChannelWaker(sender.clone())));
            self.spawn(async move |this| this.fetch(key, &events, &waker).await);
            sender
        });
        fetcher
            .send(event)
            .expect("a fetcher runs as long as its process");
    }

    async fn fetch(
        &self,
        key: PartitionKey,
        events: &flume::Receiver<FetcherEvent>,
        waker: &Waker,
    ) {
        let clock = &self.world.clock;
        let (mut fetching, mut sent, mut backoff_ms, mut retry_at_ms) = (None, None, 0, 0);
        while let Ok(event) = events.recv_async().await {
            let Some((replica, from)) = self
                .replica(key)
                .filter(|it| !it.is_leader())
                .zip(self.own_id())
            else {
                continue;
            };
            let mut has_failed = false;
            match event {
                FetcherEvent::Fetched(leader, response, batches)
                    if replica.leader() == Some(leader) =>
                {
                    let was_awaited = fetching
                        .take_if(|epoch| *epoch == response.leader_epoch)
                        .is_some();
                    match self.apply_fetched(&replica, response, batches).await {
                        Ok(()) => backoff_ms = 0,
                        Err(_) => has_failed = was_awaited,
                    }
                }
                FetcherEvent::Disconnected(leader) if replica.leader() == Some(leader) => {
                    has_failed = fetching.take().is_some()
                }
                _ => {}
            }
            if has_failed {
                backoff_ms = (2 * backoff_ms).clamp(BACKOFF_MS_MIN, BACKOFF_MS_MAX);
                retry_at_ms = clock.now_ms() + backoff_ms;
                let waker = waker.clone();
                self.process.after(backoff_ms, || waker.wake());
            }
            replica.watch(waker);
            let Some((position, leader)) = replica.position().zip(replica.leader()) else {
                continue;
            };
            let is_fetch = fetching != Some(position.leader_epoch) && clock.now_ms() >= retry_at_ms;
            if is_fetch {
                fetching = Some(position.leader_epoch);
            }
            if sent.replace(position) != Some(position) || is_fetch {
                self.world.send(
                    self.node,
                    leader,
                    Message::Position {
                        key,
                        from,
                        position,
                        is_fetch,
                    },
                );
            }
        }
    }

    async fn apply_fetched(
        &self,
        replica: &Replica,
        response: FetchResponse,
        batches: Bytes,
    ) -> Result<(), FetchError> {
        let (world, outcome) = (&self.world, response.outcome.clone());
        let committed =
            matches!(outcome, FetchOutcome::Diverged(_)).then(|| world.committed_prefix(replica));
        let applied = replica
            .apply_fetched(response, batches, world.clock.timestamp())
            .await;
        match (&applied, outcome) {
            (Ok(()), FetchOutcome::Diverged(_)) if !replica.is_diverged() => {
                world.trace.count(self.node, "truncation");
                world.check_truncation(self.node, replica, committed.flatten());
            }
            (Ok(()), FetchOutcome::Reset { .. }) => world.trace.count(self.node, "reset"),
            (Err(FetchError::Failed(reason)), _) => {
                world.trace.count(self.node, "failed fetch");
                world
                    .trace
                    .log(self.node, format_args!("fetch failed: {reason}"));
            }
            _ => {}
        }
        applied
    }
}

/// The leader's end.
impl Broker {
    pub fn receive_position(
        self: &Rc<Self>,
        key: PartitionKey,
        from: ReplicaId,
        position: Position,
        is_fetch: bool,
    ) {
        let mut sessions = self.connections.sessions.borrow_mut();
        let session = sessions
            .entry((key, from.node, from.broker_epoch))
            .or_insert_with(|| {
                let (sender, wakes) = flume::bounded::<()>(1);
                let session = Rc::new(Session {
                    parked: Cell::new(None),
                    waker: Arc::new(ChannelWaker(sender)).into(),
                });
                let shared = Rc::clone(&session);
                self.spawn(async move |this| {
                    while wakes.recv_async().await.is_ok() {
                        this.respond(key, from, &shared).await;
                    }
                });
                session
            });
        if is_fetch || session.is_at(&position) {
            session.parked.set(Some(position));
        }
        if is_fetch {
            session.waker.wake_by_ref();
        }
        self.spawn(async move |this| {
            if let Some(replica) = this.route(key).await {
                // The response to the fetch says what is wrong.
                let _ = replica.record_progress(FollowerMessage {
                    from,
                    position: &position,
                    image: &this.image(),
                    now: this.world.clock.now(),
                });
            }
        });
    }

    /// `None` if the fetch stays parked, or there is none.
    async fn respond(&self, key: PartitionKey, from: ReplicaId, session: &Session) -> Option<()> {
        let (world, position) = (&self.world, session.parked.get()?);
        let (response, extents) = match self.route(key).await {
            Some(replica) => {
                let message = FollowerMessage {
                    from,
                    position: &position,
                    image: &self.image(),
                    now: world.clock.now(),
                };
                replica
                    .serve_fetch(message, world.plan.fetch_bytes_max, &session.waker)
                    .await?
            }
            None => (position.respond(FetchOutcome::Stale), Vec::new()),
        };
        if !session.is_at(&position) {
            return None;
        }
        session.parked.set(None);
        // A socket reads the extents when it has room, and the log may have changed by then.
        if world.percent(world.network.borrow().fault_percent) {
            self.process.sleep(world.below(2_000)).await;
        }
        match SimFile::read_as_follower(extents).await {
            Ok(batches) => world.send(
                self.node,
                from.node,
                Message::Fetched {
                    key,
                    response,
                    batches,
                },
            ),
            Err(_) => world.disconnect((self.node, from.node, Kind::Fetched), 1),
        }
        Some(())
    }
}
