//! The NUMA topology of cores and disks, from sysfs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Dev, major, minor};

use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_config::CoreSelection;

/// The maximum depth of stacked devices, such as LVM on RAID on partitions.
const LAYERS_MAX: usize = 8;

/// The root of a sysfs.
#[derive(Debug, Clone, Copy)]
pub struct Topology<'a>(pub &'a Path);

/// Keyed by CPU number. A core is what Linux calls a CPU: one hardware thread.
#[derive(Debug, Clone)]
pub struct Cores(pub BTreeMap<usize, Core>);

#[derive(Debug, Clone, Copy)]
pub struct Core {
    pub node: usize,
    /// The lowest of the sibling threads, which stands for their physical core.
    pub physical: usize,
}

/// A file's path below the root, and why it cannot be read.
type Unreadable = (String, io::Error);

impl Topology<'_> {
    pub fn online_cores(self) -> Result<Cores, Unreadable> {
        let mut node_of = BTreeMap::new();
        // A kernel without NUMA has no such directory.
        for node in self.list("node/online").unwrap_or_default() {
            let cores = self.list(&format!("node/node{node}/cpulist"))?;
            node_of.extend(cores.into_iter().map(|core| (core, node)));
        }
        let mut cores = BTreeMap::new();
        for core in self.list("cpu/online")? {
            let node = node_of.get(&core).copied().unwrap_or(0);
            let physical = self.physical_core(core)?;
            cores.insert(core, Core { node, physical });
        }
        Ok(Cores(cores))
    }

    /// The lowest of a core's sibling threads.
    pub fn physical_core(self, core: usize) -> Result<usize, Unreadable> {
        let siblings = self.list(&format!("cpu/cpu{core}/topology/thread_siblings_list"))?;
        Ok(siblings.first().copied().unwrap_or(core))
    }

    fn list(self, name: &str) -> Result<Vec<usize>, Unreadable> {
        let path = format!("devices/system/{name}");
        let text = fs::read_to_string(self.0.join(&path)).map_err(|error| (path, error))?;
        Ok(parse_list(text.trim()))
    }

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

impl Cores {
    /// All cores for `None`.
    pub fn cores_on(&self, node: Option<usize>) -> Vec<usize> {
        self.cores_where(|core| node.is_none_or(|node| node == core.node))
    }

    pub fn cores_where(&self, is_wanted: impl Fn(&Core) -> bool) -> Vec<usize> {
        let cores = self.0.iter().filter(|(_, core)| is_wanted(core));
        cores.map(|(number, _)| *number).collect()
    }

    pub fn distinct(&self, cores: &[usize], part: fn(&Core) -> usize) -> BTreeSet<usize> {
        let cores = cores.iter().filter_map(|core| self.0.get(core));
        cores.map(part).collect_compact()
    }

    pub fn nodes_of(&self, cores: &[usize]) -> BTreeSet<usize> {
        self.distinct(cores, |core| core.node)
    }

    pub fn physical_count(&self, cores: &[usize]) -> usize {
        self.distinct(cores, |core| core.physical).len()
    }

    pub fn has_one_node(&self) -> bool {
        self.nodes_of(&self.cores_on(None)).len() < 2
    }

    /// Up to `count` cores, spread evenly over `nodes`. Sibling threads come only after all physical cores.
    pub fn choose(&self, count: usize, nodes: &BTreeSet<usize>) -> Vec<usize> {
        let mut ranked = Vec::new();
        for node in nodes {
            for is_sibling in [false, true] {
                let cores = self.0.iter().filter(|(number, core)| {
                    core.node == *node && (core.physical != **number) == is_sibling
                });
                let cores = cores.enumerate();
                ranked.extend(cores.map(|(rank, (number, _))| (is_sibling, rank, *number)));
            }
        }
        ranked.sort_compact();
        let mut chosen: Vec<usize> = ranked.iter().take(count).map(|it| it.2).collect();
        chosen.sort_compact();
        chosen
    }
}

/// Parses a sysfs CPU or node list. A node without cores has an empty list.
pub fn parse_list(text: &str) -> Vec<usize> {
    match CoreSelection::parse(text) {
        Ok(CoreSelection::List(numbers)) => numbers,
        _ => Vec::new(),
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
