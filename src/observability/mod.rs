//! What the broker tells of itself: counters of each shard, health, and logs.
//!
//! In reading order: [`shard_metrics`] (what a shard counts), [`executor_usage`] (what its executor says of
//! itself), [`registry`] (all of it as
//! Prometheus text), [`process`] (what the kernel says of us), [`health`] (whether the broker is
//! ready, and why not), [`logging`].
//!
//! Deliberately absent: HTTP (see `admin`), and any lock on the way of a record.

pub mod executor_usage;
pub mod health;
pub mod logging;
pub mod process;
pub(crate) mod rate_limit;
pub mod registry;
pub mod shard_metrics;

pub use executor_usage::{CoreTime, ExecutorUsage, RingUsage};
pub use health::Health;
pub use registry::MetricsRegistry;
pub use shard_metrics::{CommitLogUsage, ShardActivity, ShardMetrics};
