//! The shards' part of reading from followers (KIP-392).
//!
//! The ISR does not show whether a follower is cut off: the follower's own image is then stale, and an idle partition
//! keeps it in sync. So both the leader and the follower also require recent contact with each other.

use std::rc::Rc;
use std::time::Duration;

use crate::partition::replica::ReadInfo;
use crate::shard::calls::{Lane, PartitionCall, Replies, replies_now};
use crate::shard::core::Shard;
use crate::shard::messages::{PartitionKey, ReadItem};
use ringmain_base::NodeId;

/// Three ping intervals of a replication connection.
const SILENCE_MAX: Duration = Duration::from_secs(3);

impl Shard {
    pub(crate) fn has_leader_contact(&self, leader: NodeId) -> bool {
        // A follower that has just moved to this core has no connection yet.
        self.peers().leader_contacts.is_within(leader, SILENCE_MAX)
    }

    pub(crate) fn record_leader_contact(&self, leader: NodeId) {
        self.peers().leader_contacts.record(leader);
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
        self.0
            .retain(|node| shard.has_follower_contact(*node, SILENCE_MAX));
        let select = |item: &ReadItem| {
            shard.replicas().get(item.key).ok()?.preferred_read_replica(
                item.offset,
                item.leader_epoch,
                &self.0,
            )
        };
        replies_now(items.iter().map(select))
    }

    fn stopping() -> Self::Reply {
        None
    }
}
