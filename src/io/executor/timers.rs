//! The timers of an executor. The ring's driver fires them between polls.
//!
//! The runtime's own timers serve only where there is no driver. To fire one of those the runtime has to park, which takes
//! several system calls and interrupts every other core of the process (membarrier(2)).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_lite::future::or;

type Key = (Instant, u64);

thread_local! {
    static DUE: RefCell<BTreeMap<Key, Waker>> = const { RefCell::new(BTreeMap::new()) };
    static NEXT_ID: Cell<u64> = const { Cell::new(0) };
    /// All ticks of this thread are whole periods after it.
    static TICK_ORIGIN: Instant = Instant::now();
    /// The id of the current [`Timers`].
    static DRIVER: Cell<Option<u64>> = const { Cell::new(None) };
    /// The waker of a driver that sleeps in the runtime. A new earliest timer wakes it.
    static SLEEPER: Cell<Option<Waker>> = const { Cell::new(None) };
}

pub async fn sleep(duration: Duration) {
    match Instant::now().checked_add(duration) {
        Some(_) if duration.is_zero() => {}
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// For periodic work: sleeps for `period`, give or take half of it. A core's ticks coincide, so they share one wakeup.
pub async fn tick(period: Duration) {
    #[cfg(feature = "testing")]
    if let Some(executor) = crate::sim::current() {
        let now = Instant::now();
        return sleep_until(tick_after(now - executor.age(), now, period)).await;
    }
    sleep_until(next_tick(Instant::now(), period)).await;
}

pub(super) fn next_tick(now: Instant, period: Duration) -> Instant {
    tick_after(TICK_ORIGIN.with(|it| *it), now, period)
}

fn tick_after(origin: Instant, now: Instant, period: Duration) -> Instant {
    let latest = now + period + period / 2;
    let since_origin = latest - origin;
    latest - Duration::from_nanos((since_origin.as_nanos() % period.as_nanos().max(1)) as u64)
}

async fn sleep_until(at: Instant) {
    #[cfg(feature = "testing")]
    if let Some(executor) = crate::sim::current() {
        return Box::pin(executor.sleep(at - Instant::now())).await;
    }
    if let Some(driver) = DRIVER.get() {
        Timer::new(at).fired().await;
        if DRIVER.get() == Some(driver) {
            return;
        }
    }
    Box::pin(sleep_even_if_parked(at)).await;
}

/// Also ends a park of the runtime, in which the driver cannot run.
pub(super) async fn sleep_even_if_parked(at: Instant) {
    while Instant::now() < at {
        or(Timer::new(at).fired(), runtime_timer(at)).await;
    }
}

async fn runtime_timer(at: Instant) {
    if !super::is_glommio() {
        // On epoll the driver runs for as long as the executor.
        return std::future::pending().await;
    }
    glommio::timer::sleep(at.saturating_duration_since(Instant::now())).await;
}

fn next_id() -> u64 {
    NEXT_ID.replace(NEXT_ID.get() + 1)
}

fn next_due() -> Option<Instant> {
    DUE.with_borrow(|due| due.first_key_value().map(|((at, _), _)| *at))
}

/// While this exists, its owner fires the thread's timers. After it is dropped, the runtime does.
pub(crate) struct Timers(());

impl Timers {
    pub fn take_over() -> Self {
        DRIVER.set(Some(next_id()));
        Self(())
    }

    pub fn next_due(&self) -> Option<Instant> {
        next_due()
    }

    pub fn fire(&self, now: Instant) {
        while next_due().is_some_and(|at| at <= now)
            && let Some((_, waker)) = DUE.with_borrow_mut(BTreeMap::pop_first)
        {
            waker.wake();
        }
    }

    /// For a driver that sleeps in the runtime. Never resolves.
    pub async fn fire_when_due(&self) {
        loop {
            self.fire(Instant::now());
            let first = next_due();
            let changed = poll_fn(|context| {
                SLEEPER.set(Some(context.waker().clone()));
                match next_due() == first {
                    true => Poll::Pending,
                    false => Poll::Ready(()),
                }
            });
            match first {
                Some(at) => or(changed, runtime_timer(at)).await,
                None => changed.await,
            }
        }
    }
}

impl Drop for Timers {
    fn drop(&mut self) {
        DRIVER.set(None);
        SLEEPER.take();
        DUE.take().into_values().for_each(Waker::wake);
    }
}

struct Timer {
    key: Key,
    is_registered: bool,
}

impl Timer {
    fn new(at: Instant) -> Self {
        Self {
            key: (at, next_id()),
            is_registered: false,
        }
    }

    /// Resolves early if the driver ends.
    fn fired(mut self) -> impl Future<Output = ()> {
        poll_fn(move |context| self.poll(context))
    }

    fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        let waker = context.waker().clone();
        if std::mem::replace(&mut self.is_registered, true) {
            // Dropped outside the borrow, because dropping a waker may drop its task.
            let former =
                DUE.with_borrow_mut(|due| Some(std::mem::replace(due.get_mut(&self.key)?, waker)));
            return former.map_or(Poll::Ready(()), |_| Poll::Pending);
        }
        DUE.with_borrow_mut(|due| due.insert(self.key, waker));
        if next_due() == Some(self.key.0)
            && let Some(driver) = SLEEPER.take()
        {
            driver.wake();
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let _waker = DUE.try_with(|due| due.borrow_mut().remove(&self.key));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once};

    use super::*;
    use crate::executor::testing::run;
    use crate::executor::{spawn_local, yield_now};
    use crate::ring;

    #[test]
    fn the_next_timer_is_known_until_it_is_gone() {
        let (second, timers) = (Duration::from_secs(100), Timers::take_over());
        assert_eq!(timers.next_due(), None);
        let [mut late, early, never] = [3 * second, second, Duration::MAX].map(|duration| {
            let mut timer = Box::pin(sleep(duration));
            assert_eq!(block_on(poll_once(&mut timer)), None);
            timer
        });
        let left = || next_due().map(|due| due.saturating_duration_since(Instant::now()));
        assert!(left() <= Some(second));
        drop((early, never));
        timers.fire(Instant::now() + second);
        assert!(left() > Some(second));
        assert_eq!(block_on(poll_once(&mut late)), None);
        timers.fire(Instant::now() + 3 * second);
        assert_eq!((block_on(poll_once(late)), next_due()), (Some(()), None));
    }

    #[test]
    fn a_new_first_timer_wakes_a_sleeping_driver() {
        run(|| async {
            let _driver = spawn_local(async { Timers::take_over().fire_when_due().await });
            let mut timer = pin!(Timer::new(Instant::now() - Duration::from_secs(10)).fired());
            assert_eq!(poll_once(&mut timer).await, None);
            yield_now().await;
            assert_eq!(poll_once(timer).await, Some(()));
        });
    }

    #[test]
    fn a_timer_keeps_its_time_when_a_driver_starts_sleeps_or_ends() {
        run(|| async {
            let checked = async |ms| {
                let (began, duration) = (Instant::now(), Duration::from_millis(ms));
                sleep(duration).await;
                assert!(began.elapsed() >= duration);
            };
            let before_driver = spawn_local(checked(30));
            ring::current().unwrap();
            before_driver.await;
            // By then the heartbeat is slow, and the driver sleeps in the runtime.
            checked(1_300).await;
            checked(1).await;
            let mut beyond_driver = pin!(checked(200));
            assert_eq!(poll_once(&mut beyond_driver).await, None);
            ring::end().await;
            beyond_driver.await;
        });
    }

    #[test]
    fn ticks_of_different_periods_coincide() {
        let (origin, ms) = (TICK_ORIGIN.with(|it| *it), Duration::from_millis);
        for (now, period, at) in [
            (3, 1000, 1000),
            (499, 1000, 1000),
            (501, 1000, 2000),
            (902, 100, 1000),
            (7, 0, 7),
        ] {
            assert_eq!(next_tick(origin + ms(now), ms(period)), origin + ms(at));
        }
    }
}
