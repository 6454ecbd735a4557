//! The disk space that is reserved from appends.
//!
//! ```text
//!   free:   much                2 x reserve              reserve            nothing
//!            |                       |                      |                  |
//!            [======= as usual ======][= old segments go ===][= appends wait ===]
//! ```
//! When the device is full, the commit log's batches must still fit into the segments, and checkpoints and deletions
//! must continue. So preallocation uses only *spare* space: the free space beyond twice the reserve.

use std::cell::Cell;
use std::path::Path;

use super::{BLOCK, CoreStorage, LogConfig};
use crate::error::LogError;
use ringmain_io::disk::Disk;

/// The reserve is at most 1/N of the file system.
pub const RESERVE_PART: u64 = 8;

/// Old segments are removed without delay if less than this multiple of the reserve is free.
const LOW_SPACE_RESERVES: u64 = 2;

/// A core's preallocations in flight take at most 1/N of the spare space.
const PREALLOCATED_PART: u64 = 64;

/// A file keeps at most 1/N of the spare space preallocated but unused.
const KEPT_PART: u64 = PREALLOCATED_PART / 2;

#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// Appends stop if less than this is free on the device. 0 means no limit.
    bytes: Cell<u64>,
    is_used: Cell<bool>,
    is_half_used: Cell<bool>,
    is_near: Cell<bool>,
    /// The number of other cores that write to the device.
    other_cores: Cell<u16>,
    /// As of the last check. `None` means no limit, here and below.
    spare_bytes: Cell<Option<u64>>,
    /// Appends also stop if the core has more than this left to write.
    unwritten_bytes_max: Cell<Option<u64>>,
    claimed_bytes: Cell<u64>,
}

impl Reserve {
    fn bytes_of(&self, total_bytes: u64) -> u64 {
        self.bytes.get().min(total_bytes / RESERVE_PART)
    }
}

/// Returns `None` if the device is short of space.
fn spare_of(free_bytes: u64, reserve_bytes: u64) -> Option<u64> {
    free_bytes.checked_sub(reserve_bytes.saturating_mul(LOW_SPACE_RESERVES))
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
    /// Reserves `bytes` of the device from appends, or an eighth of the device if that is less.
    pub(crate) fn set_reserve(&self, bytes: u64) {
        self.reserve.bytes.set(bytes);
    }

    /// Like [`set_reserve`](Self::set_reserve), for a device that `cores` cores write to.
    pub(crate) fn share_reserve(&self, bytes: u64, cores: u16) {
        self.set_reserve(bytes);
        self.reserve.other_cores.set(cores.saturating_sub(1));
    }

    /// Checks the free space, less the `wanted_bytes` that the caller is about to use. Returns true if that leaves less
    /// than the reserve. Appends are then refused until a later check finds more.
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
        // One core may have all the load, so only the last of the space is divided, such that all cores together leave
        // half of the reserve.
        let last_bytes = (free_bytes - spare_bytes).saturating_sub(reserve_bytes / 2);
        let own_bytes = last_bytes / (u64::from(self.reserve.other_cores.get()) + 1);
        // Batches in the commit log may stay unwritten until further appends arrive. The reserve covers them.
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

    /// Measures how many bytes may be written before the device is short of space; negative if it is already. `None`
    /// means no limit.
    pub async fn measure_spare_bytes(&self, path: &Path) -> Option<i128> {
        let (free_bytes, reserve_bytes) = self.space(path).await?;
        Some(i128::from(free_bytes) - i128::from(reserve_bytes) * i128::from(LOW_SPACE_RESERVES))
    }

    /// Whether the last check found ample space, and a new check that found `free_bytes` would change nothing.
    pub fn is_space_still_ample(&self, free_bytes: u64, total_bytes: u64) -> bool {
        let found = spare_of(free_bytes, self.reserve.bytes_of(total_bytes)).unwrap_or(0);
        let is_current = |spare: u64| spare.abs_diff(found) <= spare / PREALLOCATED_PART;
        self.preallocation_limit().is_none()
            && self.reserve.spare_bytes.get().is_some_and(is_current)
    }

    /// Claims as many whole blocks of `wanted_bytes` as the last check allows.
    pub(super) fn claim_preallocation(&self, wanted_bytes: u64) -> Claim<'_> {
        let reserve = &self.reserve;
        let allowed_bytes = reserve.spare_bytes.get().unwrap_or(u64::MAX) / PREALLOCATED_PART;
        let bytes = wanted_bytes.min(allowed_bytes.saturating_sub(reserve.claimed_bytes.get()));
        let bytes = bytes - bytes % BLOCK;
        reserve.claimed_bytes.update(|all| all + bytes);
        Claim { bytes, reserve }
    }

    /// Returns how many unused bytes a file may keep, or `None` while there is space for the largest preallocation.
    pub(crate) fn preallocation_limit(&self) -> Option<u64> {
        let bytes = self.reserve.spare_bytes.get()? / KEPT_PART;
        (bytes < LogConfig::default().preallocate_bytes_max).then_some(bytes)
    }

    /// Whether unneeded data should be removed without delay, according to the last check.
    pub fn is_short_of_space(&self) -> bool {
        self.reserve.is_near.get()
    }

    /// Whether less than half of the reserve was free at the last check.
    pub(crate) fn is_reserve_half_used(&self) -> bool {
        self.reserve.is_half_used.get()
    }

    /// Whether using `wanted_bytes` leaves the reserve free. Does not affect appends.
    pub(super) async fn has_free_space(&self, path: &Path, wanted_bytes: u64) -> bool {
        self.space(path)
            .await
            .is_none_or(|(free_bytes, reserve_bytes)| {
                free_bytes.saturating_sub(wanted_bytes) >= reserve_bytes
            })
    }

    /// Returns the free bytes and the reserve. Returns `None` if there is no reserve or the file system does not report
    /// its space, in which case it is assumed to have enough.
    async fn space(&self, path: &Path) -> Option<(u64, u64)> {
        if self.reserve.bytes.get() == 0 {
            return None;
        }
        let space = self.disk.space(path).await.ok()?;
        Some((space.free_bytes, self.reserve.bytes_of(space.total_bytes)))
    }

    /// Returns whether the value changed.
    pub(crate) fn set_stalled(&self, is_stalled: bool) -> bool {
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
