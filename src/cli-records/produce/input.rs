//! Lines of standard input as records.

use std::io::BufRead;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::encoding::Encoders;
use super::lines::{Decoding, Lines, ReadError};
use ringmain_base::TimestampMs;
use ringmain_client::producer::{OutgoingRecord, Producer, SendError};
use ringmain_client::record_json::{NO_INTEGER, ReadRecord};
use ringmain_command::{is_watched, print_notice};

/// The last millisecond of the year 9999. Beyond it, timestamp differences could overflow.
const TIMESTAMP_MS_MAX: i64 = 253_402_300_799_999;

/// As seconds, these are the years 1973 to 5138; as milliseconds, 1970 to 1973.
const LIKELY_SECONDS: Range<i64> = 100_000_000..100_000_000_000;

const ENCODING_ADVICE: &str = "to convert text, give its --encoding, such as windows-1252";

const MAYBE_ABORTED: &str = "it may be part of an aborted or open transaction; copy with `ringmain consume --read-committed`, \
    or remove `maybe_aborted` from the line to store it as committed";

/// The defaults for every record, unless its line overrides them.
#[derive(Debug, Default)]
pub struct Defaults {
    pub key: Option<String>,
    pub headers: Vec<(String, String)>,
    pub partition: Option<i32>,
    pub timestamp: Option<TimestampMs>,
}

/// How a line is read.
#[derive(Debug)]
pub enum LineFormat {
    /// The line is the value or, with a separator, the key and the value.
    Text { key_separator: Option<String> },
    Json {
        /// Whether to ignore the `partition` field.
        repartition: bool,
    },
}

/// Why the input was not read to its end.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The producer has failed or was closed; its report has the details.
    #[error("the producer has stopped")]
    Stopped,
    #[error("line {line} is no record: {reason}")]
    Line { line: u64, reason: String },
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Sends every line of the input, and updates `read_bytes` as it goes.
pub(super) fn send_lines(
    input: impl BufRead,
    decoding: Decoding,
    format: &LineFormat,
    mut encoders: Option<Encoders>,
    defaults: &Defaults,
    producer: &Producer,
    read_bytes: &AtomicU64,
) -> Result<(), InputError> {
    let mut lines = Lines::new(input, decoding)?;
    let mut line = Vec::new();
    let mut checks_utf8 = is_watched() && matches!(decoding, Decoding::Text(_));
    let mut checks_seconds = true;
    while let Some(number) = lines.next(&mut line)? {
        let timestamp = send_line(&line, number, format, encoders.as_mut(), defaults, producer)?;
        if let Some(time) = timestamp.filter(|it| checks_seconds && LIKELY_SECONDS.contains(it)) {
            checks_seconds = false;
            print_notice(&format!(
                "warning: line {number}: timestamp {time} looks like seconds, but is stored as milliseconds, which is \
                 {} days after 1 January 1970; retention may delete such records at once, so multiply by 1000",
                time / 86_400_000
            ));
        }
        if checks_utf8 && str::from_utf8(&line).is_err() {
            checks_utf8 = false;
            print_notice(&format!(
                "line {number} is not UTF-8 and is sent unchanged; {ENCODING_ADVICE}"
            ));
        }
        read_bytes.store(lines.read_bytes(), Ordering::Relaxed);
    }
    Ok(())
}

/// Returns the timestamp that the line gives.
fn send_line(
    line: &[u8],
    number: u64,
    format: &LineFormat,
    encoders: Option<&mut Encoders>,
    defaults: &Defaults,
    producer: &Producer,
) -> Result<Option<i64>, InputError> {
    let mut given_timestamp = None;
    let wrong = |reason: String| InputError::Line {
        line: number,
        reason,
    };
    let default_headers = defaults.headers.iter();
    let mut headers: Vec<(&str, Option<&[u8]>)> = default_headers
        .map(|(name, value)| (name.as_str(), Some(value.as_bytes())))
        .collect();
    let default_key = defaults.key.as_deref().map(str::as_bytes);
    let now = || defaults.timestamp.unwrap_or_else(TimestampMs::now);
    let sent = match format {
        LineFormat::Text { .. } if encoders.is_some() && is_blank(line) => Ok(()),
        LineFormat::Text { key_separator } => {
            let (key, value) = match key_separator {
                None => (default_key, line),
                Some(separator) => match cut(line, separator.as_bytes()) {
                    Some((key, value)) => (Some(key), value),
                    None if is_blank(line) => return Ok(None),
                    None => {
                        return Err(wrong(format!(
                            "it has no `{separator}` between key and value"
                        )));
                    }
                },
            };
            let encoded = encoders.map(|it| it.encode_text(key, value));
            let encoded = encoded.transpose().map_err(wrong)?;
            let (key, value) = match &encoded {
                Some((key, value)) => (key.as_deref(), &value[..]),
                None => (key, value),
            };
            producer.send(&OutgoingRecord {
                partition: defaults.partition,
                timestamp: now(),
                key,
                value: Some(value),
                headers: &headers,
                place: number,
            })
        }
        // Blank lines between JSON documents are ignored.
        LineFormat::Json { .. } if is_blank(line) => Ok(()),
        LineFormat::Json { repartition } => {
            let mut record =
                ReadRecord::parse(line).map_err(|error| wrong(json_reason(line, &error)))?;
            if record.maybe_aborted {
                return Err(wrong(MAYBE_ABORTED.to_owned()));
            }
            if let Some(encoders) = encoders {
                encoders
                    .encode_record(line, &mut record, default_key)
                    .map_err(wrong)?;
            } else if matches!(record.key_schema, Some(Some(_)))
                || matches!(record.value_schema, Some(Some(_)))
            {
                return Err(wrong(
                    "it was decoded with a schema; give --registry to encode it again".to_owned(),
                ));
            }
            given_timestamp = record.timestamp;
            let timestamp = match record.timestamp {
                Some(time @ -1..=TIMESTAMP_MS_MAX) => TimestampMs(time),
                Some(time) => {
                    let reason = format!("timestamp {time} is not in milliseconds since 1970");
                    return Err(wrong(reason));
                }
                None => now(),
            };
            let own = record.headers.0.iter();
            headers.extend(own.map(|header| (&*header.key, header.value.0.as_deref())));
            producer.send(&OutgoingRecord {
                partition: defaults
                    .partition
                    .or(record.partition.filter(|_| !repartition)),
                timestamp,
                key: record.key.0.as_deref().or(default_key),
                value: record.value.0.as_deref(),
                headers: &headers,
                place: number,
            })
        }
    };
    sent.map(|()| given_timestamp).map_err(|error| match error {
        SendError::Stopped => InputError::Stopped,
        SendError::NoPartition { .. } if defaults.partition.is_none() => {
            wrong(format!("{error}, or partition by key with --repartition"))
        }
        other => wrong(other.to_string()),
    })
}

fn is_blank(line: &[u8]) -> bool {
    str::from_utf8(line).is_ok_and(|text| text.trim().is_empty())
}

/// Splits the line at the first `separator`.
fn cut<'a>(line: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = match separator {
        [] => None,
        [byte] => line.iter().position(|it| it == byte),
        _ => line
            .windows(separator.len())
            .position(|window| window == separator),
    }?;
    Some((&line[..at], &line[at + separator.len()..]))
}

/// Why a line is not a JSON record, with advice for the common mistakes.
fn json_reason(line: &[u8], error: &serde_json::Error) -> String {
    if str::from_utf8(line).is_err() {
        return format!("it is not UTF-8; {ENCODING_ADVICE}");
    }
    // Strip serde_json's "at line 1", which would be mistaken for the input's line number.
    let text = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    let reason = match text.strip_suffix(&place) {
        Some(reason) => format!("{reason} (at its byte {})", error.column()),
        None => text,
    };
    if line.trim_ascii_start().starts_with(b"[") {
        "it is an array; write one object per line, as `jq -c '.[]'` does".to_owned()
    } else if !line.trim_ascii_start().starts_with(b"{") {
        "it is not a JSON object; to send each line as a value, give --format text".to_owned()
    } else if reason.starts_with(NO_INTEGER) {
        format!("{reason}; `partition` and `timestamp` (milliseconds) must be integers")
    } else if error.is_eof() {
        format!("{reason}; write each object on one line, as `jq -c .` does")
    } else if reason.starts_with("unknown field") {
        format!("{reason}; to send each whole line as a value, give --format text")
    } else {
        reason
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_cut_at_the_first_separator() {
        let table = [
            ("a:b:c", ":", Some("a|b:c")),
            ("a => b", " => ", Some("a|b")),
            (":b", ":", Some("|b")),
            ("ab", ":", None),
            ("ab", "", None),
        ];
        for (line, separator, wanted) in table {
            let parts = cut(line.as_bytes(), separator.as_bytes());
            let joined = parts.map(|(key, value)| [key, value].join(&b'|'));
            assert_eq!(joined.as_deref(), wanted.map(str::as_bytes), "{line}");
        }
    }

    #[test]
    fn a_json_error_omits_the_parser_s_line_number() {
        let line = b"{\"key\":}";
        let error = serde_json::from_slice::<ReadRecord<'_>>(line).unwrap_err();
        let reason = json_reason(line, &error);
        assert!(!reason.contains("line"), "{reason}");
        assert!(reason.contains("byte 8"), "{reason}");
    }
}
