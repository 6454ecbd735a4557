//! Places in a partition as people name them: offsets, and times such as `-1h`.

use std::collections::BTreeMap;

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

use super::Failure;
use crate::base::TimestampMs;
use crate::client::topics::{EARLIEST, LATEST, PerPartition, all_of};
use crate::client::{ClientError, Cluster, TopicInfo};

/// A place in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    Start,
    End,
    Offset(i64),
    /// So many records before the end of each partition.
    Last(i64),
    /// The first record that is not older.
    Time(TimestampMs),
}

/// For clap: the error is shown behind the option's name.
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

/// A moment: `-1h`, `2026-12-01`, `2026-12-01T10:00`, `10:30` (today), `now`, or `@` and
/// milliseconds since 1970. In the machine's time zone where none is named.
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
        // Two signs would be the future.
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

/// A record's time for people, in the machine's time zone.
pub fn show_time(timestamp: TimestampMs, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(timestamp.0) {
        Ok(moment) if timestamp.0 >= 0 => moment
            .to_zoned_datetime(zone.clone())
            .strftime("%Y-%m-%dT%H:%M:%S%.3f%:z")
            .to_string(),
        _ => "-".to_owned(),
    }
}

/// First offset, and the one behind the last record, of each partition.
pub type Ranges = BTreeMap<i32, (i64, i64)>;

/// Where each partition begins and ends at present. [`all_of`] them are [`Ranges`].
pub fn ranges(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    partitions: &[i32],
    read_committed: bool,
) -> Result<PerPartition<(i64, i64)>, ClientError> {
    let first = cluster.offsets(topic, partitions, EARLIEST, false)?;
    let mut ends = cluster.offsets(topic, partitions, LATEST, read_committed)?;
    let both = first.into_iter().filter_map(|(partition, first)| {
        let end = ends.remove(&partition)?;
        let range = first.and_then(|first| end.map(|end| (first, end)));
        Some((partition, range))
    });
    Ok(both.collect())
}

/// The offset of a place in each of the partitions that `ranges` has.
///
/// # Errors
/// The cluster fails, or a partition has no such offset: then the error says which it has.
pub fn offsets_at(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    ranges: &Ranges,
    when: When,
) -> Result<BTreeMap<i32, i64>, PlaceError> {
    let mut times = BTreeMap::new();
    if let When::Time(TimestampMs(time)) = when {
        let partitions: Vec<i32> = ranges.keys().copied().collect();
        times = all_of(cluster.offsets(topic, &partitions, time, false)?)?;
    }
    let place = |(partition, (first, end)): (&i32, &(i64, i64))| {
        let (partition, first, end) = (*partition, *first, *end);
        let offset = match when {
            When::Start => first,
            When::End => end,
            When::Last(count) => end.saturating_sub(count).max(first),
            When::Offset(offset) if (first..=end).contains(&offset) => offset,
            When::Offset(offset) => {
                return Err(PlaceError::Outside {
                    topic: topic.name.clone(),
                    offset,
                    partition,
                    first,
                    end,
                });
            }
            // -1 where no record is as new.
            When::Time(_) => match times.get(&partition) {
                Some(offset) if *offset >= 0 => (*offset).min(end),
                _ => end,
            },
        };
        Ok((partition, offset))
    };
    ranges.iter().map(place).collect()
}

#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(
        "offset {offset} is outside of partition {partition} of `{topic}`, {}; choose another, or other partitions with --partition",
        match .end == .first {
            true => format!("which is empty and goes on at {end}"),
            false => format!("which has {first} to {}", .end.saturating_sub(1)),
        }
    )]
    Outside {
        topic: String,
        offset: i64,
        partition: i32,
        first: i64,
        end: i64,
    },
}

impl From<PlaceError> for Failure {
    fn from(error: PlaceError) -> Self {
        match error {
            PlaceError::Client(error) => error.into(),
            PlaceError::Outside { .. } => Self::run(error),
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
    fn places_are_told_apart() {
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
