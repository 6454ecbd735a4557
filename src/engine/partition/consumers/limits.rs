//! Divides a fetch response's size limit among its partitions before reading, so that nothing is read and then
//! discarded.
//!
//! Partitions are granted bytes in fetch order, until the response is full. Their owner shards are called in parallel,
//! and each owner passes one partition's unused bytes on to its next partition. Bytes that the owners leave unused go
//! to the remaining partitions in a further round. So no partition is read twice, and for a consumer at the tail no
//! owner is called twice.
//!
//! The exception is a first partition without records. Its owner leaves the grant unused, and the rounds restart with
//! the next partition that has returned nothing.
//!
//! Dividing by the partitions' limits needs no size estimates. With one counter that all owners share, the nearest core
//! would always win.

use ringmain_base::ShardId;

/// The bytes reserved for the first batch, which may exceed its partition's limit (KIP-74): Kafka's default
/// `max.message.bytes`. A larger first batch can displace the records that were read after it.
pub(crate) const FIRST_BATCH_BYTES: usize = 1 << 20;

/// If less than the limit divided by this remains, another read is not worthwhile. The skipped partitions come first in
/// the next fetch.
const NEARLY_FULL_DIVISOR: usize = 8;

const EXTRAS_FACTOR: usize = 4;

/// Whether a partition with the limit `wanted` is still read when `remaining_bytes` bytes of `limit` remain.
pub(crate) fn is_worth_reading(wanted: usize, remaining_bytes: usize, limit: usize) -> bool {
    remaining_bytes > 0 && remaining_bytes >= wanted.min(limit / NEARLY_FULL_DIVISOR)
}

/// A partition that may have records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The caller's index for the partition.
    pub index: usize,
    pub owner: ShardId,
    pub bytes_max: usize,
    /// If set, the owner is called even if the response is full, to get the partition's offsets or error.
    pub is_unknown: bool,
    /// The bytes that this partition adds to its owner's part of the response. Set by [`Rounds::next`].
    pub granted_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Rounds {
    /// The partitions that have not been read yet, in fetch order.
    unread: Vec<Candidate>,
    bytes_max: usize,
    is_first: bool,
    /// How many partitions with known unread records join the next round without a grant. A consumer that is far behind
    /// leaves them no unused bytes, so the number starts low.
    extras_max: usize,
}

impl Rounds {
    pub fn new(candidates: Vec<Candidate>, bytes_max: usize) -> Self {
        Self {
            unread: candidates,
            bytes_max,
            is_first: true,
            extras_max: EXTRAS_FACTOR,
        }
    }

    /// Restarts the rounds with a new first partition.
    pub fn restart(&mut self, candidates: Vec<Candidate>) {
        (self.unread, self.is_first) = (candidates, true);
    }

    /// Returns the partitions of the next round, given that earlier rounds have read `read_bytes`.
    pub fn next(&mut self, read_bytes: usize) -> Option<Vec<Candidate>> {
        let mut remaining_bytes = self.bytes_max.saturating_sub(read_bytes);
        let mut count = 0;
        for candidate in &mut self.unread {
            let wanted = match std::mem::take(&mut self.is_first) {
                true => candidate.bytes_max.max(FIRST_BATCH_BYTES),
                false if is_worth_reading(candidate.bytes_max, remaining_bytes, self.bytes_max) => {
                    candidate.bytes_max
                }
                false => break,
            };
            candidate.granted_bytes = wanted.min(remaining_bytes);
            remaining_bytes -= candidate.granted_bytes;
            count += 1;
        }
        if count == 0 {
            self.unread.retain(|it| it.is_unknown);
        }
        if count == 0 || count == self.unread.len() {
            return Some(std::mem::take(&mut self.unread)).filter(|it| !it.is_empty());
        }
        let mut owners: Vec<_> = self.unread[..count].iter().map(|it| it.owner).collect();
        owners.sort_unstable();
        let mut round_slots = 0..count.saturating_add(self.extras_max);
        self.extras_max = self.extras_max.saturating_mul(EXTRAS_FACTOR);
        let is_in_round = |it: &mut Candidate| {
            owners.binary_search(&it.owner).is_ok()
                && (round_slots.next().is_some() || it.is_unknown)
        };
        Some(self.unread.extract_if(.., is_in_round).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Returns the bytes read from each requested partition, and the owners called in each round.
    fn fetch(
        available: &[usize],
        owner_count: usize,
        bytes_max: usize,
        is_unknown: bool,
    ) -> (BTreeMap<usize, usize>, Vec<Vec<ShardId>>) {
        let candidate = |index| Candidate {
            index,
            owner: ShardId((index % owner_count) as u16),
            bytes_max: MIB,
            is_unknown,
            granted_bytes: 0,
        };
        let mut rounds = Rounds::new((0..available.len()).map(candidate).collect(), bytes_max);
        let (mut read, mut called_owners) = (BTreeMap::new(), Vec::new());
        while let Some(round) = rounds.next(read.values().sum()) {
            let mut remaining_by_owner = BTreeMap::<_, usize>::new();
            for it in round {
                let remaining_bytes = remaining_by_owner.entry(it.owner).or_default();
                *remaining_bytes += it.granted_bytes;
                let bytes = available[it.index].min(it.bytes_max).min(*remaining_bytes);
                *remaining_bytes -= bytes;
                read.insert(it.index, bytes);
            }
            called_owners.push(remaining_by_owner.into_keys().collect());
        }
        (read, called_owners)
    }

    #[test]
    fn a_small_fetch_that_is_far_behind_calls_one_of_64_owners() {
        let (read, called_owners) = fetch(&[100 * MIB; 128], 64, MIB, false);
        assert_eq!(read, BTreeMap::from([(0, MIB), (64, 0)]));
        assert_eq!(called_owners, [[ShardId(0)]]);
    }

    #[test]
    fn lagging_partitions_are_read_until_the_response_is_full() {
        assert_eq!(fetch(&[100 * MIB; 3_000], 1, MIB, false).0.len(), 5);
        let (read, called_owners) = fetch(&[1_000; 3_000], 1, MIB, false);
        assert_eq!(
            (read.values().sum::<usize>(), called_owners.len()),
            (MIB, 5)
        );
    }

    #[test]
    fn default_limits_call_all_owners_in_one_round() {
        let (read, called_owners) = fetch(&[12_000; 200], 8, 50 * MIB, true);
        assert_eq!(
            (read.values().sum::<usize>(), called_owners.len()),
            (2_400_000, 1)
        );
    }

    proptest! {
        #[test]
        fn each_owner_is_called_once_and_the_total_stays_within_the_limit(
            available in prop::collection::vec(prop_oneof![Just(0), 0..3 * MIB], 1..100),
            owner_count in 1_usize..40,
            bytes_max in 0..60 * MIB,
        ) {
            let (read, called_owners) = fetch(&available, owner_count, bytes_max, true);
            prop_assert_eq!(read.len(), available.len());
            prop_assert_eq!(called_owners.concat().len(), owner_count.min(available.len()));
            prop_assert!(read.values().sum::<usize>() <= bytes_max);
            prop_assert_eq!(read[&0], available[0].min(MIB).min(bytes_max));
        }
    }
}
