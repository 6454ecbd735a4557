//! A partition's history through cluster links. Each cut begins a new [`History`] with the records below it. Replicas
//! that have not seen the cut are checked against the former one.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use futures_lite::future::{block_on, poll_once};

use super::source::Source;
use crate::broker::Replica;
use crate::history::History;
use crate::plan::Cleanup;
use crate::records::{Content, NO_PRODUCER, Record, decode};
use crate::world::{CLIENTS, World};
use ringmain_base::{LeaderEpoch, Offset, PartitionKey, ProducerId, ProducerSession};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::links::reversal::is_copied_in;
use ringmain_io::sim::AnyFile;
use ringmain_protocol::marker::TransactionResult::Abort;
use ringmain_storage::BatchView;

/// An offset that a mirror has filled, because its source had no record there.
const GAP: Content = Content::Internal(0);
const ABORT: Content = Content::Marker(Abort);

#[derive(Default)]
pub struct Era {
    /// The first epoch after the cut, and the history before it.
    former: Option<(LeaderEpoch, Box<History>)>,
    /// The appended batches, if the partition is to be reversed. A standby is made of them.
    batches: Option<BTreeMap<(LeaderEpoch, Offset), Bytes>>,
    /// The first epoch whose leader has reported that the fence has settled.
    pub settled_in: Option<LeaderEpoch>,
    /// Whether a cut has begun a later history.
    pub is_over: bool,
    /// The source after the next cut.
    pub standby: Option<Rc<RefCell<Source>>>,
}

/// A mirror's log end, and the producers that have an open transaction there.
#[derive(Default)]
pub struct MirrorEnd(Offset, Vec<ProducerSession>);

impl MirrorEnd {
    pub fn of(replica: &Replica) -> Self {
        let producers = replica.active_producers().into_iter();
        let open = producers.filter(|it| it.transaction_first_offset.is_some());
        let open = open.map(|it| ProducerSession {
            id: it.id,
            epoch: it.epoch,
        });
        Self(replica.log_end(), open.collect())
    }
}

impl World {
    /// The history that the replica follows. Without a role, its log decides.
    pub fn history_of(&self, replica: &Replica) -> RefMut<'_, History> {
        let epoch = replica.leader_epoch().max(replica.end().epoch);
        RefMut::map(self.history(replica.key()), |it| it.at(epoch))
    }

    /// Begins a new history if `image` has a new cut, and returns whether it has.
    pub fn follow_cut(&self, image: &MetadataImage, key: PartitionKey) -> bool {
        let mut history = self.history(key);
        let cutover = (image.links().mirror(key.topic_id)).and_then(|it| it.cutover());
        let known = history.era.former.as_ref().map(|it| it.0);
        let Some(cutover) = cutover.filter(|it| Some(it.epoch) > known) else {
            return false;
        };
        self.trace.log(CLIENTS, format_args!("{cutover:?}"));
        let cut = cutover.cuts.get(&key.partition);
        let mut next = history.below(cut.map_or(history.committed_end(), |it| it.end));
        let source = history.era.standby.take().expect("a standby");
        for (record, _) in &next.committed {
            let theirs = source.borrow().records.get(&record.offset).copied();
            assert!(
                theirs.map_or(record.content == GAP, |it| is_same(&it, record)),
                "a mirror keeps a record that its source lacks: {record:?}"
            );
        }
        next.source = Some(source);
        next.prepare_reversal();
        history.era.is_over = true;
        let former = std::mem::replace(&mut *history, next);
        history.era.former = Some((cutover.epoch, Box::new(former)));
        true
    }
}

impl History {
    /// Must be called before the first append.
    pub fn prepare_reversal(&mut self) {
        self.era.batches = Some(BTreeMap::new());
    }

    pub fn is_reversible(&self) -> bool {
        self.era.batches.is_some()
    }

    pub fn is_after_cut(&self) -> bool {
        self.era.former.is_some()
    }

    /// The history that `epoch` belongs to.
    pub fn at(&mut self, epoch: LeaderEpoch) -> &mut Self {
        if (self.era.former.as_ref()).is_none_or(|it| it.0 <= epoch) {
            return self;
        }
        self.era.former.as_mut().unwrap().1.at(epoch)
    }

    /// This history and the former ones, from the newest on.
    pub fn lineage(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |it| it.era.former.as_ref().map(|it| &*it.1))
    }

    /// Whether the replica's log ends before the last cut but one, which the metadata no longer has. Such a replica
    /// serves nothing until its first fetch, after which it is truncated or rebuilt.
    pub fn has_missed_cut(&self, replica: &Replica) -> bool {
        let earlier = self.lineage().nth(1).and_then(|it| it.era.former.as_ref());
        !replica.is_leader() && earlier.is_some_and(|it| replica.end().epoch < it.0)
    }

    /// Checks that a leader may accept a producer's batch in `epoch`.
    pub fn check_unfenced(&mut self, epoch: LeaderEpoch) {
        let this = self.at(epoch);
        assert!(
            !is_copied_in(epoch, this.source.is_some())
                && this.era.settled_in.is_none_or(|it| epoch < it),
            "a write passes the fence in epoch {epoch}"
        );
    }

    /// Must be called when a leader has appended from `from` on.
    pub fn keep_batches(&mut self, leader: &Replica, from: Offset) {
        let epoch = leader.leader_epoch();
        if let Some(batches) = &mut self.at(epoch).era.batches {
            // A sole replica keeps its epoch when it loses records.
            batches.retain(|it, _| it.0 != epoch || it.1 < from);
            let mut bytes = read_appended(leader, from);
            while let Ok((base, len)) =
                BatchView::header(&bytes).map(|it| (it.base_offset(), it.len()))
            {
                batches.insert((epoch, base), bytes.split_to(len));
            }
        }
    }

    /// The committed batches that begin below `end`, as their leaders appended them.
    pub fn batches_below(&mut self, end: Offset) -> Vec<Bytes> {
        let records = Vec::from_iter(self.committed.iter().take(end.0 as usize).map(|it| it.0));
        let batch_at = |it: Record| {
            let batches = self.at(it.epoch).era.batches.as_ref();
            batches?.get(&(it.epoch, it.offset)).cloned()
        };
        records.into_iter().filter_map(batch_at).collect()
    }

    /// Records the source's records, so that the audits compare each replica with them. Only a seal, and a skip of
    /// deleted records, may append anything else: they abort the open transactions.
    pub fn appended_mirrored(&mut self, leader: &Replica, former: MirrorEnd, is_seal: bool) {
        let (epoch, MirrorEnd(from, open)) = (leader.leader_epoch(), former);
        if from == leader.log_end() {
            return;
        }
        let source = self.at(epoch).source.clone().expect("a mirror");
        let (source, (stored, _)) = (source.borrow(), decode(read_appended(leader, from)));
        for (index, offset) in (from.0..leader.log_end().0).map(Offset).enumerate() {
            let stored = stored.iter().find(|it| it.offset == offset);
            let is_deleted = offset < source.start;
            let is_abort = stored.is_some_and(|it| {
                it.content == ABORT && Some(&it.producer) == open.get(index) && is_deleted
            });
            let (producer, content) = match source.records.get(&offset) {
                _ if is_seal || is_abort => (open[index], ABORT),
                Some(record) if stored.is_some() || !is_deleted => {
                    (record.producer, record.content)
                }
                _ => (NO_PRODUCER, GAP),
            };
            self.appended(epoch, offset, producer, std::iter::once(content));
        }
        self.keep_batches(leader, from);
    }

    pub fn is_gap(&self, offset: Offset) -> bool {
        (self.committed_at(offset)).is_some_and(|it| it.content == GAP)
    }

    /// The first offset from `offset` on that is no gap.
    pub fn skip_gaps(&self, mut offset: Offset) -> Offset {
        while self.is_gap(offset) {
            offset = offset.next();
        }
        offset
    }

    /// Whether a standby's failover has aborted the transaction, whatever its producer was told.
    pub fn is_overruled(&self, transaction: u64) -> bool {
        let mut sources = self.lineage().filter_map(|it| it.source.as_ref());
        sources.any(|it| it.borrow().overruled.contains(&transaction))
    }

    /// Whether the producer wrote before a cut, which may have removed its last batches.
    pub fn has_written_before_cut(&self, id: ProducerId) -> bool {
        let mut records = self.lineage().skip(1).flat_map(|it| &it.committed);
        records.any(|it| it.0.producer.id == id)
    }

    /// Whether the next marker of the record's producer is an abort.
    pub fn is_aborted(&self, record: &Record) -> bool {
        let mut later = self.committed.iter().skip(record.offset.0 as usize);
        let marker = later.find(|(it, _)| {
            it.producer.id == record.producer.id && matches!(it.content, Content::Marker(_))
        });
        marker.is_some_and(|it| it.0.content == ABORT)
    }

    /// The committed data that a read_committed consumer may get.
    pub fn readable(&self) -> Vec<Record> {
        let records = self.committed.iter().map(|it| it.0);
        let data = records.filter(|it| matches!(it.content, Content::Data { .. }));
        data.filter(|it| !self.is_aborted(it)).collect()
    }

    /// The readable records that neither retention nor compaction may have removed.
    pub fn owed(&self) -> Vec<Record> {
        let mut records = self.readable();
        let values = records.iter().filter_map(|it| match it.content {
            Content::Data { key, value, .. } => Some((key, value.map(|_| it.offset))),
            _ => None,
        });
        let values = BTreeMap::from_iter(values);
        records.retain(|it| match self.cleanup {
            Cleanup::Delete => it.offset >= self.log_start,
            Cleanup::Compact if it.offset < self.gaps_below => {
                values.values().any(|last| *last == Some(it.offset))
            }
            _ => true,
        });
        records
    }

    /// Checks that each record from before a cut is readable after it, or is among the `kept` ones. The committed
    /// records include all that were acknowledged.
    pub fn check_kept(&self, kept: &[Record]) {
        for (next, former) in self.lineage().zip(self.lineage().skip(1)) {
            let copied = next.readable();
            for record in former.owed() {
                assert!(
                    kept.contains(&record) || copied.iter().any(|it| is_same(it, &record)),
                    "an acknowledged record is neither in the topic nor kept: {record:?}"
                );
            }
        }
    }
}

/// A link changes the epoch.
fn is_same(one: &Record, other: &Record) -> bool {
    (one.offset, one.producer, one.content) == (other.offset, other.producer, other.content)
}

/// Reads what a leader has just appended, which is still in memory.
fn read_appended(leader: &Replica, mut from: Offset) -> Bytes {
    let read = async move {
        let mut bytes = BytesMut::new();
        while from < leader.log_end() {
            for extent in leader.read_for_copy(from, 1 << 20).await.unwrap().0 {
                bytes.extend_from_slice(&extent.bytes::<AnyFile>().await.unwrap());
            }
            from = decode(bytes.clone().freeze()).1;
        }
        bytes.freeze()
    };
    block_on(poll_once(read)).expect("it needs no I/O")
}
