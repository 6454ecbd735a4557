//! CPU time and memory of the broker, of this process and of the rest of the machine, from `/proc` (proc(5)).

use std::fs;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Instant;

use procfs_core::FromRead;
use procfs_core::process::Stat;
use serde::Serialize;

use super::resources::{Counters, Resources};

/// What the kernel calls USER_HZ: the unit of all times in `/proc`, fixed on Linux.
pub(crate) const TICKS_PER_SECOND: f64 = 100.0;

/// The counters at the start of a measurement.
#[derive(Debug)]
pub(crate) struct Meter {
    broker: Option<u32>,
    started: Instant,
    client_seconds: f64,
    broker_seconds: Option<f64>,
    machine: Option<Machine>,
    counters: Counters,
}

/// The resource usage during a measurement.
#[derive(Debug, Clone, Serialize)]
pub struct Usage {
    pub seconds: f64,
    /// User and system time of this process, all threads.
    pub(crate) client_cpu_seconds: f64,
    pub broker: Option<BrokerUsage>,
    /// Other programs' fraction of all cores' time. Above 0.1, the figures are unreliable.
    pub(crate) foreign_cpu_share: f64,
    /// The hypervisor's steal time as a fraction of all cores' time. Above 0.01, the figures are unreliable.
    pub steal_share: f64,
    pub resources: Resources,
}

#[derive(Debug, Clone, Serialize)]
pub struct BrokerUsage {
    pub pid: u32,
    pub cpu_seconds: f64,
    pub(crate) resident_bytes: u64,
    pub(crate) resident_peak_bytes: u64,
}

impl Meter {
    pub fn start(broker: Option<u32>) -> Self {
        Self {
            broker,
            started: Instant::now(),
            client_seconds: process_cpu_seconds(std::process::id()).unwrap_or(0.0),
            broker_seconds: broker.and_then(process_cpu_seconds),
            machine: Machine::read(),
            counters: Counters::read(broker),
        }
    }

    pub fn started(&self) -> Instant {
        self.started
    }

    pub fn stop(&self) -> Usage {
        let seconds = self.started.elapsed().as_secs_f64();
        let client_now = process_cpu_seconds(std::process::id()).unwrap_or(0.0);
        let client_cpu_seconds = client_now - self.client_seconds;
        let broker = self.broker.and_then(|pid| {
            let cpu_seconds = process_cpu_seconds(pid)? - self.broker_seconds?;
            let (resident_bytes, resident_peak_bytes) = process_memory(pid)?;
            Some(BrokerUsage {
                pid,
                cpu_seconds,
                resident_bytes,
                resident_peak_bytes,
            })
        });
        let (foreign_cpu_share, steal_share) = match (self.machine, Machine::read()) {
            (Some(before), Some(after)) if after.total > before.total => {
                let total = after.total - before.total;
                let own =
                    client_cpu_seconds + broker.as_ref().map_or(0.0, |usage| usage.cpu_seconds);
                let foreign = (after.busy - before.busy - own).max(0.0);
                (foreign / total, (after.steal - before.steal) / total)
            }
            _ => (0.0, 0.0),
        };
        Usage {
            seconds,
            client_cpu_seconds,
            broker,
            foreign_cpu_share,
            steal_share,
            resources: self.counters.until(&Counters::read(self.broker), seconds),
        }
    }
}

/// Seconds since boot, summed over all cores.
#[derive(Debug, Clone, Copy)]
struct Machine {
    busy: f64,
    steal: f64,
    total: f64,
}

impl Machine {
    fn read() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    /// First line: user, nice, system, idle, iowait, irq, softirq, steal.
    fn parse(text: &str) -> Option<Self> {
        let line = text.lines().next()?.strip_prefix("cpu ")?;
        let fields: Vec<f64> = line
            .split_whitespace()
            .map_while(|field| field.parse::<f64>().ok())
            .map(|ticks| ticks / TICKS_PER_SECOND)
            .take(8)
            .collect();
        let [user, nice, system, idle, wait, irq, soft, steal] = *fields else {
            return None;
        };
        let busy = user + nice + system + irq + soft;
        Some(Self {
            busy,
            steal,
            total: busy + idle + wait + steal,
        })
    }
}

/// User and system time of all threads of a process so far.
pub(crate) fn process_cpu_seconds(pid: u32) -> Option<f64> {
    let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
    Some((stat.utime + stat.stime) as f64 / TICKS_PER_SECOND)
}

/// Resident memory of a process, now and at its highest.
fn process_memory(pid: u32) -> Option<(u64, u64)> {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kilobytes * 1024)
    };
    Some((field("VmRSS:")?, field("VmHWM:")?))
}

/// Returns the local process that listens at an address, if this user may inspect it.
pub fn find_listener(address: &str) -> Option<u32> {
    let mut local = address.to_socket_addrs().ok()?.filter(|it| is_local(*it));
    local.find_map(listener_at)
}

fn listener_at(address: SocketAddr) -> Option<u32> {
    let inodes: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok())
        .flat_map(|table| listening_inodes(&table, address))
        .map(|inode| format!("socket:[{inode}]"))
        .collect();
    let pids = fs::read_dir("/proc").ok()?.filter_map(|entry| {
        let pid: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        Some(pid)
    });
    pids.into_iter().find(|pid| {
        let Ok(descriptors) = fs::read_dir(format!("/proc/{pid}/fd")) else {
            return false;
        };
        descriptors.flatten().any(|descriptor| {
            fs::read_link(descriptor.path())
                .ok()
                .and_then(|target| target.to_str().map(str::to_owned))
                .is_some_and(|target| inodes.contains(&target))
        })
    })
}

/// An address is local if it can be bound.
fn is_local(address: SocketAddr) -> bool {
    std::net::UdpSocket::bind((address.ip(), 0)).is_ok()
}

/// The columns of `/proc/net/tcp` are: number, local address, remote address, state, ..., and the inode as the tenth.
pub(super) fn listening_inodes(table: &str, address: SocketAddr) -> Vec<String> {
    const LISTENING: &str = "0A";
    let suffix = format!(":{:04X}", address.port());
    // An address is written as words of 32 bits, in the host's byte order.
    let hex = |octets: &[u8]| -> String {
        let words = octets.as_chunks::<4>().0.iter();
        let words = words.map(|it| format!("{:08X}", u32::from_ne_bytes(*it)));
        words.collect::<Vec<_>>().concat()
    };
    let forms = match address.ip().to_canonical() {
        IpAddr::V4(ip) => vec![hex(&ip.octets()), hex(&ip.to_ipv6_mapped().octets())],
        IpAddr::V6(ip) => vec![hex(&ip.octets())],
    };
    // Nodes of one host may have the same port on different addresses.
    let is_ours = |ip: &str| {
        address.ip().is_unspecified()
            || ip.bytes().all(|it| it == b'0')
            || forms.iter().any(|it| it == ip)
    };
    table
        .lines()
        .skip(1)
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let listens = fields.get(3) == Some(&LISTENING);
            let matches = fields
                .get(1)
                .and_then(|local| local.strip_suffix(&suffix))
                .is_some_and(is_ours);
            (listens && matches).then(|| fields.get(9).map(|inode| (*inode).to_owned()))?
        })
        .collect()
}
