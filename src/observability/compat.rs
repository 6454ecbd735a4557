//! Released items that the broker no longer uses.

use super::logging::init_with;
use ringmain_config::observability::LogFormat;

/// Sends events to stderr as text. A second call does nothing.
#[deprecated(note = "`cli::serve::run` starts the log itself")]
pub fn init() {
    init_with(LogFormat::Text);
}
