//! The hardware and the findings of `tune check` as one object, for `/v1/host` and `debug bundle`.

use std::sync::Mutex;

use serde_json::{Value, json};

use super::check::{Directory, Plan, check};
use super::machine::Machine;
use super::sizing::Host;
use super::{Report, points};
use crate::bench::host::this_host;
use ringmain_base::sync::lock;
use ringmain_config::BrokerConfig;
use ringmain_io::probe::ProbeError;

/// The checks that concern shards, which a dedicated controller does not have.
const OF_SHARDS: [points::Point; 4] = [
    points::IO_URING,
    points::LOCKED_MEMORY,
    points::MEMORY,
    points::FREE_SPACE,
];

pub fn of(plan: &Plan) -> Value {
    let mut findings = check(&Machine::new("/"), plan);
    if !plan.config.cluster.has_broker_role {
        findings.retain(|it| !OF_SHARDS.contains(&it.point));
    }
    json!({"version": crate::version(), "host": this_host(), "checks": Report::new(findings)})
}

/// Lets this process's node serve the report. The cores, memory and I/O backend are those found at startup, because
/// probing io_uring again could kill a process that runs on epoll for that very reason.
pub(crate) fn offer(
    config: &BrokerConfig,
    host: &Host,
    shards: &[usize],
    obstacle: Option<ProbeError>,
) {
    let plan = Mutex::new(Plan {
        config: config.clone(),
        configured: config.settings.static_entries.clone(),
        host: host.clone(),
        shards: shards.to_vec(),
        directories: Vec::new(),
        io_uring: obstacle.map_or(Ok(()), Err),
    });
    ringmain_http::admin::set_host_report(move || {
        let mut plan = lock(&plan);
        let paths = plan.config.log_dirs();
        plan.directories = paths.into_iter().map(Directory::inspect).collect();
        of(&plan)
    });
}
