//! The reads of consumers, on the cores that own the partitions.

use std::rc::Rc;

use super::calls::{Lane, PartitionCall, Replies};
use super::core::Shard;
use super::messages::{PartitionKey, ReadItem, SharedFile, Watcher};
use crate::io::executor;
use crate::partition::PartitionError;

pub(crate) type CountedRead = crate::partition::replica::CountedRead<SharedFile>;

/// Less room than the response's limit divided by this is not worth a look into further files: the
/// client comes back for those partitions anyway, and asks for them first then.
const ROOM_WORTH_A_READ_DIVISOR: usize = 8;

/// Reads partitions in order within a budget.
#[derive(Clone, Copy)]
pub(crate) struct Read {
    /// For each owner. The first batch found is returned even if it is larger (KIP-74).
    pub bytes_max: usize,
    /// Is woken by the next commit to one of the partitions, until [`Unwatch`].
    pub watcher: Option<Watcher>,
    /// Any replica serves it, in sync or not.
    pub is_debugging: bool,
}

impl PartitionCall for Read {
    const LANE: Lane = Lane::Read;
    type Item = ReadItem;
    type Reply = Result<CountedRead, PartitionError>;

    fn key(item: &ReadItem) -> PartitionKey {
        item.key
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<ReadItem>) -> Replies<Self::Reply> {
        // Before the first wait: whoever asked may go during the read, and `Unwatch` comes then.
        if let Some(watcher) = self.watcher {
            shard
                .partitions()
                .watch(watcher, items.iter().map(|item| item.key));
        }
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let (mut room, mut is_first) = (self.bytes_max, true);
            let mut replies = Vec::with_capacity(items.len());
            for item in &items {
                let is_full = !is_first && room < self.bytes_max / ROOM_WORTH_A_READ_DIVISOR;
                let bytes_max = if is_full { 0 } else { item.bytes_max.min(room) };
                let read = shard.read_replica(item, bytes_max, is_first, self.is_debugging);
                let reply = shard.partitions().unless_stalled(item.key, read).await;
                let reply = reply.and_then(|it| it);
                match (&reply, self.watcher) {
                    (Ok(CountedRead { read, .. }), _) => {
                        is_first &= read.bytes == 0;
                        room =
                            room.saturating_sub(usize::try_from(read.bytes).unwrap_or(usize::MAX));
                    }
                    // A commit there does not repair what cannot be read.
                    (Err(PartitionError::Storage(_)), Some(watcher)) => {
                        shard.partitions().unwatch(watcher, &[item.key]);
                    }
                    (Err(_), _) => {}
                }
                replies.push(reply);
                executor::yield_if_needed().await;
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping)
    }
}

/// Ends a parked fetch's registration. It shares the lane of [`Read`], so it cannot overtake one.
#[derive(Clone, Copy)]
pub(crate) struct Unwatch(pub Watcher);

impl PartitionCall for Unwatch {
    const LANE: Lane = Lane::Read;
    type Item = PartitionKey;
    type Reply = ();

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<()> {
        shard.partitions().unwatch(self.0, &keys);
        Box::pin(std::future::ready(vec![(); keys.len()]))
    }

    fn stopping() {}
}
