//! A coordinator's records that are not yet in the log, and the outputs that wait for their commit.

use super::Kind;
use ringmain_base::{Offset, ProducerSession, TimestampMs};
use ringmain_io::local::{OneshotReceiver, OneshotSender, oneshot};
use ringmain_protocol::batch::Attributes;
use ringmain_protocol::builder::BatchBuilder;

/// The target batch size. One batch is enough for the records that arrive during a flush.
pub(super) const BATCH_BYTES: usize = 512 << 10;

/// Accumulates records and outputs while a commit is in progress.
pub(super) struct Outbox<K: Kind> {
    pub batches: Vec<BatchBuilder>,
    /// The producer of the last batch, if that is transactional.
    transaction: Option<ProducerSession>,
    /// The end offset of the records already appended.
    pub end: Offset,
    pub outputs: Vec<K::Output>,
    pub marks: Vec<OneshotSender<()>>,
}

impl<K: Kind> Default for Outbox<K> {
    fn default() -> Self {
        Self {
            batches: Vec::new(),
            transaction: None,
            end: Offset::ZERO,
            outputs: Vec::new(),
            marks: Vec::new(),
        }
    }
}

impl<K: Kind> Outbox<K> {
    /// Adds a record that the machine has replayed, and returns its size in bytes.
    pub fn push(&mut self, machine: &K::Machine, record: &K::Record, now: TimestampMs) -> usize {
        let (key, value) = K::encode(machine, record);
        let transaction = K::transaction(record);
        let has_room = |batch: &BatchBuilder| batch.size_bytes() < BATCH_BYTES;
        if self.transaction != transaction || !self.batches.last().is_some_and(has_room) {
            let batch = BatchBuilder::new(now);
            self.batches.push(match transaction {
                // Each batch begins at sequence 0, as Kafka's coordinators write them.
                Some(ProducerSession { id, epoch }) => batch
                    .producer(id, epoch, 0)
                    .attributes(Attributes::TRANSACTIONAL),
                None => batch,
            });
            self.transaction = transaction;
        }
        if let Some(batch) = self.batches.last_mut() {
            batch.push(now, Some(&key), value.as_deref(), &[]);
        }
        key.len() + value.map_or(0, |value| value.len())
    }

    /// Returns a receiver that resolves when all earlier records are committed, and fails if the commit fails.
    pub fn mark(&mut self) -> OneshotReceiver<()> {
        let (sender, receiver) = oneshot();
        self.marks.push(sender);
        receiver
    }

    pub fn is_empty(&self) -> bool {
        self.has_only_marks() && self.marks.is_empty()
    }

    pub fn has_only_marks(&self) -> bool {
        self.batches.is_empty() && self.outputs.is_empty() && self.end == Offset::ZERO
    }
}
