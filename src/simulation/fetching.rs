//! Both ends of replication: the I/O and timers that `shard::replication` has around a [`FetchPlan`] and a replica.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use bytes::Bytes;

use super::broker::{Broker, Replica};
use super::network::{Kind, Message};
use ringmain_base::NodeId;
use ringmain_cluster::reports::BrokerEpoch;
use ringmain_engine::partition::fetch_plan::{Applied, FetchPlan, FetchSettings, Next, Update};
use ringmain_engine::partition::replica::follower::FetchError;
use ringmain_engine::partition::replica::serving::FollowerMessage;
use ringmain_engine::partition::replication::{FetchOutcome, FetchResponse, Position, ReplicaId};
use ringmain_engine::replica_manager::core::Core;
use ringmain_io::sim_disk::SimFile;
use ringmain_storage::log_manager::PartitionKey;

const BACKOFF_MAX: Duration = Duration::from_millis(300);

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
    RetryDue,
    Disconnected(NodeId),
    Reconnected,
}

/// A replica's fetch state for one leader node.
#[derive(Default)]
struct Fetcher {
    leader: Option<NodeId>,
    plan: FetchPlan,
    /// `None` during the pause before a new connection.
    connected_at: Option<Duration>,
    reconnect_backoff: Duration,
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
            .is_some_and(|it| it.is_same_fetch(position))
    }
}

/// The follower's end.
impl Broker {
    pub fn wake_fetcher(self: &Rc<Self>, key: PartitionKey) {
        self.notify_fetcher(key, FetcherEvent::Woken);
    }

    pub fn receive_fetched(
        self: &Rc<Self>,
        key: PartitionKey,
        from: NodeId,
        response: FetchResponse,
        batches: Bytes,
    ) {
        self.notify_fetcher(key, FetcherEvent::Fetched(from, response, batches));
    }

    pub fn disconnected_from(self: &Rc<Self>, leader: NodeId) {
        for replica in self.replicas() {
            self.notify_fetcher(replica.key(), FetcherEvent::Disconnected(leader));
        }
    }

    fn notify_fetcher(self: &Rc<Self>, key: PartitionKey, event: FetcherEvent) {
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

    fn notify_fetcher_after(
        self: &Rc<Self>,
        pause: Duration,
        key: PartitionKey,
        event: FetcherEvent,
    ) {
        let this = Rc::clone(self);
        self.process.after(pause.as_millis() as u64, move || {
            this.notify_fetcher(key, event)
        });
    }

    async fn fetch(
        self: &Rc<Self>,
        key: PartitionKey,
        events: &flume::Receiver<FetcherEvent>,
        waker: &Waker,
    ) {
        let (world, mut fetcher) = (&self.world, Fetcher::default());
        while let Ok(event) = events.recv_async().await {
            let replica = self.replica(key).filter(|it| !it.is_leader());
            let leader = replica.as_ref().and_then(|it| it.leader());
            if fetcher.leader != leader {
                fetcher = Fetcher {
                    leader,
                    connected_at: Some(world.clock.now()),
                    ..Fetcher::default()
                };
            }
            let (Some(replica), Some(leader)) = (replica, leader) else {
                continue;
            };
            let should_poll = self
                .handle_fetcher_event(&mut fetcher, &replica, event)
                .await;
            if !should_poll || fetcher.connected_at.is_none() || replica.leader() != Some(leader) {
                continue;
            }
            replica.watch(waker);
            if let Some((from, position)) = self.own_id().zip(replica.position())
                && let Some(update) = fetcher.plan.poll(position, || true)
            {
                let is_fetch = update == Update::Fetch;
                if is_fetch && position.flushed < position.end.offset {
                    world.trace.count(self.node, "fetch during a flush");
                }
                let message = Message::Position {
                    key,
                    from,
                    position,
                    is_fetch,
                };
                world.send(self.node, leader, message);
            }
        }
    }

    /// Returns whether to poll the plan.
    async fn handle_fetcher_event(
        self: &Rc<Self>,
        fetcher: &mut Fetcher,
        replica: &Replica,
        event: FetcherEvent,
    ) -> bool {
        let (world, key) = (&self.world, replica.key());
        let settings = FetchSettings {
            backoff_max: BACKOFF_MAX,
            pipelined_bytes_min: world.plan.pipelined_bytes_min,
        };
        match event {
            FetcherEvent::Woken => {}
            FetcherEvent::Fetched(from, ..) | FetcherEvent::Disconnected(from)
                if fetcher.leader != Some(from) =>
            {
                return false;
            }
            FetcherEvent::Fetched(_, response, batches) => {
                let applied = Applied {
                    leader_epoch: response.leader_epoch,
                    batch_bytes: batches.len(),
                    is_ok: self.apply_fetched(replica, response, batches).await.is_ok(),
                    position: replica.position(),
                };
                match fetcher.plan.handle_applied(applied, &settings) {
                    Next::Fetch => {}
                    Next::RetryAfter(pause) => {
                        world.trace.count(self.node, "fetch backoff");
                        self.notify_fetcher_after(pause, key, FetcherEvent::RetryDue);
                    }
                    Next::AwaitFlush => {
                        world.trace.count(self.node, "fetch waits for a flush");
                        return false;
                    }
                    Next::Ignore => return false,
                }
            }
            FetcherEvent::RetryDue => fetcher.plan.handle_retry_due(),
            FetcherEvent::Disconnected(_) => {
                if let Some(connected_at) = fetcher.connected_at.take() {
                    fetcher.plan.handle_disconnected();
                    let lasted = world.clock.now() - connected_at;
                    let pause = settings.reconnect_backoff(fetcher.reconnect_backoff, lasted);
                    fetcher.reconnect_backoff = pause;
                    self.notify_fetcher_after(pause, key, FetcherEvent::Reconnected);
                }
            }
            FetcherEvent::Reconnected => fetcher.connected_at = Some(world.clock.now()),
        }
        true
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
            (_, FetchOutcome::Tiered { .. }) => {
                world.trace.count(self.node, "follower sent to the tier")
            }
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
                // The fetch response reports any error.
                let _ = replica.record_progress(FollowerMessage {
                    from,
                    position: &position,
                    image: &this.owner(key).image(),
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
                    image: &self.owner(key).image(),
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
        // A socket reads the extents only when it is writable, and the log may have changed by then.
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
