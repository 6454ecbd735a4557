//! A cluster under test. Each node has an address of its own, so all use the same ports.

pub mod background;
pub mod disk;
pub mod mock_s3;
pub mod names;
pub mod network;
pub mod node;
pub mod object_store;
pub mod reassigning;
pub mod registry;
pub mod replicas;
pub mod requests;
pub mod second_disk;
pub mod security;

use std::net::TcpListener;
use std::ops::{Index, IndexMut};
use std::process::Command;
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{broker_binary, temp_dir};
use network::Network;
use node::{CLIENT_PORT, CONTROLLER_PORT, Node};
use security::Security;

pub use crate::support::waiting::{TIMEOUT, wait_equal, wait_for, wait_until};

const SETTINGS: &[(&str, &str)] = &[
    ("process.roles", "broker,controller"),
    (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,OUTSIDE:PLAINTEXT",
    ),
    ("controller.listener.names", "CONTROLLER"),
    ("inter.broker.listener.name", "INTERNAL"),
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    // A slow or paused node stays unfenced. A killed node is fenced at once, because its port is closed.
    ("broker.session.timeout.ms", "20000"),
    ("ringmain.commit.log.bytes", "16777216"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("log.cleaner.backoff.ms", "200"),
    ("log.segment.delete.delay.ms", "100"),
    ("log.retention.check.interval.ms", "200"),
];

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub security: Option<Security>,
    /// Set in a fault run with tiered storage.
    pub store: Option<object_store::ObjectStore>,
    home: TempDir,
    subnet: String,
    /// Keeps other tests out of the subnet.
    _reservation: TcpListener,
}

impl Cluster {
    /// Three running nodes.
    pub fn start(settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::configure(3, None, settings);
        cluster.revive();
        cluster.wait_healthy();
        cluster
    }

    /// Voters that are not started yet; without a network, on loopback.
    pub fn configure(count: i32, network: Option<&Network>, settings: &[(&str, &str)]) -> Self {
        let reserve = |attempt| {
            let subnet = match network {
                Some(_) => network::SUBNET.to_owned(),
                None => format!("127.{}.{attempt}", 1 + std::process::id() % 250),
            };
            let reservation = TcpListener::bind(format!("{subnet}.254:{CLIENT_PORT}")).ok()?;
            Some((subnet, reservation))
        };
        let (subnet, reservation) = (0..=255).find_map(reserve).expect("a free subnet");
        let mut cluster = Self {
            nodes: Vec::new(),
            security: None,
            store: None,
            home: temp_dir(),
            subnet,
            _reservation: reservation,
        };
        for id in 1..=count {
            let node = cluster.add_node(count);
            if let Some(network) = network {
                node.wrapper = vec!["nsenter".into(), format!("--net={}", network.path(id))];
            }
            for (key, value) in settings {
                node.set(key, value);
            }
        }
        cluster
    }

    /// Configures a node with the next id, which lists the first `voters` nodes as voters.
    pub fn add_node(&mut self, voters: i32) -> &mut Node {
        let id = self.nodes.len() as i32 + 1;
        let mut node = Node::new(id, &self.subnet, self.home.path());
        for (key, value) in SETTINGS {
            node.set(key, value);
        }
        node.set("controller.quorum.voters", &self.voters(voters));
        self.nodes.push(node);
        &mut self[id]
    }

    pub fn voters(&self, count: i32) -> String {
        let voters = (1..=count).map(|id| format!("{id}@{}.{id}:{CONTROLLER_PORT}", self.subnet));
        voters.collect::<Vec<_>>().join(",")
    }

    /// Makes the first `brokers` nodes brokers without a controller listener, and the others the voters, without the
    /// settings for topics. Call it before the first start.
    pub fn dedicate_controllers(&mut self, brokers: i32) {
        let all = self.voters(self.nodes.len() as i32);
        let voters = Vec::from_iter(all.split(',').skip(brokers as usize)).join(",");
        for node in &mut self.nodes {
            node.set("controller.quorum.voters", &voters);
            if node.id <= brokers {
                node.set_only_role("broker");
            } else {
                node.set_only_role("controller");
                node.unset("min.insync.replicas");
                node.unset("default.replication.factor");
            }
        }
    }

    /// Puts the nodes into `rack-1` to `rack-3` in turn and lets consumers read from followers, from their next start.
    pub fn set_racks(&mut self) {
        for node in &mut self.nodes {
            node.set("broker.rack", &format!("rack-{}", (node.id - 1) % 3 + 1));
            node.set(
                "replica.selector.class",
                "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            );
        }
    }

    pub fn bootstrap(&self) -> String {
        let addresses = self
            .nodes
            .iter()
            .filter(|node| node.is_broker())
            .map(|node| node.address(CLIENT_PORT).to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    pub fn up(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_up())
    }

    pub fn brokers_up(&self) -> impl Iterator<Item = &Node> {
        self.up().filter(|node| node.is_broker())
    }

    /// Starts or resumes every node that is not up.
    pub fn revive(&mut self) {
        self.nodes.iter_mut().for_each(Node::revive);
        self.nodes.iter_mut().for_each(Node::wait_ready);
    }

    /// Signals all nodes at once and returns their exit codes.
    pub fn end_all(&mut self, signal: i32) -> Vec<Option<i32>> {
        self.nodes.iter_mut().for_each(|node| node.signal(signal));
        self.nodes.iter_mut().map(Node::wait_exit).collect()
    }

    /// The quorum's leader, once all nodes that are up agree on one of them.
    pub fn controller(&self) -> i32 {
        wait_for("one controller", || {
            let views: Vec<_> = self
                .up()
                .map(|node| node.status()["quorum"]["controller"].as_i64())
                .collect();
            let id = views[0].filter(|_| views.iter().all(|it| *it == views[0]));
            id.map(|id| id as i32)
                .filter(|id| self[*id].is_up())
                .ok_or(views)
        })
    }

    /// Waits until every node sees all brokers active, all ISRs full and no voter missing.
    pub fn wait_healthy(&self) {
        let is_dedicated = !self.nodes.iter().all(Node::is_broker);
        let learners = self
            .nodes
            .iter()
            .filter(|it| is_dedicated && it.is_broker_only());
        let learners: Vec<i32> = learners.map(|it| it.id).collect();
        let check = |node: &Node| {
            let status = node.status();
            let lists = ["brokers", "dedicated_controllers"].map(|key| status[key].as_array());
            let nodes = lists.into_iter().flatten().flatten();
            let is_healthy = nodes.filter(|it| it["state"] == "active").count() == self.nodes.len()
                && status["quorum"]["controller"].is_number()
                && status["quorum"]["learners"] == json!(learners)
                && status["under_replicated_partitions"] == json!([])
                && status["leaderless_partitions"] == json!([]);
            is_healthy
                .then_some(())
                .ok_or_else(|| format!("node {}: {status}", node.id))
        };
        wait_for("a healthy cluster", || {
            self.nodes.iter().try_for_each(check)
        });
        self.wait_reassigned();
    }

    pub fn wait_moving(&self) {
        wait_until("a running reassignment", || {
            self.json("cluster reassignments")["moves"] != json!([])
        });
    }

    /// A `ringmain` command against this cluster; `line` is split at spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(broker_binary());
        command
            .args(line.split(' '))
            .env("RINGMAIN_BOOTSTRAP", self.bootstrap());
        if let Some(security) = &self.security {
            command.env("RINGMAIN_COMMAND_CONFIG", &security.admin_config);
        }
        command
    }

    /// The output of a command that must succeed.
    pub fn run(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"))).expect("JSON")
    }
}

impl Index<i32> for Cluster {
    type Output = Node;

    fn index(&self, id: i32) -> &Node {
        &self.nodes[id as usize - 1]
    }
}

impl IndexMut<i32> for Cluster {
    fn index_mut(&mut self, id: i32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for node in &self.nodes {
            let log = node.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(10)..].join("\n");
            eprintln!("---- end of node-{}.log ----\n{tail}", node.id);
        }
        self.home.disable_cleanup(true);
        eprintln!("logs and data are kept in {}", self.home.path().display());
    }
}
