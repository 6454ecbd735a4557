//! The settings of the schema registry, and those by which a topic validates schema ids.

use super::broker::BrokerConfig;
use super::endpoint::Endpoint;
use super::error::Problem;
use super::layers::{BrokerSettings, Entries};
use super::security::SecuritySettings;
use super::tier::is_true;
use super::{cluster, listeners};
use ringmain_base::schema_ids::{SchemaValidation, SubjectStrategy};

pub const LISTEN: &str = "ringmain.schema.registry.listen";
/// A per-broker dynamic setting that a broker sets if it runs a registry.
pub const RUNNING: &str = "ringmain.schema.registry.running";
/// A setting of the registry's topic. It is metadata, so it outlasts a loss of the topic's records.
pub const USED_IDS: &str = "ringmain.schema.ids.used";
pub const SECURITY_LISTENER: &str = "ringmain.schema.registry.security.listener";
pub const CONSOLE_URL: &str = "ringmain.console.schema.registry.url";
const CONSOLE_USER_INFO: &str = "ringmain.console.schema.registry.basic.auth.user.info";
const CONSOLE_PREFIX: &str = "ringmain.console.schema.registry.";

/// For keys, then for values: the topic setting that turns validation on, and the one with its strategy.
pub const TOPIC_SETTINGS: [(&str, &str); 2] = [
    (
        "confluent.key.schema.validation",
        "confluent.key.subject.name.strategy",
    ),
    (
        "confluent.value.schema.validation",
        "confluent.value.subject.name.strategy",
    ),
];

const TOPIC_NAME: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
const TOPIC_RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
pub(super) const STRATEGY_CLASSES: [&str; 3] = [TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME];

/// An external registry, for the console of a node that runs none. It holds secrets, so it has no `Debug`.
pub struct ExternalRegistryConfig {
    pub url: String,
    /// `USER:PASSWORD`.
    pub user_info: Option<String>,
    pub tls: SecuritySettings,
}

impl BrokerConfig {
    pub fn external_schema_registry(&self) -> Option<ExternalRegistryConfig> {
        Some(ExternalRegistryConfig {
            url: text(&self.settings, CONSOLE_URL)?,
            user_info: user_info(&self.settings),
            tls: SecuritySettings::under_prefix(&self.settings, CONSOLE_PREFIX),
        })
    }
}

pub fn is_topic_setting(name: &str) -> bool {
    (TOPIC_SETTINGS.iter()).any(|(switch, strategy)| name == *switch || name == *strategy)
}

/// These settings have no broker defaults, so only the topic's overrides matter.
pub(crate) fn validation(overrides: &Entries) -> SchemaValidation {
    let [key, value] = TOPIC_SETTINGS.map(|(switch, strategy)| {
        is_true(overrides, switch).then(|| match overrides.get(strategy).map(|it| it.trim()) {
            Some(RECORD_NAME) => SubjectStrategy::RecordName,
            Some(TOPIC_RECORD_NAME) => SubjectStrategy::TopicRecordName,
            _ => SubjectStrategy::TopicName,
        })
    });
    SchemaValidation { key, value }
}

/// For a broker without a registry: rejects turning a topic's validation on. If validation is already on, other changes
/// are allowed.
pub fn check_change_without_registry(before: &Entries, after: &Entries) -> Result<(), String> {
    let mut switches = TOPIC_SETTINGS.iter().map(|(switch, _)| switch);
    match switches.find(|it| is_true(after, it) && !is_true(before, it)) {
        Some(switch) => Err(format!(
            "{switch} needs the schema registry, which this broker does not run. Set {LISTEN} on all brokers first."
        )),
        None => Ok(()),
    }
}

pub(super) fn is_set(settings: &BrokerSettings) -> bool {
    text(settings, LISTEN).is_some()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryConfig {
    /// `None` if this node runs no registry, which a dedicated controller never does.
    pub listen: Option<Endpoint>,
    /// The name of the listener whose security the registry has, if one is set.
    pub security_listener: Option<String>,
}

impl RegistryConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Result<Self, Problem> {
        let is_broker = cluster::has_broker_role(settings);
        let listen = endpoint(settings)?.filter(|_| is_broker);
        check_external(settings)?;
        let security_listener = text(settings, SECURITY_LISTENER);
        // A dedicated controller may share its file with brokers, whose listeners it lacks.
        if let Some(name) = security_listener.as_ref().filter(|_| is_broker) {
            listeners::client_listener_index(settings, SECURITY_LISTENER, name)?;
        }
        Ok(Self {
            listen,
            security_listener,
        })
    }
}

/// The messages leave the values out, since those may hold a password.
fn check_external(settings: &BrokerSettings) -> Result<(), Problem> {
    let is_url = |it: &str| it.starts_with("http://") || it.starts_with("https://");
    if text(settings, CONSOLE_URL).is_some_and(|it| !is_url(&it) || it.contains(['@', '?', ','])) {
        let sentence = format!(
            "must be one http or https URL, without credentials; give those as `{CONSOLE_USER_INFO}`"
        );
        return Err(Problem::unusable(CONSOLE_URL, sentence));
    }
    match user_info(settings) {
        Some(it) if !it.contains(':') => Err(Problem::unusable(
            CONSOLE_USER_INFO,
            "must be USER:PASSWORD",
        )),
        _ => Ok(()),
    }
}

fn user_info(settings: &BrokerSettings) -> Option<String> {
    let own = SecuritySettings::under_prefix(settings, "");
    own.get(CONSOLE_USER_INFO).map(str::to_owned)
}

fn endpoint(settings: &BrokerSettings) -> Result<Option<Endpoint>, Problem> {
    let parsed = text(settings, LISTEN).map(|text| text.parse());
    parsed.transpose().map_err(|problem| Problem::Endpoint {
        key: LISTEN.to_owned(),
        problem,
    })
}

fn text(settings: &BrokerSettings, key: &str) -> Option<String> {
    let text = settings.reader().text(key);
    text.filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::describe::describe_topic;

    fn entries(pairs: &[(&str, &str)]) -> Entries {
        pairs
            .iter()
            .map(|(name, text)| (name.to_string(), text.to_string()))
            .collect()
    }

    #[test]
    fn a_strategy_counts_only_where_validation_is_on() {
        let [(_, key_strategy), (switch, strategy)] = TOPIC_SETTINGS;
        for (class, expected) in [
            (TOPIC_NAME, SubjectStrategy::TopicName),
            (RECORD_NAME, SubjectStrategy::RecordName),
            (TOPIC_RECORD_NAME, SubjectStrategy::TopicRecordName),
        ] {
            let own = entries(&[(key_strategy, class), (switch, " TRUE"), (strategy, class)]);
            let found = validation(&own);
            assert_eq!((found.key, found.value), (None, Some(expected)));
        }
    }

    #[test]
    fn without_a_registry_only_turning_validation_on_is_refused() {
        for (switch, _) in TOPIC_SETTINGS {
            let (on, off) = (entries(&[(switch, "true")]), entries(&[(switch, "false")]));
            let error = check_change_without_registry(&off, &on).unwrap_err();
            assert!(error.contains(LISTEN), "{error}");
            for (before, after) in [(&on, &on), (&on, &off), (&Entries::new(), &off)] {
                assert_eq!(check_change_without_registry(before, after), Ok(()));
            }
        }
    }

    #[test]
    fn a_topic_is_described_with_only_those_that_it_has() {
        let (switch, _) = TOPIC_SETTINGS[0];
        let own = entries(&[(switch, "false")]);
        let described = describe_topic(&BrokerSettings::default(), &own, None);
        let names = described.iter().map(|it| it.name);
        assert_eq!(
            names.filter(|it| is_topic_setting(it)).collect::<Vec<_>>(),
            [switch]
        );
    }
}
