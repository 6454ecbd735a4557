//! Tests against fake machines in temporary folders, with files in the kernel's formats.

mod apply;
mod fake;
mod topology;

use super::check::check;
use super::disk::{self, DiskQueue};
use super::finding::{Finding, Level, Unseen, Verdict};
use super::network::{self, Interface};
use super::topology::{Device, Interrupt, Placement};
use super::{Report, points, process, system};
use fake::{FakeMachine, plan};
use ringmain_config::io::IoBackend;
use ringmain_io::probe::ProbeError;

/// Lists the findings that are not OK, with their fix commands.
fn complaints(findings: &[Finding]) -> String {
    let bad = findings.iter().filter(|it| it.level != Level::Ok);
    let lines = bad.flat_map(|it| {
        let head = format!("{:?} {}: {}", it.level, it.point.id, it.found);
        let commands = it.commands.iter().map(|command| format!("  {command}"));
        std::iter::once(head).chain(commands).collect::<Vec<_>>()
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn a_server_with_the_defaults_of_linux_gets_advice() {
    let server = FakeMachine::server();
    let findings = check(&server.machine(), &plan());
    assert_eq!(
        complaints(&findings),
        "\
Advice huge pages: always
  echo madvise > /sys/kernel/mm/transparent_hugepage/enabled
Advice swap: 1 GiB with vm.swappiness=60
  sysctl -w vm.swappiness=1
Advice memory nodes: on, with nodes 0-1
  sysctl -w kernel.numa_balancing=0
Advice processor clock: schedutil
  echo performance > /sys/devices/system/cpu/cpu0/cpufreq/scaling_governor
  echo performance > /sys/devices/system/cpu/cpu1/cpufreq/scaling_governor
Advice access times: relatime
  mount -o remount,noatime /srv
Advice disk scheduler: sda uses mq-deadline, sdb uses mq-deadline
  echo none > /sys/block/sda/queue/scheduler
  echo none > /sys/block/sdb/queue/scheduler
Unseen disk interrupts: the kernel lists none for this disk"
    );
    let report = Report::new(findings);
    assert!(report.is_fit);
    let text = report.text();
    let last = text.lines().last();
    let wanted = "30 checks: 23 ok, 1 unknown, 6 with advice, 0 problems";
    assert_eq!(last, Some(wanted));
}

#[test]
fn unreadable_checks_are_reported_in_a_container() {
    let container = FakeMachine::container();
    let mut plan = plan();
    plan.config = plan.config.with_io_backend(IoBackend::IoUring);
    plan.io_uring = Err(ProbeError::IoUringForbidden);
    plan.host.cpu_quota = Some(1.5);
    plan.host.memory_bytes = Some(1 << 30);
    let findings = check(&container.machine(), &plan);
    let complaints = complaints(&findings);
    for line in [
        "Problem io_uring: io_uring is forbidden to this process",
        "Advice processor quota: 1.5 CPUs for 2 broker cores\n  ringmain serve --cores 0\n",
        "Advice memory: 1 GiB\n",
        "Unseen processor clock: /sys/devices/system/cpu/cpu0/cpufreq",
        "Advice file system: overlay on /\n",
        "Unseen disk scheduler: the overlay file system has no block device of its own\n",
        "Unseen network queues: no physical network interface is up",
    ] {
        assert!(complaints.contains(line), "{line}\nis not in\n{complaints}");
    }
    let report = Report::new(findings);
    assert!(!report.is_fit);
    assert!(report.result().is_err());
}

#[test]
fn an_unreadable_directory_leaves_its_checks_unevaluated() {
    let server = FakeMachine::server();
    let mut plan = plan();
    plan.directories[0].seen = Err(Unseen("/srv: Permission denied".to_owned()));
    let findings = check(&server.machine(), &plan);
    let unseen = findings.iter().filter(|it| it.level == Level::Unseen);
    let unseen: Vec<&str> = unseen.map(|it| it.point.id).collect();
    let wanted = [
        "file system",
        "write barriers",
        "access times",
        "discards",
        "direct I/O",
        "free space",
        "disk scheduler",
        "disk cache",
        "disk NUMA node",
        "disk interrupts",
    ];
    assert_eq!(unseen, wanted);
}

/// A verdict, its expected level, and a substring of its expected text.
type Row = (Verdict, Level, &'static str);

#[track_caller]
fn assert_rows(rows: impl IntoIterator<Item = Row>) {
    for (verdict, level, part) in rows {
        let finding = Finding::new(points::KERNEL, Ok(verdict));
        let said = format!("{} / {}", finding.found, finding.commands.join("; "));
        assert_eq!(finding.level, level, "{said}");
        assert!(said.contains(part), "`{part}` is not in `{said}`");
    }
}

#[test]
fn kernel_and_io_uring_support_are_judged() {
    let disabled = || {
        Err(ProbeError::IoUringDisabled {
            value: "2".to_owned(),
        })
    };
    let allow = "sysctl -w kernel.io_uring_disabled=0";
    let old = Err(ProbeError::KernelTooOld {
        found: "5.15".to_owned(),
    });
    let refused = |required| process::io_uring(&disabled(), Some("2"), required);
    assert_rows([
        (
            process::kernel("6.1.0-37-amd64", &Ok(())),
            Level::Ok,
            "6.1.0",
        ),
        (
            process::kernel("5.14.0-570.el9.x86_64", &Ok(())),
            Level::Ok,
            "5.14",
        ),
        (process::kernel("5.15", &old), Level::Advice, "5.15"),
        (
            process::io_uring(&Ok(()), None, None),
            Level::Ok,
            "backend is io_uring",
        ),
        (
            process::io_uring(&Ok(()), Some("0"), None),
            Level::Ok,
            "allowed",
        ),
        (
            process::io_uring(&Ok(()), Some("1"), None),
            Level::Advice,
            allow,
        ),
        (refused(Some(IoBackend::IoUring)), Level::Problem, allow),
        (refused(None), Level::Advice, "backend is epoll"),
        (
            refused(Some(IoBackend::Epoll)),
            Level::Ok,
            "backend is epoll",
        ),
    ]);
}

#[test]
fn quotas_of_control_groups_are_judged() {
    let quota = |cpus, cores| process::processor_quota(cpus, &[0, 1, 2, 3][..cores]);
    assert_rows([
        (quota(None, 4), Level::Ok, "none"),
        (quota(Some(4.0), 4), Level::Ok, "4.0 CPUs"),
        (quota(Some(2.5), 4), Level::Advice, "--cores 0-1"),
        (quota(Some(0.5), 4), Level::Advice, "--cores 0"),
        (quota(Some(0.5), 1), Level::Ok, "0.5 CPUs"),
        (system::memory(2 << 30, 2 << 30), Level::Ok, "2 GiB"),
        (system::memory(1 << 20, 2 << 30), Level::Advice, "1 MiB"),
    ]);
}

#[test]
fn lockable_memory_is_judged_by_the_number_of_shards() {
    use procfs_core::process::{Limit, LimitValue};
    let limit = Limit {
        soft_limit: LimitValue::Value(64 << 10),
        hard_limit: LimitValue::Value(1 << 20),
    };
    assert_rows([
        (process::lockable_memory(limit, 1, None), Level::Ok, "1 MiB"),
        (
            process::lockable_memory(limit, 64, Some(IoBackend::IoUring)),
            Level::Problem,
            "--memlock",
        ),
    ]);
}

#[test]
fn kernel_settings_are_judged() {
    assert_rows([
        (
            system::huge_pages("always [madvise] never", "6.1.0"),
            Level::Ok,
            "madvise",
        ),
        (
            system::huge_pages("[always] madvise never", "6.17.9"),
            Level::Advice,
            "echo madvise",
        ),
        (
            system::huge_pages("[always] madvise never", "6.18.1"),
            Level::Ok,
            "always",
        ),
        (
            system::huge_pages("always madvise [never]", "6.18.1"),
            Level::Advice,
            "echo madvise",
        ),
        (system::swap(0, "60"), Level::Ok, "none"),
        (system::swap(1 << 30, "1"), Level::Ok, "1 GiB"),
        (
            system::swap(1 << 30, "10"),
            Level::Advice,
            "vm.swappiness=1",
        ),
        (system::memory_nodes("0", Some("1")), Level::Ok, "one"),
        (system::memory_nodes("0-3", Some("0")), Level::Ok, "0-3"),
        (
            system::memory_nodes("0-1", Some("1")),
            Level::Advice,
            "numa_balancing=0",
        ),
        (
            system::clock("kvm-clock", "kvm-clock tsc acpi_pm"),
            Level::Ok,
            "kvm-clock",
        ),
        (
            system::clock("xen", "xen tsc hpet"),
            Level::Advice,
            "echo tsc",
        ),
        // The kernel has removed tsc from the list because it found it unstable.
        (
            system::clock("hpet", "hpet acpi_pm"),
            Level::Advice,
            "hpet / ",
        ),
    ]);
}

#[test]
fn disks_are_judged() {
    let disk = |scheduler: &str, is_rotational, write_cache: &str, own: Option<&str>| {
        [DiskQueue {
            device: Device {
                name: "sda".to_owned(),
                ..Device::default()
            },
            scheduler: scheduler.to_owned(),
            is_rotational,
            write_cache: write_cache.to_owned(),
            own_write_cache: own.map(str::to_owned),
        }]
    };
    let scheduler =
        |text, is_rotational| disk::schedulers(&disk(text, is_rotational, "write back", None));
    let cache = |text, own| disk::write_caches(&disk("none", false, text, own));
    assert_rows([
        (
            scheduler("[none] mq-deadline kyber", false),
            Level::Ok,
            "none",
        ),
        (scheduler("none", false), Level::Ok, "none"),
        (
            scheduler("none mq-deadline [bfq]", true),
            Level::Ok,
            "bfq (rotating)",
        ),
        (
            scheduler("none [mq-deadline]", false),
            Level::Advice,
            "echo none > /sys/block/sda/queue/scheduler",
        ),
        (
            cache("write back", Some("write back")),
            Level::Ok,
            "write back",
        ),
        (
            cache("write through", Some("write through")),
            Level::Ok,
            "write through",
        ),
        (cache("write through", None), Level::Ok, "write through"),
        (
            cache("write through", Some("write back")),
            Level::Problem,
            "echo write back > /sys/block/sda/queue/write_cache",
        ),
    ]);
}

#[test]
fn file_systems_are_judged() {
    let mount = |line: &str| procfs_core::process::MountInfo::from_line(line).expect("a mount");
    let xfs = mount("29 1 259:2 / /data rw,noatime shared:1 - xfs /dev/nvme0n1p2 rw,attr2,inode64");
    let unsafe_ext4 = mount("30 1 8:1 / /srv rw - ext4 /dev/sda1 rw,nobarrier");
    let barrier_0 = mount("30 1 8:1 / /srv rw - ext4 /dev/sda1 rw,barrier=0");
    let discarding = mount("30 1 8:1 / /srv rw - ext4 /dev/sda1 rw,discard");
    let discarding_xfs = mount("30 1 8:1 / /srv rw - xfs /dev/sda1 rw,discard");
    let discarding_later = mount("32 1 0:30 /@ / rw - btrfs /dev/sda2 rw,discard=async");
    let tmpfs = mount("31 1 0:40 / /tmp rw,nosuid - tmpfs tmpfs rw,size=1g");
    let volatile = mount("33 1 0:52 / / rw - overlay overlay rw,upperdir=/u,fsync=volatile");
    let btrfs = mount("32 1 0:30 /@ / rw,relatime - btrfs /dev/sda2 rw,ssd");
    assert_rows([
        (disk::file_system(&xfs, &[]), Level::Ok, "xfs on /data"),
        (disk::file_system(&btrfs, &[]), Level::Advice, "btrfs on /"),
        (
            disk::file_system(&tmpfs, &[]),
            Level::Problem,
            "tmpfs on /tmp",
        ),
        (
            disk::file_system(&volatile, &[]),
            Level::Problem,
            "ignores fsync",
        ),
        (disk::barriers(&xfs), Level::Ok, "on"),
        (
            disk::barriers(&unsafe_ext4),
            Level::Problem,
            "mount -o remount,barrier=1 /srv",
        ),
        (
            disk::barriers(&barrier_0),
            Level::Problem,
            "mount -o remount,barrier=1 /srv",
        ),
        (disk::access_times(&xfs), Level::Ok, "noatime"),
        (
            disk::access_times(&btrfs),
            Level::Advice,
            "mount -o remount,noatime /",
        ),
        (
            disk::access_times(&unsafe_ext4),
            Level::Advice,
            "strictatime",
        ),
        (disk::discards(&xfs), Level::Ok, "off"),
        (
            disk::discards(&discarding),
            Level::Advice,
            "mount -o remount,nodiscard /srv",
        ),
        (disk::discards(&discarding_later), Level::Ok, "off"),
        (
            disk::discards(&discarding_xfs),
            Level::Advice,
            "umount /srv && mount -o nodiscard /srv",
        ),
    ]);
}

#[test]
fn free_space_is_what_appends_need() {
    const GIB: u64 = 1 << 30;
    let space = |total_bytes, free_bytes, commit_logs| {
        let dir = super::machine::DataDir {
            total_bytes,
            free_bytes,
            commit_logs,
            ..fake::data_dir()
        };
        disk::free_space(&dir, 2, GIB, 0)
    };
    assert_rows([
        (space(100 * GIB, 4 * GIB, 0), Level::Ok, "4 GiB of 100 GiB"),
        (space(100 * GIB, 4 * GIB - 1, 0), Level::Problem, ""),
        (space(100 * GIB, 2 * GIB, 2), Level::Ok, ""),
        (space(100 * GIB, 2 * GIB - 1, 2), Level::Problem, ""),
        // On a small disk, the reserve is an eighth.
        (space(8 * GIB, GIB, 2), Level::Ok, ""),
    ]);
}

#[test]
fn sockets_ports_and_pipes_are_judged() {
    let range = "1024\t65535";
    let reserve = "ip_local_reserved_ports=8080,48270-48279,9092,9644";
    assert_rows([
        (network::connection_queue("4096"), Level::Ok, "4096"),
        (
            network::connection_queue("128"),
            Level::Advice,
            "sysctl -w net.core.somaxconn=4096",
        ),
        (
            network::ports("32768\t60999", "", &[9092, 9644]),
            Level::Ok,
            "32768 to 60999",
        ),
        (
            network::ports(range, "9000-9700", &[9092, 9644]),
            Level::Ok,
            "1024 to 65535",
        ),
        (
            network::ports(range, "8080,48270-48279", &[9092, 9644]),
            Level::Advice,
            reserve,
        ),
        (
            network::ports(range, "9092", &[9092, 9644]),
            Level::Advice,
            "=9092,9644",
        ),
        (network::pipes("1048576", "16384"), Level::Ok, "1048576"),
        (network::pipes("1048576", "0"), Level::Ok, "1048576"),
        (
            network::pipes("65536", "16384"),
            Level::Advice,
            "/ sysctl -w fs.pipe-max-size=1048576",
        ),
        (
            network::pipes("1048576", "1024"),
            Level::Advice,
            "/ sysctl -w fs.pipe-user-pages-soft=16384",
        ),
    ]);
}

#[test]
fn network_work_is_spread_over_the_cores() {
    let interface = |steering: &[&str], takers: &[&str]| {
        let interrupts = (40..).zip(takers).map(|(number, core)| Interrupt {
            number,
            cores: vec![core.parse().unwrap()],
        });
        [Interface {
            device: Device {
                name: "eth0".to_owned(),
                node: None,
                interrupts: interrupts.collect(),
            },
            steering: steering.iter().map(|it| (*it).to_owned()).collect(),
        }]
    };
    let cores = [0, 1, 33];
    let steer = "echo 00000002,00000003 > /sys/class/net/eth0/queues/rx-0/rps_cpus";
    let spread = "core 0 for all 2 receive queues / echo 1 > /proc/irq/41/smp_affinity_list";
    let steering = network::packet_steering;
    let topology = FakeMachine::server().machine().cores().unwrap();
    let interrupts = |interfaces: &[Interface], cores: &[usize]| {
        let placement = Placement::new(topology.clone(), cores, &[], &[]);
        network::interrupts(interfaces, &placement).unwrap()
    };
    assert_rows([
        (
            steering(&interface(&["0"], &[]), &cores),
            Level::Advice,
            steer,
        ),
        (
            steering(&interface(&["00000000,00000000"], &[]), &cores),
            Level::Advice,
            steer,
        ),
        (
            steering(&interface(&["0"], &[]), &[0]),
            Level::Ok,
            "1 receive queue",
        ),
        (
            steering(&interface(&["3"], &[]), &cores),
            Level::Ok,
            "with packet steering",
        ),
        (
            steering(&interface(&["0", "0"], &[]), &cores),
            Level::Ok,
            "2 receive queues",
        ),
        (
            interrupts(&interface(&["0", "0"], &["0", "0"]), &cores),
            Level::Advice,
            spread,
        ),
        (
            interrupts(&interface(&["0", "0"], &["0", "1"]), &cores),
            Level::Ok,
            "cores 0-1",
        ),
        (
            interrupts(&interface(&["0"], &["0", "0"]), &cores),
            Level::Ok,
            "core 0",
        ),
        (
            interrupts(&interface(&["0"], &["0", "1"]), &[0]),
            Level::Advice,
            "the broker runs on core 0 / echo 1 > /proc/irq/40/smp_affinity_list",
        ),
    ]);
}
