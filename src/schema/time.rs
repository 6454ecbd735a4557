//! Dates and times in ISO 8601, for Avro's logical types and Protobuf's `Timestamp`.

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};
use jiff::fmt::temporal::Pieces;

pub(crate) const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// Without a zone. `None` outside the years 1 to 9999.
pub(crate) fn print(since_epoch: SignedDuration) -> Option<String> {
    let time = EPOCH.checked_add(since_epoch).ok()?;
    let fraction = fraction(time.subsec_nanosecond().unsigned_abs());
    (time.year() >= 1).then(|| format!("{}{fraction}", time.strftime("%Y-%m-%dT%H:%M:%S")))
}

/// The time since [`EPOCH`] of a date and time with `Z` or an offset.
pub(crate) fn parse_instant(text: &str) -> Option<SignedDuration> {
    let (local, pieces) = parse(text)?;
    Some(
        local
            - pieces
                .to_numeric_offset()?
                .duration_since(jiff::tz::Offset::UTC),
    )
}

/// Like [`parse_instant`], but rejects a zone, which would be lost.
pub(crate) fn parse_local(text: &str) -> Option<SignedDuration> {
    let (local, pieces) = parse(text)?;
    (pieces.offset().is_none() && pieces.time_zone_annotation().is_none()).then_some(local)
}

/// Requires the separators, since digits alone could be a count. Rejects a leap second, which `jiff` would turn into
/// second 59.
fn parse(text: &str) -> Option<(SignedDuration, Pieces<'_>)> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    (text.get(13..14) == Some(":") && text.get(16..19) != Some(":60"))
        .then(|| (local.duration_since(EPOCH), pieces))
}

/// With 0, 3, 6 or 9 digits.
pub(crate) fn fraction(nanos: u32) -> String {
    let digits = format!(".{nanos:09}");
    let digits = digits.trim_end_matches("000");
    digits.trim_end_matches('.').to_owned()
}
