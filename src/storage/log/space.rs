//! What is kept free of appends on the device.
//!
//! ```text
//!   free:   much                2 x reserve              reserve            nothing
//!            |                       |                      |                  |
//!            [======= as usual ======][= old segments go ===][= appends wait ===]
//! ```
//! What is in the commit log must find room in the segments, and checkpoints and deletions must go on,
//! when the device is full. So preallocation takes only from the *spare* space, which is that beyond two reserves.

use std::cell::Cell;
use std::path::Path;

use super::{BLOCK, CoreStorage, LogConfig};
use crate::error::LogError;
use ringmain_io::disk::Disk;

/// Of a file system, a reserve takes at most one part in so many.
pub const RESERVE_PART: u64 = 8;

/// Old segments are removed without delay where less than so many reserves are free.
const HASTE_RESERVES: u64 = 2;

/// The preallocations that a core has in flight take at most one part in so many of the spare space.
const PREALLOCATED_PART: u64 = 64;

/// A file keeps unused space up to one part in so many of the spare space.
const KEPT_PART: u64 = PREALLOCATED_PART / 2;

#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// Appends stop where less than this is free on the device; 0 is no limit.
    bytes: Cell<u64>,
    is_used: Cell<bool>,
    is_half_used: Cell<bool>,
    is_near: Cell<bool>,
    /// Further cores that write to the device.
    other_cores: Cell<u16>,
    /// As of the last look. `None` is no limit, here and below.
    spare_bytes: Cell<Option<u64>>,
    /// Appends also stop where the core has more than this yet to write.
    unwritten_bytes_max: Cell<Option<u64>>,
    claimed_bytes: Cell<u64>,
}

impl Reserve {
    fn bytes_of(&self, total_bytes: u64) -> u64 {
        self.bytes.get().min(total_bytes / RESERVE_PART)
    }
}

/// `None` where the device is short of space.
fn spare_of(free_bytes: u64, reserve_bytes: u64) -> Option<u64> {
    free_bytes.checked_sub(reserve_bytes.saturating_mul(HASTE_RESERVES))
}

/// Spare space for a preallocation in flight, which the file system still counts as free.
pub(super) struct Claim<'a> {
    pub bytes: u64,
    reserve: &'a Reserve,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.reserve.claimed_bytes.update(|all| all - self.bytes);
    }
}

impl<D: Disk> CoreStorage<D> {
    /// Keeps so much of the device free of appends, in bytes, or an eighth of it where that is less.
    pub fn set_reserve(&self, bytes: u64) {
        self.reserve.bytes.set(bytes);
    }

    /// The same for a device that so many cores write to.
    pub(crate) fn share_reserve(&self, bytes: u64, cores: u16) {
        self.set_reserve(bytes);
        self.reserve.other_cores.set(cores.saturating_sub(1));
    }

    /// Looks how much is free, less `wanted_bytes` that the caller is about to take. True where
    /// that leaves less than the reserve: appends are refused until another look finds more.
    pub async fn check_space(&self, path: &Path, wanted_bytes: u64) -> bool {
        let Some((free_bytes, reserve_bytes)) = self.space(path).await else {
            return false;
        };
        let left_bytes = free_bytes.saturating_sub(wanted_bytes);
        let is_used = left_bytes < reserve_bytes;
        let is_half_used = free_bytes < reserve_bytes / 2;
        self.reserve.is_half_used.set(is_half_used);
        let spare_bytes = spare_of(left_bytes, reserve_bytes);
        let is_near = spare_bytes.is_none();
        let spare_bytes = spare_bytes.unwrap_or(0);
        self.reserve.spare_bytes.set(Some(spare_bytes));
        // One core may have all the load. Only the last space is divided, so that all together leave half of the reserve.
        let last_bytes = (free_bytes - spare_bytes).saturating_sub(reserve_bytes / 2);
        let own_bytes = last_bytes / (u64::from(self.reserve.other_cores.get()) + 1);
        // Batches that the commit log has may stay unwritten until further appends come. The reserve is for them.
        let logged_bytes = self.commit_log().map_or(0, |it| it.used_bytes());
        let resting_bytes = logged_bytes.min(self.unwritten_bytes() as u64);
        let bytes_max = (spare_bytes + own_bytes).saturating_add(resting_bytes);
        self.reserve.unwritten_bytes_max.set(Some(bytes_max));
        if !self.reserve.is_near.replace(is_near) && is_near {
            ringmain_base::log::warn!(
                free_bytes,
                reserve_bytes,
                "the disk fills up: what topics need not keep is removed at once"
            );
        }
        if is_used != self.reserve.is_used.replace(is_used) {
            if is_used {
                ringmain_base::log::warn!(
                    free_bytes,
                    reserve_bytes,
                    "the disk is nearly full: appends are refused until there is space"
                );
            } else {
                ringmain_base::log::info!(free_bytes, "there is space again: appends are taken");
            }
        }
        self.capacity_changed.notify_all();
        is_used
    }

    /// Whether the last look found ample space, and a new one that found `free_bytes` would change nothing.
    pub fn is_space_still_ample(&self, free_bytes: u64, total_bytes: u64) -> bool {
        let found = spare_of(free_bytes, self.reserve.bytes_of(total_bytes)).unwrap_or(0);
        let is_current = |spare: u64| spare.abs_diff(found) <= spare / PREALLOCATED_PART;
        self.preallocation_limit().is_none()
            && self.reserve.spare_bytes.get().is_some_and(is_current)
    }

    /// As many whole blocks of `wanted_bytes` as the last look allows.
    pub(super) fn claim_preallocation(&self, wanted_bytes: u64) -> Claim<'_> {
        let reserve = &self.reserve;
        let allowed_bytes = reserve.spare_bytes.get().unwrap_or(u64::MAX) / PREALLOCATED_PART;
        let bytes = wanted_bytes.min(allowed_bytes.saturating_sub(reserve.claimed_bytes.get()));
        let bytes = bytes - bytes % BLOCK;
        reserve.claimed_bytes.update(|all| all + bytes);
        Claim { bytes, reserve }
    }

    /// How many unused bytes a file may keep. `None` while there is room for the largest preallocation.
    pub(crate) fn preallocation_limit(&self) -> Option<u64> {
        let bytes = self.reserve.spare_bytes.get()? / KEPT_PART;
        (bytes < LogConfig::default().preallocate_bytes_max).then_some(bytes)
    }

    /// Whether what is not needed should go now rather than later, by the last look.
    pub fn is_short_of_space(&self) -> bool {
        self.reserve.is_near.get()
    }

    /// Whether less than half of the reserve was free at the last look.
    pub(crate) fn is_reserve_half_used(&self) -> bool {
        self.reserve.is_half_used.get()
    }

    /// Whether `wanted_bytes` leave the reserve free. Appends go on as before.
    pub(super) async fn has_room(&self, path: &Path, wanted_bytes: u64) -> bool {
        self.space(path)
            .await
            .is_none_or(|(free_bytes, reserve_bytes)| {
                free_bytes.saturating_sub(wanted_bytes) >= reserve_bytes
            })
    }

    /// How much is free and how much has to stay so; nothing where there is no reserve, or where the file
    /// system does not tell: it is taken for one that has room.
    async fn space(&self, path: &Path) -> Option<(u64, u64)> {
        if self.reserve.bytes.get() == 0 {
            return None;
        }
        let space = self.disk.space(path).await.ok()?;
        Some((space.free_bytes, self.reserve.bytes_of(space.total_bytes)))
    }

    /// True if that is news.
    pub fn set_stalled(&self, is_stalled: bool) -> bool {
        let was_stalled = self.is_stalled.replace(is_stalled);
        self.capacity_changed.notify_all();
        was_stalled != is_stalled
    }

    pub fn is_stalled(&self) -> bool {
        self.is_stalled.get()
    }

    pub(super) fn check_stall(&self) -> Result<(), LogError> {
        match self.is_stalled() {
            false => Ok(()),
            true => Err(LogError::Failed {
                reason: "its disk does not respond at present".to_owned(),
            }),
        }
    }

    /// Whether appends are refused at present, because the device is stalled or full, or the commit log is full.
    pub fn refuses_appends(&self) -> bool {
        self.is_stalled() || self.is_full() || self.exceeds_free_space()
    }

    pub(super) fn exceeds_free_space(&self) -> bool {
        let unwritten_bytes_max = self.reserve.unwritten_bytes_max.get();
        unwritten_bytes_max.is_some_and(|max| self.unwritten_bytes() as u64 > max)
    }

    pub fn is_full(&self) -> bool {
        self.reserve.is_used.get()
            || self
                .commit_log()
                .is_some_and(|commit_log| commit_log.is_out_of_space())
    }
}
