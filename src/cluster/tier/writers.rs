//! Which processes write a cluster's objects. A copy of a cluster has the original's id and repeats its epochs, so only
//! these objects tell the two apart. They have the format of a [catalog](super::catalog).
//!
//! ```text
//! writers/CLUSTER_ID/NODE.DIRECTORY_ID.INCARNATION   the Heartbeat of one process
//! writers/CLUSTER_ID/adopted-by.OTHER_CLUSTER_ID     the ids of the topics whose objects that cluster has adopted
//! ```
//!
//! **Invariant:** a process writes its heartbeat before its first upload, and lists the heartbeats after the keys that it
//! deletes. So it deletes no upload of a writer that it has not seen.

pub mod tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::catalog;
use super::store::{Store, StoreError};
use ringmain_base::NodeId;
use ringmain_base::sync::lock;

pub const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(5);
const ADOPTED_BY: &str = "adopted-by.";

/// One process of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Writer {
    pub node: NodeId,
    pub directory_id: String,
    pub incarnation: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Rises with each one.
    pub sequence: u64,
    /// The last sequence that is durable in the writer's data directory. A copy of that directory has a lower one.
    pub durable_sequence: u64,
    pub interval_ms: u64,
}

fn prefix(cluster_id: &str) -> String {
    format!("writers/{cluster_id}")
}

pub fn adoption_key(cluster_id: &str, adopter: &str) -> String {
    format!("{}/{ADOPTED_BY}{adopter}", prefix(cluster_id))
}

impl Writer {
    pub fn key(&self, cluster_id: &str) -> String {
        let (node, directory, incarnation) = (self.node, &self.directory_id, self.incarnation);
        format!("{}/{node}.{directory}.{incarnation}", prefix(cluster_id))
    }

    fn of_name(name: &str) -> Option<Self> {
        let (node, rest) = name.split_once('.')?;
        let (directory_id, incarnation) = rest.rsplit_once('.')?;
        Some(Self {
            node: NodeId(node.parse().ok()?),
            directory_id: directory_id.to_owned(),
            incarnation: incarnation.parse().ok()?,
        })
    }
}

/// After this time without a change, the writer counts as stopped.
pub fn timeout_of(heartbeat: Option<Heartbeat>) -> Duration {
    let interval = heartbeat.map_or(Duration::MAX, |it| Duration::from_millis(it.interval_ms));
    2 * interval.min(HEARTBEAT_INTERVAL_MAX) + Duration::from_secs(2)
}

/// What the store lists for one cluster.
#[derive(Debug, Default)]
pub struct Writers {
    pub processes: BTreeSet<Writer>,
    /// Cluster ids.
    pub adopters: Vec<String>,
}

impl Writers {
    pub async fn list(store: &impl Store, cluster_id: &str) -> Result<Self, StoreError> {
        let mut found = Self::default();
        for listed in store.list(prefix(cluster_id)).await? {
            let name = listed.key.rsplit('/').next().unwrap_or_default();
            match name.strip_prefix(ADOPTED_BY) {
                _ if listed.is_unfinished() => {}
                Some(adopter) => found.adopters.push(adopter.to_owned()),
                None => found.processes.extend(Writer::of_name(name)),
            }
        }
        Ok(found)
    }
}

/// `None` for one that is damaged, or was deleted after its listing.
pub(crate) type Heartbeats = BTreeMap<Writer, Option<Heartbeat>>;

pub async fn load_heartbeats(
    store: &impl Store,
    cluster_id: &str,
    writers: BTreeSet<Writer>,
) -> Result<Heartbeats, StoreError> {
    let mut found = Heartbeats::new();
    for writer in writers {
        let heartbeat = catalog::load_if_intact(store, writer.key(cluster_id)).await?;
        found.insert(writer, heartbeat);
    }
    Ok(found)
}

/// What a node may do to the store, beside reading. Each level includes those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// It does not know the writers yet, the store may be the wrong one, or another cluster has adopted the objects.
    #[default]
    Read,
    /// There is another writer, so it only adds keys.
    Add,
    /// It cannot tell yet whether an earlier process has stopped.
    Overwrite,
    Delete,
}

/// The outcome of a node's last check of the writers.
#[derive(Debug, Clone, Default)]
pub struct Permission {
    pub access: Access,
    /// A node that finds another writer sends no heartbeat until it has something to upload. So an idle copy does not
    /// disturb the original.
    pub is_silent: bool,
    /// Those that `access` takes into account.
    pub writers: BTreeSet<Writer>,
}

/// Shares a node's [`Permission`] between its threads.
#[derive(Debug, Default)]
pub struct WriteGuard(Mutex<Guarded>, tokio::sync::Notify);

#[derive(Debug, Default)]
struct Guarded {
    permission: Permission,
    is_upload_requested: bool,
}

impl WriteGuard {
    pub fn set(&self, permission: Permission) {
        lock(&self.0).permission = permission;
        self.1.notify_waiters();
    }

    pub async fn writable(&self) {
        let mut changed = self.1.notified();
        while self.access() == Access::Read {
            changed.await;
            changed = self.1.notified();
        }
    }

    pub fn access(&self) -> Access {
        lock(&self.0).permission.access
    }

    /// Whether the node may upload. A silent one may after its next check.
    pub fn request_upload(&self) -> bool {
        let mut guarded = lock(&self.0);
        guarded.is_upload_requested = true;
        guarded.permission.access >= Access::Add && !guarded.permission.is_silent
    }

    pub fn is_upload_requested(&self) -> bool {
        lock(&self.0).is_upload_requested
    }

    /// Whether the node has that access, and no writer has appeared since its last check.
    pub async fn confirm(
        &self,
        needed: Access,
        store: &impl Store,
        cluster_id: &str,
    ) -> Result<bool, StoreError> {
        if self.access() < needed {
            return Ok(false);
        }
        let listed = Writers::list(store, cluster_id).await?;
        let permission = &lock(&self.0).permission;
        Ok(permission.access >= needed
            && listed.adopters.is_empty()
            && listed.processes.is_subset(&permission.writers))
    }
}
