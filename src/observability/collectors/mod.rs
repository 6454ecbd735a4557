//! The metric families of `/metrics`, by subject. Each collector reads its values when it is encoded.

mod cores;
mod groups;
mod links;
mod process;
mod requests;
mod resources;
mod schedulers;
mod shares;
mod tier;
mod topics;

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::audience::Audience;
use super::node_metrics::NodeMetrics;
use super::shard_metrics::ShardMetrics;

pub(crate) use groups::label_of;

pub(super) fn register(
    registry: &mut Registry,
    shards: &[Arc<ShardMetrics>],
    node: &Arc<NodeMetrics>,
    started: Instant,
    audience: &Audience,
) {
    registry.register_collector(Box::new(cores::Cores(shards.to_vec())));
    registry.register_collector(Box::new(process::Process {
        started,
        node: Arc::clone(node),
    }));
    registry.register_collector(Box::new(requests::Requests(shards.to_vec())));
    let sources = || Sources {
        shards: shards.to_vec(),
        node: Arc::clone(node),
    };
    registry.register_collector(Box::new(resources::Resources(sources())));
    registry.register_collector(Box::new(schedulers::Schedulers(sources())));
    registry.register_collector(Box::new(tier::Tier(sources())));
    registry.register_collector(Box::new(links::Links {
        node: Arc::clone(node),
        has_names: audience.sees_cluster,
    }));
    registry.register_collector(Box::new(Bounded(sources(), audience.clone())));
}

#[derive(Debug)]
struct Sources {
    shards: Vec<Arc<ShardMetrics>>,
    node: Arc<NodeMetrics>,
}

/// The families whose size depends on what clients create.
#[derive(Debug)]
struct Bounded(Sources, Audience);

impl prometheus_client::collector::Collector for Bounded {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Self(Sources { shards, node }, audience) = self;
        let Some(limits) = node.limits() else {
            return Ok(());
        };
        let traffic = node.traffic().by_topic();
        let omitted = [
            (
                "topics",
                topics::encode_traffic(&mut encoder, traffic, &audience.topics)?,
            ),
            (
                "partitions",
                topics::encode_partitions(
                    &mut encoder,
                    shards,
                    limits.partitions,
                    &audience.topics,
                )?,
            ),
            (
                "groups",
                groups::encode(&mut encoder, shards, limits.groups, audience)?
                    + shares::encode(&mut encoder, node.shares(), limits.groups, &audience.groups)?,
            ),
        ];
        gauges(
            &mut encoder,
            "metrics_omitted",
            "Topics, partitions and pairs of group and topic that have no series because of ringmain.metrics.max.*",
            omitted.map(|(kind, count)| ([("kind", kind)], count as u64)),
        )
    }
}

/// The name gets `_total`.
fn counters<L: EncodeLabelSet, N>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (L, N)>,
) -> fmt::Result
where
    ConstCounter<N>: EncodeMetric,
{
    let series = series.into_iter();
    let series = series.map(|(labels, value)| (labels, ConstCounter::new(value)));
    family(encoder, name, help, MetricType::Counter, series)
}

fn gauges<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (L, u64)>,
) -> fmt::Result {
    let series = series.into_iter();
    let series = series.map(|(labels, value)| (labels, ConstGauge::new(value)));
    family(encoder, name, help, MetricType::Gauge, series)
}

fn gauge(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}

fn family<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    kind: MetricType,
    series: impl Iterator<Item = (L, impl EncodeMetric)>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, kind)?;
    for (labels, metric) in series {
        metric.encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}
