//! A deterministic simulation of a whole cluster: the real control plane and shards, on the simulated executors, sockets
//! and disks of [`ringmain_io::sim`]. The same seed gives the same run.
//!
//! | files | what |
//! |---|---|
//! | [`scheduler`], [`network`], [`plan`], [`object_store`], [`world`], [`trace`] | time, links and machines |
//! | [`broker`], [`control`], [`balancing`], [`settings`], [`hooks`], [`stress`], [`disks`], [`folders`] | one process; they do the work of `node` |
//! | [`wire`], [`requests`], [`producer`], [`consumer`], [`transacting`], [`members`], [`share_members`], [`clients`] | clients, and their load |
//! | [`faults`], [`machine_faults`], [`damage`], [`moves`], [`reassigning`], [`topics`] | what goes wrong, and what operators do |
//! | [`records`], [`history`], [`ledger`], [`invariants`], [`waiting`], [`warnings`], [`audit`] | what was written, committed and promised, and the checks against it |
//! | [`seeds`], [`script`], [`scenarios`], `*_scenarios`, [`lost_epochs`], [`mirroring`], [`mirroring::reversing`] | the tests |
//!
//! `docs/testing.md` lists what is not simulated.
// A follower's future nests all layers down to the disk.
#![recursion_limit = "256"]
#![cfg(test)]

mod admission_scenarios;
mod audit;
mod balancing;
mod balancing_scenarios;
mod broker;
mod clients;
mod consumer;
mod control;
mod coordinator_scenarios;
mod cut_off_scenarios;
mod damage;
mod deletion_scenarios;
mod disk_scenarios;
mod disks;
mod faults;
mod folders;
mod history;
mod hooks;
mod idle_scenarios;
mod invariants;
mod ledger;
mod lost_epochs;
mod machine_faults;
mod members;
mod mirroring;
mod move_scenarios;
mod moves;
mod network;
mod object_store;
mod operator_scenarios;
mod plan;
mod producer;
mod reassigning;
mod records;
mod repair_scenarios;
mod requests;
mod restore_scenarios;
mod reversal_scenarios;
mod salvage_scenarios;
mod scenarios;
mod scheduler;
mod script;
mod seeds;
mod settings;
mod share_members;
mod share_scenarios;
mod streams_scenarios;
mod stress;
mod tier_read_scenarios;
mod tier_scenarios;
mod topics;
mod trace;
mod transacting;
mod waiting;
mod warnings;
mod wire;
mod world;

ringmain_io::intercept_libc!();

/// The broker's allocator, for all unit tests. A simulation spends much of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
