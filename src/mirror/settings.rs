//! Which settings of a source's topic its mirror gets.

use super::api::Note;
use crate::base::text::shortened;
use crate::client::TopicInfo;
use crate::client::configs::{ConfigSource, DescribedConfig};
use crate::cluster::controller::links::following::{SourceTopic, is_local_setting};
use crate::cluster::image::Overrides;
use crate::config::TopicDefaults;
use crate::config::table::{Support, topic_setting};

/// These carry over also where the source has them by default, since defaults differ.
const EFFECTIVE_SETTINGS: [&str; 11] = [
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
];

/// What does not carry over gets a note.
pub(super) fn source_topic(
    topic: &TopicInfo,
    configs: &[DescribedConfig],
    defaults: &TopicDefaults,
    notes: &mut Vec<Note>,
) -> SourceTopic {
    let mut settings = Overrides::new();
    for config in configs {
        let (name, value) = (&config.name, config.value.as_deref().unwrap_or_default());
        match carries_over(name, value, config.source == ConfigSource::Topic, defaults) {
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
    SourceTopic {
        name: topic.name.clone(),
        id: topic.id,
        partitions: topic.partitions.len(),
        replicas: topic.partitions.first().map_or(1, |it| it.replicas.len()),
        settings,
    }
}

/// Whether the mirror gets the setting as its own, or why it cannot.
fn carries_over(
    name: &str,
    value: &str,
    is_own: bool,
    defaults: &TopicDefaults,
) -> Result<bool, String> {
    if !is_own && !EFFECTIVE_SETTINGS.contains(&name) {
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
    fn own_settings_and_differing_defaults_carry_over() {
        for (name, value, is_own, expected) in [
            ("retention.ms", "604800000", false, Ok(false)),
            ("retention.ms", "604800000", true, Ok(true)),
            ("retention.ms", "-1", false, Ok(true)),
            ("segment.ms", "1", false, Ok(false)),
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
                carries_over(name, value, is_own, &TopicDefaults::default()),
                expected,
            ) {
                (Err(found), Err(part)) => assert!(found.contains(part), "{name}: {found}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok(), "{name}={value}"),
            }
        }
    }
}
