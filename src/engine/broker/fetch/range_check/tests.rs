use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use crate::net::reply::send_to_client;
use crate::net::reply::tests::{connect, memory, range, receive};
use crate::net::{ConnectionUnsent, CoreUnsent, Reply};
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};
use ringmain_io::disk::{Disk, DiskFile, OpenMode};
use ringmain_io::executor::testing::on_an_executor;
use ringmain_io::pipe::Pipe;
use ringmain_io::real_disk::{RealDisk, RealFile, RealShared};
use ringmain_protocol::batch::{Compression, assign};
use ringmain_protocol::builder::BatchBuilder;
use ringmain_storage::batch_check::{BatchCheck, FailureFlag, OffsetSequence};

/// The second is larger than the smallest window, and the sixth than any.
const VALUE_BYTES: [usize; 8] = [9, 100_000, 9, 700_000, 3_000, 4_500_000, 300_000, 9];
const HEADER: usize = 40;

/// A segment's contents, and the bytes of each batch.
fn segment() -> (Vec<u8>, Vec<Range<usize>>) {
    let (mut contents, mut batches) = (Vec::new(), Vec::new());
    for (offset, len) in (0..).zip(VALUE_BYTES) {
        let mut builder = BatchBuilder::new(TimestampMs(1));
        builder.push(TimestampMs(1), None, Some(&vec![offset as u8; len]), &[]);
        let start = contents.len();
        contents.extend_from_slice(&builder.build(Compression::None));
        assign(&mut contents[start..], Offset(offset), LeaderEpoch(3));
        batches.push(start..contents.len());
    }
    (contents, batches)
}

async fn store(dir: &Path, contents: &[u8]) -> RealShared {
    let path = dir.join("segment");
    std::fs::write(&path, contents).unwrap();
    let file = RealDisk::default().open(&path, OpenMode::Existing).await;
    file.unwrap().share().unwrap()
}

/// Sends a header and the file's first `len` bytes, in ranges that end at `cuts`. Returns what has arrived of the file,
/// and whether the check has failed.
async fn send(file: &RealShared, len: usize, cuts: &[u64], core_bytes: usize) -> (Vec<u8>, bool) {
    let ends = [&[0], cuts, &[len as u64]].concat();
    let ranges = ends.windows(2).map(|it| range(file, it[0], it[1] - it[0]));
    let mut reply = Reply::new([memory(HEADER)].into_iter().chain(ranges).collect());
    let offsets = OffsetSequence {
        next: Some(Offset::ZERO),
        gaps_below: Offset::ZERO,
        end: Offset(8),
    };
    let (epochs, flag) = (vec![(LeaderEpoch(3), Offset::ZERO)], FailureFlag::default());
    let check = BatchCheck::new(len as u64, offsets, epochs, flag.clone());
    reply.checks.push(Box::new(check));
    let (transport, client) = connect().await;
    let received = receive(client);
    let connection = ConnectionUnsent::new(Rc::new(CoreUnsent::new(core_bytes)));
    let sent = send_to_client::<RealFile>(&transport, reply, &connection.charge(), None).await;
    assert_eq!(sent.is_err(), flag.is_set(), "{sent:?}");
    transport.shutdown();
    let received = received.await.get(HEADER..).unwrap_or_default().to_vec();
    (received, flag.is_set())
}

#[test]
fn no_byte_of_a_damaged_batch_is_sent_on_any_path() {
    on_an_executor(|dir| async move {
        let (intact, batches) = segment();
        // One range; and ranges that end inside batches and headers, of which the long ones are spliced.
        let layouts: [&[u64]; 2] = [&[], &[30, 50_000, 500_000, 510_000, 5_400_000]];
        let last_byte = |nth: usize| Some((nth, batches[nth].end - 1));
        let in_header = |nth: usize, at| Some((nth, batches[nth].start + at));
        for damage in [
            None,
            last_byte(0),
            last_byte(3),
            last_byte(5),
            last_byte(7),
            in_header(3, 7),
            in_header(6, 15),
        ] {
            let mut contents = intact.clone();
            damage.inspect(|(_, at)| contents[*at] ^= 1);
            let sound = &intact[..damage.map_or(intact.len(), |it| batches[it.0].start)];
            for (has_pipes, core_bytes) in [(true, 1 << 30), (false, 1 << 30), (false, 1 << 20)] {
                let taken = std::iter::from_fn(|| (!has_pipes).then(Pipe::take)?);
                let _taken: Vec<_> = taken.collect();
                for cuts in layouts {
                    let file = store(&dir, &contents).await;
                    let (received, has_failed) = send(&file, intact.len(), cuts, core_bytes).await;
                    let row = format!("{damage:?} {has_pipes} {core_bytes} {cuts:?}");
                    assert_eq!(has_failed, damage.is_some(), "{row}");
                    assert!(sound.starts_with(&received), "{row}");
                    assert!(has_failed || received.len() == intact.len(), "{row}");
                }
            }
        }
    });
}

#[test]
fn a_file_that_cannot_be_read_fails_its_check() {
    on_an_executor(|dir| async move {
        let (contents, batches) = segment();
        let file = store(&dir, &contents[..batches[5].start]).await;
        assert!(send(&file, contents.len(), &[], 1 << 30).await.1);
        let _taken: Vec<_> = std::iter::from_fn(Pipe::take).collect();
        assert!(send(&file, contents.len(), &[], 1 << 30).await.1);
    });
}

#[test]
fn batches_that_have_passed_in_the_page_cache_are_not_checked_again() {
    on_an_executor(|dir| async move {
        let (mut contents, batches) = segment();
        let end = batches[3].end;
        contents[batches[4].end - 1] ^= 1;
        let file = store(&dir, &contents).await;
        let source = RealFile::splice_source(&file).unwrap();
        assert!(!send(&file, end, &[], 1 << 30).await.1);
        assert_eq!(source.checked_end(0), Some((end as u64, Offset(4))));
        // Only a response that trusts this false result can send the damaged batch.
        source.note_checked(end as u64..batches[4].end as u64, Offset(5));
        let (received, has_failed) = send(&file, contents.len(), &[], 1 << 30).await;
        assert!(!has_failed && received == contents);
    });
}
