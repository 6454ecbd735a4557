//! Tells the records that compaction or retention has removed from one side of a link from those that are lost.
//!
//! Compaction keeps the newest committed record of each key. So a side may lack that record only if:
//!
//! - it has a later one beyond the offsets that both sides share, or
//! - the record is a tombstone, and the side has no older value. A tombstone's age proves nothing, since producers
//!   choose timestamps, and `delete.retention.ms` may have changed.
//!
//! Likewise, it may lack a transaction marker only if it has none of the transaction's records.
//!
//! Both sides may be compacted while they are read, so a record is lost only if [`PASSES`] passes in a row miss it. A
//! pass reads the shared offsets, and then each side's later ones.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

use super::comparison::batches;
use ringmain_base::limits::MIRROR_OPEN_TRANSACTIONS_MAX;
use ringmain_base::text::counted;
use ringmain_base::{Offset, ProducerId, TimestampMs};
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::compaction::RECORDS_BYTES_MAX;
use ringmain_protocol::contents::{BatchContents, RecordContents};
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_storage::BatchView;
use ringmain_storage::log::KeyHash;

/// The first pass finds suspect keys. The second follows them from the start, and over the offsets that were copied
/// meanwhile. If compaction removes a record and its tombstone between the reads of the two, the third misses neither.
const PASSES: u8 = 3;
/// Further lacking markers are not followed. One is enough to fail.
const MARKERS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Ours,
    Theirs,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Ours, Self::Theirs];

    pub fn other(self) -> Self {
        Self::BOTH[1 - self as usize]
    }
}

impl fmt::Display for Side {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(["this copy", "the source"][*self as usize])
    }
}

/// The search in one compacted partition. Its arrays are indexed by [`Side`].
pub struct LossSearch {
    entries_max: usize,
    /// Counts from 1 for each `share`.
    pass: u8,
    /// The [ranks](KeyHash::rank) of the keys that these passes cover. It is halved when the entries exceed their limit.
    share: RangeInclusive<u64>,
    suspects: HashMap<KeyHash, Suspect>,
    /// The suspects' records in open transactions, and their total number.
    open: [HashMap<ProducerId, HashMap<KeyHash, Record>>; 2],
    open_count: usize,
    /// The producers that have any record in an open transaction.
    writers: [HashSet<ProducerId>; 2],
    /// The markers that a side lacks, in this pass and in the one before.
    markers: BTreeSet<(Offset, Side)>,
    former_markers: BTreeSet<(Offset, Side)>,
    undecided_records: u64,
}

/// What follows a pass that has proved no loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterPass {
    Repeat,
    Done { undecided_records: u64 },
}

#[derive(Debug, Clone, Copy)]
struct Record {
    offset: Offset,
    has_value: bool,
}

/// A key with a record that only one side has.
#[derive(Debug, Clone, Copy)]
struct Suspect {
    /// That record's offset.
    lone: Offset,
    /// The newest record that is committed within the shared offsets.
    newest: [Record; 2],
    /// The newest that is committed beyond them.
    later: [Offset; 2],
}

impl Suspect {
    fn new(lone: Offset) -> Self {
        let none = Record {
            offset: Offset::UNKNOWN,
            has_value: false,
        };
        Self {
            lone,
            newest: [none; 2],
            later: [Offset::UNKNOWN; 2],
        }
    }

    /// The side that lacks the key's newest record without a cause, and that record.
    fn lack(&self, is_first_pass: bool) -> Option<(Side, Record)> {
        Side::BOTH.into_iter().find_map(|side| {
            let [own, record] = [side, side.other()].map(|it| self.newest[it as usize]);
            let is_lacking = own.offset.max(self.later[side as usize]) < record.offset;
            // The first pass has not seen the key's older records.
            let is_suspect = is_first_pass
                || (record.offset == self.lone && (record.has_value || own.has_value));
            (is_lacking && is_suspect).then_some((side, record))
        })
    }
}

impl LossSearch {
    /// More than `entries_max` keys need further passes.
    pub fn new(entries_max: usize) -> Self {
        Self {
            entries_max,
            pass: 1,
            share: 0..=u64::MAX,
            suspects: HashMap::new(),
            open: Default::default(),
            open_count: 0,
            writers: Default::default(),
            markers: BTreeSet::new(),
            former_markers: BTreeSet::new(),
            undecided_records: 0,
        }
    }

    /// Takes each side's form of the next shared batch. Only its records at `offsets` count.
    pub(super) fn note_shared(
        &mut self,
        forms: [Option<BatchView<'_>>; 2],
        is_same: bool,
        offsets: &Range<Offset>,
    ) -> Result<(), String> {
        let forms = forms.map(|it| it.filter(|it| it.records_count() > 0));
        let Some(batch) = forms[0].or(forms[1]) else {
            return Ok(());
        };
        let (base, producer) = (batch.base_offset(), batch.producer_id());
        let (is_control, transaction) = kind_of(&batch);
        for side in Side::BOTH {
            let (writers, has_batch) = (
                &mut self.writers[side as usize],
                forms[side as usize].is_some(),
            );
            if is_control {
                if writers.remove(&producer)
                    && !has_batch
                    && self.markers.len() < MARKERS_MAX
                    && (self.pass == 1 || self.former_markers.contains(&(base, side)))
                {
                    self.markers.insert((base, side));
                }
                self.end_transaction(side, &batch, false);
            } else if has_batch && writers.len() < MIRROR_OPEN_TRANSACTIONS_MAX {
                writers.extend(transaction);
            }
        }
        if is_control {
            return Ok(());
        }
        if is_same {
            if !self.suspects.is_empty() {
                for_each_record(&batch, offsets, |it| {
                    self.note(it, &Side::BOTH, transaction, false);
                });
            }
            return Ok(());
        }
        // Compaction keeps a batch that it cannot decode.
        let differ = || format!("the batches at offset {base} differ");
        let mut contents = [None, None];
        for (contents, form) in contents.iter_mut().zip(forms) {
            if let Some(form) = form {
                let read = BatchContents::read_without_crc_check(form.bytes(), RECORDS_BYTES_MAX);
                let read = read.ok().filter(|it| it.records().all(|it| it.is_ok()));
                *contents = Some(read.ok_or_else(differ)?);
            }
        }
        let mut records = contents.each_ref().map(|it| {
            let all = it.iter().flat_map(|it| it.records().flatten());
            all.filter(|it| offsets.contains(&it.offset)).peekable()
        });
        loop {
            let heads = records.each_mut().map(|it| it.peek().map(|it| it.offset));
            let first = heads.into_iter().flatten().min();
            let found = (records.each_mut()).map(|it| it.next_if(|it| Some(it.offset) == first));
            let (record, holders) = match &found {
                [None, None] => return Ok(()),
                [Some(ours), None] => (ours, &Side::BOTH[..1]),
                [None, Some(theirs)] => (theirs, &Side::BOTH[1..]),
                [Some(ours), Some(it)] if (ours.key, ours.value) == (it.key, it.value) => {
                    (ours, &Side::BOTH[..])
                }
                [Some(_), Some(_)] => return Err(differ()),
            };
            if let (Some(key), [_], 1) = (record.key, holders, self.pass) {
                let key = KeyHash::of(key);
                if self.share.contains(&key.rank()) {
                    let suspect = self.suspects.entry(key);
                    suspect.or_insert(Suspect::new(record.offset)).lone = record.offset;
                }
            }
            self.note(record, holders, transaction, false);
        }
    }

    /// Whether the side's records beyond the shared offsets could explain anything.
    pub fn needs_later(&self, side: Side) -> bool {
        let is_first_pass = self.pass == 1;
        let mut lacks = (self.suspects.values()).filter_map(|it| it.lack(is_first_pass));
        lacks.any(|(it, record)| it == side && (record.has_value || !is_first_pass))
    }

    /// Takes a side's read at `from`, beyond the shared offsets. Returns where to read next, and whether compaction
    /// has removed anything in between.
    pub fn note_later(
        &mut self,
        side: Side,
        read: &[u8],
        from: Offset,
    ) -> Result<(Offset, bool), String> {
        let (batches, end) = batches(side, read, from)?;
        let mut count = 0;
        for batch in &batches {
            count += i64::from(batch.records_count());
            match kind_of(batch) {
                (true, _) => self.end_transaction(side, batch, true),
                (false, transaction) => for_each_record(batch, &(from..end), |it| {
                    self.note(it, &[side], transaction, true);
                }),
            }
        }
        Ok((end, from.plus(count) < end))
    }

    /// Whether [`Self::end_pass`] will use its arguments.
    pub fn is_last_pass(&self) -> bool {
        self.pass == PASSES
    }

    /// `start` is the later of both log starts by now. A record that only the source has is undecided if
    /// `may_be_deleted` says that a tombstone which only this side had, and which has expired, may have removed it.
    ///
    /// # Errors
    /// Names the first loss.
    pub fn end_pass(
        &mut self,
        start: Offset,
        may_be_deleted: impl Fn(Offset) -> bool,
    ) -> Result<AfterPass, String> {
        (self.open, self.open_count, self.writers) = Default::default();
        self.former_markers = std::mem::take(&mut self.markers);
        let is_first_pass = self.pass == 1;
        if !self.is_last_pass() {
            self.suspects.retain(|_, it| {
                let lack = it.lack(is_first_pass);
                lack.map(|(_, lone)| *it = Suspect::new(lone.offset))
                    .is_some()
            });
            if !self.suspects.is_empty() || !self.former_markers.is_empty() {
                self.pass += 1;
                return Ok(AfterPass::Repeat);
            }
        }
        let mut lost = Vec::from_iter(std::mem::take(&mut self.former_markers));
        lost.retain(|(offset, _)| *offset >= start);
        for (_, suspect) in self.suspects.drain() {
            let has_no_record = suspect.newest[Side::Ours as usize].offset == Offset::UNKNOWN;
            match suspect.lack(false).filter(|(_, it)| it.offset >= start) {
                Some((Side::Ours, it)) if has_no_record && may_be_deleted(it.offset) => {
                    self.undecided_records += 1;
                }
                lack => lost.extend(lack.map(|(side, it)| (it.offset, side))),
            }
        }
        if let Some(&(offset, side)) = lost.iter().min() {
            let count = lost.iter().filter(|it| it.1 == side).count() as u64;
            return Err(format!(
                "{side} lacks at least {} that {} has, from offset {offset} on, and compaction does not explain that",
                counted(count, "record"),
                side.other()
            ));
        }
        let Some(first) = self.share.end().checked_add(1) else {
            return Ok(AfterPass::Done {
                undecided_records: self.undecided_records,
            });
        };
        // The half that was given up last.
        (self.share, self.pass) = (first..=first | (first - 1), 1);
        Ok(AfterPass::Repeat)
    }

    /// Compaction drops records without a key, so those are ignored.
    fn note(
        &mut self,
        record: &RecordContents<'_>,
        holders: &[Side],
        transaction: Option<ProducerId>,
        is_later: bool,
    ) {
        let key = record.key.map(KeyHash::of);
        let Some(key) = key.filter(|it| self.suspects.contains_key(it)) else {
            return;
        };
        let record = Record {
            offset: record.offset,
            has_value: record.value.is_some(),
        };
        for &side in holders {
            match transaction {
                None => self.commit(side, key, record, is_later),
                Some(producer) => {
                    let open = self.open[side as usize].entry(producer).or_default();
                    self.open_count += usize::from(open.insert(key, record).is_none());
                }
            }
        }
        while self.suspects.len() + self.open_count > self.entries_max {
            self.halve_share();
        }
    }

    fn end_transaction(&mut self, side: Side, marker: &BatchView<'_>, is_later: bool) {
        let Some(records) = self.open[side as usize].remove(&marker.producer_id()) else {
            return;
        };
        self.open_count -= records.len();
        let marker = EndMarker::decode(&Bytes::copy_from_slice(marker.bytes()));
        if matches!(marker, Ok(Some(it)) if it.result == TransactionResult::Commit) {
            for (key, record) in records {
                self.commit(side, key, record, is_later);
            }
        }
    }

    /// Transactions commit in any order.
    fn commit(&mut self, side: Side, key: KeyHash, record: Record, is_later: bool) {
        let (Some(suspect), side) = (self.suspects.get_mut(&key), side as usize) else {
            return;
        };
        if is_later {
            suspect.later[side] = suspect.later[side].max(record.offset);
        } else if suspect.newest[side].offset < record.offset {
            suspect.newest[side] = record;
        }
        let [ours, theirs] = suspect.newest.map(|it| it.offset);
        if ours == theirs && ours >= suspect.lone {
            self.suspects.remove(&key);
        }
    }

    fn halve_share(&mut self) {
        let (first, last) = (*self.share.start(), *self.share.end());
        if first == last {
            // One key is in more open transactions than a mirror accepts.
            (self.open, self.open_count) = Default::default();
        }
        let last = first + (last - first) / 2;
        self.share = first..=last;
        self.suspects.retain(|key, _| key.rank() <= last);
        self.open_count = 0;
        for open in &mut self.open {
            open.retain(|_, records| {
                records.retain(|key, _| key.rank() <= last && self.suspects.contains_key(key));
                records.shrink_to_fit();
                self.open_count += records.len();
                !records.is_empty()
            });
        }
    }
}

/// Takes the source's read at the start of `offsets`, which this side has deleted. Returns where to read next.
///
/// # Errors
/// The source has a record there that is not older than `expired_before`.
pub fn check_deleted(
    read: &[u8],
    offsets: Range<Offset>,
    expired_before: TimestampMs,
) -> Result<Offset, String> {
    let (batches, end) = batches(Side::Theirs, read, offsets.start)?;
    let is_kept = |it: &&BatchView<'_>| {
        it.base_offset() < offsets.end
            && it.records_count() > 0
            && !kind_of(it).0
            && it.max_timestamp() >= expired_before
    };
    match batches.iter().find(is_kept) {
        None => Ok(end),
        Some(batch) => Err(format!(
            "this copy lacks records that the source has, from offset {} on: it starts at offset {}, and its retention does not explain that",
            batch.base_offset().max(offsets.start),
            offsets.end
        )),
    }
}

/// Whether the batch is a marker, and its producer if it belongs to a transaction.
fn kind_of(batch: &BatchView<'_>) -> (bool, Option<ProducerId>) {
    let attributes = Attributes(batch.attributes());
    let producer = attributes.is_transactional().then(|| batch.producer_id());
    (attributes.is_control(), producer)
}

/// Skips a batch that cannot be decoded, which replaces no record in compaction either.
fn for_each_record(
    batch: &BatchView<'_>,
    offsets: &Range<Offset>,
    mut take: impl FnMut(&RecordContents<'_>),
) {
    if let Ok(contents) = BatchContents::read_without_crc_check(batch.bytes(), RECORDS_BYTES_MAX) {
        for record in contents.records().flatten() {
            if offsets.contains(&record.offset) {
                take(&record);
            }
        }
    }
}
