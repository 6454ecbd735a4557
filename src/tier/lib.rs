//! The object store of tiered storage: what is in it, and how it is reached.
//!
//! Reading order: [`keys`], [`manifest`] (the formats), [`store`] (the interface), [`bucket`] and [`directory`] (the real
//! stores, on threads of their own), [`cache`] (a core's reads), [`rotation`] (objects that change), [`writers`] (who may
//! delete and overwrite), [`catalog`], [`forks`], [`inspect`] and [`rebuild`] (restore, verification and repair).
//!
//! Deliberately absent: what to upload or delete, which is in `partition`, and which manifest counts, which is in `cluster`.

pub mod bucket;
pub mod cache;
pub mod catalog;
mod directory;
pub mod forks;
pub mod inspect;
pub mod keys;
pub mod manifest;
pub mod rebuild;
pub mod rotation;
pub mod store;
pub mod writers;

#[cfg(test)]
mod tests;
