//! The shards' part of reading from followers (KIP-392).
//!
//! The ISR does not tell whether a follower is cut off: its own image is stale then, and an idle partition keeps it in
//! sync. So both ends also require that they have heard from each other lately.

use std::rc::Rc;
use std::time::Duration;

use super::calls::{Lane, PartitionCall, Replies};
use super::core::Shard;
use super::messages::{PartitionKey, ReadItem, ShardDisk};
use super::reads::CountedRead;
use crate::base::NodeId;
use crate::partition::replica::ReadInfo;
use crate::partition::tier::remote_reads::ReadRequest;
use crate::partition::{Partition, PartitionError};

/// Three pings of a replication connection.
const SILENCE_MAX: Duration = Duration::from_secs(3);

impl Shard {
    pub(super) fn hears_leader(&self, leader: NodeId) -> bool {
        self.peers().leader_contacts.is_within(leader, SILENCE_MAX)
    }

    /// Reads from this node's replica, whether it leads or follows.
    pub(super) async fn read_replica(
        &self,
        partition: &Partition<ShardDisk>,
        item: &ReadItem,
        bytes_max: usize,
        at_least_one: bool,
        is_debugging: bool,
    ) -> Result<CountedRead, PartitionError> {
        let is_heard = |leader| self.hears_leader(leader);
        let (epoch, isolation) = (item.leader_epoch, item.isolation);
        let read_local = async |offset| {
            if !partition.is_leader() && (is_debugging || partition.leader().is_some_and(is_heard))
            {
                partition
                    .read_on_follower(
                        offset,
                        epoch,
                        isolation,
                        bytes_max,
                        at_least_one,
                        is_debugging,
                    )
                    .await
            } else {
                partition
                    .read_on_leader(offset, epoch, isolation, bytes_max, at_least_one)
                    .await
            }
        };
        let request = ReadRequest {
            offset: item.offset,
            isolation,
            bytes_max,
            at_least_one,
        };
        let tiering = self.tiering().map(Rc::as_ref);
        partition.read_with(tiering, request, read_local).await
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
            .retain(|node| shard.hears_follower(*node, SILENCE_MAX));
        let select = |item: &ReadItem| {
            shard.replicas().get(item.key).ok()?.preferred_read_replica(
                item.offset,
                item.leader_epoch,
                &self.0,
            )
        };
        Box::pin(std::future::ready(items.iter().map(select).collect()))
    }

    fn stopping() -> Self::Reply {
        None
    }
}
