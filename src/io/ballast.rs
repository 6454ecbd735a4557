//! A preallocated file without contents. It holds the space that startup and deletions need, which another program
//! could otherwise take.
//!
//! | part | is freed |
//! |---|---|
//! | working space | as needed to keep that much space free |
//! | startup space | by a startup on a full disk, and in steps by a deletion that finds no space |
//!
//! The file grows back when there is space. Functions that return an I/O result are blocking.
//!
//! Only allocated blocks are safe from other programs. The file does not hold the disk's whole reserve, because that
//! would double the commit logs' space.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::{FallocateFlags, fallocate};

use super::disk::Space;
use super::features::FALLOCATE;
use ringmain_base::sync::lock;

/// The file's size is a multiple of this.
pub const STEP_BYTES: u64 = 256 << 10;

/// Each part has a base size for small files: this many bytes, or 1/`BASE_PART` of the file system if that is less.
const BASE_BYTES_MAX: u64 = 8 << 20;
const BASE_PART: u64 = 64;

/// The cores' needs add at most 1/`NEED_PART` of the file system to each part.
const NEED_PART: u64 = 8;

/// The space that a core needs beyond the base size.
#[derive(Debug, Clone, Copy, Default)]
pub struct Need {
    pub startup_bytes: u64,
    pub working_bytes: u64,
}

/// Shared by the cores of a data directory.
#[derive(Debug)]
pub struct Ballast {
    path: PathBuf,
    /// Indexed by core; `None` until the core has started.
    needs: Mutex<Vec<Option<Need>>>,
    resizing: Mutex<()>,
}

impl Ballast {
    pub fn new(path: PathBuf, cores: usize) -> Self {
        Self {
            path,
            needs: Mutex::new(vec![None; cores]),
            resizing: Mutex::default(),
        }
    }

    pub fn set_need(&self, core: usize, need: Need) {
        lock(&self.needs)[core] = Some(need);
    }

    /// Resizes the file to match the free space and the cores' needs. Does nothing while a core is still starting.
    pub fn adjust(&self) -> io::Result<()> {
        let need = lock(&self.needs)
            .iter()
            .try_fold(Need::default(), |all, own| {
                own.map(|own| Need {
                    startup_bytes: all.startup_bytes + own.startup_bytes,
                    working_bytes: all.working_bytes + own.working_bytes,
                })
            });
        let Some(need) = need else { return Ok(()) };
        // Without fallocate the file must be written, which must not occupy the disk's helper thread for long.
        let growth_max = if FALLOCATE.was_refused() {
            BASE_BYTES_MAX
        } else {
            u64::MAX
        };
        self.resize(|held_bytes, space| {
            adjusted(held_bytes, space, need).min(held_bytes.saturating_add(growth_max))
        })
        .map(drop)
    }

    /// Frees space for a deletion that found none. Returns false if only the minimum for a startup is left.
    pub fn release(&self, bytes: u64) -> io::Result<bool> {
        self.resize(|held_bytes, space| {
            let kept_bytes = held_bytes.min(base_bytes(space) / 2);
            held_bytes.saturating_sub(bytes).max(kept_bytes)
        })
    }

    /// Frees the whole file, unless that much space is already free. Returns whether it did.
    pub fn release_for_startup(&self) -> io::Result<bool> {
        self.resize(|held_bytes, space| match space.free_bytes < held_bytes {
            true => 0,
            false => held_bytes,
        })
    }

    /// True if the size has changed.
    fn resize(&self, decide: impl FnOnce(u64, Space) -> u64) -> io::Result<bool> {
        let _guard = lock(&self.resizing);
        let held_bytes = match std::fs::metadata(&self.path) {
            // A copy from a backup may be sparse.
            Ok(found) => whole_steps(found.len().min(found.blocks() * 512)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
        let space = Space::of(self.path.parent().unwrap_or(Path::new(".")))?;
        let size_bytes = whole_steps(decide(held_bytes, space));
        if size_bytes == held_bytes {
            return Ok(false);
        }
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.path)?;
        file.set_len(size_bytes.min(held_bytes))?;
        if size_bytes < held_bytes {
            // ext4 reuses freed blocks only after a commit of its journal.
            file.sync_all()?;
        } else if let Err(error) = reserve(&file, held_bytes, size_bytes) {
            // The allocation may have partly succeeded.
            file.set_len(held_bytes)?;
            return Err(error);
        }
        Ok(true)
    }
}

/// Allocates the space between two positions, which are multiples of [`STEP_BYTES`].
fn reserve(file: &File, start: u64, end: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), start, end - start).map_err(io::Error::from) {
        Err(error) if FALLOCATE.is_refusal(&error) => {}
        allocated => return allocated,
    }
    // Zeros would take no space on a file system that compresses.
    let mut step = vec![0_u8; STEP_BYTES as usize];
    rand::fill(&mut step[..]);
    for position in (start..end).step_by(step.len()) {
        file.write_all_at(&step, position)?;
    }
    file.sync_data()
}

fn whole_steps(bytes: u64) -> u64 {
    bytes - bytes % STEP_BYTES
}

fn base_bytes(space: Space) -> u64 {
    (space.total_bytes / BASE_PART).clamp(2 * STEP_BYTES, BASE_BYTES_MAX)
}

/// Returns the file's target size.
fn adjusted(held_bytes: u64, space: Space, need: Need) -> u64 {
    let part = |bytes: u64| base_bytes(space) + bytes.min(space.total_bytes / NEED_PART);
    let (startup_bytes, working_bytes) = (part(need.startup_bytes), part(need.working_bytes));
    let mut whole_bytes = startup_bytes + working_bytes;
    // The needs change with the load, and shrinking takes an fsync.
    if held_bytes <= whole_bytes + (3 * whole_bytes).min(space.free_bytes / BASE_PART) {
        whole_bytes = whole_bytes.max(held_bytes);
    }
    let beside_working_space = (held_bytes + space.free_bytes).saturating_sub(working_bytes);
    // Growth leaves the last free blocks for small files that are being written.
    let reachable_bytes = held_bytes + space.free_bytes.saturating_sub(STEP_BYTES);
    beside_working_space.clamp(startup_bytes.min(reachable_bytes), whole_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_working_space_goes_first_and_the_startup_space_comes_back_first() {
        let need = Need {
            startup_bytes: 2 << 20,
            working_bytes: 0,
        };
        // In MiB: held, free; held afterwards.
        for (held, free, expected) in [
            (0u64, 900u64, 18),
            (18, 8, 18),
            (18, 5, 15),
            (18, 0, 10),
            (10, 0, 10),
            (4, 0, 4),
            (0, 12, 10),
            (10, 100, 18),
            (30, 900, 30),
            (60, 300, 18),
        ] {
            let space = Space {
                total_bytes: 1 << 30,
                free_bytes: free << 20,
                ..Space::default()
            };
            assert_eq!(
                adjusted(held << 20, space, need) >> 20,
                expected,
                "{held} {free}"
            );
        }
    }

    #[test]
    fn the_file_is_made_once_all_cores_have_started_and_deletions_leave_a_part() {
        let dir = crate::test_dir();
        let ballast = Ballast::new(dir.path().join("ballast"), 2);
        for core in 0..2 {
            assert!(!ballast.path.exists());
            ballast.set_need(core, Need::default());
            ballast.adjust().unwrap();
        }
        assert!(!ballast.release_for_startup().unwrap());
        assert!(ballast.release(u64::MAX).unwrap());
        assert!(!ballast.release(u64::MAX).unwrap());
        assert!(ballast.path.metadata().unwrap().len() >= STEP_BYTES);
    }
}
