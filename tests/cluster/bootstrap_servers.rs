//! Nodes that have `controller.quorum.bootstrap.servers` instead of a list of voters.

use serde_json::json;

use crate::harness::node::CONTROLLER_PORT;
use crate::harness::{Cluster, wait_equal};
use crate::support::calls;

pub fn set_servers(cluster: &mut Cluster, node: i32, servers: &[i32]) {
    let address = |id: &i32| cluster[*id].address(CONTROLLER_PORT).to_string();
    let list = servers.iter().map(address).collect::<Vec<_>>().join(",");
    cluster[node].set("controller.quorum.voters", "");
    cluster[node].set("controller.quorum.bootstrap.servers", &list);
}

#[test]
#[ignore = "gate, release"]
fn empty_nodes_form_one_cluster_which_wiped_and_new_nodes_join() {
    let mut cluster = Cluster::configure(3, None, &[("offsets.topic.replication.factor", "4")]);
    for id in 1..=3 {
        set_servers(&mut cluster, id, &[id, id % 3 + 1, (id + 1) % 3 + 1]);
    }
    cluster.revive();
    cluster.wait_healthy();
    cluster[2].wait_log(&["`offsets.topic.replication.factor` is 4", "has 3 brokers"]);
    let cluster_id = cluster[1].metadata().cluster_id;
    cluster.create("t", &[1, 2, 3], &[]);
    cluster.write("t", "before");

    // The node that founded the cluster.
    cluster[1].kill();
    cluster[1].wipe();
    cluster[1].start();
    cluster.wait_state("t", cluster.leader("t").id, &[1, 2, 3]);

    // One server is enough, and it need not be the controller.
    let follower = cluster.controller() % 3 + 1;
    cluster.add_node(3).set("process.roles", "broker");
    set_servers(&mut cluster, 4, &[follower]);
    cluster[4].start();

    // An empty node cannot take the place of a stopped voter.
    cluster[3].kill();
    cluster.add_node(3).set("node.id", "3");
    cluster[5].set("process.roles", "broker");
    set_servers(&mut cluster, 5, &[1, 2]);
    cluster[5].spawn();
    assert_eq!(cluster[5].wait_exit(), Some(1));
    cluster[5].wait_log(&["duplicate node id"]);
    cluster.nodes.pop();
    cluster[3].start();

    cluster.end_all(libc::SIGKILL);
    cluster.revive();
    // A node is ready before it is back in the ISR.
    for node in &cluster.nodes {
        wait_equal("the size of the ISR", 3, || {
            let topic = calls::describe_topic(&mut node.wire(), "t");
            topic.partitions[0].isr_nodes.len()
        });
    }
    cluster.write("t", "after");
    assert_eq!(cluster.read("t"), ["before", "after"]);
    for node in &cluster.nodes {
        assert_eq!(node.metadata().cluster_id, cluster_id);
        assert_eq!(node.status()["quorum"]["voters"], json!([1, 2, 3]));
        wait_equal("the learners", json!([4]), || {
            node.status()["quorum"]["learners"].take()
        });
        assert!(!node.log().contains("disagree"), "{}", node.log());
    }
}

#[test]
#[ignore = "gate"]
fn a_node_that_lists_only_itself_starts_alone_and_others_join_it() {
    let mut cluster = Cluster::configure(3, None, &[]);
    // Not the lowest id, which would found the cluster if all were listed.
    for id in 1..=3 {
        set_servers(&mut cluster, id, &[2]);
    }
    cluster[2].start();
    let cluster_id = cluster[2].metadata().cluster_id;
    cluster.create("t", &[2], &[]);
    cluster.write("t", "alone");
    cluster[2].stop();
    cluster[2].start();
    cluster[2].kill();
    cluster[2].start();

    cluster.revive();
    assert_eq!(cluster[1].metadata().cluster_id, cluster_id);
    for id in [1, 3] {
        cluster.run(&format!("cluster add-voter {id}"));
    }
    cluster.run("topic alter t --replication-factor 3");
    cluster[2].kill();
    cluster.write("t", "without the founder");
    cluster[2].start();
    cluster.wait_healthy();
    assert_eq!(cluster.read("t"), ["alone", "without the founder"]);
}
