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

/// Raises this process's limit of open files. True, with a report, if it stays below `count`.
pub fn lacks_open_files(count: u64) -> bool {
    let limit = ringmain_io::probe::raise_open_files_limit();
    let is_too_low = limit.is_some_and(|limit| limit < count);
    if is_too_low {
        let reason = format!("it needs a hard limit of {count} open files (ulimit -Hn)");
        unsupported(&current_test(), &reason);
    }
    is_too_low
}

/// True, with a report, if this process cannot use io_uring. That is no failure under `tests/sandbox`, which blocks it.
pub fn lacks_io_uring() -> bool {
    let Err(error) = ringmain_io::probe::probe_io_uring() else {
        return false;
    };
    match std::env::var_os("RINGMAIN_TEST_SANDBOX") {
        Some(_) => report(&current_test(), "the sandbox blocks io_uring"),
        None => unsupported(&current_test(), &error.to_string()),
    }
    true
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
