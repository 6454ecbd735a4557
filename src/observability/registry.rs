//! All counters of the process as Prometheus text.

use std::sync::Arc;
use std::time::{Duration, Instant};

use prometheus_client::encoding::prometheus_text;
use prometheus_client::registry::Registry;

use super::audience::Audience;
use super::collectors;
use super::node_metrics::NodeMetrics;
use super::shard_metrics::ShardMetrics;
use super::snapshot::GroupLag;

/// The `Content-Type` of [`MetricsRegistry::render`]'s text.
pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

pub fn append_text(text: &mut String, registry: &Registry) {
    // Writing to a string does not fail, and neither does a collector of ours.
    if let Err(error) = prometheus_text::encode(text, registry) {
        ringmain_base::log::error!(%error, "metrics cannot be written");
    }
}

/// Everything that `/metrics` shows. The values are read at each scrape.
#[derive(Debug)]
pub struct MetricsRegistry {
    shards: Vec<Arc<ShardMetrics>>,
    node: Arc<NodeMetrics>,
    started: Instant,
}

impl MetricsRegistry {
    /// Creates the counters of one shard per core, in the order of `cores`. The uptime starts now.
    pub fn new(cores: &[usize]) -> Self {
        let started = Instant::now();
        let node = Arc::<NodeMetrics>::default();
        let shards: Vec<Arc<ShardMetrics>> = (0..)
            .zip(cores)
            .map(|(shard, core)| Arc::new(ShardMetrics::of_node(Arc::clone(&node), shard, *core)))
            .collect();
        Self {
            shards,
            node,
            started,
        }
    }

    /// In the order of the shards.
    pub fn shards(&self) -> &[Arc<ShardMetrics>] {
        &self.shards
    }

    pub fn node(&self) -> &NodeMetrics {
        &self.node
    }

    /// The lag of all groups that this node coordinates, including those that `/metrics` omits.
    pub fn group_lags(&self) -> Vec<Arc<[GroupLag]>> {
        let now = Instant::now();
        let shards = self.shards.iter();
        shards
            .flat_map(|shard| shard.snapshots().lag(now))
            .collect()
    }

    /// Time since the start.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Prometheus text of version 0.0.4.
    pub fn render(&self, audience: &Audience) -> String {
        let mut registry = Registry::with_prefix("ringmain");
        collectors::register(
            &mut registry,
            &self.shards,
            &self.node,
            self.started,
            audience,
        );
        let mut text = String::new();
        append_text(&mut text, &registry);
        self.node
            .clients()
            .append_to(&mut text, Instant::now(), audience);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn registry() -> MetricsRegistry {
        let registry = MetricsRegistry::new(&[4, 6]);
        let shards = registry.shards();
        shards[0].count_append(3, 300);
        shards[1].count_append(5, 500);
        shards[1].count_request(0);
        shards[1].count_request(999);
        shards[1].count_error(0);
        shards[0].partition_offline("orders-3", "its log is damaged");
        registry
    }

    #[test]
    fn every_shard_has_its_line_with_shard_and_core() {
        let text = registry().render(&Audience::OWNER);
        for line in [
            "ringmain_appended_records_total{shard=\"0\",core=\"4\"} 3",
            "ringmain_appended_records_total{shard=\"1\",core=\"6\"} 5",
            "ringmain_appended_bytes_total{shard=\"1\",core=\"6\"} 500",
            "ringmain_requests_total{shard=\"1\",core=\"6\",api=\"Produce\"} 1",
            "ringmain_requests_total{shard=\"1\",core=\"6\",api=\"unknown\"} 1",
            "ringmain_request_errors_total{shard=\"1\",core=\"6\",api=\"Produce\"} 1",
            "ringmain_offline_partitions{shard=\"0\",core=\"4\"} 1",
            "ringmain_offline_partitions{shard=\"1\",core=\"6\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
        let version = format!(
            "ringmain_build_info{{version=\"{}\"}} 1",
            env!("CARGO_PKG_VERSION")
        );
        assert!(text.contains(&version), "{text}");
        assert!(text.contains("ringmain_process_resident_bytes "), "{text}");
        assert!(text.contains("ringmain_uptime_seconds 0"), "{text}");
    }

    #[test]
    fn every_metric_is_described_once_and_every_line_is_of_a_described_one() {
        let text = registry().render(&Audience::OWNER);
        let mut described = BTreeSet::new();
        for line in text.lines() {
            if let Some(rest) = line.strip_prefix("# TYPE ") {
                let name = rest.split(' ').next().unwrap();
                assert!(described.insert(name), "{name} is described twice");
            } else if !line.starts_with('#') {
                let name = line.split(['{', ' ']).next().unwrap();
                assert!(described.contains(name), "{line}");
            }
        }
    }
}
