//! Reads whole logs and compares them with the history: after each recovery, and when the faults have ended.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::broker::Replica;
use super::plan::Cleanup;
use super::records::{Batch, Content, Record, read};
use super::requests::{Acks, Request};
use super::wire::{CALL_TIMEOUT_MS, Client};
use super::world::{CLIENTS, World};
use ringmain_base::{NodeId, Offset};
use ringmain_engine::replica_manager::coordinators::transactions::TRANSACTIONS_TOPIC;
use ringmain_protocol::marker::TransactionResult;
use ringmain_storage::log_manager::PartitionKey;

impl World {
    /// Returns a replica's records, and checks that each is what a leader wrote at that offset in the epoch that the
    /// replica assigns to it.
    pub async fn audit(&self, node: NodeId, replica: &Replica) -> Vec<Record> {
        let (mut records, mut next) = (Vec::new(), replica.log_start());
        while next < replica.log_end() {
            let (extents, _) = replica
                .read_for_copy(next, 1 << 20)
                .await
                .expect("a log is readable");
            let (read, end) = read(extents).await;
            assert!(
                end > next,
                "node {node} has nothing at {next}, below its log end"
            );
            records.extend(read.into_iter().filter(|record| record.offset >= next));
            next = end;
        }
        let mut history = self.history(replica.key());
        for record in &records {
            assert_eq!(
                history
                    .at(record.epoch)
                    .appended
                    .get(&(record.epoch, record.offset)),
                Some(record),
                "node {node} has a record that no leader wrote"
            );
            assert_eq!(
                replica.epoch_before(record.offset.next()),
                record.epoch,
                "node {node} has the wrong epoch for {record:?}"
            );
        }
        assert!(
            records.is_sorted_by(|a, b| a.offset < b.offset && a.epoch <= b.epoch),
            "node {node} has records out of order"
        );
        if matches!(history.cleanup, Cleanup::Never | Cleanup::Delete) && history.source.is_none() {
            assert_eq!(
                records.len() as i64,
                replica.log_end().0 - replica.log_start().0,
                "node {node} has a gap in its log"
            );
        }
        records
    }

    /// Checks that, without faults and load, the ISRs fill, each partition accepts a write, and its replicas agree.
    pub fn check_convergence(self: &Rc<Self>) {
        self.run_until("late requests have arrived", || {
            !self.has_bytes_in_flight(CLIENTS)
        });
        self.scrub_damaged();
        // A partition that is created on one node, whose disk is gone already, needs the operator.
        let is_stranded = |key: &PartitionKey| {
            self.partition(*key).isr.is_empty()
                && self.image().eligible_leaders(*key).is_empty()
                && self.history(*key).appended.is_empty()
        };
        if self.trace.count_of("wipe") > 0 && self.keys().iter().any(is_stranded) {
            self.recreate_topic(NodeId(1));
        }
        let has_converged =
            || self.are_all_active() && self.keys().into_iter().all(|key| self.has_converged(key));
        self.run_until("the replicas converge", has_converged);
        if self.plan.has_coordinators() && !self.plan.allows_unclean_election {
            self.check_coordinators();
        }
        for key in self.data_keys() {
            let world = Rc::clone(self);
            self.block_on(CLIENTS, async move {
                let request = Request::Produce(Batch::plain(vec![(u64::MAX, Some(0))]), Acks::All);
                while world.call_leader(key, request.clone()).await.is_err() {
                    world.clients.sleep(100).await;
                }
            });
        }
        self.run_until("the replicas converge", has_converged);
        self.keys()
            .into_iter()
            .for_each(|key| self.compare_replicas(key));
    }

    /// Checks that all transactions end, and that the group coordinator has every acknowledged offset.
    fn check_coordinators(self: &Rc<Self>) {
        // A late batch may still be verified, and so open a transaction.
        self.run_for(CALL_TIMEOUT_MS);
        let key = self.key_of(TRANSACTIONS_TOPIC);
        self.run_until("no transaction hangs", || {
            let leader = self.broker(self.partition(key).leader);
            let hosted = leader.and_then(|it| {
                it.replica(key)
                    .and_then(|_| it.owner(key).coordinators().transactions().hosted(key))
            });
            hosted
                .is_some_and(|it| it.is_active() && it.machine.borrow().open_transactions().0 == 0)
        });
        let world = Rc::clone(self);
        self.block_on(CLIENTS, async move {
            let mut client = Client::new(&world);
            let count = world.ledger.transactions.borrow().len() as u64;
            for number in 0..count {
                while !client.check_transactional_offset(number).await {
                    world.clients.sleep(100).await;
                }
            }
            let offsets = world.ledger.offsets.borrow().clone();
            for partition in offsets.keys() {
                while client.check_offset(partition).await.is_none() {
                    world.clients.sleep(100).await;
                }
            }
        });
    }

    pub fn has_converged(&self, key: PartitionKey) -> bool {
        let partition = self.partition(key);
        let replica = |node| self.broker(node)?.replica(key);
        let Some(leader) = replica(partition.leader) else {
            return false;
        };
        let is_level = |it: Replica| {
            !it.log().is_damaged()
                && it.leader_epoch() == partition.leader_epoch
                && it.end() == leader.end()
                && it.high_watermark() == leader.log_end()
                && it.earliest_offset() >= leader.earliest_offset()
        };
        self.image().reassignment(key).is_none()
            && partition
                .replicas
                .iter()
                .all(|node| partition.isr.contains(node) && replica(*node).is_some_and(is_level))
    }

    fn compare_replicas(self: &Rc<Self>, key: PartitionKey) {
        let mut by_offset = BTreeMap::new();
        for node in self.partition(key).replicas {
            let broker = self.broker(node).expect("all nodes run");
            let (replica, records) = self.block_on(node, async move {
                let _placement = broker.dirs().moves.turn.lock().await;
                let replica = broker.replica(key).expect("it has converged");
                let _segments = replica.lock_segments().await;
                let mut records = broker.world.audit(node, &replica).await;
                // A group coordinator goes on writing as sessions expire.
                records.retain(|it| it.offset < replica.high_watermark());
                broker.world.observe(&broker);
                broker
                    .world
                    .check_consumed(node, key, &records, &replica.aborted_transactions());
                (replica, records)
            });
            for record in &records {
                assert_eq!(
                    by_offset.entry(record.offset).or_insert(*record),
                    record,
                    "replicas disagree in the end: node {node}"
                );
            }
            if self.plan.allows_unclean_election {
                continue;
            }
            let history = self.history(key);
            assert!(
                history.promised.is_empty(),
                "an acknowledged record is lost"
            );
            let is_open = replica
                .active_producers()
                .iter()
                .any(|it| it.transaction_first_offset.is_some());
            assert!(
                history.open.is_empty() && !is_open,
                "a transaction stays open on node {node}"
            );
            if history.cleanup == Cleanup::Compact {
                let committed = history.committed.iter().map(|(record, _)| record);
                // The ledger does not know which transactions a link has aborted.
                let counts = |it: &&Record| history.source.is_none() || !history.is_aborted(it);
                assert_eq!(
                    self.last_values(records.iter().filter(counts)),
                    self.last_values(committed.filter(counts)),
                    "replicas disagree on a key: node {node}"
                );
            }
        }
    }

    /// Returns the offset of each key's latest value, for a read_committed consumer that reads all of `records`.
    pub fn last_values<'a>(
        &self,
        records: impl Iterator<Item = &'a Record>,
    ) -> BTreeMap<u64, Offset> {
        let mut values = BTreeMap::new();
        for record in records {
            if let Content::Data {
                key,
                value,
                transaction,
                ..
            } = record.content
                && transaction
                    .is_none_or(|it| self.ledger.result_of(it) == Some(TransactionResult::Commit))
            {
                match value {
                    Some(_) => values.insert(key, record.offset),
                    None => values.remove(&key),
                };
            }
        }
        values
    }
}
