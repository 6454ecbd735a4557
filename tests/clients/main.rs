//! Real clients under load: librdkafka producers and consumers, rebalances, partition moves.

#[path = "../support/mod.rs"]
mod support;

#[path = "../support/clients.rs"]
mod clients;

#[allow(dead_code)] // each test binary uses its own part
#[path = "../support/cgroup.rs"]
mod cgroup;

#[path = "../support/confine.rs"]
mod confine;

#[path = "../support/power/mod.rs"]
mod power;

mod consumers;
mod cross_core;
mod hosts;
mod librdkafka;
mod moves;
mod read_costs;
mod rebalance;
mod sandboxes;
mod shared_reads;
