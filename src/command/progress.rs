//! Progress and warnings, on standard error.

use std::io::{self, IsTerminal, Write};

use crate::base::text::printable;

/// Whether a person is looking at standard error: only then progress and hints are shown.
pub fn is_watched() -> bool {
    io::stderr().is_terminal()
}

/// A word to the person that is neither a result nor a failure.
pub fn tell(text: &str) {
    let _ = writeln!(io::stderr(), "ringmain: {}", printable(text));
}
