//! Converts logical types between their stored values and human-readable strings.
//!
//! As the specification asks, a logical type that is unknown or invalid is ignored.

use std::fmt;

use jiff::SignedDuration;
use num_bigint::{BigInt, Sign};
use uuid::Uuid;

use super::types::{Kind, Shape};
use super::wire::{Input, Writer};
use crate::decimal::{self, Decimal};
use crate::json::Json;
use crate::limits::DECIMAL_DIGITS_MAX;
use crate::time;

/// The logical types of `int` and `long` are counts, and the others are bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Logical {
    Count(Clock, Unit),
    Decimal {
        precision: usize,
        scale: usize,
    },
    /// The unscaled value as `bytes`, then the scale as an `int`.
    BigDecimal,
    Uuid,
    /// Months, days and milliseconds, each an unsigned little-endian number of 32 bits.
    Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Clock {
    Date,
    TimeOfDay,
    Instant,
    Local,
}

/// The discriminant is the unit's length in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i64)]
pub(super) enum Unit {
    Days = 86_400_000_000_000,
    Millis = 1_000_000,
    Micros = 1_000,
    Nanos = 1,
}

const EPOCH_DAY: &str = "1970-01-01T";
const MIDNIGHT: &str = "T00:00:00";

impl Logical {
    /// `json` is the type's definition.
    pub fn of(kind: Kind, shape: &Shape, json: &Json) -> Option<Self> {
        use {Clock::*, Unit::*};
        Some(match (json.get("logicalType")?.as_str()?, kind, shape) {
            ("date", Kind::Int, _) => Self::Count(Date, Days),
            ("time-millis", Kind::Int, _) => Self::Count(TimeOfDay, Millis),
            ("time-micros", Kind::Long, _) => Self::Count(TimeOfDay, Micros),
            ("timestamp-millis", Kind::Long, _) => Self::Count(Instant, Millis),
            ("timestamp-micros", Kind::Long, _) => Self::Count(Instant, Micros),
            ("timestamp-nanos", Kind::Long, _) => Self::Count(Instant, Nanos),
            ("local-timestamp-millis", Kind::Long, _) => Self::Count(Local, Millis),
            ("local-timestamp-micros", Kind::Long, _) => Self::Count(Local, Micros),
            ("local-timestamp-nanos", Kind::Long, _) => Self::Count(Local, Nanos),
            ("decimal", Kind::Bytes | Kind::Fixed, _) => Self::decimal(shape, json)?,
            ("big-decimal", Kind::Bytes, _) => Self::BigDecimal,
            ("uuid", Kind::String, _) | ("uuid", _, Shape::Fixed(16)) => Self::Uuid,
            ("duration", _, Shape::Fixed(12)) => Self::Duration,
            _ => return None,
        })
    }

    fn decimal(shape: &Shape, json: &Json) -> Option<Self> {
        let number = |value: &Json| match value {
            Json::Number(text) => text.parse::<u32>().ok().map(|it| it as usize),
            _ => None,
        };
        let precision = number(json.get("precision")?)?;
        let scale = json.get("scale").map_or(Some(0), number)?;
        let precision_max = match shape {
            Shape::Fixed(size) => ((8.0 * *size as f64 - 1.0) * std::f64::consts::LOG10_2) as usize,
            _ => usize::MAX,
        };
        ((1..=precision_max).contains(&precision) && scale <= precision)
            .then_some(Self::Decimal { precision, scale })
    }

    pub(crate) fn is_decimal(self) -> bool {
        matches!(self, Self::Decimal { .. } | Self::BigDecimal)
    }

    /// `None` for a count that has no such spelling, and is shown as a number.
    pub(crate) fn print_count(self, count: i64) -> Option<String> {
        let Self::Count(clock, unit) = self else {
            return None;
        };
        let nanos = i128::from(count) * unit as i128;
        let text = time::print(SignedDuration::try_from_nanos_i128(nanos)?)?;
        match clock {
            Clock::Date => text.strip_suffix(MIDNIGHT).map(str::to_owned),
            Clock::TimeOfDay => text.strip_prefix(EPOCH_DAY).map(str::to_owned),
            Clock::Instant => Some(text + "Z"),
            Clock::Local => Some(text),
        }
    }

    /// `None` also if the text is more precise than the unit.
    pub(crate) fn parse_count(self, text: &str) -> Option<i64> {
        let Self::Count(clock, unit) = self else {
            return None;
        };
        let since_epoch = match clock {
            Clock::Date => time::parse_local(&[text, MIDNIGHT].concat()),
            Clock::TimeOfDay => time::parse_local(&[EPOCH_DAY, text].concat()),
            Clock::Instant => time::parse_instant(text),
            Clock::Local => time::parse_local(text),
        };
        let nanos = since_epoch?.as_nanos();
        let count = i64::try_from(nanos / unit as i128).ok();
        count.filter(|_| nanos % unit as i128 == 0)
    }

    pub(crate) fn allows_count(self, count: i64) -> bool {
        match self {
            Self::Count(Clock::TimeOfDay, unit) => {
                (0..Unit::Days as i64 / unit as i64).contains(&count)
            }
            _ => true,
        }
    }

    /// `None` if the bytes are malformed, or a decimal has too many bytes. A decimal that merely exceeds its precision
    /// is shown.
    pub fn print_bytes(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Decimal { scale, .. } => print_decimal(bytes, scale as i64),
            Self::BigDecimal => {
                let mut input = Input(bytes);
                let unscaled = input.bytes().ok()?;
                let scale = i32::try_from(input.long().ok()?).ok()?;
                print_decimal(unscaled, scale.into()).filter(|_| input.0.is_empty())
            }
            Self::Uuid => Some(Uuid::from_slice(bytes).ok()?.to_string()),
            Self::Duration => print_duration(bytes),
            Self::Count(..) => None,
        }
    }

    /// A decimal has as few bytes as possible.
    pub fn parse_bytes(self, text: &str) -> Option<Vec<u8>> {
        match self {
            _ if self.is_decimal() && !decimal::is_number(text) => None,
            Self::Decimal { precision, scale } => {
                let digits_max = precision.min(DECIMAL_DIGITS_MAX);
                twos_complement(&Decimal::new(text).unscaled(scale, digits_max)?)
            }
            Self::BigDecimal => parse_big_decimal(text),
            // The library also accepts spellings that RFC 4122 does not.
            Self::Uuid if text.len() == 36 => Some(Uuid::try_parse(text).ok()?.as_bytes().to_vec()),
            Self::Duration => parse_duration(text),
            Self::Uuid | Self::Count(..) => None,
        }
    }

    pub(crate) fn allows_bytes(self, bytes: &[u8]) -> bool {
        (self.print_bytes(bytes)).is_some_and(|it| self.parse_bytes(&it).is_some())
    }
}

/// For messages: what a value must look like.
impl fmt::Display for Logical {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Count(clock, unit) => {
                let fraction = match unit {
                    Unit::Days => return f.write_str("a date such as \"2030-01-31\""),
                    Unit::Millis => ".000",
                    Unit::Micros => ".000000",
                    Unit::Nanos => ".000000000",
                };
                let (name, day, zone) = match clock {
                    Clock::Instant => ("a time with a zone", "2030-01-31T", "Z"),
                    Clock::Local => ("a time without a zone", "2030-01-31T", ""),
                    Clock::Date | Clock::TimeOfDay => ("a time of day", "", ""),
                };
                write!(
                    f,
                    "{name}, at most as precise as \"{day}12:00:00{fraction}{zone}\""
                )
            }
            Self::Decimal { precision, scale } => {
                let whole = precision.min(DECIMAL_DIGITS_MAX).saturating_sub(scale);
                write!(
                    f,
                    "a decimal with at most {whole} digits before the point and {scale} after it"
                )
            }
            Self::BigDecimal => write!(f, "a decimal with at most {DECIMAL_DIGITS_MAX} digits"),
            Self::Uuid => write!(f, "a UUID such as \"{}\"", Uuid::nil()),
            Self::Duration => f.write_str("a duration such as \"P1M2DT3H4M5.006S\""),
        }
    }
}

fn print_decimal(unscaled: &[u8], scale: i64) -> Option<String> {
    let unscaled = BigInt::from_signed_bytes_be(unscaled);
    // A digit takes less than four bits.
    if unscaled.bits() > 4 * DECIMAL_DIGITS_MAX as u64 {
        return None;
    }
    let (is_negative, digits) = (
        unscaled.sign() == Sign::Minus,
        unscaled.magnitude().to_string(),
    );
    Some(decimal::spell_with_zeros(
        is_negative,
        &digits,
        -scale,
        DECIMAL_DIGITS_MAX as i64,
    ))
}

fn twos_complement(integer: &str) -> Option<Vec<u8>> {
    Some(integer.parse::<BigInt>().ok()?.to_signed_bytes_be())
}

/// The scale is the one that is written: `1.50` differs from `1.5`.
fn parse_big_decimal(text: &str) -> Option<Vec<u8>> {
    let (digits, exponent) = decimal::split(text);
    let scale = i32::try_from(-exponent)
        .ok()
        .filter(|_| digits.len() <= DECIMAL_DIGITS_MAX)?;
    let sign = if text.starts_with('-') { "-" } else { "" };
    let mut out = Writer::default();
    out.bytes(&twos_complement(&format!("{sign}0{digits}"))?);
    out.long(scale.into());
    Some(out.0)
}

fn print_duration(bytes: &[u8]) -> Option<String> {
    let parts: [[u8; 4]; 3] = bytes.as_chunks().0.try_into().ok()?;
    let [months, days, millis] = parts.map(u32::from_le_bytes);
    let mut text = "P".to_owned();
    for (count, unit) in [(months, 'M'), (days, 'D')] {
        if count > 0 {
            text += &format!("{count}{unit}");
        }
    }
    if millis > 0 || text == "P" {
        text += SignedDuration::from_millis(millis.into())
            .to_string()
            .strip_prefix('P')?;
    }
    Some(text)
}

/// `jiff`'s spans hold fewer months and days than Avro's durations.
fn parse_duration(text: &str) -> Option<Vec<u8>> {
    let text = text.strip_prefix('P').filter(|it| !it.is_empty())?;
    let (mut date, time) = text.split_once('T').unwrap_or((text, "0S"));
    let mut counts = [0_u32; 3];
    for (unit, index, factor) in [('Y', 0, 12), ('M', 0, 1), ('W', 1, 7), ('D', 1, 1)] {
        if let Some((count, rest)) = date.split_once(unit) {
            let count = count.parse::<u32>().ok()?.checked_mul(factor)?;
            counts[index] = counts[index].checked_add(count)?;
            date = rest;
        }
    }
    let time: SignedDuration = format!("PT{time}").parse().ok()?;
    counts[2] = u32::try_from(time.as_millis()).ok()?;
    (date.is_empty() && time.subsec_nanos() % Unit::Millis as i32 == 0)
        .then(|| counts.map(u32::to_le_bytes).concat())
}
