//! The settings of metrics, logging and the console.

use std::time::Duration;

use super::layers::BrokerSettings;

/// The most label sets that `/metrics` shows of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetricsLimits {
    pub topics: usize,
    pub partitions: usize,
    /// Pairs of a group and a topic.
    pub groups: usize,
}

/// The limits on what clients push (KIP-714).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientMetricsLimits {
    /// The size limit of one push, both compressed and decompressed.
    pub push_bytes: i32,
    /// The size limit of all series on the node.
    pub series_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConsoleConfig {
    pub allow_remote: bool,
    /// In lower case.
    pub allowed_hosts: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ObservabilityConfig {
    pub metrics: MetricsLimits,
    pub client_metrics: ClientMetricsLimits,
    pub log_format: LogFormat,
    /// `None` if slow requests are not logged.
    pub slow_request_threshold: Option<Duration>,
}

impl ObservabilityConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        Self {
            metrics: MetricsLimits {
                topics: reader.unsigned("ringmain.metrics.max.topics"),
                partitions: reader.unsigned("ringmain.metrics.max.partitions"),
                groups: reader.unsigned("ringmain.metrics.max.groups"),
            },
            client_metrics: ClientMetricsLimits {
                push_bytes: reader.unsigned("telemetry.max.bytes"),
                series_bytes: reader.unsigned("ringmain.metrics.max.client.bytes"),
            },
            log_format: match reader.text("ringmain.log.format") {
                Some(format) if format.eq_ignore_ascii_case("json") => LogFormat::Json,
                _ => LogFormat::Text,
            },
            slow_request_threshold: reader.interval("ringmain.log.slow.request.ms"),
        }
    }
}

impl ConsoleConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let hosts = reader.list("ringmain.console.allowed.hosts");
        let hosts = hosts.iter().filter(|host| !host.is_empty());
        Self {
            allow_remote: reader.boolean("ringmain.console.allow.remote"),
            allowed_hosts: hosts.map(|host| host.to_ascii_lowercase()).collect(),
        }
    }
}
