//! Decodes stored batches without stalling the core, since a few bytes can decompress to many megabytes.

use std::borrow::Cow;

use super::CoreStorage;
use ringmain_io::disk::Disk;
use ringmain_protocol::batch::BatchHeader;
use ringmain_protocol::compaction::RECORDS_BYTES_MAX;
use ringmain_protocol::compression::is_cheap_to_decode;
use ringmain_protocol::contents::{BatchContents, ContentsError};

/// Bytes that the executor decompresses, and may compress again, before other tasks run.
const INLINE_BYTES_MAX: usize = 128 << 10;

impl<D: Disk> CoreStorage<D> {
    /// Calls `work` with a batch, whose CRC must be valid, and its decompressed records. A large batch is handled on a
    /// worker thread.
    pub(super) async fn with_contents<T: Send + 'static>(
        &self,
        batch: &[u8],
        work: impl FnOnce(&[u8], &BatchContents<Cow<'_, [u8]>>) -> Result<T, ContentsError>
        + Send
        + 'static,
    ) -> Result<T, ContentsError> {
        let compression = BatchHeader::parse(batch)?.attributes.compression();
        if compression.is_some_and(|codec| is_cheap_to_decode(codec, batch.len())) {
            match BatchContents::read_without_crc_check(batch, INLINE_BYTES_MAX as u64) {
                Ok(contents) => {
                    // Callers yield according to the bytes that they read. This accounts for the expansion beyond that.
                    let expansion = contents.records_bytes().saturating_sub(batch.len());
                    self.expanded_bytes.update(|bytes| bytes + expansion);
                    if self.expanded_bytes.get() >= INLINE_BYTES_MAX {
                        self.expanded_bytes.set(0);
                        self.disk.settle().await;
                    }
                    return work(batch, &contents);
                }
                Err(ContentsError::TooLarge(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let batch = batch.to_vec();
        let job = move || {
            work(
                &batch,
                &BatchContents::read_without_crc_check(&batch, RECORDS_BYTES_MAX)?,
            )
        };
        self.disk.compute(job).await
    }
}
