//! A core's object store and its commits.

use std::rc::Rc;
use std::time::Duration;

use super::broker::{Broker, Replica};
use super::object_store::SimStore;
use super::runtime::{SimRuntime, running_broker};
use super::shard::Replicas;
use ringmain_base::LeaderEpoch;
use ringmain_cluster::control::Request;
use ringmain_cluster::controller::tiers::{TierCommit, TierRequest};
use ringmain_cluster::plane::Event;
use ringmain_engine::partition::replication::ReplicaId;
use ringmain_engine::partition::state::Isolation;
use ringmain_engine::partition::tier::remote_reads::OffsetRequest;
use ringmain_engine::partition::tier::{TierHost, Tiering, TieringSettings};
use ringmain_storage::log::Expiry;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_tier::cache::Host;
use ringmain_tier::store::StoreError;
use ringmain_tier::writers::Access;

pub struct SimHost {
    store: SimStore,
    replicas: Replicas,
}

impl Host for SimHost {
    type Runtime = SimRuntime;
    type Store = SimStore;

    fn store(&self) -> &SimStore {
        &self.store
    }

    /// Consumers poll.
    fn wake_fetches(&self, _: PartitionKey) {}
}

impl TierHost for SimHost {
    fn own_id(&self) -> Option<ReplicaId> {
        self.replicas.own_id()
    }

    fn next_serial(&self) -> u64 {
        let serial = &running_broker().tier_serial;
        serial.replace(serial.get() + 1)
    }

    async fn commit(&self, commit: TierCommit) -> Result<(), String> {
        let (broker, (reply, answer)) = (running_broker(), flume::bounded(1));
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

    async fn writable(&self) {}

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
        self.replicas.assign_roles([key]).await;
        let SimStore { world, process } = &self.store;
        world
            .trace
            .count(process.node, "leader reset to the tier end");
    }

    fn log_expiry(&self, _: PartitionKey, _: &Expiry) {
        let SimStore { world, process } = &self.store;
        world.trace.count(process.node, "remote retention");
    }
}

impl SimHost {
    pub fn tiering(broker: &Broker, replicas: &Replicas) -> Rc<Tiering<Self>> {
        let world = &broker.world;
        let host = SimHost {
            store: SimStore {
                world: Rc::clone(world),
                process: Rc::clone(&broker.process),
            },
            replicas: replicas.clone(),
        };
        let settings = TieringSettings {
            task_interval: Duration::from_millis(700),
            sweep_interval: Duration::from_millis(1_500),
            sweep_delay: Duration::from_millis(world.pick(&[0, 500])),
            backoff_max: Duration::from_millis(400),
            range_bytes: world.pick(&[1, 400, 10_000]),
            cache_bytes: world.pick(&[1_000, 100_000]),
        };
        Tiering::new(host, settings)
    }
}

impl Broker {
    pub fn tiering(&self, key: PartitionKey) -> Option<&Tiering<SimHost>> {
        self.owner(key).tiering.as_deref()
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
        let found = replica.search_tiers(self.tiering(replica.key()), request, Duration::MAX);
        let found = found.await;
        if start == replica.earliest_offset() && start < replica.log_start() {
            let found = found.map(|it| it.map(|it| it.offset));
            assert_eq!(found, Ok(Some(start)), "a search misses remote records");
            self.world.trace.count(self.node, "remote search");
        }
    }
}
