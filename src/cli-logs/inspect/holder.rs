//! Detects from its lock file whether a broker is running on a directory.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Flock, FlockOffsetType, FlockType, fcntl_getlk};

use ringmain_cluster::identity::LOCK_FILE_NAME;

/// The process that holds a data directory's lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    pub process: Option<u32>,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.process {
            Some(id) => write!(f, "a broker (process {id})"),
            None => f.write_str("a broker"),
        }
    }
}

/// Returns the broker that currently locks `data_dir`: Ringmain with flock(2), or Kafka with fcntl(2). Leaves nothing
/// locked.
pub(crate) fn holder(data_dir: &Path) -> Option<Holder> {
    let mut lock = File::open(data_dir.join(LOCK_FILE_NAME)).ok()?;
    if flock(&lock, FlockOperation::NonBlockingLockShared).is_err() {
        let mut process = String::new();
        // The pid is only for the message, so ignore a read error.
        let _ = lock.by_ref().take(32).read_to_string(&mut process);
        return Some(Holder {
            process: process.trim().parse().ok(),
        });
    }
    let whole = Flock {
        start: 0,
        length: 0,
        pid: None,
        typ: FlockType::ReadLock,
        offset_type: FlockOffsetType::Set,
    };
    let held = fcntl_getlk(&lock, &whole).ok()??;
    Some(Holder {
        process: held
            .pid
            .and_then(|process| u32::try_from(process.as_raw_nonzero().get()).ok()),
    })
}
