//! A broker's tiered storage, driven as a shard drives it.

use std::cell::Cell;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::broker::{Broker, Replica};
use super::object_store::SimStore;
use crate::base::{LeaderEpoch, TimestampMs};
use crate::cluster::MetadataImage;
use crate::cluster::control::Request;
use crate::cluster::controller::tiers::{TierCommit, TierRequest};
use crate::cluster::plane::Event;
use crate::config::tier::TierConfig;
use crate::partition::replica::remote_reads::OffsetRequest;
use crate::partition::replication::ReplicaId;
use crate::partition::state::Isolation;
use crate::partition::tiering::{TierHost, Tiering, TieringSettings};
use crate::storage::log::Expiry;
use crate::storage::log_manager::PartitionKey;
use crate::tier::cache::Host;
use crate::tier::store::StoreError;
use crate::tier::writers::Access;

const TICK_MS: u64 = 100;

pub struct SimHost {
    store: SimStore,
    broker: Weak<Broker>,
    serial: Cell<u64>,
}

impl SimHost {
    fn broker(&self) -> Rc<Broker> {
        self.broker.upgrade().expect("its tasks end with it")
    }
}

impl Host for SimHost {
    type Store = SimStore;

    fn store(&self) -> &SimStore {
        &self.store
    }

    fn now(&self) -> Duration {
        self.store.world.clock.now()
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.store.process.spawn(task);
    }

    async fn sleep(&self, duration: Duration) {
        self.store.process.sleep(duration.as_millis() as u64).await;
    }

    /// Consumers poll.
    fn wake_fetches(&self, _: PartitionKey) {}
}

impl TierHost for SimHost {
    fn timestamp(&self) -> TimestampMs {
        self.store.world.clock.timestamp()
    }

    fn own_id(&self) -> Option<ReplicaId> {
        self.broker().own_id()
    }

    fn next_serial(&self) -> u64 {
        self.serial.replace(self.serial.get() + 1)
    }

    async fn pause(&self) {
        self.store.process.sleep(1).await;
    }

    async fn commit(&self, commit: TierCommit) -> Result<(), String> {
        let (broker, (reply, answer)) = (self.broker(), flume::bounded(1));
        let request = Request::Tiers(TierRequest::Commit(vec![commit]), reply);
        broker.handle(Event::Request(request));
        let answer = answer.recv_async().await.map_err(|it| it.to_string())?;
        if answer.is_err() {
            broker.world.trace.count(broker.node, "uncertain commit");
        }
        answer.map_err(|it| it.to_string())
    }

    /// There are no heartbeats, so another writer shows only by its uploads.
    fn access(&self) -> Access {
        Access::Delete
    }

    fn request_upload(&self) -> bool {
        true
    }

    async fn may_delete(&self, _: &str) -> Result<bool, StoreError> {
        Ok(true)
    }

    fn set_blocked(&self, _: PartitionKey, reason: Option<String>) {
        let SimStore { world, process } = &self.store;
        if reason.is_some() {
            world.trace.count(process.node, "uploads blocked");
        }
    }

    async fn assign_role(&self, key: PartitionKey) {
        let broker = self.broker();
        if let Some(replica) = broker.replica(key) {
            broker.follow(&replica, &broker.image()).await;
            broker
                .world
                .trace
                .count(broker.node, "leader reset to the tier end");
        }
    }

    fn log_expiry(&self, _: PartitionKey, _: &Expiry) {
        let SimStore { world, process } = &self.store;
        world.trace.count(process.node, "remote retention");
    }
}

impl Broker {
    pub fn start_tiering(self: &Rc<Self>) {
        let world = &self.world;
        let host = SimHost {
            store: SimStore {
                world: Rc::clone(world),
                process: Rc::clone(&self.process),
            },
            broker: Rc::downgrade(self),
            serial: Cell::new(0),
        };
        let settings = TieringSettings {
            task_interval: Duration::from_millis(700),
            sweep_interval: Duration::from_millis(1_500),
            sweep_delay: Duration::from_millis(world.pick(&[0, 500])),
            backoff_max: Duration::from_millis(400),
            range_bytes: world.pick(&[1, 400, 10_000]),
            cache_bytes: world.pick(&[1_000, 100_000]),
        };
        let tiering = self.tiering.get_or_init(|| Tiering::new(host, settings));
        let tiering = Rc::clone(tiering);
        self.spawn(async move |this| {
            loop {
                this.replicas().iter().for_each(|it| tiering.poll(it));
                this.process.sleep(TICK_MS).await;
            }
        });
    }

    pub fn tiering(&self) -> Option<&Tiering<SimHost>> {
        self.tiering.get().map(Rc::as_ref)
    }

    /// Gives a replica its role. Nodes differ in what they keep and copy.
    pub async fn follow(&self, replica: &Replica, image: &MetadataImage) {
        let (world, number) = (&self.world, self.world.plan.seed + self.node.0 as u64);
        let config = TierConfig {
            local_retention_bytes: Some([0, 1, 1_000][number as usize % 3]),
            copy_lag_ms: Some(0),
            skips_uploaded: number.is_multiple_of(2),
            ..TierConfig::default()
        };
        let is_tiered = world.plan.is_tiered && !world.is_internal(replica.key());
        replica.configure_tier(is_tiered.then_some(config), image);
        replica
            .follow_image(image, self.node, self.incarnation, world.clock.now())
            .await;
    }

    /// A search for the earliest time finds the log start.
    pub async fn check_search(&self, replica: &Replica) {
        let request = OffsetRequest {
            timestamp: 0,
            version: 9,
            leader_epoch: LeaderEpoch::UNKNOWN,
            isolation: Isolation::LogEnd,
        };
        let start = replica.earliest_offset();
        let found = replica.search_tiers(self.tiering(), request, Duration::MAX);
        let found = found.await;
        if start == replica.earliest_offset() && start < replica.log_start() {
            let found = found.map(|it| it.map(|it| it.offset));
            assert_eq!(found, Ok(Some(start)), "a search misses remote records");
            self.world.trace.count(self.node, "remote search");
        }
    }
}
