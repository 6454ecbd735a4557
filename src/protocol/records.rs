//! Validates produced records, as Kafka's `LogValidator` does.

#[cfg(test)]
mod equivalence_tests;
pub mod schema_ids;
mod walk;

use std::io::{self, Read};

use bytes::BytesMut;

use super::batch::{self, BatchError, BatchHeader, Compression};
use super::compression::{
    DECOMPRESSED_BYTES_MAX, Decoder, Framing, compress, compress_sized, decompressor,
    with_single_block,
};
use ringmain_base::limits::{BATCH_HEADER_BYTES, PRODUCED_RECORDS_BYTES_MAX};
use ringmain_base::schema_ids::SchemaValidation;
use ringmain_base::{Offset, TimestampMs};
use schema_ids::BatchIds;
use walk::{SliceSource, Source, StreamSource, SummedSource, damaged, walk, walk_fields};

/// A topic's requirements for records.
#[derive(Debug, Clone, Copy)]
pub struct ValidationRules {
    /// Version of the Produce request: zstd needs 7 (KIP-110).
    pub produce_version: i16,
    /// `max.message.bytes`: the limit for a whole batch.
    pub batch_bytes_max: usize,
    /// Whether every record needs a key (`cleanup.policy` contains `compact`).
    pub keys_required: bool,
    /// `message.timestamp.type=LogAppendTime`: the records' own timestamps are ignored.
    pub log_append_time: bool,
    /// `message.timestamp.before.max.ms`, `message.timestamp.after.max.ms`.
    pub timestamp_before_ms_max: i64,
    pub timestamp_after_ms_max: i64,
    pub now: TimestampMs,
}

/// Why records are rejected. The broker maps each to an error code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordsError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("{0}")]
    Invalid(String),
    #[error("the record batch has {bytes} bytes, but max.message.bytes is {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("compression {0} is not supported in this version of the Produce request")]
    UnsupportedCompression(i16),
    /// Individual records are invalid.
    #[error("{message}")]
    Records {
        message: String,
        records: Vec<RecordError>,
        invalid_timestamp: bool,
    },
}

/// What is wrong with one record (KIP-467).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in its batch.
    pub batch_index: i32,
    pub message: &'static str,
}

impl RecordError {
    /// For a message that is not static. The response substitutes the batch's message for the empty one.
    pub fn with_message_of_batch(batch_index: i32) -> Self {
        Self {
            batch_index,
            message: "",
        }
    }
}

/// The result of a successful validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidBatch {
    pub header: BatchHeader,
    /// The records' maximum timestamp, and the offset delta of the first record that has it.
    pub max_timestamp: TimestampMs,
    pub max_timestamp_delta: i32,
}

/// A valid batch, with the details found while decompressing it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Inspected {
    pub valid: ValidBatch,
    /// Size of the records without compression.
    pub records_bytes: u64,
    /// The size of the largest record in a compressed batch, without its length field. 0 for an uncompressed batch.
    pub largest_decompressed_bytes: u64,
    pub framing: Framing,
}

/// Which schema ids to collect, and where.
pub(super) type IdCollection<'a> = Option<(SchemaValidation, &'a mut BatchIds)>;

/// The most record errors that a response lists.
const RECORD_ERRORS_MAX: usize = 100;

/// Validates one partition's records in a Produce request, which must be exactly one valid batch of magic 2.
pub fn validate(records: &[u8], rules: &ValidationRules) -> Result<ValidBatch, RecordsError> {
    inspect(records, rules, None).map(|inspected| inspected.valid)
}

/// Like [`validate`], with more details.
pub(super) fn inspect(
    records: &[u8],
    rules: &ValidationRules,
    ids: IdCollection<'_>,
) -> Result<Inspected, RecordsError> {
    let bytes_max = rules.batch_bytes_max;
    let limit = (bytes_max as u64).clamp(PRODUCED_RECORDS_BYTES_MAX, DECOMPRESSED_BYTES_MAX - 1);
    inspect_within(records, rules, limit, &|| false, ids)?.ok_or_else(|| {
        RecordsError::Invalid(format!(
            "the records of the batch decompress to more than {limit} bytes: send smaller batches, or raise \
             max.message.bytes to their uncompressed size (below {DECOMPRESSED_BYTES_MAX})"
        ))
    })
}

/// Like [`inspect`], but returns `None` if the records decompress to more than `records_bytes_max`, or decoding
/// `is_overdue`.
pub(super) fn inspect_within(
    records: &[u8],
    rules: &ValidationRules,
    records_bytes_max: u64,
    is_overdue: &dyn Fn() -> bool,
    mut ids: IdCollection<'_>,
) -> Result<Option<Inspected>, RecordsError> {
    let (header, compression) = check_envelope(records, rules)?;
    let packed = &records[BATCH_HEADER_BYTES..];
    if compression == Compression::None {
        let mut source = SummedSource::new(records);
        let checked = check_records(&header, &mut source, rules, &mut ids);
        // A CRC mismatch takes precedence, because it explains any other error.
        header.check_crc(source.crc())?;
        return Ok(Some(Inspected {
            valid: checked?.0,
            records_bytes: packed.len() as u64,
            largest_decompressed_bytes: 0,
            framing: Framing::Portable,
        }));
    }
    BatchHeader::parse_checked(records)?;
    let checked = with_single_block(compression, packed, records_bytes_max, |plain| {
        let (valid, largest_decompressed_bytes) =
            check_records(&header, &mut SliceSource(plain), rules, &mut ids)?;
        Ok(Inspected {
            valid,
            records_bytes: plain.len() as u64,
            largest_decompressed_bytes,
            framing: Framing::Portable,
        })
    });
    match checked {
        Some(Err(_)) if is_overdue() => Ok(None),
        Some(checked) => checked.map(Some),
        None => inspect_stream(
            &header,
            compression,
            packed,
            rules,
            records_bytes_max,
            is_overdue,
            ids,
        ),
    }
}

/// [`inspect_within`] for compressed records of any size and framing.
fn inspect_stream(
    header: &BatchHeader,
    compression: Compression,
    packed: &[u8],
    rules: &ValidationRules,
    records_bytes_max: u64,
    is_overdue: &dyn Fn() -> bool,
    mut ids: IdCollection<'_>,
) -> Result<Option<Inspected>, RecordsError> {
    let mut decoder = Decoder::new(compression, packed, is_overdue).map_err(unreadable)?;
    // With a buffer that fits a whole frame, libzstd skips checks that a consumer with a smaller buffer makes.
    let mut first = [0];
    let checked = decoder
        .read_exact(&mut first)
        .map_err(unreadable)
        .and_then(|()| {
            let stream = first.chain(decoder.by_ref().take(records_bytes_max));
            check_records(header, &mut StreamSource::new(stream), rules, &mut ids)
        });
    let records_bytes = decoder.decoded_bytes();
    if records_bytes > records_bytes_max || (checked.is_err() && is_overdue()) {
        return Ok(None);
    }
    let ((valid, largest_decompressed_bytes), framing) = (checked?, decoder.framing());
    if framing == Framing::Unterminated {
        return Err(unreadable(damaged(
            "the LZ4 frame is cut off before its end",
        )));
    }
    Ok(Some(Inspected {
        valid,
        records_bytes,
        largest_decompressed_bytes,
        framing,
    }))
}

/// The checks that need neither the checksum nor the records.
fn check_envelope(
    records: &[u8],
    rules: &ValidationRules,
) -> Result<(BatchHeader, Compression), RecordsError> {
    let invalid = |text: &str| RecordsError::Invalid(text.to_owned());
    if records.is_empty() {
        return Err(invalid(
            "Produce requests must have at least one record batch per partition",
        ));
    }
    let header = match BatchHeader::parse(records) {
        // Magic 0 and 1 get their own message. Any other magic is corruption.
        Err(BatchError::Magic {
            magic: magic @ 0..=1,
        }) => {
            return Err(RecordsError::Invalid(format!(
                "Produce requests with version {} are only allowed to contain record batches with \
                 magic version 2, not {magic}",
                rules.produce_version
            )));
        }
        Err(error @ BatchError::Short { .. }) => return Err(invalid(&error.to_string())),
        other => other?,
    };
    let available = records.len();
    let total = header.total_bytes;
    if total > available {
        return Err(invalid(
            &BatchError::Incomplete { total, available }.to_string(),
        ));
    }
    if total < available {
        return Err(invalid(
            "Produce requests must have exactly one record batch per partition",
        ));
    }
    let code = header.attributes.0 & 7;
    let compression = header.attributes.compression();
    let unknown = || RecordsError::Invalid(format!("unknown compression type id: {code}"));
    let compression = compression.ok_or_else(unknown)?;
    if compression == Compression::Zstd && rules.produce_version < 7 {
        return Err(RecordsError::UnsupportedCompression(code));
    }
    if header.base_offset != Offset::ZERO {
        return Err(invalid(
            "the base offset of a record batch that is produced must be 0",
        ));
    }
    if total > rules.batch_bytes_max {
        return Err(RecordsError::TooLarge {
            bytes: total,
            bytes_max: rules.batch_bytes_max,
        });
    }
    Ok((header, compression))
}

fn unreadable(error: io::Error) -> RecordsError {
    RecordsError::Invalid(format!("the records of a batch are damaged: {error}"))
}

/// Recompresses a valid batch, with `level` as for `compress_at`. `records_bytes` is the records' uncompressed size, if
/// known.
///
/// # Errors
/// [`RecordsError::TooLarge`] if the result exceeds `bytes_max`.
pub(crate) fn recompress_sized(
    batch: &[u8],
    compression: Compression,
    level: Option<i32>,
    bytes_max: usize,
    records_bytes: Option<u64>,
) -> Result<BytesMut, RecordsError> {
    let damaged = |error: io::Error| RecordsError::Invalid(error.to_string());
    let header = BatchHeader::parse(batch)?;
    let former = header.attributes.compression().unwrap_or(Compression::None);
    let records = decompressor(former, &batch[BATCH_HEADER_BYTES..]).map_err(damaged)?;
    let packed = match compression {
        // Reads only enough to show that the limit is exceeded.
        Compression::None => compress(compression, records.take(bytes_max as u64)),
        _ => compress_sized(compression, level, records, records_bytes),
    };
    let packed = packed.map_err(damaged)?;
    let bytes = BATCH_HEADER_BYTES + packed.len();
    if bytes > bytes_max {
        return Err(RecordsError::TooLarge { bytes, bytes_max });
    }
    Ok(batch::with_records(batch, compression, &packed))
}

fn check_header(header: &BatchHeader) -> Result<(), String> {
    let count = header.record_count;
    if header.last_offset_delta < 0 {
        return Err("the record batch has an invalid offset range".to_owned());
    }
    if count <= 0 {
        return Err(format!("invalid reported count for record batch: {count}"));
    }
    if i64::from(header.last_offset_delta) + 1 != i64::from(count) {
        return Err(format!(
            "inconsistent batch: its offsets span {} records but it reports {count}",
            i64::from(header.last_offset_delta) + 1
        ));
    }
    if header.attributes.is_control() {
        return Err("clients are not allowed to write control records".to_owned());
    }
    if header.has_producer() && header.base_sequence < 0 {
        return Err(format!(
            "invalid sequence number {} in a record batch with producer id {}",
            header.base_sequence, header.producer_id
        ));
    }
    Ok(())
}

/// Also returns the size of the largest record.
fn check_records(
    header: &BatchHeader,
    source: &mut impl Source,
    rules: &ValidationRules,
    ids: &mut IdCollection<'_>,
) -> Result<(ValidBatch, u64), RecordsError> {
    check_header(header).map_err(RecordsError::Invalid)?;
    if header.attributes.is_log_append_time() {
        let message = "producers must not set the timestamp type to LogAppendTime";
        return Err(RecordsError::Records {
            message: message.to_owned(),
            records: vec![RecordError {
                batch_index: 0,
                message,
            }],
            invalid_timestamp: true,
        });
    }
    let mut checks = RecordChecks {
        rules,
        next_delta: 0,
        max_timestamp: TimestampMs::NONE,
        max_timestamp_delta: 0,
        errors: Vec::new(),
        error_count: 0,
        invalid_timestamp: false,
    };
    let walked = match ids {
        None => walk(header, source, &mut |record| checks.check(&record)),
        Some((validation, ids)) => walk_fields(header, source, &mut |record, fields| {
            ids.add(*validation, checks.next_delta, fields);
            checks.check(&record);
        }),
    };
    let largest_bytes = walked.map_err(unreadable)?;
    Ok((checks.finish(header)?, largest_bytes))
}

/// Validates each record, and accumulates the results.
struct RecordChecks<'a> {
    rules: &'a ValidationRules,
    next_delta: i32,
    max_timestamp: TimestampMs,
    max_timestamp_delta: i32,
    errors: Vec<RecordError>,
    error_count: usize,
    invalid_timestamp: bool,
}

impl RecordChecks<'_> {
    #[inline(always)]
    fn check(&mut self, record: &RecordView) {
        if record.offset_delta != self.next_delta {
            self.fail("the record's offset does not follow the one before");
        }
        if self.rules.keys_required && !record.has_key {
            self.fail("Compacted topic cannot accept message without key");
        }
        if !self.rules.log_append_time && !self.is_timestamp_allowed(record.timestamp) {
            self.invalid_timestamp = true;
            self.fail("the record's timestamp is out of range");
        }
        if record.timestamp > self.max_timestamp {
            self.max_timestamp = record.timestamp;
            self.max_timestamp_delta = self.next_delta;
        }
        self.next_delta = self.next_delta.wrapping_add(1);
    }

    #[inline]
    fn is_timestamp_allowed(&self, timestamp: TimestampMs) -> bool {
        let TimestampMs(now) = self.rules.now;
        timestamp == TimestampMs::NONE
            || (now.saturating_sub(timestamp.0) <= self.rules.timestamp_before_ms_max
                && timestamp.0.saturating_sub(now) <= self.rules.timestamp_after_ms_max)
    }

    #[cold]
    fn fail(&mut self, message: &'static str) {
        self.error_count += 1;
        if self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push(RecordError {
                batch_index: self.next_delta,
                message,
            });
        }
    }

    fn finish(self, header: &BatchHeader) -> Result<ValidBatch, RecordsError> {
        if self.error_count == 0 {
            return Ok(ValidBatch {
                header: *header,
                max_timestamp: self.max_timestamp,
                max_timestamp_delta: self.max_timestamp_delta,
            });
        }
        let message = if self.invalid_timestamp {
            "One or more records have been rejected due to invalid timestamp".to_owned()
        } else {
            format!(
                "One or more records have been rejected due to {} record errors in total",
                self.error_count
            )
        };
        Err(RecordsError::Records {
            message,
            records: self.errors,
            invalid_timestamp: self.invalid_timestamp,
        })
    }
}

/// The fields of a record that validation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordView {
    pub offset_delta: i32,
    pub timestamp: TimestampMs,
    pub has_key: bool,
}

/// Visits the records of a batch, decompressing as it goes. After an error, the records before the malformed one have
/// been visited.
pub fn for_each_record(
    header: &BatchHeader,
    compression: Compression,
    bytes: &[u8],
    mut visit: impl FnMut(RecordView),
) -> io::Result<()> {
    if compression == Compression::None {
        return walk(header, &mut SliceSource(bytes), &mut visit).map(drop);
    }
    let stream = decompressor(compression, bytes)?;
    walk(header, &mut StreamSource::new(stream), &mut visit).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builder::BatchBuilder;

    const NOW: TimestampMs = TimestampMs(5_000);

    fn rules() -> ValidationRules {
        ValidationRules {
            produce_version: 9,
            batch_bytes_max: usize::MAX,
            keys_required: false,
            log_append_time: false,
            timestamp_before_ms_max: i64::MAX,
            timestamp_after_ms_max: i64::MAX,
            now: NOW,
        }
    }

    #[test]
    fn a_timestamp_that_wraps_is_validated_as_consumers_read_it() {
        // The delta is -1.
        let mut builder = BatchBuilder::new(TimestampMs(i64::MIN));
        builder.push(TimestampMs(i64::MAX), None, None, &[]);
        let batch = builder.build(Compression::None);
        let valid = validate(&batch, &rules()).unwrap();
        assert_eq!(valid.max_timestamp, TimestampMs(i64::MAX));
        let within_an_hour = ValidationRules {
            timestamp_after_ms_max: 3_600_000,
            ..rules()
        };
        assert!(matches!(
            validate(&batch, &within_an_hour),
            Err(RecordsError::Records {
                invalid_timestamp: true,
                ..
            })
        ));
    }

    #[test]
    fn a_flipped_bit_is_a_wrong_checksum_wherever_it_is() {
        let mut builder = BatchBuilder::new(NOW);
        // Both shorter and longer than the checksum window.
        for value_bytes in [0, 10, 1_000, 40_000, 16_300, 3, 70_000] {
            builder.push(NOW, Some(b"key"), Some(&vec![7; value_bytes]), &[]);
        }
        let mut batch = builder.build(Compression::None).to_vec();
        validate(&batch, &rules()).unwrap();
        let in_records = (BATCH_HEADER_BYTES..batch.len()).step_by(997);
        for at in in_records.chain(batch::CHECKED_FROM + 2..BATCH_HEADER_BYTES + 40) {
            batch[at] ^= 1;
            let refused = validate(&batch, &rules());
            let is_noticed = matches!(refused, Err(RecordsError::Batch(BatchError::Crc { .. })));
            assert!(is_noticed, "at {at}: {refused:?}");
            batch[at] ^= 1;
        }
    }
}
