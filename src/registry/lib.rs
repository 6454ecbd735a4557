//! The schema registry: Confluent's API over the topic `_schemas`.
//!
//! Reading order: the basic types (`subject`, `content`, `contract`, `settings`), the topic's format (`record`), the
//! replayed state (`state`), the routes ([`api`]), and then [`service`], which alone has threads and clocks.
//! [`archive`] copies the state to another cluster. [`client`] talks to this registry or any other.
//!
//! Deliberately absent: the HTTP server and log-ins, which are the node's; running rules; exporters and encryption keys.

pub mod api;
pub mod archive;
pub mod client;
mod content;
mod contract;
mod error;
#[cfg(fuzzing)]
pub mod fuzzing;
mod record;
pub mod service;
mod settings;
#[cfg(test)]
mod simulation;
mod state;
pub mod subject;

pub use error::RegistryError;
pub use ringmain_base::schema_ids::SCHEMAS_TOPIC as TOPIC;
pub use settings::LEVELS;
