//! Corrects a single flipped bit in a commit group.

use bytes::Bytes;

use super::format::{Entry, EntryKind, GroupHeader, decode_entries};
use crate::BatchView;
use ringmain_base::crc::crc32c;

/// The position of a commit group's checksum, which covers everything after it.
const CHECKSUM: std::ops::Range<usize> = 4..8;
/// The reflected CRC-32C polynomial.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Tries to correct a commit group whose checksum is wrong. Other damage can look like one flipped bit, so the batches'
/// own CRCs must confirm the result.
pub(crate) fn corrected(group: &[u8]) -> Option<(GroupHeader, Bytes)> {
    let bytes = correct_one_bit(group)?;
    let header = GroupHeader::decode_whole(&bytes)?;
    let entries = decode_entries(&bytes, &header).ok()?;
    (!entries.iter().any(has_damaged_batch)).then_some((header, bytes))
}

pub(crate) fn has_damaged_batch(entry: &Entry) -> bool {
    let EntryKind::Inline(batches) = &entry.kind else {
        return false;
    };
    let mut rest = &batches[..];
    while let Ok(batch) = BatchView::whole(rest) {
        rest = &rest[batch.len()..];
    }
    !rest.is_empty()
}

/// A CRC is linear, so the difference to the stored one says which single bit would explain it. Up to 256 MiB, two wrong
/// bits never look like one.
fn correct_one_bit(group: &[u8]) -> Option<Bytes> {
    let stored = u32::from_be_bytes(group.get(CHECKSUM)?.try_into().ok()?);
    let computed = crc32c(&group[CHECKSUM.end..]);
    let (difference, mut corrected) = (stored ^ computed, group.to_vec());
    if difference.count_ones() == 1 {
        corrected[CHECKSUM].copy_from_slice(&computed.to_be_bytes());
        return Some(corrected.into());
    }
    let mut effect = POLYNOMIAL;
    for bit in (8 * CHECKSUM.end..8 * group.len()).rev() {
        if effect == difference {
            corrected[bit / 8] ^= 1 << (bit % 8);
            return Some(corrected.into());
        }
        effect = (effect >> 1) ^ (POLYNOMIAL * (effect & 1));
    }
    None
}
