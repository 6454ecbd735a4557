//! What is kept free of appends on the device.
//!
//! ```text
//!   free:   much                2 x reserve              reserve            nothing
//!            |                       |                      |                  |
//!            [======= as usual ======][= old segments go ===][= appends wait ===]
//! ```
//! What is in the commit log must find room in the segments, and checkpoints and deletions must go on,
//! when the device is full.

use std::cell::Cell;
use std::path::Path;

use super::CoreStorage;
use crate::io::disk::Disk;
use crate::storage::error::LogError;

/// Of a file system, a reserve takes at most one part in so many.
pub const RESERVE_PART: u64 = 8;

/// Old segments are removed without delay where less than so many reserves are free.
const HASTE_RESERVES: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// Appends stop where less than this is free on the device; 0 is no limit.
    bytes: Cell<u64>,
    is_used: Cell<bool>,
    is_half_used: Cell<bool>,
    is_near: Cell<bool>,
}

impl<D: Disk> CoreStorage<D> {
    /// Keeps so much of the device free of appends, in bytes, or an eighth of it where that is less.
    pub fn set_reserve(&self, bytes: u64) {
        self.reserve.bytes.set(bytes);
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
        let is_near = left_bytes < reserve_bytes.saturating_mul(HASTE_RESERVES);
        if !self.reserve.is_near.replace(is_near) && is_near {
            tracing::warn!(
                free_bytes,
                reserve_bytes,
                "the disk fills up: what topics need not keep is removed at once"
            );
        }
        if is_used != self.reserve.is_used.replace(is_used) {
            if is_used {
                tracing::warn!(
                    free_bytes,
                    reserve_bytes,
                    "the disk is nearly full: appends are refused until there is space"
                );
            } else {
                tracing::info!(free_bytes, "there is space again: appends are taken");
            }
        }
        is_used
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
        let reserve_bytes = self.reserve.bytes.get();
        if reserve_bytes == 0 {
            return None;
        }
        let space = self.disk.space(path).await.ok()?;
        let reserve_bytes = reserve_bytes.min(space.total_bytes / RESERVE_PART);
        Some((space.free_bytes, reserve_bytes))
    }

    /// True if that is news.
    pub(crate) fn set_stalled(&self, is_stalled: bool) -> bool {
        self.is_stalled.replace(is_stalled) != is_stalled
    }

    pub(crate) fn is_stalled(&self) -> bool {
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
        self.is_stalled() || self.is_full()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.reserve.is_used.get()
            || self
                .commit_log()
                .is_some_and(|commit_log| commit_log.is_out_of_space())
    }
}
