//! Skipped tests. libtest counts them as passed, so each prints a line that it cannot capture.

use std::io::Write;

/// Set to 1 where every test must run, as in `.ci/run`.
const REQUIRED: &str = "RINGMAIN_REQUIRE_POWER_CUT";

/// Reports a test that this machine cannot run.
///
/// # Panics
/// `RINGMAIN_REQUIRE_POWER_CUT` is 1.
pub fn unsupported(test: &str, reason: &str) {
    let is_required = std::env::var(REQUIRED).is_ok_and(|value| value == "1");
    assert!(!is_required, "{test}: {REQUIRED}=1, but {reason}");
    report(test, reason);
}

/// Reports a skip that is never a failure.
pub fn report(test: &str, reason: &str) {
    // libtest captures `eprintln!`, but not writes to the handle.
    let line = format!("SKIPPED {test}: {reason}\n");
    std::io::stderr()
        .write_all(line.as_bytes())
        .expect("stderr is writable");
}

/// The running test's name, which libtest gives to its thread.
pub fn current_test() -> String {
    std::thread::current().name().unwrap_or("a test").to_owned()
}
