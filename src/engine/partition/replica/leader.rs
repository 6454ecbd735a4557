//! The leader's appends: validates batches, checks their producers, and assigns offsets.

use bytes::BytesMut;

use super::role_state::Role;
use super::{Partition, Produced, saturated};
use crate::partition::Busy;
use crate::partition::error::PartitionError;
use crate::partition::producers::verification::{Guard, TransactionStart};
use crate::partition::producers::{AppendedBatch, Verdict};
use crate::partition::replication::MarkerStamp;
use ringmain_base::schema_ids::SchemaValidation;
use ringmain_base::{Offset, ProducerId, TimestampMs};
use ringmain_config::{CompressionType, TimestampType, TopicConfig};
use ringmain_io::disk::Disk;
use ringmain_protocol::batch::{self, BatchHeader, Compression};
use ringmain_protocol::ingest::{Ingest, Ingested};
use ringmain_protocol::marker::EndMarker;
use ringmain_protocol::records::{RecordsError, ValidBatch, ValidationRules};
use ringmain_storage::{AgeCheck, AppendBatch};

/// The origin of a batch.
#[derive(Clone, Copy)]
enum Origin {
    Client,
    /// The broker's batches may exceed `segment.bytes`, because a coordinator whose batch is refused would reload and
    /// build it again.
    Broker,
}

impl<D: Disk> Partition<D> {
    /// The schema validation for a client's batch. A retry of a stored batch is acknowledged regardless of later
    /// changes.
    pub(crate) fn schema_validation_of(&self, records: &[u8]) -> SchemaValidation {
        let validation = self.config.borrow().schema_validation;
        let is_retry = || BatchHeader::parse(records).is_ok_and(|it| self.is_retry(&it));
        match validation.is_on() && is_retry() {
            true => SchemaValidation::default(),
            false => validation,
        }
    }

    /// Returns the parameters for validating and converting a produced batch on any thread. They collect no schema ids.
    pub fn ingest(&self, produce_version: i16, now: TimestampMs) -> Ingest {
        let config = self.config.borrow();
        let rules = ValidationRules {
            produce_version,
            batch_bytes_max: config.max_message_bytes as usize,
            keys_required: config.cleanup_policy.compact,
            log_append_time: is_log_append_time(&config),
            timestamp_before_ms_max: saturated(config.message_timestamp_before_max_ms),
            timestamp_after_ms_max: saturated(config.message_timestamp_after_max_ms),
            now,
        };
        let compression = stored_compression(&config);
        let level = compression.and_then(|codec| compression_level(&config, codec));
        Ingest {
            rules,
            record_bytes_max: Some(config.max_decompressed_message_bytes),
            compression,
            level,
            schema_validation: SchemaValidation::default(),
        }
    }

    /// Appends a validated batch to the log, in memory. After an error nothing has changed.
    pub(crate) fn append_ingested(
        &self,
        ingested: Ingested,
        now: TimestampMs,
    ) -> Result<Produced, PartitionError> {
        self.check_writable()?;
        if self.is_mirror() || (self.link_state().is_frozen() && !flaw!(WritesBehindFence)) {
            return Err(Busy::Unpromoted.into());
        }
        let Ingested {
            records,
            valid,
            log_append_time,
            ..
        } = ingested;
        let config = self.config.borrow();
        let header = valid.header;
        if let Verdict::Duplicate(known) = self.check_producer(&header)? {
            self.check_same_sender(&valid, log_append_time, &known)?;
            let (first, last) = (known.base_offset(), known.last_offset);
            return Ok(self.produced(first, last, &config, known.timestamp, 0, 0));
        }
        let bytes = records.len() as u64;
        let base_offset = self.append(records, Origin::Client, &valid, log_append_time, now)?;
        let last_offset = base_offset.plus(i64::from(header.last_offset_delta));
        let record_count = u64::try_from(header.record_count).unwrap_or(0);
        Ok(self.produced(base_offset, last_offset, &config, now, record_count, bytes))
    }

    /// Appends a batch that the broker itself has built, in memory, and returns the offset after it. The limits for
    /// producers do not apply. The first transactional batch opens its transaction, which the caller must have
    /// verified.
    ///
    /// # Errors
    /// The log currently accepts no appends. Nothing has changed.
    pub(crate) fn append_internal(
        &self,
        records: BytesMut,
        now: TimestampMs,
    ) -> Result<Offset, PartitionError> {
        self.check_in_sync()?;
        let header = BatchHeader::parse(&records).map_err(RecordsError::from)?;
        let valid = as_declared(header);
        let base_offset = self.append(records, Origin::Broker, &valid, false, now)?;
        Ok(base_offset.plus(i64::from(header.last_offset_delta)).next())
    }

    /// Returns the guard that the coordinator must confirm before a batch may open a transaction, or `None` if no
    /// verification is needed. After the confirmation, the caller calls [`Partition::confirm`] and appends the batch.
    pub fn begin_verification(&self, opening: TransactionStart, now: TimestampMs) -> Option<Guard> {
        let producers = &mut self.replayed.borrow_mut().producers;
        producers.begin_verification(opening, now)
    }

    /// Records the coordinator's confirmation that the partition is in the transaction.
    ///
    /// # Errors
    /// That transaction has ended meanwhile.
    pub fn confirm(&self, guard: Guard) -> Result<(), PartitionError> {
        self.replayed.borrow_mut().producers.confirm(guard)
    }

    /// Appends a transaction marker, in memory, and returns the offset after it. Readers see the transaction's end once
    /// the marker is committed.
    ///
    /// # Errors
    /// The producer or the coordinator has been fenced, or the log currently accepts no appends. Nothing has changed.
    pub(crate) fn place_marker(
        &self,
        marker: &EndMarker,
        now: TimestampMs,
    ) -> Result<Offset, PartitionError> {
        self.check_in_sync()?;
        if self.is_mirror() {
            // No producer of this cluster has records in a mirror, and a producer of the source may have the same id.
            return Ok(self.log_end());
        }
        self.replayed.borrow().producers.check_marker(marker)?;
        // A reversal's plan relies on the end of a settled log.
        if self.link_state().is_frozen()
            && !flaw!(MarkersBehindFence)
            && (self.replayed.borrow_mut().producers).end_without_marker(marker.producer.id)
        {
            return Ok(self.log_end());
        }
        let records = marker.encode(now);
        let header = BatchHeader::parse(&records).map_err(RecordsError::from)?;
        let offset = self.place(records, Origin::Broker, &header, now, false, now)?;
        let producers = &mut self.replayed.borrow_mut().producers;
        if let Some(first_offset) = producers.end(marker, offset, now, now) {
            let mut state = self.state.borrow_mut();
            state.transaction_ended(first_offset, offset);
        }
        Ok(offset.next())
    }

    /// Whether a coordinator's marker may be appended now; see [`MarkerStamp`].
    ///
    /// # Errors
    /// All are retriable, with a new stamp.
    pub fn admit_marker(&self, stamp: MarkerStamp) -> Result<(), PartitionError> {
        self.check_leadership(stamp.leader_epoch)?;
        if let Role::Leader(leadership) = &mut self.replication.state.borrow_mut().role
            && !leadership.admit_marker(stamp)
        {
            return Err(PartitionError::Unverified(
                "a later marker of its coordinator came first".to_owned(),
            ));
        }
        Ok(())
    }

    /// The coordinator epoch of the producer's last marker; -1 for none. An older coordinator cannot verify the
    /// producer's transactions.
    pub fn last_coordinator_epoch(&self, producer_id: ProducerId) -> i32 {
        self.replayed
            .borrow()
            .producers
            .coordinator_epoch(producer_id)
    }

    fn produced(
        &self,
        base_offset: Offset,
        last_offset: Offset,
        config: &TopicConfig,
        now: TimestampMs,
        record_count: u64,
        bytes: u64,
    ) -> Produced {
        Produced {
            base_offset,
            last_offset,
            log_append_time: if is_log_append_time(config) {
                now
            } else {
                TimestampMs::NONE
            },
            log_start_offset: self.earliest_offset(),
            record_count,
            bytes,
        }
    }

    /// Appends a valid batch, and updates the producer and transaction state.
    fn append(
        &self,
        records: BytesMut,
        origin: Origin,
        valid: &ValidBatch,
        log_append_time: bool,
        now: TimestampMs,
    ) -> Result<Offset, PartitionError> {
        let header = &valid.header;
        let max_timestamp = if log_append_time {
            now
        } else {
            valid.max_timestamp
        };
        let base_offset =
            self.place(records, origin, header, max_timestamp, log_append_time, now)?;
        if header.has_producer() {
            let appended = appended_batch(header, base_offset, max_timestamp);
            let producers = &mut self.replayed.borrow_mut().producers;
            if producers.update(appended, now) {
                self.state.borrow_mut().transaction_began(base_offset);
            }
        }
        Ok(base_offset)
    }

    /// Sets the offset, epoch and timestamp in the batch's bytes, and appends them to the log.
    fn place(
        &self,
        mut records: BytesMut,
        origin: Origin,
        header: &BatchHeader,
        max_timestamp: TimestampMs,
        log_append_time: bool,
        now: TimestampMs,
    ) -> Result<Offset, PartitionError> {
        let base_offset = self.log.log_end_offset();
        let leader_epoch = self.state.borrow().leader_epoch();
        let last_offset = base_offset.plus(i64::from(header.last_offset_delta));
        batch::assign(&mut records, base_offset, leader_epoch);
        // Keep the client's timestamp fields, unless they are wrong or the topic uses LogAppendTime.
        let is_stamped = header.attributes.is_log_append_time();
        if log_append_time || is_stamped || header.max_timestamp != max_timestamp {
            batch::set_max_timestamp(&mut records, max_timestamp, log_append_time);
        }
        let batch = AppendBatch {
            bytes: records.freeze(),
            base_offset,
            last_offset,
            max_timestamp,
            leader_epoch,
        };
        let appended = match origin {
            Origin::Client => self.log.append(batch, now),
            Origin::Broker => self.log.append_any_size(batch, AgeCheck::Apply, now),
        };
        appended?;
        self.state.borrow_mut().appended(last_offset.next());
        self.replication.wake_watchers();
        // The previous segment can be uploaded even if this batch is never committed.
        if self.is_tiered() && self.log.closed_segment_end(base_offset.plus(-1)).is_some() {
            self.notify_consumers();
        }
        Ok(base_offset)
    }

    /// The result of the first attempt, if the batch is a retry of a stored one.
    pub(crate) fn produced_before(&self, header: &BatchHeader) -> Option<Produced> {
        let Ok(Verdict::Duplicate(known)) = self.check_producer(header) else {
            return None;
        };
        let config = self.config.borrow();
        let batch = as_declared(*header);
        (self.check_same_sender(&batch, is_log_append_time(&config), &known)).ok()?;
        let (first, last) = (known.base_offset(), known.last_offset);
        Some(self.produced(first, last, &config, known.timestamp, 0, 0))
    }

    /// Whether the log has this batch already.
    pub(crate) fn is_retry(&self, header: &BatchHeader) -> bool {
        matches!(self.check_producer(header), Ok(Verdict::Duplicate(_)))
    }

    fn check_producer(&self, header: &BatchHeader) -> Result<Verdict, PartitionError> {
        let is_transactional = header.attributes.is_transactional();
        if !header.has_producer() && !is_transactional {
            return Ok(Verdict::Accept);
        }
        let producers = &self.replayed.borrow().producers;
        producers.check(
            header.producer(),
            header.base_sequence,
            header.last_sequence(),
            is_transactional,
        )
    }
}

/// Describes a batch by its header alone, without validating its records.
fn as_declared(header: BatchHeader) -> ValidBatch {
    ValidBatch {
        header,
        max_timestamp: header.max_timestamp,
        max_timestamp_delta: 0,
    }
}

/// The topic's compression type; `None` keeps the producer's.
fn stored_compression(config: &TopicConfig) -> Option<Compression> {
    match config.compression_type {
        CompressionType::Producer => None,
        CompressionType::Uncompressed => Some(Compression::None),
        CompressionType::Gzip => Some(Compression::Gzip),
        CompressionType::Snappy => Some(Compression::Snappy),
        CompressionType::Lz4 => Some(Compression::Lz4),
        CompressionType::Zstd => Some(Compression::Zstd),
    }
}

/// The topic's level for this compression type, if it sets one.
fn compression_level(config: &TopicConfig, compression: Compression) -> Option<i32> {
    match compression {
        Compression::Gzip => Some(config.compression_gzip_level),
        Compression::Zstd => Some(config.compression_zstd_level),
        Compression::None | Compression::Snappy | Compression::Lz4 => None,
    }
}

fn is_log_append_time(config: &TopicConfig) -> bool {
    config.message_timestamp_type == TimestampType::LogAppendTime
}

fn appended_batch(
    header: &BatchHeader,
    base_offset: Offset,
    timestamp: TimestampMs,
) -> AppendedBatch {
    debug_assert_ne!(header.producer_id, ProducerId::NONE);
    AppendedBatch {
        producer_id: header.producer_id,
        epoch: header.producer_epoch,
        last_sequence: header.last_sequence(),
        base_offset,
        last_offset: base_offset.plus(i64::from(header.last_offset_delta)),
        timestamp,
        is_transactional: header.attributes.is_transactional(),
    }
}
