//! Tests of the log, on the real disk and on the simulated one.

mod backlog;
mod compaction;
mod crash;
mod deletion;
mod dir_moves;
mod flaws;
mod indexes;
mod limits;
mod missing;
mod node;
mod quiet;
mod real;
mod recovery;
mod running;
mod salvage;
mod seeds;
mod simulated;
mod unreadable;
mod volume;

use bytes::Bytes;

use super::*;
use crate::BatchView;
use crate::batch_view::testing::batch;
use ringmain_base::LeaderEpoch;
use ringmain_io::disk::{DiskFile, Extent};

/// Builds the batch at `base`. Its bytes are a function of its offset.
fn batch_at(base: Offset, records: i32, payload_bytes: usize) -> AppendBatch {
    let timestamp = TimestampMs(1_000_000 + base.0);
    let bytes = Bytes::from(batch(
        base,
        records,
        payload_bytes,
        timestamp,
        base.0 as u64,
    ));
    AppendBatch {
        bytes,
        base_offset: base,
        last_offset: base.plus(i64::from(records) - 1),
        max_timestamp: timestamp,
        leader_epoch: LeaderEpoch(7),
    }
}

/// The bytes of all extents.
async fn bytes_of<F: DiskFile>(outcome: &ReadOutcome<F::Shared>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for extent in &outcome.extents {
        match extent {
            Extent::Memory(memory) => bytes.extend_from_slice(memory),
            Extent::File {
                file,
                position,
                len,
            } => {
                let file = F::from_shared(file)?;
                bytes.extend_from_slice(&file.read_at(*position, *len as usize).await?);
            }
        }
    }
    assert_eq!(bytes.len() as u64, outcome.len);
    Ok(bytes)
}

/// Checks that the log has the batches that `expected` returns, without a gap from the log start to the durable offset.
/// Returns that offset.
async fn check_batches<D: Disk, S: DerivedState>(
    log: &Log<D, S>,
    max_bytes: u64,
    expected: impl Fn(&BatchView<'_>) -> AppendBatch,
) -> Result<Offset, String> {
    let offsets = log.log_start_offset()..log.durable_offset();
    check_offsets(log, offsets, max_bytes, expected).await
}

/// Like `check_batches`, for part of the log.
async fn check_offsets<D: Disk, S: DerivedState>(
    log: &Log<D, S>,
    offsets: std::ops::Range<Offset>,
    max_bytes: u64,
    expected: impl Fn(&BatchView<'_>) -> AppendBatch,
) -> Result<Offset, String> {
    let (mut offset, end) = (offsets.start, offsets.end);
    let mut is_first = true;
    while offset < end {
        let outcome = log.read(offset, max_bytes, end, true).await;
        let outcome = outcome.map_err(|error| format!("reading {offset}: {error}"))?;
        let bytes = bytes_of::<D::File>(&outcome).await;
        let bytes = bytes.map_err(|error| format!("reading {offset}: {error}"))?;
        let mut rest = &bytes[..];
        if rest.is_empty() {
            return Err(format!("nothing at {offset}, before {end}"));
        }
        while !rest.is_empty() {
            let found = BatchView::whole(rest).map_err(|fault| format!("at {offset}: {fault}"))?;
            let follows =
                found.base_offset() == offset || (is_first && found.base_offset() < offset);
            if !follows || rest[..found.len()] != expected(&found).bytes[..] {
                return Err(format!("the batch at {offset} is another"));
            }
            is_first = false;
            offset = found.last_offset().next();
            rest = &rest[found.len()..];
        }
    }
    if offset != end {
        return Err(format!("the last batch ends at {offset} and not at {end}"));
    }
    Ok(end)
}

/// Reads everything from the log's start on, checks every batch, and returns the end.
async fn read_through<D: Disk, S: DerivedState>(log: &Log<D, S>, max_bytes: u64) -> Offset {
    let checked = check_batches(log, max_bytes, |found| {
        let records = (found.last_offset().0 - found.base_offset().0 + 1) as i32;
        let payload = found.len() - ringmain_base::limits::BATCH_HEADER_BYTES;
        batch_at(found.base_offset(), records, payload)
    });
    checked.await.unwrap()
}

/// Appends a batch to a log without derived state.
fn append<D: Disk>(log: &Log<D, ()>, records: i32, payload_bytes: usize) -> Offset {
    let batch = batch_at(log.log_end_offset(), records, payload_bytes);
    let end = batch.last_offset.next();
    log.append(batch, TimestampMs(1_000)).unwrap();
    end
}

/// A derived state that hashes a log's batches in order, so that any change is detected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Trace {
    batches: u64,
    hash: u64,
    /// The end offset; `None` before the first batch.
    end: Option<Offset>,
    /// The number of replayed batches that did not continue the previous batch.
    gaps: u64,
}

impl Trace {
    fn apply(&mut self, base: Offset, last: Offset) {
        self.gaps += u64::from(self.end.is_some_and(|end| end != base));
        self.batches += 1;
        self.hash = self.hash.wrapping_mul(0x0100_0000_01b3) ^ (base.0 as u64 + 1);
        self.end = Some(last.next());
    }
}

impl DerivedState for Trace {
    fn encode_snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for number in [
            self.batches,
            self.hash,
            self.end.map_or(u64::MAX, |end| end.0 as u64),
            self.gaps,
        ] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_be_bytes());
        bytes
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let (body, checksum) = snapshot.split_last_chunk::<4>().ok_or("it is too short")?;
        if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) || body.len() != 32 {
            return Err("its checksum does not match".to_owned());
        }
        let number = |nth: usize| u64::from_be_bytes(body[nth * 8..][..8].try_into().unwrap());
        *self = Self {
            batches: number(0),
            hash: number(1),
            end: (number(2) != u64::MAX).then_some(Offset(number(2) as i64)),
            gaps: number(3),
        };
        Ok(())
    }

    fn replay(&mut self, batch: &BatchView<'_>) {
        self.apply(batch.base_offset(), batch.last_offset());
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
