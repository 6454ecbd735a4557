//! Entry points for `tests/fuzz`.

use std::io;
use std::path::Path;

use super::LoggedEntries;
use super::replay::salvaged::Remains;
use crate::checkpoint::MergedCheckpoint;
use ringmain_io::disk::Disk;

pub use crate::backlog::table::check_backlog_table;

/// Reads what can be salvaged from before and after the damage in the commit logs.
pub async fn salvage<D: Disk>(
    disk: &D,
    data_dir: &Path,
    checkpoints: &MergedCheckpoint,
) -> io::Result<[LoggedEntries; 2]> {
    let remains = Remains::read(disk, data_dir, checkpoints, |_, _| true).await?;
    Ok([remains.before_damage, remains.after_damage])
}
