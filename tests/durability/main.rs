//! Acknowledged data survives kills, power cuts, full disks, damage and upgrades.

#[path = "../support/mod.rs"]
mod support;

#[path = "../support/clients.rs"]
mod clients;
#[path = "../support/power/mod.rs"]
mod power;

mod advice;
mod backlog;
mod compacted_losses;
mod crash;
mod damage;
mod descriptors;
mod dir_moves;
mod disk_full;
mod file_systems;
mod folder_names;
mod index_reads;
mod log_dirs;
mod missing;
mod power_cut;
mod restores;
mod salvage;
mod scheduling;
mod shortages;
mod upgrade;
mod verify;
