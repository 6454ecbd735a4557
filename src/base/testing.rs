//! Test helpers for all crates.

use std::cell::Cell;

thread_local! {
    static HAS_SMALL_LIMITS: Cell<bool> = const { Cell::new(false) };
}

/// Returns `full` if `RINGMAIN_LONG=1`, as in `.ci/long`, and otherwise `small`.
pub fn sized<T>(small: T, full: T) -> T {
    match std::env::var_os("RINGMAIN_LONG").is_some_and(|it| it == "1") {
        true => full,
        false => small,
    }
}

/// From now on, this thread gets the small values of [`crate::limits::small_in_tests`].
pub fn use_small_limits() {
    HAS_SMALL_LIMITS.set(true);
}

pub(crate) fn has_small_limits() -> bool {
    HAS_SMALL_LIMITS.get()
}
