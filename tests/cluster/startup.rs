//! Forming a cluster, its listeners, and `cluster dev`.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use serde_json::json;

use crate::harness::node::{CLIENT_PORT, CONTROLLER_PORT, Node, signal};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_for, wait_until};
use crate::support::wire::{Wire, decode_response, encode_request};
use crate::support::{broker_binary, calls, temp_dir, two_cores, wait};

#[test]
#[ignore = "gate, release"]
fn nodes_start_in_any_order_and_say_whom_they_wait_for() {
    for [first, second, last] in [[3, 2, 1], [1, 3, 2]] {
        let mut cluster = Cluster::configure(3, None, &[]);
        let missing = cluster[last].address(CONTROLLER_PORT).to_string();
        for id in [first, second] {
            cluster[id].spawn();
            cluster[id].wait_log(&["waiting for a quorum", &missing]);
            let (code, reason) = cluster[id].get("/readyz");
            assert!(code == 503 && reason.contains(&missing), "{code} {reason}");
            assert!(!cluster[id].has_ready_line());
        }
        cluster.revive();
        cluster.wait_healthy();
        for node in &cluster.nodes {
            wait_equal("/readyz", 200, || node.get("/readyz").0);
            assert_eq!(node.metadata().cluster_id, cluster[1].metadata().cluster_id);
            assert_eq!(node.status()["quorum"]["voters"], json!([1, 2, 3]));
        }
    }
}

#[test]
#[ignore = "gate, release"]
fn a_majority_restarts_a_cluster_whose_nodes_were_all_killed() {
    let mut cluster = Cluster::start(&[("broker.session.timeout.ms", "3000")]);
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "before");
    cluster.end_all(libc::SIGKILL);
    cluster[3].spawn();
    cluster[2].start();
    cluster[3].wait_ready();
    wait_equal("the ISR's size", 2, || {
        calls::describe_topic(&mut cluster.leader("t").wire(), "t").partitions[0]
            .isr_nodes
            .len()
    });
    cluster.write("t", "after");
    assert_eq!(cluster.read("t"), ["before", "after"]);
    cluster.revive();
    cluster.stop_and_compare(&[]);
}

#[test]
#[ignore = "gate, release"]
fn metadata_lists_a_broker_throughout_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start(&[]);
    cluster.end_all(libc::SIGTERM);
    cluster.nodes.iter_mut().for_each(Node::spawn);
    let request = encode_request(12, 1, &MetadataRequest::default());
    // Poll rapidly, because a node is registered but fenced only for the duration of one metadata write.
    let first_response = |node: &Node| {
        let end = Instant::now() + TIMEOUT;
        loop {
            let response = Wire::try_connect(node.address(CLIENT_PORT)).and_then(|mut wire| {
                wire.send_frame(&request)?;
                wire.read_frame()
            });
            match response {
                Ok(frame) => return decode_response::<MetadataRequest>(12, 1, frame),
                Err(error) => assert!(Instant::now() < end, "{error}"),
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    std::thread::scope(|scope| {
        for node in &cluster.nodes {
            scope.spawn(move || assert_ne!(first_response(node).brokers, []));
        }
    });
}

#[test]
#[ignore = "gate, release"]
fn a_broker_that_is_no_voter_joins_and_leads() {
    let mut cluster = Cluster::start(&[]);
    cluster.add_node(3).set("process.roles", "broker");
    cluster[4].start();
    cluster.create("t", &[4, 1, 2], &[]);
    cluster.write("t", "a");
    assert_eq!(cluster[4].status()["quorum"]["learners"], json!([4]));
    cluster[4].kill();
    assert_eq!(cluster.read("t"), ["a"]);
}

#[test]
#[ignore = "gate, release"]
fn clients_get_the_addresses_of_the_listener_that_they_came_by() {
    const OUTSIDE_PORT: u16 = 19096;
    let mut cluster = Cluster::configure(3, None, &[]);
    for node in &mut cluster.nodes {
        let usual = node.listeners();
        node.set(
            "listeners",
            &format!("{usual},OUTSIDE://{}", node.address(OUTSIDE_PORT)),
        );
        node.set(
            "advertised.listeners",
            &format!("{usual},OUTSIDE://node-{}.invalid:9", node.id),
        );
    }
    cluster.revive();
    cluster.wait_healthy();
    let find = FindCoordinatorRequest::default().with_key(calls::text("group"));
    for (node, port) in cluster
        .nodes
        .iter()
        .flat_map(|it| [(it, CLIENT_PORT), (it, OUTSIDE_PORT)])
    {
        let expected = |id: i32| match port {
            OUTSIDE_PORT => format!("node-{id}.invalid:9"),
            _ => cluster[id].address(port).to_string(),
        };
        let mut wire = Wire::connect(node.address(port));
        let brokers = wire.call(12, &MetadataRequest::default()).brokers;
        assert_eq!(brokers.len(), 3);
        for it in brokers {
            assert_eq!(format!("{}:{}", it.host, it.port), expected(it.node_id.0));
        }
        let found = wait_for("a coordinator", || match wire.call(2, &find) {
            found if found.error_code == 0 => Ok(found),
            refused => Err(refused.error_code),
        });
        assert_eq!(
            format!("{}:{}", found.host, found.port),
            expected(found.node_id.0)
        );
    }
}

/// A `cluster dev` process, which stops its nodes if the test fails.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            signal(&self.0, libc::SIGTERM);
            wait(&mut self.0, TIMEOUT);
        }
    }
}

#[test]
fn cluster_dev_runs_three_nodes_until_ctrl_c() {
    let home = temp_dir();
    let log = home.path().join("log");
    let mut command = Command::new(broker_binary());
    command
        .args([
            "cluster",
            "dev",
            "--nodes",
            "3",
            "--port",
            "0",
            "--cores",
            &two_cores(),
        ])
        .args(["--set", "ringmain.commit.log.bytes=16777216", "--data-dir"])
        .arg(home.path().join("data"))
        .process_group(0)
        .stdout(Stdio::piped())
        .stderr(std::fs::File::create(&log).unwrap());
    let mut dev = Dev(command.spawn().unwrap());
    let mut lines = BufReader::new(dev.0.stdout.take().unwrap()).lines();
    let reader = std::thread::spawn(move || lines.next());
    wait_until("the ready line", || reader.is_finished());
    let read_log = || std::fs::read_to_string(&log).unwrap();
    let line = reader
        .join()
        .unwrap()
        .unwrap_or_else(|| panic!("{}", read_log()))
        .unwrap();
    let field = |name| {
        line.split(' ')
            .find_map(|it| it.strip_prefix(name))
            .expect(name)
    };
    let created = Command::new(broker_binary())
        .args(["topic", "create", "t", "--json", "-b", field("bootstrap=")])
        .output()
        .unwrap();
    let topic: serde_json::Value = serde_json::from_slice(&created.stdout).unwrap_or_default();
    assert_eq!(topic["replication_factor"], 3, "{created:?}");

    // SAFETY: a plain system call. Like a terminal, it signals the child's whole process group.
    unsafe { libc::killpg(dev.0.id() as i32, libc::SIGINT) };
    let code = wait(&mut dev.0, TIMEOUT).and_then(|status| status.code());
    assert_eq!(code, Some(0), "{}", read_log());
    for pid in field("pids=").split(',') {
        assert!(!Path::new("/proc").join(pid).exists(), "{pid} still runs");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_shutdown_that_waits_for_frozen_nodes_ends_at_its_timeout() {
    let mut cluster = Cluster::start(&[("ringmain.shutdown.timeout.ms", "200")]);
    cluster.run("topic create t -p 3 -r 3");
    cluster.wait_healthy();
    let stopped = cluster.controller() % 3 + 1;
    for node in cluster.nodes.iter_mut().filter(|it| it.id != stopped) {
        node.pause();
    }
    cluster[stopped].signal(libc::SIGTERM);
    assert_eq!(cluster[stopped].wait_exit(), Some(1));
    assert!(
        cluster[stopped]
            .log()
            .contains("longer than ringmain.shutdown.timeout.ms=200")
    );
    cluster.revive();
    cluster.wait_healthy();
}
