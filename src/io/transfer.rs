//! Splits a write of any size into calls that the kernel accepts. The real and the simulated disk both write through it.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::shortage;
use ringmain_base::limits::{CALL_BYTES_MAX, CALL_PIECES_MAX, DISK_BLOCK_BYTES};

/// Writes `len` bytes at `position`. `write` makes one system call for a range of them, and returns the number of bytes
/// written. After a short write, the call for the rest reports the cause.
///
/// # Errors
/// Those of `write`, except a [shortage]; [`io::ErrorKind::StorageFull`] if a call takes no whole block.
pub(crate) async fn write_all(
    len: usize,
    position: u64,
    write: impl AsyncFn(Range<usize>, u64) -> io::Result<usize>,
) -> io::Result<()> {
    let mut done = 0;
    while done < len {
        let (end, at) = (len.min(done + CALL_BYTES_MAX), position + done as u64);
        let written = shortage::retry(async || write(done..end, at).await).await?;
        if done + written >= len {
            break;
        }
        if written < DISK_BLOCK_BYTES {
            let wanted = end - done;
            let reason = format!("the device took {written} of {wanted} bytes at {at}");
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        // A direct write cannot begin within a block.
        done += written - written % DISK_BLOCK_BYTES;
    }
    Ok(())
}

/// [`write_all`] for consecutive pieces. `write` gets as many as one call accepts.
pub(crate) async fn write_all_pieces(
    pieces: &[Bytes],
    position: u64,
    write: impl AsyncFn(Vec<Bytes>, u64) -> io::Result<usize>,
) -> io::Result<()> {
    let len = pieces.iter().map(Bytes::len).sum();
    let write_range = async |range, at| write(pieces_of_call(pieces, range), at).await;
    write_all(len, position, write_range).await
}

/// Returns the pieces that cover the start of `range`, as many as one call accepts.
fn pieces_of_call(pieces: &[Bytes], range: Range<usize>) -> Vec<Bytes> {
    let mut taken = Vec::with_capacity(pieces.len().min(CALL_PIECES_MAX));
    let mut start = 0;
    for piece in pieces {
        let (from, to) = (range.start.max(start), range.end.min(start + piece.len()));
        if from < to {
            taken.push(piece.slice(from - start..to - start));
        }
        start += piece.len();
        if taken.len() == CALL_PIECES_MAX {
            break;
        }
    }
    taken
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures_lite::future::block_on;

    use super::*;

    const BLOCK: usize = DISK_BLOCK_BYTES;

    #[test]
    fn a_short_write_continues_at_a_whole_block_or_means_a_full_disk() {
        let pieces: Vec<Bytes> = (0..5).map(|it| vec![it; 2 * BLOCK].into()).collect();
        for (bytes_per_call, is_ok) in [(BLOCK, true), (3 * BLOCK + 512, true), (512, false)] {
            let file = RefCell::new(Vec::<u8>::new());
            let write = async |pieces: Vec<Bytes>, at: u64| {
                assert_eq!(at as usize % BLOCK, 0);
                let (mut file, mut bytes) = (file.borrow_mut(), pieces.concat());
                bytes.truncate(bytes_per_call);
                file.truncate(at as usize);
                file.extend(&bytes);
                Ok(bytes.len())
            };
            let written = block_on(write_all_pieces(&pieces, 0, write));
            let expected = is_ok.then_some(()).ok_or(io::ErrorKind::StorageFull);
            assert_eq!(written.map_err(|it| it.kind()), expected);
            assert_eq!(*file.borrow() == pieces.concat(), is_ok);
        }
    }

    #[test]
    fn no_call_is_longer_than_the_kernel_transfers() {
        let calls = RefCell::new(Vec::new());
        let write = async |range: Range<usize>, at: u64| {
            calls.borrow_mut().push((at, range.len()));
            Ok(range.len())
        };
        block_on(write_all(CALL_BYTES_MAX + BLOCK, 0, write)).unwrap();
        let expected = [(0, CALL_BYTES_MAX), (CALL_BYTES_MAX as u64, BLOCK)];
        assert_eq!(*calls.borrow(), expected);
    }
}
