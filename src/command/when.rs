//! Parses positions in a partition: offsets, and times such as `-1h`.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

use super::Failure;
use ringmain_base::TimestampMs;
use ringmain_client::positions::PositionError;
pub use ringmain_client::positions::{When, offsets_at, ranges};

/// A parser for clap, which shows the error after the option's name.
pub fn parse_when(text: &str) -> Result<When, String> {
    let text = text.trim();
    let number = text.strip_prefix('-').unwrap_or(text);
    if !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()) {
        let number = number
            .parse()
            .map_err(|_| "that is beyond every offset".to_owned())?;
        return Ok(match text.starts_with('-') {
            true => When::Last(number),
            false => When::Offset(number),
        });
    }
    match text {
        "start" | "beginning" | "earliest" => Ok(When::Start),
        "end" | "latest" => Ok(When::End),
        _ => parse_time(text).map(When::Time).map_err(|_| {
            "give start, end, an offset, -10 (the last ten), or a time such as -1h, 10:30 or 2026-12-01T10:00"
                .to_owned()
        }),
    }
}

/// Parses a time: `-1h`, `2026-12-01`, `2026-12-01T10:00`, `10:30` (today), `now`, or `@` and milliseconds since 1970.
/// Uses the machine's time zone if none is named.
pub fn parse_time(text: &str) -> Result<TimestampMs, String> {
    read_time(text.trim(), &ZonedDateTime::now()).ok_or_else(|| {
        "give a time such as -1h, 10:30, 2026-12-01T10:00 or @1796119200000".to_owned()
    })
}

fn read_time(text: &str, now: &ZonedDateTime) -> Option<TimestampMs> {
    if let Some(milliseconds) = text.strip_prefix('@') {
        let milliseconds = milliseconds.parse().ok().filter(|it| *it >= 0);
        return milliseconds.map(TimestampMs);
    }
    let zone = now.time_zone();
    let moment = if text == "now" {
        now.clone()
    } else if let Some(ago) = text.strip_prefix('-') {
        let span: Span = ago.trim().parse().ok()?;
        // A double negative would be a time in the future.
        (!span.is_negative()).then(|| now.checked_sub(span).ok())??
    } else if let Ok(timestamp) = text.parse::<Timestamp>() {
        timestamp.to_zoned_datetime(zone.clone())
    } else if let Ok(datetime) = text.parse::<DateTime>() {
        datetime.to_zoned_datetime(zone.clone()).ok()?
    } else if let Ok(date) = text.parse::<Date>() {
        date.to_zoned_datetime(zone.clone()).ok()?
    } else {
        let time: Time = text.parse().ok()?;
        now.date()
            .to_datetime(time)
            .to_zoned_datetime(zone.clone())
            .ok()?
    };
    let milliseconds = moment.timestamp().as_millisecond();
    (milliseconds >= 0).then_some(TimestampMs(milliseconds))
}

/// Formats a record's timestamp for display, in the machine's time zone.
pub fn show_time(timestamp: TimestampMs, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(timestamp.0) {
        Ok(moment) if timestamp.0 >= 0 => moment
            .to_zoned_datetime(zone.clone())
            .strftime("%Y-%m-%dT%H:%M:%S%.3f%:z")
            .to_string(),
        _ => "-".to_owned(),
    }
}

impl From<PositionError> for Failure {
    fn from(error: PositionError) -> Self {
        match error {
            PositionError::Client(error) => error.into(),
            PositionError::Outside { .. } => Self::run(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let now: ZonedDateTime = "2026-12-02T12:00:00+01:00[Europe/Vienna]".parse().unwrap();
        let table = [
            ("now", "2026-12-02T11:00:00Z"),
            ("-1h", "2026-12-02T10:00:00Z"),
            ("-1h30m", "2026-12-02T09:30:00Z"),
            ("-2 days", "2026-11-30T11:00:00Z"),
            ("-500ms", "2026-12-02T10:59:59.5Z"),
            ("2026-12-01", "2026-11-30T23:00:00Z"),
            ("2026-12-01T10:00", "2026-12-01T09:00:00Z"),
            ("2026-12-01 10:00:30", "2026-12-01T09:00:30Z"),
            ("2026-12-01T10:00:00Z", "2026-12-01T10:00:00Z"),
            ("2026-07-01T10:00+05:00", "2026-07-01T05:00:00Z"),
            ("10:30", "2026-12-02T09:30:00Z"),
            ("@1796119200000", "2026-12-01T10:00:00Z"),
        ];
        for (text, wanted) in table {
            let wanted: Timestamp = wanted.parse().unwrap();
            let wanted = TimestampMs(wanted.as_millisecond());
            assert_eq!(read_time(text, &now), Some(wanted), "{text}");
        }
        for text in [
            "",
            "-",
            "yesterday",
            "-1 apple",
            "25:00",
            "1969-01-01",
            "@x",
            "--1h",
        ] {
            assert_eq!(read_time(text, &now), None, "{text}");
        }
    }

    #[test]
    fn offsets_and_times_are_distinguished() {
        assert_eq!(parse_when("start"), Ok(When::Start));
        assert_eq!(parse_when("latest"), Ok(When::End));
        assert_eq!(parse_when("17"), Ok(When::Offset(17)));
        assert_eq!(parse_when("-17"), Ok(When::Last(17)));
        assert!(matches!(parse_when("-17m"), Ok(When::Time(_))));
        for text in ["", "soon", "99999999999999999999"] {
            assert!(parse_when(text).is_err(), "{text}");
        }
    }
}
