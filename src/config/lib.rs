//! Settings: their definitions, sources, validation and effective values.
//!
//! In reading order: [`table`] lists every setting with type, default, limits and documentation; [`value`] and
//! [`validator`] parse and check single values; [`layers`] defines their precedence; [`broker`] and [`topic`] derive
//! the typed effective settings; [`load`] reads them from files, environment and command line; [`describe`] and
//! [`alter`] are the logic behind DescribeConfigs and AlterConfigs. `families` has the keys with a variable part, and
//! `per_core` each core's effective settings.
//!
//! Defaults and limits are deliberately defined only in the table. Everything that the broker reads is derived from it.

pub mod alter;
mod bootstrap;
pub mod broker;
pub mod client;
pub mod client_metrics;
pub mod cluster;
mod core_keys;
pub mod cores;
pub mod describe;
pub mod dir_moves;
mod disks;
pub mod encoding;
pub mod endpoint;
mod environment;
mod error;
pub mod families;
mod file;
pub mod flush;
pub mod group_overrides;
mod groups;
pub mod initial_topics;
pub mod io;
pub mod jaas;
pub mod java_regex;
pub mod kerberos;
pub mod layers;
pub mod levels;
mod listener_keys;
pub mod listeners;
pub mod load;
pub mod lost_offsets;
pub mod memory;
pub mod network;
pub mod observability;
pub mod per_core;
mod pinned;
pub mod placement;
pub mod pools;
mod properties;
mod providers;
pub mod rebalance;
pub mod replicas;
pub mod retention;
pub mod schema_registry;
pub mod secrets;
pub mod security;
pub mod security_rules;
pub mod share;
pub mod table;
pub mod throttles;
pub mod tier;
pub mod topic;
mod transactions;
pub mod units;
mod validator;
pub mod value;
pub mod zookeeper;

#[cfg(test)]
mod tests;

pub use alter::AlterError;
pub use broker::BrokerConfig;
pub use cores::{CoreSelection, format_cores};
pub use endpoint::Endpoint;
pub use error::{ConfigError, Problem};
pub use groups::GroupsConfig;
pub use layers::{BrokerSettings, Entries, Source};
pub use load::{Overrides, Warning};
pub use pinned::PinnedPartition;
pub use topic::{CompressionType, TimestampType, TopicConfig, TopicDefaults};
pub use transactions::TransactionsConfig;
