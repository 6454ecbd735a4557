//! The well-known types that are strings in JSON.

use jiff::SignedDuration;

use crate::time::{self, fraction};

/// The years 1 to 9999.
const TIMESTAMP_SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;
/// 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const NANOS_PER_SECOND: u32 = 1_000_000_000;

pub(super) fn print_timestamp(seconds: i64, nanos: i32) -> Option<String> {
    let nanos = u32::try_from(nanos)
        .ok()
        .filter(|it| *it < NANOS_PER_SECOND)?;
    let seconds = Some(seconds).filter(|it| TIMESTAMP_SECONDS.contains(it))?;
    Some(time::print(SignedDuration::new(seconds, nanos as i32))? + "Z")
}

pub(super) fn parse_timestamp(text: &str) -> Option<(i64, i32)> {
    let nanos = time::parse_instant(text)?.as_nanos();
    let seconds = nanos.div_euclid(NANOS_PER_SECOND.into()) as i64;
    let nanos = nanos.rem_euclid(NANOS_PER_SECOND.into()) as i32;
    (TIMESTAMP_SECONDS.contains(&seconds)).then_some((seconds, nanos))
}

pub(super) fn print_duration(seconds: i64, nanos: i32) -> Option<String> {
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let has_one_sign = seconds.signum() * i64::from(nanos.signum()) >= 0;
    let (seconds, nanos) = (seconds.unsigned_abs(), nanos.unsigned_abs());
    let is_valid = has_one_sign && seconds <= DURATION_SECONDS_MAX && nanos < NANOS_PER_SECOND;
    is_valid.then(|| format!("{sign}{seconds}{}s", fraction(nanos)))
}

pub(super) fn parse_duration(text: &str) -> Option<(i64, i32)> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |it| (-1, it));
    let text = text.strip_suffix('s')?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > 9 || !(whole.bytes().chain(fraction.bytes())).all(|it| it.is_ascii_digit())
    {
        return None;
    }
    let seconds = whole
        .parse::<u64>()
        .ok()
        .filter(|it| *it <= DURATION_SECONDS_MAX)?;
    let nanos: i32 = format!("{fraction:0<9}").parse().ok()?;
    Some((seconds as i64 * i64::from(sign), nanos * sign))
}

/// A path of a field mask, which JSON has in camel case.
pub(super) fn snake_case(path: &str) -> String {
    let mut snake = String::new();
    for character in path.chars() {
        if character.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(character.to_ascii_lowercase());
    }
    snake
}
