//! The settings of metrics, logging and the console. Each accessor parses its settings: keep the result.

use std::time::Duration;

use super::broker::BrokerConfig;
use super::layers::Reader;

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
    /// Of one push, compressed or not.
    pub push_bytes: i32,
    /// Of all series of the node.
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

impl BrokerConfig {
    pub fn metrics_limits(&self) -> MetricsLimits {
        let reader = Reader(|name: &str| self.settings.value(name));
        MetricsLimits {
            topics: reader.unsigned("ringmain.metrics.max.topics"),
            partitions: reader.unsigned("ringmain.metrics.max.partitions"),
            groups: reader.unsigned("ringmain.metrics.max.groups"),
        }
    }

    pub fn client_metrics_limits(&self) -> ClientMetricsLimits {
        let reader = Reader(|name: &str| self.settings.value(name));
        ClientMetricsLimits {
            push_bytes: reader.unsigned("telemetry.max.bytes"),
            series_bytes: reader.unsigned("ringmain.metrics.max.client.bytes"),
        }
    }

    pub fn log_format(&self) -> LogFormat {
        let reader = Reader(|name: &str| self.settings.value(name));
        match reader.text("ringmain.log.format") {
            Some(format) if format.eq_ignore_ascii_case("json") => LogFormat::Json,
            _ => LogFormat::Text,
        }
    }

    /// `None` if slow requests are not logged.
    pub fn slow_request_threshold(&self) -> Option<Duration> {
        let reader = Reader(|name: &str| self.settings.value(name));
        Some(reader.unsigned("ringmain.log.slow.request.ms"))
            .filter(|ms| *ms > 0)
            .map(Duration::from_millis)
    }

    pub fn shutdown_timeout(&self) -> Option<Duration> {
        let reader = Reader(|name: &str| self.settings.value(name));
        Some(reader.unsigned("ringmain.shutdown.timeout.ms"))
            .filter(|ms| *ms > 0)
            .map(Duration::from_millis)
    }

    pub fn console(&self) -> ConsoleConfig {
        let reader = Reader(|name: &str| self.settings.value(name));
        let hosts = reader.list("ringmain.console.allowed.hosts");
        ConsoleConfig {
            allow_remote: reader.boolean("ringmain.console.allow.remote"),
            allowed_hosts: hosts
                .iter()
                .filter(|host| !host.is_empty())
                .map(|host| host.to_ascii_lowercase())
                .collect(),
        }
    }
}
