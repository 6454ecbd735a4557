//! Which settings of a source's topic its mirror gets.

use std::sync::LazyLock;

use super::api::Note;
use ringmain_base::text::shortened;
use ringmain_client::TopicInfo;
use ringmain_client::configs::{ConfigSource, DescribedConfig};
use ringmain_cluster::controller::links::following::{SourceTopic, is_local_setting};
use ringmain_cluster::image::Overrides;
use ringmain_config::table::{Support, topic_setting};
use ringmain_config::{TopicDefaults, schema_registry};

/// These are copied even if the source has its default value, since defaults differ.
const EFFECTIVE_SETTINGS: [&str; 12] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.ms",
];
/// The source's defaults for these are copied only if its operator has changed them. Otherwise this cluster's tuning
/// stays.
const TUNED_SETTINGS: [&str; 4] = [
    "max.decompressed.message.bytes",
    "min.cleanable.dirty.ratio",
    "segment.bytes",
    "segment.jitter.ms",
];
/// The values of `message.format.version` for formats 0 and 1 begin with these.
const OLD_FORMAT_VERSIONS: [&str; 3] = ["0.8", "0.9", "0.10"];

/// Adds a note for each setting that is not copied.
pub(super) fn source_topic(
    topic: &TopicInfo,
    mut configs: Vec<DescribedConfig>,
    defaults: &TopicDefaults,
    notes: &mut Vec<Note>,
) -> SourceTopic {
    split_timestamp_limit(&mut configs);
    let mut settings = Overrides::new();
    for config in &configs {
        let (name, value) = (&config.name, config.value.as_deref().unwrap_or_default());
        match is_copied(name, value, config.source == ConfigSource::Topic, defaults) {
            Ok(true) => drop(settings.insert(name.clone(), value.to_owned())),
            Ok(false) => {}
            Err(reason) => {
                let subject = format!(
                    "{}: {}={}",
                    shortened(&topic.name),
                    shortened(name),
                    shortened(value)
                );
                notes.push(Note::new("setting", subject, reason));
            }
        }
    }
    for (switch, strategy) in schema_registry::TOPIC_SETTINGS {
        // With a different subject name strategy from the source's, validation would reject valid records.
        let is_lost = |it: &DescribedConfig| {
            it.name == strategy && is_changed(strategy, it.value.as_deref().unwrap_or_default())
        };
        if !settings.contains_key(strategy)
            && configs.iter().any(is_lost)
            && settings.remove(switch).is_some()
        {
            let subject = format!("{}: {switch}", shortened(&topic.name));
            notes.push(Note::new(
                "setting",
                subject,
                format!("its {strategy} does not carry over"),
            ));
        }
    }
    SourceTopic {
        name: topic.name.clone(),
        id: topic.id,
        partitions: topic.partitions.len(),
        replicas: topic.partitions.first().map_or(1, |it| it.replicas.len()),
        settings,
    }
}

/// Kafka 3.x has one limit for timestamps in the past and in the future. From 3.6 on there is one for each direction
/// too, which counts unless it is unlimited (KIP-937).
fn split_timestamp_limit(configs: &mut Vec<DescribedConfig>) {
    let place = configs
        .iter()
        .position(|it| it.name == "message.timestamp.difference.max.ms");
    let Some(both) = place.map(|at| configs.remove(at)) else {
        return;
    };
    let unlimited = Some(i64::MAX.to_string());
    for name in [
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
    ] {
        let inherited = DescribedConfig {
            name: name.to_owned(),
            ..both.clone()
        };
        match configs.iter_mut().find(|it| it.name == name) {
            Some(limit) if limit.value == unlimited && both.value != unlimited => {
                *limit = inherited
            }
            Some(_) => {}
            None => configs.push(inherited),
        }
    }
}

/// Whether the value differs from the built-in default.
fn is_changed(name: &str, value: &str) -> bool {
    static BUILT_IN: LazyLock<TopicDefaults> = LazyLock::new(TopicDefaults::default);
    let parsed = topic_setting(name).and_then(|it| it.parse(value).ok());
    parsed != BUILT_IN.effective(name, &Overrides::new())
}

/// Returns whether the mirror gets the setting as a topic override, or why it cannot.
fn is_copied(
    name: &str,
    value: &str,
    is_own: bool,
    defaults: &TopicDefaults,
) -> Result<bool, String> {
    if name == "message.format.version"
        && OLD_FORMAT_VERSIONS.iter().any(|it| value.starts_with(*it))
    {
        return Err("a link cannot copy records in a message format from before Kafka 0.11; raise it at the source".to_owned());
    }
    let is_of_registry = schema_registry::is_topic_setting(name);
    if is_of_registry && !defaults.has_schema_registry() {
        let reason = format!(
            "it needs the schema registry; set {} on all brokers",
            schema_registry::LISTEN
        );
        return if is_own { Err(reason) } else { Ok(false) };
    }
    let is_tuned = (is_of_registry || TUNED_SETTINGS.contains(&name)) && is_changed(name, value);
    if !is_own && !is_tuned && !EFFECTIVE_SETTINGS.contains(&name) {
        return Ok(false);
    }
    if is_local_setting(name) {
        return Err("replication, flushing, throttling, tiering and placement are set for each cluster; set it here with `ringmain topic alter`".to_owned());
    }
    let setting = topic_setting(name).ok_or("Ringmain has no such setting")?;
    if let Support::Inert(reason) | Support::Refused(reason) = setting.support {
        return Err(format!("it has no effect here: {reason}"));
    }
    let parsed = setting.parse(value).map_err(|it| it.to_string())?;
    Ok(is_own || defaults.effective(name, &Overrides::new()) != Some(parsed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_validation_carries_over_only_with_a_registry_and_its_strategy() {
        const RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
        let (switch, strategy) = schema_registry::TOPIC_SETTINGS[1];
        let topic = TopicInfo {
            name: "orders".to_owned(),
            id: ringmain_base::TopicId::ZERO,
            error_code: 0,
            is_internal: false,
            partitions: Vec::new(),
        };
        for (listen, source, class, carried, noted) in [
            ("", ConfigSource::Topic, RECORD_NAME, 0, 2),
            ("", ConfigSource::Default, RECORD_NAME, 0, 0),
            (":8081", ConfigSource::Topic, RECORD_NAME, 2, 0),
            (":8081", ConfigSource::Default, RECORD_NAME, 2, 0),
            (":8081", ConfigSource::Topic, "org.example.Strategy", 0, 2),
        ] {
            let defaults = TopicDefaults::from_broker(&ringmain_config::BrokerSettings {
                static_entries: [(schema_registry::LISTEN.to_owned(), listen.to_owned())].into(),
                ..Default::default()
            });
            let configs =
                [(switch, "true"), (strategy, class)].map(|(name, value)| DescribedConfig {
                    name: name.to_owned(),
                    value: Some(value.to_owned()),
                    source,
                    is_read_only: false,
                    is_sensitive: false,
                });
            let mut notes = Vec::new();
            let mirror = source_topic(&topic, configs.into(), &defaults, &mut notes);
            let found = (mirror.settings.len(), notes.len());
            assert_eq!(found, (carried, noted), "{listen} {source:?} {class}");
        }
    }

    #[test]
    fn the_timestamp_limit_of_kafka_3_holds_where_no_newer_one_does() {
        const MAX: i64 = i64::MAX;
        let described = |names: &[&str], values: &[i64]| -> Vec<DescribedConfig> {
            let configs = names
                .iter()
                .zip(values)
                .map(|(name, value)| DescribedConfig {
                    name: format!("message.timestamp.{name}.max.ms"),
                    value: Some(value.to_string()),
                    source: ConfigSource::Default,
                    is_read_only: false,
                    is_sensitive: false,
                });
            configs.collect()
        };
        for (values, expected) in [
            (&[MAX][..], [MAX, MAX]),
            (&[5], [5, 5]),
            (&[5, MAX, 7], [5, 7]),
            (&[MAX, 7, MAX], [7, MAX]),
        ] {
            let mut configs = described(&["difference", "after", "before"], values);
            split_timestamp_limit(&mut configs);
            assert_eq!(configs, described(&["after", "before"], &expected));
        }
    }

    #[test]
    fn own_settings_and_differing_defaults_carry_over() {
        for (name, value, is_own, expected) in [
            ("retention.ms", "604800000", false, Ok(false)),
            ("retention.ms", "604800000", true, Ok(true)),
            ("retention.ms", "-1", false, Ok(true)),
            ("segment.ms", "1", false, Ok(true)),
            ("segment.ms", "604800000", false, Ok(false)),
            ("segment.bytes", "2097152", false, Ok(true)),
            ("index.interval.bytes", "1", false, Ok(false)),
            (
                "message.format.version",
                "0.10.2-IV0",
                false,
                Err("cannot copy"),
            ),
            ("message.format.version", "3.0-IV1", false, Ok(false)),
            (
                "message.format.version",
                "3.0-IV1",
                true,
                Err("no such setting"),
            ),
            ("min.insync.replicas", "2", true, Err("for each cluster")),
            ("segment.bytes", "100", true, Err("1048576")),
        ] {
            match (
                is_copied(name, value, is_own, &TopicDefaults::default()),
                expected,
            ) {
                (Err(found), Err(part)) => assert!(found.contains(part), "{name}: {found}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok(), "{name}={value}"),
            }
        }
    }
}
