//! A node's second data directory, on the FUSE disk, where it can fail, hang, fill and be replaced.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::DescribeLogDirsRequest;

use super::disk::fill;
use super::node::{ADMIN_PORT, Node};
use super::{Cluster, wait_equal, wait_until};
use crate::power::device::{Device, Fault};
use crate::power::filesystem::{Frozen, Kind, Mounted};

pub struct SecondDisk {
    /// The path in `log.dirs`: a symlink to the mount point, or to an empty directory.
    path: PathBuf,
    size_bytes: usize,
    /// Dropped before its device.
    mounted: Option<Mounted>,
    device: Device,
}

impl SecondDisk {
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn fail(&self) {
        self.device.set_fault(Some(Fault::Errors));
    }

    pub fn hang(&self) {
        self.device.set_fault(Some(Fault::Hang));
    }

    pub fn freeze(&self) -> Frozen<'_> {
        self.mounted.as_ref().expect("a mounted disk").freeze()
    }

    /// After errors, the file system also needs [`Self::remount`].
    pub fn heal(&self) {
        self.device.set_fault(None);
    }

    pub fn fill(&self) {
        fill(self.mounted.as_ref().expect("a mounted disk"));
    }

    pub fn free(&self) {
        fs::remove_file(self.path.join("ballast")).unwrap();
    }

    pub fn unmount(&mut self) {
        self.mounted = None;
        let empty = self.path.with_extension("unmounted");
        fs::create_dir_all(&empty).unwrap();
        self.link_to(&empty);
    }

    pub fn remount(&mut self) {
        self.unmount();
        self.heal();
        self.mount(Kind::Used);
    }

    /// Mounts a new, empty disk in its place.
    pub fn replace(&mut self) {
        self.unmount();
        self.device = Device::unrecorded(self.size_bytes).unwrap();
        self.mount(Kind::Fresh);
    }

    fn mount(&mut self, kind: Kind) {
        let mounted = Mounted::new(&self.device.file(), kind, true);
        self.link_to(mounted.path());
        self.mounted = Some(mounted);
    }

    fn link_to(&self, target: &Path) {
        let _ = fs::remove_file(&self.path);
        symlink(target, &self.path).unwrap();
    }
}

impl Node {
    /// Takes effect at the next start.
    pub fn add_second_disk(&mut self, size_bytes: usize) {
        let mut disk = SecondDisk {
            path: self.data_dir.with_extension("second"),
            size_bytes,
            mounted: None,
            device: Device::unrecorded(size_bytes).unwrap(),
        };
        disk.mount(Kind::Fresh);
        let dirs = format!("{},{}", self.data_dir.display(), disk.path.display());
        self.set("log.dirs", &dirs);
        self.second_disk = Some(disk);
    }

    pub fn second_disk(&self) -> &SecondDisk {
        self.second_disk.as_ref().expect("a second disk")
    }

    pub fn second_disk_mut(&mut self) -> &mut SecondDisk {
        self.second_disk.as_mut().expect("a second disk")
    }

    /// Whether the metrics show the second disk as `failed`, `stalled` or `full`.
    pub fn disk_is(&self, state: &str) -> bool {
        let (name, path) = (
            format!("ringmain_log_dir_{state}{{"),
            self.second_disk().path(),
        );
        let metrics = self.get("/metrics").1;
        let mut lines = metrics.lines().filter(|line| line.starts_with(&name));
        lines.any(|line| line.contains(path.to_str().unwrap()) && line.ends_with(" 1"))
    }

    #[track_caller]
    pub fn wait_for_disk(&self, state: &str, expected: bool) {
        wait_equal(&format!("`{state}` of the disk"), expected, || {
            self.disk_is(state)
        });
    }

    /// Waits for the end of a stall. False if the disk has failed.
    pub fn wait_for_working_disk(&self) -> bool {
        wait_until("the end of the stall", || !self.disk_is("stalled"));
        !self.disk_is("failed")
    }

    /// The partitions of a topic that are open on the second disk.
    pub fn on_second_disk(&self, topic: &str) -> Vec<i32> {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let dirs = self.wire().call(4, &request).results.into_iter();
        let dirs = dirs.filter(|it| Path::new(it.log_dir.as_str()) == self.second_disk().path());
        let topics = dirs.flat_map(|it| it.topics);
        let topics = topics.filter(|it| it.name.as_str() == topic);
        let partitions = topics.flat_map(|it| it.partitions);
        partitions.map(|it| it.partition_index).collect()
    }
}

impl Cluster {
    /// Runs `ringmain disk forget` for a node's second disk. Returns stdout, or stderr if it fails.
    pub fn forget_disk(&self, node: i32, options: &str) -> Result<String, String> {
        let admin = self[node].address(ADMIN_PORT);
        let mut command = self.command(format!("disk forget --admin {admin} {options}").trim_end());
        let output = command
            .arg(self[node].second_disk().path())
            .output()
            .unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }
}
