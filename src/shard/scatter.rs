//! One request, many partitions, several owners: items go to their shards in one call each, and
//! the answers come back in the order of the items.

use super::core::{Shard, StartedCall};
use super::messages::{Call, CallReply, PartitionKey};
use crate::base::ShardId;
use crate::partition::PartitionError;

/// Unwraps a reply of the kind that was asked for.
pub type Open<Answer> = fn(CallReply) -> Option<Vec<Result<Answer, PartitionError>>>;

/// Calls that are under way.
pub struct Scattered<Answer> {
    item_count: usize,
    calls: Calls,
    open: Open<Answer>,
}

enum Calls {
    /// All items have the same owner, as those of most requests.
    One(StartedCall),
    /// With the places of each one's items.
    Many(Vec<(Vec<usize>, StartedCall)>),
}

/// Starts the calls. Resolves when every one is in its owner's mailbox, so that the order of two
/// requests holds for each partition.
///
/// `close` wraps the items of one owner into a call, `open` unwraps its reply.
pub async fn scatter<Item, Answer>(
    shard: &Shard,
    items: Vec<Item>,
    key_of: impl Fn(&Item) -> PartitionKey,
    close: impl Fn(Vec<Item>) -> Call,
    open: Open<Answer>,
) -> Scattered<Answer> {
    let routes = shard.router().routes();
    let _sending = routes
        .send(|moving| items.iter().any(|item| key_of(item) == moving))
        .await;
    let item_count = items.len();
    let mut owners = items.iter().map(|item| shard.owner_of(key_of(item)));
    let first = owners.next();
    let only = first.filter(|first| owners.all(|owner| owner == *first));
    let calls = match only {
        Some(owner) => Calls::One(shard.call(owner, close(items)).await),
        None => Calls::Many(call_owners(shard, items, key_of, close).await),
    };
    Scattered {
        item_count,
        calls,
        open,
    }
}

async fn call_owners<Item>(
    shard: &Shard,
    items: Vec<Item>,
    key_of: impl Fn(&Item) -> PartitionKey,
    close: impl Fn(Vec<Item>) -> Call,
) -> Vec<(Vec<usize>, StartedCall)> {
    let mut groups: Vec<(Vec<usize>, Vec<Item>)> = (0..shard.shard_count())
        .map(|_| (Vec::new(), Vec::new()))
        .collect();
    for (index, item) in items.into_iter().enumerate() {
        let owner = shard.owner_of(key_of(&item));
        let (indexes, members) = &mut groups[usize::from(owner.0)];
        indexes.push(index);
        members.push(item);
    }
    let mut calls = Vec::new();
    for ((indexes, members), owner) in groups.into_iter().zip(0..) {
        if !members.is_empty() {
            calls.push((indexes, shard.call(ShardId(owner), close(members)).await));
        }
    }
    calls
}

/// [`scatter`]s questions whose order does not matter and gathers the answers. Those that a partition could not
/// answer because it moved meanwhile are asked again.
pub async fn ask_all<Item, Answer>(
    shard: &Shard,
    items: impl Fn() -> Vec<Item>,
    key_of: impl Fn(&Item) -> PartitionKey,
    close: impl Fn(Vec<Item>) -> Call,
    open: Open<Answer>,
) -> Vec<Result<Answer, PartitionError>> {
    let ask = async |items| {
        scatter(shard, items, &key_of, &close, open)
            .await
            .gather()
            .await
    };
    retry_after_moves(shard, items, ask).await
}

/// Asks for all items, and again for those that have failed while a partition migrated.
pub(super) async fn retry_after_moves<Item, Answer>(
    shard: &Shard,
    items: impl Fn() -> Vec<Item>,
    ask: impl AsyncFn(Vec<Item>) -> Vec<Result<Answer, PartitionError>>,
) -> Vec<Result<Answer, PartitionError>> {
    let routes = shard.router().routes();
    let mut holds = routes.holds();
    let mut answers = ask(items()).await;
    while routes.holds() != holds && answers.iter().any(Result::is_err) {
        holds = routes.holds();
        let asked = items().into_iter().zip(&answers);
        let failed = asked.filter(|(_, answer)| answer.is_err());
        let again = ask(failed.map(|(item, _)| item).collect()).await;
        let places = answers.iter_mut().filter(|answer| answer.is_err());
        for (place, answer) in places.zip(again) {
            *place = answer;
        }
    }
    answers
}

impl<Answer> Scattered<Answer> {
    /// All answers, in the order of the items.
    pub async fn gather(self) -> Vec<Result<Answer, PartitionError>> {
        // An owner that is gone does not answer.
        let missing = || Err(PartitionError::Stopping);
        let replies = async |call: StartedCall| {
            let reply = call.finish().await.ok();
            reply.and_then(self.open).unwrap_or_default()
        };
        let mut answers = Vec::new();
        match self.calls {
            Calls::One(call) => {
                answers = replies(call).await;
                answers.resize_with(self.item_count, missing);
            }
            Calls::Many(calls) => {
                answers.resize_with(self.item_count, missing);
                for (indexes, call) in calls {
                    for (index, reply) in indexes.into_iter().zip(replies(call).await) {
                        answers[index] = reply;
                    }
                }
            }
        }
        answers
    }
}
