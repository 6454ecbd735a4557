//! Ctrl-C and SIGTERM for commands that have something to finish first.

use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use super::Failure;

/// Calls `act` at the first signal instead of ending the process; a second one ends it at once.
pub fn on_signal(act: impl FnOnce(i32) + Send + 'static) -> Result<(), Failure> {
    let mut signals = Signals::new([SIGINT, SIGTERM])
        .map_err(|error| Failure::run(format!("cannot handle signals: {error}")))?;
    thread::spawn(move || {
        let mut act = Some(act);
        for signal in signals.forever() {
            match act.take() {
                Some(act) => act(signal),
                None => die_of(signal),
            }
        }
    });
    Ok(())
}

/// Ends the process with the signal's default action, so that a shell loop around the command ends too.
pub fn die_of(signal: i32) -> ! {
    let _ = emulate_default_handler(signal);
    std::process::exit(128 + signal)
}
