//! Entry points for `tests/fuzz`.

use super::keys::{Keys, keys_of};
use ringmain_protocol::compaction::{Markers, RECORDS_BYTES_MAX, Remains, compact_contents};
use ringmain_protocol::contents::{BatchContents, ContentsError};

/// Both passes of compaction over a log of one batch.
pub fn compact_by_key(batch: &[u8], markers: Markers) -> Result<Remains, ContentsError> {
    let contents = BatchContents::read_without_crc_check(batch, RECORDS_BYTES_MAX)?;
    let mut keys = Keys::new(contents.header.next_offset());
    keys.note(&keys_of(contents.records())?);
    compact_contents(batch, &contents, Some(markers), true, |records| {
        keys.are_newest(records)
    })
}
