//! Logs: one line an event, on stderr.

use std::{fmt, io};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

use crate::base::text::printable;

/// The variable that says what is logged, as `tracing` writes filters: `debug`, or
/// `info,ringmain::storage=trace`.
pub const LEVEL_VARIABLE: &str = "RINGMAIN_LOG";

const LEVEL_DEFAULT: &str = "info";

/// Sends events to stderr, those of level info and above unless `RINGMAIN_LOG` says otherwise. A
/// second call does nothing: tests of one process share the first one's.
pub fn init() {
    let asked = std::env::var(LEVEL_VARIABLE).ok();
    let (filter, complaint) = filter(asked.as_deref());
    let is_first = tracing_subscriber::fmt()
        .compact()
        .fmt_fields(EscapedFields)
        .with_env_filter(filter)
        .with_writer(io::stderr)
        // It would tell of them on stderr, which is what failed, and panic.
        .log_internal_errors(false)
        .with_ansi(io::IsTerminal::is_terminal(&io::stderr()))
        .try_init()
        .is_ok();
    if let Some(complaint) = complaint.filter(|_| is_first) {
        tracing::warn!("{complaint}");
    }
}

/// The default field format with control characters escaped. Messages and `%` fields can contain
/// text from clients, which must not forge a log line or control the terminal.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// The filter that was asked for, or the default and what was wrong.
fn filter(asked: Option<&str>) -> (EnvFilter, Option<String>) {
    let asked = asked.map(str::trim).filter(|asked| !asked.is_empty());
    match EnvFilter::try_new(asked.unwrap_or(LEVEL_DEFAULT)) {
        Ok(filter) => (filter, None),
        Err(error) => {
            let complaint = format!(
                "{LEVEL_VARIABLE} is not understood ({error}); logging at {LEVEL_DEFAULT}. Set it \
                 to error, warn, info, debug or trace"
            );
            (EnvFilter::new(LEVEL_DEFAULT), Some(complaint))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_is_what_was_asked_for_or_the_default_with_a_complaint() {
        let table = [
            (None, "info", false),
            (Some(""), "info", false),
            (Some(" debug "), "debug", false),
            (Some("warn,ringmain=trace"), "ringmain=trace,warn", false),
            (Some("ringmain=loud"), "info", true),
        ];
        for (asked, expected, complains) in table {
            let (filter, complaint) = filter(asked);
            assert_eq!(filter.to_string(), expected, "{asked:?}");
            assert_eq!(complaint.is_some(), complains, "{asked:?}: {complaint:?}");
        }
    }
}
