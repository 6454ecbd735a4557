//! The settings table: the single source for parsing, describing, validating and documenting settings. Names, types,
//! defaults and limits are those of Kafka 4.4 (its `KafkaConfig` and `LogConfig` definitions). Ringmain's own settings
//! start with `ringmain.`.
//!
//! Deliberately absent: the settings that Kafka has removed. [`removed`] has advice for files that still contain them.

mod broker_cluster;
mod broker_coordinators;
mod broker_internal;
mod broker_log;
mod broker_network;
mod broker_security;
mod broker_tiered;
mod classes;
pub(super) mod client_metrics;
pub(super) mod group;
mod own;
mod reasons;
mod removed;
mod topic;

#[cfg(test)]
mod kafka_keys;
#[cfg(test)]
mod reference_page;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::validator::Validator;
use super::value::{InvalidValue, Kind, Value};
use ringmain_base::compact::CollectCompact;

pub(crate) use removed::removed;

/// Whether a broker setting may be changed while the broker runs (KIP-226).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Takes effect at the next start only.
    ReadOnly,
    /// May be set for one broker, not as the cluster's default.
    PerBroker,
    /// May be set for one broker and as the cluster's default.
    ClusterWide,
}

/// What Ringmain does with a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The setting works as documented.
    Effective,
    /// The setting is accepted but has no effect, for this reason.
    Inert(&'static str),
    /// Any value but the default is rejected, for this reason. Accepting it silently would imply behavior that does not
    /// exist.
    Refused(&'static str),
}

/// One row of the table: the definition of a setting.
#[derive(Debug)]
pub struct Setting {
    pub name: &'static str,
    pub kind: Kind,
    /// The default as Kafka prints it; `None` is Kafka's null.
    pub default: Option<&'static str>,
    pub(crate) validator: Validator,
    pub update: UpdateMode,
    pub support: Support,
    pub(super) summary: &'static str,
}

impl Setting {
    /// Parses `text`, and checks it against the setting's type and limits.
    pub fn parse(&self, text: &str) -> Result<Value, InvalidValue> {
        let value = Value::parse(self.name, self.kind, text)?;
        self.validator.check(self.name, &value)?;
        Ok(value)
    }

    /// The typed default. A test checks that every default parses.
    pub(crate) fn default_value(&self) -> Option<Value> {
        let text = self.default?;
        Some(self.parse(text).expect("the table's defaults are valid"))
    }

    /// Why a value of the right type is not accepted.
    pub(super) fn refusal(&self, value: &Value) -> Option<&'static str> {
        match (self.support, value) {
            (Support::Refused(reason), _) => {
                (self.default_value().as_ref() != Some(value)).then_some(reason)
            }
            (_, Value::Text(class)) => classes::refusal(self.name, class),
            _ => None,
        }
    }

    /// Returns the warning for an operator who sets this setting, if any.
    pub fn warning(&self) -> Option<String> {
        let name = self.name;
        match self.support {
            Support::Inert(reason) => Some(format!("`{name}` has no effect: {reason}")),
            Support::Effective | Support::Refused(_) => None,
        }
    }

    /// Returns the setting's description, with the reason if it has no effect.
    pub fn documentation(&self) -> String {
        match self.support {
            Support::Effective => self.summary.to_owned(),
            Support::Inert(reason) => {
                format!("{} Accepted without effect: {reason}.", self.summary)
            }
            Support::Refused(reason) => {
                format!("{} Only the default is accepted: {reason}.", self.summary)
            }
        }
    }
}

/// Builds rows from `[name, kind, default, validator, update, support, summary]`, so that each row fits on
/// two readable lines.
macro_rules! settings {
    ($([
        $name:literal, $kind:ident, $default:tt, $validator:expr,
        $update:ident, $support:expr, $summary:literal
    ],)*) => {{
        #[allow(unused_imports)]
        use crate::{
            table::{Support::*, UpdateMode},
            validator::Validator::*,
            value::Kind,
        };
        &[$(Setting {
            name: $name,
            kind: Kind::$kind,
            default: $crate::table::default_text!($default),
            validator: $validator,
            update: UpdateMode::$update,
            support: $support,
            summary: $summary,
        }),*]
    }};
}

macro_rules! default_text {
    (null) => {
        None
    };
    ($text:literal) => {
        Some($text)
    };
}

pub(crate) use {default_text, settings};

/// Every topic setting, by name.
pub(crate) fn topic_settings() -> impl Iterator<Item = &'static Setting> {
    TOPIC_INDEX.values().copied()
}

/// Every broker setting, by name.
pub fn broker_settings() -> impl Iterator<Item = &'static Setting> {
    BROKER_INDEX.values().copied()
}

pub fn topic_setting(name: &str) -> Option<&'static Setting> {
    TOPIC_INDEX.get(name).copied()
}

pub fn broker_setting(name: &str) -> Option<&'static Setting> {
    BROKER_INDEX.get(name).copied()
}

/// Kafka reads these without a definition in `KafkaConfig`.
pub const UNDEFINED: [&str; 5] = [
    "allow.everyone.if.no.acl.found",
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "super.users",
];

/// Whether descriptions leave this broker, topic or group setting out unless it is set, as Kafka's do.
pub(super) fn is_internal(name: &str) -> bool {
    matches!(name, "internal.segment.bytes" | "ringmain.test.overload")
        || UNDEFINED.contains(&name)
        || broker_internal::ROWS
            .iter()
            .any(|it| it.name == name || it.name.strip_prefix("group.") == Some(name))
}

/// A broker setting that gives the default of a topic setting, with the factor from its unit to
/// the topic setting's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Synonym {
    pub name: &'static str,
    pub factor: i64,
}

const MINUTE_MS: i64 = 60 * 1000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// Returns the broker synonyms of a topic setting, highest precedence first (Kafka's `ServerTopicConfigSynonyms`).
/// Empty for settings that exist only on topics.
pub(crate) fn topic_synonyms(topic_setting: &str) -> &'static [Synonym] {
    macro_rules! synonyms {
        ($($name:literal $(* $factor:expr)?),+) => {
            const { &[$(Synonym { name: $name, factor: 1 $(* $factor)? }),+] }
        };
    }
    match topic_setting {
        "cleanup.policy" => synonyms!("log.cleanup.policy"),
        "compression.gzip.level" => synonyms!("compression.gzip.level"),
        "compression.lz4.level" => synonyms!("compression.lz4.level"),
        "compression.type" => synonyms!("compression.type"),
        "compression.zstd.level" => synonyms!("compression.zstd.level"),
        "delete.retention.ms" => synonyms!("log.cleaner.delete.retention.ms"),
        "file.delete.delay.ms" => synonyms!("log.segment.delete.delay.ms"),
        "flush.messages" => synonyms!("log.flush.interval.messages"),
        "flush.ms" => synonyms!("log.flush.interval.ms", "log.flush.scheduler.interval.ms"),
        "index.interval.bytes" => synonyms!("log.index.interval.bytes"),
        "local.retention.bytes" => synonyms!("log.local.retention.bytes"),
        "local.retention.ms" => synonyms!("log.local.retention.ms"),
        "max.compaction.lag.ms" => synonyms!("log.cleaner.max.compaction.lag.ms"),
        "max.decompressed.message.bytes" => synonyms!("max.decompressed.message.bytes"),
        "max.message.bytes" => synonyms!("message.max.bytes"),
        "message.timestamp.after.max.ms" => synonyms!("log.message.timestamp.after.max.ms"),
        "message.timestamp.before.max.ms" => synonyms!("log.message.timestamp.before.max.ms"),
        "message.timestamp.type" => synonyms!("log.message.timestamp.type"),
        "min.cleanable.dirty.ratio" => synonyms!("log.cleaner.min.cleanable.ratio"),
        "min.compaction.lag.ms" => synonyms!("log.cleaner.min.compaction.lag.ms"),
        "min.insync.replicas" => synonyms!("min.insync.replicas"),
        "preallocate" => synonyms!("log.preallocate"),
        "remote.copy.lag.bytes" => synonyms!("log.remote.copy.lag.bytes"),
        "remote.copy.lag.ms" => synonyms!("log.remote.copy.lag.ms"),
        "retention.bytes" => synonyms!("log.retention.bytes"),
        "retention.ms" => synonyms!(
            "log.retention.ms",
            "log.retention.minutes" * MINUTE_MS,
            "log.retention.hours" * HOUR_MS
        ),
        "ringmain.leader.racks" => synonyms!("ringmain.leader.racks"),
        "segment.bytes" => synonyms!("log.segment.bytes"),
        "segment.index.bytes" => synonyms!("log.index.size.max.bytes"),
        "segment.jitter.ms" => {
            synonyms!("log.roll.jitter.ms", "log.roll.jitter.hours" * HOUR_MS)
        }
        "segment.ms" => synonyms!("log.roll.ms", "log.roll.hours" * HOUR_MS),
        "unclean.leader.election.enable" => synonyms!("unclean.leader.election.enable"),
        _ => &[],
    }
}

/// Returns a broker setting and its synonyms, highest precedence first (Kafka's `brokerConfigSynonyms`).
pub(crate) fn broker_synonyms(name: &'static str) -> Vec<&'static str> {
    let family: &[&'static str] = match name {
        "log.roll.ms" | "log.roll.hours" => &["log.roll.ms", "log.roll.hours"],
        "log.roll.jitter.ms" | "log.roll.jitter.hours" => {
            &["log.roll.jitter.ms", "log.roll.jitter.hours"]
        }
        "log.flush.interval.ms" => &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
        "log.retention.ms" | "log.retention.minutes" | "log.retention.hours" => &[
            "log.retention.ms",
            "log.retention.minutes",
            "log.retention.hours",
        ],
        _ => return vec![name],
    };
    family.to_vec()
}

/// Suggests a broker setting for `unknown`: the broker synonym if `unknown` is a topic setting, or else the nearest
/// name by edit distance, if one is close enough.
pub(crate) fn nearest_broker_setting(unknown: &str) -> Option<&'static str> {
    if let Some(synonym) = topic_synonyms(unknown).first() {
        return Some(synonym.name);
    }
    nearest(unknown, broker_settings())
}

/// The known topic setting that `unknown` was probably meant to be.
pub(crate) fn nearest_topic_setting(unknown: &str) -> Option<&'static str> {
    let by_broker_name = topic_settings().find(|setting| {
        topic_synonyms(setting.name)
            .iter()
            .any(|synonym| synonym.name == unknown)
    });
    match by_broker_name {
        Some(setting) => Some(setting.name),
        None => nearest(unknown, topic_settings()),
    }
}

fn nearest(
    unknown: &str,
    settings: impl Iterator<Item = &'static Setting>,
) -> Option<&'static str> {
    ringmain_base::text::nearest_name(unknown, settings.map(|setting| setting.name))
}

type Index = BTreeMap<&'static str, &'static Setting>;

static TOPIC_INDEX: LazyLock<Index> = LazyLock::new(|| index(&[topic::ROWS]));

static BROKER_INDEX: LazyLock<Index> = LazyLock::new(|| index(&BROKER_ROWS));

const BROKER_ROWS: [&[Setting]; 8] = [
    own::ROWS,
    broker_cluster::ROWS,
    broker_log::ROWS,
    broker_network::ROWS,
    broker_coordinators::ROWS,
    broker_security::ROWS,
    broker_tiered::ROWS,
    broker_internal::ROWS,
];

fn index(tables: &[&'static [Setting]]) -> Index {
    tables
        .iter()
        .flat_map(|rows| rows.iter())
        .map(|setting| (setting.name, setting))
        .collect_compact()
}
