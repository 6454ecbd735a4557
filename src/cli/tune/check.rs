//! Reads the machine, and has each point judged.

use procfs_core::Meminfo;
use procfs_core::process::{Limits, MountInfo, MountInfos};

use super::disk::{self, DiskQueue};
use super::finding::{Finding, Setting, Unseen, Verdict};
use super::machine::{DataDir, Machine};
use super::network::{self, Interface};
use super::{process, system};
use crate::base::compact::SortCompact;
use crate::cli::sizing::Host;
use crate::config::{BrokerConfig, memory};
use crate::io::probe::ProbeError;
use crate::shard::partitions::OTHER_RESERVE_BYTES;

/// The broker that is to run here, and what only trying tells.
#[derive(Debug)]
pub struct Plan {
    /// Fitted to the host.
    pub config: BrokerConfig,
    pub host: Host,
    /// What each shard calls its core.
    pub shards: Vec<usize>,
    pub data_dir: Result<DataDir, Unseen>,
    pub io_uring: Result<(), ProbeError>,
}

impl Plan {
    /// Of the machine, or of the control group where that has less.
    pub fn usable_bytes(&self) -> Result<u64, Unseen> {
        let unseen = || Unseen("/proc/meminfo cannot be read".to_owned());
        self.host.memory_bytes.ok_or_else(unseen)
    }
}

/// Every point, in the order of this list.
pub fn check(machine: &Machine, plan: &Plan) -> Vec<Finding> {
    let seen = Seen { machine, plan };
    let mount = seen.mount();
    let mount = |judge: fn(&MountInfo) -> Verdict| mount.as_ref().map(judge).map_err(Clone::clone);
    let disks = seen.disks();
    let disks =
        |judge: fn(&[DiskQueue]) -> Verdict| disks.as_deref().map(judge).map_err(Clone::clone);
    let interfaces = seen.interfaces();
    let interfaces = |judge: fn(&[Interface], &[usize]) -> Verdict| {
        let judged = interfaces
            .as_deref()
            .map(|them| judge(them, &plan.host.cores));
        judged.map_err(Clone::clone)
    };
    [
        (
            "kernel",
            "older ones lack io_uring operations that the broker uses",
            machine
                .read("/proc/sys/kernel/osrelease")
                .map(|it| process::kernel(&it)),
        ),
        (
            "io_uring",
            "disk, sockets and timers go through it",
            Ok(seen.io_uring()),
        ),
        (
            "lockable memory",
            "with less, the broker does not start",
            seen.lockable_memory(),
        ),
        (
            "open files",
            "up to 16,384 segments stay open, with two files each, and each connection is one more",
            seen.limits()
                .map(|it| process::open_files(it.max_open_files)),
        ),
        (
            "cores",
            "each has an event loop that waits while others use its core",
            seen.cores(),
        ),
        (
            "processor quota",
            "when it is used up, all event loops stand still until the next period",
            Ok(process::processor_quota(plan.host.cpu_quota, &plan.shards)),
        ),
        (
            "memory",
            "the broker's budgets add up to so much; beyond the limit the kernel kills it",
            seen.memory(),
        ),
        (
            "huge pages",
            "produce with batches of 1 MiB then takes a quarter less processor time",
            seen.huge_pages(),
        ),
        (
            "swap",
            "an event loop that waits for a swapped page serves nobody",
            seen.swap(),
        ),
        (
            "memory nodes",
            "event loops are pinned to their memory; balancing only interrupts them",
            seen.memory_nodes(),
        ),
        (
            "processor clock",
            "event loops sleep after 10 us without work, and are to wake at full speed",
            seen.governor(),
        ),
        (
            "clock source",
            "event loops read the time at each turn",
            seen.clock(),
        ),
        (
            "file system",
            "the commit log overwrites in place; a file system that copies allocates at each write",
            seen.file_system(),
        ),
        (
            "write barriers",
            "without them a power cut loses records that were acknowledged",
            mount(disk::barriers),
        ),
        (
            "access times",
            "else a read may write the inode of its segment; the broker needs no access times",
            mount(disk::access_times),
        ),
        (
            "discards",
            "the removal of a segment held up all writes for 70 to 120 ms, without them for 0.2; fstrim does it at a quiet hour",
            mount(disk::discards),
        ),
        (
            "direct I/O",
            "segments and commit logs are written past the page cache",
            seen.direct_io(),
        ),
        (
            "free space",
            "with less, appends are refused",
            seen.free_space(),
        ),
        (
            "disk scheduler",
            "others may let reads go before the writes that acknowledgements wait for",
            disks(disk::schedulers),
        ),
        (
            "disk cache",
            "acknowledgements wait for the flush; `ringmain bench disk` measures it",
            disks(disk::write_caches),
        ),
        (
            "pipes",
            "4 MiB fetches from disk ran at 1.7 to 1.9 GB/s through them, at 0.8 to 1.4 without",
            seen.pipes(),
        ),
        (
            "connection queue",
            "clients that find it full, as after a restart, try again a second later",
            machine
                .read("/proc/sys/net/core/somaxconn")
                .map(|it| network::connection_queue(&it)),
        ),
        (
            "outgoing ports",
            "else an outgoing connection may hold the broker's port when it starts",
            seen.ports(),
        ),
        (
            "network queues",
            "else one core does the network work of all",
            interfaces(network::packet_steering),
        ),
        (
            "network interrupts",
            "else one core does the network work of all",
            interfaces(network::interrupts),
        ),
    ]
    .into_iter()
    .map(|(point, why, seen)| Finding::new(point, why, seen))
    .collect()
}

struct Seen<'a> {
    machine: &'a Machine,
    plan: &'a Plan,
}

impl Seen<'_> {
    fn limits(&self) -> Result<Limits, Unseen> {
        self.machine.parse("/proc/self/limits")
    }

    fn io_uring(&self) -> Verdict {
        let disabled = self.machine.read("/proc/sys/kernel/io_uring_disabled");
        process::io_uring(&self.plan.io_uring, disabled.ok().as_deref())
    }

    fn lockable_memory(&self) -> Result<Verdict, Unseen> {
        let limit = self.limits()?.max_locked_memory;
        Ok(process::lockable_memory(limit, self.plan.shards.len()))
    }

    fn cores(&self) -> Result<Verdict, Unseen> {
        let online = self.machine.read("/sys/devices/system/cpu/online")?;
        Ok(process::cores(&self.plan.host.cores, &online))
    }

    fn memory(&self) -> Result<Verdict, Unseen> {
        let Plan { config, shards, .. } = self.plan;
        let needed_bytes = memory::needed_bytes(&config.settings, shards.len());
        Ok(system::memory(self.plan.usable_bytes()?, needed_bytes))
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

    fn data_dir(&self) -> Result<&DataDir, Unseen> {
        self.plan.data_dir.as_ref().map_err(Clone::clone)
    }

    /// Where the file system of the data directory is mounted.
    fn mount(&self) -> Result<MountInfo, Unseen> {
        let id = self.data_dir()?.mount_id;
        let mount = self
            .mounts()?
            .into_iter()
            .find(|it| u64::try_from(it.mnt_id) == Ok(id));
        mount.ok_or_else(|| Unseen(format!("/proc/self/mountinfo has no mount {id}")))
    }

    fn mounts(&self) -> Result<Vec<MountInfo>, Unseen> {
        Ok(self.machine.parse::<MountInfos>("/proc/self/mountinfo")?.0)
    }

    fn file_system(&self) -> Result<Verdict, Unseen> {
        Ok(disk::file_system(&self.mount()?, &self.mounts()?))
    }

    fn direct_io(&self) -> Result<Verdict, Unseen> {
        self.data_dir()?.has_direct_io.clone().map(disk::direct_io)
    }

    fn free_space(&self) -> Result<Verdict, Unseen> {
        let log_bytes = self.plan.config.commit_log_bytes;
        let core_count = self.plan.shards.len();
        let dir = self.data_dir()?;
        Ok(disk::free_space(
            dir,
            core_count,
            log_bytes,
            OTHER_RESERVE_BYTES,
        ))
    }

    /// The disks that hold the data: those below a volume, not the volume.
    fn disks(&self) -> Result<Vec<DiskQueue>, Unseen> {
        let mount = self.mount()?;
        let link = self
            .machine
            .link(&format!("/sys/dev/block/{}", mount.majmin));
        let link = link.map_err(|_| Unseen(format!("{} names no disk", mount.fs_type)))?;
        let mut disks = Vec::new();
        let mut links = vec![link];
        while let Some(link) = links.pop() {
            let name = self.disk_of(&link)?;
            let parts = self
                .machine
                .list(&format!("/sys/block/{name}/slaves"))
                .unwrap_or_default();
            if parts.is_empty() && !disks.iter().any(|it: &DiskQueue| it.name == name) {
                disks.push(self.disk(name)?);
            }
            for part in parts {
                links.push(self.machine.link(&format!("/sys/class/block/{part}"))?);
            }
        }
        disks.sort_compact_by(|one, other| one.name.cmp(&other.name));
        Ok(disks)
    }

    /// The disk in `../../devices/pci0000:00/0000:00:1f.2/ata1/host0/block/sda/sda1`: `sda`.
    fn disk_of<'a>(&self, link: &'a str) -> Result<&'a str, Unseen> {
        // Of disks and partitions, only disks are there.
        let is_disk = |name: &&str| self.machine.exists(&format!("/sys/block/{name}"));
        let name = link.rsplit('/').take(2).find(is_disk);
        name.ok_or_else(|| Unseen(format!("{link} names no disk")))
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
        Ok(DiskQueue {
            name: name.to_owned(),
            scheduler: read("scheduler")?,
            // Disks of virtio say that they rotate, whatever is below them.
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
        let listeners = config.client_listeners().into_iter();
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
            .filter(|it| self.machine.exists(&format!("/sys/class/net/{it}/device")));
        let interfaces: Vec<Interface> = names
            .map(|it| self.interface(it))
            .collect::<Result<_, _>>()?;
        match interfaces.is_empty() {
            true => Err(Unseen("no interface here has a device".to_owned())),
            false => Ok(interfaces),
        }
    }

    fn interface(&self, name: String) -> Result<Interface, Unseen> {
        let folder = format!("/sys/class/net/{name}");
        let queues = self.machine.list(&format!("{folder}/queues"))?;
        let queues = queues.iter().filter(|queue| queue.starts_with("rx-"));
        let steering = queues.map(|queue| {
            self.machine
                .read(&format!("{folder}/queues/{queue}/rps_cpus"))
        });
        // A virtual one has them a level higher, at the device of the bus.
        let numbers = self.machine.list(&format!("{folder}/device/msi_irqs"));
        let numbers =
            numbers.or_else(|_| self.machine.list(&format!("{folder}/device/../msi_irqs")));
        let interrupts = numbers
            .unwrap_or_default()
            .into_iter()
            .filter_map(|number| {
                let core = self
                    .machine
                    .read(&format!("/proc/irq/{number}/effective_affinity_list"));
                Some((number, core.ok()?))
            });
        Ok(Interface {
            steering: steering.collect::<Result<_, _>>()?,
            interrupts: interrupts.collect(),
            name,
        })
    }
}
