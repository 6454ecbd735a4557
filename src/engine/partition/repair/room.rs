//! Decides which rebuilds may copy, so that they do not fill their disk.
//!
//! A rebuild is expected to write as much as its damaged copy holds. It runs while the rest of that fits into the disk's
//! spare space, beside what the other running rebuilds have claimed. So some rebuild finishes and frees its copy, where
//! all of them together would stop halfway.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use ringmain_base::PartitionKey;
use ringmain_base::sync::lock;

/// The bytes that each running rebuild will still write. The cores of a disk share it.
pub type Claims = Arc<Mutex<BTreeMap<PartitionKey, u64>>>;

/// One log store's rebuilds, until their replicas are back in the ISR.
pub(super) struct Rebuilds {
    own: BTreeMap<PartitionKey, Rebuild>,
    claims: Claims,
}

struct Rebuild {
    expected_bytes: u64,
    room: Room,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Unmeasured,
    Enough,
    /// It would fit without the other rebuilds.
    Claimed {
        lacking_bytes: u64,
    },
    TooSmall {
        lacking_bytes: u64,
    },
}

impl Rebuilds {
    pub fn new(claims: Claims) -> Self {
        Self {
            own: BTreeMap::new(),
            claims,
        }
    }

    /// A rebuild that starts again keeps its former estimate, because its last attempt was incomplete.
    pub fn begin(&mut self, key: PartitionKey, expected_bytes: u64) {
        let former_bytes = self.own.get(&key).map_or(0, |it| it.expected_bytes);
        let rebuild = Rebuild {
            expected_bytes: expected_bytes.max(former_bytes),
            room: Room::Unmeasured,
        };
        self.own.insert(key, rebuild);
    }

    pub fn end(&mut self, key: PartitionKey) {
        self.own.remove(&key);
        lock(&self.claims).remove(&key);
    }

    pub fn keys(&self) -> Vec<PartitionKey> {
        self.own.keys().copied().collect()
    }

    pub fn room(&self, key: PartitionKey) -> Option<Room> {
        Some(self.own.get(&key)?.room)
    }

    /// Claims space for the rest of a rebuild, or gives its claim up. `spare_bytes` is `None` without a limit.
    pub fn claim(&mut self, key: PartitionKey, copied_bytes: u64, spare_bytes: Option<i128>) {
        let Some(rebuild) = self.own.get_mut(&key) else {
            return;
        };
        let rest_bytes = rebuild.expected_bytes.saturating_sub(copied_bytes);
        let mut claims = lock(&self.claims);
        claims.remove(&key);
        let claimed_bytes: i128 = claims.values().map(|it| i128::from(*it)).sum();
        let lacking = |other_bytes: i128| {
            let bytes = i128::from(rest_bytes) + other_bytes - spare_bytes?;
            u64::try_from(bytes).ok().filter(|it| *it > 0)
        };
        rebuild.room = match (lacking(0), lacking(claimed_bytes)) {
            (Some(lacking_bytes), _) => Room::TooSmall { lacking_bytes },
            (None, Some(lacking_bytes)) => Room::Claimed { lacking_bytes },
            (None, None) => {
                claims.insert(key, rest_bytes);
                Room::Enough
            }
        };
    }

    /// Whether the rebuild does not fit beside its damaged copy, but would in place of it.
    pub fn fits_only_without_copy(&self, key: PartitionKey) -> bool {
        self.own.get(&key).is_some_and(|it| {
            matches!(it.room, Room::TooSmall { lacking_bytes } if lacking_bytes <= it.expected_bytes)
        })
    }

    /// The rebuilds that wait, each with the bytes that it lacks.
    pub fn waiting(&self) -> Vec<(PartitionKey, u64)> {
        let lacking = |(key, rebuild): (&PartitionKey, &Rebuild)| match rebuild.room {
            Room::Claimed { lacking_bytes } | Room::TooSmall { lacking_bytes } => {
                Some((*key, lacking_bytes))
            }
            Room::Unmeasured | Room::Enough => None,
        };
        self.own.iter().filter_map(lacking).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey {
            topic_id: TopicId(uuid::Uuid::nil()),
            partition,
        }
    }

    #[test]
    fn a_rebuild_runs_while_its_rest_fits() {
        let too_small = |lacking_bytes| Room::TooSmall { lacking_bytes };
        // Of 100 bytes: those copied, the spare bytes, the room, and whether deleting the damaged copy makes room.
        for row in [
            (0, None, Room::Enough, false),
            (0, Some(100), Room::Enough, false),
            (0, Some(99), too_small(1), true),
            (60, Some(40), Room::Enough, false),
            (150, Some(0), Room::Enough, false),
            (150, Some(-5), too_small(5), true),
            (0, Some(-5), too_small(105), false),
        ] {
            let mut rebuilds = Rebuilds::new(Claims::default());
            rebuilds.begin(key(0), 100);
            rebuilds.claim(key(0), row.0, row.1);
            assert_eq!(rebuilds.room(key(0)), Some(row.2), "{row:?}");
            assert_eq!(rebuilds.fits_only_without_copy(key(0)), row.3, "{row:?}");
        }
    }

    #[test]
    fn the_cores_of_a_disk_take_turns_if_only_one_rebuild_fits() {
        let claims = Claims::default();
        let [mut first, mut second] = [(); 2].map(|()| Rebuilds::new(Arc::clone(&claims)));
        first.begin(key(0), 100);
        second.begin(key(1), 100);
        for copied_bytes in [0, 50, 100] {
            let spare_bytes = Some(150 - i128::from(copied_bytes));
            first.claim(key(0), copied_bytes, spare_bytes);
            second.claim(key(1), 0, spare_bytes);
            assert_eq!(first.room(key(0)), Some(Room::Enough));
            assert_eq!(second.waiting(), [(key(1), 50)]);
        }
        first.end(key(0));
        second.claim(key(1), 0, Some(150));
        assert_eq!(second.room(key(1)), Some(Room::Enough));
    }
}
