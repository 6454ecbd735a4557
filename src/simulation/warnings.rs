//! Errors that a broker only logs. On disks that work, they fail the run.

use std::fmt::{Debug, Write};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::broker::running_broker;
use ringmain_io::sim::Process;

const UNEXPECTED: [&str; 5] = [
    "cannot write the checkpoint",
    "cannot put ",
    "cannot remove the ",
    "cannot remove a ",
    "cannot save offsets",
];

struct Warnings;

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = String::new();
        event.record(&mut |_: &Field, value: &dyn Debug| write!(line, "{value:?}; ").unwrap());
        // The metadata is opened before its process runs.
        let Some(broker) = Process::current().map(|_| running_broker()) else {
            return;
        };
        (broker.world.trace).note(broker.node, &line);
        if UNEXPECTED.iter().any(|it| line.starts_with(it)) {
            let is_closed = broker.is_closing.get();
            assert!(
                broker.may_have_failed_writes() || is_closed,
                "node {} warns: {line}",
                broker.node
            );
        }
    }
}

/// Watches this thread's log events until the guard is dropped.
pub fn watch_warnings() -> DefaultGuard {
    let registry = tracing_subscriber::registry();
    tracing::subscriber::set_default(registry.with(LevelFilter::WARN).with(Warnings))
}
