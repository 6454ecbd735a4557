//! Whether fsync and `RWF_DSYNC` make anything durable on a mount.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;

use procfs_core::FromRead;
use procfs_core::process::{MountInfo, MountInfos};
use rustix::fs::{AtFlags, CWD, StatxFlags};

/// Returns the id of the path's mount in `/proc/self/mountinfo`.
pub fn mount_id(path: &Path) -> io::Result<u64> {
    Ok(rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID)?.stx_mnt_id)
}

/// Returns the mount of a path that exists.
pub fn mount_of(path: &Path) -> Option<MountInfo> {
    let id = mount_id(path).ok()?;
    let mounts = MountInfos::from_file("/proc/self/mountinfo").ok()?.0;
    (mounts.into_iter()).find(|it| u64::try_from(it.mnt_id) == Ok(id))
}

/// Whether a direct write with `RWF_DSYNC` is known to be as durable as one followed by an fsync. On FUSE, for example,
/// the flag causes no fsync. Unlike `fstatfs`, this never waits for a file server.
pub(crate) fn honours_dsync(file: BorrowedFd<'_>) -> bool {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    let mount = || {
        let status = rustix::fs::statx(file, "", flags, StatxFlags::MNT_ID).ok()?;
        let has_id = status.stx_mask & StatxFlags::MNT_ID.bits() != 0;
        let prefix = has_id.then(|| format!("{} ", status.stx_mnt_id))?;
        let mounts = std::fs::read("/proc/self/mountinfo").ok()?;
        let mounts = String::from_utf8_lossy(&mounts);
        MountInfo::from_line(mounts.lines().find(|it| it.starts_with(&prefix))?).ok()
    };
    mount().is_some_and(|it| matches!(it.fs_type.as_str(), "ext4" | "xfs" | "btrfs" | "tmpfs"))
}

/// Returns why a power loss would lose fsynced data on this mount, or `None` if it would not.
pub fn why_not_durable(mount_id: u64) -> Option<&'static str> {
    let mounts = MountInfos::from_file("/proc/self/mountinfo").ok()?.0;
    let mount = mounts
        .iter()
        .find(|it| u64::try_from(it.mnt_id) == Ok(mount_id))?;
    why_volatile(mount, &mounts)
        .or(lacks_barriers(mount).then_some("mounted without write barriers"))
}

/// `mounts` must be all visible mounts, oldest first.
pub fn why_volatile(mount: &MountInfo, mounts: &[MountInfo]) -> Option<&'static str> {
    if is_in_memory(mount) {
        return Some("held in memory only");
    }
    if mount.fs_type != "overlay" {
        return None;
    }
    if mount.super_options.contains_key("volatile") || option(mount, "fsync") == Some("volatile") {
        return Some("a volatile overlay, which ignores fsync");
    }
    // In a container the path is the host's, and says nothing about our mounts.
    let upper = Path::new(option(mount, "upperdir")?);
    let holders = mounts
        .iter()
        .filter(|it| upper.starts_with(&it.mount_point));
    let holder = holders.max_by_key(|it| it.mount_point.as_os_str().len())?;
    (is_in_memory(holder) && upper.exists())
        .then_some("an overlay whose upper layer is held in memory only")
}

pub fn is_in_memory(mount: &MountInfo) -> bool {
    matches!(mount.fs_type.as_str(), "tmpfs" | "ramfs")
}

pub fn lacks_barriers(mount: &MountInfo) -> bool {
    mount.super_options.contains_key("nobarrier") || option(mount, "barrier") == Some("0")
}

fn option<'a>(mount: &'a MountInfo, name: &str) -> Option<&'a str> {
    mount.super_options.get(name)?.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlays_are_volatile_by_their_option_or_their_upper_layer() {
        let mount = |line: &str| MountInfo::from_line(line).unwrap();
        let mounts = [
            mount("1 0 8:1 / / rw - ext4 /dev/sda1 rw"),
            mount("2 1 0:5 / /proc rw - tmpfs tmpfs rw"),
        ];
        let rows = [
            ("upperdir=/usr", None),
            (
                "upperdir=/usr,volatile",
                Some("a volatile overlay, which ignores fsync"),
            ),
            (
                "upperdir=/usr,fsync=volatile",
                Some("a volatile overlay, which ignores fsync"),
            ),
            (
                "upperdir=/proc/self",
                Some("an overlay whose upper layer is held in memory only"),
            ),
            ("upperdir=/proc/of-the-host", None),
        ];
        for (options, expected) in rows {
            let overlay = mount(&format!(
                "3 1 0:9 / /data rw - overlay overlay rw,{options}"
            ));
            assert_eq!(why_volatile(&overlay, &mounts), expected, "{options}");
        }
    }
}
