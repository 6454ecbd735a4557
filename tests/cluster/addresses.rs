//! Nodes that change their addresses, and nodes that cannot reach the quorum and say why.

use std::net::TcpListener;
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::BaseConsumer;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::harness::names::Names;
use crate::harness::node::{ADMIN_PORT, CLIENT_PORT, CONTROLLER_PORT, INTERNAL_PORT, Node};
use crate::harness::security::{APP, PeerListener, Peers};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::support::skip;

const SETTINGS: &[(&str, &str)] = &[("broker.session.timeout.ms", "3000")];
const TOPIC: &str = "t";

/// One librdkafka producer and one consumer, which live through all changes.
struct Clients {
    producer: BaseProducer<Deliveries>,
    deliveries: Deliveries,
    consumer: BaseConsumer,
    count: usize,
}

impl Clients {
    fn new(bootstrap: &str) -> Self {
        let (mut config, deliveries) = (clients::config(bootstrap), Deliveries::default());
        config.set("enable.idempotence", "true");
        Self {
            producer: clients::producer(&config, &deliveries),
            deliveries,
            consumer: clients::consumer(bootstrap, TOPIC, 1),
            count: 0,
        }
    }

    fn write(&mut self) {
        let value = self.count.to_string();
        let record = BaseRecord::with_opaque_to(TOPIC, Box::new(self.count));
        clients::send(&self.producer, record.payload(value.as_bytes()));
        self.count += 1;
    }

    /// Asserts that the next record is the one written last.
    fn read(&self) {
        self.producer.flush(TIMEOUT).unwrap();
        assert_eq!(self.deliveries.acknowledged_count(), self.count);
        let expected = (self.count - 1).to_string();
        clients::consume(&self.consumer, 1, TIMEOUT, |message| {
            assert_eq!(message.payload(), Some(expected.as_bytes()));
        });
    }
}

/// The address in the node's subnet that ends in `last`.
fn sibling(node: &Node, last: i32) -> String {
    format!("{}.{last}", node.host.rsplit_once('.').unwrap().0)
}

/// Takes effect at the node's next start.
pub fn bind_at(node: &mut Node, last: i32) {
    node.host = sibling(node, last);
    node.set("listeners", &node.listeners());
    let admin = node.address(ADMIN_PORT).to_string();
    node.set("ringmain.admin.listener", &admin);
}

fn wait_reason(node: &Node, words: &str) -> String {
    node.wait_log(&["listening for the metadata quorum"]);
    wait_for(words, || match node.get("/readyz") {
        (503, reason) if reason.contains(words) => Ok(reason),
        other => Err(other),
    })
}

fn assert_no_duplicate_was_blamed(cluster: &Cluster) {
    for node in &cluster.nodes {
        assert!(!node.log().contains("duplicate"), "{}", node.log());
    }
}

#[test]
#[ignore = "gate, release"]
fn librdkafka_writes_and_reads_through_changes_of_all_addresses() {
    let mut cluster = Cluster::start(SETTINGS);
    cluster.create(TOPIC, &[1, 2, 3], &[]);
    let addresses = |cluster: &Cluster, lasts: [i32; 3], port: u16| {
        lasts.map(|last| format!("{}:{port}", sibling(&cluster[1], last)))
    };
    let all = [[1, 2, 3], [11, 12, 13], [21, 22, 23]];
    let bootstrap = all.map(|it| addresses(&cluster, it, CLIENT_PORT).join(","));
    let mut clients = Clients::new(&bootstrap.join(","));
    clients.write();
    clients.read();

    // One by one, each with the final list.
    let [a, b, c] = addresses(&cluster, all[1], CONTROLLER_PORT);
    for id in 1..=3 {
        cluster[id].stop();
        clients.write();
        bind_at(&mut cluster[id], 10 + id);
        cluster[id].set("controller.quorum.voters", &format!("1@{a},2@{b},3@{c}"));
        cluster[id].start();
        cluster.wait_healthy();
        clients.read();
    }

    // All at once after a crash: to new addresses, then to each other's.
    for lasts in [all[2], [22, 23, 21]] {
        cluster.end_all(libc::SIGKILL);
        clients.write();
        let servers = addresses(&cluster, lasts, CONTROLLER_PORT).join(",");
        for (node, last) in cluster.nodes.iter_mut().zip(lasts) {
            bind_at(node, last);
            node.set("controller.quorum.voters", "");
            node.set("controller.quorum.bootstrap.servers", &servers);
        }
        cluster.revive();
        cluster.wait_healthy();
        clients.read();
    }
    assert_no_duplicate_was_blamed(&cluster);
    cluster.stop_and_compare(&[]);
}

/// Three nodes that know each other only as `node-1.test` to `node-3.test`.
fn with_names() -> Option<(Names, Cluster)> {
    let unsupported = |reason: &String| skip::unsupported(&skip::current_test(), reason);
    let names = Names::enter().inspect_err(unsupported).ok()?;
    let mut cluster = Cluster::configure(3, None, SETTINGS);
    let voters = [1, 2, 3].map(|id| format!("{id}@node-{id}.test:{CONTROLLER_PORT}"));
    for node in &mut cluster.nodes {
        let advertised = node.listeners().replace(&node.host, &name(node));
        node.set("advertised.listeners", &advertised);
        node.set("controller.quorum.voters", &voters.join(","));
    }
    Some((names, cluster))
}

fn name(node: &Node) -> String {
    format!("node-{}.test", node.id)
}

fn publish(names: &Names, cluster: &Cluster) {
    names.set(cluster.nodes.iter().map(|it| (name(it), it.host.clone())));
}

#[test]
#[ignore = "gate, release"]
fn nodes_take_each_others_addresses_and_dns_follows_later() {
    let Some((names, mut cluster)) = with_names() else {
        return;
    };
    publish(&names, &cluster);
    cluster.revive();
    cluster.wait_healthy();
    cluster.create(TOPIC, &[1, 2, 3], &[]);
    let mut clients = Clients::new(&format!(
        "node-1.test:{CLIENT_PORT},node-3.test:{CLIENT_PORT}"
    ));
    clients.write();
    clients.read();

    for (moved, reason) in [
        (&[(1, 2), (2, 1)][..], "(node 2 answers there)"),
        (&[(1, 11), (2, 12), (3, 13)], "(connection refused)"),
    ] {
        for (id, last) in moved {
            cluster[*id].kill();
            bind_at(&mut cluster[*id], *last);
        }
        cluster.nodes.iter_mut().for_each(Node::revive);
        wait_until("the admin ports", || {
            let mut admins = cluster.nodes.iter().map(|it| it.address(ADMIN_PORT));
            admins.all(|it| std::net::TcpStream::connect(it).is_ok())
        });
        wait_reason(&cluster[3], reason);
        clients.write();
        publish(&names, &cluster);
        cluster.revive();
        cluster.wait_healthy();
        clients.read();
    }
    assert_no_duplicate_was_blamed(&cluster);
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn every_address_of_a_name_is_tried() {
    let Some((names, mut cluster)) = with_names() else {
        return;
    };
    // Each name has all nodes' addresses, one where nothing listens, and one that accepts and stays silent.
    let [closed, silent] = [20, 21].map(|last| sibling(&cluster[1], last));
    let _silent =
        [CONTROLLER_PORT, INTERNAL_PORT].map(|port| TcpListener::bind((&*silent, port)).unwrap());
    let mut addresses = vec![closed, silent];
    addresses.extend(cluster.nodes.iter().map(|it| it.host.clone()));
    let entries_of = |node: &Node| {
        let name = name(node);
        addresses.iter().map(move |it| (name.clone(), it.clone()))
    };
    names.set(cluster.nodes.iter().flat_map(entries_of));
    cluster.revive();
    cluster.create(TOPIC, &[3, 2, 1], &[("min.insync.replicas", "3")]);
    cluster.write(TOPIC, "on all three");
    let listed = cluster.run(&format!("topic list --bootstrap node-2.test:{CLIENT_PORT}"));
    assert!(listed.lines().any(|it| it.starts_with(TOPIC)), "{listed}");
}

#[test]
#[ignore = "gate, release"]
fn a_broker_whose_only_voter_is_another_node_waits_for_it_and_joins() {
    let mut cluster = Cluster::configure(3, None, &[]);
    let (voter, address) = (cluster.voters(1), cluster[1].address(CONTROLLER_PORT));
    for id in [2, 3] {
        let node = &mut cluster[id];
        let controller = format!("CONTROLLER://{},", node.address(CONTROLLER_PORT));
        if id == 2 {
            // As in Kafka's file for a broker.
            node.set("listeners", &node.listeners().replace(&controller, ""));
        }
        node.set("process.roles", "broker");
        node.set("controller.quorum.voters", &voter);
        node.spawn();
        wait_reason(node, &format!("node 1 at {address} does not answer"));
        assert!(!node.has_ready_line() && !node.data_dir.join("ringmain.json").exists());
    }
    cluster[1].set("controller.quorum.voters", &voter);
    cluster[1].set("controller.quorum.bootstrap.servers", &address.to_string());
    cluster.revive();
    cluster.create(TOPIC, &[2, 3, 1], &[]);
    cluster.write(TOPIC, "before");
    // It comes back on another port.
    cluster[2].kill();
    cluster[2].start();
    wait_equal("the cluster ids", [true; 2], || {
        [2, 3].map(|id| cluster[id].metadata().cluster_id == cluster[1].metadata().cluster_id)
    });
    assert_eq!(cluster.read(TOPIC), ["before"]);
}

#[test]
fn a_single_node_with_data_stays_alone_whatever_voter_its_file_names() {
    let mut cluster = Cluster::configure(1, None, &[("min.insync.replicas", "1")]);
    cluster[1].start();
    cluster.create(TOPIC, &[1], &[]);
    cluster.write(TOPIC, "alone");
    cluster[1].stop();
    let other = format!("7@{}:{CONTROLLER_PORT}", sibling(&cluster[1], 7));
    cluster[1].set("controller.quorum.voters", &other);
    cluster[1].set("process.roles", "broker");
    cluster[1].start();
    cluster[1].wait_log(&["`controller.quorum.voters` is ignored"]);
    assert_eq!(cluster.read(TOPIC), ["alone"]);
}

#[test]
#[ignore = "gate, release"]
fn nodes_missing_from_super_users_say_so_in_few_warnings() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [
        ("authorizer.class.name", authorizer),
        ("super.users", "User:admin"),
    ];
    let mut cluster = Cluster::configure(3, None, &settings);
    cluster.nodes.iter_mut().for_each(Node::spawn);
    for node in &cluster.nodes {
        wait_reason(node, "User:ANONYMOUS lacks ClusterAction");
        node.wait_log(&["not ready", "lacks ClusterAction", "super.users"]);
    }
    // This tests behaviour over time: by now, unlimited warnings would fill hundreds of lines, and a duplicate node
    // would have been blamed.
    std::thread::sleep(Duration::from_secs(6));
    for node in &cluster.nodes {
        let log = node.log();
        assert!(log.matches("ClusterAction").count() <= 15, "{log}");
    }
    assert_no_duplicate_was_blamed(&cluster);
}

#[test]
#[ignore = "gate, release"]
fn a_node_that_the_controller_reaches_but_rejects_reports_why() {
    let mut cluster = Cluster::configure(3, None, &[]);
    cluster.secure(Peers::PlainAndTls);
    cluster.revive();
    cluster.wait_healthy();
    cluster[3].stop();
    cluster.set_identity(3, PeerListener::Controller, APP);
    cluster[3].spawn();
    cluster[3].wait_log(&["not ready", "register", "User:app lacks ClusterAction"]);
    wait_reason(&cluster[3], "User:[hidden] lacks ClusterAction");
}
