//! Metrics, health and logs.
//!
//! In reading order: [`shard_metrics`] (what a shard counts), `request_trace` (a request's stages and errors, which go
//! to `api_metrics` and `request_log`), `traffic` (by partition and topic), `snapshot` and `node_metrics` (what shards
//! publish periodically), [`executor_usage`], [`process`], [`registry`] with its `collectors` (all of it as Prometheus
//! text, for an [`audience`]), [`client_metrics`] (what clients push), [`health`] (whether the broker is ready, and why not), [`logging`].
//!
//! Deliberately absent: HTTP (see `admin`), and any lock on the data path.

mod api_metrics;
pub mod audience;
pub mod client_metrics;
mod collectors;
pub mod cpu_use;
mod executor_usage;
mod health;
pub mod histogram;
pub mod logging;
pub mod node_metrics;
pub mod process;
pub mod rate_limit;
pub mod registry;
pub mod request_log;
pub mod request_trace;
pub mod schema_registry;
mod shard_metrics;
pub mod share;
pub mod snapshot;
pub mod tier;
pub mod traffic;

pub use executor_usage::{CoreTime, ExecutorUsage, RingUsage};
pub use health::Health;
pub use registry::MetricsRegistry;
pub use shard_metrics::{CommitLogUsage, ShardActivity, ShardMetrics};
