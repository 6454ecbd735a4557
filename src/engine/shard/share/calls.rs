//! Calls from share group members to the cores that lead their partitions.

use std::rc::Rc;

use crate::partition::PartitionError;
use crate::partition::consumers::subscriptions::Notifier;
use crate::replica_manager::share::members::{Acknowledge, Acquire, Acquired, Release};
use crate::replica_manager::share::{ShareError, ShareHost};
use crate::shard::calls::{Lane, PartitionCall, Replies, replies_now};
use crate::shard::core::Shard;
use crate::shard::messages::PartitionKey;
use ringmain_coordinator::Text;
use ringmain_protocol::share::Acknowledgement;

impl PartitionCall for Acquire {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = (PartitionKey, Notifier);
    type Reply = Result<Acquired, ShareError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<Self::Item>) -> Replies<Self::Reply> {
        Box::pin(self.run(Rc::clone(shard), keys))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping.into())
    }
}

/// Passes a member's unused notification of records on to the next member.
#[derive(Clone)]
pub(crate) struct PassOn(pub Text);

impl PartitionCall for PassOn {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = PartitionKey;
    type Reply = ();

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<()> {
        replies_now(keys.iter().map(|it| shard.wake_next_member(&self.0, *it)))
    }

    fn stopping() {}
}

impl PartitionCall for Acknowledge {
    const LANE: Lane = Lane::Client;
    type Receiver = Shard;
    type Item = (PartitionKey, Vec<Acknowledgement>);
    type Reply = Result<(), ShareError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        Box::pin(self.apply(&**shard, items))
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping.into())
    }
}

impl PartitionCall for Release {
    const LANE: Lane = Lane::Client;
    type Receiver = Shard;
    type Item = PartitionKey;
    type Reply = ();

    fn key(key: &PartitionKey) -> PartitionKey {
        *key
    }

    fn start(self, shard: &Rc<Shard>, keys: Vec<PartitionKey>) -> Replies<()> {
        replies_now(keys.iter().map(|it| self.apply(&**shard, *it)))
    }

    fn stopping() {}
}
