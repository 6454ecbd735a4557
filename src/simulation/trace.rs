//! What happened in a run: counters always, and every event on demand.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::rc::Rc;

use super::scheduler::Clock;
use ringmain_base::NodeId;

/// Distinguishes printed events from other output.
pub const EVENT_PREFIX: &str = "| ";

pub type Counters = BTreeMap<&'static str, u64>;

thread_local! {
    pub static KEEPS_LINES: Cell<bool> = const { Cell::new(false) };
}

pub struct Trace {
    clock: Rc<Clock>,
    is_printed: bool,
    pub lines: Option<RefCell<Vec<String>>>,
    pub counters: RefCell<Counters>,
}

impl Trace {
    pub fn new(clock: &Rc<Clock>) -> Self {
        Self {
            clock: Rc::clone(clock),
            is_printed: std::env::var_os("RINGMAIN_CLUSTER_TRACE").is_some(),
            lines: KEEPS_LINES.get().then(RefCell::default),
            counters: RefCell::default(),
        }
    }

    pub fn log(&self, node: NodeId, event: Arguments<'_>) {
        let line = || format!("{:6} node {node}: {event}", self.clock.now_ms());
        if self.is_printed {
            println!("{EVENT_PREFIX}{}", line());
        }
        if let Some(lines) = &self.lines {
            lines.borrow_mut().push(line());
        }
    }

    /// Prints a broker's warning. It is no part of the trace, since the limits on warnings hold for a whole process.
    pub fn note(&self, node: NodeId, line: &str) {
        if self.is_printed {
            println!("! {:6} node {node} warns: {line}", self.clock.now_ms());
        }
    }

    pub fn count(&self, node: NodeId, event: &'static str) {
        self.log(node, format_args!("* {event}"));
        *self.counters.borrow_mut().entry(event).or_default() += 1;
    }

    pub fn count_of(&self, event: &str) -> u64 {
        self.counters.borrow().get(event).copied().unwrap_or(0)
    }
}
