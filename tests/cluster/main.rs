//! Clusters of real `ringmain serve` processes.
//!
//! A failed test keeps its nodes' logs and data, and prints where they are.

#[allow(dead_code)] // each test binary uses its own part
#[path = "../support/cgroup.rs"]
mod cgroup;
#[path = "../support/clients.rs"]
mod clients;
#[path = "../support/power/mod.rs"]
mod power;
#[path = "../support/mod.rs"]
mod support;

mod addresses;
mod admin;
mod advice;
mod backlog;
mod bad_input;
mod balancing;
mod bench_space;
mod bootstrap_servers;
mod bottlenecks;
mod can_stop;
mod cleanup;
mod commands;
mod controller;
mod controller_clients;
mod coordinators;
mod cross_core;
mod cut_off;
mod debug_bundle;
mod dedicated;
mod delegation_tokens;
mod dial_only;
mod dir_moves;
mod disk_failures;
mod divergence;
mod elections;
mod faults;
mod file_settings;
mod gaps;
mod harness;
mod health;
mod last_epochs;
mod links;
mod lockouts;
mod log_secrets;
mod omissions;
mod outages;
mod packing;
mod pools;
mod producers;
mod racks;
mod reassignments;
mod repair;
mod replication;
mod restores;
mod runbooks;
mod scaling;
mod schemas;
mod security;
mod share_groups;
mod silent_sockets;
mod slow_disks;
mod sole_replicas;
mod startup;
mod status;
mod stuck_repairs;
mod tiering;
mod unusable_settings;
mod versions;
mod volume;
mod voters;
