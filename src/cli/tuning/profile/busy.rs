//! Whether other programs or the hypervisor disturb the measurements.

use std::time::Duration;

use serde_json::Value;

use super::choice::summary;
use ringmain_config::cores::core_list;
use ringmain_observability::cpu_use::CpuUse;

const SAMPLE: Duration = Duration::from_millis(500);
/// A fraction of one core's time, before the first run.
const CORE_SHARE_MAX: f64 = 0.2;
/// A fraction of all cores' time during the runs. It includes kernel threads that work for the broker.
const FOREIGN_SHARE_MAX: f64 = 0.15;
const STEAL_SHARE_MAX: f64 = 0.02;

const ADVICE: &str = "so the results may be wrong; repeat this on an idle host";

/// Watches `cores` for a moment, and returns a warning if any is in use.
pub(crate) fn before_start(cores: &[usize]) -> Option<String> {
    let read = || std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let before = read();
    std::thread::sleep(SAMPLE);
    between(&before, &read(), cores)
}

/// `before` and `after` are the contents of `/proc/stat`.
pub fn between(before: &str, after: &str, cores: &[usize]) -> Option<String> {
    let (before, after) = (CpuUse::parse(before), CpuUse::parse(after));
    let share = |core: &usize| Some((*core, after.busy_share(&before, *core)?));
    let shares = cores.iter().filter_map(share);
    let (busy, shares): (Vec<usize>, Vec<f64>) = shares.filter(|it| it.1 > CORE_SHARE_MAX).unzip();
    (!busy.is_empty()).then(|| {
        let percent = 100.0 * shares.iter().sum::<f64>() / shares.len() as f64;
        let busy = core_list(&busy);
        format!("the host is busy: other programs use {percent:.0} % of {busy}, {ADVICE}")
    })
}

/// The other programs' CPU time and the steal time that the load generator observed in each run.
#[derive(Debug, Default)]
pub struct Disturbance {
    foreign: Vec<f64>,
    steal: Vec<f64>,
}

impl Disturbance {
    pub fn add(&mut self, report: &Value) {
        self.foreign.extend(report["foreign_cpu_share"].as_f64());
        self.steal.extend(report["steal_share"].as_f64());
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let (foreign, steal) = (summary(&self.foreign).0, summary(&self.steal).0);
        let (who, share) = if foreign > FOREIGN_SHARE_MAX {
            ("other programs", foreign)
        } else if steal > STEAL_SHARE_MAX {
            ("other virtual machines", steal)
        } else {
            return None;
        };
        let percent = 100.0 * share;
        Some(format!(
            "the host was busy during the runs: {who} took {percent:.0} % of its CPU time, {ADVICE}"
        ))
    }
}
