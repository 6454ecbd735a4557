//! The broker settings that decide which records and committed offsets are deleted, and which of two values keeps more.
//!
//! Values are canonical texts, so equal values compare equal: `log.retention.hours=1` is `3600000`.
//!
//! Deliberately absent: the local retention of tiered topics, which removes only the local copy of uploaded records,
//! and the intervals of retention and compaction, which decide only when they run.

use super::layers::{BrokerSettings, Entries};
use super::table::{self, Synonym};
use super::value::Value;

pub const MIN_LAG: &str = "log.cleaner.min.compaction.lag.ms";
pub const MAX_LAG: &str = "log.cleaner.max.compaction.lag.ms";
const RETENTION_MS: &str = "log.retention.ms";
const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

pub const RETENTION_SETTINGS: [RetentionSetting; 8] = [
    RetentionSetting::new("log.cleaner.delete.retention.ms", Safest::Highest),
    RetentionSetting::new("log.cleaner.enable", Safest::False),
    RetentionSetting::new(MAX_LAG, Safest::Highest),
    RetentionSetting::new(MIN_LAG, Safest::Highest),
    RetentionSetting::new("log.cleanup.policy", Safest::CommonItems),
    RetentionSetting::new("log.retention.bytes", Safest::Highest),
    RetentionSetting::new(RETENTION_MS, Safest::Highest),
    RetentionSetting::new(OFFSETS_RETENTION, Safest::Highest),
];

#[derive(Debug, Clone, Copy)]
pub struct RetentionSetting {
    pub name: &'static str,
    safest: Safest,
}

#[derive(Debug, Clone, Copy)]
enum Safest {
    /// -1 is unlimited.
    Highest,
    False,
    /// `delete` and `compact` each remove records that the other keeps, so only a policy that both values have is safe.
    CommonItems,
}

impl RetentionSetting {
    const fn new(name: &'static str, safest: Safest) -> Self {
        Self { name, safest }
    }

    /// The value that `entries` give this setting under any of its names, or `None` if they give no valid one.
    pub fn value_in(&self, entries: &Entries) -> Option<String> {
        self.find(|setting| setting.parse(entries.get(setting.name)?).ok())
    }

    /// The value of the highest layer that has one.
    pub fn value_of(&self, settings: &BrokerSettings) -> String {
        let mut layers = settings.layers().into_iter();
        let value = layers.find_map(|(_, entries)| self.value_in(entries));
        value.unwrap_or_else(|| self.default_value())
    }

    pub fn default_value(&self) -> String {
        self.find(table::Setting::default_value).unwrap_or_default()
    }

    /// The value for a file that lacks the setting, while another broker's file is unknown and may keep more. Only the
    /// defaults that delete by age are suspended.
    pub fn cautious_default(&self) -> String {
        match self.name {
            RETENTION_MS => "-1".to_owned(),
            OFFSETS_RETENTION => i32::MAX.to_string(),
            _ => self.default_value(),
        }
    }

    /// The value that deletes only what each of the canonical `values` deletes. `None` if there are none.
    pub fn safest(&self, values: impl IntoIterator<Item = String>) -> Option<String> {
        let limit = |text: &String| text.parse::<u64>().unwrap_or(u64::MAX);
        let values = values.into_iter();
        match self.safest {
            Safest::Highest => values.max_by_key(limit),
            Safest::False => values.min_by_key(|it| it == "true"),
            Safest::CommonItems => values.reduce(|a, b| {
                let common = a
                    .split(',')
                    .filter(|item| b.split(',').any(|it| it == *item));
                common.collect::<Vec<_>>().join(",")
            }),
        }
    }

    /// Makes `entries` give this value. They stay as they were written if they give it already.
    pub fn set_in(&self, entries: &mut Entries, value: &str) {
        let default = self.default_value();
        if self.value_in(entries).as_ref().unwrap_or(&default) == value {
            return;
        }
        for synonym in self.synonyms() {
            entries.remove(synonym.name);
        }
        if value != default {
            entries.insert(self.name.to_owned(), value.to_owned());
        }
    }

    /// Highest precedence first.
    fn synonyms(&self) -> Vec<Synonym> {
        match self.name {
            RETENTION_MS => table::topic_synonyms("retention.ms").to_vec(),
            name => vec![Synonym { name, factor: 1 }],
        }
    }

    fn find(&self, value_of: impl Fn(&table::Setting) -> Option<Value>) -> Option<String> {
        self.synonyms().into_iter().find_map(|synonym| {
            Some(match value_of(table::broker_setting(synonym.name)?)? {
                Value::List(items) => {
                    let policies = ["compact", "delete"].into_iter();
                    let policies = policies.filter(|name| items.iter().any(|it| it == name));
                    policies.collect::<Vec<_>>().join(",")
                }
                value => match value.as_integer() {
                    Some(number) => number.saturating_mul(synonym.factor).max(-1).to_string(),
                    None => value.to_string(),
                },
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Entries {
        let pairs = text
            .split_whitespace()
            .map(|it| it.split_once('=').unwrap());
        pairs.map(|(key, it)| (key.into(), it.into())).collect()
    }

    #[test]
    fn the_safest_value_deletes_only_what_both_files_delete() {
        for (a, b, expected) in [
            ("log.retention.hours=-2", "", "log.retention.ms=-1"),
            ("log.retention.minutes=5", "", "log.retention.ms=604800000"),
            (
                "log.retention.ms=9 log.retention.hours=999",
                "log.retention.minutes=1",
                "log.retention.ms=60000",
            ),
            ("log.retention.bytes=0", "", "log.retention.bytes=-1"),
            (
                "log.retention.bytes=9",
                "log.retention.bytes=10",
                "log.retention.bytes=10",
            ),
            ("log.cleanup.policy=compact", "", "log.cleanup.policy="),
            (
                "log.cleanup.policy=delete,compact",
                "log.cleanup.policy=compact",
                "log.cleanup.policy=compact",
            ),
            ("log.cleaner.enable=FALSE", "", "log.cleaner.enable=false"),
            (
                "offsets.retention.minutes=60",
                "",
                "offsets.retention.minutes=10080",
            ),
        ] {
            let (name, value) = expected.split_once('=').unwrap();
            let setting = RETENTION_SETTINGS.iter().find(|it| it.name == name);
            let setting = setting.unwrap();
            let of_file = |text| setting.value_of(&BrokerSettings::from_static(file(text)));
            for files in [[a, b], [b, a]] {
                let safest = setting.safest(files.map(of_file));
                assert_eq!(safest.as_deref(), Some(value), "{files:?}");
                let mut entries = file(files[0]);
                setting.set_in(&mut entries, value);
                let settings = BrokerSettings::from_static(entries);
                assert_eq!(setting.value_of(&settings), value, "{files:?}");
            }
        }
    }
}
