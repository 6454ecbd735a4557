//! Released items that the broker no longer uses.

use std::io;

use super::times::FindRecord;
use super::{Log, TimestampedOffset};
use crate::{DerivedState, ReadError};
use ringmain_base::{Offset, TimestampMs};
use ringmain_io::disk::Disk;

impl<D: Disk, S: DerivedState> Log<D, S> {
    /// Stops the log and removes its folder: [`retire`](Self::retire), then the files.
    ///
    /// # Errors
    /// The device failed.
    #[deprecated(note = "use `retire`, then remove the folder that it returns")]
    pub async fn delete(&self) -> io::Result<()> {
        let doomed = self.retire().await?;
        self.inner.core.disk.remove_dir_all(&doomed).await
    }

    /// The first record that is not older than `timestamp`, among those from the log start up to
    /// `visible_end`.
    ///
    /// # Errors
    /// A file is damaged or cannot be read.
    #[deprecated(note = "use `Partition::list_offset`")]
    pub async fn offset_for_time(
        &self,
        timestamp: TimestampMs,
        visible_end: Offset,
        find_record: FindRecord<'_>,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        self.search_time(timestamp, visible_end, Some(find_record))
            .await
    }

    /// The first record with the greatest timestamp (KIP-734), which may not be flushed yet.
    ///
    /// # Errors
    /// As [`offset_for_time`](Self::offset_for_time).
    #[deprecated(note = "use `Partition::list_offset`")]
    pub async fn max_timestamp(
        &self,
        find_record: FindRecord<'_>,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        self.search_max_timestamp(Some(find_record)).await
    }
}
