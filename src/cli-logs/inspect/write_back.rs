//! `log write-back`: copies the backlog into the segments, and returns the data directory to format 2.
//!
//! A broker can start after any step, and each step is durable before the next begins:
//! 1. The segments with backlog markers are verified, because a segment without one is trusted.
//! 2. Each of them is completed and fsynced, and its backlog marker is removed.
//! 3. The backlog files are removed, then the backlog markers of segments without backlog data, then the `backlog`
//!    folder.
//! 4. The format version is lowered.
//!
//! After an unclean stop, the commit logs and checkpoints still refer to the right positions in the segments, and
//! their format is that of a directory without a backlog.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use indicatif::ProgressBar;
use serde::Serialize;

use super::backlog::markers;
use super::holder::holder;
use super::{cannot_read, verify};
use ringmain_base::ShardId;
use ringmain_base::text::counted;
use ringmain_base::units::show_bytes;
use ringmain_cluster::identity::{
    is_one_of_several, lock_checked, lock_for_node, lower_format_without_backlog, read_identity,
};
use ringmain_command::Failure;
use ringmain_io::disk::Space;
use ringmain_io::executor::{self, ExecutorSettings};
use ringmain_io::real_disk::RealDisk;
use ringmain_storage::backlog::startup::BacklogReader;
use ringmain_storage::backlog::write_back::Completion;
use ringmain_storage::backlog::{BACKLOG_DIR, CoreBacklog};

#[derive(Debug, Serialize)]
pub struct Written {
    pub written_bytes: u64,
    pub(crate) removed_files: u64,
}

pub(crate) fn run(dir: &Path, progress: fn() -> ProgressBar) -> Result<Written, Failure> {
    let lock = lock(dir)?;
    let failed = |error: io::Error| {
        Failure::run(format!(
            "cannot write back {}: {error}. Nothing is lost; remove the cause and run this again, or start the broker",
            dir.display()
        ))
    };
    // A killed broker may have left deletions that are not durable, and the deleted data's backlog copy is about to be
    // removed.
    rustix::fs::syncfs(&lock).map_err(|error| failed(error.into()))?;
    refuse_without_space(dir, verify::marked_segments(dir, progress())?)?;
    let written = complete_segments(dir).map_err(failed)?;
    remove_remains(dir).map_err(failed)?;
    lower_format_without_backlog(dir).map_err(failed)?;
    Ok(written)
}

fn lock(dir: &Path) -> Result<File, Failure> {
    let Some(identity) = read_identity(dir).map_err(Failure::run)? else {
        return Err(Failure::run(format!(
            "{} has no ringmain.json; give the --data-dir of the broker",
            dir.display()
        )));
    };
    if let Some(holder) = holder(dir) {
        return Err(Failure::run(format!(
            "{holder} runs on {}; stop it first. A broker writes its backlog back by itself when its disk has time",
            dir.display()
        )));
    }
    match is_one_of_several(dir) {
        true => lock_checked(dir),
        false => lock_for_node(dir, identity.node_id),
    }
    .map_err(Failure::run)
}

/// Needs space for all data at once, since no backlog file is removed before all segments are complete.
fn refuse_without_space(dir: &Path, needed_bytes: u64) -> Result<(), Failure> {
    let space = Space::of(dir).map_err(|error| cannot_read(dir, error))?;
    let free_bytes = space.free_bytes;
    if free_bytes >= needed_bytes {
        return Ok(());
    }
    Err(Failure::run(format!(
        "{} of records are in the backlog, and {} has {} free. Free some space, or run the broker without load until ringmain_backlog_bytes is 0: it needs room for one file only",
        show_bytes(needed_bytes),
        dir.display(),
        show_bytes(free_bytes)
    )))
}

fn complete_segments(dir: &Path) -> io::Result<Written> {
    let settings = ExecutorSettings {
        name: "write-back".to_owned(),
        ..ExecutorSettings::default()
    };
    let reader = BacklogReader::new(dir, 1);
    let executor = executor::spawn(settings, false, move || async move {
        let disk = RealDisk::default();
        // The verification has already checked for missing files, from any broker run.
        let read = reader.read(&disk, ShardId(0), u64::MAX).await;
        read.map_err(io::Error::other)?;
        let (node, core) = (reader.backlog(), CoreBacklog::new(disk));
        core.attach(reader.backlog());
        let removed_files = node.usage().files;
        let completed = core.complete_unopened(Completion::Verified).await;
        let completed = completed.and(core.release_unclaimed().await);
        core.maintain_files().await;
        completed?;
        match node.usage().files {
            0 => Ok(Written {
                written_bytes: core.written_back_bytes.get(),
                removed_files,
            }),
            left => Err(io::Error::other(format!(
                "{} cannot be removed",
                counted(left, "backlog file")
            ))),
        }
    });
    let joined = executor.and_then(|executor| executor.join());
    joined.map_err(io::Error::other)?
}

/// Removes the backlog markers of segments without backlog data, and the backlog folder unless it has foreign files.
fn remove_remains(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let folder = entry?.path();
        if !folder.is_dir() || folder.ends_with("lost+found") {
            continue;
        }
        let markers = markers(&folder)?;
        markers.iter().try_for_each(fs::remove_file)?;
        if !markers.is_empty() {
            File::open(&folder)?.sync_all()?;
        }
    }
    let backlog = dir.join(BACKLOG_DIR);
    if backlog.is_dir() {
        File::open(&backlog)?.sync_all()?;
        // Ignore errors: no release is affected by an empty folder or a mount point.
        let _ = fs::remove_dir(&backlog);
    }
    File::open(dir)?.sync_all()
}
