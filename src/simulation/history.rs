//! Everything that one partition's leaders have appended and committed. It panics on a history that no correct log can
//! have.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::broker::Replica;
use super::ledger::Ledger;
use super::mirroring::eras::Era;
use super::mirroring::source::Source;
use super::plan::Cleanup;
use super::records::{Batch, Content, NO_PRODUCER, Record};
use super::world::World;
use ringmain_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerSession};
use ringmain_cluster::links::reversal::is_copied_in;
use ringmain_cluster::reports::{Incarnation, LogEnd};
use ringmain_protocol::marker::EndMarker;
use ringmain_storage::log_manager::PartitionKey;

pub struct History {
    pub cleanup: Cleanup,
    /// Set for a mirror, which has gaps, and whose producers belong to this source until the promotion.
    pub source: Option<Rc<RefCell<Source>>>,
    pub era: Era,
    /// Whether the epoch file of any replica was damaged.
    pub has_damaged_epochs: bool,
    pub leaders: BTreeMap<LeaderEpoch, Incarnation>,
    pub appended: BTreeMap<(LeaderEpoch, Offset), Record>,
    /// By offset, each with the epoch of the leader that committed it.
    pub committed: Vec<(Record, LeaderEpoch)>,
    /// Acknowledged by a replica that could no longer be observed, and not yet seen as committed.
    pub promised: BTreeMap<Offset, Content>,
    /// Maps a leader's epoch and an offset to the epoch of the uncommitted record that the leader was seen to hold
    /// there.
    uncommitted: BTreeMap<(LeaderEpoch, Offset), LeaderEpoch>,
    /// The highest log start offset of any leader.
    pub log_start: Offset,
    /// No replica has compacted at or above this offset.
    pub gaps_below: Offset,
    /// The newest leader's last ListOffsets results, for read_uncommitted and read_committed.
    pub latest: [Option<LogEnd>; 2],
    producers: BTreeMap<ProducerId, LastWrite>,
    expired: BTreeSet<ProducerId>,
    /// The first sequence numbers of batches whose application was told that they are not stored.
    not_stored: BTreeSet<(ProducerSession, i32)>,
    /// The transaction of each producer that has records and no marker yet.
    pub open: BTreeMap<ProducerId, u64>,
    /// The offsets that members of the share group have accepted.
    pub accepted: BTreeSet<i64>,
}

#[derive(Debug, Clone, Copy)]
struct LastWrite {
    epoch: ProducerEpoch,
    sequence: i32,
    offset: Offset,
}

impl World {
    pub fn history(&self, key: PartitionKey) -> RefMut<'_, History> {
        RefMut::map(self.histories.borrow_mut(), |all| {
            all.get_mut(&key).expect("a known partition")
        })
    }
}

impl History {
    pub fn new(cleanup: Cleanup) -> Self {
        Self {
            cleanup,
            source: None,
            era: Era::default(),
            has_damaged_epochs: false,
            leaders: BTreeMap::new(),
            appended: BTreeMap::new(),
            committed: Vec::new(),
            promised: BTreeMap::new(),
            uncommitted: BTreeMap::new(),
            log_start: Offset::ZERO,
            gaps_below: Offset::ZERO,
            latest: [None; 2],
            producers: BTreeMap::new(),
            expired: BTreeSet::new(),
            not_stored: BTreeSet::new(),
            open: BTreeMap::new(),
            accepted: BTreeSet::new(),
        }
    }

    /// The history that a cut at `end` begins.
    pub fn below(&self, end: Offset) -> Self {
        Self {
            has_damaged_epochs: self.has_damaged_epochs,
            committed: self.committed[..end.0 as usize].to_vec(),
            log_start: self.log_start.min(end),
            gaps_below: self.gaps_below.min(end),
            expired: self.expired.clone(),
            not_stored: self.not_stored.clone(),
            ..Self::new(self.cleanup)
        }
    }

    pub fn appended(
        &mut self,
        epoch: LeaderEpoch,
        base: Offset,
        producer: ProducerSession,
        contents: impl Iterator<Item = Content>,
    ) {
        for (offset, content) in (base.0..).map(Offset).zip(contents) {
            let former = self.at(epoch).appended.insert(
                (epoch, offset),
                Record {
                    offset,
                    epoch,
                    producer,
                    content,
                },
            );
            assert_eq!(former, None, "an epoch and offset name two records");
        }
    }

    /// Records a transaction marker, which is the last record of the leader's log.
    pub fn appended_marker(&mut self, leader: &Replica, marker: &EndMarker) {
        let content = std::iter::once(Content::Marker(marker.result));
        self.appended(
            leader.leader_epoch(),
            leader.log_end().plus(-1),
            marker.producer,
            content,
        );
        self.keep_batches(leader, leader.log_end().plus(-1));
    }

    /// A sole replica keeps its epoch across a restart. No other replica has seen the records that it lost in the
    /// restart.
    pub fn resume_epoch(&mut self, epoch: LeaderEpoch, leader: Incarnation, log_end: Offset) {
        if self.leaders.insert(epoch, leader) != Some(leader) {
            self.appended
                .retain(|place, _| place.0 != epoch || place.1 < log_end);
        }
    }

    pub fn committed_end(&self) -> Offset {
        Offset(self.committed.len() as i64)
    }

    pub fn committed_at(&self, offset: Offset) -> Option<Record> {
        self.committed
            .get(usize::try_from(offset.0).ok()?)
            .map(|(record, _)| *record)
    }

    /// Whether the replica's log equals the committed log up to `end`, judged by its epochs. The audit checks the
    /// epochs against the records.
    pub fn matches(&self, replica: &Replica, end: Offset) -> bool {
        end <= replica.log_start()
            || self
                .committed_at(end.plus(-1))
                .is_some_and(|it| it.epoch == replica.epoch_before(end))
    }

    /// Whether a replica may have rebuilt its epochs from a compacted log.
    pub fn may_misplace_epochs(&self) -> bool {
        self.has_damaged_epochs && self.gaps_below > Offset::ZERO
    }

    /// Whether a rebuild explains why the replica has a later epoch before `end` than the committed log.
    pub fn has_misplaced_epoch(&self, replica: &Replica, end: Offset) -> bool {
        self.may_misplace_epochs()
            && end <= self.gaps_below
            && (self.committed_at(end.plus(-1)))
                .is_some_and(|it| it.epoch < replica.epoch_before(end))
    }

    /// Commits the records up to a leader's high watermark.
    pub fn commit(&mut self, leader: &Replica, ledger: &Ledger) {
        let own = leader.leader_epoch();
        for offset in (leader.high_watermark().0..leader.log_end().0).map(Offset) {
            let epoch = leader.epoch_before(offset.next());
            self.uncommitted.insert((own, offset), epoch);
        }
        for offset in (self.committed_end().0..leader.high_watermark().0).map(Offset) {
            // A coordinator may commit records and delete them between two observations.
            let epoch = match leader.epoch_before(offset.next()) {
                LeaderEpoch::UNKNOWN if offset < leader.log_start() => {
                    *self.uncommitted.get(&(own, offset)).unwrap_or(&own)
                }
                epoch => epoch,
            };
            let Some(&record) = self.appended.get(&(epoch, offset)) else {
                panic!("offset {offset} is committed in epoch {epoch}, in which nobody wrote it");
            };
            let promised = self.promised.remove(&offset);
            assert!(
                promised.is_none_or(|it| it == record.content),
                "an acknowledged record is lost: offset {offset}"
            );
            self.check_may_be_stored(&record);
            self.committed.push((record, leader.leader_epoch()));
            let is_own = !is_copied_in(record.epoch, self.source.is_some());
            if is_own && record.producer != NO_PRODUCER && !self.has_expired(record.producer.id) {
                self.check_producer(record, ledger);
            }
        }
    }

    /// The application may then send the records again, so they would be duplicates.
    pub fn report_as_not_stored(&mut self, batch: &Batch) {
        self.not_stored.insert((batch.producer, batch.sequence));
        let records = self.lineage().flat_map(|it| &it.committed);
        records.for_each(|it| self.check_may_be_stored(&it.0));
    }

    fn check_may_be_stored(&self, record: &Record) {
        if let Content::Data { sequence, .. } = record.content {
            assert!(
                !self.not_stored.contains(&(record.producer, sequence)),
                "a record that was reported as not stored is committed: {record:?}"
            );
        }
    }

    fn check_producer(&mut self, record: Record, ledger: &Ledger) {
        let ProducerSession { id, epoch } = record.producer;
        match record.content {
            Content::Data {
                sequence,
                transaction,
                ..
            } => {
                let last = self.producers.insert(
                    id,
                    LastWrite {
                        epoch,
                        sequence,
                        offset: record.offset,
                    },
                );
                let is_resumed = last.is_none() && self.has_written_before_cut(id);
                let expected = last
                    .filter(|last| last.epoch >= epoch)
                    .map_or((epoch, 0), |last| (last.epoch, last.sequence + 1));
                assert!(
                    (epoch, sequence) == expected || is_resumed,
                    "an idempotent write is repeated, lost or out of order: {record:?} is not {expected:?}"
                );
                if let Some(transaction) = transaction {
                    assert_eq!(
                        *self.open.entry(id).or_insert(transaction),
                        transaction,
                        "a transaction lacks its marker before {record:?}"
                    );
                }
            }
            Content::Marker(result) => {
                if let Some(transaction) = self.open.remove(&id) {
                    ledger.observe_result(transaction, result, "a marker");
                }
            }
            Content::Internal(_) => {}
        }
    }

    /// As in Kafka, a replica that was copied after all of a producer's records were deleted does not know that
    /// producer's sequence. Once such a leader receives a batch from the producer, the producer has no more guarantees.
    pub fn expire_producer(&mut self, leader: &Replica, id: ProducerId) {
        let is_deleted = self
            .producers
            .get(&id)
            .is_some_and(|last| last.offset < self.log_start);
        if is_deleted
            && !leader
                .active_producers()
                .iter()
                .any(|it| it.id == id && it.last_sequence >= 0)
        {
            self.expired.insert(id);
            self.open.remove(&id);
        }
    }

    pub fn has_expired(&self, id: ProducerId) -> bool {
        self.expired.contains(&id)
    }
}
