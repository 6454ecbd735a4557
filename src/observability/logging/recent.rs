//! The last events and warnings of the log, kept in memory for bug reports.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::format::json_line;

/// Of each ring. The oldest lines make room.
const RING_BYTES_MAX: usize = 512 << 10;

/// Two rings, so that a repeated warning does not displace the events that led to it.
static EVENTS: Mutex<Ring> = Mutex::new(Ring::new());
static WARNINGS: Mutex<Ring> = Mutex::new(Ring::new());

/// `{"events", "warnings"}`, each with the `lines` of the JSON log format, oldest first, and the number of `dropped` ones.
pub fn json() -> String {
    let [events, warnings] =
        [&EVENTS, &WARNINGS].map(|it| it.lock().unwrap_or_else(PoisonError::into_inner).json());
    format!(r#"{{"events":{events},"warnings":{warnings}}}"#)
}

/// Sees the lines that the log levels let through.
pub(super) struct Keeper;

impl<S: Subscriber> Layer<S> for Keeper {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let ring = match metadata.target() {
            // It says who did what, which is not for those who may only describe the cluster.
            "audit" => return,
            target if target.starts_with("events::") && *metadata.level() <= Level::INFO => &EVENTS,
            _ if *metadata.level() <= Level::WARN => &WARNINGS,
            _ => return,
        };
        let line = json_line(event);
        let mut ring = ring.lock().unwrap_or_else(PoisonError::into_inner);
        ring.push(line);
    }
}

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

    fn json(&self) -> String {
        let lines: Vec<&str> = self.lines.iter().map(|it| it.trim_end()).collect();
        let (dropped, lines) = (self.dropped, lines.join(","));
        format!(r#"{{"dropped":{dropped},"lines":[{lines}]}}"#)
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
        assert_eq!(ring.json(), r#"{"dropped":2,"lines":[2,3]}"#);
    }
}
