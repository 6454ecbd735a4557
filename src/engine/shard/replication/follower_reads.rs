//! The shards' part of reading from followers (KIP-392).
//!
//! The ISR does not show whether a follower is cut off: the follower's own image is then stale, and an idle partition
//! keeps it in sync. So both the leader and the follower also require recent contact with each other.

use std::rc::Rc;

use crate::partition::replica::ReadInfo;
use crate::shard::calls::{Lane, PartitionCall, Replies, replies_now};
use crate::shard::messages::{PartitionKey, ReadItem};
use crate::shard::replication::Peers;
use ringmain_base::NodeId;

/// Asks leaders which of these nodes a consumer should read from.
#[derive(Clone)]
pub(crate) struct SelectReplica(pub Vec<NodeId>);

impl PartitionCall for SelectReplica {
    const LANE: Lane = Lane::Client;
    type Receiver = Peers;
    type Item = ReadItem;
    type Reply = Option<(NodeId, ReadInfo)>;

    fn key(item: &ReadItem) -> PartitionKey {
        item.key
    }

    fn start(mut self, peers: &Rc<Peers>, items: Vec<ReadItem>) -> Replies<Self::Reply> {
        self.0.retain(|node| peers.has_follower_contact(*node));
        let select = |item: &ReadItem| {
            peers.replicas.get(item.key).ok()?.preferred_read_replica(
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
