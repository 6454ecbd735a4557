//! Released items of `observability` that the broker no longer uses.

use ringmain_config::observability::LogFormat;
use ringmain_observability::logging::init_with;

/// Sends events to stderr as text. A second call does nothing.
#[deprecated(note = "`cli::serve::run` starts the log itself")]
pub fn init() {
    init_with(LogFormat::Text);
}
