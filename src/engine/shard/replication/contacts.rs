//! Tracks this node's recent contact with its peers, and which of its leaders are therefore [cut
//! off](crate::partition::cut_off).

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::partition::{Partition, PartitionError, cut_off};
use crate::replica_manager::clock::ClusterClock;
use crate::shard::messages::{PartitionKey, ShardDisk};
use crate::shard::replication::Peers;
use ringmain_base::NodeId;
use ringmain_base::sync::lock;
use ringmain_base::time::monotonic_now;
use ringmain_cluster::reports::QuorumContact;

/// How often a core adds a peer to the node's contacts.
const SHARING_INTERVAL: Duration = Duration::from_millis(500);

/// The peer contacts of all cores, because a connection need not be on the core that owns its partitions. One lock
/// suffices, because a core writes twice a second per peer and reads are rare. Broadcasts would grow with the square of
/// the core count.
pub(crate) type NodeContacts = Arc<Mutex<cut_off::Contacts>>;

/// Written by the quorum thread. It holds a timestamp and not a status, so it also expires while that thread or the
/// whole process is paused.
#[derive(Default)]
pub struct SharedQuorumContact {
    at_ms: AtomicU64,
    is_down: AtomicBool,
    pub clock: Arc<ClusterClock>,
}

impl SharedQuorumContact {
    pub fn set(&self, contact: QuorumContact) {
        let at_ms = u64::try_from(contact.at.as_millis()).unwrap_or(u64::MAX);
        self.at_ms.store(at_ms, Ordering::Relaxed);
        self.is_down.store(contact.is_down, Ordering::Relaxed);
    }

    fn get(&self) -> QuorumContact {
        QuorumContact {
            at: Duration::from_millis(self.at_ms.load(Ordering::Relaxed)),
            is_down: self.is_down.load(Ordering::Relaxed),
        }
    }
}

/// [`cut_off::Contacts`] with the clock: this core's, and those of all cores.
pub(crate) struct Contacts {
    own: RefCell<cut_off::Contacts>,
    shared: NodeContacts,
}

impl Contacts {
    pub fn new(session_timeout: Duration, shared: NodeContacts) -> Self {
        let own = RefCell::new(cut_off::Contacts::new(session_timeout));
        Self { own, shared }
    }

    pub fn record(&self, node: NodeId) {
        let (mut own, now) = (self.own.borrow_mut(), monotonic_now());
        if !own.is_within(node, SHARING_INTERVAL, now) {
            own.record(node, now);
            lock(&self.shared).record(node, monotonic_now());
        }
    }

    /// Takes no lock if this core itself has had contact with the node.
    pub(crate) fn is_within(&self, node: NodeId, age: Duration) -> bool {
        self.own.borrow().is_within(node, age, monotonic_now())
            || lock(&self.shared).is_within(node, age, monotonic_now())
    }
}

/// Three ping intervals of a replication connection.
const SILENCE_MAX: Duration = Duration::from_secs(3);

impl Peers {
    pub(crate) fn has_leader_contact(&self, leader: NodeId) -> bool {
        // A follower that has just moved to this core has no connection yet.
        self.leader_contacts.is_within(leader, SILENCE_MAX)
    }

    pub(crate) fn record_leader_contact(&self, leader: NodeId) {
        self.leader_contacts.record(leader);
    }

    /// Returns the replica if it accepts appends.
    pub(crate) fn writable(
        &self,
        key: PartitionKey,
        requires_all: bool,
    ) -> Result<Rc<Partition<ShardDisk>>, PartitionError> {
        let partition = self.replicas.get(key)?;
        // After a process pause, requests arrive before the next tick.
        self.update_cut_off(key, &partition);
        if requires_all {
            partition.check_in_sync()?;
        } else {
            partition.check_writable()?;
        }
        Ok(partition)
    }

    pub(crate) fn record_follower_contact(&self, node: NodeId) {
        self.follower_contacts.record(node);
    }

    pub(crate) fn has_follower_contact(&self, node: NodeId) -> bool {
        self.follower_contacts.is_within(node, SILENCE_MAX)
    }

    fn node_contacts(&self) -> MutexGuard<'_, cut_off::Contacts> {
        lock(&self.follower_contacts.shared)
    }

    /// Always false on a standalone node.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        self.lapsed_quorum_contact().is_some()
    }

    /// Whether this node leads the partition, on whichever core, and is cut off.
    pub(crate) fn is_cut_off(&self, key: PartitionKey) -> bool {
        self.lapsed_quorum_contact().is_some_and(|quorum| {
            let replica = (key, self.replicas.config().node_id);
            self.node_contacts()
                .is_cut_off(quorum, &self.view.image(), replica, monotonic_now())
        })
    }

    /// Updates a replica's cut-off state. The next maintenance round then loads or unloads its coordinator.
    pub fn update_cut_off(&self, key: PartitionKey, partition: &Partition<ShardDisk>) {
        if partition.set_cut_off(!partition.is_sole_replica() && self.is_cut_off(key)) {
            self.has_cut_off_changed.set(true);
        }
    }

    /// Whether `node` has stopped fetching from this node.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.node_contacts().is_silent(node, monotonic_now())
    }

    fn lapsed_quorum_contact(&self) -> Option<QuorumContact> {
        let quorum = self.quorum_contact.get()?.get();
        let followers = self.follower_contacts.own.borrow();
        Some(quorum).filter(|it| followers.has_lost_quorum(*it, monotonic_now()))
    }
}
