//! One of a node's two disks is far behind, though not stalled. The node has one core for both.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::harness::node::Node;
use crate::harness::{Cluster, wait_equal, wait_until};
use crate::power::filesystem::is_unavailable;
use crate::support::calls::LATEST;
use crate::support::skip::current_test;

const COMMIT_LOG_BYTES: usize = 4 << 20;
const REQUEST_BYTES: usize = 2 << 20;
/// The most unwritten bytes that a core buffers for a disk before it applies back-pressure.
const UNWRITTEN_BYTES_MAX: usize = COMMIT_LOG_BYTES + REQUEST_BYTES;
const TOPICS: [&str; 2] = ["a", "b"];
const ONE_COPY: &[(&str, &str)] = &[
    ("default.replication.factor", "1"),
    ("min.insync.replicas", "1"),
];

/// The last node has the two disks.
fn start(nodes: i32) -> Option<Cluster> {
    if is_unavailable(&current_test(), true) {
        return None;
    }
    let mut cluster = Cluster::configure(nodes, None, ONE_COPY);
    let node = &mut cluster[nodes];
    node.add_second_disk(256 << 20);
    node.set("ringmain.cores", "0");
    node.set("ringmain.commit.log.bytes", &COMMIT_LOG_BYTES.to_string());
    node.set("ringmain.network.in.bytes", &REQUEST_BYTES.to_string());
    node.set("socket.request.max.bytes", &REQUEST_BYTES.to_string());
    // A disk that counts as stalled would refuse appends instead.
    node.set("ringmain.log.dir.io.timeout.ms", "3600000");
    cluster.revive();
    Some(cluster)
}

/// Hangs the second disk of `node`, and fills its buffer with writes to `leader`. `write` must still complete writes to
/// the topic on the other disk.
fn assert_independent(leader: &Node, node: &Node, write: impl Fn(&str, i64)) {
    let is_slow = |topic: &&str| !node.on_second_disk(topic).is_empty();
    wait_equal("the topics on the second disk", 1, || {
        TOPICS.into_iter().filter(is_slow).count()
    });
    let (slow, idle): (Vec<_>, Vec<_>) = TOPICS.into_iter().partition(is_slow);
    write(slow[0], 0);
    node.second_disk().hang();
    let value = "a".repeat(512 << 10);
    for _ in 0..2 * UNWRITTEN_BYTES_MAX / value.len() {
        assert_eq!(leader.produce(slow[0], 1, 30_000, &value), 0);
    }
    wait_until("the memory for the slow disk is full", || {
        let metrics = node.get("/metrics").1;
        let mut lines = metrics.lines().filter(|it| it.contains("\"unwritten\""));
        lines.any(|it| {
            let bytes = it.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap();
            bytes > UNWRITTEN_BYTES_MAX as f64
        })
    });
    let written = catch_unwind(AssertUnwindSafe(|| {
        (0..3).for_each(|number| write(idle[0], number));
        assert!(!node.disk_is("stalled"));
    }));
    // A process cannot end during a hung operation.
    node.second_disk().heal();
    written.unwrap();
}

#[test]
#[ignore = "gate"]
fn a_followers_slow_disk_holds_up_no_partition_of_its_other_disk() {
    let Some(cluster) = start(2) else { return };
    cluster.wait_healthy();
    for topic in TOPICS {
        cluster.create(topic, &[1, 2], &[("min.insync.replicas", "2")]);
    }
    assert_independent(&cluster[1], &cluster[2], |topic, _| {
        assert_eq!(cluster[1].produce(topic, -1, 30_000, "a"), 0);
    });
}

#[test]
#[ignore = "gate"]
fn a_slow_disk_holds_up_no_mirror_on_another_disk() {
    let Some(target) = start(1) else { return };
    let mut source = Cluster::configure(1, None, ONE_COPY);
    source.revive();
    for topic in TOPICS {
        source.create(topic, &[1], &[]);
    }
    target.run(&format!("link create l --source {}", source.bootstrap()));
    assert_independent(&source[1], &target[1], |topic, number| {
        source.write(topic, "a");
        wait_equal("the copy", number + 1, || target.offset(topic, LATEST));
    });
}
