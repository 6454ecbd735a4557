//! Progress on standard error: one line for each part of the run and, on a terminal, the part's current activity.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish};

use ringmain_command::progress::{is_watched, print_notice, style};

pub(super) struct Progress {
    begun: usize,
    parts: usize,
    is_shown: bool,
}

impl Progress {
    /// With `is_json`, no progress is shown.
    pub fn new(parts: usize, is_json: bool) -> Self {
        Self {
            begun: 0,
            parts,
            is_shown: is_watched() || !is_json,
        }
    }

    /// Returns a bar for the part's messages, which disappears when it is dropped.
    pub fn begin(&mut self, part: &str) -> ProgressBar {
        self.begun += 1;
        if self.is_shown {
            print_notice(&format!("[{}/{}] {part}", self.begun, self.parts));
        }
        let bar = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
        bar.set_style(style("  {spinner} {elapsed} {wide_msg}"));
        // Tick slowly, since the bar shares the generator's CPU.
        bar.enable_steady_tick(Duration::from_millis(250));
        bar
    }
}
