//! A broker on a disk whose power fails: a recording device under a loop device under ext4.
//!
//! ```text
//!   broker -> ext4 -> loop device, direct -> FUSE file -> recording in memory
//! ```
//! [`device`] records every write and every flush, and builds what a device may hold after a power
//! cut; [`filesystem`] puts ext4 on it, or on a plain file; [`workload`] drives a broker and knows
//! what it acknowledged, and when.
#![allow(dead_code)] // each test binary uses its own part of this module

pub mod device;
pub mod filesystem;
pub mod workload;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, RngExt, SeedableRng};

/// Seeded, so that a failure can be repeated.
#[derive(Debug, Clone)]
pub struct Random(Xoshiro256PlusPlus);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    /// Returns an independent generator for a concurrent task.
    pub fn fork(&mut self) -> Self {
        Self::new(self.0.next_u64())
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.between(0, bound)
    }

    pub fn between(&mut self, from: u64, to: u64) -> u64 {
        self.0.random_range(from..to)
    }
}
