//! Settings: what can be set, what is set, and what that means to the broker.
//!
//! In reading order: [`table`] lists every setting with type, default, limits and documentation;
//! [`value`] and [`validator`] read and check single values; [`layers`] say which of several
//! values goes first; [`broker`] and [`topic`] derive the typed settings in force; [`load`] gets
//! them from files, environment and command line; [`describe`] and [`alter`] are the logic behind
//! DescribeConfigs and AlterConfigs. `families` has the keys with a variable part, and `per_core` the settings in force
//! on each core.
//!
//! Deliberately absent: any second place that knows a default or a limit. What the broker reads
//! is derived from the table.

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
pub mod disks;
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
mod listener_keys;
pub mod listeners;
pub mod load;
pub mod memory;
pub mod network;
pub mod observability;
pub mod per_core;
mod pinned;
pub mod placement;
pub mod pools;
mod properties;
mod providers;
pub mod replicas;
pub mod schema_registry;
pub mod secrets;
pub mod security;
mod security_rules;
pub mod share;
pub mod table;
pub mod throttles;
pub mod tier;
pub mod topic;
mod transactions;
pub mod units;
pub mod validator;
pub mod value;
pub mod zookeeper;

#[cfg(test)]
mod tests;

pub use alter::AlterError;
pub use broker::BrokerConfig;
pub use cores::{CoreSelection, InvalidCores, format_cores};
pub use endpoint::Endpoint;
pub use error::{ConfigError, Located, Problem};
pub use groups::GroupsConfig;
pub use layers::{BrokerSettings, Entries, Source};
pub use load::{Overrides, Warning};
pub use pinned::PinnedPartition;
pub use topic::{CleanupPolicy, CompressionType, TimestampType, TopicConfig, TopicDefaults};
pub use transactions::TransactionsConfig;
