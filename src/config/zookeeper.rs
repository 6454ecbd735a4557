//! Warnings for a node that has `zookeeper.connect` and no quorum. Several such nodes look like a cluster, but share
//! nothing.

pub const IGNORED: &str = "ringmain.zookeeper.ignored";

/// Setting names are in backticks.
pub const ACTION: &str = "Other brokers with the same ZooKeeper are separate clusters, with their own topics and records. \
    To form one cluster, list the nodes in `controller.quorum.voters`; to run alone, remove `zookeeper.connect`.";

pub fn summary(node_id: i32) -> String {
    format!("Node {node_id} ignores zookeeper.connect and runs alone")
}
