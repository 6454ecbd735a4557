//! Core pools as they are configured: `ringmain.pool.NAME.cores`, `ringmain.pool.NAME.listeners`, and a topic's
//! `ringmain.pool`. `cluster::pools` applies them to a node's cores.

use std::collections::BTreeMap;

use super::cores::{CoreSelection, InvalidCores};
use super::families::Family;
use super::layers::{BrokerSettings, Entries};
use super::table::{Setting, settings};

/// The topic setting.
pub const TOPIC_POOL: &str = "ringmain.pool";
pub const PINNED: &str = "ringmain.placement.pinned";

pub const CORES_MIN: &str = "ringmain.placement.cores.min";
const PREFIX: &str = "ringmain.pool.";
const NAME_BYTES_MAX: usize = 64;
pub(super) const NAME_RULE: &str =
    "a pool's name has 1 to 64 lower-case letters, digits, `_` and `-`";

/// In the order of [`PoolKey`].
const ROWS: &[Setting] = settings! {
    ["ringmain.pool.NAME.cores", List, "", PoolCores, ClusterWide, Effective,
      "The cores of a pool, such as `2-3` or `2,6`. They run only the pool's topics and listeners."],
    ["ringmain.pool.NAME.listeners", List, "", Any, ClusterWide, Effective,
      "The listeners whose connections run on the pool's cores."],
};

pub(super) const FAMILY: Family = Family {
    prefix: PREFIX,
    setting_of: |key| {
        let (name, key) = PoolKey::parse(key)?;
        is_name(name).then(|| &ROWS[key as usize])
    },
    identity: str::to_owned,
    advice: |key| match PoolKey::parse(key) {
        Some(_) => NAME_RULE,
        None => {
            "is no setting of a pool; write `ringmain.pool.NAME.cores` or `ringmain.pool.NAME.listeners`"
        }
    },
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolSettings {
    /// Ascending. If empty, the pool does not exist on this node.
    pub cores: Vec<usize>,
    /// In upper case.
    pub listeners: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolKey {
    Cores,
    Listeners,
}

impl PoolKey {
    /// Returns the pool's name, which may be invalid, and the kind of key.
    pub fn parse(key: &str) -> Option<(&str, Self)> {
        match key.strip_prefix(PREFIX)?.rsplit_once('.')? {
            (name, "cores") => Some((name, Self::Cores)),
            (name, "listeners") => Some((name, Self::Listeners)),
            _ => None,
        }
    }
}

pub(super) fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// An empty list is valid: it overrides a pool that a lower layer defines.
pub(super) fn parse_cores(text: &str) -> Result<Vec<usize>, String> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    match CoreSelection::parse(text) {
        Ok(CoreSelection::List(cores)) => Ok(cores),
        Ok(CoreSelection::All) => {
            Err("a pool cannot have all cores; give a list such as `2-3`".to_owned())
        }
        Err(InvalidCores::Syntax(text)) => Err(format!(
            "expects a list such as `0`, `0-3` or `0,2`, found `{text}`"
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the pool that a topic's overrides name.
pub fn pool_of_topic(overrides: &Entries) -> Option<&str> {
    Some(overrides.get(TOPIC_POOL)?.trim()).filter(|name| !name.is_empty())
}

/// Builds the pools by name. Later entries override earlier ones, and invalid entries are skipped.
pub fn from_entries<'a>(
    entries: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<String, PoolSettings> {
    let mut pools = BTreeMap::<String, PoolSettings>::new();
    for (key, text) in entries {
        let Some((name, key)) = PoolKey::parse(key).filter(|it| is_name(it.0)) else {
            continue;
        };
        let pool = pools.entry(name.to_owned()).or_default();
        match key {
            PoolKey::Cores if let Ok(cores) = parse_cores(text) => pool.cores = cores,
            PoolKey::Cores => {}
            PoolKey::Listeners => {
                let names = text.split(',').map(str::trim).filter(|it| !it.is_empty());
                pool.listeners = names.map(str::to_ascii_uppercase).collect();
            }
        }
    }
    pools
}

pub(super) fn parse_cores_min(text: &str) -> Option<usize> {
    match text.trim() {
        text if text.eq_ignore_ascii_case("all") => Some(usize::MAX),
        text => text.parse().ok().filter(|it| *it > 0),
    }
}

impl BrokerSettings {
    pub fn pools(&self) -> BTreeMap<String, PoolSettings> {
        let entries = self.layers().into_iter().rev().flat_map(|(_, it)| it);
        from_entries(entries.map(|(key, text)| (key.as_str(), text.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{families, table};

    #[test]
    fn bad_keys_and_values_are_refused_with_the_rule() {
        let cores = families::setting_of("ringmain.pool.low-latency_1.cores").unwrap();
        let topic = table::topic_setting(TOPIC_POOL).unwrap();
        for (setting, text) in [(cores, "0, 2-3"), (cores, ""), (topic, "a-1"), (topic, "")] {
            assert!(setting.parse(text).is_ok(), "{text}");
        }
        for (setting, text, reason) in [
            (cores, "all", "cannot have all cores"),
            (cores, "3-1", "runs backwards"),
            (cores, "two", "expects a list such as"),
            (topic, "Fast", NAME_RULE),
            (topic, "a,b", NAME_RULE),
        ] {
            let error = setting.parse(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
        for (key, advice) in [
            ("ringmain.pool.a.b.cores", NAME_RULE),
            ("ringmain.pool..cores", NAME_RULE),
            ("ringmain.pool.a.core", "is no setting of a pool"),
        ] {
            assert!(families::setting_of(key).is_none(), "{key}");
            assert!(families::advice(key).unwrap().contains(advice), "{key}");
        }
    }

    #[test]
    fn each_key_of_a_pool_comes_from_the_highest_layer_that_has_it() {
        let entries = |pairs: &[(&str, &str)]| -> Entries {
            let entry = |(key, text): &(&str, &str)| (format!("{PREFIX}{key}"), (*text).to_owned());
            pairs.iter().map(entry).collect()
        };
        let settings = BrokerSettings {
            static_entries: entries(&[("a.cores", "0"), ("a.listeners", "one, Two")]),
            dynamic_default_entries: entries(&[("a.cores", "1"), ("b.cores", "2")]),
            dynamic_broker_entries: entries(&[
                ("a.cores", "3-4"),
                ("b.cores", ""),
                ("C.cores", "5"),
            ]),
        };
        let a = PoolSettings {
            cores: vec![3, 4],
            listeners: vec!["ONE".to_owned(), "TWO".to_owned()],
        };
        let expected = [
            ("a".to_owned(), a),
            ("b".to_owned(), PoolSettings::default()),
        ];
        assert_eq!(settings.pools(), expected.into());
    }
}
