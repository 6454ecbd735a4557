//! Finds the entries of a commit file or backlog file, also in groups whose checksum is wrong.

use bytes::Bytes;

use crate::commit::correction::{corrected, has_damaged_batch};
use crate::commit::format::{
    Entry, EntryKind, GROUP_HEADER_BYTES, GROUP_MAGIC, GroupHeader, decode_some_entries,
};
use ringmain_base::limits::DISK_BLOCK_BYTES;

#[derive(Default)]
pub(super) struct Group {
    pub sequence: u64,
    /// In a damaged group, the entries may contain damaged batches.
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
        let found = header.map(|it| (it, rest.slice(..it.len.min(rest.len()))));
        let is_intact =
            (found.as_ref()).is_some_and(|it| GroupHeader::decode_whole(&it.1).is_some());
        let whole = match &found {
            Some(_) if is_intact => found.clone(),
            Some((_, bytes)) => corrected(bytes),
            None => with_magic(&rest, log_id),
        };
        let Some((known, bytes)) = whole.clone().or(found) else {
            continue;
        };
        if known.log_id != log_id {
            continue;
        }
        let (mut entries, fault) = decode_some_entries(&bytes, &known);
        let mut is_complete = fault.is_none();
        if whole.is_some() {
            position += known.padded_len() - DISK_BLOCK_BYTES;
        } else if is_complete && !entries.iter().any(has_damaged_batch) {
            // No batch is damaged, so the damage may be in an entry's partition id.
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

/// The checksum does not cover the magic, so it confirms a group that has lost only that.
fn with_magic(rest: &[u8], log_id: u64) -> Option<(GroupHeader, Bytes)> {
    let restored = |len| Some([&GROUP_MAGIC[..], rest.get(GROUP_MAGIC.len()..len)?].concat());
    let header = GroupHeader::decode(&restored(GROUP_HEADER_BYTES)?);
    let bytes = restored(header.filter(|it| it.log_id == log_id)?.len)?;
    Some((GroupHeader::decode_whole(&bytes)?, bytes.into()))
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
        // Without its length, a group has no checksum.
        for bit in (0..8 * 32).chain(8 * 36..8 * len) {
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
