//! The kernel's counters of the block device below a directory. They include the file system's journal and other processes.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

const SECTOR_BYTES: u64 = 512;

#[derive(Debug)]
pub struct BlockCounters(File);

/// Totals since boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockCounts {
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Counted before the kernel merges them, as a cgroup does.
    pub writes: u64,
}

impl BlockCounters {
    /// `None` if the file system has no device of its own, as with overlayfs, btrfs and NFS.
    pub fn below(dir: &Path) -> Option<Self> {
        let device = std::fs::metadata(dir).ok()?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let counters = Self(File::open(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?);
        counters.read().map(|_| counters)
    }

    /// Does not block on I/O.
    pub fn read(&self) -> Option<BlockCounts> {
        let mut text = [0; 512];
        let len = self.0.read_at(&mut text, 0).ok()?;
        BlockCounts::parse(str::from_utf8(&text[..len]).ok()?)
    }
}

impl BlockCounts {
    /// The fields are in the kernel's `Documentation/block/stat.rst`.
    fn parse(text: &str) -> Option<Self> {
        let field = |nth| text.split_whitespace().nth(nth)?.parse::<u64>().ok();
        Some(Self {
            read_bytes: field(2)?.saturating_mul(SECTOR_BYTES),
            written_bytes: field(6)?.saturating_mul(SECTOR_BYTES),
            writes: field(4)?.saturating_add(field(5)?),
        })
    }
}

#[test]
fn merged_writes_count() {
    let counts = BlockCounts::parse("   10  1  80  7   20  5  160  9  0  3  16 0 0 0 0 2 1\n");
    let expected = BlockCounts {
        read_bytes: 40_960,
        written_bytes: 81_920,
        writes: 25,
    };
    assert_eq!(counts, Some(expected));
}
