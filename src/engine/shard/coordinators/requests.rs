//! Routes the requests of groups and transactions to their coordinators' cores.

use std::future::ready;
use std::rc::Rc;

use super::subscriptions::TakeHeartbeat;
use super::{Coordinators, OFFSETS_TOPIC, Sender, TRANSACTIONS_TOPIC, partition_of_group};
use crate::replica_manager::coordinators::groups::GroupCoordinators;
use crate::replica_manager::coordinators::verification::knows_partitions;
use crate::shard::calls::{Lane, Pending};
use ringmain_base::{PartitionKey, TopicId};
use ringmain_coordinator::messages::ConsumerHeartbeat;
use ringmain_coordinator::transaction::{self, TransactionError};
use ringmain_coordinator::{Caller, GroupError, Reply, Request};
use ringmain_io::executor;

/// Passes a request to its coordinator, on the coordinator's core.
pub(in crate::shard) type TakeRequest = fn(&GroupCoordinators, PartitionKey, Caller, Request);

impl Coordinators {
    /// Sends the request to its group's coordinator. Resolves when it has been sent, in request order. The returned
    /// future resolves with the reply, which may take a whole rebalance.
    pub(crate) async fn coordinate(&self, request: Request) -> impl Future<Output = Reply> + use<> {
        self.coordinate_by(GroupCoordinators::take, request).await
    }

    async fn coordinate_by(
        &self,
        take: TakeRequest,
        request: Request,
    ) -> impl Future<Output = Reply> + use<> {
        let refusal = request.refuse(GroupError::NotCoordinator);
        let mut expected = None;
        if let Some(key) = self.partition_of(request.group()) {
            let (from, reply) = self.mailbox.expect_reply();
            let take = move |coordinators: &Rc<Self>| -> Pending<bool> {
                take(&coordinators.groups, key, from, request);
                Box::pin(ready(true))
            };
            let callee = self
                .mailbox
                .callee(self.mailbox.owner_of(key), Lane::Request)
                .await;
            expected = Some((callee.call(take, || false), reply));
        }
        async move {
            let Some((is_taken, reply)) = expected else {
                return refusal;
            };
            // If the coordinator's shard has stopped, return NOT_COORDINATOR.
            match is_taken.await {
                true => reply.await.unwrap_or(refusal),
                false => refusal,
            }
        }
    }

    /// [`Self::coordinate`] for a heartbeat whose pattern may yield only what its sender may describe.
    pub(crate) async fn coordinate_heartbeat(
        self: &Rc<Self>,
        heartbeat: Box<ConsumerHeartbeat>,
        sender: Sender,
    ) -> Reply {
        let refusal = Reply::ConsumerHeartbeat(Err(GroupError::NotCoordinator));
        let Some(key) = self.partition_of(&heartbeat.membership.group) else {
            return refusal;
        };
        let (from, reply) = self.mailbox.expect_reply();
        match self
            .mailbox
            .call_one(TakeHeartbeat { from, sender }, (key, heartbeat))
            .await
        {
            true => reply.await.unwrap_or(refusal),
            false => refusal,
        }
    }

    /// The partition of the offsets topic that a group belongs to.
    pub(in crate::shard) fn partition_of(&self, group: &str) -> Option<PartitionKey> {
        self.partition_in(OFFSETS_TOPIC, group)
    }

    fn partition_in(&self, topic: &str, id: &str) -> Option<PartitionKey> {
        let image = self.view.image();
        let topic = image.topic(topic)?;
        Some(topic.key(partition_of_group(id, topic.partitions.len())))
    }

    /// [`Self::coordinate`] within `offsets.commit.timeout.ms`. A commit that times out gets a
    /// retriable error, and may still be written.
    pub(crate) async fn commit_offsets(&self, request: Request) -> Reply {
        self.commit_offsets_by(GroupCoordinators::take, request)
            .await
    }

    pub(in crate::shard) async fn commit_offsets_by(
        &self,
        take: TakeRequest,
        request: Request,
    ) -> Reply {
        let timed_out = request.refuse(GroupError::NotAvailable);
        let reply = self.coordinate_by(take, request).await;
        executor::timeout(self.commit_timeout, reply)
            .await
            .unwrap_or(timed_out)
    }

    /// Sends the request to the coordinator of its transactional id.
    pub(crate) async fn transact(&self, request: transaction::Request) -> transaction::Reply {
        self.transact_with_topic_ids(request, Vec::new()).await
    }

    /// Like [`Self::transact`], but a coordinator that does not know all `topic_ids` neither adds nor verifies
    /// partitions.
    pub(in crate::shard) async fn transact_with_topic_ids(
        &self,
        request: transaction::Request,
        topic_ids: Vec<TopicId>,
    ) -> transaction::Reply {
        let refusal = request.refuse(match request.transactional_id().is_empty() {
            true => TransactionError::EmptyId,
            false => TransactionError::NotCoordinator,
        });
        let key = self.partition_in(TRANSACTIONS_TOPIC, request.transactional_id());
        let Some(key) = key else { return refusal };
        let callee = self
            .mailbox
            .callee(self.mailbox.owner_of(key), lane_of(&request))
            .await;
        let start =
            move |coordinators: &Rc<Self>| coordinators.start_transact(key, request, &topic_ids);
        callee.call(start, || refusal).await
    }

    /// Hands a request to the transaction coordinator of a partition of this shard.
    pub(in crate::shard) fn start_transact(
        &self,
        key: PartitionKey,
        request: transaction::Request,
        topic_ids: &[TopicId],
    ) -> Pending<transaction::Reply> {
        match knows_partitions(&self.view.image(), &request, topic_ids) {
            true => Box::pin(self.transactions.take(key, request)),
            false => Box::pin(ready(request.refuse(TransactionError::NotAvailable))),
        }
    }
}

fn lane_of(request: &transaction::Request) -> Lane {
    match request {
        transaction::Request::AddPartitions(_) => Lane::Verification,
        _ => Lane::Request,
    }
}
