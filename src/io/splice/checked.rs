//! Remembers which ranges of a file were verified in the page cache, so that the readers who share those pages also
//! share one verification.
//!
//! A result holds only for the pages that were verified. It is dropped if the file has changed, if a page of a planned
//! range has left the cache, and in any case after [`LIFETIME`].

use std::collections::VecDeque;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::ptr::null_mut;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, StatxFlags, statx};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use ringmain_base::Offset;

/// Bounds the time in which a page can be evicted and read again without being noticed.
const LIFETIME: Duration = Duration::from_secs(5);
/// A range grows for this long. A later continuation is a range of its own, which expires later.
const GROWTH_TIME: Duration = Duration::from_secs(1);
const RANGES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct CheckedRanges {
    /// Oldest first.
    ranges: VecDeque<CheckedRange>,
    /// The file's `ctime`, in seconds and nanoseconds, before any of the ranges was read.
    changed_at: Option<(i64, u32)>,
}

/// Whole batches.
#[derive(Debug)]
struct CheckedRange {
    bytes: Range<u64>,
    next_offset: Offset,
    checked_at: Instant,
}

impl CheckedRanges {
    /// Drops the results that no longer hold. Must be called before `planned` is read into the page cache.
    pub fn revalidate(&mut self, file: BorrowedFd<'_>, planned: &Range<u64>, now: Instant) {
        self.expire(now);
        // The inode of an open file is in memory, and no file server is asked.
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        let status = statx(file, "", flags, StatxFlags::CTIME).ok();
        let changed_at = status.map(|it| (it.stx_ctime.tv_sec, it.stx_ctime.tv_nsec));
        let was_evicted = |it: &CheckedRange| {
            let common = it.bytes.start.max(planned.start)..it.bytes.end.min(planned.end);
            !common.is_empty() && !is_cached(file, common)
        };
        // Readahead may bring back the pages of later ranges, so one eviction drops all results.
        if changed_at != self.changed_at || self.ranges.iter().any(was_evicted) {
            self.ranges.clear();
        }
        self.changed_at = changed_at;
    }

    pub fn insert(&mut self, bytes: Range<u64>, next_offset: Offset, now: Instant) {
        if self.changed_at.is_none() {
            return;
        }
        self.expire(now);
        let is_continued = |it: &&mut CheckedRange| {
            it.bytes.end == bytes.start && now < it.checked_at + GROWTH_TIME
        };
        if let Some(earlier) = self.ranges.iter_mut().find(is_continued) {
            (earlier.bytes.end, earlier.next_offset) = (bytes.end, next_offset);
            return;
        }
        if self.ranges.len() == RANGES_MAX {
            self.ranges.pop_front();
        }
        self.ranges.push_back(CheckedRange {
            bytes,
            next_offset,
            checked_at: now,
        });
    }

    /// The position and the offset at which the verified range around `position` ends.
    pub fn end_from(&mut self, position: u64, now: Instant) -> Option<(u64, Offset)> {
        self.expire(now);
        let found = self.ranges.iter().find(|it| it.bytes.contains(&position))?;
        Some((found.bytes.end, found.next_offset))
    }

    fn expire(&mut self, now: Instant) {
        self.ranges.retain(|it| now < it.checked_at + LIFETIME);
    }
}

/// Whether all pages of the range are in the page cache. Returns false if the kernel cannot tell.
#[allow(unsafe_code)]
fn is_cached(file: BorrowedFd<'_>, range: Range<u64>) -> bool {
    let page_bytes = rustix::param::page_size();
    let start = range.start - range.start % page_bytes as u64;
    let len = (range.end - start) as usize;
    let mut pages = vec![0_u8; len.div_ceil(page_bytes)];
    // SAFETY: the mapping is new, is never accessed, and is removed again. `pages` has a byte for each of its pages.
    let is_known = unsafe {
        let (protection, flags) = (ProtFlags::READ, MapFlags::PRIVATE);
        mmap(null_mut(), len, protection, flags, file, start).is_ok_and(|mapping| {
            let is_known = libc::mincore(mapping, len, pages.as_mut_ptr()) == 0;
            let _ = munmap(mapping, len);
            is_known
        })
    };
    is_known && pages.iter().all(|it| it & 1 == 1)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsFd;
    use std::os::unix::fs::{FileExt, MetadataExt};

    use rustix::fs::{Advice, fadvise};

    use super::*;

    const SIZE: u64 = 1 << 20;

    #[test]
    fn a_result_ends_with_a_write_an_eviction_or_its_lifetime() {
        let dir = crate::test_dir();
        let file = File::create_new(dir.path().join("segment")).unwrap();
        file.write_all_at(&vec![7; SIZE as usize], 0).unwrap();
        let changed_at = || file.metadata().map(|it| (it.ctime(), it.ctime_nsec()));
        let write = || {
            // The file system's clock may tick only every few milliseconds.
            let before = changed_at().unwrap();
            while changed_at().unwrap() == before {
                file.write_all_at(&[8], 5).unwrap();
            }
        };
        let evict = || {
            file.sync_all().unwrap();
            fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        };
        let kept = Some((SIZE, Offset(9)));
        let cases: [(&dyn Fn(), _, _); 4] = [
            (&|| {}, Duration::ZERO, kept),
            (&|| {}, LIFETIME, None),
            (&write, Duration::ZERO, None),
            (&evict, Duration::ZERO, None),
        ];
        for (row, (change, waited, expected)) in cases.into_iter().enumerate() {
            let (mut checked, now) = (CheckedRanges::default(), Instant::now());
            checked.revalidate(file.as_fd(), &(0..SIZE), now);
            checked.insert(0..100, Offset(1), now);
            checked.insert(100..SIZE, Offset(9), now);
            change();
            checked.revalidate(file.as_fd(), &(50..SIZE), now);
            assert_eq!(checked.end_from(50, now + waited), expected, "{row}");
        }
    }
}
