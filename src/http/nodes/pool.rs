//! Keeps idle connections between requests, so that a polling page causes no new handshakes.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ringmain_base::sync::lock;

pub(super) const IDLE_MAX: Duration = Duration::from_secs(20);
const ENTRIES_MAX: usize = 32;

/// The longest idle first.
pub(super) struct Pool<K, V>(Mutex<VecDeque<(K, V, Instant)>>);

impl<K, V> Default for Pool<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: PartialEq, V> Pool<K, V> {
    /// Takes the most recently used entry, so that surplus entries expire.
    pub fn take(&self, key: &K) -> Option<V> {
        let mut entries = lock(&self.0);
        let at = entries.iter().rposition(|it| it.0 == *key)?;
        entries.remove(at).map(|it| it.1)
    }

    pub fn put(&self, key: K, value: V) {
        let mut entries = lock(&self.0);
        if entries.len() >= ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back((key, value, Instant::now()));
    }

    pub fn close_idle(&self, now: Instant) {
        lock(&self.0).retain(|it| now.duration_since(it.2) < IDLE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_go_only_to_their_key_and_are_bounded_in_number_and_time() {
        let pool = Pool::default();
        (0..=ENTRIES_MAX).for_each(|key| pool.put(key, key));
        assert_eq!([0, 1, 1].map(|it| pool.take(&it)), [None, Some(1), None]);
        pool.close_idle(Instant::now() + IDLE_MAX);
        assert_eq!(pool.take(&2), None);
    }
}
