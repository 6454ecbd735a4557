//! Each core's effective settings, and the rules for `ringmain.core.LIST.KEY`.
//!
//! A key that lists the core overrides the node-wide key, whatever their layers, as a listener's key does in Kafka.
//! Among those that list it, the highest [layer](super::layers) wins, and within a layer the shortest list.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::broker::BrokerConfig;
use super::core_keys::{
    BY_CORE, COORDINATOR, CoreKey, DIRECT, NETWORK_IN, POLL, PRODUCER_STATE, TAIL_CACHE,
};
use super::cores::{CoreSelection, format_cores};
use super::layers::{BrokerSettings, Entries, Source};
use super::table::{self, Setting};
use super::value::InvalidValue;
use ringmain_base::compact::SortCompact;

#[cfg(test)]
mod tests;

/// Startup records the node's cores, and the keys that it fitted to the machine, as static entries. The table has no
/// rows for them, so they can be neither set nor described.
const FITTED_CORES: &str = "ringmain.fitted.cores";
const FITTED_KEYS: &str = "ringmain.fitted.keys";

/// One setting's effective value on a core.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EffectiveSetting {
    /// The node-wide key, such as `ringmain.poll.us`.
    pub name: String,
    pub value: u64,
    /// `broker`, `cluster-default`, `static`, `fitted` (a default that shrank to fit the memory) or `default`.
    pub source: String,
    /// The key that gives the value: `name`, or one such as `ringmain.core.0-3.poll.us`.
    pub key: String,
}

/// The typed settings of one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoreConfig {
    pub poll: Duration,
    pub tail_cache_bytes: usize,
    pub direct_bytes: usize,
    pub network_in_bytes: usize,
    pub coordinator_bytes: usize,
    pub producer_state_bytes: usize,
}

impl BrokerConfig {
    /// Returns the effective values on `core` of the settings that can differ between cores, sorted by name.
    pub fn effective_settings(&self, core: usize) -> Vec<EffectiveSetting> {
        let overrides = Overrides::of(&self.settings);
        let fitted = self.settings.static_entries.get(FITTED_KEYS);
        let is_fitted = |key| fitted.is_some_and(|keys| keys.split(',').any(|it| it == key));
        let describe = |name: &'static str| {
            let (key, value, source) = overrides.effective(name, core);
            let source = match source {
                Source::DynamicBroker => "broker",
                Source::DynamicDefaultBroker => "cluster-default",
                Source::StaticBroker if is_fitted(key) => "fitted",
                Source::StaticBroker => "static",
                Source::DynamicTopic | Source::Default => "default",
            };
            EffectiveSetting {
                name: name.to_owned(),
                value,
                source: source.to_owned(),
                key: key.to_owned(),
            }
        };
        BY_CORE.map(describe).into()
    }

    /// Parses the settings on each call, so cache the result.
    pub fn of_core(&self, core: usize) -> CoreConfig {
        let overrides = Overrides::of(&self.settings);
        let value = |name| overrides.listing(name, core).map(|it| it.1);
        let bytes = |name, node_wide| value(name).map_or(node_wide, |it| it as usize);
        CoreConfig {
            poll: value(POLL).map_or(self.poll, Duration::from_micros),
            tail_cache_bytes: bytes(TAIL_CACHE, self.tail_cache_bytes),
            direct_bytes: bytes(DIRECT, self.direct_bytes),
            network_in_bytes: bytes(NETWORK_IN, self.network_in_bytes),
            coordinator_bytes: bytes(COORDINATOR, self.groups.coordinator_bytes),
            producer_state_bytes: bytes(PRODUCER_STATE, self.producer_state_bytes),
        }
    }

    /// Returns a copy that records the node's cores, which must be ascending. Unpinned shards count as cores 0 and up.
    pub fn on_cores(&self, cores: &[usize]) -> Self {
        self.with_static(&Entries::from([(
            FITTED_CORES.to_owned(),
            format_cores(cores),
        )]))
    }

    /// Like [`Self::with_static`], and marks the entries as fitted to the machine.
    pub fn with_fitted(&self, fitted: &Entries) -> Self {
        let keys: Vec<&str> = fitted.keys().map(String::as_str).collect();
        let mut entries = fitted.clone();
        entries.insert(FITTED_KEYS.to_owned(), keys.join(","));
        self.with_static(&entries)
    }
}

impl BrokerSettings {
    /// The cores that this node runs on, ascending; `None` before [`BrokerConfig::on_cores`].
    pub fn running_cores(&self) -> Option<Vec<usize>> {
        match CoreSelection::parse(self.static_entries.get(FITTED_CORES)?) {
            Ok(CoreSelection::List(cores)) => Some(cores),
            _ => None,
        }
    }

    /// A sentence for each key of `entries` that lists a core which this node lacks.
    pub fn missing_cores(&self, entries: &Entries) -> Vec<String> {
        let Some(running) = self.running_cores() else {
            return Vec::new();
        };
        let describe = |(it, _): (CoreKey<'_>, &str)| {
            let mut missing = it.cores;
            missing.retain(|core| running.binary_search(core).is_err());
            (!missing.is_empty()).then(|| {
                format!(
                    "`{}` names core {}, but this broker runs on {}",
                    it.key,
                    format_cores(&missing),
                    format_cores(&running)
                )
            })
        };
        CoreKey::all_in(entries).filter_map(describe).collect()
    }
}

/// `ringmain.poll.us` for `ringmain.core.0-3.poll.us`, and `None` for a key without a list of cores.
pub fn node_wide_key(key: &str) -> Option<&'static str> {
    Some(CoreKey::parse(key)?.setting.name)
}

/// The keys with a list of cores, in order of precedence.
pub(super) struct Overrides<'a> {
    settings: &'a BrokerSettings,
    keys: Vec<(CoreKey<'a>, u64, Source)>,
}

impl<'a> Overrides<'a> {
    pub fn of(settings: &'a BrokerSettings) -> Self {
        let mut keys = Vec::new();
        for (source, entries) in settings.layers() {
            let valid = CoreKey::all_in(entries).filter_map(|(key, text)| {
                let value = number(key.setting, text)?;
                Some((key, value, source))
            });
            keys.extend(valid);
        }
        keys.sort_compact_by_key(|(key, _, source)| (source.code(), key.cores.len()));
        Self { settings, keys }
    }

    /// The value of a node-wide key, averaged over the node's cores and rounded up.
    pub(crate) fn mean(&self, name: &'static str) -> u64 {
        let is_overridden = self.keys.iter().any(|it| it.0.setting.name == name);
        match is_overridden
            .then(|| self.settings.running_cores())
            .flatten()
        {
            Some(cores) => {
                let values = cores.iter().map(|it| self.effective(name, *it).1);
                let sum = values.fold(0, u64::saturating_add);
                sum.div_ceil(cores.len() as u64)
            }
            None => self.node_wide(name).0,
        }
    }

    /// The key that gives `name` its value on `core`, the value, and the key's layer.
    fn effective(&self, name: &'static str, core: usize) -> (&'a str, u64, Source) {
        self.listing(name, core).unwrap_or_else(|| {
            let (value, source) = self.node_wide(name);
            (name, value, source)
        })
    }

    /// Like `effective`, but `None` unless a key lists the core.
    fn listing(&self, name: &str, core: usize) -> Option<(&'a str, u64, Source)> {
        let mut keys = self.keys.iter();
        keys.find(|(it, ..)| it.setting.name == name && it.cores.binary_search(&core).is_ok())
            .map(|(it, value, source)| (it.key, *value, *source))
    }

    fn node_wide(&self, name: &'static str) -> (u64, Source) {
        let explicit = self
            .settings
            .layers()
            .into_iter()
            .find_map(|(source, entries)| {
                let value = number(table::broker_setting(name)?, entries.get(name)?)?;
                Some((value, source))
            });
        let reader = self.settings.reader();
        explicit.unwrap_or_else(|| (reader.unsigned(name), Source::Default))
    }
}

/// Refuses two keys of one layer that give a core different values, unless one of the lists is shorter.
pub(super) fn check_overlaps(entries: &Entries) -> Result<(), InvalidValue> {
    let mut seen = BTreeMap::new();
    for (it, text) in CoreKey::all_in(entries) {
        let value = number(it.setting, text);
        for core in &it.cores {
            let place = (it.setting.name, it.cores.len(), *core);
            let (other, other_value) = *seen.entry(place).or_insert((it.key, value));
            if other_value != value {
                return Err(InvalidValue {
                    name: it.key.to_owned(),
                    value: text.to_owned(),
                    reason: format!(
                        "{other} gives core {core} another value, and neither list is shorter; \
                         take the core out of one of them"
                    ),
                });
            }
        }
    }
    Ok(())
}

fn number(setting: &Setting, text: &str) -> Option<u64> {
    u64::try_from(setting.parse(text).ok()?.as_integer()?).ok()
}
