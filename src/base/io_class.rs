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

/// Classes that wait for a disk get its time in these proportions. In the order of [`IoClass::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares(pub [u32; IoClass::ALL.len()]);

impl Default for Shares {
    fn default() -> Self {
        Self([100; IoClass::ALL.len()])
    }
}

/// What a class has used of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClassUsage {
    pub bytes: u64,
    /// The time in which it had I/O in flight.
    pub busy: Duration,
    /// The time in which it had a piece waiting.
    pub waited: Duration,
}

/// What a volume limits, per second.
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
    /// In about the last second.
    pub rates: [u64; 2],
    /// Learnt from stalls, or stated by a setting.
    pub limits: [Option<u64>; 2],
    /// The rate that is at or near its limit.
    pub bottleneck: Option<Resource>,
    /// Each core writes at most one small commit group in this time. Zero while the disk has enough to spare.
    pub group_interval: Duration,
}
