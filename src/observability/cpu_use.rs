//! The utilization of each of the machine's CPUs, across all processes.

use std::collections::BTreeMap;

/// The CPUs' counters at one moment.
#[derive(Debug, Default)]
pub struct CpuUse(BTreeMap<usize, (u64, u64)>);

impl CpuUse {
    /// Empty without `/proc/stat`.
    pub fn read() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    pub fn parse(stat: &str) -> Self {
        Self(ticks(stat))
    }

    /// The fraction of the time since `before` in which the CPU was not idle.
    pub fn busy_share(&self, before: &Self, cpu: usize) -> Option<f64> {
        let (before, after) = (before.0.get(&cpu)?, self.0.get(&cpu)?);
        let total = after.1.checked_sub(before.1).filter(|total| *total > 0)?;
        Some(after.0.saturating_sub(before.0) as f64 / total as f64)
    }
}

/// Busy and total ticks by core, from the text of `/proc/stat`. Stolen time counts as busy.
fn ticks(stat: &str) -> BTreeMap<usize, (u64, u64)> {
    let parse = |line: &str| {
        let (core, fields) = line.strip_prefix("cpu")?.split_once(' ')?;
        // User, nice, system, idle, iowait, irq, softirq, steal.
        let fields: Vec<u64> = fields
            .split_whitespace()
            .take(8)
            .flat_map(str::parse)
            .collect();
        let total: u64 = fields.iter().sum();
        Some((
            core.parse().ok()?,
            (total - fields.get(3)? - fields.get(4)?, total),
        ))
    };
    stat.lines().filter_map(parse).collect()
}
