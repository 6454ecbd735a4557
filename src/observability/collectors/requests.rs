//! Latency histograms and error codes by API, summed over the cores.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use kafka_protocol::messages::ApiKey;

use super::counters;
use crate::api_metrics::{API_KEYS, Stage, error_name};
use crate::histogram::{BOUNDS_NS, HistogramSnapshot};
use crate::shard_metrics::ShardMetrics;

#[derive(Debug)]
pub(super) struct Requests(pub Vec<Arc<ShardMetrics>>);

#[derive(Default)]
struct ApiSum {
    name: String,
    total: HistogramSnapshot,
    stages: [HistogramSnapshot; Stage::ALL.len()],
    errors: BTreeMap<i16, u64>,
}

impl Requests {
    fn sum(&self, api: ApiKey) -> ApiSum {
        let mut sum = ApiSum {
            name: format!("{api:?}"),
            ..ApiSum::default()
        };
        for metrics in self.0.iter().filter_map(|shard| shard.apis.get(api)) {
            sum.total += metrics.total.snapshot();
            for (stage, histogram) in sum.stages.iter_mut().zip(&metrics.stages) {
                *stage += histogram.snapshot();
            }
            for (code, count) in metrics.errors() {
                *sum.errors.entry(code).or_default() += count;
            }
        }
        sum
    }
}

impl Collector for Requests {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let keys = (0..API_KEYS as i16).filter_map(|key| ApiKey::try_from(key).ok());
        let apis: Vec<ApiSum> = keys.map(|api| self.sum(api)).collect();

        let errors = apis.iter().flat_map(|api| {
            let labels = |code| [("api", api.name.clone()), ("code", error_name(code))];
            api.errors
                .iter()
                .map(move |(code, count)| (labels(*code), *count))
        });
        let help =
            "Error codes in responses: one for each partition, topic or other item that has one";
        counters(&mut encoder, "response_errors", help, errors)?;

        let name = "request_duration_seconds";
        let help = "Time from reading a request to handing its response to the kernel";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for api in &apis {
            encode_histogram(&mut family, &[("api", &*api.name)], &api.total)?;
        }

        let name = "request_stage_duration_seconds";
        let help = "Time of requests in each stage; a request's stages add up to its duration";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for api in &apis {
            for (stage, histogram) in Stage::ALL.iter().zip(&api.stages) {
                let labels = [("api", &*api.name), ("stage", stage.name())];
                encode_histogram(&mut family, &labels, histogram)?;
            }
        }
        Ok(())
    }
}

/// An empty histogram is left out.
fn encode_histogram(
    family: &mut MetricEncoder,
    labels: &impl EncodeLabelSet,
    histogram: &HistogramSnapshot,
) -> fmt::Result {
    let count = histogram.count();
    if count == 0 {
        return Ok(());
    }
    let bounds = BOUNDS_NS.iter().map(|bound| *bound as f64 / 1e9);
    let buckets: Vec<_> = bounds
        .chain([f64::INFINITY])
        .zip(histogram.buckets)
        .collect();
    let sum = histogram.sum_us as f64 / 1e6;
    let mut series = family.encode_family(labels)?;
    series.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
}
