//! The fsyncs of a file whose writes may stay in a page cache, here or on a file server.
//!
//! The kernel reports a failed writeback to one fsync only, and keeps the pages as if they were on the disk. So fsyncs run one
//! at a time, and a failure is remembered and drops the pages, which a recovery would otherwise trust.

use std::io;
use std::ops::Range;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::rc::Rc;
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use tokio::sync::Mutex;

use super::RealBuffer;
use crate::device::{Descriptor, Kind, Ticket, blocking};
use crate::error::errno_of;
use crate::executor;
use crate::local::oneshot;
use crate::ring::Files;
use crate::shortage::was_not_started;

#[derive(Debug)]
pub(super) struct BufferedSyncs {
    failure: Arc<Mutex<Option<Errno>>>,
}

// The public file types have these auto traits, which the mutex lacks. A panic cannot leave its value half written.
impl UnwindSafe for BufferedSyncs {}
impl RefUnwindSafe for BufferedSyncs {}

impl BufferedSyncs {
    pub fn new() -> Self {
        Self {
            failure: Arc::default(),
        }
    }

    /// Covers all earlier writes, so it fails permanently once any fsync has failed.
    pub async fn sync_data(&self, ticket: Ticket, file: &Arc<Descriptor>) -> io::Result<()> {
        let mut failure = Arc::clone(&self.failure).lock_owned().await;
        if let Some(errno) = *failure {
            return Err(errno.into());
        }
        let file = Arc::clone(file);
        uncancelled(async move { sync(ticket.files()?, file, &mut failure).await }).await
    }

    /// Covers only its own bytes, so it may be retried. Uses two calls, because RWF_DSYNC may not be passed on to a
    /// file server.
    pub async fn write_durably(
        &self,
        ticket: Ticket,
        file: &Arc<Descriptor>,
        buffer: Rc<RealBuffer>,
        range: Range<usize>,
        position: u64,
    ) -> io::Result<usize> {
        let mut failure = Arc::clone(&self.failure).lock_owned().await;
        let file = Arc::clone(file);
        uncancelled(async move {
            let files = ticket.files()?.for_commits();
            let written = files
                .write(Arc::clone(&file), buffer, range, position, false)
                .await
                .0?;
            sync(files, file, &mut failure).await.map(|()| written)
        })
        .await
    }
}

/// Runs to completion, because a cancelled fsync would lose the report of a failure.
async fn uncancelled<T: 'static>(
    work: impl Future<Output = io::Result<T>> + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot();
    executor::spawn_local(async move { drop(sender.send(work.await)) }).detach();
    result.await.map_err(io::Error::other)?
}

async fn sync(files: Files, file: Arc<Descriptor>, failure: &mut Option<Errno>) -> io::Result<()> {
    let synced = files.sync_data(Arc::clone(&file)).await;
    if let Err(error) = &synced
        && !was_not_started(error)
    {
        failure.get_or_insert(errno_of(error).unwrap_or(Errno::IO));
        let _ = blocking(file.device.clone().as_ref(), Kind::Append, move || {
            Ok(fadvise(file, 0, None, Advice::DontNeed)?)
        })
        .await;
    }
    synced
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::submit;
    use crate::executor::testing::run;

    #[test]
    fn the_failure_of_an_abandoned_fsync_counts() {
        run(|| async {
            let syncs = BufferedSyncs::new();
            let sync = async |file| {
                let file = Descriptor::new(file, None);
                submit(None, Kind::Write, async |it| {
                    syncs.sync_data(it, &file).await
                })
                .await
            };
            let abandoned = sync(rustix::pipe::pipe().unwrap().0);
            assert!(futures_lite::future::poll_once(abandoned).await.is_none());
            assert!(sync(tempfile::tempfile().unwrap().into()).await.is_err());
        });
    }

    #[test]
    fn no_fsync_succeeds_after_one_has_failed() {
        run(|| async {
            let syncs = BufferedSyncs::new();
            let working = Descriptor::new(tempfile::tempfile().unwrap().into(), None);
            // A pipe refuses fsync.
            let failing = Descriptor::new(rustix::pipe::pipe().unwrap().0, None);
            for (file, is_ok) in [(&working, true), (&failing, false), (&working, false)] {
                let synced = submit(None, Kind::Write, async |it| {
                    syncs.sync_data(it, file).await
                });
                assert_eq!(synced.await.is_ok(), is_ok);
            }
        });
    }
}
