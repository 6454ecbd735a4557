//! Which processes write a cluster's objects. A copy of a cluster has the original's id and repeats its epochs, so only
//! these objects tell the two apart. Their keys [rotate](super::rotation).
//!
//! ```text
//! writers/CLUSTER_ID/NODE.DIRECTORY_ID.INCARNATION   the Heartbeat of one process
//! writers/CLUSTER_ID/adopted-by.OTHER_CLUSTER_ID     the ids of the topics whose objects that cluster has adopted
//! ```
//!
//! **Invariant:** a process writes its heartbeat before its first upload, and lists the heartbeats after the keys that it
//! deletes. So it deletes no upload of a writer that it has not seen.
//!
//! **Invariant:** a node deletes and overwrites nothing while the object store has a heartbeat from a copy of its
//! cluster.

pub mod tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::rotation::{self, Folder, Found, Rotation};
use super::store::{Store, StoreError};
use ringmain_base::NodeId;
use ringmain_base::sync::lock;

pub const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The data directory of a node that has used an object store has this file.
pub const WRITER_FILE_NAME: &str = "tier-writer";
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
    /// Rises with each heartbeat.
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

/// The writers that the object store lists for one cluster.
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

/// The result of one read of a writer's heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sighting {
    /// `None` if it is damaged or denied, or was deleted after its listing.
    pub heartbeat: Option<Heartbeat>,
    /// Whether reading is denied, for example after the heartbeat's KMS key was disabled.
    pub(crate) is_denied: bool,
    /// `None` if it was deleted.
    pub modified_ms: Option<i64>,
    /// Whether the writer is known to rotate to a new key when one is refused, which release 0.3.0 does not do.
    pub rotates: bool,
}

impl Sighting {
    fn of(found: Found<Heartbeat>) -> Self {
        Self {
            is_denied: matches!(found.saved, Err(StoreError::Denied { .. })),
            modified_ms: Some(found.modified_ms),
            rotates: found.rotates(),
            heartbeat: found.saved.ok().map(|it| it.contents),
        }
    }

    /// Whether the writer has sent a heartbeat since `earlier`. The listing shows this even for an unreadable
    /// heartbeat.
    pub fn is_after(&self, earlier: &Self) -> bool {
        match (self.heartbeat, earlier.heartbeat) {
            (Some(now), Some(before)) => now != before,
            _ => self.modified_ms.is_some() && self.modified_ms != earlier.modified_ms,
        }
    }
}

pub type Heartbeats = BTreeMap<Writer, Sighting>;

pub async fn load_heartbeats(
    store: &impl Store,
    cluster_id: &str,
    writers: BTreeSet<Writer>,
) -> Result<Heartbeats, StoreError> {
    let mut all = Heartbeats::new();
    if writers.is_empty() {
        return Ok(all);
    }
    let folder = Folder::list(store, &prefix(cluster_id)).await?;
    for writer in writers {
        let found = folder.load(store, &writer.key(cluster_id)).await?;
        all.insert(writer, found.map(Sighting::of).unwrap_or_default());
    }
    Ok(all)
}

/// An unchanging heartbeat proves that its writer has stopped only if the object store would accept the next one. This
/// tests that by rewriting the heartbeat as its writer would.
pub async fn repeat_heartbeat(
    store: &impl Store,
    key: String,
    last: &Sighting,
    now_ms: i64,
) -> Result<(), StoreError> {
    if last.modified_ms.is_none() {
        Ok(())
    } else if last.rotates {
        let mut rotation = Rotation::new(key);
        rotation.save(store, &last.heartbeat, now_ms).await
    } else {
        let bytes = rotation::encode(&last.heartbeat, now_ms, 0);
        store.put(key, bytes).await
    }
}

/// Returns a writer whose heartbeat is denied, and whose data directory has sent no later one. A disabled KMS key also
/// blocks writes, so the writer may still be running.
pub fn locked_out(heartbeats: &Heartbeats) -> Option<&Writer> {
    let has_successor = |writer: &Writer, seen: &Sighting| {
        heartbeats.iter().any(|(other, later)| {
            other.directory_id == writer.directory_id && later.modified_ms > seen.modified_ms
        })
    };
    let mut denied = heartbeats.iter().filter(|it| it.1.is_denied);
    denied.find(|it| !has_successor(it.0, it.1)).map(|it| it.0)
}

pub async fn delete_heartbeats(
    store: &impl Store,
    cluster_id: &str,
    writers: &[Writer],
) -> Result<(), StoreError> {
    if writers.is_empty() {
        return Ok(());
    }
    let folder = Folder::list(store, &prefix(cluster_id)).await?;
    for writer in writers {
        let key = writer.key(cluster_id);
        let later = folder.later_keys(&key);
        // Deletes the first key first: on its own, it could expose an earlier heartbeat.
        store.delete(vec![key]).await?;
        store.delete(later).await?;
    }
    Ok(())
}

/// What a node may do in the object store. Each level includes those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// The node does not know the writers yet, the object store may be the wrong one, or another cluster has adopted
    /// the objects.
    #[default]
    Read,
    /// There is another writer, so the node only adds keys.
    Add,
    /// The node cannot tell yet whether an earlier process has stopped.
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
    /// The writers that `access` takes into account.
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

    /// Whether the node may upload. A silent node may upload after its next check.
    pub fn request_upload(&self) -> bool {
        let mut guarded = lock(&self.0);
        guarded.is_upload_requested = true;
        guarded.permission.access >= Access::Add && !guarded.permission.is_silent
    }

    pub fn is_upload_requested(&self) -> bool {
        lock(&self.0).is_upload_requested
    }

    /// Whether the node has that access, and no writer has appeared since its last check.
    pub(crate) async fn confirm(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_heartbeat_may_be_a_running_writers_unless_its_directory_has_a_later_one() {
        let heartbeat = |directory_id: &str, incarnation: u64, is_denied| {
            let writer = Writer {
                node: NodeId(1),
                directory_id: directory_id.to_owned(),
                incarnation,
            };
            let seen = Sighting {
                is_denied,
                modified_ms: Some(incarnation as i64),
                ..Sighting::default()
            };
            (writer, seen)
        };
        for (other, expected) in [
            (heartbeat("a", 6, false), None),
            (heartbeat("a", 6, true), Some(6)),
            (heartbeat("a", 4, false), Some(5)),
            (heartbeat("b", 6, false), Some(5)),
        ] {
            let all = Heartbeats::from([heartbeat("a", 5, true), other]);
            assert_eq!(
                locked_out(&all).map(|it| it.incarnation),
                expected,
                "{all:?}"
            );
        }
    }
}
