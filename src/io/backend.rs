//! Chooses the process's I/O backend, once: io_uring, or epoll with thread pools where no ring can be had.

use std::sync::OnceLock;

use super::probe::{self, ProbeError};
use ringmain_config::io::IoBackend;

static CHOSEN: OnceLock<IoBackend> = OnceLock::new();

/// The outcome of [`choose`].
#[derive(Debug)]
pub struct Choice {
    pub backend: IoBackend,
    /// Why an automatic choice is not io_uring.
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

/// Decides for a process with so many executors. `None` prefers io_uring. Call it before anything asks for [`current`].
///
/// # Errors
/// io_uring is required and cannot be had.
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

/// Whether so many executors could run on io_uring. It chooses nothing.
pub fn probe_for(executors: usize) -> Result<(), ProbeError> {
    super::memlock::plan(executors);
    probe::probe_io_uring()
}

/// The backend of new executors. A process that has not chosen gets the automatic one.
pub fn current() -> IoBackend {
    *CHOSEN.get_or_init(|| automatic().0)
}

fn automatic() -> (IoBackend, Option<ProbeError>) {
    match probe::probe_io_uring() {
        Ok(()) => (IoBackend::IoUring, None),
        Err(obstacle) => (IoBackend::Epoll, Some(obstacle)),
    }
}
