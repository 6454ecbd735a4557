//! The utilisation of cores, broker threads and disks during a run, from the kernel's counters in `/proc`, and the
//! bottleneck among them.

use std::collections::BTreeMap;
use std::fs;

use procfs_core::process::{Schedstat, Stat};
use procfs_core::{DiskStats, FromRead};
use serde::Serialize;

use super::meter::TICKS_PER_SECOND;
use ringmain_base::compact::CollectCompact;

/// From this utilisation on, a resource counts as saturated: the kernel's clock ticks are coarse, and even a fully busy
/// thread occasionally waits for a lock or an interrupt.
const FULL_SHARE: f64 = 0.9;

/// If other programs use at least this fraction of the CPUs, a saturated core is attributed to them.
const FOREIGN_SHARE: f64 = 0.1;

/// Counters at one moment.
#[derive(Debug, Default)]
pub struct Counters {
    /// Each core's busy and total seconds.
    cores: BTreeMap<usize, (f64, f64)>,
    /// The broker's threads, by thread id.
    threads: BTreeMap<i32, Thread>,
    /// Seconds with at least one operation in flight, by disk.
    disks: BTreeMap<String, f64>,
}

#[derive(Debug, Clone)]
pub struct Thread {
    pub name: String,
    core: i32,
    pub cpu_seconds: f64,
    /// Time spent runnable but waiting for a core.
    pub delayed_seconds: f64,
}

/// Utilisation between two readings, as fractions of the elapsed time from 0 to 1.
#[derive(Debug, Clone, Default, Serialize, PartialEq)]
pub struct Resources {
    /// By core number.
    pub core_busy_shares: BTreeMap<usize, f64>,
    pub(crate) busiest_broker_thread: Option<ThreadUse>,
    /// The busiest of the load generator's threads.
    pub(crate) client_thread_busy_share: f64,
    /// A disk with several queues may have spare capacity even if it is always busy.
    pub(crate) busiest_disk: Option<DiskUse>,
}

#[derive(Debug, Clone, Serialize, PartialEq)]
pub(crate) struct ThreadUse {
    pub name: String,
    /// The core on which the thread last ran.
    pub core: i32,
    pub busy_share: f64,
}

#[derive(Debug, Clone, Serialize, PartialEq)]
pub(crate) struct DiskUse {
    pub name: String,
    pub busy_share: f64,
}

impl Counters {
    /// Counters that cannot be read are omitted without an error.
    pub fn read(broker: Option<u32>) -> Self {
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        Self {
            cores: parse_cores(&stat),
            threads: broker.map(read_threads).unwrap_or_default(),
            disks: read_disks().unwrap_or_default(),
        }
    }

    /// Returns the utilisation between `self` and `now`, which is `seconds` later.
    pub fn until(&self, now: &Self, seconds: f64) -> Resources {
        let core_share = |(core, (busy, all)): (&usize, &(f64, f64))| {
            let (busy_before, all_before) = self.cores.get(core)?;
            let share = (busy - busy_before) / (all - all_before);
            share.is_finite().then_some((*core, share))
        };
        let threads = now.threads.iter().map(|(id, thread)| {
            let before = self.threads.get(id).map_or(0.0, |it| it.cpu_seconds);
            ThreadUse {
                name: thread.name.clone(),
                core: thread.core,
                busy_share: (thread.cpu_seconds - before) / seconds,
            }
        });
        let disks = now.disks.iter().map(|(name, busy)| {
            let before = self.disks.get(name).copied().unwrap_or(0.0);
            DiskUse {
                name: name.clone(),
                busy_share: (busy - before) / seconds,
            }
        });
        Resources {
            core_busy_shares: now.cores.iter().filter_map(core_share).collect_compact(),
            busiest_broker_thread: threads.max_by(|a, b| a.busy_share.total_cmp(&b.busy_share)),
            client_thread_busy_share: 0.0,
            busiest_disk: disks.max_by(|a, b| a.busy_share.total_cmp(&b.busy_share)),
        }
    }
}

/// Parses the lines `cpu0`, `cpu1`, ...: user, nice, system, idle, iowait, irq, softirq, steal.
fn parse_cores(text: &str) -> BTreeMap<usize, (f64, f64)> {
    let core = |line: &str| {
        let mut fields = line.strip_prefix("cpu")?.split_whitespace();
        let core = fields.next()?.parse().ok()?;
        let ticks: Vec<f64> = fields.take(8).map_while(|it| it.parse().ok()).collect();
        let all: f64 = ticks.iter().sum();
        let idle = ticks.get(3)? + ticks.get(4)?;
        let steal = ticks.get(7)?;
        let seconds = |ticks: f64| ticks / TICKS_PER_SECOND;
        Some((core, (seconds(all - idle - steal), seconds(all))))
    };
    // The first line is the sum of all cores, and has no number.
    text.lines().skip(1).map_while(core).collect_compact()
}

/// By thread id.
pub fn read_threads(pid: u32) -> BTreeMap<i32, Thread> {
    let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else {
        return BTreeMap::new();
    };
    let thread = |task: fs::DirEntry| {
        let stat = Stat::from_file(task.path().join("stat")).ok()?;
        let scheduled = Schedstat::from_file(task.path().join("schedstat")).ok();
        let (cpu_ns, delayed_ns) =
            scheduled.map_or((0, 0), |it| (it.sum_exec_runtime, it.run_delay));
        let thread = Thread {
            core: stat.processor.unwrap_or(-1),
            // Some kernels keep only the coarse ticks.
            cpu_seconds: match cpu_ns {
                0 => (stat.utime + stat.stime) as f64 / TICKS_PER_SECOND,
                _ => cpu_ns as f64 / 1e9,
            },
            delayed_seconds: delayed_ns as f64 / 1e9,
            name: stat.comm,
        };
        Some((stat.pid, thread))
    };
    tasks.flatten().filter_map(thread).collect_compact()
}

fn read_disks() -> Option<BTreeMap<String, f64>> {
    let DiskStats(disks) = DiskStats::from_file("/proc/diskstats").ok()?;
    let busy = disks
        .into_iter()
        .map(|disk| (disk.name, disk.time_in_progress as f64 / 1e3));
    Some(busy.collect_compact())
}

/// The resource that limited a run.
#[derive(Debug, Clone, Serialize, PartialEq)]
pub struct Bottleneck {
    /// `client`, `cpu`, `others` (other programs on the same cores), `network`, `disk`, or `none`.
    pub kind: &'static str,
    /// The resource's utilisation, from 0 to 1; `None` if nothing was saturated.
    pub busy_share: Option<f64>,
    /// A human-readable description.
    pub text: String,
}

impl Bottleneck {
    /// A run that sustained its target rate has no bottleneck.
    pub(crate) fn of_sustained_rate() -> Self {
        Self::none("none: the rate was kept")
    }

    fn none(text: &str) -> Self {
        Self {
            kind: "none",
            busy_share: None,
            text: text.to_owned(),
        }
    }

    /// Returns the first saturated resource. CPUs are checked before the disk, which looks busy whenever it has any
    /// work. `foreign_share` is other programs' fraction of all cores; `network_share` is the used fraction of the
    /// network's limit, if that was measured.
    pub fn find(resources: &Resources, foreign_share: f64, network_share: Option<f64>) -> Self {
        let client = resources.client_thread_busy_share;
        let thread = resources.busiest_broker_thread.as_ref();
        let core = resources
            .core_busy_shares
            .iter()
            .max_by(|a, b| a.1.total_cmp(b.1));
        let disk = resources.busiest_disk.as_ref();
        let candidates = [
            Some(("client", client, "client: one of its threads".to_owned())),
            thread.map(|it| {
                let text = format!("CPU of core {}: the broker's thread {}", it.core, it.name);
                ("cpu", it.busy_share, text)
            }),
            core.map(|(core, share)| match foreign_share >= FOREIGN_SHARE {
                true => {
                    let text = format!("other programs, on core {core} too");
                    ("others", *share, text)
                }
                false => {
                    let text = format!("CPU of core {core}, which broker and client share");
                    ("cpu", *share, text)
                }
            }),
            network_share.map(|share| ("network", share, "network".to_owned())),
            disk.map(|it| ("disk", it.busy_share, format!("disk {}", it.name))),
        ];
        let full = candidates
            .into_iter()
            .flatten()
            .find(|(_, share, _)| *share >= FULL_SHARE);
        match full {
            Some((kind, share, text)) => Self {
                kind,
                busy_share: Some(share),
                text: format!("{text}, {:.0} % busy", share * 100.0),
            },
            None => Self::none("none at this load; try more --connections or --in-flight"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_between_two_moments_is_found() {
        let thread = |name: &str, core, cpu_seconds| Thread {
            name: name.to_owned(),
            core,
            cpu_seconds,
            delayed_seconds: 0.0,
        };
        let disks = |busy: f64| BTreeMap::from([("vda".to_owned(), busy)]);
        let before = Counters {
            cores: parse_cores("cpu 9 9\ncpu0 100 0 0 100 0 0 0 0\ncpu1 0 0 0 0 0 0 0 0\nintr 1"),
            threads: BTreeMap::from([(7, thread("old", 0, 90.0)), (8, thread("new", 1, 0.0))]),
            disks: disks(5.0),
        };
        let after = Counters {
            cores: parse_cores("cpu 9 9\ncpu0 200 50 50 200 50 0 0 50\ncpu1 0 0 0 0 0 0 0 0\n"),
            threads: BTreeMap::from([(7, thread("old", 0, 91.0)), (8, thread("new", 1, 3.0))]),
            disks: disks(7.0),
        };
        let found = before.until(&after, 4.0);
        // The second core reports no elapsed time.
        assert_eq!(found.core_busy_shares, BTreeMap::from([(0, 0.5)]));
        let busiest = found.busiest_broker_thread.unwrap();
        assert_eq!((&*busiest.name, busiest.core), ("new", 1));
        assert_eq!(busiest.busy_share, 0.75);
        assert_eq!(found.busiest_disk.unwrap().busy_share, 0.5);
    }

    #[test]
    fn the_first_full_resource_is_the_bottleneck() {
        let mut resources = Resources {
            core_busy_shares: BTreeMap::from([(0, 0.3), (1, 0.2)]),
            busiest_broker_thread: Some(ThreadUse {
                name: "shard-1".to_owned(),
                core: 1,
                busy_share: 0.2,
            }),
            client_thread_busy_share: 0.1,
            busiest_disk: Some(DiskUse {
                name: "vda".to_owned(),
                busy_share: 0.5,
            }),
        };
        let find = |resources: &Resources, network| {
            let found = Bottleneck::find(resources, 0.05, network);
            (found.kind, found.text)
        };
        assert_eq!(find(&resources, Some(0.8)).0, "none");
        if let Some(disk) = &mut resources.busiest_disk {
            disk.busy_share = 1.0;
        }
        let disk = ("disk", "disk vda, 100 % busy".to_owned());
        assert_eq!(find(&resources, None), disk);
        assert_eq!(find(&resources, Some(0.95)).0, "network");
        resources.core_busy_shares.insert(0, 0.97);
        let core = "CPU of core 0, which broker and client share, 97 % busy";
        assert_eq!(find(&resources, None), ("cpu", core.to_owned()));
        assert_eq!(Bottleneck::find(&resources, 0.4, None).kind, "others");
        if let Some(thread) = &mut resources.busiest_broker_thread {
            thread.busy_share = 0.92;
        }
        let thread = "CPU of core 1: the broker's thread shard-1, 92 % busy";
        assert_eq!(find(&resources, None), ("cpu", thread.to_owned()));
        resources.client_thread_busy_share = 0.99;
        assert_eq!(find(&resources, None).0, "client");
    }

    #[test]
    fn this_machine_s_counters_are_read() {
        let counters = Counters::read(Some(std::process::id()));
        assert!(!counters.cores.is_empty());
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(counters.threads.contains_key(&own));
    }
}
