//! Chooses the process's I/O backend, once: io_uring, or epoll with thread pools if io_uring is unavailable.

use std::sync::OnceLock;

use super::probe::{self, ProbeError};
use ringmain_config::io::IoBackend;

static CHOSEN: OnceLock<IoBackend> = OnceLock::new();

/// The outcome of [`choose`].
#[derive(Debug)]
pub struct Choice {
    pub backend: IoBackend,
    /// Why the automatic choice is not io_uring.
    pub obstacle: Option<ProbeError>,
}

impl Choice {
    pub fn warning(&self) -> Option<String> {
        let obstacle = self.obstacle.as_ref()?;
        Some(format!(
            "using the epoll I/O backend, which is as durable but slower, because {obstacle}; \
             ringmain.io.backend=epoll silences this warning"
        ))
    }
}

/// Chooses the backend for a process with `executors` executors. `None` prefers io_uring. Must be called before
/// [`current`].
///
/// # Errors
/// io_uring is required but unavailable.
pub fn choose(required: Option<IoBackend>, executors: usize) -> Result<Choice, ProbeError> {
    super::memlock::plan(executors);
    let (backend, obstacle) = match required {
        Some(IoBackend::Epoll) => (IoBackend::Epoll, None),
        Some(IoBackend::IoUring) => probe::probe_io_uring().map(|()| (IoBackend::IoUring, None))?,
        None => automatic(),
    };
    let backend = *CHOSEN.get_or_init(|| backend);
    Ok(Choice { backend, obstacle })
}

/// Checks whether this many executors could run on io_uring, without choosing a backend.
pub fn probe_for(executors: usize) -> Result<(), ProbeError> {
    super::memlock::plan(executors);
    probe::probe_io_uring()
}

/// Returns the backend for new executors. If [`choose`] was not called, it is chosen automatically.
pub fn current() -> IoBackend {
    *CHOSEN.get_or_init(|| automatic().0)
}

fn automatic() -> (IoBackend, Option<ProbeError>) {
    match probe::probe_io_uring() {
        Ok(()) => (IoBackend::IoUring, None),
        Err(obstacle) => (IoBackend::Epoll, Some(obstacle)),
    }
}
