//! Released items of `protocol` that the broker no longer uses.

use std::io;

use bytes::{Bytes, BytesMut};
use ringmain_base::limits::BATCH_HEADER_BYTES;
use ringmain_base::{Offset, TimestampMs};
use ringmain_protocol::batch::{BatchHeader, Compression};
use ringmain_protocol::frame::RequestHeader;
use ringmain_protocol::leader_hints::LeaderHints;
use ringmain_protocol::produce::{ProduceTopicResponse, encode_with_hints};
use ringmain_protocol::records::{RecordsError, for_each_record, recompress_sized};

/// Writes the whole response frame.
#[deprecated(note = "lacks leader hints and the throttle time; use `broker::dispatch`")]
pub fn encode_response(request: &RequestHeader, topics: &[ProduceTopicResponse]) -> Bytes {
    encode_with_hints(
        request,
        topics,
        &LeaderHints::default(),
        0,
        &mut Default::default(),
    )
}

/// A valid batch with its records in another compression, at the level that `compress_at` takes.
///
/// # Errors
/// [`RecordsError::TooLarge`]: it has more than `bytes_max` then.
#[deprecated(note = "use `compression::compress` and `batch::with_records`")]
pub fn recompress(
    batch: &[u8],
    compression: Compression,
    level: Option<i32>,
    bytes_max: usize,
) -> Result<BytesMut, RecordsError> {
    recompress_sized(batch, compression, level, bytes_max, None)
}

/// The first record of a whole batch that is not older than `timestamp` and not below `from`.
#[deprecated(note = "use `contents::BatchContents::records`")]
pub fn first_not_older(
    batch: &[u8],
    timestamp: TimestampMs,
    from: Offset,
) -> io::Result<Option<(TimestampMs, Offset)>> {
    let header = BatchHeader::parse_checked(batch).map_err(io::Error::other)?;
    let compression = header.attributes.compression();
    let compression = compression.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "a batch has an unknown compression",
        )
    })?;
    let mut found = None;
    let records = &batch[BATCH_HEADER_BYTES..header.total_bytes];
    for_each_record(&header, compression, records, |record| {
        // With the broker's clock all records of a batch have the batch's time.
        let own = match header.attributes.is_log_append_time() {
            true => header.max_timestamp,
            false => record.timestamp,
        };
        let offset = header.base_offset.plus(i64::from(record.offset_delta));
        if found.is_none() && own >= timestamp && offset >= from {
            found = Some((own, offset));
        }
    })?;
    Ok(found)
}
