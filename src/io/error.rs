//! Adds a path to an I/O error without losing its errno.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
struct PathError {
    path: PathBuf,
    source: io::Error,
}

/// Keeps the error's kind too.
pub fn with_path(path: &Path, source: io::Error) -> io::Error {
    let path = path.to_owned();
    io::Error::new(source.kind(), PathError { path, source })
}

/// Returns the errno of the system call that caused the error, however deeply it is wrapped.
pub fn errno_of(error: &io::Error) -> Option<Errno> {
    let mut cause: &(dyn Error + 'static) = error;
    loop {
        cause = match cause.downcast_ref::<io::Error>() {
            // `io::Error::source` would skip the wrapped error.
            Some(error) => match error.get_ref() {
                Some(wrapped) => wrapped,
                None => return Errno::from_io_error(error),
            },
            None => cause.source()?,
        };
    }
}
