//! Where cores and disks are attached, as sysfs tells it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{Dev, major, minor};

/// Stacked devices, such as LVM on RAID on partitions, are followed so deep.
const LAYERS_MAX: usize = 8;

/// The root of a sysfs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Topology<'a>(pub &'a Path);

impl Topology<'_> {
    pub fn node_of_core(self, core: usize) -> Option<u32> {
        let dir = self.0.join(format!("devices/system/cpu/cpu{core}"));
        entries(&dir).find_map(|entry| name_of(&entry).strip_prefix("node")?.parse().ok())
    }

    /// The NUMA node of the disks below a file system, if they all have the same.
    pub fn node_of_device(self, device: Dev) -> Option<u32> {
        let disks = self.disks_of(device);
        let mut nodes = disks.iter().map(|disk| node_of_disk(disk));
        let first = nodes.next()??;
        nodes.all(|it| it == Some(first)).then_some(first)
    }

    /// The sysfs directories of the whole disks below a file system. Empty if it has no block device.
    pub fn disks_of(self, device: Dev) -> BTreeSet<PathBuf> {
        let link = format!("dev/block/{}:{}", major(device), minor(device));
        let (mut disks, mut layer) = (BTreeSet::new(), vec![self.0.join(link)]);
        for _ in 0..LAYERS_MAX {
            for link in std::mem::take(&mut layer) {
                let Ok(mut disk) = link.canonicalize() else {
                    continue;
                };
                if disk.join("partition").exists() {
                    disk.pop();
                }
                let known = layer.len();
                layer.extend(entries(&disk.join("slaves")));
                if layer.len() == known {
                    disks.insert(disk);
                }
            }
        }
        disks
    }
}

/// The nearest bus device above the disk has the node. With native multipath, an NVMe namespace is below its subsystem,
/// which links to the controllers.
fn node_of_disk(disk: &Path) -> Option<u32> {
    let read = |dir: &Path| -> Option<u32> {
        let text = fs::read_to_string(dir.join("numa_node")).ok()?;
        text.trim().parse().ok()
    };
    disk.ancestors()
        .find_map(|dir| match name_of(dir).starts_with("nvme-subsys") {
            true => entries(dir).find_map(|controller| read(&controller)),
            false => read(dir),
        })
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|it| it.to_str()).unwrap_or("")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::makedev;

    use super::*;

    #[test]
    fn nodes_are_found_through_partitions_stacked_devices_and_multipath() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path();
        let parent = |path: &str| fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        for (path, text) in [
            ("devices/system/cpu/cpu0/node0", ""),
            ("devices/system/cpu/cpu9/node1", ""),
            ("devices/pci0/numa_node", "0\n"),
            ("devices/pci0/ata/block/sda/sda1/partition", "1\n"),
            ("devices/pci0/ata/block/sda/sda2/partition", "2\n"),
            ("devices/pci1/nvme/nvme0/numa_node", "1\n"),
            ("devices/virtual/nvme-subsys0/nvme0n1/size", ""),
            ("devices/pci2/numa_node", "-1\n"),
            ("devices/pci2/block/vda/size", ""),
        ] {
            parent(path);
            fs::write(root.join(path), text).unwrap();
        }
        let (sda, nvme) = ("pci0/ata/block/sda", "virtual/nvme-subsys0/nvme0n1");
        for (link, target) in [
            ("devices/virtual/nvme-subsys0/nvme0", "pci1/nvme/nvme0"),
            ("devices/virtual/dm-0/slaves/nvme0n1", nvme),
            ("devices/virtual/md0/slaves/nvme0n1", nvme),
            ("devices/virtual/md0/slaves/sda", sda),
            ("dev/block/8:1", "pci0/ata/block/sda/sda1"),
            ("dev/block/8:2", "pci0/ata/block/sda/sda2"),
            ("dev/block/9:0", "virtual/md0"),
            ("dev/block/253:0", "virtual/dm-0"),
            ("dev/block/254:0", "pci2/block/vda"),
        ] {
            parent(link);
            symlink(root.join("devices").join(target), root.join(link)).unwrap();
        }
        let topology = Topology(root);
        let cores = [0, 9, 5].map(|core| topology.node_of_core(core));
        assert_eq!(cores, [Some(0), Some(1), None]);
        let devices = [(8, 1), (253, 0), (9, 0), (254, 0), (0, 41)];
        let nodes = devices.map(|(major, minor)| topology.node_of_device(makedev(major, minor)));
        assert_eq!(nodes, [Some(0), Some(1), None, None, None]);
        let disks = [1, 2].map(|minor| topology.disks_of(makedev(8, minor)));
        assert_eq!(disks[0].len(), 1);
        assert_eq!(disks[0], disks[1]);
    }
}
