//! Log lines as text and as JSON. Messages and fields can contain text from clients, which in neither format may
//! forge a line or control a terminal.

use std::fmt::{self, Write};

use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{DefaultFields, FormatEvent, FormatFields, Writer};
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::registry::LookupSpan;

use super::output::event_time;
use ringmain_base::text::{needs_escape, printable};

pub(super) struct Clock;

impl FormatTime for Clock {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        writer.write_str(&timestamp())
    }
}

fn timestamp() -> String {
    format!("{:.6}", event_time())
}

/// The default field format with control characters escaped.
pub(super) struct EscapedFields;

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

/// One flat object for each line.
pub(super) struct Json;

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        writer.write_str(&json_line(event))
    }
}

pub(super) fn json_line(event: &Event<'_>) -> String {
    let mut line = JsonLine::new(*event.metadata().level(), event.metadata().target());
    event.record(&mut line);
    line.finish()
}

pub(super) fn json_exit_line(message: &str) -> String {
    let mut line = JsonLine::new(Level::ERROR, "ringmain");
    line.add("message", message.into());
    line.add("event", "exit".into());
    line.finish()
}

struct JsonLine {
    level: Level,
    target: Value,
    /// Each member with a comma before it.
    members: String,
}

impl JsonLine {
    fn new(level: Level, target: &str) -> Self {
        Self {
            level,
            target: target.into(),
            members: String::new(),
        }
    }

    fn add(&mut self, name: &str, value: Value) {
        let prefix = match name {
            // Libraries that use the `log` crate pass their metadata as fields.
            "log.target" => return self.target = value,
            "log.module_path" | "log.file" | "log.line" => return,
            "timestamp" | "level" | "target" => "field_",
            _ => "",
        };
        let _ = write!(self.members, r#","{prefix}{name}":{value}"#);
    }

    fn finish(self) -> String {
        let object = format!(
            r#"{{"timestamp":"{}","level":"{}","target":{}{}}}"#,
            timestamp(),
            self.level,
            self.target,
            self.members
        );
        // JSON does not escape DEL, the C1 controls or the Unicode separators.
        let mut line = String::with_capacity(object.len() + 1);
        for character in object.chars() {
            if needs_escape(character) {
                let _ = write!(line, "\\u{:04x}", u32::from(character));
            } else {
                line.push(character);
            }
        }
        line.push('\n');
        line
    }
}

impl Visit for JsonLine {
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field.name(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field.name(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), value.into());
    }

    fn record_u128(&mut self, field: &Field, value: u128) {
        self.record_u64(field, u64::try_from(value).unwrap_or(u64::MAX));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field.name(), value.into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), format!("{value:?}").into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_line_is_printable_and_decodes_to_the_original_text() {
        let text = "a\n\"}\x1b[2J\x7f\u{85}\u{9b}\u{2028}\u{202e}注";
        let mut line = JsonLine::new(Level::INFO, "log");
        line.add("group", text.into());
        line.add("level", 3.into());
        line.add("log.target", "library".into());
        let line = line.finish();
        assert!(!line.strip_suffix('\n').unwrap().contains(needs_escape));
        let object: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(object["group"], text);
        assert_eq!(object["level"], "INFO");
        assert_eq!(object["field_level"], 3);
        assert_eq!(object["target"], "library");
    }
}
