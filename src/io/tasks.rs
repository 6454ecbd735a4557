//! tokio's tasks with their types erased. tokio compiles its whole task machinery again for each type that it is given.

use std::any::Any;
use std::io;
use std::pin::Pin;

use tokio::task::JoinError;

pub type AnyOutput = Box<dyn Any + Send>;

pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A runtime on the calling thread.
pub fn runtime() -> io::Result<tokio::runtime::Runtime> {
    super::tokio_runtime::build(&mut tokio::runtime::Builder::new_current_thread(), 0)
}

pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let task: Task = Box::pin(task);
    tokio::spawn(task);
}

/// `work` starts at once, and runs to its end even if the future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    let work: Box<dyn FnOnce() -> AnyOutput + Send> = Box::new(move || Box::new(work()));
    let task = tokio::task::spawn_blocking(work);
    async move { Ok(*task.await?.downcast().expect("the output of this work")) }
}
