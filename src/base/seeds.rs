//! The seeds of randomised tests: ranges of any length, and pinned seeds that reach an event or catch a planted flaw.
//!
//! Any change to the simulated code may change what a seed does. A test whose pinned seed no longer does its job
//! searches for a replacement, and fails with it in its message.

use std::cmp::Reverse;
use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

const SEARCHED_SEEDS: Range<u64> = 0..1_000;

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

/// The `pinned` seeds together must reach each `expected` event. `run` returns the events of a seed.
#[track_caller]
pub fn assert_seeds_reach(
    pinned: &[u64],
    expected: &[&str],
    run: impl Fn(u64) -> Vec<&'static str>,
) {
    let (mut missing, mut runs) = (expected.to_vec(), Vec::new());
    let run = |seed, missing: &mut Vec<&str>| {
        let events = outcome_of(|| run(seed)).unwrap_or_else(|it| panic!("seed {seed}: {it}"));
        missing.retain(|it| !events.contains(it));
        (seed, events)
    };
    for seed in pinned {
        runs.push(run(*seed, &mut missing));
    }
    if missing.is_empty() {
        return;
    }
    let failure = format!("the seeds {pinned:?} do not reach {missing:?}");
    println!("{failure}; searching for others");
    for seed in SEARCHED_SEEDS.filter(|it| !pinned.contains(it)) {
        runs.push(run(seed, &mut missing));
        assert!(
            !missing.is_empty(),
            "{failure}: pin {:?}",
            cover(expected, &runs)
        );
    }
    panic!("no seed in {SEARCHED_SEEDS:?} reaches {missing:?}");
}

/// A greedy set cover that starts with the rarest event.
fn cover(expected: &[&str], runs: &[(u64, Vec<&str>)]) -> Vec<u64> {
    let (mut missing, mut seeds) = (expected.to_vec(), Vec::new());
    missing.sort_by_cached_key(|event| runs.iter().filter(|it| it.1.contains(event)).count());
    while let Some(rarest) = missing.first() {
        let (seed, events) = runs
            .iter()
            .filter(|(_, events)| events.contains(rarest))
            .min_by_key(|(_, events)| {
                Reverse(missing.iter().filter(|it| events.contains(it)).count())
            })
            .expect("each event was reached");
        missing.retain(|it| !events.contains(it));
        seeds.push(*seed);
    }
    seeds.sort_unstable();
    seeds
}

/// Each flaw must be caught by the seed that is pinned beside it.
#[track_caller]
pub fn assert_seeds_catch<F: Copy + Debug>(pinned: &[(u64, F)], catches: impl Fn(u64, F) -> bool) {
    let mut failures = Vec::new();
    for &(seed, flaw) in pinned.iter().filter(|it| !catches(it.0, it.1)) {
        println!("seed {seed} does not catch {flaw:?}; searching for another");
        let mut others = SEARCHED_SEEDS.filter(|it| *it != seed);
        let failure = match others.find(|it| catches(*it, flaw)) {
            Some(other) => format!("seed {seed} does not catch {flaw:?}: pin {other}"),
            None => format!("no seed in {SEARCHED_SEEDS:?} catches {flaw:?}"),
        };
        println!("{failure}");
        failures.push(failure);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_that_miss_an_event_fail_with_their_replacement() {
        let events = |seed| match seed {
            1 => vec!["a"],
            2 => vec!["b"],
            5 => vec!["a", "c"],
            _ => vec![],
        };
        let check =
            |expected: &[&str]| outcome_of(|| assert_seeds_reach(&[1, 2], expected, events));
        assert_eq!(check(&["a", "b"]), Ok(()));
        assert_eq!(
            check(&["a", "b", "c"]).unwrap_err(),
            r#"the seeds [1, 2] do not reach ["c"]: pin [2, 5]"#
        );
        assert_eq!(
            check(&["d"]).unwrap_err(),
            r#"no seed in 0..1000 reaches ["d"]"#
        );
    }

    #[test]
    fn one_failure_names_every_seed_that_misses_its_flaw() {
        let catches = |seed, flaw: u64| seed == flaw * 100;
        assert_seeds_catch(&[(100, 1)], catches);
        assert_eq!(
            outcome_of(|| assert_seeds_catch(&[(0, 2), (100, 1), (0, 10)], catches)).unwrap_err(),
            "seed 0 does not catch 2: pin 200\nno seed in 0..1000 catches 10"
        );
    }
}
