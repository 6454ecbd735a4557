//! `ringmain.shutdown.timeout.ms`, for supervisors that never kill a process that does not stop.

use std::time::Duration;
use std::{io, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use ringmain_observability::logging;

/// Uses its own thread, since any other thread may be the one that hangs.
pub(super) fn enforce(timeout: Duration) -> io::Result<()> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let watch = move || {
        signals.forever().next();
        thread::sleep(timeout);
        let message = format!(
            "the shutdown took longer than ringmain.shutdown.timeout.ms={}; the next startup recovers as after a crash",
            timeout.as_millis()
        );
        logging::exit(1, &message)
    };
    thread::Builder::new()
        .name("shutdown".to_owned())
        .spawn(watch)
        .map(drop)
}
