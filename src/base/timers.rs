//! Many timers for one sleeping task. Pure: the time is an argument.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::hash::Hash;
use std::time::Instant;

/// Deadlines by key. Resetting a timer, as each member heartbeat does, costs one lookup.
#[derive(Debug)]
pub struct Timers<K> {
    running: HashMap<K, Running>,
    /// Earliest first. The entry of a cancelled or advanced timer stays until it expires.
    queue: BinaryHeap<Reverse<(Instant, K)>>,
}

#[derive(Debug, Clone, Copy)]
struct Running {
    due: Instant,
    /// The time of its queue entry: the deadline, or earlier if the timer was postponed since.
    queued: Instant,
}

impl<K> Default for Timers<K>
where
    K: Ord,
{
    fn default() -> Self {
        Self {
            running: HashMap::new(),
            queue: BinaryHeap::new(),
        }
    }
}

impl<K: Clone + Eq + Hash + Ord> Timers<K> {
    /// Stale entries are not purged from a queue smaller than this.
    const PURGE_THRESHOLD: usize = 1024;

    /// Starts a timer, or resets it if it is running.
    pub fn set(&mut self, key: K, due: Instant) {
        if let Some(running) = self.running.get_mut(&key)
            && running.queued <= due
        {
            running.due = due;
            return;
        }
        let queued = due;
        self.running.insert(key.clone(), Running { due, queued });
        self.queue.push(Reverse((due, key)));
        if self.queue.len() > Self::PURGE_THRESHOLD.max(2 * self.running.len()) {
            let running = &self.running;
            let counts = |key: &K, at: Instant| running.get(key).is_some_and(|it| it.queued == at);
            self.queue.retain(|Reverse((at, key))| counts(key, *at));
        }
    }

    pub fn runs(&self, key: &K) -> bool {
        self.running.contains_key(key)
    }

    pub fn cancel(&mut self, key: &K) {
        self.running.remove(key);
    }

    pub fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.running.retain(|key, _| keep(key));
    }

    /// Returns when to call [`Self::pop_due`] next.
    pub fn next(&self) -> Option<Instant> {
        self.queue.peek().map(|Reverse((at, _))| *at)
    }

    /// Removes and returns a timer that has expired by `now`.
    pub fn pop_due(&mut self, now: Instant) -> Option<K> {
        while self.next().is_some_and(|at| at <= now) {
            let Reverse((at, key)) = self.queue.pop()?;
            let Some(running) = self.running.get_mut(&key) else {
                continue;
            };
            if running.queued != at {
                continue;
            }
            if running.due <= now {
                self.running.remove(&key);
                return Some(key);
            }
            running.queued = running.due;
            self.queue.push(Reverse((running.due, key)));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares with a plain map of deadlines.
        #[test]
        fn timers_expire_once_at_their_latest_deadline(
            steps in proptest::collection::vec((0_u8..6, 0_u64..50, any::<bool>()), 0..200)
        ) {
            let start = Instant::now();
            let mut now = start;
            let mut timers = Timers::default();
            let mut model: HashMap<u8, Instant> = HashMap::new();
            for (key, ms, is_set) in steps {
                if key == 5 {
                    now += Duration::from_millis(ms);
                    let mut fired = Vec::new();
                    while let Some(key) = timers.pop_due(now) {
                        fired.push(key);
                    }
                    fired.sort_unstable();
                    let mut expected: Vec<u8> = model
                        .iter()
                        .filter(|(_, due)| **due <= now)
                        .map(|(key, _)| *key)
                        .collect();
                    expected.sort_unstable();
                    prop_assert_eq!(&fired, &expected);
                    model.retain(|_, due| *due > now);
                } else if is_set {
                    timers.set(key, now + Duration::from_millis(ms));
                    model.insert(key, now + Duration::from_millis(ms));
                } else {
                    timers.cancel(&key);
                    model.remove(&key);
                }
                let earliest = model.values().min();
                prop_assert!(earliest.is_none_or(|due| timers.next().is_some_and(|at| at <= *due)));
            }
        }
    }

    #[test]
    fn cancelled_timers_do_not_pile_up() {
        let start = Instant::now();
        let mut timers = Timers::default();
        for key in 0..100_000 {
            timers.set(key, start + Duration::from_secs(1800));
            timers.cancel(&key);
        }
        assert!(timers.queue.len() <= 2 * Timers::<i32>::PURGE_THRESHOLD);
    }
}
