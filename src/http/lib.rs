//! A node's HTTP servers: [`admin`] for health, metrics and status, the [`console`], and the schema [`registry`].
//! The last two reach this node's shards and other nodes through [`nodes`].
//!
//! This crate is never optimised. Work for each record or partition belongs in a lower crate.

pub mod admin;
pub mod console;
pub mod nodes;
pub mod registry;

/// The console's colours, which benchmark reports share.
pub const THEME: &str = include_str!("console/web/src/styles/theme.css");
/// The console's logo, as SVG.
pub const LOGO: &str = include_str!("console/web/static/favicon.svg");
