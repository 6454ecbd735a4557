//! The object store of tiered storage: what is in it, and how it is reached.
//!
//! Reading order: [`keys`], [`manifest`] (the formats), [`store`] (the interface), [`bucket`] and [`directory`] (the real
//! stores, on threads of their own), [`cache`] (a core's reads), [`writers`] (who may delete and overwrite), [`catalog`],
//! [`forks`], [`inspect`] and [`rebuild`] (restore, verification and repair).
//!
//! Deliberately absent: what to upload or delete, which is in `partition`, and which manifest counts, which is in `cluster`.

pub(crate) mod bucket;
pub(crate) mod cache;
pub(crate) mod catalog;
mod directory;
pub(crate) mod forks;
pub(crate) mod inspect;
pub(crate) mod keys;
pub(crate) mod manifest;
pub(crate) mod rebuild;
pub(crate) mod store;
pub(crate) mod writers;

#[cfg(test)]
mod tests;
