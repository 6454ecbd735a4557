//! Progress and warnings, on standard error.

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use super::{Failure, interrupt};
use ringmain_base::text::printable;

/// Whether standard error is a terminal. Progress and hints are shown only then.
pub fn is_watched() -> bool {
    io::stderr().is_terminal()
}

/// Prints a notice for the user that is neither a result nor a failure.
pub fn print_notice(text: &str) {
    let _ = writeln!(io::stderr(), "ringmain: {}", printable(text));
}

/// A bar with an indicatif template. It is hidden unless standard error is a terminal.
pub fn bar(length: u64, template: &str) -> ProgressBar {
    ProgressBar::new(length).with_style(style(template))
}

pub fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// Watches a copy that continues without the command. On Ctrl-C, prints `detached`, which says so. `poll` updates the
/// bar, and returns the result or the pause before its next call.
pub fn watch<T>(
    detached: &'static str,
    mut poll: impl FnMut(&ProgressBar) -> Result<ControlFlow<T, Duration>, Failure>,
) -> Result<T, Failure> {
    let template = "{bar:30} {bytes} of {total_bytes}, {bytes_per_sec}, {msg} and {eta} left";
    let bar = bar(0, template);
    let interrupted = bar.clone();
    interrupt::on_signal(move |signal| {
        interrupted.finish_and_clear();
        print_notice(detached);
        interrupt::die_of(signal)
    })?;
    let result = poll_until_done(|| poll(&bar))?;
    bar.finish_and_clear();
    Ok(result)
}

/// The loop of [`watch`], for a command that prints lines and does not handle Ctrl-C.
pub fn poll_until_done<T>(
    mut poll: impl FnMut() -> Result<ControlFlow<T, Duration>, Failure>,
) -> Result<T, Failure> {
    loop {
        match poll()? {
            ControlFlow::Continue(pause) => std::thread::sleep(pause),
            ControlFlow::Break(result) => return Ok(result),
        }
    }
}
