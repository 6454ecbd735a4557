//! A third backend, for tests: the executors, timers, sockets and disks of many processes, on one thread and in virtual
//! time. Code that runs on a simulated executor gets them through the usual functions of this crate.
//!
//! The seed chooses when each executor runs, where it is preempted, and how bytes are split and delayed. Computation
//! takes no time. The standard library's clocks and all random numbers follow the simulation too, in a test binary that
//! has [`intercept_libc`](crate::intercept_libc).

mod disk;
mod executor;
pub mod libc;
mod network;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use slab::Slab;

use crate::sim_disk::SimRandom;
pub use disk::{AnyBuffer, AnyBytes, AnyDisk, AnyFile, AnyShared};
pub use executor::{Executor, Machine, Process, end_process};
pub(crate) use executor::{current, is_active};
use network::Network;
pub use network::{Link, LinkState, Links, Transfer};
pub(crate) use network::{SimListener, SimStream};
use ringmain_base::sync::lock;

thread_local! {
    /// The simulation that ran last on this thread.
    static LAST: RefCell<Weak<Simulation>> = const { RefCell::new(Weak::new()) };
}

/// A deadline, and the order of creation.
type EventKey = (Duration, u64);

enum Event {
    Run(Rc<Executor>),
    Wake(Waker),
    Call(Box<dyn FnOnce()>),
}

pub struct Simulation {
    now: Cell<Duration>,
    random: RefCell<SimRandom>,
    events: RefCell<BTreeMap<EventKey, Event>>,
    event_count: Cell<u64>,
    executors: RefCell<Slab<Rc<Executor>>>,
    /// The executors that have got work since the last step.
    woken: Arc<Mutex<Vec<usize>>>,
    network: Network,
}

impl Simulation {
    pub fn new(seed: u64) -> Rc<Self> {
        let this = Rc::new(Self {
            now: Cell::default(),
            random: RefCell::new(SimRandom::new(seed)),
            events: RefCell::default(),
            event_count: Cell::new(0),
            executors: RefCell::default(),
            woken: Arc::default(),
            network: Network::default(),
        });
        libc::seed(seed);
        this.enter();
        this
    }

    fn enter(self: &Rc<Self>) {
        LAST.set(Rc::downgrade(self));
        libc::set_time(Some(self.now()));
    }

    fn last() -> Option<Rc<Self>> {
        LAST.try_with(|it| it.borrow().upgrade()).ok().flatten()
    }

    /// The same as [`monotonic_now`](ringmain_base::time::monotonic_now) on its executors.
    pub fn now(&self) -> Duration {
        self.now.get()
    }

    fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    fn up_to(&self, limit: Duration) -> Duration {
        Duration::from_micros(self.below(limit.as_micros() as u64 + 1))
    }

    fn schedule(&self, delay: Duration, event: Event) -> EventKey {
        let order = self.event_count.replace(self.event_count.get() + 1);
        let key = (self.now().saturating_add(delay), order);
        self.events.borrow_mut().insert(key, event);
        key
    }

    /// Calls `call` outside any process, as a device or the kernel would act.
    pub fn after(&self, delay: Duration, call: impl FnOnce() + 'static) {
        self.schedule(delay, Event::Call(Box::new(call)));
    }

    /// Advances time until an executor has run, and returns its process. Returns `None` at `until`.
    pub fn step(self: &Rc<Self>, until: Duration) -> Option<Rc<Process>> {
        loop {
            let woken = std::mem::take(&mut *lock(&self.woken));
            for index in woken {
                let executor = self.executors.borrow().get(index).cloned();
                executor.iter().for_each(Executor::schedule);
            }
            let mut events = self.events.borrow_mut();
            let next = events.first_entry().filter(|it| it.key().0 <= until);
            let next = next.map(|it| it.remove_entry());
            drop(events);
            self.now.set(next.as_ref().map_or(until, |it| it.0.0));
            self.enter();
            match next?.1 {
                Event::Run(executor) if executor.run() => return Some(executor.process()),
                Event::Run(_) => {}
                Event::Wake(waker) => waker.wake(),
                Event::Call(call) => call(),
            }
        }
    }

    /// Kills all processes, which frees their tasks.
    pub fn end(self: &Rc<Self>) {
        self.enter();
        let executors = self.executors.borrow().clone();
        executors.iter().for_each(|(_, it)| it.process().kill());
        drop(self.events.take());
        self.network.clear();
        libc::set_time(None);
    }

    pub async fn sleep(&self, duration: Duration) {
        struct Timer<'a>(&'a Simulation, EventKey);
        impl Drop for Timer<'_> {
            fn drop(&mut self) {
                let _event = self.0.events.borrow_mut().remove(&self.1);
            }
        }
        let unset = Event::Wake(Waker::noop().clone());
        let timer = Timer(self, self.schedule(duration, unset));
        poll_fn(|context| match self.events.borrow_mut().get_mut(&timer.1) {
            Some(Event::Wake(waker)) => {
                waker.clone_from(context.waker());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        })
        .await;
    }
}
