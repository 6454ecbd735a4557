//! The kinds of background work that share a disk.

use std::time::Duration;

/// Each has a setting `ringmain.io.share.NAME`, with dots for the underscores of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IoClass {
    /// Copies records from the commit log to their segments, so that its files can be reused.
    Recycling,
    /// Copies records from the backlog to their segments.
    WriteBack,
    Compaction,
    Scrubbing,
    DiskMoves,
    Deletion,
    /// Reads segments for the object store.
    Uploads,
    /// Reads for fetches that are behind the tail cache.
    CatchUp,
}

impl IoClass {
    pub const ALL: [Self; 8] = [
        Self::Recycling,
        Self::WriteBack,
        Self::Compaction,
        Self::Scrubbing,
        Self::DiskMoves,
        Self::Deletion,
        Self::Uploads,
        Self::CatchUp,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Recycling => "recycling",
            Self::WriteBack => "write_back",
            Self::Compaction => "compaction",
            Self::Scrubbing => "scrubbing",
            Self::DiskMoves => "disk_moves",
            Self::Deletion => "deletion",
            Self::Uploads => "uploads",
            Self::CatchUp => "catch_up",
        }
    }
}

/// The proportions in which competing classes get a disk's time, in the order of [`IoClass::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares(pub [u32; IoClass::ALL.len()]);

impl Default for Shares {
    fn default() -> Self {
        Self([100; IoClass::ALL.len()])
    }
}

/// One class's cumulative use of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClassUsage {
    pub bytes: u64,
    /// Time with I/O in flight.
    pub busy: Duration,
    /// Time with I/O queued in the scheduler.
    pub waited: Duration,
}

/// A rate that a cloud volume limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Bytes,
    Operations,
}

impl Resource {
    pub const ALL: [Self; 2] = [Self::Bytes, Self::Operations];

    pub fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Operations => "operations",
        }
    }
}

/// A disk's writes per second, in the order of [`Resource::ALL`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeUse {
    /// Measured over about the last second.
    pub rates: [u64; 2],
    /// Learnt from stalls, or configured.
    pub limits: [Option<u64>; 2],
    /// The rate that is at or near its limit.
    pub bottleneck: Option<Resource>,
    /// Each core writes at most one small commit group per interval. Zero while the disk has spare capacity.
    pub group_interval: Duration,
}
