//! Released items of `shard` that the broker no longer uses.

use std::rc::Rc;

use ringmain_base::ShardId;
use ringmain_engine::partition::{Partition, PartitionError, Produced};
use ringmain_engine::shard::calls::{merge, retry_after_moves};
use ringmain_engine::shard::core::{Shard, StartedCall};
use ringmain_engine::shard::messages::{Call, CallReply, PartitionKey, ShardDisk};
use ringmain_io::local::OneshotReceiver;

/// A batch in its log, which is to be waited for.
#[deprecated(note = "nothing returns it")]
pub type Appended = Result<(Rc<Partition<ShardDisk>>, Produced), PartitionError>;

/// Batches that are in their logs, or refused, or will be.
#[deprecated(note = "nothing returns it")]
pub enum Placed {
    Now(Vec<Appended>),
    Later(OneshotReceiver<Vec<Appended>>),
}

/// Unwraps a reply of the kind that was asked for.
#[deprecated(note = "the broker uses typed calls")]
pub type Open<Answer> = fn(CallReply) -> Option<Vec<Result<Answer, PartitionError>>>;

/// Calls that are under way.
#[deprecated(note = "the broker uses typed calls")]
pub struct Scattered<Answer> {
    /// By item.
    owners: Vec<ShardId>,
    /// By shard.
    calls: Vec<Option<StartedCall>>,
    open: Open<Answer>,
}

impl<Answer> Scattered<Answer> {
    /// All answers, in the order of the items.
    pub async fn gather(self) -> Vec<Result<Answer, PartitionError>> {
        let mut replies = Vec::new();
        for call in self.calls {
            let reply = match call {
                Some(call) => call.finish().await.ok().and_then(self.open),
                None => None,
            };
            replies.push(reply.unwrap_or_default().into_iter());
        }
        merge(&self.owners, replies, || Err(PartitionError::Stopping))
    }
}

/// Starts the calls. Resolves when every one is in its owner's mailbox, so that the order of two
/// requests holds for each partition.
///
/// `close` wraps the items of one owner into a call, `open` unwraps its reply.
#[deprecated(note = "the broker uses typed calls")]
pub async fn scatter<Item, Answer>(
    shard: &Shard,
    items: Vec<Item>,
    key_of: impl Fn(&Item) -> PartitionKey,
    close: impl Fn(Vec<Item>) -> Call,
    open: Open<Answer>,
) -> Scattered<Answer> {
    let names = |moving| items.iter().any(|item| key_of(item) == moving);
    let _sending = shard.router().routes().send(names).await;
    let (owners, groups) = shard.split_by_owner(items, key_of);
    let mut calls = Vec::new();
    for (items, owner) in groups.into_iter().zip(0..) {
        calls.push(match items.is_empty() {
            true => None,
            false => Some(shard.call(ShardId(owner), close(items)).await),
        });
    }
    Scattered {
        owners,
        calls,
        open,
    }
}

/// [`scatter`]s questions whose order does not matter and gathers the answers. Those that a partition could not
/// answer because it moved meanwhile are asked again.
#[deprecated(note = "the broker uses typed calls")]
pub async fn ask_all<Item, Answer>(
    shard: &Shard,
    items: impl Fn() -> Vec<Item>,
    key_of: impl Fn(&Item) -> PartitionKey,
    close: impl Fn(Vec<Item>) -> Call,
    open: Open<Answer>,
) -> Vec<Result<Answer, PartitionError>> {
    let ask = async |items| {
        let scattered = scatter(shard, items, &key_of, &close, open).await;
        scattered.gather().await
    };
    retry_after_moves(shard, items, ask).await
}
