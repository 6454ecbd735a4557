//! Measures a partition's load on its core.

use super::Partition;
use ringmain_io::disk::Disk;

/// The number of appends and reads, and their record bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    pub calls: u64,
    pub bytes: u64,
}

impl<D: Disk> Partition<D> {
    /// Counts an append or a read.
    pub(crate) fn count_cost(&self, bytes: u64) {
        let cost = self.cost.get();
        self.cost.set(Cost {
            calls: cost.calls + 1,
            bytes: cost.bytes + bytes,
        });
    }

    /// Returns the cost since the last call.
    pub(crate) fn take_cost(&self) -> Cost {
        self.cost.take()
    }
}
