//! Binds cores to disks. Each pair has a commit log, so there are as few pairs as are needed to use all cores and all
//! disks.

use ringmain_base::ShardId;

/// A NUMA node, if it is known.
pub(crate) type MemoryNode = Option<u32>;

/// Returns the shards of each disk, ascending. The counts differ by at most one; within that limit, a disk gets cores
/// of its own NUMA node.
pub fn bind(shards: &[MemoryNode], disks: &[MemoryNode]) -> Vec<Vec<ShardId>> {
    let id = |shard: usize| ShardId(shard as u16);
    if shards.len() < disks.len() {
        let owners = share_out(disks, shards).into_iter();
        return owners.map(|shard| vec![id(shard)]).collect();
    }
    let mut bound = vec![Vec::new(); disks.len()];
    for (shard, disk) in share_out(shards, disks).into_iter().enumerate() {
        bound[disk].push(id(shard));
    }
    bound
}

/// For each of `many`, the index of its owner among `few`.
fn share_out(many: &[MemoryNode], few: &[MemoryNode]) -> Vec<usize> {
    let Some(share) = many.len().checked_div(few.len()) else {
        return Vec::new();
    };
    let mut extra = many.len() % few.len();
    let mut owners = vec![None; many.len()];
    let mut counts = vec![0; few.len()];
    for is_local_only in [true, false] {
        for wanted in [share, share + 1] {
            for (owner, node) in few.iter().enumerate() {
                for (item, item_node) in many.iter().enumerate() {
                    let has_capacity =
                        counts[owner] < wanted && (counts[owner] < share || extra > 0);
                    let is_local = node.is_some() && node == item_node;
                    if has_capacity && owners[item].is_none() && (is_local || !is_local_only) {
                        owners[item] = Some(owner);
                        counts[owner] += 1;
                        extra -= usize::from(counts[owner] > share);
                    }
                }
            }
        }
    }
    owners.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bound(shards: &[MemoryNode], disks: &[MemoryNode]) -> Vec<Vec<u16>> {
        let bound = bind(shards, disks).into_iter();
        bound.map(|it| it.iter().map(|it| it.0).collect()).collect()
    }

    #[test]
    fn disks_get_the_cores_of_their_node() {
        let (a, b) = (Some(0), Some(1));
        assert_eq!(bound(&[a, b, a, b], &[b, a]), [[1, 3], [0, 2]]);
        assert_eq!(bound(&[a, b], &[b, a, a, b]), [[1], [0], [0], [1]]);
        assert_eq!(bound(&[a, b, b], &[a, b]), [vec![0], vec![1, 2]]);
        assert_eq!(bound(&[None; 4], &[None; 2]), [[0, 1], [2, 3]]);
    }

    #[test]
    fn even_shares_go_before_locality() {
        let (a, b) = (Some(0), Some(1));
        assert_eq!(bound(&[a, a, b, b], &[a, a]), [[0, 1], [2, 3]]);
        assert_eq!(bound(&[a, b], &[a; 4]), [[0], [0], [1], [1]]);
    }

    fn nodes() -> impl Strategy<Value = Vec<MemoryNode>> {
        prop::collection::vec(prop::option::of(0..3_u32), 1..20)
    }

    proptest! {
        #[test]
        fn pairs_are_even_and_as_many_as_the_greater_count(shards in nodes(), disks in nodes()) {
            let bound = bound(&shards, &disks);
            let pairs = bound.concat();
            prop_assert_eq!(pairs.len(), shards.len().max(disks.len()));
            let of_disks: Vec<_> = bound.iter().map(Vec::len).collect();
            let of_shards: Vec<_> = (0..shards.len() as u16)
                .map(|shard| pairs.iter().filter(|it| **it == shard).count())
                .collect();
            for counts in [of_disks, of_shards] {
                let least = *counts.iter().min().unwrap();
                prop_assert!(least >= 1 && counts.iter().all(|it| *it <= least + 1), "{:?}", bound);
            }
        }
    }
}
