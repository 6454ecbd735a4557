//! Waiting for a state. The time limits only end tests that would otherwise hang.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// Longer than anything takes on a loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it succeeds, or returns its last error after `time_limit`.
pub fn poll<T, E>(time_limit: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let started = Instant::now();
    loop {
        let result = attempt();
        let waited = started.elapsed();
        if result.is_ok() || waited >= time_limit {
            return result;
        }
        std::thread::sleep((waited / 4).clamp(Duration::from_millis(5), Duration::from_millis(50)));
    }
}

/// Waits until `condition` holds; panics with `what` after `time_limit`.
#[track_caller]
pub fn eventually(what: &str, time_limit: Duration, mut condition: impl FnMut() -> bool) {
    let result = poll(time_limit, || condition().then_some(()).ok_or(()));
    assert!(result.is_ok(), "{what}: not within {time_limit:?}");
}

/// [`eventually`] within [`TIMEOUT`].
#[track_caller]
pub fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    eventually(what, TIMEOUT, condition);
}

/// Repeats `attempt` until it succeeds; a failure shows its last error.
#[track_caller]
pub fn wait_for<T, E: Debug>(what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    match poll(TIMEOUT, attempt) {
        Ok(value) => value,
        Err(last) => panic!("timed out waiting for {what}: {last:?}"),
    }
}

#[track_caller]
pub fn wait_equal<T: PartialEq + Debug>(what: &str, expected: T, mut get: impl FnMut() -> T) {
    wait_for(&format!("{what} to be {expected:?}"), || match get() {
        value if value == expected => Ok(()),
        value => Err(value),
    });
}
