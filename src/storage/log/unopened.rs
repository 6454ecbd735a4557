//! Reads from the folder of a log that is not open, and may be damaged.

use std::collections::VecDeque;
use std::io;
use std::path::Path;

use super::scan::{Found, Scanner};
use crate::names::{FileKind, file_name, parse_file_name};
use ringmain_io::disk::{Disk, OpenMode};
use ringmain_protocol::batch::BatchHeader;

/// Returns the headers of the last `count` batches, at most, before the end or the first damage of the last non-empty
/// segment.
pub async fn last_headers<D: Disk>(
    disk: &D,
    dir: &Path,
    count: usize,
) -> io::Result<VecDeque<BatchHeader>> {
    let mut headers = VecDeque::new();
    let files = disk.list_files(dir).await?.into_iter();
    let segments = files.filter_map(|(name, size_bytes)| match parse_file_name(&name)? {
        (base, FileKind::Log) if size_bytes > 0 => Some((base, size_bytes)),
        _ => None,
    });
    let Some((mut next, size_bytes)) = segments.max() else {
        return Ok(headers);
    };
    let path = dir.join(file_name(next, FileKind::Log));
    let file = disk.open(&path, OpenMode::Existing).await?;
    let (mut scanner, mut position) = (Scanner::walk(&file, size_bytes), 0);
    while let Found::Batch(batch) = scanner.batch_at(position, None).await?
        && batch.base_offset() >= next
    {
        position += batch.len() as u64;
        next = batch.last_offset().next();
        headers.extend(BatchHeader::parse(batch.bytes()).ok());
        if headers.len() > count {
            headers.pop_front();
        }
    }
    Ok(headers)
}
