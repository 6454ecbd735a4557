//! Publishes the name of an executor's running task, for the [watchdog](super::watchdog).
//!
//! A task is named after its function, and an inner future may have its own name. This costs a few stores per poll.
#![allow(unsafe_code)]

use std::borrow::Cow;
use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::{fmt, ptr};

/// The name of a task or of an inner future.
#[derive(Debug)]
pub enum TaskName {
    /// Returns the future's type name, which contains its function's path.
    Function(fn() -> &'static str),
    Text(Cow<'static, str>),
}

impl fmt::Display for TaskName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Function(type_name) => formatter.write_str(&path_of(type_name())),
            Self::Text(text) => formatter.write_str(text),
        }
    }
}

/// The path of the function whose future has this type name: without our crate's name, generic arguments
/// and closures.
fn path_of(type_name: &str) -> String {
    let mut path = String::new();
    let mut depth = 0_usize;
    for letter in type_name.chars() {
        match letter {
            '<' => depth += 1,
            '>' => depth = depth.saturating_sub(1),
            _ if depth == 0 => path.push(letter),
            _ => {}
        }
    }
    let (prefix, rest) = ringmain_base::log::replace_prefix(&path);
    let path = [prefix, rest].concat().replace("::{{closure}}", "");
    match path.strip_prefix("ringmain::") {
        Some(path) => path.to_owned(),
        // A method of a trait has its path within the brackets.
        None if path.starts_with("::") => type_name.to_owned(),
        None => path,
    }
}

/// A future that publishes its name while it is polled. The innermost name wins.
#[derive(Debug)]
pub struct Named<F> {
    name: &'static TaskName,
    future: F,
}

/// Names a future after its function.
pub(crate) fn named<F: Future>(future: F) -> Named<F> {
    named_as(
        const { &TaskName::Function(std::any::type_name::<F>) },
        future,
    )
}

pub fn named_as<F: Future>(name: &'static TaskName, future: F) -> Named<F> {
    Named { name, future }
}

impl<F: Future> Future for Named<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // SAFETY: the future is structurally pinned: `Named` never moves it out and has no `Drop`.
        let (name, future) = unsafe {
            let this = self.get_unchecked_mut();
            (this.name, Pin::new_unchecked(&mut this.future))
        };
        let Some(running) = RUNNING.get() else {
            return future.poll(context);
        };
        let outer = running.enter(name);
        let polled = future.poll(context);
        running.name.store(outer, Ordering::Release);
        polled
    }
}

/// The executor's thread writes it, the watchdog reads it.
#[derive(Debug, Default)]
pub struct Running {
    /// The number of task polls.
    runs: AtomicU64,
    /// Null while no task runs.
    name: AtomicPtr<TaskName>,
}

thread_local! {
    static RUNNING: Cell<Option<&'static Running>> = const { Cell::new(None) };
}

/// Returns the number of task polls on this thread's executor.
pub(crate) fn task_runs() -> u64 {
    let running = RUNNING.get();
    running.map_or(0, |running| running.runs.load(Ordering::Relaxed))
}

impl Running {
    /// Creates and installs the state for the calling thread's executor. It is never freed, because an executor lives
    /// as long as the process.
    pub(crate) fn of_this_thread() -> &'static Self {
        let running = Box::leak(Box::default());
        RUNNING.set(Some(running));
        running
    }

    /// Returns the enclosing future's name.
    fn enter(&self, name: &'static TaskName) -> *mut TaskName {
        let outer = self.name.load(Ordering::Relaxed);
        if outer.is_null() {
            // Only this thread writes the counter.
            let runs = self.runs.load(Ordering::Relaxed);
            self.runs.store(runs + 1, Ordering::Relaxed);
        }
        let name = ptr::from_ref(name).cast_mut();
        self.name.store(name, Ordering::Release);
        outer
    }

    /// Returns the running task's name, and a number that is unique to this poll.
    pub fn now(&self) -> Option<(u64, &'static TaskName)> {
        let name = self.name.load(Ordering::Acquire);
        // SAFETY: the pointer is null, or comes from a `'static` reference.
        let name = unsafe { name.as_ref() }?;
        Some((self.runs.load(Ordering::Relaxed), name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_not_named_after_its_crate() {
        async fn task() {}
        let name = named(task()).name.to_string();
        assert_eq!(
            name,
            "io::executor::running::tests::a_task_is_not_named_after_its_crate::task"
        );
    }

    #[test]
    fn a_task_has_the_path_of_its_function() {
        let table = [
            (
                "ringmain_engine::shard::runtime::take_answers::{{closure}}",
                "shard::runtime::take_answers",
            ),
            (
                "ringmain_storage::CommitLog<ringmain_io::Disk<u8>>::run<A, B>::{{closure}}::{{closure}}",
                "storage::CommitLog::run",
            ),
            ("other::task", "other::task"),
            (
                "<a::B as c::D>::e::{{closure}}",
                "<a::B as c::D>::e::{{closure}}",
            ),
        ];
        for (type_name, path) in table {
            assert_eq!(path_of(type_name), path);
        }
    }

    #[test]
    fn the_innermost_name_counts_and_the_outer_one_comes_back() {
        let running = Running::of_this_thread();
        let seen = || running.now().map(|(run, name)| (run, name.to_string()));
        let inner: &TaskName = Box::leak(Box::new(TaskName::Text("a request Fetch".into())));
        let task = named(async {
            let within = named_as(inner, async { seen() }).await;
            (within, seen())
        });
        let (within, after) = futures_lite::future::block_on(task);
        assert_eq!(within, Some((1, "a request Fetch".to_owned())));
        let (run, name) = after.expect("the task runs");
        assert_eq!(run, 1);
        assert!(
            name.ends_with("the_innermost_name_counts_and_the_outer_one_comes_back"),
            "{name}"
        );
        assert_eq!(seen(), None);
    }
}
