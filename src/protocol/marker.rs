//! The marker that ends a transaction in one partition's log (KIP-98): a control batch of one record.
//!
//! ```text
//! key    version  int16  0
//!        type     int16  0 abort, 1 commit
//! value  version            int16  0
//!        coordinator_epoch  int32
//! ```
//! Source: Kafka's schema EndTxnMarker. Big-endian.

use bytes::{Bytes, BytesMut};

use super::batch::{Attributes, Compression};
use super::builder::BatchBuilder;
use super::contents::{BatchContents, ContentsError};
use super::wire::{Reader, WireError};
use ringmain_base::{ProducerSession, TimestampMs};

/// The size of a marker's batch.
pub const MARKER_BYTES: usize = 78;

const VERSION: i16 = 0;
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum TransactionResult {
    Commit,
    Abort,
}

/// A transaction marker's fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EndMarker {
    pub producer: ProducerSession,
    pub result: TransactionResult,
    /// The leader epoch of the coordinator's partition. A marker from an older epoch is rejected.
    pub coordinator_epoch: i32,
}

/// Why a control batch cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum MarkerError {
    #[error(transparent)]
    Contents(#[from] ContentsError),
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl EndMarker {
    /// The batch to be appended, with base offset 0.
    pub fn encode(&self, now: TimestampMs) -> BytesMut {
        let kind = match self.result {
            TransactionResult::Abort => ABORT,
            TransactionResult::Commit => COMMIT,
        };
        let key = [VERSION.to_be_bytes(), kind.to_be_bytes()].concat();
        let mut value = VERSION.to_be_bytes().to_vec();
        value.extend_from_slice(&self.coordinator_epoch.to_be_bytes());
        let ProducerSession { id, epoch } = self.producer;
        let mut batch = BatchBuilder::new(now)
            .producer(id, epoch, -1)
            .attributes(Attributes::TRANSACTIONAL | Attributes::CONTROL);
        batch.push(now, Some(&key), Some(&value), &[]);
        batch.build(Compression::None).into()
    }

    /// Reads a whole control batch; see [`EndMarker::of`].
    pub fn decode(batch: &Bytes) -> Result<Option<Self>, MarkerError> {
        Self::of(&BatchContents::read(batch)?)
    }

    /// Decodes a control batch. Returns `None` if it is not a transaction marker, or if compaction left only its
    /// header.
    pub fn of(contents: &BatchContents) -> Result<Option<Self>, MarkerError> {
        let Some(record) = contents.records().next() else {
            return Ok(None);
        };
        let record = record?;
        let mut key = Reader::new(record.key.unwrap_or_default());
        key.read_i16()?;
        let result = match key.read_i16()? {
            ABORT => TransactionResult::Abort,
            COMMIT => TransactionResult::Commit,
            // Kafka's controllers use other control record types.
            _ => return Ok(None),
        };
        let mut value = Reader::new(record.value.unwrap_or_default());
        value.read_i16()?;
        Ok(Some(Self {
            producer: contents.header.producer(),
            result,
            coordinator_epoch: value.read_i32()?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchHeader;
    use ringmain_base::{ProducerEpoch, ProducerId};

    #[test]
    fn a_marker_is_read_as_it_was_written() {
        for result in [TransactionResult::Commit, TransactionResult::Abort] {
            let marker = EndMarker {
                producer: ProducerSession {
                    id: ProducerId(7),
                    epoch: ProducerEpoch(3),
                },
                result,
                coordinator_epoch: 5,
            };
            let batch = marker.encode(TimestampMs(99)).freeze();
            assert_eq!(batch.len(), MARKER_BYTES);
            let header = BatchHeader::parse_checked(&batch).unwrap();
            assert!(header.attributes.is_control() && header.attributes.is_transactional());
            assert_eq!(header.base_sequence, -1);
            assert_eq!(EndMarker::decode(&batch).unwrap(), Some(marker));
        }
    }
}
