//! The settings of a simulated node, with timeouts short enough for runs of a few seconds.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{LazyLock, Once};
use std::time::Duration;

use super::balancing::NODE_TIMEOUT;
use super::control::address;
use super::world::World;
use ringmain_base::NodeId;
use ringmain_config::cluster::ControllerListener;
use ringmain_config::{BrokerConfig, Overrides};
use ringmain_storage::log::KeyHash;

pub const LISTENER: &str = "PLAINTEXT";
pub const HEARTBEAT_MS: u64 = 300;
pub const SESSION_TIMEOUT: Duration = Duration::from_millis(4 * HEARTBEAT_MS);
pub const GROUP_SESSION_TIMEOUT_MS: i32 = 2_000;

const FILE: &str = "node.id=1
listeners=PLAINTEXT://localhost:1,CONTROLLER://localhost:2
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=localhost:3
ringmain.memory.bytes=8589934592
auto.create.topics.enable=false
replica.fetch.backoff.ms=300
replica.socket.timeout.ms=10000
log.cleaner.dedupe.buffer.size=8192
ringmain.scrub.interval.ms=3000
group.initial.rebalance.delay.ms=100
group.min.session.timeout.ms=2000
group.consumer.session.timeout.ms=2000
group.consumer.min.session.timeout.ms=2000
group.consumer.heartbeat.interval.ms=500
group.consumer.min.heartbeat.interval.ms=500
group.streams.session.timeout.ms=2000
group.streams.min.session.timeout.ms=2000
group.streams.heartbeat.interval.ms=500
group.streams.min.heartbeat.interval.ms=500
group.streams.initial.rebalance.delay.ms=100
transaction.abort.timed.out.transaction.cleanup.interval.ms=500";

static DEFAULTS: LazyLock<BrokerConfig> = LazyLock::new(|| {
    let files = [(Path::new("simulated.properties"), FILE)];
    BrokerConfig::from_texts(&files, Overrides::default())
        .unwrap()
        .0
});

/// Creates the process's keys for hash functions, which must not depend on a run or change it.
pub fn prepare_process() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let create = || _ = (LazyLock::force(&DEFAULTS), KeyHash::of(b""));
        std::thread::spawn(create).join().unwrap();
    });
}

impl World {
    pub fn config_of(&self, node: NodeId) -> BrokerConfig {
        let (plan, interval_ms) = (&self.plan, || 300 + self.below(1_000));
        let numbers = [
            ("node.id", node.0 as u64),
            ("min.insync.replicas", plan.min_in_sync as u64),
            ("log.flush.interval.messages", plan.flush_messages),
            ("broker.heartbeat.interval.ms", HEARTBEAT_MS),
            (
                "broker.session.timeout.ms",
                SESSION_TIMEOUT.as_millis() as u64,
            ),
            ("replica.lag.time.max.ms", plan.replica_lag_ms_max),
            ("replica.fetch.max.bytes", plan.fetch_bytes_max as u64),
            (
                "replica.high.watermark.checkpoint.interval.ms",
                interval_ms(),
            ),
            ("log.retention.check.interval.ms", interval_ms()),
            ("log.cleaner.backoff.ms", interval_ms()),
            (
                "ringmain.scrub.bytes.per.second",
                u64::from(plan.scrubs) << 20,
            ),
        ];
        let switches = [
            (
                "unclean.leader.election.enable",
                plan.allows_unclean_election,
            ),
            // Scenarios without coordinators write the markers themselves.
            (
                "transaction.partition.verification.enable",
                plan.has_coordinators(),
            ),
        ];
        let mut entries = BTreeMap::from(numbers.map(|(key, it)| (key.to_owned(), it.to_string())));
        entries.extend(switches.map(|(key, it)| (key.to_owned(), it.to_string())));
        if plan.has_rack_selector {
            let class = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
            entries.insert("replica.selector.class".to_owned(), class.to_owned());
        }
        if let Some(balancing) = &plan.balancing {
            let settings = [
                ("broker.rack", balancing.rack_of(node)),
                ("ringmain.rebalance.mode", balancing.mode.to_owned()),
                (
                    "ringmain.rebalance.node.timeout.ms",
                    NODE_TIMEOUT.as_millis().to_string(),
                ),
            ];
            entries.extend(settings.map(|(key, it)| (key.to_owned(), it)));
        }
        let mut config = DEFAULTS.clone();
        config.node_id = node;
        let mut config = config.with_static(&entries);
        // Below the limit that the setting allows, so that its files are reused within a run.
        config.commit_log_bytes = 96 << 10;
        config.checkpoint_interval_ms =
            (plan.checkpoint_interval_ms).unwrap_or_else(|| self.pick(&[1_000, 3_000, 6_000]));
        let cluster = &mut config.cluster;
        cluster.voters = plan.nodes().map(|node| (node, address(node))).collect();
        cluster.bootstrap_servers.clear();
        cluster.controller_listener = Some(ControllerListener {
            bind: address(node),
            advertised: address(node),
        });
        cluster.leader_rebalance_interval = plan.returns_leaders.then_some(Duration::from_secs(1));
        config
    }
}
