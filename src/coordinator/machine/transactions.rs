//! The transactions that commit offsets of the partition's groups.
//!
//! ```text
//!   commit of an unknown transaction -> "verify": the transaction's coordinator is asked meanwhile
//!   the same commit, verified        -> a pending offset, unless a marker came in between
//!   marker                           -> offsets are committed, or discarded
//! ```
//! So no offset is written after the end of its transaction, where it would stay pending (KIP-890).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::GroupCoordinator;
use crate::Text;
use crate::messages::{Caller, Transaction, Verification};
use ringmain_base::limits::TRANSACTIONS_VERIFYING_MAX;
use ringmain_base::{ProducerEpoch, ProducerId, ProducerSession};
use ringmain_protocol::marker::TransactionResult;

#[derive(Default)]
pub(super) struct Transactions {
    /// The transactions that have records in the log, but no transaction marker.
    open: BTreeMap<ProducerId, ProducerEpoch>,
    /// The groups for which each open transaction has written offsets.
    groups: BTreeMap<ProducerId, BTreeSet<Text>>,
    /// The pending verifications. A transaction that is evicted from this queue is verified again.
    verifying: VecDeque<(ProducerId, Verification)>,
}

impl Transactions {
    pub(crate) fn began(&mut self, producer: ProducerSession, group: &Text) {
        self.open.insert(producer.id, producer.epoch);
        let groups = self.groups.entry(producer.id).or_default();
        groups.insert(group.clone());
    }

    /// Drops the id of a deleted group, because the memory budget no longer covers it.
    pub(crate) fn forget_group(&mut self, group: &Text) {
        for groups in self.groups.values_mut() {
            groups.remove(group);
        }
    }

    /// Returns the transaction's groups.
    fn ended(&mut self, producer: ProducerId) -> BTreeSet<Text> {
        self.open.remove(&producer);
        self.verifying.retain(|(id, _)| *id != producer);
        self.groups.remove(&producer).unwrap_or_default()
    }
}

impl GroupCoordinator {
    /// Returns a token if the transaction must be verified before offsets are committed in it.
    pub(super) fn verify(
        &mut self,
        from: Caller,
        transaction: Option<Transaction>,
    ) -> Option<Verification> {
        let Transaction {
            producer,
            verification,
        } = transaction?;
        let Transactions {
            open, verifying, ..
        } = &mut self.transactions;
        if open.get(&producer.id) == Some(&producer.epoch) {
            return None;
        }
        let known = verifying.iter().position(|(id, known)| {
            *id == producer.id && verification.is_some_and(|shown| shown == *known)
        });
        if let Some(place) = known {
            verifying.remove(place);
            return None;
        }
        if verifying.len() >= TRANSACTIONS_VERIFYING_MAX {
            verifying.pop_front();
        }
        verifying.push_back((producer.id, Verification(from)));
        Some(Verification(from))
    }

    /// Applies the transaction marker that ends a producer's transaction, whether just appended or being loaded.
    pub fn end_transaction(&mut self, producer: ProducerId, result: TransactionResult) {
        for id in self.transactions.ended(producer) {
            let emptied = self.on_group(&id, |group| {
                let mut topics: Vec<_> = match result {
                    TransactionResult::Abort => group.offsets.topics().cloned().collect(),
                    TransactionResult::Commit => Vec::new(),
                };
                group.offsets.end_transaction(producer, result);
                topics.retain(|it| !group.offsets.has_topic(it));
                topics
            });
            for topic in emptied.unwrap_or_default() {
                self.index_offsets(&id, &topic);
            }
        }
    }
}
