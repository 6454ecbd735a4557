//! A node's stalled cluster links and failing object store, for `/v1/status`, `cluster status` and the console.
//!
//! They never affect readiness: the node still serves, and a standby is needed most when its source is down.

use serde::{Deserialize, Serialize};

use super::state::AdminState;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemoteKind {
    LinkStalled,
    ObjectStoreFailing,
}

/// Its fields are also those of a problem in `/v1/overview`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteProblem {
    pub kind: RemoteKind,
    /// For a cluster link, the text is the same on all nodes.
    pub summary: String,
}

impl RemoteKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::LinkStalled => "link_stalled",
            Self::ObjectStoreFailing => "object_store_failing",
        }
    }

    /// Commands in the text are enclosed in backticks.
    pub(crate) fn action(self) -> &'static str {
        match self {
            Self::LinkStalled => {
                "A failover would lose what is not copied. `ringmain link status` has the cause."
            }
            Self::ObjectStoreFailing => {
                "Disks fill while uploads fail, and uploaded records may be unreadable. See `ringmain tier status` and the node's log."
            }
        }
    }
}

impl RemoteProblem {
    pub fn all(state: &AdminState) -> Vec<Self> {
        let node = state.metrics().node();
        let object_store = node.tier().failure().map(|reason| Self {
            kind: RemoteKind::ObjectStoreFailing,
            summary: format!(
                "The object store fails on node {}: {reason}",
                state.node_id()
            ),
        });
        let links = node.links();
        let stalled = (links.iter())
            .filter(|(_, it)| it.problems > 0 || it.stopped_partitions > 0)
            .map(|(name, _)| Self {
                kind: RemoteKind::LinkStalled,
                summary: format!("Link {name} does not copy everything"),
            });
        stalled.chain(object_store).collect()
    }
}
