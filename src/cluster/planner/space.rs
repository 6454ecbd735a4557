//! How many bytes a node's disks can take, and must give up.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use ringmain_base::compact::SortCompact;
use ringmain_config::rebalance::DiskLimits;

/// A data directory. Blocks that the file system reserves count as neither used nor free, as in `df`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dir {
    pub total_bytes: u64,
    pub used_bytes: u64,
    /// The part of `used_bytes` that will be free without a move, such as that of removed replicas.
    pub released_bytes: u64,
    /// False if it is cordoned or has failed.
    pub takes_replicas: bool,
}

impl Dir {
    pub fn new(
        total_bytes: u64,
        reserved_bytes: u64,
        free_bytes: u64,
        takes_replicas: bool,
    ) -> Self {
        let total_bytes = total_bytes.saturating_sub(reserved_bytes);
        Self {
            total_bytes,
            used_bytes: total_bytes.saturating_sub(free_bytes),
            released_bytes: 0,
            takes_replicas,
        }
    }

    pub fn exceeds(&self, percent: u8) -> bool {
        self.headroom(percent) < 0
    }

    /// The bytes that it can take until it is `percent` full. Negative beyond that.
    pub(super) fn headroom(&self, percent: u8) -> i128 {
        i128::from(self.total_bytes) * i128::from(percent) / 100 - i128::from(self.used_bytes)
    }

    /// The bytes that must still leave it.
    pub(super) fn excess(&self, limits: DiskLimits) -> i128 {
        -self.headroom(limits.relieved()) - i128::from(self.released_bytes)
    }
}

/// The space of a node, in which directories that share a file system count once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSystems {
    /// By directory. The first directory of a file system stands for all of them, and the others have no capacity.
    pub dirs: Vec<Dir>,
    /// By directory: the first one of its file system, and whether it takes replicas itself.
    members: Vec<(usize, bool)>,
}

impl FileSystems {
    /// Takes each directory with the device number and the size of its file system, if they are known. Directories of
    /// different sizes have quotas of their own, and so do not share their space. The size includes the reserved blocks,
    /// whose number varies on btrfs.
    pub fn new(described: &[(Dir, Option<(u64, u64)>)]) -> Self {
        let (mut dirs, mut members) = (Vec::<Dir>::new(), Vec::new());
        for (index, &(dir, file_system)) in described.iter().enumerate() {
            let mut earlier = described[..index].iter();
            let first = earlier.position(|it| file_system.is_some() && it.1 == file_system);
            members.push((first.unwrap_or(index), dir.takes_replicas));
            dirs.push(first.map_or(dir, |_| Dir::default()));
            if let Some(shared) = first.map(|it| &mut dirs[it]) {
                let free_bytes = dir.total_bytes.saturating_sub(dir.used_bytes);
                let used_bytes = shared.total_bytes.saturating_sub(free_bytes);
                shared.used_bytes = shared.used_bytes.max(used_bytes);
                shared.released_bytes = shared.released_bytes.saturating_add(dir.released_bytes);
                shared.takes_replicas |= dir.takes_replicas;
            }
        }
        Self { dirs, members }
    }

    /// The position in [`Self::dirs`] that has the space of this directory.
    pub fn first_dir(&self, dir: usize) -> usize {
        self.members.get(dir).map_or(dir, |it| it.0)
    }

    /// The directories that take replicas, on the file system whose first directory is `first`.
    pub fn open_dirs(&self, first: usize) -> Vec<usize> {
        let all = 0..self.members.len();
        Vec::from_iter(all.filter(|it| self.members[*it] == (first, true)))
    }
}

/// How full a move may make its destination.
#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    Balance,
    Move,
    Repair,
}

/// The node chooses the directory of a new replica, so each one that it could choose must have room. Running copies
/// count in full for each; planned ones are assumed to spread evenly.
#[derive(Debug, Default)]
pub(super) struct Space {
    candidates: Vec<Dir>,
    /// By [`Limit`], for the fullest candidate.
    headroom: [i128; 3],
    pub running_bytes: i128,
    pub planned_bytes: i128,
}

impl Space {
    pub fn new(dirs: &[Dir], limits: DiskLimits) -> Self {
        let mut candidates: Vec<Dir> = dirs
            .iter()
            .copied()
            .filter(|it| it.takes_replicas)
            .collect();
        let has_room = |it: &Dir| !it.exceeds(limits.destination());
        if candidates.iter().any(has_room) {
            candidates.retain(has_room);
        }
        let least = |percent| candidates.iter().map(|it| it.headroom(percent)).min();
        let percents = [limits.relieved(), limits.destination(), limits.repair()];
        Self {
            headroom: percents.map(|it| least(it).unwrap_or(0)),
            candidates,
            ..Self::default()
        }
    }

    /// What the running and the planned copies add to each candidate.
    pub fn incoming_bytes(&self) -> i128 {
        self.running_bytes + self.planned_bytes / self.candidates.len().max(1) as i128
    }

    pub fn fits(&self, bytes: i128, limit: Limit) -> bool {
        let left = self.headroom[limit as usize] - self.running_bytes - bytes;
        self.candidates.is_empty() || self.planned_bytes <= left * self.candidates.len() as i128
    }

    /// How full the fullest candidate may be after all copies. `None` if that is not known. `largest_bytes` is the size of
    /// the largest planned replica, which cannot be spread. `shared_bytes` is what other nodes copy to the same space.
    pub fn final_percent(&self, largest_bytes: u64, shared_bytes: i128) -> Option<u64> {
        let least = self.running_bytes + i128::from(largest_bytes);
        let added = self.incoming_bytes().max(least) + shared_bytes;
        let percent = |it: &Dir| {
            (100 * (i128::from(it.used_bytes) + added)).checked_div(it.total_bytes.into())
        };
        let fullest = self.candidates.iter().filter_map(percent).max()?;
        Some(u64::try_from(fullest).unwrap_or(u64::MAX))
    }
}

/// Chooses few replicas that free `excess` bytes and little more: the largest that do not exceed it, and then the
/// smallest that does. Those that would hardly help come last. `take` returns whether a replica can move. Returns the
/// excess that remains.
pub(super) fn choose<T: Copy>(
    mut replicas: Vec<(T, u64)>,
    mut excess: i128,
    mut take: impl FnMut(T) -> bool,
) -> i128 {
    replicas.sort_compact_by_key(|it| Reverse(it.1));
    let (mut larger, mut tiny, useful_min) = (Vec::new(), Vec::new(), excess / 8);
    for (replica, bytes) in replicas {
        match i128::from(bytes) {
            bytes if bytes < useful_min => tiny.push((replica, bytes)),
            bytes if bytes > excess => larger.push((replica, bytes)),
            bytes if take(replica) => excess -= bytes,
            _ => {}
        }
    }
    for (replica, bytes) in larger.into_iter().rev().chain(tiny) {
        if excess > 0 && take(replica) {
            excess -= bytes;
        }
    }
    excess
}

/// Plans the disk moves that relieve a node's nearly full directories. `replicas` has each one's directory and size.
/// Returns positions in it, each with its new directory.
pub fn relieve_within(
    dirs: &[Dir],
    replicas: &[(usize, u64)],
    limits: DiskLimits,
) -> Vec<(usize, usize)> {
    let room = |it: &Dir| it.takes_replicas.then(|| it.headroom(limits.destination()));
    let (mut rooms, mut moves) = (Vec::from_iter(dirs.iter().map(room)), Vec::new());
    for (from, dir) in dirs
        .iter()
        .enumerate()
        .filter(|it| it.1.exceeds(limits.max))
    {
        let own = replicas.iter().enumerate();
        let own = own.filter(|(_, it)| it.0 == from && it.1 >= super::placement::LARGE_BYTES_MIN);
        let own = own.map(|(index, it)| (index, it.1)).collect();
        choose(own, dir.excess(limits), |index| {
            let bytes = i128::from(replicas[index].1);
            let to = (0..rooms.len()).max_by_key(|it| rooms[*it]);
            let Some(to) = to.filter(|it| rooms[*it] >= Some(bytes)) else {
                return false;
            };
            rooms[to] = rooms[to].map(|it| it - bytes);
            moves.push((index, to));
            true
        });
    }
    moves
}
