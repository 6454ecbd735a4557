//! Released items that the broker no longer uses.

use std::convert::Infallible;
use std::path::Path;

use super::log_manager::{Found, StartupReader};
use ringmain_base::{ShardId, placement};
use ringmain_io::disk::Disk;

/// The parameter of `CommitMember::write_directly`. There is no such value.
#[derive(Clone)]
pub struct DirectTicket {
    _never: Infallible,
}

impl Found {
    /// Reads what all cores left for this shard.
    ///
    /// # Errors
    /// One line that says what is wrong and what to do.
    #[deprecated(note = "the shards do this at startup")]
    pub async fn read<D: Disk>(
        disk: &D,
        data_dir: &Path,
        shard: ShardId,
        shard_count: u16,
    ) -> Result<Self, String> {
        let reader = StartupReader::new(data_dir, shard_count, placement::shard_of);
        reader.read(disk, shard, None).await
    }
}
