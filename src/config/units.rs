//! Units in setting values. They are converted on input, so every stored, replicated or described value is a plain
//! number.

use std::time::Duration;

use super::families;
use super::table::{self, Setting};
use super::value::{InvalidValue, Kind, Value};
use ringmain_base::units::{parse_bytes, parse_duration};

/// A setting's unit, derived from its name's suffix.
#[derive(Debug, Clone, Copy)]
enum Unit {
    Bytes,
    BytesPerSecond,
    Time(Duration, &'static str),
}

const UNITS: [(&str, Unit); 12] = [
    (".bytes", Unit::Bytes),
    (".buffer.size", Unit::Bytes),
    (".receive.size", Unit::Bytes),
    (".bytes.between.snapshots", Unit::Bytes),
    (".bytes.per.second", Unit::BytesPerSecond),
    (".throttled.rate", Unit::BytesPerSecond),
    (".us", Unit::Time(Duration::from_micros(1), "microseconds")),
    (".ms", Unit::Time(Duration::from_millis(1), "milliseconds")),
    (".seconds", Unit::Time(Duration::from_secs(1), "seconds")),
    (".secs", Unit::Time(Duration::from_secs(1), "seconds")),
    (".minutes", Unit::Time(Duration::from_secs(60), "minutes")),
    (".hours", Unit::Time(Duration::from_secs(3600), "hours")),
];

/// For the commands and the console, which convert units for Kafka's keys too. Unknown keys are left to the broker.
pub fn plain_topic_value(key: &str, text: &str) -> Result<String, InvalidValue> {
    table::topic_setting(key).map_or_else(|| Ok(text.to_owned()), |it| plain(key, it, text))
}

/// As [`plain_topic_value`].
pub fn plain_broker_value(key: &str, text: &str) -> Result<String, InvalidValue> {
    families::setting_of(key).map_or_else(|| Ok(text.to_owned()), |it| plain(key, it, text))
}

/// `text` as a plain number if it is a size or duration with a unit, and otherwise as it is. `key` names the setting
/// in the error.
pub(super) fn plain(key: &str, setting: &Setting, text: &str) -> Result<String, InvalidValue> {
    let max = match setting.kind {
        Kind::Short => i16::MAX as u128,
        Kind::Int => i32::MAX as u128,
        Kind::Long | Kind::Double => i64::MAX as u128,
        _ => return Ok(text.to_owned()),
    };
    let trimmed = text.trim();
    let has_unit = trimmed.starts_with(|it: char| it.is_ascii_digit())
        && trimmed.ends_with(char::is_alphabetic)
        && Value::parse(key, setting.kind, text).is_err();
    let unit = UNITS.iter().find(|(end, _)| setting.name.ends_with(end));
    let Some((_, unit)) = unit.filter(|_| has_unit) else {
        return Ok(text.to_owned());
    };
    let invalid = |reason: String| InvalidValue {
        name: key.to_owned(),
        value: text.to_owned(),
        reason,
    };
    match unit.count(trimmed).map_err(invalid)? {
        count if count > max => Err(invalid(format!("Value must be no more than {max}"))),
        count => Ok(count.to_string()),
    }
}

impl Unit {
    /// The error does not repeat `text`, which may come from a provider of secrets.
    fn count(self, text: &str) -> Result<u128, String> {
        let bytes = |text| {
            let reason = "Not a size; give bytes, or use a unit such as KiB, MiB, GiB, MB or GB";
            parse_bytes(text)
                .map(u128::from)
                .map_err(|_| reason.to_owned())
        };
        match self {
            Self::Bytes => bytes(text),
            Self::BytesPerSecond => bytes(text.strip_suffix("/s").unwrap_or(text)),
            Self::Time(unit, name) => {
                let duration = parse_duration(text).map_err(|_| {
                    format!("Not a duration; give {name}, or use a unit: us, ms, s, m, h, d or w")
                })?;
                match duration.as_nanos() % unit.as_nanos() {
                    0 => Ok(duration.as_nanos() / unit.as_nanos()),
                    _ => Err(format!("Not a whole number of {name}")),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(key: &str, text: &str) -> Result<String, String> {
        plain_broker_value(key, text).map_err(|it| it.reason)
    }

    #[test]
    fn a_unit_is_converted_to_that_of_the_setting() {
        for (key, text, expected) in [
            ("ringmain.tail.cache.bytes", "4GiB", "4294967296"),
            ("ringmain.poll.us", "1ms", "1000"),
            ("ringmain.scrub.bytes.per.second", "8MB/s", "8000000"),
            ("log.retention.ms", " 7d ", "604800000"),
            ("log.retention.hours", "7d", "168"),
            ("log.cleaner.dedupe.buffer.size", "1m", "1048576"),
            ("offsets.retention.minutes", "1m", "1"),
            // Left to the setting's own parser.
            ("log.retention.ms", "-1", "-1"),
            ("log.retention.ms", "soon", "soon"),
            ("log.cleaner.io.max.bytes.per.second", "1e6", "1e6"),
            ("num.partitions", "1k", "1k"),
            ("group.max.size", "1k", "1k"),
            ("broker.rack", "1m", "1m"),
        ] {
            assert_eq!(converted(key, text).as_deref(), Ok(expected), "{key}");
        }
    }

    #[test]
    fn a_wrong_unit_is_refused() {
        for (key, text, expected) in [
            ("log.retention.ms", "4GiB", "Not a duration"),
            ("log.retention.bytes", "7d", "Not a size"),
            ("log.retention.hours", "90m", "Not a whole number of hours"),
            ("message.max.bytes", "2GiB", "no more than 2147483647"),
        ] {
            let reason = converted(key, text).unwrap_err();
            assert!(reason.contains(expected), "{key}: {reason}");
        }
    }
}
