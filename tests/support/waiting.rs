//! Waiting for a state. The time limits only end tests that would otherwise hang.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// Longer than anything takes on a loaded machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it succeeds, or returns its last error after `patience`.
pub fn poll<T, E>(patience: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let started = Instant::now();
    loop {
        let result = attempt();
        let waited = started.elapsed();
        if result.is_ok() || waited >= patience {
            return result;
        }
        std::thread::sleep((waited / 4).clamp(Duration::from_millis(5), Duration::from_millis(50)));
    }
}

/// Waits until `condition` holds; panics with `what` after `patience`.
#[track_caller]
pub fn eventually(what: &str, patience: Duration, mut condition: impl FnMut() -> bool) {
    let result = poll(patience, || condition().then_some(()).ok_or(()));
    assert!(result.is_ok(), "{what}: not within {patience:?}");
}

/// [`eventually`] within [`PATIENCE`].
#[track_caller]
pub fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    eventually(what, PATIENCE, condition);
}

/// Repeats `attempt` until it succeeds; a failure shows its last error.
#[track_caller]
pub fn wait_for<T, E: Debug>(what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    match poll(PATIENCE, attempt) {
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
