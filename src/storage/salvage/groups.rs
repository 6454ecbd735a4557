//! Finds the entries of a commit file or backlog file, also in groups whose checksum is wrong.

use bytes::Bytes;

use crate::BatchView;
use crate::commit::format::{Entry, EntryKind, GroupHeader, decode_some_entries};
use ringmain_base::crc::crc32c;
use ringmain_base::limits::DISK_BLOCK_BYTES;

/// Where a group has its checksum, which covers all that follows.
const CHECKSUM: std::ops::Range<usize> = 4..8;
/// Of CRC-32C, reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

#[derive(Default)]
pub(super) struct Group {
    pub sequence: u64,
    /// Of a damaged group, they may contain damaged batches.
    pub entries: Vec<Entry>,
    pub is_intact: bool,
    /// No entry is left out.
    pub is_complete: bool,
}

pub(super) fn groups_in(file: &Bytes, log_id: u64) -> Vec<Group> {
    let (mut groups, mut position) = (Vec::new(), 0);
    while position < file.len() {
        let rest = file.slice(position..);
        let header = GroupHeader::decode(&rest).filter(|it| (it.log_id ^ log_id).count_ones() <= 1);
        position += DISK_BLOCK_BYTES;
        let Some(header) = header else { continue };
        let bytes = rest.slice(..header.len.min(rest.len()));
        let is_intact = GroupHeader::decode_whole(&bytes).is_some();
        let whole = match is_intact {
            true => Some(bytes.clone()),
            false => correct_one_bit(&bytes),
        };
        let whole = whole.and_then(|it| Some((GroupHeader::decode_whole(&it)?, it)));
        let (known, bytes) = whole.clone().unwrap_or((header, bytes));
        if known.log_id != log_id {
            continue;
        }
        let (mut entries, fault) = decode_some_entries(&bytes, &known);
        let mut is_complete = fault.is_none();
        if whole.is_some() {
            position += known.padded_len() - DISK_BLOCK_BYTES;
        } else if is_complete && !entries.iter().any(has_damaged_batch) {
            // Then the damage may be where an entry names its partition.
            (entries, is_complete) = (Vec::new(), false);
        } else {
            // Only batches have a checksum of their own.
            let is_inline = |it: &Entry| matches!(it.kind, EntryKind::Inline(_));
            is_complete &= entries.iter().all(is_inline);
            entries.retain(is_inline);
        }
        groups.push(Group {
            sequence: known.sequence,
            entries,
            is_intact,
            is_complete,
        });
    }
    groups
}

fn has_damaged_batch(entry: &Entry) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch_view::testing::batch;
    use crate::commit::format::encode_group;
    use crate::log::{LogIdentity, place};
    use ringmain_base::{LeaderEpoch, Offset, TimestampMs};

    fn entries() -> Vec<Entry> {
        let entry = |partition| Entry {
            place: place(
                LogIdentity {
                    partition,
                    ..LogIdentity::default()
                },
                LeaderEpoch(7),
                Offset::ZERO,
                0,
            ),
            kind: EntryKind::Inline(
                batch(Offset(partition.into()), 1, 20, TimestampMs(0), 1).into(),
            ),
        };
        vec![entry(0), entry(1)]
    }

    #[test]
    fn one_flipped_bit_is_corrected_unless_it_hides_the_group() {
        let intact = encode_group(9, 1, 0, &entries()).to_vec();
        let len = GroupHeader::decode(&intact).unwrap().len;
        // Without its magic and its length, a group has no checksum.
        for bit in (32..8 * 32).chain(8 * 36..8 * len) {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let groups = groups_in(&bytes.into(), 9);
            assert_eq!(groups[0].entries, entries(), "bit {bit}");
            assert!(groups[0].is_complete && !groups[0].is_intact && groups[0].sequence == 1);
        }
    }

    #[test]
    fn more_damage_never_gives_a_partition_the_batch_of_another() {
        let intact = encode_group(9, 1, 0, &entries()).to_vec();
        let mut kept = 0;
        for at in 0..GroupHeader::decode(&intact).unwrap().len {
            let mut bytes = intact.clone();
            bytes[at] ^= 3;
            for group in groups_in(&bytes.into(), 9) {
                for found in group.entries.iter().filter(|it| !has_damaged_batch(it)) {
                    assert!(entries().contains(found), "byte {at}: {found:?}");
                    kept += 1;
                }
            }
        }
        assert!(kept > 100, "{kept}");
    }
}
