//! Sizes and durations as people write them: `4GiB`, `7d`.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Parses `1024`, `64KiB`, `1.5GiB` or `1GB`. clap shows the error after the option's name.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let number_end = text
        .find(|character: char| !character.is_ascii_digit() && character != '.')
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(number_end);
    let factor: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => {
            return Err(format!(
                "`{unit}` is no unit; use KiB, MiB, GiB, KB, MB or GB"
            ));
        }
    };
    let malformed = || "give a whole number of bytes, such as 262144 or 256KiB".to_owned();
    let (whole, fraction_bytes) = match number.split_once('.') {
        None => (number, 0),
        Some((whole, _)) if factor > 1 => {
            let fraction: f64 = number[whole.len()..].parse().map_err(|_| malformed())?;
            (whole, (fraction * factor as f64).round() as u64)
        }
        Some(_) => return Err(malformed()),
    };
    let whole: u64 = whole.parse().map_err(|_| malformed())?;
    whole
        .checked_mul(factor)
        .and_then(|bytes| bytes.checked_add(fraction_bytes))
        .ok_or_else(|| "that is more bytes than can be counted".to_owned())
}

/// Reads `50us`, `500ms`, `30s`, `5m`, `1h30m`, `7d` or `2w`. A day has 24 hours.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let span = text.trim().parse::<Span>().ok();
    span.and_then(|it| it.to_duration(SpanRelativeTo::days_are_24_hours()).ok())
        .and_then(|it| Duration::try_from(it).ok())
        .ok_or_else(|| "give a duration such as 500ms, 30s, 5m, 12h or 7d".to_owned())
}

/// Reads a number of seconds, or a duration with a unit such as `500ms` or `2m`. For clap.
pub fn parse_seconds(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix('s').unwrap_or(text).parse();
    number
        .or_else(|_| parse_duration(text).map(|it| it.as_secs_f64()))
        .map_err(|_| "give a number of seconds, or a duration such as 500ms or 2m".to_owned())
}

/// Formats bytes for a table, in the largest unit that does not exceed them.
pub fn show_bytes(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut size = bytes as f64;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < units.len() {
        size /= 1024.0;
        unit += 1;
    }
    let decimals = usize::from(unit > 0 && size.fract() > 0.05);
    format!("{size:.decimals$} {}", units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_may_have_a_fraction_of_its_unit() {
        for (text, bytes) in [("1.5GiB", 3 << 29), ("0.29 MB", 290_000), ("4Gi", 4 << 30)] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for text in ["1.5", "1.5B", "1.GiB", ".5GiB", "1.2.3GiB", "16777216.0TiB"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_needs_a_unit_of_fixed_length() {
        for (text, micros) in [
            ("50us", 50),
            ("500 ms", 500_000),
            ("1.5s", 1_500_000),
            ("5m", 300_000_000),
            ("1h30m", 5_400_000_000),
            ("7d", 604_800_000_000),
            ("1w", 604_800_000_000),
        ] {
            let expected = Duration::from_micros(micros);
            assert_eq!(parse_duration(text), Ok(expected), "{text}");
        }
        for text in ["", "7", "-1h", "1mo", "1y", "4GiB", "99999999999999d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
