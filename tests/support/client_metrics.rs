//! Requests of client metrics (KIP-714), and OTLP written by hand.

use std::time::Duration;

use kafka_protocol::messages::{
    DescribeConfigsRequest, GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
    IncrementalAlterConfigsRequest, PushTelemetryRequest,
};

use super::eventually;
use super::groups::{alter_configs_request, describe_configs_request};
use super::wire::Wire;

pub const CLIENT_METRICS_RESOURCE: i8 = 16;
pub const NO_CONFIGS: &[(&str, Option<&str>)] =
    &[("metrics", None), ("interval.ms", None), ("match", None)];

/// A config without a value is deleted.
pub fn alter_request(
    name: &str,
    configs: &[(&str, Option<&str>)],
) -> IncrementalAlterConfigsRequest {
    let mut request = alter_configs_request(name, configs);
    request.resources[0].resource_type = CLIENT_METRICS_RESOURCE;
    request
}

pub fn describe_request(name: &str) -> DescribeConfigsRequest {
    let mut request = describe_configs_request(name);
    request.resources[0].resource_type = CLIENT_METRICS_RESOURCE;
    request
}

pub fn alter(wire: &mut Wire, name: &str, configs: &[(&str, Option<&str>)]) {
    let response = wire.call(1, &alter_request(name, configs));
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// As a new instance.
pub fn subscribe(wire: &mut Wire) -> GetTelemetrySubscriptionsResponse {
    let response = wire.call(0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!(response.error_code, 0);
    response
}

/// Kafka applies a change after its response.
pub fn await_metrics(wire: &mut Wire, expected: &[&str]) {
    eventually("the subscription applies", Duration::from_secs(30), || {
        let metrics = subscribe(wire).requested_metrics;
        metrics
            .iter()
            .map(|it| it.as_str())
            .eq(expected.iter().copied())
    });
}

pub fn push_request(
    subscription: &GetTelemetrySubscriptionsResponse,
    metrics: Vec<u8>,
) -> PushTelemetryRequest {
    PushTelemetryRequest::default()
        .with_client_instance_id(subscription.client_instance_id)
        .with_subscription_id(subscription.subscription_id)
        .with_metrics(metrics.into())
}

pub fn gauge(name: &str, attributes: &[(&str, &str)], value: f64) -> Vec<u8> {
    metric(name, field(5, &point(attributes, value)))
}

/// A monotonic sum.
pub fn delta(name: &str, attributes: &[(&str, &str)], value: f64) -> Vec<u8> {
    let sum = [point(attributes, value), vec![2 << 3, 1, 3 << 3, 1]];
    metric(name, field(7, &sum.concat()))
}

/// A whole `MetricsData`. Several in a row are one.
fn metric(name: &str, data: Vec<u8>) -> Vec<u8> {
    let metric = [field(1, name.as_bytes()), data].concat();
    field(1, &field(2, &field(2, &metric)))
}

fn point(attributes: &[(&str, &str)], value: f64) -> Vec<u8> {
    let mut point = [&[4 << 3 | 1][..], &value.to_le_bytes()].concat();
    for (key, value) in attributes {
        let pair = [
            field(1, key.as_bytes()),
            field(2, &field(1, value.as_bytes())),
        ];
        point.extend(field(7, &pair.concat()));
    }
    field(1, &point)
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let (mut field, mut length) = (vec![number << 3 | 2], bytes.len());
    while length >= 0x80 {
        field.push(length as u8 | 0x80);
        length >>= 7;
    }
    [&field[..], &[length as u8], bytes].concat()
}
