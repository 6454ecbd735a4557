//! Entry points for `tests/fuzz`.

use bytes::{Bytes, BytesMut};

use super::batch::Compression;
use super::ingest::{Attempt, Effort, Ingest};
use super::records::{RecordsError, ValidBatch, ValidationRules};
use super::transcode;

/// The version in which `kafka-protocol` encodes a request that is to be sent in `version`.
pub fn request_version(api_key: i16, version: i16) -> i16 {
    transcode::request_version(api_key, version)
}

/// Rewrites such a body into `version`.
pub fn upgrade_request(api_key: i16, version: i16, body: Vec<u8>) -> Option<Bytes> {
    transcode::upgrade_request(api_key, version, body.into()).ok()
}

/// The batch as the log would store it. `None` if `is_inline` and the batch needs a worker thread.
pub fn ingest(
    batch: &[u8],
    rules: ValidationRules,
    compression: Option<Compression>,
    is_inline: bool,
) -> Option<Result<(BytesMut, ValidBatch), RecordsError>> {
    let ingest = Ingest {
        rules,
        compression,
        level: Some(1),
    };
    let ingested = match is_inline {
        true => match ingest.run_within(Effort::INLINE, &|| false, batch.into()) {
            Ok(Attempt::Expensive(_)) => return None,
            Ok(Attempt::Done(ingested)) => Ok(ingested),
            Err(error) => Err(error),
        },
        false => ingest.run(batch.into()),
    };
    Some(ingested.map(|it| (it.records, it.valid)))
}
