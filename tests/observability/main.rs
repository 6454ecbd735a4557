//! Metrics, the event log, the `/v1` API and the rules of access to it, on real `ringmain serve` processes.

#[path = "../support/clients.rs"]
mod clients;
#[allow(dead_code, reason = "shared with the cluster tests")]
#[path = "../cluster/harness/mod.rs"]
mod harness;
#[path = "../support/power/mod.rs"]
mod power;
#[path = "../support/mod.rs"]
mod support;

mod access;
mod api;
mod events;
mod http;
mod metrics;
mod prometheus;
mod response_limits;
mod stats;
mod strangers;
mod workload;
