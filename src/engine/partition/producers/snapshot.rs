//! The `.snapshot` file: producer state at the offset that names the file, in Kafka's format.
//!
//! ```text
//! version                  int16   1
//! crc                      uint32  CRC-32C of all that follows
//! entries                  int32   how many, then each, 46 bytes:
//!   producer_id              int64
//!   producer_epoch           int16
//!   last_sequence            int32   -1 without a batch
//!   last_offset              int64   -1 without a batch
//!   offset_delta             int32
//!   timestamp                int64
//!   coordinator_epoch        int32   -1 without
//!   current_txn_first_offset int64   -1 without
//! ```
//!
//! All big-endian. Kafka writes one entry per producer, for its last batch. We write one entry per remembered batch,
//! newest last. Kafka's loader keeps the last entry of a producer id, so it reads the state that it would have written
//! itself, and its tools also print the older entries. This way all five batches survive a restart, whichever part of
//! the log is replayed. A file that Kafka wrote restores one batch per producer.
//!
//! After the entries, where Kafka does not read, we store the log's aborted transactions in the format of
//! [`ringmain_storage::aborted`]. A snapshot and the batches after it together yield all of them.
//!
//! Producers are ordered by id, but readers do not depend on that.

use bytes::{Buf, BufMut};

use super::{NO_SEQUENCE, ProducerStates, RememberedBatch};
use crate::partition::error::CorruptCheckpoint;
use ringmain_base::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use ringmain_storage::aborted::{AbortedTransaction, decode_aborted, encode_aborted};
use ringmain_storage::salvage::SnapshotTransactions;

const VERSION: i16 = 1;
const ENTRIES_START: usize = 6;
const ENTRY_BYTES: usize = 46;

/// One entry of the file.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotEntry {
    pub producer_id: ProducerId,
    pub epoch: ProducerEpoch,
    /// A last offset of -1 means that there is no batch.
    pub batch: RememberedBatch,
    pub coordinator_epoch: i32,
    /// -1 without a transaction.
    pub transaction_first_offset: Offset,
}

/// A snapshot file's contents, in file order.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub producers: Vec<SnapshotEntry>,
    pub aborted: Vec<AbortedTransaction>,
}

impl ProducerStates {
    /// The contents of a `.snapshot` file.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        let mut file = Vec::with_capacity(ENTRIES_START + 4 + self.len() * ENTRY_BYTES);
        file.put_i16(VERSION);
        file.put_u64(0); // the CRC and the count, below
        let mut count = 0_i32;
        for (producer_id, producer) in &self.producers {
            let no_batch = RememberedBatch {
                last_sequence: NO_SEQUENCE,
                last_offset: Offset::UNKNOWN,
                offset_delta: 0,
                timestamp: producer.last_timestamp,
            };
            let placeholder = producer.batches.is_empty().then_some(no_batch);
            for batch in producer.batches.iter().copied().chain(placeholder) {
                count += 1;
                let entry = SnapshotEntry {
                    producer_id: *producer_id,
                    epoch: producer.epoch,
                    batch,
                    coordinator_epoch: producer.coordinator_epoch,
                    transaction_first_offset: producer
                        .transaction_first_offset
                        .unwrap_or(Offset::UNKNOWN),
                };
                entry.write(&mut file);
            }
        }

        file.put_slice(&encode_aborted(self.transactions.aborted()));
        file[ENTRIES_START..][..4].copy_from_slice(&count.to_be_bytes());
        let crc = crc32c::crc32c(&file[ENTRIES_START..]);
        file[2..ENTRIES_START].copy_from_slice(&crc.to_be_bytes());
        file
    }

    /// Replaces the state with that of a `.snapshot` file, written by Ringmain or by Kafka. Idle times start at `now`.
    /// After an error the state is empty.
    ///
    /// # Errors
    /// The file is truncated, corrupt or of another version: use an older one, or replay the log.
    pub fn restore(&mut self, file: &[u8], now: TimestampMs) -> Result<(), CorruptCheckpoint> {
        self.clear();
        let snapshot = read_snapshot(file)?;
        for entry in snapshot.producers {
            self.restore_entry(entry, now);
        }
        self.transactions.restore_aborted(snapshot.aborted);
        Ok(())
    }

    /// Returns a substitute for a lost snapshot at `offset`, without transactions. It omits producers whose remembered
    /// writes are all later; a replay from `offset` finds those.
    pub(crate) fn remembered_below(&self, offset: Offset) -> Self {
        let mut earlier = Self::new();
        for (id, producer) in &self.producers {
            let mut producer = producer.clone();
            producer.batches.retain(|it| it.last_offset < offset);
            producer.transaction_first_offset = None;
            if !producer.batches.is_empty() || producer.written_below <= offset {
                earlier.producers.insert(*id, producer);
            }
        }
        earlier
    }

    fn restore_entry(&mut self, entry: SnapshotEntry, now: TimestampMs) {
        // The file does not say where a producer's last marker is.
        let last_offset = match entry.coordinator_epoch < 0 && entry.batch.last_offset.0 >= 0 {
            true => entry.batch.last_offset,
            false => Offset(i64::MAX),
        };
        let producer = self.touch(entry.producer_id, entry.epoch, last_offset, now);
        producer.enter_epoch(entry.epoch);
        producer.coordinator_epoch = entry.coordinator_epoch;
        let first_offset = entry.transaction_first_offset;
        producer.transaction_first_offset = (first_offset.0 >= 0).then_some(first_offset);
        producer.last_timestamp = entry.batch.timestamp;
        if entry.batch.last_offset.0 >= 0 {
            producer.remember(entry.batch);
        }
        if first_offset.0 >= 0 {
            self.transactions.begin(first_offset);
        }
        self.mark_recovered(entry.producer_id);
    }
}

/// Reads a `.snapshot` file.
pub fn read_snapshot(file: &[u8]) -> Result<Snapshot, CorruptCheckpoint> {
    let corrupt = |text: String| Err(CorruptCheckpoint(format!("producer snapshot: {text}")));
    let mut header = file;
    let (Ok(version), Ok(stored_crc)) = (header.try_get_i16(), header.try_get_u32()) else {
        return corrupt(format!("only {} bytes long", file.len()));
    };
    if version != VERSION {
        return corrupt(format!("version {version} is unknown, {VERSION} is known"));
    }
    let computed_crc = crc32c::crc32c(header);
    if stored_crc != computed_crc {
        return corrupt(format!(
            "its CRC is {computed_crc:#010x}, it claims {stored_crc:#010x}"
        ));
    }
    let mut entries = header;
    let count = entries.try_get_i32().unwrap_or(-1);
    let available = entries.len() / ENTRY_BYTES;
    let producers: Vec<SnapshotEntry> = match usize::try_from(count) {
        Ok(count) if count <= available => (0..count)
            .filter_map(|_| SnapshotEntry::read(&mut entries))
            .collect(),
        _ => return corrupt(format!("{count} entries claimed, {available} present")),
    };
    match decode_aborted(entries) {
        Ok(aborted) => Ok(Snapshot { producers, aborted }),
        Err(reason) => corrupt(format!("aborted transactions: {reason}")),
    }
}

/// For [`ringmain_storage::salvage`].
pub fn snapshot_transactions(file: &[u8]) -> Option<SnapshotTransactions> {
    let Snapshot { producers, aborted } = read_snapshot(file).ok()?;
    let open = producers
        .iter()
        .map(|it| (it.producer_id, it.transaction_first_offset));
    let open = open.filter(|(_, first)| first.0 >= 0).collect();
    Some(SnapshotTransactions { aborted, open })
}

impl SnapshotEntry {
    fn write(&self, file: &mut Vec<u8>) {
        file.put_i64(self.producer_id.0);
        file.put_i16(self.epoch.0);
        file.put_i32(self.batch.last_sequence);
        file.put_i64(self.batch.last_offset.0);
        file.put_i32(self.batch.offset_delta);
        file.put_i64(self.batch.timestamp.0);
        file.put_i32(self.coordinator_epoch);
        file.put_i64(self.transaction_first_offset.0);
    }

    fn read(file: &mut &[u8]) -> Option<Self> {
        let mut bytes = file.split_off(..ENTRY_BYTES)?;
        Some(Self {
            producer_id: ProducerId(bytes.get_i64()),
            epoch: ProducerEpoch(bytes.get_i16()),
            batch: RememberedBatch {
                last_sequence: bytes.get_i32(),
                last_offset: Offset(bytes.get_i64()),
                offset_delta: bytes.get_i32(),
                timestamp: TimestampMs(bytes.get_i64()),
            },
            coordinator_epoch: bytes.get_i32(),
            transaction_first_offset: Offset(bytes.get_i64()),
        })
    }
}
