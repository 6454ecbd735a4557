//! Counts the bytes that removed replicas still take in a directory, so that no other replica is moved away for them.
//!
//! A replica's bytes pass through four states: in the replica, awaiting deletion, unlinked and being freed, and free.
//! Those in the backlog also wait for its files' write-back. Readers sample the states in that order. So bytes may count
//! twice for a while, which delays a move, but are not missed, which would cause one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// Totals in bytes since startup. They wrap.
#[derive(Debug, Default)]
pub struct Removals {
    begun: AtomicU64,
    unlinked: AtomicU64,
}

/// A removed replica's bytes. To be dropped when its files are unlinked, or are known to stay.
#[derive(Debug)]
#[must_use]
pub struct Removal {
    removals: Arc<Removals>,
    bytes: u64,
}

/// The total that had been freed before a measurement of the free space, and that it therefore includes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Freed(u64);

impl Removals {
    /// Must be called before the replica is absent from the shard's snapshot.
    pub fn begin(self: &Arc<Self>, bytes: u64) -> Removal {
        self.begun.fetch_add(bytes, SeqCst);
        let removals = Arc::clone(self);
        Removal { removals, bytes }
    }

    /// Must be called before the free space is measured.
    pub fn unlinked(&self) -> Freed {
        Freed(self.unlinked.load(SeqCst))
    }

    /// The bytes that a measurement counted as used, and that are free by now or will be.
    pub(super) fn since(&self, freed: Freed) -> u64 {
        self.begun.load(SeqCst).wrapping_sub(freed.0)
    }
}

impl Freed {
    /// Leaves out unneeded bytes that still had their space.
    pub fn except(self, freeing_bytes: u64) -> Self {
        Self(self.0.wrapping_sub(freeing_bytes))
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        self.removals.unlinked.fetch_add(self.bytes, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_from_their_removal_until_a_measurement_finds_them_free() {
        let removals = Arc::new(Removals::default());
        let before = removals.unlinked();
        let (first, second) = (removals.begin(100), removals.begin(20));
        assert_eq!(removals.since(before), 120);
        drop(first);
        assert_eq!(removals.since(before), 120);
        assert_eq!(removals.since(removals.unlinked().except(100)), 120);
        assert_eq!(removals.since(removals.unlinked()), 20);
        drop(second);
        assert_eq!(removals.since(removals.unlinked()), 0);
    }

    #[test]
    fn files_of_other_origin_count_while_they_are_freed() {
        let removals = Removals::default();
        assert_eq!(removals.since(removals.unlinked().except(7)), 7);
    }
}
