//! The scripted source of a cluster link: another cluster's log of one partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};

use crate::records::{Batch, Content, Record, decode};
use crate::world::World;
use ringmain_base::{LeaderEpoch, Offset, ProducerId, ProducerSession, TimestampMs};
use ringmain_cluster::links::Seal;
use ringmain_engine::partition::mirror::SourceRead;
use ringmain_engine::partition::mirror::comparison::Fingerprint;
use ringmain_engine::partition::mirror::reversal::{LogFacts, Page, Query};
use ringmain_protocol::batch::{Attributes, Compression, assign, write_crc};
use ringmain_protocol::marker::{EndMarker, TransactionResult};
use ringmain_storage::BatchView;

const EPOCH: LeaderEpoch = LeaderEpoch(77);

#[derive(Default)]
pub struct Source {
    /// By last offset.
    pub batches: BTreeMap<Offset, Bytes>,
    /// Includes the deleted ones.
    pub records: BTreeMap<Offset, Record>,
    pub start: Offset,
    pub end: Offset,
    pub leader_epoch: u64,
    /// Set if this is a standby that was promoted.
    pub seal: Option<Seal>,
    /// The simulated cluster's transactions that the failover has aborted here.
    pub overruled: BTreeSet<u64>,
    sequences: BTreeMap<ProducerId, i32>,
    /// The first record of each open transaction.
    open: BTreeMap<ProducerId, Record>,
    /// Each from its first record to its marker.
    aborted: Vec<(ProducerId, RangeInclusive<Offset>)>,
}

pub fn session(id: i64) -> ProducerSession {
    ProducerSession::first(ProducerId(id))
}

impl Source {
    /// A standby that was promoted when it had copied `batches`. It aborts the transactions that they leave open.
    pub fn promoted_with(batches: Vec<Bytes>) -> Self {
        let mut this = Self::default();
        (batches.iter()).for_each(|it| this.push(BytesMut::from(&it[..])));
        let last = batches.last().map(|it| BatchView::header(it).unwrap());
        let last = last.filter(|it| it.records_count() > 0);
        this.seal = Some(Seal {
            leader_epoch: EPOCH,
            end: this.end,
            aborted_transactions: this.open.len() as u32,
            source_end: None,
            last_crc: last.map(|it| Fingerprint::of(&it).crc()),
            aborted_from: this.open.values().map(|it| it.offset).min(),
        });
        for (id, first) in this.open.clone() {
            if let Content::Data { transaction, .. } = first.content {
                this.overruled.extend(transaction);
            }
            this.end_transaction(id.0, TransactionResult::Abort);
        }
        this
    }

    /// The end of a standby's copied records and of its failover's markers.
    pub fn era_start(&self) -> Offset {
        let seal = self.seal.expect("a standby");
        seal.end.plus(seal.aborted_transactions.into())
    }

    pub fn push(&mut self, mut bytes: BytesMut) {
        assign(&mut bytes, self.end, EPOCH);
        let attributes = Attributes(BatchView::header(&bytes).unwrap().attributes());
        let (records, end) = decode(bytes.clone().freeze());
        if let Some(record) = records.first().filter(|_| attributes.is_transactional()) {
            let id = record.producer.id;
            if !attributes.is_control() {
                self.open.entry(id).or_insert(*record);
            } else if let Some(first) = self.open.remove(&id)
                && record.content == Content::Marker(TransactionResult::Abort)
            {
                self.aborted.push((id, first.offset..=record.offset));
            }
        }
        self.records
            .extend(records.into_iter().map(|it| (it.offset, it)));
        self.batches.insert(end.plus(-1), bytes.freeze());
        self.end = end;
    }

    /// Producers 0 and 1 write transactions.
    pub fn write(&mut self, world: &World, id: i64) {
        let (producer, count) = (session(id), 2 + world.below(2));
        let sequence = self.sequences.entry(producer.id).or_default();
        let batch = Batch {
            producer,
            sequence: std::mem::replace(sequence, *sequence + count as i32),
            transaction: None,
            created: None,
            compression: Compression::None,
            entries: (0..count)
                .map(|key| (key, Some(world.below(1_000_000))))
                .collect(),
        };
        let mut bytes = BytesMut::from(batch.encode(world.clock.timestamp()));
        if id < 2 {
            bytes[22] |= Attributes::TRANSACTIONAL as u8;
            write_crc(&mut bytes);
        }
        self.push(bytes);
    }

    pub fn end_transaction(&mut self, id: i64, result: TransactionResult) {
        if let Some(first) = self.open.get(&ProducerId(id)) {
            let marker = EndMarker {
                producer: first.producer,
                result,
                coordinator_epoch: 5,
            };
            self.push(marker.encode(TimestampMs(1)));
        }
    }

    pub fn is_aborted(&self, record: &Record) -> bool {
        (self.aborted.iter()).any(|it| it.0 == record.producer.id && it.1.contains(&record.offset))
    }

    /// `None` is OFFSET_OUT_OF_RANGE. The last batch may be cut off.
    pub fn read(&self, offset: Offset, bytes_max: usize, asked: TimestampMs) -> Option<SourceRead> {
        let mut batches = BytesMut::new();
        for (_, batch) in self.batches.range(offset..) {
            let room = if batches.is_empty() {
                usize::MAX
            } else {
                bytes_max.saturating_sub(batches.len())
            };
            batches.extend_from_slice(&batch[..batch.len().min(room)]);
            if batch.len() > room {
                break;
            }
        }
        (self.start..=self.end)
            .contains(&offset)
            .then_some(SourceRead {
                asked,
                log_start: self.start,
                high_watermark: self.end,
                batches,
            })
    }

    /// A standby's response to a reversal.
    pub fn page(&self, query: Query, bytes_max: usize) -> Page {
        let aborted = self.aborted.iter().map(|it| &it.1);
        let aborted = aborted.filter(|it| it.contains(&query.from) && *it.end() >= self.start);
        let firsts = (aborted.map(|it| *it.start())).chain(self.open.values().map(|it| it.offset));
        let mut page = Page {
            facts: LogFacts {
                leader_epoch: EPOCH,
                start: self.start,
                end: self.end,
                era_start: self.era_start().max(self.start),
                compacted_below: Offset::ZERO,
                dropped_below: Offset::ZERO,
                has_open_transaction: !self.open.is_empty(),
                is_fenced: false,
                is_settled: false,
            },
            batches: Vec::new(),
            next: query.until,
            uncommitted_from: firsts.min().filter(|it| *it < query.from),
            tier: None,
        };
        let from = query.from.max(self.start);
        if from < query.until
            && let Some(read) = self.read(from, bytes_max, TimestampMs(0))
        {
            page.add(&read.batches, query.until);
        }
        page
    }
}
