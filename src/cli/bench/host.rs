//! The hardware of this host, as results record it.

use std::fs;

use procfs_core::{FromRead, Meminfo};

use super::results::Host;

/// Fields that cannot be read are empty or 0.
pub(crate) fn this_host() -> Host {
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let values = |key: &'static str| {
        let pairs = cpus.lines().filter_map(|line| line.split_once(':'));
        let named = pairs.filter(move |(name, _)| name.trim() == key);
        named.map(|(_, value)| value.trim())
    };
    let system = rustix::system::uname();
    // An Arm CPU has no model name in `/proc/cpuinfo`.
    let architecture = || system.machine().to_string_lossy().into_owned();
    let cpu_model = values("model name")
        .next()
        .map_or_else(architecture, str::to_owned);
    Host {
        name: system.nodename().to_string_lossy().into_owned(),
        cpu_model,
        cores: values("processor").count(),
        memory_bytes: Meminfo::from_file("/proc/meminfo").map_or(0, |it| it.mem_total),
        kernel: system.release().to_string_lossy().into_owned(),
    }
}
