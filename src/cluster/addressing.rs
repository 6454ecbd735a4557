//! The destination of a message between controller listeners, and the check that a connection reaches that node.
//!
//! An address does not identify a node: after a restart another node may have its IP address, and DNS follows later.

use serde::{Deserialize, Serialize};

use ringmain_base::NodeId;
use ringmain_config::Endpoint;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Destination {
    pub address: Endpoint,
    /// `None` for a bootstrap server, which may be any node.
    pub node: Option<NodeId>,
}

/// A node's identity, which its controller listener sends on each connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    pub node: NodeId,
    /// `None` until the node has joined a cluster.
    pub cluster_id: Option<String>,
    /// The advertised address of its controller listener. `None` on a single node.
    pub address: Option<Endpoint>,
}

impl Destination {
    pub fn of(node: NodeId, address: Endpoint) -> Self {
        Self {
            address,
            node: Some(node),
        }
    }

    /// Checks the peer's greeting, `answered`. The error says why the connection must not be used.
    pub fn check(&self, own: &Greeting, answered: &Greeting) -> Result<(), String> {
        let foreign = answered
            .cluster_id
            .as_ref()
            .filter(|theirs| own.cluster_id.as_ref().is_some_and(|ours| ours != *theirs));
        let is_other_node = self.node.is_some_and(|it| it != answered.node);
        // If the peer advertises this very address, the configuration names another cluster. The quorum rejects that.
        let is_named = answered.address.as_ref() == Some(&self.address);
        match foreign {
            Some(id) if is_other_node || !is_named => Err(format!(
                "node {} of another cluster ({id:.32}) answers there",
                answered.node
            )),
            _ if is_other_node => Err(format!("node {} answers there", answered.node)),
            _ => Ok(()),
        }
    }
}

/// Accepts any node at the address.
impl From<Endpoint> for Destination {
    fn from(address: Endpoint) -> Self {
        Self {
            address,
            node: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_intended_node_passes_the_greeting_check() {
        let greeting = |node, cluster_id: Option<&str>, address: &str| Greeting {
            node: NodeId(node),
            cluster_id: cluster_id.map(str::to_owned),
            address: address.parse().ok(),
        };
        let own = greeting(1, Some("ours"), "a:1");
        let foreign = "node 2 of another cluster (theirs) answers there";
        for (meant, answered, expected) in [
            (Some(2), greeting(2, Some("ours"), "b:1"), None),
            (Some(2), greeting(2, Some("ours"), "alias:1"), None),
            (Some(2), greeting(2, None, "b:1"), None),
            (Some(2), greeting(2, Some("theirs"), "b:1"), None),
            (None, greeting(3, Some("ours"), "c:1"), None),
            (Some(2), own.clone(), Some("node 1 answers there")),
            (
                Some(2),
                greeting(3, None, "b:1"),
                Some("node 3 answers there"),
            ),
            (Some(2), greeting(2, Some("theirs"), "x:1"), Some(foreign)),
            (Some(3), greeting(2, Some("theirs"), "b:1"), Some(foreign)),
            (None, greeting(2, Some("theirs"), "x:1"), Some(foreign)),
        ] {
            let to = Destination {
                address: "b:1".parse().unwrap(),
                node: meant.map(NodeId),
            };
            let problem = to.check(&own, &answered).err();
            assert_eq!(problem.as_deref(), expected, "{meant:?} {answered:?}");
        }
    }
}
