//! The file `dropped-below`: the offset after the highest tombstone or transaction marker that was removed from a log.
//! Its body is that offset, an `i64`.

use super::framing::{frame, unframe};
use ringmain_base::Offset;

pub const DROPPED_BELOW: &str = "dropped-below";
/// Written by compaction before it completes a segment, and valid only together with that segment.
pub const NEXT_DROPPED_BELOW: &str = "dropped-below.next";
const MAGIC: &[u8; 4] = b"RMDB";

pub(super) fn encode_dropped_below(offset: Offset) -> Vec<u8> {
    frame(MAGIC, &offset.0.to_be_bytes())
}

pub fn decode_dropped_below(file: &[u8]) -> Result<Offset, String> {
    let body = unframe(MAGIC, file)?
        .try_into()
        .map_err(|_| "it has the wrong size")?;
    Ok(Offset(i64::from_be_bytes(body)))
}
