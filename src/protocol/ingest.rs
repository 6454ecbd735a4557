//! Turns a producer's batch into the bytes that the log stores: validation, then recompression if the topic or the
//! batch's framing requires it. It needs no partition state, so an expensive batch can run on another thread.

use bytes::BytesMut;

use super::batch::{BatchHeader, Compression};
use super::compression::{Framing, is_cheap_to_decode, is_cheap_to_encode};
use super::records::schema_ids::BatchIds;
use super::records::{
    IdCollection, Inspected, RecordsError, ValidBatch, ValidationRules, inspect, inspect_within,
    recompress_sized,
};
use ringmain_base::schema_ids::SchemaValidation;

/// How much work [`Ingest::run_within`] does before it gives up.
#[derive(Debug, Clone, Copy)]
pub struct Effort {
    /// The most bytes to decompress.
    records_bytes_max: u64,
    /// Multiplies the size that counts as cheap for the codec.
    factor: u16,
}

impl Effort {
    /// A few milliseconds. Covers twice a client's largest default batch.
    pub const INLINE: Self = Self {
        records_bytes_max: 2 << 20,
        factor: 1,
    };
    /// A fraction of a second.
    pub const SHORT: Self = Self {
        records_bytes_max: 16 << 20,
        factor: 64,
    };
}

/// A topic's rules for processing a produced batch.
#[derive(Debug, Clone, Copy)]
pub struct Ingest {
    pub rules: ValidationRules,
    /// `max.decompressed.message.bytes`: the limit for one record in a compressed batch.
    pub record_bytes_max: Option<u32>,
    /// `compression.type`; `None` keeps the producer's.
    pub compression: Option<Compression>,
    /// The level of that compression.
    pub level: Option<i32>,
    /// Which schema ids to collect. The caller validates them.
    pub schema_validation: SchemaValidation,
}

/// A batch that is ready for the log.
#[derive(Debug)]
pub struct Ingested {
    pub records: BytesMut,
    pub valid: ValidBatch,
    pub log_append_time: bool,
    pub schema_ids: BatchIds,
}

/// See [`Ingest::run_within`].
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost every batch an allocation"
)]
pub enum Attempt {
    Done(Ingested),
    /// The batch, unchanged.
    Expensive(BytesMut),
}

impl Ingest {
    /// May take minutes.
    pub fn run(&self, records: BytesMut) -> Result<Ingested, RecordsError> {
        let mut ids = BatchIds::default();
        let inspected = inspect(&records, &self.rules, self.collection(&mut ids))?;
        self.finish(records, &inspected, ids)
    }

    /// Like [`run`](Self::run), if that takes no more than `effort`. The caller's deadline, `is_overdue`, bounds gzip
    /// decoding, so that ordinary batches need not be treated as the worst case. A batch is also expensive unless
    /// `can_validate` says that the caller can validate its schema ids immediately.
    pub fn run_within(
        &self,
        effort: Effort,
        is_overdue: &dyn Fn() -> bool,
        can_validate: &dyn Fn(&BatchIds) -> bool,
        records: BytesMut,
    ) -> Result<Attempt, RecordsError> {
        let header = BatchHeader::parse(&records).ok();
        let compression = header.and_then(|header| header.attributes.compression());
        if compression
            .filter(|codec| *codec != Compression::Gzip)
            .is_some_and(|codec| {
                !is_cheap_to_decode(codec, records.len() / usize::from(effort.factor))
            })
        {
            return Ok(Attempt::Expensive(records));
        }
        let is_cheap = |inspected: &Inspected| {
            let target = self.recompression(inspected);
            target.is_none_or(|codec| {
                // Recompression decodes again, without a deadline.
                !is_overdue()
                    && is_cheap_to_encode(
                        codec,
                        self.level,
                        inspected.records_bytes / u64::from(effort.factor),
                    )
            })
        };
        let (mut ids, bytes_max) = (BatchIds::default(), effort.records_bytes_max);
        let collection = self.collection(&mut ids);
        let inspected = inspect_within(&records, &self.rules, bytes_max, is_overdue, collection)?;
        match inspected.filter(|it| is_cheap(it) && can_validate(&ids)) {
            Some(inspected) => self.finish(records, &inspected, ids).map(Attempt::Done),
            None => Ok(Attempt::Expensive(records)),
        }
    }

    fn collection<'a>(&self, ids: &'a mut BatchIds) -> IdCollection<'a> {
        let validation = self.schema_validation;
        validation.is_on().then_some((validation, ids))
    }

    /// Returns the codec with which the records must be recompressed, if any.
    fn recompression(&self, inspected: &Inspected) -> Option<Compression> {
        let sent = inspected.valid.header.attributes.compression();
        let stored = self.compression.or(sent);
        stored.filter(|_| stored != sent || inspected.framing != Framing::Portable)
    }

    fn finish(
        &self,
        mut records: BytesMut,
        inspected: &Inspected,
        schema_ids: BatchIds,
    ) -> Result<Ingested, RecordsError> {
        let bytes = inspected.largest_decompressed_bytes;
        if let Some(limit) = self.record_bytes_max.filter(|it| bytes > u64::from(*it)) {
            return Err(RecordsError::Invalid(format!(
                "a record decompresses to {bytes} bytes, but max.decompressed.message.bytes is {limit}: \
                 send smaller records, or raise that setting"
            )));
        }
        if let Some(codec) = self.recompression(inspected) {
            let (bytes_max, records_bytes) =
                (self.rules.batch_bytes_max, Some(inspected.records_bytes));
            records = recompress_sized(&records, codec, self.level, bytes_max, records_bytes)?;
        }
        Ok(Ingested {
            records,
            valid: inspected.valid,
            log_append_time: self.rules.log_append_time,
            schema_ids,
        })
    }
}
