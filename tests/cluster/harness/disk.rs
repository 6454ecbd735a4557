//! Damages a node's files and fills its disk.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};

use super::node::Node;
use crate::power::filesystem::{Kind, Mounted};

/// Within the records of a segment's first batch.
pub const FIRST_RECORD: u64 = 64;

/// Inverts a byte. Doing it again undoes it.
pub fn flip(path: &Path, position: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[!byte[0]], position).unwrap();
    file.sync_all().unwrap();
}

/// Replaces `to` with a copy of the directory `from`.
pub fn copy_over(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success());
}

/// Fills the disk until less than the broker's reserve is free.
pub(super) fn fill(disk: &Mounted) {
    let ballast = File::create(disk.path().join("ballast")).unwrap();
    let bytes = disk.free_bytes() - (16 << 20);
    fallocate(ballast, FallocateFlags::empty(), 0, bytes).unwrap();
}

impl Node {
    /// Puts back the partitions and commit logs of a copy of the data directory, and keeps the metadata.
    pub fn restore_logs(&self, copy: &Path) {
        copy_over(&self.data_dir.join("metadata"), &copy.join("metadata"));
        copy_over(copy, &self.data_dir);
    }

    /// Gives a node that has not run yet a file system of its own.
    pub fn mount_disk(&mut self, size_bytes: u64) {
        self.mount_disk_as(Kind::Fresh, size_bytes);
    }

    pub fn mount_disk_as(&mut self, kind: Kind, size_bytes: u64) {
        let image = self.data_dir.with_extension("image");
        File::create(&image).unwrap().set_len(size_bytes).unwrap();
        let disk = self.disk.insert(Mounted::new(&image, kind, false));
        self.data_dir = disk.path().join("data");
        self.set("log.dirs", &self.data_dir.display().to_string());
    }

    pub fn has_own_disk(&self) -> bool {
        self.disk.is_some()
    }

    pub fn fill_disk(&self) {
        fill(self.disk.as_ref().expect("a disk of its own"));
    }

    /// Allocates a file beside the data directory, which [`Self::free_disk`] removes.
    pub fn take_space(&self, bytes: u64) {
        let ballast = File::create(self.data_dir.with_file_name("ballast")).unwrap();
        rustix::fs::fallocate(ballast, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    }

    /// The used and the usable bytes of its own disk, as `df` counts them now.
    pub fn disk_use(&self) -> (u64, u64) {
        let disk = self.disk.as_ref().expect("a disk of its own");
        let found = rustix::fs::statvfs(disk.path()).unwrap();
        let used = found.f_blocks - found.f_bfree;
        (
            used * found.f_frsize,
            (used + found.f_bavail) * found.f_frsize,
        )
    }

    pub fn free_disk(&self) {
        fs::remove_file(self.data_dir.with_file_name("ballast")).unwrap();
    }

    /// Damages the commit log file that is written first.
    pub fn damage_commit_log(&self, position: u64) {
        flip(&self.data_dir.join("core-000/commit-1.log"), position);
    }

    pub fn damage_metadata(&self) {
        flip(&self.data_dir.join("metadata/quorum.log"), 40);
    }

    /// The names of the folders that were put aside.
    pub fn folders_aside(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.data_dir).unwrap();
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        names
            .filter(|name| name.ends_with("-damaged") || name.ends_with("-stray"))
            .collect()
    }
}
