//! The log: one line for each event, on stderr.
//!
//! `format` formats the lines, `levels` filters them, and `output` writes them to stderr. `recent` retains the last
//! events and warnings.

mod format;
pub mod levels;
mod output;
pub mod recent;

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use tracing::{Level, Metadata};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, reload};

use ringmain_base::text::printable;
use ringmain_config::observability::LogFormat;

pub use output::{defer, flush, start_thread};

/// The environment variable with the log filter, in `tracing` syntax: `debug`, or `info,ringmain::storage=trace`.
pub(crate) const LEVEL_VARIABLE: &str = "RINGMAIN_LOG";

const LEVEL_DEFAULT: &str = "info";

static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Logs events to stderr, at level info and above unless `RINGMAIN_LOG` overrides that. Later calls do nothing, so the
/// tests of one process share the first subscriber.
pub fn init(format: LogFormat) {
    let asked = std::env::var(LEVEL_VARIABLE).ok();
    let (filter, complaint) = filter(asked.as_deref());
    let directives = filter.to_string();
    let (filter, handle) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| output::Output)
        // The subscriber would report write errors on stderr, which is what failed, and panic.
        .log_internal_errors(false);
    let lines = match format {
        LogFormat::Text => lines
            .compact()
            .with_timer(format::Clock)
            .fmt_fields(format::EscapedFields)
            .with_ansi(io::stderr().is_terminal())
            .boxed(),
        LogFormat::Json => lines.event_format(format::Json).boxed(),
    };
    let subscriber = tracing_subscriber::registry()
        .with(filter)
        .with(filter_fn(may_be_logged))
        .with(lines)
        .with(recent::RecentLayer);
    if subscriber.try_init().is_err() {
        return;
    }
    FORMAT.get_or_init(|| format);
    levels::install(&directives, handle);
    if let Some(complaint) = complaint {
        ringmain_base::log::warn!("{complaint}");
    }
}

/// Dependencies dump what they send and receive at DEBUG and TRACE, OAuth secrets and tokens included. No filter can
/// enable those levels for them. `object_store` logs each retry at INFO, without a limit.
fn may_be_logged(metadata: &Metadata<'_>) -> bool {
    let level_max = match metadata.target().starts_with("object_store") {
        true => Level::WARN,
        false => Level::INFO,
    };
    *metadata.level() <= level_max || levels::is_own_target(metadata.target())
}

/// Ends the process with a last line, which no log level hides.
pub fn exit(code: u8, message: &str) -> ! {
    let line = match FORMAT.get() {
        Some(LogFormat::Json) => format::json_exit_line(message),
        _ => format!("ringmain: {}\n", printable(message)),
    };
    output::write_last(line.as_bytes());
    std::process::exit(code.into())
}

/// Returns the requested filter, or the default filter and an error message if the request is invalid.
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
    fn an_invalid_filter_falls_back_to_the_default_with_an_error() {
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
