//! The seeds of randomised tests.
//!
//! Any change to the simulated code may change what a seed does. So tests run ranges of seeds, and none expects an event
//! from a particular seed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Returns the seed `{prefix}_SEED`, or `{prefix}_SEEDS` seeds from `{prefix}_FIRST_SEED` on. The default is
/// `0..count`.
pub fn seed_range(prefix: &str, count: u64) -> Range<u64> {
    let number = |name: &str| {
        let text = std::env::var(format!("{prefix}_{name}")).ok()?;
        Some(text.parse::<u64>().expect("a number"))
    };
    if let Some(seed) = number("SEED") {
        return seed..seed + 1;
    }
    let first = number("FIRST_SEED").unwrap_or(0);
    first..first + number("SEEDS").unwrap_or(count)
}

/// # Errors
/// Returns the panic message if `run` panics.
pub fn outcome_of<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(panic) => (*panic.downcast_ref::<&str>().unwrap_or(&"")).to_owned(),
    })
}

/// Prints how many seeds reached each `expected` event. `.ci/long` adds up these lines from all its processes, and fails
/// if no seed reached an event.
pub fn report_events(expected: &[&str], seed_counts: &BTreeMap<&str, u64>) {
    // The test harness may have left its line open.
    println!();
    for event in expected {
        let count = seed_counts.get(event).unwrap_or(&0);
        println!("expected event\t{count}\t{event}");
    }
}
