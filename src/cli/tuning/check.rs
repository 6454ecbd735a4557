//! Reads the machine's state, and runs each check on it.

use std::path::PathBuf;

use procfs_core::Meminfo;
use procfs_core::process::{Limits, MountInfo, MountInfos};

use super::disk::{self, DiskQueue};
use super::finding::{Finding, Setting, Unseen, Verdict};
use super::machine::{DataDir, Machine};
use super::network::{self, Interface};
use super::sizing::Host;
use super::topology::{Device, Placement};
use super::{points, process, system};
use ringmain_base::compact::SortCompact;
use ringmain_config::{BrokerConfig, Entries, memory};
use ringmain_engine::replica_manager::OTHER_RESERVE_BYTES;
use ringmain_io::probe::ProbeError;

/// The broker that would run on this machine, and the results of probing the machine.
#[derive(Debug)]
pub struct Plan {
    /// Fitted to the host.
    pub config: BrokerConfig,
    /// The settings from the file and the command line.
    pub(crate) configured: Entries,
    pub host: Host,
    /// Each shard's core number.
    pub(crate) shards: Vec<usize>,
    /// Never empty.
    pub(crate) directories: Vec<Directory>,
    pub(crate) io_uring: Result<(), ProbeError>,
}

#[derive(Debug)]
pub struct Directory {
    pub path: PathBuf,
    pub seen: Result<DataDir, Unseen>,
}

impl Directory {
    pub(crate) fn inspect(path: PathBuf) -> Self {
        Self {
            seen: DataDir::inspect(&path),
            path,
        }
    }
}

/// Checks the system, then each data directory, then the network.
pub fn check(machine: &Machine, plan: &Plan) -> Vec<Finding> {
    let seen = Checker { machine, plan };
    let disks: Vec<_> = plan.directories.iter().map(|it| seen.disks(it)).collect();
    let interfaces = seen.interfaces();
    let disk_devices: Vec<&Device> = disks
        .iter()
        .flatten()
        .flatten()
        .map(|it| &it.device)
        .collect();
    let network_devices: Vec<&Device> = interfaces.iter().flatten().map(|it| &it.device).collect();
    let placement = machine
        .cores()
        .map(|it| Placement::new(it, &plan.host.cores, &disk_devices, &network_devices));
    let placement = placement.as_ref().map_err(Clone::clone);

    let mut findings = seen.of_system(placement.clone());
    for (directory, disks) in plan.directories.iter().zip(&disks) {
        let disks = disks.as_deref().map_err(Clone::clone);
        findings.extend(seen.of_directory(directory, disks, placement.clone()));
    }
    if plan.directories.len() > 1 {
        let verdict = seen.separate_disks(&disks);
        findings.push(Finding::new(points::SEPARATE_DISKS, verdict));
    }
    findings.extend(seen.of_network(interfaces.as_deref().map_err(Clone::clone), placement));
    findings
}

fn findings<const N: usize>(rows: [(points::Point, Result<Verdict, Unseen>); N]) -> Vec<Finding> {
    rows.map(|(point, seen)| Finding::new(point, seen)).into()
}

struct Checker<'a> {
    machine: &'a Machine,
    plan: &'a Plan,
}

impl Checker<'_> {
    fn of_system(&self, placement: Result<&Placement<'_>, Unseen>) -> Vec<Finding> {
        let release = self.machine.read("/proc/sys/kernel/osrelease");
        let open_files = self.limits().map(|it| it.max_open_files);
        let quota = process::processor_quota(self.plan.host.cpu_quota, &self.plan.shards);
        findings([
            (
                points::KERNEL,
                release.map(|it| process::kernel(&it, &self.plan.io_uring)),
            ),
            (points::IO_URING, Ok(self.io_uring())),
            (points::LOCKED_MEMORY, self.lockable_memory()),
            (points::OPEN_FILES, open_files.map(process::open_files)),
            (points::CORES, self.cores()),
            (
                points::SIBLING_THREADS,
                placement.clone().map(Placement::sibling_threads),
            ),
            (points::CORE_NODES, placement.map(Placement::core_nodes)),
            (points::CPU_QUOTA, Ok(quota)),
            (points::MEMORY, self.memory()),
            (points::HUGE_PAGES, self.huge_pages()),
            (points::SWAP, self.swap()),
            (points::NUMA_BALANCING, self.memory_nodes()),
            (points::GOVERNOR, self.governor()),
            (points::CLOCK, self.clock()),
        ])
    }

    fn of_directory(
        &self,
        directory: &Directory,
        disks: Result<&[DiskQueue], Unseen>,
        placement: Result<&Placement<'_>, Unseen>,
    ) -> Vec<Finding> {
        let mount = self.mount(directory);
        let mount = || mount.as_ref().map_err(Clone::clone);
        let dir = || directory.seen.as_ref().map_err(Clone::clone);
        let file_system = mount().and_then(|it| Ok(disk::file_system(it, &self.mounts()?)));
        let direct_io = dir().and_then(|it| it.has_direct_io.clone());
        let node = disks.clone().and_then(|disks| {
            let devices: Vec<&Device> = disks.iter().map(|it| &it.device).collect();
            placement.clone()?.device_nodes(&devices)
        });
        let interrupts = disks
            .clone()
            .and_then(|it| disk::interrupts(it, placement?));
        let mut findings = findings([
            (points::FILE_SYSTEM, file_system),
            (points::BARRIERS, mount().map(disk::barriers)),
            (points::ACCESS_TIMES, mount().map(disk::access_times)),
            (points::DISCARDS, mount().map(disk::discards)),
            (points::DIRECT_IO, direct_io.map(disk::direct_io)),
            (points::FREE_SPACE, dir().map(|it| self.free_space(it))),
            (points::SCHEDULER, disks.clone().map(disk::schedulers)),
            (points::WRITE_CACHE, disks.map(disk::write_caches)),
            (points::DISK_NODE, node),
            (points::DISK_INTERRUPTS, interrupts),
        ]);
        for finding in &mut findings {
            finding.directory = Some(directory.path.display().to_string());
        }
        findings
    }

    fn of_network(
        &self,
        interfaces: Result<&[Interface], Unseen>,
        placement: Result<&Placement<'_>, Unseen>,
    ) -> Vec<Finding> {
        let backlog = self.machine.read("/proc/sys/net/core/somaxconn");
        let cores = &self.plan.host.cores;
        let queues = interfaces
            .clone()
            .map(|it| network::packet_steering(it, cores));
        let node = interfaces.clone().and_then(|interfaces| {
            let devices: Vec<&Device> = interfaces.iter().map(|it| &it.device).collect();
            placement.clone()?.device_nodes(&devices)
        });
        let interrupts = interfaces.and_then(|it| network::interrupts(it, placement?));
        findings([
            (points::PIPES, self.pipes()),
            (
                points::BACKLOG,
                backlog.map(|it| network::connection_queue(&it)),
            ),
            (points::PORTS, self.ports()),
            (points::NETWORK_QUEUES, queues),
            (points::NETWORK_NODE, node),
            (points::NETWORK_INTERRUPTS, interrupts),
        ])
    }

    fn limits(&self) -> Result<Limits, Unseen> {
        self.machine.parse("/proc/self/limits")
    }

    fn io_uring(&self) -> Verdict {
        let disabled = self.machine.read("/proc/sys/kernel/io_uring_disabled");
        process::io_uring(
            &self.plan.io_uring,
            disabled.ok().as_deref(),
            self.plan.config.io.backend,
        )
    }

    fn lockable_memory(&self) -> Result<Verdict, Unseen> {
        let limit = self.limits()?.max_locked_memory;
        Ok(process::lockable_memory(
            limit,
            self.plan.shards.len(),
            self.plan.config.io.backend,
        ))
    }

    fn cores(&self) -> Result<Verdict, Unseen> {
        let online = self.machine.read("/sys/devices/system/cpu/online")?;
        Ok(process::cores(&self.plan.host.cores, &online))
    }

    fn memory(&self) -> Result<Verdict, Unseen> {
        let Plan { config, shards, .. } = self.plan;
        let needed_bytes = memory::needed_bytes(&config.settings, shards.len());
        let usable_bytes = self.plan.host.memory_bytes;
        let usable_bytes =
            usable_bytes.ok_or_else(|| Unseen("cannot read /proc/meminfo".to_owned()))?;
        Ok(system::memory(usable_bytes, needed_bytes))
    }

    fn huge_pages(&self) -> Result<Verdict, Unseen> {
        let policy = self
            .machine
            .read("/sys/kernel/mm/transparent_hugepage/enabled")?;
        let release = self.machine.read("/proc/sys/kernel/osrelease")?;
        Ok(system::huge_pages(&policy, &release))
    }

    fn swap(&self) -> Result<Verdict, Unseen> {
        let memory: Meminfo = self.machine.parse("/proc/meminfo")?;
        let swappiness = self.machine.read("/proc/sys/vm/swappiness")?;
        Ok(system::swap(memory.swap_total, &swappiness))
    }

    fn memory_nodes(&self) -> Result<Verdict, Unseen> {
        let nodes = self.machine.read("/sys/devices/system/node/online")?;
        let balancing = self.machine.read("/proc/sys/kernel/numa_balancing");
        Ok(system::memory_nodes(&nodes, balancing.ok().as_deref()))
    }

    fn governor(&self) -> Result<Verdict, Unseen> {
        let governors = self.plan.host.cores.iter().map(|core| {
            let path = format!("/sys/devices/system/cpu/cpu{core}/cpufreq/scaling_governor");
            let value = self.machine.read(&path)?;
            Ok(Setting { path, value })
        });
        Ok(system::governor(&governors.collect::<Result<Vec<_>, _>>()?))
    }

    fn clock(&self) -> Result<Verdict, Unseen> {
        let read = |file| {
            self.machine.read(&format!(
                "/sys/devices/system/clocksource/clocksource0/{file}"
            ))
        };
        Ok(system::clock(
            &read("current_clocksource")?,
            &read("available_clocksource")?,
        ))
    }

    /// Returns the mount that holds the data directory.
    fn mount(&self, directory: &Directory) -> Result<MountInfo, Unseen> {
        let id = directory.seen.as_ref().map_err(Clone::clone)?.mount_id;
        let mount = self
            .mounts()?
            .into_iter()
            .find(|it| u64::try_from(it.mnt_id) == Ok(id));
        mount.ok_or_else(|| Unseen(format!("/proc/self/mountinfo has no mount {id}")))
    }

    fn mounts(&self) -> Result<Vec<MountInfo>, Unseen> {
        Ok(self.machine.parse::<MountInfos>("/proc/self/mountinfo")?.0)
    }

    fn free_space(&self, dir: &DataDir) -> Verdict {
        let log_bytes = self.plan.config.commit_log_bytes;
        // The cores are divided among the directories.
        let core_count = self.plan.shards.len().div_ceil(self.plan.directories.len());
        disk::free_space(dir, core_count, log_bytes, OTHER_RESERVE_BYTES)
    }

    /// `disks` has the disks of each data directory.
    fn separate_disks(&self, disks: &[Result<Vec<DiskQueue>, Unseen>]) -> Result<Verdict, Unseen> {
        let mut named = Vec::new();
        for (directory, disks) in self.plan.directories.iter().zip(disks) {
            let names = match disks {
                Ok(disks) => disks.iter().map(|it| it.device.name.clone()).collect(),
                Err(_) => vec![format!("device {}", self.mount(directory)?.majmin)],
            };
            named.push((directory.path.display().to_string(), names));
        }
        Ok(disk::separate_disks(&named))
    }

    /// Returns the disks that hold the data: for a logical volume, its underlying disks.
    fn disks(&self, directory: &Directory) -> Result<Vec<DiskQueue>, Unseen> {
        let mount = self.mount(directory)?;
        let link = self
            .machine
            .link(&format!("/sys/dev/block/{}", mount.majmin));
        let link = link.map_err(|_| {
            Unseen(format!(
                "the {} file system has no block device of its own",
                mount.fs_type
            ))
        })?;
        let mut disks = Vec::new();
        let mut links = vec![link];
        while let Some(link) = links.pop() {
            let name = self.disk_of(&link)?;
            let parts = self
                .machine
                .list(&format!("/sys/block/{name}/slaves"))
                .unwrap_or_default();
            if parts.is_empty() && !disks.iter().any(|it: &DiskQueue| it.device.name == name) {
                disks.push(self.disk(name)?);
            }
            for part in parts {
                links.push(self.machine.link(&format!("/sys/class/block/{part}"))?);
            }
        }
        disks.sort_compact_by(|one, other| one.device.name.cmp(&other.device.name));
        Ok(disks)
    }

    /// Extracts the disk's name from a sysfs link: `sda` from
    /// `../../devices/pci0000:00/0000:00:1f.2/ata1/host0/block/sda/sda1`.
    fn disk_of<'a>(&self, link: &'a str) -> Result<&'a str, Unseen> {
        // `/sys/block` lists disks, but not their partitions.
        let is_disk = |name: &&str| self.machine.exists(&format!("/sys/block/{name}"));
        let name = link.rsplit('/').take(2).find(is_disk);
        name.ok_or_else(|| Unseen(format!("{link} is not a disk")))
    }

    fn disk(&self, name: &str) -> Result<DiskQueue, Unseen> {
        let read = |file| {
            self.machine
                .read(&format!("/sys/block/{name}/queue/{file}"))
        };
        let scsi = format!("/sys/block/{name}/device/scsi_disk");
        let scsi_disk = self
            .machine
            .list(&scsi)
            .unwrap_or_default()
            .into_iter()
            .next();
        let own_write_cache =
            scsi_disk.and_then(|disk| self.machine.read(&format!("{scsi}/{disk}/cache_type")).ok());
        let mut path = format!("/sys/block/{name}/device");
        // With NVMe multipath, the device is a virtual subsystem, which links to its controllers.
        let is_controller = |it: &&String| {
            it.strip_prefix("nvme")
                .is_some_and(|number| number.parse::<u32>().is_ok())
        };
        let entries = self.machine.list(&path).unwrap_or_default();
        if let Some(controller) = entries.iter().find(is_controller) {
            path = format!("{path}/{controller}");
        }
        Ok(DiskQueue {
            device: Device::read(self.machine, name, &path),
            scheduler: read("scheduler")?,
            // Virtio disks report themselves as rotational, whatever the backing storage.
            is_rotational: read("rotational")? == "1" && !name.starts_with("vd"),
            write_cache: read("write_cache")?,
            own_write_cache,
        })
    }

    fn pipes(&self) -> Result<Verdict, Unseen> {
        let size_bytes = self.machine.read("/proc/sys/fs/pipe-max-size")?;
        let pages = self.machine.read("/proc/sys/fs/pipe-user-pages-soft")?;
        Ok(network::pipes(&size_bytes, &pages))
    }

    fn ports(&self) -> Result<Verdict, Unseen> {
        let range = self
            .machine
            .read("/proc/sys/net/ipv4/ip_local_port_range")?;
        let reserved = self
            .machine
            .read("/proc/sys/net/ipv4/ip_local_reserved_ports")?;
        let config = &self.plan.config;
        let listeners = config.client_listeners.clone().into_iter();
        let ports: Vec<u16> = listeners
            .map(|it| it.bind.port)
            .chain([config.admin.port])
            .collect();
        Ok(network::ports(&range, &reserved, &ports))
    }

    fn interfaces(&self) -> Result<Vec<Interface>, Unseen> {
        let names = self.machine.list("/sys/class/net")?;
        let names = names
            .into_iter()
            .filter(|it| self.machine.exists(&format!("/sys/class/net/{it}/device")))
            .filter(|it| {
                let state = self.machine.read(&format!("/sys/class/net/{it}/operstate"));
                state.as_deref() != Ok("down")
            });
        let interfaces: Vec<Interface> = names
            .map(|it| self.interface(&it))
            .collect::<Result<_, _>>()?;
        match interfaces.is_empty() {
            true => Err(Unseen("no physical network interface is up".to_owned())),
            false => Ok(interfaces),
        }
    }

    fn interface(&self, name: &str) -> Result<Interface, Unseen> {
        let folder = format!("/sys/class/net/{name}");
        let queues = self.machine.list(&format!("{folder}/queues"))?;
        let queues = queues.iter().filter(|queue| queue.starts_with("rx-"));
        let steering = queues.map(|queue| {
            self.machine
                .read(&format!("{folder}/queues/{queue}/rps_cpus"))
        });
        Ok(Interface {
            steering: steering.collect::<Result<_, _>>()?,
            device: Device::read(self.machine, name, &format!("{folder}/device")),
        })
    }
}
