//! How many transfers run at once: additive increase and multiplicative decrease (AIMD), as in TCP.

use std::sync::Mutex;

use tokio::sync::Notify;

use super::REQUESTS_MAX;
use ringmain_base::sync::lock;

/// The successes needed for each increase after the first congestion. A failed probe can cost a whole part.
const SUCCESSES_PER_INCREASE: usize = 8;

/// What a finished transfer indicates about the object store and the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    Clear,
    Neutral,
    Congested,
}

#[derive(Debug, Default)]
struct Window {
    limit: usize,
    limit_min: usize,
    in_flight: usize,
    successes: usize,
    /// Counts the decreases. A transfer that began before the last one says nothing about the current limit.
    round: u64,
}

impl Window {
    /// The transfer's round, if it may begin.
    fn begin(&mut self) -> Option<u64> {
        if self.in_flight >= self.limit {
            return None;
        }
        self.in_flight += 1;
        Some(self.round)
    }

    fn end(&mut self, round: u64, signal: Signal) {
        match signal {
            _ if round < self.round => {}
            Signal::Neutral => {}
            Signal::Clear => {
                self.successes += 1;
                if self.round == 0 || self.successes >= SUCCESSES_PER_INCREASE {
                    (self.limit, self.successes) = ((self.limit + 1).min(REQUESTS_MAX), 0);
                }
            }
            Signal::Congested => {
                self.limit = (self.in_flight / 2).max(self.limit_min);
                (self.round, self.successes) = (self.round + 1, 0);
            }
        }
        self.in_flight -= 1;
    }
}

/// Admits transfers in the order of their arrival.
#[derive(Debug)]
pub(super) struct Limiter {
    window: Mutex<Window>,
    queue: tokio::sync::Mutex<()>,
    ended: Notify,
}

pub(super) struct Permit<'a> {
    limiter: &'a Limiter,
    round: u64,
    signal: Signal,
}

impl Limiter {
    pub fn new(limit_min: usize, limit: usize) -> Self {
        Self {
            window: Mutex::new(Window {
                limit,
                limit_min,
                ..Window::default()
            }),
            queue: tokio::sync::Mutex::default(),
            ended: Notify::new(),
        }
    }

    pub async fn acquire(&self) -> Permit<'_> {
        let _first = self.queue.lock().await;
        loop {
            let begun = lock(&self.window).begin();
            if let Some(round) = begun {
                return Permit {
                    limiter: self,
                    round,
                    signal: Signal::Neutral,
                };
            }
            self.ended.notified().await;
        }
    }
}

impl Permit<'_> {
    /// Takes effect when the permit is dropped.
    pub fn report(&mut self, signal: Signal) {
        self.signal = signal;
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        lock(&self.limiter.window).end(self.round, self.signal);
        self.limiter.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::Signal::{Clear, Congested, Neutral};
    use super::*;

    #[test]
    fn the_limit_halves_once_for_each_congestion_and_recovers_slowly() {
        let mut window = Window {
            limit: 4,
            limit_min: 1,
            ..Window::default()
        };
        // What all transfers of a full window report, for how many windows, and the limit after them.
        for row in [
            (Clear, 1, 8),
            (Neutral, 9, 8),
            (Congested, 1, 4),
            (Clear, 1, 4),
            (Clear, 1, 5),
            (Congested, 9, 1),
            (Clear, 99, REQUESTS_MAX),
        ] {
            for _ in 0..row.1 {
                let rounds = Vec::from_iter(std::iter::from_fn(|| window.begin()));
                assert_eq!(rounds.len(), window.limit);
                rounds.into_iter().for_each(|it| window.end(it, row.0));
            }
            assert_eq!(window.limit, row.2, "{row:?}");
        }
    }
}
