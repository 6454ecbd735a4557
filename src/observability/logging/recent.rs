//! The last events and warnings of the log, kept in memory for bug reports.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Mutex;

use serde_json::Value;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::format::json_line;
use crate::audience::{Audience, Names};
use ringmain_base::sync::lock;
use ringmain_base::text::NAME_BYTES_MAX;
use ringmain_config::secrets::HIDDEN;

/// The size limit of each ring. The oldest lines are evicted.
const RING_BYTES_MAX: usize = 512 << 10;

/// Two rings, so that a repeated warning does not displace the events that led to it.
static EVENTS: Mutex<Ring> = Mutex::new(Ring::new());
static WARNINGS: Mutex<Ring> = Mutex::new(Ring::new());

/// `{"events", "warnings"}`, each with the `lines` of the JSON log format, oldest first, the number of `dropped` ones,
/// and the number of those that are `hidden` from the audience.
pub fn json(audience: &Audience) -> String {
    let [events, warnings] = [&EVENTS, &WARNINGS].map(|ring| {
        // Copy the ring, so that logging threads do not wait for the ACL checks.
        let ring = lock(ring).clone();
        ring.json(audience)
    });
    format!(r#"{{"events":{events},"warnings":{warnings}}}"#)
}

/// Returns the line as the audience may see it. Only an event's fields show which names a line contains.
fn seen_by<'a>(audience: &Audience, line: &'a str) -> Option<Cow<'a, str>> {
    let mut fields: Value = serde_json::from_str(line).ok()?;
    let text = |field: &str| fields[field].as_str();
    // A truncated name could match an ACL that the full name does not.
    let allows = |names: &Names, name: &str| {
        names.is_all() || (name.len() <= NAME_BYTES_MAX && names.has(name))
    };
    let is_event = text("target").is_some_and(|it| it.starts_with("events::"));
    let named = [
        (&audience.topics, text("topic")),
        (&audience.groups, text("group")),
        (&audience.transactional_ids, text("transactional_id")),
    ];
    let is_visible = match (text("event"), text("resource_type")) {
        (Some("config_changed"), Some("topic")) => {
            allows(&audience.topic_settings, text("resource")?)
        }
        (Some("config_changed"), Some("group")) => {
            allows(&audience.group_settings, text("resource")?)
        }
        (Some("config_changed" | "broker_changed" | "log_level_changed"), _) => true,
        _ if is_event && named.iter().any(|it| it.1.is_some()) => {
            (named.iter()).all(|(names, name)| name.is_none_or(|it| allows(names, it)))
        }
        _ => audience.sees_all_names(),
    };
    let hides_settings = text("configs").is_some()
        && !text("topic").is_some_and(|it| audience.topic_settings.has(it));
    if is_visible && hides_settings {
        fields["configs"] = HIDDEN.into();
        return Some(fields.to_string().into());
    }
    is_visible.then_some(line.into())
}

/// Retains the lines that pass the log filter.
pub(super) struct RecentLayer;

impl<S: Subscriber> Layer<S> for RecentLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let ring = match metadata.target() {
            // Audit lines show which user did what, so Describe on the cluster is not enough to see them.
            "audit" => return,
            target if target.starts_with("events::") && *metadata.level() <= Level::INFO => &EVENTS,
            _ if *metadata.level() <= Level::WARN => &WARNINGS,
            _ => return,
        };
        let line = json_line(event);
        lock(ring).push(line);
    }
}

#[derive(Clone)]
struct Ring {
    lines: VecDeque<String>,
    bytes: usize,
    dropped: u64,
}

impl Ring {
    const fn new() -> Self {
        Self {
            lines: VecDeque::new(),
            bytes: 0,
            dropped: 0,
        }
    }

    fn push(&mut self, line: String) {
        if line.len() > RING_BYTES_MAX {
            self.dropped += 1;
            return;
        }
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > RING_BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
            self.dropped += 1;
        }
    }

    fn json(&self, audience: &Audience) -> String {
        let lines = self.lines.iter();
        let lines: Vec<_> = lines
            .filter_map(|it| seen_by(audience, it.trim_end()))
            .collect();
        let (dropped, hidden) = (self.dropped, self.lines.len() - lines.len());
        let lines = lines.join(",");
        format!(r#"{{"dropped":{dropped},"hidden":{hidden},"lines":[{lines}]}}"#)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_ring_drops_its_oldest_lines_and_counts_them() {
        let mut ring = Ring::new();
        for digit in ["1", "2", "3"] {
            ring.push(digit.to_owned() + &" ".repeat(RING_BYTES_MAX / 2 - 1));
        }
        ring.push("4".repeat(RING_BYTES_MAX + 1));
        assert_eq!(
            ring.json(&Audience::OWNER),
            r#"{"dropped":2,"hidden":0,"lines":[2,3]}"#
        );
    }
}
