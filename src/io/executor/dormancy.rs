//! An executor with nothing but housekeeping to do is *dormant*: its heartbeat shares the one wakeup a second that the
//! housekeeping needs. A few events end that state at once.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

/// The heartbeat period of a dormant executor. Staying at 100 ms takes over twice the CPU. The cost is that after a
/// virtual machine's pause, glommio can stay parked with a runnable task for 2 s.
pub(super) const PERIOD: Duration = Duration::from_secs(1);

/// The most ring polls with work in one period that still count as housekeeping.
const TURNS_MAX: u64 = 10;
const QUIET_TIME_MIN: Duration = Duration::from_secs(3);

thread_local! {
    /// Ring polls with work in this period.
    static TURNS: Cell<u64> = const { Cell::new(0) };
    static IS_DORMANT: Cell<bool> = const { Cell::new(false) };
    static HEARTBEAT: Cell<Option<Waker>> = const { Cell::new(None) };
}

/// Records that a poll of this executor's ring found work.
pub(crate) fn count_turn() {
    if TURNS.replace(TURNS.get() + 1) == TURNS_MAX
        && let Some(heartbeat) = HEARTBEAT.take()
    {
        heartbeat.wake();
    }
}

/// Whether this executor was dormant at its last heartbeat.
pub fn is_dormant() -> bool {
    IS_DORMANT.get()
}

/// One for each executor.
pub(super) struct Dormancy {
    period_start: Instant,
    active_at: Instant,
}

impl Dormancy {
    pub fn new(now: Instant) -> Self {
        Self {
            period_start: now,
            active_at: now,
        }
    }

    /// Must be called at each heartbeat. Returns whether the executor is dormant.
    pub fn update(&mut self, now: Instant) -> bool {
        let is_active = TURNS.get() > TURNS_MAX;
        if is_active {
            self.active_at = now;
        }
        // A tick may come a little early.
        if is_active || now - self.period_start >= PERIOD * 9 / 10 {
            self.period_start = now;
            TURNS.set(0);
        }
        IS_DORMANT.set(now - self.active_at >= QUIET_TIME_MIN);
        is_dormant()
    }

    pub async fn ended(&self) {
        /// The waker must not outlive its executor.
        struct Registration;
        impl Drop for Registration {
            fn drop(&mut self) {
                let _waker = HEARTBEAT.try_with(Cell::take);
            }
        }
        let _registration = Registration;
        poll_fn(|context| {
            if TURNS.get() > TURNS_MAX {
                return Poll::Ready(());
            }
            HEARTBEAT.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn housekeeping_leaves_it_dormant_and_one_more_turn_does_not() {
        let start = Instant::now();
        let mut dormancy = Dormancy::new(start);
        for second in 1..10 {
            assert_eq!(dormancy.update(start + second * PERIOD), second >= 3);
            (0..TURNS_MAX).for_each(|_| count_turn());
        }
        {
            let mut ended = pin!(dormancy.ended());
            assert_eq!(block_on(poll_once(&mut ended)), None);
            count_turn();
            assert!(HEARTBEAT.take().is_none(), "it was woken");
            assert_eq!(block_on(poll_once(&mut ended)), Some(()));
        }
        assert!(!dormancy.update(start + 9 * PERIOD));
    }
}
