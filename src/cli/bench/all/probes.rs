//! Reads the counters of this host and of the nodes at the start and end of a step, and computes a [`Usage`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use procfs_core::process::Io;
use procfs_core::{DiskStat, DiskStats, FromRead};

use super::evidence::{DiskUse, NodeSetup, NodeUse, ProcessUse, Setup, Usage};
use super::scrape::Scrape;
use crate::bench::results::{CoreLoad, Disk};
use ringmain_command::AdminClient;
use ringmain_loadgen::resources::{Counters, Thread, read_threads};

pub(super) const ADMIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The sources of counters, in the order of the [`Setup`].
#[derive(Default)]
pub(super) struct Probes {
    pub admins: Vec<Option<AdminClient>>,
    pub devices: Vec<Device>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Device {
    pub number: u64,
    /// Whether a broker process has a data directory on this device. If not, only `--data-dir` links it to a broker.
    pub(crate) is_confirmed: bool,
}

impl Device {
    /// None for a file system without a block device of its own, such as btrfs.
    pub(crate) fn stat(self) -> Option<DiskStat> {
        let DiskStats(all) = DiskStats::from_file("/proc/diskstats").ok()?;
        let is_it =
            |it: &DiskStat| rustix::fs::makedev(it.major as u32, it.minor as u32) == self.number;
        all.into_iter().find(is_it)
    }
}

/// The kernel's counters at one moment.
pub(super) struct Local {
    pub at: Instant,
    host: Counters,
    generator: BTreeMap<i32, Thread>,
    brokers: Vec<Option<Process>>,
    devices: Vec<Option<DiskStat>>,
}

struct Process {
    threads: BTreeMap<i32, Thread>,
    io: Option<Io>,
}

/// Each node's metrics, with the time of the scrape.
pub(super) type Scrapes = Vec<Option<(Instant, Scrape)>>;

pub(super) fn scrape(admin: &AdminClient) -> Option<(Instant, Scrape)> {
    let at = Instant::now();
    let body = admin.get("/metrics", ADMIN_TIMEOUT).ok()?;
    Some((at, Scrape::parse(&String::from_utf8_lossy(&body))))
}

impl Probes {
    pub fn scrape(&self) -> Scrapes {
        std::thread::scope(|scope| {
            let admins = self.admins.iter();
            let threads: Vec<_> = admins
                .map(|it| scope.spawn(move || scrape(it.as_ref()?)))
                .collect();
            threads.into_iter().map(|it| it.join().ok()?).collect()
        })
    }

    pub fn read(&self, setup: &Setup) -> Local {
        let process = |pid: u32| Process {
            threads: read_threads(pid),
            io: Io::from_file(format!("/proc/{pid}/io")).ok(),
        };
        Local {
            at: Instant::now(),
            devices: self.devices.iter().map(|it| it.stat()).collect(),
            host: Counters::read(None),
            brokers: setup.nodes.iter().map(|it| it.pid.map(process)).collect(),
            generator: read_threads(std::process::id()),
        }
    }

    /// Returns the usage between two readings, during which the generator transferred `megabytes` per second.
    pub fn usage(
        &self,
        setup: &Setup,
        local: [&Local; 2],
        scrapes: [&Scrapes; 2],
        megabytes: f64,
    ) -> Usage {
        let [before, after] = local;
        let seconds = (after.at - before.at).as_secs_f64();
        let node = |(at, node): (usize, &NodeSetup)| {
            let processes = before.brokers[at].as_ref().zip(after.brokers[at].as_ref());
            let threads = processes.map(|(a, b)| thread_uses(&a.threads, &b.threads, seconds));
            let scrapes = scrapes[0][at].as_ref().zip(scrapes[1][at].as_ref());
            node_use(node, threads.as_deref(), scrapes)
        };
        let nodes: Vec<NodeUse> = setup.nodes.iter().enumerate().map(node).collect();
        let disk = |(at, disk): (usize, &Disk)| {
            let io_megabytes = |of: fn(&Io) -> u64| {
                sum_on(setup, disk, |node| {
                    let read =
                        |local: &Local| Some(of(local.brokers[node].as_ref()?.io.as_ref()?));
                    Some(read(after)?.saturating_sub(read(before)?) as f64 / 1e6 / seconds)
                })
            };
            let (written, read) = (
                io_megabytes(|it| it.write_bytes),
                io_megabytes(|it| it.read_bytes),
            );
            let fsyncs = sum_on(setup, disk, |node| {
                Some(nodes[node].reported.as_ref()?.fsyncs)
            });
            let stats = before.devices[at].as_ref().zip(after.devices[at].as_ref());
            let counted = stats.map(|(a, b)| device_use(a, b, seconds)).filter(|it| {
                // An unconfirmed disk with little traffic is not the broker's disk, so ignore its counters.
                let traffic = it.write_megabytes.unwrap_or(0.0) + it.read_megabytes.unwrap_or(0.0);
                self.devices[at].is_confirmed || traffic >= 0.25 * megabytes
            });
            match counted {
                Some(counted) => DiskUse {
                    fsyncs: fsyncs.or(counted.fsyncs),
                    broker_write_megabytes: written,
                    ..counted
                },
                None => DiskUse {
                    write_megabytes: written,
                    read_megabytes: read,
                    fsyncs,
                    ..DiskUse::default()
                },
            }
        };
        Usage {
            megabytes,
            host_cores: before.host.until(&after.host, seconds).core_busy_shares,
            generator: process_use(&thread_uses(&before.generator, &after.generator, seconds)),
            disks: setup.disks.iter().enumerate().map(disk).collect(),
            nodes,
            ..Usage::default()
        }
    }
}

/// Sums the disk's part of a per-node figure, which `of` returns by node index. The figure is split evenly over a
/// node's disks.
fn sum_on(setup: &Setup, disk: &Disk, of: impl Fn(usize) -> Option<f64>) -> Option<f64> {
    let nodes = setup.nodes.iter().enumerate();
    nodes
        .filter(|(_, node)| disk.nodes.contains(&node.id))
        .map(|(at, node)| Some(of(at)? / setup.disk_count(node) as f64))
        .sum()
}

struct ThreadUse<'a> {
    name: &'a str,
    cpu: f64,
    delayed: f64,
}

fn thread_uses<'a>(
    before: &BTreeMap<i32, Thread>,
    after: &'a BTreeMap<i32, Thread>,
    seconds: f64,
) -> Vec<ThreadUse<'a>> {
    let mut uses = Vec::new();
    for (id, thread) in after {
        let share = |of: fn(&Thread) -> f64| {
            (of(thread) - before.get(id).map_or(0.0, of)).max(0.0) / seconds
        };
        uses.push(ThreadUse {
            name: &thread.name,
            cpu: share(|it| it.cpu_seconds),
            delayed: share(|it| it.delayed_seconds),
        });
    }
    uses
}

fn process_use(threads: &[ThreadUse<'_>]) -> ProcessUse {
    let busiest = threads.iter().max_by(|a, b| a.cpu.total_cmp(&b.cpu));
    ProcessUse {
        cpu: threads.iter().map(|it| it.cpu).sum(),
        delayed: threads.iter().map(|it| it.delayed).sum(),
        busiest_thread: busiest.map(|it| (it.name.to_owned(), it.cpu)),
    }
}

/// The shard that a thread of a Ringmain broker belongs to.
pub(super) fn shard_of(thread_name: &str) -> Option<usize> {
    thread_name
        .strip_prefix("shard-")?
        .split('-')
        .next()?
        .parse()
        .ok()
}

type Timed = (Instant, Scrape);

/// The kernel has a shard's exact CPU times, but only the node knows how much of that time was polling.
fn node_use(
    node: &NodeSetup,
    threads: Option<&[ThreadUse<'_>]>,
    scrapes: Option<(&Timed, &Timed)>,
) -> NodeUse {
    let load = |(shard, &core): (usize, &usize)| {
        let reported_time = scrapes.and_then(|(a, b)| a.1.shard_time(&b.1, shard));
        let own = threads
            .into_iter()
            .flatten()
            .filter(|it| shard_of(it.name) == Some(shard));
        let (busy, delayed) = match own.max_by(|a, b| a.cpu.total_cmp(&b.cpu)) {
            Some(thread) => (
                thread.cpu - reported_time.map_or(0.0, |it| it.idle_polling),
                thread.delayed,
            ),
            None => reported_time.map(|it| (it.busy, it.delayed))?,
        };
        let busy = busy.clamp(0.0, 1.0);
        Some(CoreLoad {
            core,
            busy,
            delayed: delayed.min(1.0 - busy),
        })
    };
    NodeUse {
        process: threads.map(process_use),
        shards: node
            .shard_cores
            .iter()
            .enumerate()
            .filter_map(load)
            .collect(),
        reported: scrapes.map(|(a, b)| a.1.until(&b.1, (b.0 - a.0).as_secs_f64())),
    }
}

fn device_use(before: &DiskStat, after: &DiskStat, seconds: f64) -> DiskUse {
    const SECTOR_MEGABYTES: f64 = 512e-6;
    let rate = |of: fn(&DiskStat) -> u64| of(after).saturating_sub(of(before)) as f64 / seconds;
    let flushes = rate(|it| it.flushes.unwrap_or(0));
    DiskUse {
        write_megabytes: Some(rate(|it| it.sectors_written) * SECTOR_MEGABYTES),
        read_megabytes: Some(rate(|it| it.sectors_read) * SECTOR_MEGABYTES),
        // The kernel counts a flush as a write too.
        write_operations: Some((rate(|it| it.writes) - flushes).max(0.0)),
        // Disk partitions, and devices without a volatile cache, count no flushes.
        fsyncs: (flushes > 0.0).then_some(flushes),
        busy: Some(rate(|it| it.time_in_progress) / 1e3),
        broker_write_megabytes: None,
    }
}
