//! Fake machines, laid out in temporary folders.

use std::os::unix::fs::symlink;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::tuning::check::{Directory, Plan};
use crate::tuning::machine::{DataDir, Machine};
use crate::tuning::sizing::Host;
use ringmain_config::{BrokerConfig, Overrides};

/// A broker on two cores whose data lies on mount 29.
pub fn plan() -> Plan {
    let (config, _) = BrokerConfig::load(Overrides::default()).expect("the defaults fit");
    Plan {
        config,
        configured: Default::default(),
        host: Host {
            cores: vec![0, 1],
            cpu_quota: None,
            memory_bytes: Some(24 << 30),
            space: None,
            commit_logs: Vec::new(),
            not_durable: Vec::new(),
        },
        shards: vec![0, 1],
        directories: vec![directory("/srv", 29)],
        io_uring: Ok(()),
    }
}

pub fn directory(path: &str, mount_id: u64) -> Directory {
    Directory {
        path: path.into(),
        seen: Ok(DataDir {
            mount_id,
            ..data_dir()
        }),
    }
}

pub fn data_dir() -> DataDir {
    DataDir {
        mount_id: 29,
        has_direct_io: Ok(true),
        total_bytes: 1 << 40,
        free_bytes: 1 << 39,
        commit_logs: 0,
    }
}

pub struct FakeMachine(TempDir);

impl FakeMachine {
    /// A default Debian installation on bare metal: two processors, and data on a volume over two SSDs.
    pub fn server() -> Self {
        let this = Self::common("6.12.41+deb13-amd64");
        let mounts = "\
22 29 0:20 / /sys rw,nosuid,nodev,noexec,relatime shared:7 - sysfs sysfs rw
29 1 253:2 / /srv rw,relatime shared:1 - ext4 /dev/mapper/data-srv rw,stripe=16";
        let clock = "/sys/devices/system/clocksource/clocksource0";
        for (path, text) in [
            ("/proc/self/mountinfo", mounts),
            (
                "/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor",
                "schedutil",
            ),
            (
                "/sys/devices/system/cpu/cpu1/cpufreq/scaling_governor",
                "schedutil",
            ),
            ("/sys/devices/system/node/online", "0-1"),
            ("/sys/devices/system/node/node0/cpulist", "0-1"),
            // A NUMA node with memory but no cores.
            ("/sys/devices/system/node/node1/cpulist", ""),
            ("/proc/sys/kernel/numa_balancing", "1"),
            ("/sys/class/net/lo/queues/rx-0/rps_cpus", "0"),
            ("/sys/class/net/eno1/queues/rx-0/rps_cpus", "0"),
            ("/sys/class/net/eno1/queues/rx-1/rps_cpus", "0"),
            ("/sys/class/net/eno1/queues/tx-0/xps_cpus", "1"),
            ("/sys/class/net/eno1/device/msi_irqs/130", "msix"),
            ("/sys/class/net/eno1/device/msi_irqs/131", "msix"),
            ("/proc/irq/130/effective_affinity_list", "0"),
            ("/proc/irq/131/effective_affinity_list", "1"),
        ] {
            this.write(path, text);
        }
        this.write(&format!("{clock}/current_clocksource"), "tsc");
        this.write(
            &format!("{clock}/available_clocksource"),
            "tsc hpet acpi_pm",
        );
        this.link("/sys/dev/block/253:2", "../../devices/virtual/block/dm-2");
        for (disk, partition) in [("sda", "sda3"), ("sdb", "sdb1")] {
            this.write(
                &format!("/sys/block/dm-2/slaves/{partition}/partition"),
                "1",
            );
            let device = format!("../../devices/pci0000:00/ata1/host0/block/{disk}/{partition}");
            this.link(&format!("/sys/class/block/{partition}"), &device);
            this.write(
                &format!("/sys/block/{disk}/queue/scheduler"),
                "none [mq-deadline]",
            );
            this.write(&format!("/sys/block/{disk}/queue/rotational"), "0");
            this.write(
                &format!("/sys/block/{disk}/queue/write_cache"),
                "write back",
            );
            let cache = format!("/sys/block/{disk}/device/scsi_disk/0:0:0:0/cache_type");
            this.write(&cache, "write back");
        }
        this
    }

    /// Node 0 has cores 0-3 with their siblings 8-11, and the disk of `/a`. Node 1 has 4-7 with 12-15, the disk of
    /// `/b`, which is behind NVMe multipath, and the interface that is up.
    pub fn two_sockets() -> Self {
        let this = Self::common("6.12.41+deb13-amd64");
        let mounts = "\
30 1 259:0 / /a rw,noatime - xfs /dev/nvme0n1 rw
31 1 259:1 / /b rw,noatime - xfs /dev/nvme1n1 rw,discard";
        for (path, text) in [
            ("/proc/self/mountinfo", mounts),
            ("/sys/devices/system/cpu/online", "0-15"),
            ("/sys/devices/system/node/online", "0-1"),
            ("/sys/devices/system/node/node0/cpulist", "0-3,8-11"),
            ("/sys/devices/system/node/node1/cpulist", "4-7,12-15"),
            ("/sys/devices/virtual/nvme-subsys1/model", "SSD"),
            ("/sys/class/net/eth0/queues/rx-0/rps_cpus", "0"),
            ("/sys/class/net/eth0/queues/rx-1/rps_cpus", "0"),
            ("/sys/class/net/eth1/operstate", "down"),
            ("/sys/class/net/eth1/device/numa_node", "0"),
        ] {
            this.write(path, text);
        }
        for core in 0..16 {
            let path = format!("/sys/devices/system/cpu/cpu{core}/topology/thread_siblings_list");
            this.write(&path, &format!("{},{}", core % 8, core % 8 + 8));
        }
        let devices = [
            (
                "/sys/block/nvme0n1/device",
                "pci0/01",
                "0",
                &[(30, "0"), (31, "4")][..],
            ),
            (
                "/sys/devices/virtual/nvme-subsys1/nvme1",
                "pci8/01",
                "1",
                &[(40, "1")],
            ),
            (
                "/sys/class/net/eth0/device",
                "pci8/02",
                "1",
                &[(50, "0"), (51, "4")],
            ),
        ];
        for (link, pci, node, interrupts) in devices {
            let pci = format!("/sys/devices/{pci}");
            this.write(&format!("{pci}/numa_node"), node);
            this.write(&format!("{pci}/child/uevent"), "");
            this.link_inside(link, &format!("{pci}/child"));
            for (number, core) in interrupts {
                this.write(&format!("{pci}/msi_irqs/{number}"), "msix");
                this.write(&format!("/proc/irq/{number}/smp_affinity_list"), "0-15");
                this.write(&format!("/proc/irq/{number}/effective_affinity_list"), core);
            }
        }
        this.link_inside(
            "/sys/block/nvme1n1/device",
            "/sys/devices/virtual/nvme-subsys1",
        );
        for disk in 0..2 {
            let name = format!("nvme{disk}n1");
            this.link(
                &format!("/sys/dev/block/259:{disk}"),
                &format!("../../block/{name}"),
            );
            for (file, text) in [
                ("scheduler", "none [kyber]"),
                ("rotational", "0"),
                ("write_cache", "write back"),
            ] {
                this.write(&format!("/sys/block/{name}/queue/{file}"), text);
            }
        }
        this
    }

    /// A container with its data in its own layer.
    pub fn container() -> Self {
        let this = Self::common("6.8.0-71-generic");
        let mounts = "29 1 0:52 / / rw,relatime master:1 - overlay overlay rw,lowerdir=/l/A:/l/B,upperdir=/u";
        this.write("/proc/self/mountinfo", mounts);
        this.write("/sys/class/net/lo/queues/rx-0/rps_cpus", "0");
        this.write("/sys/class/net/eth0/queues/rx-0/rps_cpus", "0");
        this
    }

    /// The files that all fake machines share, with the kernel's defaults.
    fn common(release: &str) -> Self {
        let this = Self(TempDir::new().expect("a directory"));
        for (path, text) in [
            ("/proc/sys/kernel/osrelease", release),
            ("/proc/sys/kernel/io_uring_disabled", "0"),
            ("/proc/self/limits", LIMITS),
            ("/proc/self/status", STATUS),
            ("/proc/meminfo", MEMINFO),
            ("/proc/sys/vm/swappiness", "60"),
            ("/proc/sys/fs/pipe-max-size", "1048576"),
            ("/proc/sys/fs/pipe-user-pages-soft", "16384"),
            ("/proc/sys/net/core/somaxconn", "4096"),
            ("/proc/sys/net/ipv4/ip_local_port_range", "32768\t60999"),
            ("/proc/sys/net/ipv4/ip_local_reserved_ports", ""),
            ("/sys/devices/system/cpu/online", "0-1"),
            (
                "/sys/devices/system/cpu/cpu0/topology/thread_siblings_list",
                "0",
            ),
            (
                "/sys/devices/system/cpu/cpu1/topology/thread_siblings_list",
                "1",
            ),
            (
                "/sys/kernel/mm/transparent_hugepage/enabled",
                "[always] madvise never",
            ),
        ] {
            this.write(path, text);
        }
        this
    }

    pub fn machine(&self) -> Machine {
        Machine::new(self.0.path())
    }

    fn rooted_path(&self, path: &str) -> PathBuf {
        let rooted_path = self.0.path().join(path.trim_start_matches('/'));
        let folder = rooted_path.parent().expect("a folder");
        std::fs::create_dir_all(folder).expect("a folder is made");
        rooted_path
    }

    pub fn write(&self, path: &str, text: &str) {
        std::fs::write(self.rooted_path(path), format!("{text}\n")).expect("a file is written");
    }

    /// Creates a symbolic link that resolves inside the fake root.
    fn link_inside(&self, path: &str, target: &str) {
        symlink(self.rooted_path(target), self.rooted_path(path)).expect("a link is made");
    }

    fn link(&self, path: &str, target: &str) {
        symlink(target, self.rooted_path(path)).expect("a link is made");
    }
}

const LIMITS: &str = "\
Limit                     Soft Limit           Hard Limit           Units     
Max cpu time              unlimited            unlimited            seconds   
Max file size             unlimited            unlimited            bytes     
Max data size             unlimited            unlimited            bytes     
Max stack size            8388608              unlimited            bytes     
Max core file size        0                    unlimited            bytes     
Max resident set          unlimited            unlimited            bytes     
Max processes             96349                96349                processes 
Max open files            1024                 524288               files     
Max locked memory         8388608              8388608              bytes     
Max address space         unlimited            unlimited            bytes     
Max file locks            unlimited            unlimited            locks     
Max pending signals       96349                96349                signals   
Max msgqueue size         819200               819200               bytes     
Max nice priority         0                    0                    
Max realtime priority     0                    0                    
Max realtime timeout      unlimited            unlimited            us";

const STATUS: &str = "\
Name:\tringmain
Umask:\t0022
State:\tR (running)
Tgid:\t4711
Ngid:\t0
Pid:\t4711
PPid:\t1
TracerPid:\t0
Uid:\t998\t998\t998\t998
Gid:\t998\t998\t998\t998
FDSize:\t64
Groups:\t998
Threads:\t1
SigQ:\t0/96349
SigPnd:\t0000000000000000
ShdPnd:\t0000000000000000
SigBlk:\t0000000000000000
SigIgn:\t0000000000001000
SigCgt:\t0000000000000440
CapInh:\t0000000000000000
CapPrm:\t0000000000000000
CapEff:\t0000000000000000
Cpus_allowed_list:\t0-1";

const MEMINFO: &str = "\
MemTotal:       24683532 kB
MemFree:         9126288 kB
MemAvailable:   23630472 kB
Buffers:          104432 kB
Cached:         14248104 kB
SwapCached:            0 kB
Active:          7745252 kB
Inactive:        6953852 kB
SwapTotal:       1048576 kB
SwapFree:        1048576 kB
Dirty:            292580 kB
Writeback:             0 kB
AnonPages:       1346404 kB
Mapped:           181344 kB
Shmem:             13468 kB
Slab:             651812 kB
PageTables:         7904 kB
Committed_AS:     333976 kB
VmallocTotal:   34359738367 kB
VmallocUsed:       15964 kB
VmallocChunk:          0 kB";
