//! The `ringmain` command line: output, exit codes, startup and shutdown.

#[path = "../support/mod.rs"]
mod support;

#[path = "../support/clients.rs"]
mod clients;
#[path = "../support/confine.rs"]
mod confine;
#[path = "../cluster/harness/network.rs"]
#[allow(dead_code)] // the fault injection is unused here
mod network;

mod admin;
mod bench;
mod bench_all;
mod bench_limits;
mod bench_reports;
mod bench_retries;
mod bench_scale;
mod broker_configs;
mod commands;
mod consume_retries;
mod consume_topics;
mod core_settings;
mod data_directory;
mod debug_bundle;
mod escaping;
mod generated;
mod groups;
mod guides;
mod kafka_config;
mod kafka_scripts;
mod last_records;
mod links;
mod lockouts;
mod packaging;
mod plaintext;
mod pools;
mod produce_input;
mod profiles;
mod runner;
mod schemas;
mod security;
mod serve;
mod tail_memory;
mod topic_analyze;
mod topic_patterns;
mod topics;
mod tune;
