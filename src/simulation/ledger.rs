//! The guarantees given to clients about transactions, offsets and assignments. An observation that contradicts an
//! earlier one panics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ringmain_base::{LeaderEpoch, ProducerId, ProducerSession};
use ringmain_coordinator::Text;
use ringmain_protocol::marker::TransactionResult;

#[derive(Default)]
pub struct Ledger {
    /// Set if unclean elections are allowed, which may break any guarantee.
    is_lenient: bool,
    count: Cell<u64>,
    pub transactions: RefCell<Vec<Transaction>>,
    /// The producer process that was given each session.
    sessions: RefCell<BTreeMap<ProducerSession, u64>>,
    /// The highest offset that was acknowledged or fetched.
    pub offsets: RefCell<BTreeMap<GroupPartition, SeenOffset>>,
    /// The partition of each offset that a member has tried to commit, and whether it has got a response.
    commits: RefCell<BTreeMap<i64, (GroupPartition, bool)>>,
    /// Members, by generation or member epoch.
    owners: RefCell<BTreeMap<(GroupPartition, i32), Text>>,
}

/// A group, and a topic with one partition.
pub type GroupPartition = (Text, Text);

/// An offset, and the epoch of the coordinator that returned it.
pub type SeenOffset = (Option<i64>, LeaderEpoch);

#[derive(Debug, Clone)]
pub struct Transaction {
    /// `None` in a scenario that writes the markers itself.
    pub transactional_id: Option<Text>,
    pub producer: ProducerSession,
    /// KIP-890, part 2.
    pub has_own_epoch: bool,
    /// The epoch of the group coordinator that acknowledged its offset.
    pub offset_epoch: Option<LeaderEpoch>,
    is_commit_requested: bool,
    /// Whether a later epoch had been acknowledged when the commit was requested.
    is_fenced: bool,
    result: Option<TransactionResult>,
}

impl Ledger {
    pub fn new(is_lenient: bool) -> Self {
        Self {
            is_lenient,
            ..Self::default()
        }
    }

    /// Returns an increasing number.
    pub fn next_number(&self) -> u64 {
        self.count.update(|count| count + 1);
        self.count.get()
    }

    pub fn new_producer(&self) -> ProducerSession {
        ProducerSession::first(ProducerId(self.next_number() as i64))
    }

    pub fn observe_session(&self, session: ProducerSession, process: u64) {
        let first = *self.sessions.borrow_mut().entry(session).or_insert(process);
        assert!(
            self.is_lenient || first == process,
            "two producers have one epoch: {session:?}"
        );
    }

    /// Returns the transaction's number.
    pub fn begin(
        &self,
        transactional_id: Option<Text>,
        producer: ProducerSession,
        has_own_epoch: bool,
    ) -> u64 {
        let mut transactions = self.transactions.borrow_mut();
        transactions.push(Transaction {
            transactional_id,
            producer,
            has_own_epoch,
            offset_epoch: None,
            is_commit_requested: false,
            is_fenced: false,
            result: None,
        });
        transactions.len() as u64 - 1
    }

    pub fn transaction(&self, number: u64) -> Transaction {
        self.transactions.borrow()[number as usize].clone()
    }

    pub fn request_commit(&self, number: u64) {
        let transaction = &mut self.transactions.borrow_mut()[number as usize];
        let (sessions, own) = (self.sessions.borrow(), transaction.producer);
        transaction.is_commit_requested = true;
        transaction.is_fenced = sessions
            .keys()
            .any(|it| it.id == own.id && it.epoch > own.epoch);
    }

    /// Records a result from an EndTxn response, a committed marker or a fetched offset. All must agree.
    pub fn observe_result(&self, number: u64, result: TransactionResult, source: &str) {
        let it = &mut self.transactions.borrow_mut()[number as usize];
        let first = *it.result.get_or_insert(result);
        let violation = match result {
            _ if self.is_lenient => return,
            TransactionResult::Commit if it.is_fenced => "a fenced producer commits",
            TransactionResult::Commit if !it.is_commit_requested => "a transaction commits unasked",
            _ if first != result => "a transaction has two outcomes",
            _ => return,
        };
        panic!("{violation}: {source} says {result:?} for transaction {number}, {it:?}");
    }

    pub fn result_of(&self, number: u64) -> Option<TransactionResult> {
        self.transactions.borrow()[number as usize].result
    }

    pub fn observe_offset(&self, partition: &GroupPartition, seen: SeenOffset) {
        let mut offsets = self.offsets.borrow_mut();
        if offsets.get(partition).is_none_or(|known| known.0 < seen.0) {
            offsets.insert(partition.clone(), seen);
        }
    }

    pub fn begin_commit(&self, partition: &GroupPartition, offset: i64) {
        self.commits
            .borrow_mut()
            .insert(offset, (partition.clone(), false));
    }

    pub fn end_commit(&self, offset: i64) {
        self.commits
            .borrow_mut()
            .entry(offset)
            .and_modify(|it| it.1 = true);
    }

    /// `known` is the offset seen before the fetch. A deposed coordinator may return an older one. So may any coordinator
    /// after a commit without a response, which may arrive late.
    pub fn check_fetched(
        &self,
        partition: &GroupPartition,
        known: Option<SeenOffset>,
        offset: Option<i64>,
        epochs: RangeInclusive<LeaderEpoch>,
    ) {
        let commit = offset.map(|it| self.commits.borrow().get(&it).cloned());
        assert!(
            commit
                .iter()
                .all(|it| it.as_ref().is_some_and(|it| it.0 == *partition)),
            "{partition:?} has the offset {offset:?}, which nobody has committed there"
        );
        let fetched = (offset, *epochs.start());
        assert!(
            self.is_lenient
                || commit.flatten().is_some_and(|it| !it.1)
                || known.is_none_or(|known| fetched.0 >= known.0 || fetched.1 < known.1),
            "an acknowledged offset is lost: {partition:?} had {known:?} and has {fetched:?}"
        );
        self.observe_offset(partition, (offset, *epochs.end()));
    }

    pub fn observe_owner(&self, partition: GroupPartition, generation: i32, member: &Text) {
        let mut owners = self.owners.borrow_mut();
        let first = owners
            .entry((partition.clone(), generation))
            .or_insert_with(|| member.clone());
        assert!(
            self.is_lenient || first == member,
            "a partition has two owners: {first} and {member} have {partition:?} in generation {generation}"
        );
    }
}
