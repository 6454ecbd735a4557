//! The configs of one subscription to client metrics (KIP-714, resource type 16): altered, described and read.
//!
//! Compiling a pattern can take long, so altering checks only the form of `match`. [`Subscription::compile`] does the rest.

use super::alter::{self, AlterError, Change};
use super::describe::{DescribedSetting, DescribedSynonym, described, is_wanted};
use super::java_regex::JavaRegex;
use super::layers::{Entries, Source};
use super::table::Setting;
use super::table::client_metrics::ROWS;
use super::value::{Kind, Value};
use ringmain_base::text::shortened;

pub const INTERVAL: &str = "interval.ms";
pub const MATCH: &str = "match";
pub const METRICS: &str = "metrics";

/// Also the longest interval that a client is given, as in Kafka.
pub const INTERVAL_MS_DEFAULT: i32 = 300_000;

/// The size limit of one value. Exceeding this limit or the next returns INVALID_CONFIG.
const VALUE_BYTES_MAX: usize = 8 << 10;
const PATTERN_COMPILED_BYTES_MAX: usize = 1 << 20;

/// The client attributes that `match` can test.
pub(crate) const ATTRIBUTES: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

pub struct Subscription {
    pub metrics: Vec<String>,
    pub interval_ms: i32,
    /// In the order of [`ATTRIBUTES`].
    patterns: [Option<JavaRegex>; ATTRIBUTES.len()],
}

impl Subscription {
    /// May be slow, so it must not run on an executor or the quorum thread.
    pub fn compile(entries: &Entries) -> Result<Self, AlterError> {
        let mut patterns = ATTRIBUTES.map(|_| None);
        for item in list(entries, MATCH) {
            let (attribute, pattern) = split_match(&item)?;
            let compiled = JavaRegex::with_size_limit(pattern, PATTERN_COMPILED_BYTES_MAX);
            let compiled =
                compiled.map_err(|it| illegal_match(&item, &format!("The pattern {it}.")))?;
            // As in Kafka, the last pattern for an attribute wins.
            patterns[attribute] = Some(compiled);
        }
        Ok(Self {
            metrics: list(entries, METRICS),
            interval_ms: match own_value(entries, INTERVAL) {
                Some(Value::Int(interval_ms)) => interval_ms,
                _ => INTERVAL_MS_DEFAULT,
            },
            patterns,
        })
    }

    /// The values are in the order of [`ATTRIBUTES`]. A search that takes too long counts as a mismatch.
    pub fn matches(&self, values: [&str; ATTRIBUTES.len()]) -> bool {
        let mut pairs = self.patterns.iter().zip(values);
        pairs.all(|(pattern, value)| {
            pattern
                .as_ref()
                .is_none_or(|it| it.matches(value) == Ok(true))
        })
    }
}

/// AlterConfigs: the given entries replace all of the subscription's entries.
pub fn replace(given: &[(String, Option<String>)]) -> Result<Entries, AlterError> {
    alter::check_replacement(given)?;
    validate(alter::present(given))
}

/// IncrementalAlterConfigs on a subscription that has the `current` entries.
pub fn alter(current: &Entries, changes: &[Change]) -> Result<Entries, AlterError> {
    // Appending takes quadratic time.
    for change in changes {
        check_length(&change.name, change.value.as_deref().unwrap_or_default())?;
    }
    validate(alter::apply_changes(current, changes, |name, verb| {
        let list = setting(name).filter(|it| it.kind == Kind::List);
        list.ok_or_else(|| format!("Can't {verb} to {}, which is not a list.", shortened(name)))
    })?)
}

/// A subscription's own value is its only synonym and has the source "default", which the caller must correct.
pub fn describe(entries: &Entries, names: Option<&[String]>) -> Vec<DescribedSetting> {
    let describe = |row: &'static Setting| {
        let own = own_value(entries, row.name);
        let synonyms = own.iter().map(|value| DescribedSynonym {
            name: row.name,
            value: Some(value.to_string()),
            source: Source::Default,
        });
        let synonyms = synonyms.collect();
        described(row, own.or(row.default_value()).as_ref(), synonyms, false)
    };
    let wanted = ROWS.iter().filter(|row| is_wanted(row.name, names));
    wanted.map(describe).collect()
}

fn setting(name: &str) -> Option<&'static Setting> {
    ROWS.iter().find(|row| row.name == name)
}

/// Removes duplicates from a list.
fn own_value(entries: &Entries, name: &str) -> Option<Value> {
    let mut value = setting(name)?.parse(entries.get(name)?).ok()?;
    if let Value::List(items) = &mut value {
        let mut seen = std::collections::BTreeSet::new();
        items.retain(|item| seen.insert(item.clone()));
    }
    Some(value)
}

fn list(entries: &Entries, name: &str) -> Vec<String> {
    match own_value(entries, name) {
        Some(Value::List(items)) => items,
        _ => Vec::new(),
    }
}

fn validate(entries: Entries) -> Result<Entries, AlterError> {
    for (name, text) in &entries {
        let setting = setting(name).ok_or_else(|| {
            AlterError::InvalidRequest(format!(
                "Unknown client metrics configuration: {}; use {METRICS}, {INTERVAL} or {MATCH}",
                shortened(name)
            ))
        })?;
        check_length(name, text)?;
        let value = Value::parse(name, setting.kind, text)?;
        // Kafka uses different error codes for an out-of-range number and for a non-numeric value.
        (setting.validator.check(name, &value))
            .map_err(|error| AlterError::InvalidRequest(error.to_string()))?;
        if matches!(value, Value::List(items) if items.iter().any(String::is_empty)) {
            return Err(AlterError::InvalidConfig(format!(
                "The list {name} has an empty item; remove the extra comma."
            )));
        }
    }
    for item in list(&entries, MATCH) {
        split_match(&item)?;
    }
    Ok(entries)
}

fn check_length(name: &str, text: &str) -> Result<(), AlterError> {
    if text.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(AlterError::InvalidConfig(format!(
        "The value of {} may have {VALUE_BYTES_MAX} bytes at most; use several subscriptions.",
        shortened(name)
    )))
}

/// The position in [`ATTRIBUTES`], and the pattern.
fn split_match(item: &str) -> Result<(usize, &str), AlterError> {
    // Java's `split` drops empty parts at the end.
    let pair = item.trim_end_matches('=').split_once('=');
    let (name, pattern) = pair.filter(|(_, it)| !it.contains('=')).ok_or_else(|| {
        let advice =
            r"Write ATTRIBUTE=PATTERN, with \x3d for = and \x2c for a comma in the pattern.";
        illegal_match(item, advice)
    })?;
    let attribute = ATTRIBUTES.iter().position(|it| *it == name.trim_ascii());
    let attribute = attribute.ok_or_else(|| {
        illegal_match(
            item,
            &format!("The attributes are {}.", ATTRIBUTES.join(", ")),
        )
    })?;
    Ok((attribute, pattern.trim_ascii()))
}

fn illegal_match(item: &str, advice: &str) -> AlterError {
    let item = shortened(item);
    AlterError::InvalidConfig(format!("Illegal client matching pattern: {item}. {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matching(text: &str) -> Result<Subscription, AlterError> {
        Subscription::compile(&replace(&[(MATCH.to_owned(), Some(text.to_owned()))])?)
    }

    #[test]
    fn all_patterns_must_match_their_whole_attribute() {
        let client = [
            "id",
            "billing-1",
            "librdkafka",
            "2.12.1",
            "10.0.0.1",
            "4711",
        ];
        for (text, expected) in [
            ("", true),
            ("client_id=billing", false),
            ("client_id = billing-.*", true),
            ("client_id=billing-.*,client_software_name=apache.*", false),
            (
                r"client_software_version=2\..*,client_source_port=\d+",
                true,
            ),
            ("client_id=other,client_id=(?i)BILLING-1", true),
            ("client_id=(?!test).*", true),
        ] {
            assert_eq!(matching(text).unwrap().matches(client), expected, "{text}");
        }
    }

    #[test]
    fn costly_patterns_are_refused_or_given_up() {
        let long = format!("client_id={}", "a".repeat(VALUE_BYTES_MAX));
        let deep = format!("client_id={}a{}", "(".repeat(4000), ")".repeat(4000));
        for text in [r"client_id=(\p{L}{999}){999}", &long, &deep] {
            assert!(matches!(matching(text), Err(AlterError::InvalidConfig(_))));
        }
        let exponential = matching(r"client_id=(a|aa)*\1(?!a)b").unwrap();
        assert!(!exponential.matches(["", &"a".repeat(255), "", "", "", ""]));
    }

    #[test]
    fn the_default_interval_is_that_of_the_table() {
        let default = setting(INTERVAL).unwrap().default_value();
        assert_eq!(default, Some(Value::Int(INTERVAL_MS_DEFAULT)));
    }
}
