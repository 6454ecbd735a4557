//! A consumer's read of one replica, from either tier.

use super::Replica;
use super::core::Core;
use crate::partition::PartitionError;
use crate::partition::replica::last_fetched_epoch::ServedAs;
use crate::partition::replica::{PartitionRead, SharedFile};
use crate::partition::state::Isolation;
use crate::partition::tier::remote_reads::ReadRequest;
use ringmain_base::{LeaderEpoch, Offset, PartitionKey};
use ringmain_io::shard_disk::ShardDisk;
use ringmain_storage::log::FirstBatch;

#[derive(Debug, Clone, Copy)]
pub struct ReadItem {
    pub key: PartitionKey,
    pub offset: Offset,
    pub bytes_max: usize,
    /// The client's current leader epoch, or -1 for none.
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
}

type Found = PartitionRead<SharedFile<ShardDisk>>;

impl<C: Core> ReadReplicas for C {}

pub trait ReadReplicas: Core {
    /// Reads from this node's replica, whether it leads or follows.
    async fn read_replica(
        &self,
        partition: &Replica,
        item: &ReadItem,
        bytes_max: usize,
        first: FirstBatch,
        is_debugging: bool,
    ) -> Result<Found, PartitionError> {
        let (epoch, isolation) = (item.leader_epoch, item.isolation);
        let read_local = async |offset| {
            if serves_as_follower(self, partition, is_debugging) {
                partition
                    .read_on_follower(offset, epoch, isolation, bytes_max, first, is_debugging)
                    .await
            } else {
                partition
                    .read_on_leader(offset, epoch, isolation, bytes_max, first)
                    .await
            }
        };
        let request = ReadRequest {
            offset: item.offset,
            isolation,
            bytes_max,
            at_least_one: first != FirstBatch::WithinLimit,
            load_bytes: item.bytes_max,
        };
        partition.read_with(self.tier(), request, read_local).await
    }

    /// If the reader's log, which ends with `last_fetched`, is not a prefix of this log, returns the result that
    /// replaces the records.
    fn find_divergence(
        &self,
        partition: &Replica,
        item: &ReadItem,
        last_fetched: LeaderEpoch,
        is_debugging: bool,
    ) -> Result<Option<Found>, PartitionError> {
        let served_as = match serves_as_follower(self, partition, is_debugging) {
            true => ServedAs::Follower { is_debugging },
            false => ServedAs::Leader,
        };
        let (current, offset) = (item.leader_epoch, item.offset);
        partition.find_divergence(self.tier(), served_as, current, last_fetched, offset)
    }

    /// Returns the bytes that a read would find, or `None` if there is no reason to wait for more: they exceed the
    /// item's limit, are remote, or the read has an error to report.
    async fn measure_replica(&self, item: &ReadItem, is_debugging: bool) -> Option<u64> {
        let partition = self.replicas().get(item.key).ok()?;
        if partition.is_remote(item.offset) {
            return None;
        }
        let offsets = item.offset..partition.visible_end(item.isolation);
        if let Some(bytes) = partition.log().cached_bytes(offsets) {
            return Some(bytes).filter(|it| *it <= item.bytes_max as u64);
        }
        let reading = Box::pin(self.read_replica(
            &partition,
            item,
            item.bytes_max,
            FirstBatch::WithinLimit,
            is_debugging,
        ));
        let found = self.replicas().unless_stalled(item.key, reading).await;
        let read = found.ok()?.ok()?;
        (!read.has_more).then_some(read.bytes)
    }
}

fn serves_as_follower<C: Core>(core: &C, partition: &Replica, is_debugging: bool) -> bool {
    let has_contact = |leader| core.has_leader_contact(leader);
    !partition.is_leader() && (is_debugging || partition.leader().is_some_and(has_contact))
}
