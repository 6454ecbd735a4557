//! Sizes as people write them.

pub use crate::base::units::parse_bytes;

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
