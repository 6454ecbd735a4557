//! A single-threaded executor for simulations: which ready task runs next follows from a seed.

use std::cell::RefCell;
use std::future::Future;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};

use super::disk::{LocalTask, Spawn};
use super::sim_disk::SimRandom;

/// The task number of the main future.
const MAIN: usize = usize::MAX;

/// Polls tasks one at a time. It has no clock and no external wakeups.
pub struct SimExecutor {
    random: RefCell<SimRandom>,
    ready: Arc<Mutex<Vec<usize>>>,
    new_tasks: Rc<RefCell<Vec<LocalTask>>>,
    /// Indexed by task number; `None` while the task runs and once it has finished.
    tasks: RefCell<Vec<Option<(LocalTask, Waker)>>>,
    main: Waker,
}

struct ReadyWaker {
    task: usize,
    ready: Arc<Mutex<Vec<usize>>>,
}

impl Wake for ReadyWaker {
    fn wake(self: Arc<Self>) {
        let mut ready = self.ready.lock().unwrap_or_else(PoisonError::into_inner);
        if !ready.contains(&self.task) {
            ready.push(self.task);
        }
    }
}

impl SimExecutor {
    pub fn new(seed: u64) -> Self {
        let ready = Arc::default();
        Self {
            main: waker(MAIN, &ready),
            random: RefCell::new(SimRandom::new(seed)),
            ready,
            new_tasks: Rc::default(),
            tasks: RefCell::default(),
        }
    }

    /// Returns the spawn function for the simulated program.
    pub fn spawn(&self) -> Spawn {
        let new_tasks = self.new_tasks.clone();
        Rc::new(move |task| new_tasks.borrow_mut().push(task))
    }

    /// Runs until `future` is done. Returns `None` if no task can make progress before that, as after a disk crash.
    /// Spawned tasks remain for the next call.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut output = None;
        self.run_until_done(pin!(async { output = Some(future.await) }));
        output
    }

    fn run_until_done(&self, mut main: Pin<&mut dyn Future<Output = ()>>) {
        self.main.wake_by_ref();
        loop {
            self.adopt_new_tasks();
            let task = {
                let mut ready = self.ready.lock().unwrap_or_else(PoisonError::into_inner);
                if ready.is_empty() {
                    return;
                }
                let chosen = self.random.borrow_mut().below(ready.len() as u64) as usize;
                ready.swap_remove(chosen)
            };
            if task == MAIN {
                if main
                    .as_mut()
                    .poll(&mut Context::from_waker(&self.main))
                    .is_ready()
                {
                    return;
                }
                continue;
            }
            let taken = self.tasks.borrow_mut().get_mut(task).and_then(Option::take);
            if let Some((mut future, waker)) = taken
                && Pin::new(&mut future)
                    .poll(&mut Context::from_waker(&waker))
                    .is_pending()
            {
                self.tasks.borrow_mut()[task] = Some((future, waker));
            }
        }
    }

    fn adopt_new_tasks(&self) {
        let mut tasks = self.tasks.borrow_mut();
        for task in self.new_tasks.borrow_mut().drain(..) {
            while tasks.pop_if(|it| it.is_none()).is_some() {}
            let waker = waker(tasks.len(), &self.ready);
            waker.wake_by_ref();
            tasks.push(Some((task, waker)));
        }
    }
}

fn waker(task: usize, ready: &Arc<Mutex<Vec<usize>>>) -> Waker {
    let ready = Arc::clone(ready);
    Waker::from(Arc::new(ReadyWaker { task, ready }))
}

impl Drop for SimExecutor {
    /// Breaks a reference cycle: tasks that never started hold their spawn function.
    fn drop(&mut self) {
        let new_tasks = self.new_tasks.take();
        drop(new_tasks);
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{pending, yield_now};

    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_order_and_another_seed_another() {
        let order = |seed: u64| {
            let executor = SimExecutor::new(seed);
            let spawn = executor.spawn();
            let order = Rc::new(RefCell::new(Vec::new()));
            for task in 0..5 {
                let order = order.clone();
                spawn(Box::pin(async move {
                    for _ in 0..5 {
                        order.borrow_mut().push(task);
                        yield_now().await;
                    }
                }));
            }
            executor.run(async {
                while order.borrow().len() < 25 {
                    yield_now().await;
                }
            });
            order.take()
        };
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
    }

    #[test]
    fn a_future_that_nothing_can_wake_ends_the_run() {
        assert_eq!(SimExecutor::new(0).run(pending::<()>()), None);
        assert_eq!(SimExecutor::new(0).run(async { 7 }), Some(7));
    }
}
