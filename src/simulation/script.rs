//! The steps of a scripted run: one partition, on a cluster of five so that two of its nodes can fail.

use std::ops::Deref;
use std::rc::Rc;

use super::broker::Replica;
use super::network::Kind;
use super::plan::{Cleanup, Plan, Topic};
use super::records::Batch;
use super::requests::{Acks, Request, Response};
use super::world::{CLIENTS, Cluster, Stop, World};
use ringmain_base::seeds::outcome_of;
use ringmain_base::{NodeId, Offset, ProducerSession, ShardId};
use ringmain_cluster::reports::BrokerEpoch;
use ringmain_engine::partition::fetch_plan::PIPELINED_BYTES_MIN;
use ringmain_engine::partition::flaws::Flaw;
use ringmain_engine::partition::replication::{
    MarkerOutcome, MarkerSerial, MarkerStamp, StampedMarker,
};
use ringmain_engine::shard::coordinators::marker_sender::send_to;
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_storage::log_manager::PartitionKey;

pub struct Script {
    cluster: Cluster,
    pub key: PartitionKey,
}

impl Deref for Script {
    type Target = Rc<World>;

    fn deref(&self) -> &Rc<World> {
        &self.cluster
    }
}

/// The replicas are nodes 1 to `replicas`, and are elected in that order. None leaves the ISR for lagging.
pub fn plan(replicas: i32, min_in_sync: usize, cleanup: Cleanup) -> Plan {
    Plan {
        seed: 1,
        node_count: 5,
        disk_count: 1,
        shard_count: None,
        direct_bytes: None,
        checkpoint_interval_ms: None,
        tier_cache_bytes: None,
        topics: vec![Topic {
            name: "t".to_owned(),
            cleanup,
            replicas: (1..=replicas).map(NodeId).collect(),
        }],
        min_in_sync,
        allows_unclean_election: false,
        flush_messages: 1,
        flush_ms_max: 2,
        replica_lag_ms_max: 600_000,
        fetch_bytes_max: 100_000,
        pipelined_bytes_min: PIPELINED_BYTES_MIN,
        returns_leaders: false,
        scrubs: false,
        has_rack_selector: false,
        full_producer_state_percent: 0,
        topics_late_ms: 0,
        is_tiered: false,
        has_retention: false,
        balancing: None,
    }
}

/// The scenario must break the named invariant while the flaw is planted, whatever its random choices are.
#[track_caller]
pub fn assert_caught(flaw: Flaw, violation: &str, scenario: fn()) {
    let message = flaw
        .during(|| outcome_of(scenario))
        .expect_err("the broken rule goes unnoticed");
    assert!(message.contains(violation), "{flaw:?}: {message}");
}

impl Script {
    /// All replicas have one committed record, of key 0, and know that it is committed.
    pub fn start(plan: Plan) -> Self {
        let cluster = Cluster::start(plan);
        let script = Self {
            key: cluster.keys()[0],
            cluster,
        };
        script.run_for(500);
        script.commit(Batch::plain(vec![(0, Some(0))]));
        script.run_until("the replicas converge", || script.has_converged(script.key));
        script
    }

    pub fn send_and_wait(&self, request: Request) -> Response {
        let (world, key, leader) = (Rc::clone(self), self.key, self.partition(self.key).leader);
        self.block_on(
            CLIENTS,
            async move { world.call(leader, key, request).await },
        )
    }

    #[track_caller]
    pub fn commit(&self, batch: Batch) -> Offset {
        self.send_and_wait(Request::Produce(batch, Acks::All))
            .unwrap()
    }

    /// Appends with `acks=1`, and leaves time for the followers to fetch.
    #[track_caller]
    pub fn append(&self) {
        self.send_and_wait(Request::Produce(self.record(), Acks::Leader))
            .unwrap();
        self.run_for(500);
    }

    /// Has node 2 send the marker to the leader, as a coordinator does. Returns whether it is committed.
    pub fn send_marker(&self, marker: StampedMarker) -> bool {
        let (broker, leader) = (
            self.broker(NodeId(2)).unwrap(),
            self.partition(self.key).leader,
        );
        let outcomes = (broker.shards_handle()).spawn_on(ShardId(0), move |it| {
            Box::pin(send_to(Rc::clone(it.coordinators()), leader, vec![marker]))
        });
        self.run_until("the marker has an outcome", || !outcomes.is_empty());
        matches!(outcomes.recv().unwrap()[..], [MarkerOutcome::Committed])
    }

    /// Returns the marker that a coordinator would send now.
    pub fn marker(&self, producer: ProducerSession, result: TransactionResult) -> StampedMarker {
        let serial = MarkerSerial {
            coordinator_epoch: 0,
            broker_epoch: BrokerEpoch(0),
            number: self.ledger.next_number(),
        };
        let stamp = MarkerStamp {
            leader_epoch: self.partition(self.key).leader_epoch,
            coordinator_partition: 0,
            serial,
        };
        StampedMarker {
            key: self.key,
            marker: EndMarker {
                producer,
                result,
                coordinator_epoch: 0,
            },
            stamp,
        }
    }

    pub fn record(&self) -> Batch {
        Batch::plain(vec![(1, Some(self.below(1_000_000)))])
    }

    pub fn replica(&self, node: i32) -> Replica {
        self.broker(NodeId(node))
            .unwrap()
            .replica(self.key)
            .unwrap()
    }

    pub fn power_off(&self, node: i32) {
        self.stop_node(NodeId(node), Stop::PowerLoss);
    }

    /// Holds back the leader's responses to the follower.
    pub fn hold_responses(&self, leader: i32, follower: i32) {
        self.hold((NodeId(leader), NodeId(follower), Kind::Response));
    }

    /// Holds back the follower's fetches and progress.
    pub fn hold_progress(&self, follower: i32, leader: i32) {
        self.hold((NodeId(follower), NodeId(leader), Kind::Request));
    }

    pub fn isr(&self) -> Vec<i32> {
        self.partition(self.key)
            .isr
            .iter()
            .map(|node| node.0)
            .collect()
    }

    #[track_caller]
    pub fn wait_for(&self, leader: i32, isr: &[i32]) {
        self.run_until("leader and ISR are as expected", || {
            self.partition(self.key).leader.0 == leader && self.isr() == isr
        });
        self.run_for(50);
    }

    /// Ends all faults, and checks that the replicas agree.
    pub fn finish(&self) {
        self.heal();
        self.check_convergence();
    }
}

#[test]
fn every_planted_flaw_has_a_scenario() {
    let folder = std::fs::read_dir(env!("CARGO_MANIFEST_DIR")).unwrap();
    let sources = folder.filter_map(|it| std::fs::read_to_string(it.unwrap().path()).ok());
    let code: String = sources.collect::<String>().split_whitespace().collect();
    let lines = include_str!("../engine/partition/flaws.rs").lines();
    let names = lines.filter_map(|it| it.trim().strip_suffix(','));
    let mut names: Vec<_> = names
        .filter(|it| it.chars().all(char::is_alphanumeric))
        .collect();
    assert!(names.contains(&"AckBeforeCommit"));
    names.retain(|it| !code.contains(&format!("Flaw::{it}")));
    assert!(names.is_empty(), "no scenario catches {names:?}");
}
