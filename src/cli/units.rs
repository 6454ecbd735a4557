//! Sizes and times as people write them.

pub use crate::base::units::parse_bytes;
use crate::base::units::parse_duration;

/// Reads a number of seconds, or a duration with a unit such as `500ms` or `2m`. For clap.
pub(super) fn parse_seconds(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix('s').unwrap_or(text).parse();
    number
        .or_else(|_| parse_duration(text).map(|it| it.as_secs_f64()))
        .map_err(|_| "give a number of seconds, or a duration such as 500ms or 2m".to_owned())
}

/// Bytes in the unit of the same size or just below, for a table.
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
