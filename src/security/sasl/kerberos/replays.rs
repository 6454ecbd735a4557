//! The Kerberos replay cache. It is process-wide, because several listeners may have the same principal, and it must
//! survive a reload. It is on disk, because it must also survive a restart.
//!
//! It moves to memory when that disk is full, so that an administrator can still log in.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{OnceLock, PoisonError, RwLock};

use ringmain_base::log::warn;
use ringmain_io::gssapi::ReplayCache;

const FILE_NAME: &str = "kerberos-replays";

static PATH: OnceLock<PathBuf> = OnceLock::new();
/// `None` until the first token.
static CURRENT: RwLock<Option<Storage>> = RwLock::new(None);

enum Storage {
    Disk(ReplayCache),
    /// After a failure of the disk. An administrator must still be able to log in, for example to free space.
    Memory(ReplayCache),
}

/// Must be called before the first token is accepted, which creates the file.
pub(crate) fn set_replay_cache_dir(data_dir: &Path) {
    PATH.get_or_init(|| data_dir.join(FILE_NAME));
}

/// Runs `accept`, which adds a token to the cache if it succeeds, and makes that durable. Blocks.
pub(super) fn record<T, E>(
    accept: impl FnOnce(&ReplayCache) -> Result<T, E>,
) -> io::Result<Result<T, E>> {
    loop {
        let current = CURRENT.read().unwrap_or_else(PoisonError::into_inner);
        let failure = match &*current {
            None => None,
            Some(Storage::Memory(cache)) => return Ok(accept(cache)),
            Some(Storage::Disk(cache)) => match cache.reserve_space() {
                Err(error) => Some(error),
                Ok(()) => {
                    let accepted = accept(cache);
                    let failure = accepted.as_ref().ok().and_then(|_| cache.sync().err());
                    drop(current);
                    failure.map_or(Ok(()), |it| advance(Some(it)))?;
                    return Ok(accepted);
                }
            },
        };
        drop(current);
        advance(failure)?;
    }
}

/// Opens the file or, after a failure, moves the cache to memory, unless another thread has done so.
fn advance(failure: Option<io::Error>) -> io::Result<()> {
    let mut current = CURRENT.write().unwrap_or_else(PoisonError::into_inner);
    let Some(path) = PATH.get() else {
        current.get_or_insert(Storage::Memory(ReplayCache::in_memory()?));
        return Ok(());
    };
    let opened = match (&*current, failure) {
        (None, _) => ReplayCache::open(path),
        (Some(Storage::Disk(_)), Some(error)) => Err(error),
        _ => return Ok(()),
    };
    *current = Some(match opened {
        Ok(cache) => Storage::Disk(cache),
        Err(error) => {
            warn!(%error, path = %path.display(), "Kerberos's replay cache is in memory until the next start; check the disk and its free space");
            Storage::Memory(ReplayCache::copy_to_memory(path)?)
        }
    });
    Ok(())
}
