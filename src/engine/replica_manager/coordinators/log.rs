//! The log of a coordinator's partition: replayed at load, and periodically rewritten to bound its size.
//!
//! ```text
//!   before   [ all past changes ................................. ]
//!   rewrite  [ all past changes ................................. ][ snapshot ]
//!   after                                                          [ snapshot ][ changes
//! ```
//! This replaces Kafka's use of compaction. When the log is several times larger than the state, the coordinator
//! appends a snapshot of its state, interleaved with ongoing changes, and then advances the log start to the snapshot.
//! A crash in between leaves both. Offsets of open transactions are rewritten as part of those transactions.

use std::cell::Cell;
use std::rc::Rc;

use bytes::{Buf, Bytes};
use futures_lite::future::yield_now;
use ringmain_base::log::{info, warn};

use super::groups::OFFSETS_TOPIC;
use super::outbox::BATCH_BYTES;
use super::{Condition, Coordinators, Hosted, Kind};
use crate::partition::replica::commit::CommitTarget;
use crate::partition::{PartitionError, flaw};
use crate::replica_manager::hooks::ReplicaEvent;
use ringmain_base::{Offset, PartitionKey, TimestampMs};
use ringmain_coordinator::Text;
use ringmain_io::executor;
use ringmain_protocol::contents::BatchContents;
use ringmain_protocol::marker::EndMarker;

/// The largest read while a partition is loaded, in bytes, whatever the load buffer size.
const LOAD_BYTES: usize = 1 << 20;

/// A log is rewritten when it has grown to this multiple of its size after the last rewrite.
const GROWTH_MAX: u64 = 4;

/// The size in bytes of the log that a load would replay.
#[derive(Debug, Default)]
pub(super) struct Length {
    bytes: Cell<u64>,
    /// The size after the last rewrite; 0 before the first.
    rewritten_bytes: Cell<u64>,
    is_rewriting: Cell<bool>,
}

impl Length {
    fn add(&self, bytes: usize) -> u64 {
        let length = self.bytes.get() + bytes as u64;
        self.bytes.set(length);
        length
    }

    /// Counts an append. Returns true if the log should be rewritten now.
    pub fn grow(&self, bytes: usize, bytes_min: u64) -> bool {
        let length = self.add(bytes);
        let length_max = bytes_min.max(GROWTH_MAX * self.rewritten_bytes.get());
        length > length_max && !self.is_rewriting.replace(true)
    }
}

impl<K: Kind> Coordinators<K> {
    /// Appends in memory, and returns the offset after the batch.
    pub(super) fn append(&self, key: PartitionKey, batch: Bytes) -> Result<Offset, PartitionError> {
        let replica = self.0.replicas.get(key)?;
        // A shared batch has to be copied, and only the simulation uses this clone.
        let observed = cfg!(feature = "testing").then(|| (replica.log_end(), batch.clone()));
        let end = replica.append_internal(batch.into(), TimestampMs::now())?;
        if let Some((base, batch)) = observed {
            let event = ReplicaEvent::Appended(base, &batch);
            self.0.replicas.observe(key, event);
        }
        Ok(end)
    }

    /// Replays the partition's log; returns the number of records.
    pub(super) async fn replay_log(&self, hosted: &Hosted<K>) -> Result<usize, String> {
        let partition = self.log_of(hosted);
        let partition = partition.map_err(|error| error.to_string())?;
        // The log's tail may still wait for disk space or for the followers; an earlier leader may have committed it.
        if !flaw!(LoadBeforeCommit) {
            let tail = CommitTarget::Records(partition.log_end());
            let committed = partition.wait_for(partition.commit_wait(tail, None)).await;
            committed.map_err(|error| PartitionError::from(error).to_string())?;
        }
        let mut offset = partition.log_start();
        let mut record_count = 0;
        let buffer_bytes = match K::TOPIC {
            OFFSETS_TOPIC => self.0.replicas.config().groups.load_buffer_bytes,
            _ => self.0.replicas.config().transactions.load_buffer_bytes,
        };
        loop {
            let read = partition
                .read_into_memory(offset, buffer_bytes.min(LOAD_BYTES))
                .await;
            let bytes = read.map_err(|error| error.to_string())?;
            if bytes.is_empty() || hosted.condition.get() != Condition::Loading {
                return Ok(record_count);
            }
            hosted.length.add(bytes.len());
            let (count, next) =
                replay_batches::<K>(&mut hosted.machine.borrow_mut(), bytes, offset)
                    .inspect_err(|_| partition.log().suspect(offset))?;
            if next <= offset {
                return Err(format!("the batches at offset {offset} lead nowhere"));
            }
            record_count += count;
            offset = next;
            executor::yield_if_needed().await;
        }
    }

    /// Appends a snapshot of the state, and deletes the log before it.
    pub(super) async fn rewrite(self, hosted: Rc<Hosted<K>>) {
        // A new task may run within the append that spawns it; let that append finish first.
        yield_now().await;
        let length = &hosted.length;
        let former_bytes = length.bytes.replace(0);
        match self.write_snapshot(&hosted).await {
            Ok(()) => {
                length.rewritten_bytes.set(length.bytes.get());
                info!(
                    partition = hosted.key.partition,
                    former_bytes,
                    bytes = length.bytes.get(),
                    "rewrote a partition of {}",
                    K::TOPIC
                );
            }
            Err(_) if self.0.is_stopped.get() => {}
            Err(reason) => {
                length.bytes.set(length.bytes.get() + former_bytes);
                warn!(
                    partition = hosted.key.partition,
                    reason,
                    "a partition of {} was not rewritten; it stays long",
                    K::TOPIC
                );
            }
        }
        length.is_rewriting.set(false);
    }

    async fn write_snapshot(&self, hosted: &Rc<Hosted<K>>) -> Result<(), String> {
        let partition = self.log_of(hosted);
        let partition = partition.map_err(|error| error.to_string())?;
        // All records below this offset were replayed, so the snapshot covers them.
        let start = partition.log_end();
        let mut last = None;
        loop {
            let is_complete = push_snapshot_batch(hosted, &mut last, TimestampMs::now());
            if self.expect_commit(hosted).await.is_err() {
                return Err("the log takes no records".to_owned());
            }
            // An abandoned coordinator has lost its state, and would write an incomplete snapshot.
            if !hosted.is_active() {
                return Err("its coordinator has gone".to_owned());
            }
            if is_complete {
                break;
            }
        }
        let moved = partition.delete_records(Some(start));
        moved.map_err(|error| error.to_string())?;
        let replicas = &self.0.replicas;
        replicas.reach("coordinator log rewritten");
        let saved = replicas.schedule_segment_deletion(&[hosted.key]).await;
        saved.map_err(|error| error.to_string())
    }
}

/// Adds one batch of the snapshot to the outbox, starting with the id after `last`. Returns true when no id is left.
fn push_snapshot_batch<K: Kind>(
    hosted: &Hosted<K>,
    last: &mut Option<Text>,
    now: TimestampMs,
) -> bool {
    let machine = hosted.machine.borrow();
    let mut outbox = hosted.outbox.borrow_mut();
    let mut bytes = 0;
    while bytes < BATCH_BYTES {
        let Some((id, records)) = K::records_after(&machine, last.as_ref()) else {
            return true;
        };
        for record in &records {
            bytes += outbox.push(&machine, record, now);
        }
        *last = Some(id);
    }
    false
}

/// Replays whole batches from `next` on, and skips unrecognized records. Returns the number of records and the next
/// offset.
fn replay_batches<K: Kind>(
    machine: &mut K::Machine,
    mut bytes: Bytes,
    mut next: Offset,
) -> Result<(usize, Offset), String> {
    let mut record_count = 0;
    while !bytes.is_empty() {
        let batch = BatchContents::read(&bytes).map_err(|error| error.to_string())?;
        // A read skips a missing segment, and empty batches at its start.
        if batch.header.base_offset > next || batch.header.record_count == 0 {
            K::replay_loss(machine);
        }
        next = batch.header.next_offset();
        bytes.advance(batch.header.total_bytes);
        let header = &batch.header;
        if header.attributes.is_control() {
            let marker = EndMarker::of(&batch).map_err(|error| error.to_string())?;
            if let Some(marker) = marker {
                K::end_transaction(machine, &marker);
            }
            continue;
        }
        let producer = header.producer();
        let transaction = header.attributes.is_transactional().then_some(producer);
        for record in batch.records() {
            let record = record.map_err(|error| error.to_string())?;
            record_count += 1;
            let key = record.key.unwrap_or_default();
            if let Err(error) = K::load(machine, key, record.value, transaction) {
                warn!(error, "passing over a record of {}", K::TOPIC);
            }
        }
    }
    Ok((record_count, next))
}
