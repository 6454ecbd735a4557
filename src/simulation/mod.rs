//! A deterministic simulation of a whole cluster: the real control plane, replicas, logs, commit logs and coordinators, on
//! simulated disks, a simulated network and a virtual clock. The same seed gives the same run.
//!
//! | files | what |
//! |---|---|
//! | [`scheduler`], [`network`], [`plan`], [`object_store`], [`world`], [`trace`] | time, messages and machines |
//! | [`broker`], [`control`], [`fetching`], [`requests`], [`admitting`], [`upkeep`], [`repairing`], [`tiering`], [`disks`], [`coordinators`] | one process; they stand in for `shard` and `node` |
//! | [`clients`], [`transacting`], [`members`], [`faults`], [`damage`] | the load, and what goes wrong |
//! | [`records`], [`history`], [`ledger`], [`invariants`], [`waiting`], [`audit`] | what was written, committed and promised, and the checks against it |
//! | [`seeds`], [`script`], [`scenarios`], [`repair_scenarios`], [`restore_scenarios`], [`cut_off_scenarios`], [`admission_scenarios`], [`coordinator_scenarios`], [`share_scenarios`], [`tier_scenarios`], [`mirroring`] | the tests |
//!
//! Deliberately absent: `shard`, which is tied to real I/O. Tests with real processes cover it.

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
mod invariants;
mod ledger;
mod lost_epochs;
mod members;
mod mirroring;
mod network;
mod object_store;
mod plan;
mod reassigning;
mod records;
mod repair_scenarios;
mod repairing;
mod requests;
mod restore_scenarios;
mod scenarios;
mod scheduler;
mod script;
mod seeds;
mod share_scenarios;
mod tier_scenarios;
mod tiering;
mod trace;
mod transacting;
mod upkeep;
mod waiting;
mod world;
