//! The shards' part of reading from followers (KIP-392).
//!
//! The ISR does not tell whether a follower is cut off: its own image is stale then, and an idle partition keeps it in
//! sync. So both ends also require that they have heard from each other lately.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::calls::{Lane, PartitionCall, Replies};
use super::core::Shard;
use super::messages::{PartitionKey, ReadItem};
use super::reads::CountedRead;
use crate::base::{NodeId, ShardId};
use crate::partition::PartitionError;
use crate::partition::replica::ReadInfo;

/// Three pings of a replication connection.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const BROADCAST_INTERVAL: Duration = Duration::from_millis(500);

/// When each node last sent something on a replication connection.
#[derive(Default)]
pub(super) struct Contacts(RefCell<BTreeMap<NodeId, Instant>>);

impl Contacts {
    pub fn record(&self, node: NodeId) {
        self.0.borrow_mut().insert(node, Instant::now());
    }

    fn is_within(&self, node: NodeId, age: Duration) -> bool {
        self.0
            .borrow()
            .get(&node)
            .is_some_and(|at| at.elapsed() < age)
    }
}

impl Shard {
    /// Tells all cores, since a follower's connection need not be on the one that owns its partitions.
    pub(super) fn record_follower_contact(&self, node: NodeId) {
        let contacts = &self.peers().follower_contacts;
        if !contacts.is_within(node, BROADCAST_INTERVAL) {
            contacts.record(node);
            for other in (0..self.shard_count())
                .map(ShardId)
                .filter(|it| *it != self.id())
            {
                // A core that has stopped serves no consumers.
                let _ = self.run_on(other, move |it| it.peers().follower_contacts.record(node));
            }
        }
    }

    /// Reads from this node's replica, whether it leads or follows.
    pub(super) async fn read_replica(
        &self,
        item: &ReadItem,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<CountedRead, PartitionError> {
        let partition = self.partitions().get(item.key)?;
        let is_heard = |leader| self.peers().leader_contacts.is_within(leader, SILENCE_MAX);
        if !partition.is_leader() && partition.leader().is_some_and(is_heard) {
            partition
                .read_on_follower(
                    item.offset,
                    item.leader_epoch,
                    item.isolation,
                    bytes_max,
                    at_least_one,
                )
                .await
        } else {
            partition
                .read_on_leader(
                    item.offset,
                    item.leader_epoch,
                    item.isolation,
                    bytes_max,
                    at_least_one,
                )
                .await
        }
    }
}

/// Asks leaders which of these nodes a consumer should read from.
#[derive(Clone)]
pub(crate) struct SelectReplica(pub Vec<NodeId>);

impl PartitionCall for SelectReplica {
    const LANE: Lane = Lane::Client;
    type Item = ReadItem;
    type Reply = Option<(NodeId, ReadInfo)>;

    fn key(item: &ReadItem) -> PartitionKey {
        item.key
    }

    fn start(mut self, shard: &Rc<Shard>, items: Vec<ReadItem>) -> Replies<Self::Reply> {
        self.0.retain(|node| {
            shard
                .peers()
                .follower_contacts
                .is_within(*node, SILENCE_MAX)
        });
        let select = |item: &ReadItem| {
            shard
                .partitions()
                .get(item.key)
                .ok()?
                .preferred_read_replica(item.offset, item.leader_epoch, &self.0)
        };
        Box::pin(std::future::ready(items.iter().map(select).collect()))
    }

    fn stopping() -> Self::Reply {
        None
    }
}
