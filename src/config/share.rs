//! A share group's effective settings: its own configs override the broker's.

use std::time::Duration;

use super::group_overrides::{duration_ns, effective};
use super::layers::{BrokerSettings, Entries, Reader};

/// `share.auto.offset.reset`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    ByDurationMs(i64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    pub session_timeout_ms: u32,
    pub heartbeat_interval_ms: i32,
    pub members_max: usize,
    pub sessions_max: usize,
    pub lock_ms: i32,
    pub deliveries_max: i16,
    pub locks_max: i64,
    pub allows_renewal: bool,
    pub reads_committed: bool,
    pub offset_reset: OffsetReset,
    pub write_timeout: Duration,
    pub dead_letters: Option<DeadLetterConfig>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterConfig {
    pub topic: String,
    pub copies_records: bool,
    pub required_prefix: String,
    pub creates_topic: bool,
}

impl ShareConfig {
    pub fn new(settings: &BrokerSettings, overrides: &Entries) -> Self {
        let broker = settings.reader();
        let group = Reader(|name: &str| effective(settings, overrides, name));
        let reset = group.text("share.auto.offset.reset").unwrap_or_default();
        let age_ns = reset.strip_prefix("by_duration:");
        let age_ns = age_ns.and_then(|it| duration_ns(&it.to_ascii_uppercase()));
        let topic = group.text("errors.deadletterqueue.topic.name");
        let dead_letters = |topic| DeadLetterConfig {
            topic,
            copies_records: group.boolean("errors.deadletterqueue.copy.record.enable"),
            required_prefix: (broker.text("errors.deadletterqueue.topic.name.prefix"))
                .unwrap_or_default(),
            creates_topic: broker.boolean("errors.deadletterqueue.auto.create.topics.enable"),
        };
        let deliveries_max = group.integer("share.delivery.count.limit");
        Self {
            session_timeout_ms: group.unsigned("share.session.timeout.ms"),
            heartbeat_interval_ms: group.unsigned("share.heartbeat.interval.ms"),
            members_max: broker.unsigned("group.share.max.size"),
            sessions_max: broker.unsigned("group.share.max.share.sessions"),
            lock_ms: group.unsigned("share.record.lock.duration.ms"),
            deliveries_max: deliveries_max.try_into().unwrap_or(i16::MAX),
            locks_max: group.integer("share.partition.max.record.locks"),
            allows_renewal: group.boolean("share.renew.acknowledge.enable"),
            reads_committed: (group.text("share.isolation.level"))
                .is_some_and(|it| it == "read_committed"),
            offset_reset: match age_ns {
                Some(ns) => {
                    OffsetReset::ByDurationMs((ns / 1_000_000).try_into().unwrap_or(i64::MAX))
                }
                None if reset == "earliest" => OffsetReset::Earliest,
                None => OffsetReset::Latest,
            },
            write_timeout: Duration::from_millis(
                broker.unsigned("share.coordinator.write.timeout.ms"),
            ),
            dead_letters: topic.filter(|it| !it.is_empty()).map(dead_letters),
        }
    }
}

/// Returns a warning, with the key that was set, for each broker default outside its bounds. Kafka rejects such values,
/// but earlier releases of Ringmain accepted them.
pub(super) fn out_of_bounds(settings: &BrokerSettings) -> Vec<(String, String)> {
    let reader = settings.reader();
    let mut warnings = Vec::new();
    for name in [
        "session.timeout.ms",
        "heartbeat.interval.ms",
        "record.lock.duration.ms",
        "delivery.count.limit",
        "partition.max.record.locks",
    ] {
        let [key, min, max] = ["", "min.", "max."].map(|it| format!("group.share.{it}{name}"));
        let value = reader.integer(&key);
        let (side, bound) = if value < reader.integer(&min) {
            ("below", min)
        } else if value > reader.integer(&max) {
            ("above", max)
        } else {
            continue;
        };
        let warning = format!(
            "`{key}` ({value}) is {side} `{bound}` ({}); it applies all the same, but Kafka would refuse it: change one of them",
            reader.integer(&bound)
        );
        let is_set = settings.is_explicit(&key);
        warnings.push((if is_set { key } else { bound }, warning));
    }
    warnings
}

#[cfg(any(test, feature = "testing"))]
impl ShareConfig {
    pub fn with(overrides: &[(&str, &str)]) -> Self {
        let overrides = overrides
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        Self::new(
            &BrokerSettings::from_static(Entries::new()),
            &overrides.collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_outside_its_bounds_is_reported_at_the_key_that_was_set() {
        for (key, value, count) in [
            ("group.share.record.lock.duration.ms", "15000", 0),
            ("group.share.record.lock.duration.ms", "14999", 1),
            ("group.share.partition.max.record.locks", "4001", 1),
            ("group.share.max.session.timeout.ms", "44999", 1),
        ] {
            let entries = Entries::from([(key.to_owned(), value.to_owned())]);
            let warnings = out_of_bounds(&BrokerSettings::from_static(entries));
            assert_eq!(warnings.len(), count, "{key}={value}");
            assert!(warnings.iter().all(|it| it.0 == key), "{warnings:?}");
        }
    }

    #[test]
    fn a_group_has_kafkas_defaults_under_its_own_configs() {
        let config = ShareConfig::with(&[]);
        assert_eq!(
            (config.lock_ms, config.deliveries_max, config.locks_max),
            (30_000, 5, 2_000)
        );
        assert_eq!(
            (config.offset_reset, config.dead_letters),
            (OffsetReset::Latest, None)
        );
        let config = ShareConfig::with(&[
            ("share.auto.offset.reset", "by_duration:PT2m"),
            ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ]);
        assert_eq!(config.offset_reset, OffsetReset::ByDurationMs(120_000));
        assert_eq!(config.dead_letters.unwrap().required_prefix, "dlq.");
    }
}
