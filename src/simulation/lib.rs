//! A deterministic simulation of a whole cluster: the real control plane, replica managers, logs and coordinators, on
//! simulated disks, a simulated network and a virtual clock. The same seed gives the same run.
//!
//! | files | what |
//! |---|---|
//! | [`scheduler`], [`runtime`], [`network`], [`plan`], [`object_store`], [`world`], [`trace`] | time, messages and machines |
//! | [`broker`], [`shard`], [`hooks`], [`control`], [`fetching`], [`requests`], [`admitting`], [`tiering`], [`disks`], [`coordinators`] | one process; they stand in for `shard` and `node` |
//! | [`clients`], [`transacting`], [`members`], [`faults`], [`damage`], [`moves`], [`reassigning`], [`topics`] | the load, and what goes wrong |
//! | [`records`], [`history`], [`ledger`], [`invariants`], [`waiting`], [`warnings`], [`audit`] | what was written, committed and promised, and the checks against it |
//! | [`seeds`], [`script`], [`scenarios`], [`move_scenarios`], [`operator_scenarios`], [`repair_scenarios`], [`restore_scenarios`], [`cut_off_scenarios`], [`admission_scenarios`], [`coordinator_scenarios`], [`share_scenarios`], [`tier_scenarios`], [`tier_read_scenarios`], [`mirroring`] | the tests |
//!
//! Deliberately absent: threads, sockets, the wire protocol and the ballast. Tests with real processes cover them.
// A follower's future nests all layers down to the disk.
#![recursion_limit = "256"]
#![cfg(test)]

mod admission_scenarios;
mod admitting;
mod audit;
mod broker;
mod clients;
mod control;
mod coordinator_scenarios;
mod coordinators;
mod cut_off_scenarios;
mod damage;
mod disks;
mod faults;
mod fetching;
mod history;
mod hooks;
mod idle_scenarios;
mod invariants;
mod ledger;
mod lost_epochs;
mod members;
mod mirroring;
mod move_scenarios;
mod moves;
mod network;
mod object_store;
mod operator_scenarios;
mod plan;
mod reassigning;
mod records;
mod repair_scenarios;
mod requests;
mod restore_scenarios;
mod runtime;
mod salvage_scenarios;
mod scenarios;
mod scheduler;
mod script;
mod seeds;
mod shard;
mod share_scenarios;
mod tier_read_scenarios;
mod tier_scenarios;
mod tiering;
mod topics;
mod trace;
mod transacting;
mod waiting;
mod warnings;
mod world;

/// The broker's allocator, for all unit tests. A simulation spends much of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
