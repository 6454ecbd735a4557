//! Metrics, health and logs.

pub use ringmain_observability::{
    CommitLogUsage, CoreTime, ExecutorUsage, Health, MetricsRegistry, RingUsage, ShardActivity,
    ShardMetrics,
};

pub mod executor_usage {
    pub use ringmain_observability::executor_usage::{CoreTime, ExecutorUsage, RingUsage};
}

pub mod health {
    pub use ringmain_observability::health::Health;
}

pub mod logging {
    pub use crate::compat::adapters::observability::init;
    pub use ringmain_observability::logging::LEVEL_VARIABLE;
}

pub mod process {
    pub use ringmain_observability::process::ProcessUsage;
}

pub mod registry {
    pub use ringmain_observability::registry::{CONTENT_TYPE, MetricsRegistry};
}

pub mod shard_metrics {
    pub use ringmain_observability::shard_metrics::{CommitLogUsage, ShardActivity, ShardMetrics};
}
