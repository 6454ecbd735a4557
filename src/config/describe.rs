//! DescribeConfigs (KIP-133, 226, 569): every setting of a topic or broker with its value, source and synonyms. Pure;
//! the handler only copies the result to the wire.

use std::collections::BTreeSet;

use super::alter::BrokerScope;
use super::layers::{BrokerSettings, Entries, Source};
use super::secrets::holds_secret;
use super::table::{self, Setting, UpdateMode};
use super::topic::TopicDefaults;
use super::value::{Kind, Value};
use super::{families, schema_registry};
use ringmain_base::compact::CollectCompact;

#[cfg(test)]
mod tests;

/// One setting in a DescribeConfigs response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedSetting {
    pub name: &'static str,
    /// As Kafka prints it; `None` where the setting is null, and for every secret.
    pub value: Option<String>,
    pub source: Source,
    pub is_sensitive: bool,
    pub read_only: bool,
    /// The values in order of precedence, the effective one first.
    pub synonyms: Vec<DescribedSynonym>,
    pub kind: Kind,
    pub documentation: String,
}

/// One entry in a setting's synonym chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedSynonym {
    pub name: &'static str,
    pub value: Option<String>,
    pub source: Source,
}

/// A topic's settings, by name. `names` limits them; `None` and an empty list mean all, and a
/// name that does not exist is left out, as in Kafka.
pub fn describe_topic(
    broker: &BrokerSettings,
    overrides: &Entries,
    names: Option<&[String]>,
) -> Vec<DescribedSetting> {
    let defaults = TopicDefaults::from_broker(broker);
    // Hide Confluent's names, because tools copy descriptions to Kafka or to an earlier release, which lack them.
    let is_hidden = |name| {
        table::is_internal(name)
            || schema_registry::is_topic_setting(name)
            || name == schema_registry::USED_IDS
    };
    table::topic_settings()
        .filter(|setting| is_wanted(setting.name, names))
        .filter(|setting| !is_hidden(setting.name) || overrides.contains_key(setting.name))
        .map(|setting| {
            let value = defaults.effective(setting.name, overrides);
            let mut synonyms = match table::topic_synonyms(setting.name).first() {
                Some(synonym) => broker_chain(broker, synonym.name),
                None => Vec::new(),
            };
            if overrides.contains_key(setting.name) {
                let own = DescribedSynonym {
                    name: setting.name,
                    value: printed(setting, value.as_ref()),
                    source: Source::DynamicTopic,
                };
                synonyms.insert(0, own);
            }
            described(setting, value.as_ref(), synonyms, false)
        })
        .collect()
}

/// This broker's settings, by name; `names` as in [`describe_topic`].
pub fn describe_broker(broker: &BrokerSettings, names: Option<&[String]>) -> Vec<DescribedSetting> {
    table::broker_settings()
        .filter(|setting| is_wanted(setting.name, names))
        .filter(|setting| !table::is_internal(setting.name) || broker.is_explicit(setting.name))
        .map(|setting| {
            let value = broker.value(setting.name);
            let synonyms = broker_chain(broker, setting.name);
            let read_only = setting.update == UpdateMode::ReadOnly;
            described(setting, value.as_ref(), synonyms, read_only)
        })
        .collect()
}

/// Describes the cluster-wide dynamic defaults only (the broker resource with the empty name).
pub fn describe_cluster_default(
    broker: &BrokerSettings,
    names: Option<&[String]>,
) -> Vec<DescribedSetting> {
    table::broker_settings()
        .filter(|setting| is_wanted(setting.name, names))
        .filter_map(|setting| {
            let text = broker.dynamic_default_entries.get(setting.name)?;
            let value = setting.parse(text).ok();
            let mut synonyms = broker_chain(broker, setting.name);
            synonyms.retain(|synonym| synonym.source == Source::DynamicDefaultBroker);
            let read_only = setting.update == UpdateMode::ReadOnly;
            Some(described(setting, value.as_ref(), synonyms, read_only))
        })
        .collect()
}

/// A key with a variable part, such as a listener's name.
pub struct DescribedFamilySetting {
    pub key: String,
    /// Described under the name without the prefix.
    pub described: DescribedSetting,
    /// How many of the leading synonyms belong to `key` itself.
    pub prefixed_synonyms: usize,
}

/// Describes the keys with a variable part that are set, sorted by name.
pub fn describe_families(
    broker: &BrokerSettings,
    scope: BrokerScope,
) -> Vec<DescribedFamilySetting> {
    let is_shown =
        |source| scope == BrokerScope::ThisBroker || source == Source::DynamicDefaultBroker;
    let mut layers = broker.layers().to_vec();
    layers.retain(|(source, _)| is_shown(*source));
    let keys: BTreeSet<&String> = layers
        .iter()
        .flat_map(|(_, it)| it.keys())
        .collect_compact();
    let describe = |key: &String| {
        let setting = families::member_setting(key)?;
        let texts = layers
            .iter()
            .filter_map(|(source, it)| Some((*source, it.get(key)?)));
        let value = texts.clone().find_map(|(_, it)| setting.parse(it).ok());
        let mut synonyms: Vec<_> = texts
            .map(|(source, text)| DescribedSynonym {
                name: setting.name,
                value: shown(setting, text),
                source,
            })
            .collect();
        let prefixed_synonyms = synonyms.len();
        let unprefixed = broker_chain(broker, setting.name).into_iter();
        synonyms.extend(unprefixed.filter(|it| is_shown(it.source)));
        let read_only = setting.update == UpdateMode::ReadOnly;
        Some(DescribedFamilySetting {
            key: key.clone(),
            described: described(setting, value.as_ref(), synonyms, read_only),
            prefixed_synonyms,
        })
    };
    keys.into_iter().filter_map(describe).collect()
}

pub(super) fn is_wanted(name: &str, names: Option<&[String]>) -> bool {
    match names {
        None | Some([]) => true,
        Some(names) => names.iter().any(|wanted| wanted == name),
    }
}

pub(super) fn described(
    setting: &'static Setting,
    value: Option<&Value>,
    synonyms: Vec<DescribedSynonym>,
    read_only: bool,
) -> DescribedSetting {
    let printed = printed(setting, value);
    DescribedSetting {
        name: setting.name,
        is_sensitive: setting.kind == Kind::Password || (value.is_some() && printed.is_none()),
        value: printed,
        source: synonyms
            .first()
            .map_or(Source::Default, |first| first.source),
        read_only,
        synonyms,
        kind: setting.kind,
        documentation: setting.documentation(),
    }
}

fn printed(setting: &Setting, value: Option<&Value>) -> Option<String> {
    shown(setting, &value?.to_string())
}

/// A secret is omitted entirely, because tools would write a masked value back.
fn shown(setting: &Setting, text: &str) -> Option<String> {
    let is_secret = setting.kind == Kind::Password
        || (holds_secret(setting, text) && table::broker_setting(setting.name).is_some());
    (!is_secret).then(|| text.to_owned())
}

/// Returns the values of a broker setting and its synonyms, highest layer first and the table's defaults last. The
/// texts are as they were given.
///
/// Kafka drops entries until one has the requested name. Where that would hide a value that the operator set
/// (`log.retention.hours` behind `retention.ms`), Ringmain keeps the entry, so that the reported source is correct.
pub(super) fn broker_chain(broker: &BrokerSettings, name: &'static str) -> Vec<DescribedSynonym> {
    let family: Vec<&'static Setting> = table::broker_synonyms(name)
        .into_iter()
        .filter_map(table::broker_setting)
        .collect();
    let mut chain = Vec::new();
    for (source, entries) in broker.layers() {
        for setting in &family {
            if let Some(text) = entries.get(setting.name) {
                chain.push(DescribedSynonym {
                    name: setting.name,
                    value: shown(setting, text),
                    source,
                });
            }
        }
    }
    for setting in family {
        if let Some(text) = setting.default {
            chain.push(DescribedSynonym {
                name: setting.name,
                value: shown(setting, text),
                source: Source::Default,
            });
        }
    }
    let is_hidden =
        |synonym: &DescribedSynonym| synonym.name != name && synonym.source == Source::Default;
    let hidden = chain
        .iter()
        .take_while(|synonym| is_hidden(synonym))
        .count();
    chain.split_off(hidden)
}
