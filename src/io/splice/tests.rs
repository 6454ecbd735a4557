use super::*;

use std::fs::File;
use std::future::Future;
use std::io::Read;
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::executor::testing::{TEST_TIMEOUT, wait_until};
use crate::executor::{ExecutorHandle, ExecutorSettings, sleep, spawn, spawn_local};
use crate::pipe::open_pipes;
use crate::real_disk::{RealDisk, RealFile};
use crate::socket::BoundListener;
use ringmain_base::limits::IDLE_PIPES_PER_EXECUTOR_MAX;

/// Runs `serve` with a socket on an executor, and `peer` with the other end on its own thread. Returns both results.
fn with_peer<F, T, P>(
    serve: impl FnOnce(Rc<Socket>, PathBuf) -> F + Send + 'static,
    peer: impl FnOnce(TcpStream) -> P + Send + 'static,
) -> (T, P)
where
    F: Future<Output = T> + 'static,
    T: Send + 'static,
    P: Send + 'static,
{
    let dir = crate::test_dir();
    let path = dir.path().to_owned();
    let core = core_affinity::get_core_ids().expect("the affinity mask is readable")[0].id;
    let settings = ExecutorSettings {
        name: "splice".to_owned(),
        core,
        ..ExecutorSettings::default()
    };
    let address = crate::socket::probe_address("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = BoundListener::bind(address).unwrap();
    let peer = std::thread::spawn(move || peer(TcpStream::connect(address).unwrap()));
    let served = spawn(settings, true, move || async move {
        let socket = Rc::new(listener.into_listener().unwrap().accept().await.unwrap());
        serve(socket, path).await
    })
    .and_then(ExecutorHandle::join)
    .expect("the executor runs");
    (served, peer.join().expect("the peer ends"))
}

async fn accept(_end: u64) -> io::Result<()> {
    Ok(())
}

fn pattern(len: usize) -> Vec<u8> {
    (0..len as u32)
        .map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8)
        .collect()
}

fn source(dir: &Path, contents: &[u8]) -> SpliceSource {
    let path = dir.join("segment");
    std::fs::write(&path, contents).unwrap();
    SpliceSource::new(File::open(&path).unwrap().into(), None)
}

fn read_to_end(mut stream: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    // A reset also ends the stream.
    let _ = stream.read_to_end(&mut bytes);
    bytes
}

#[test]
fn whole_contents_arrive_whatever_the_offsets_and_lengths() {
    const MIB: u64 = 1 << 20;
    let contents = pattern(5 * MIB as usize + 777);
    let whole = contents.len() as u64;
    let stretches = vec![
        (0, 1),
        (1, 4095),
        (4095, 2),
        (0, whole),
        (123, 3 * MIB + 17),
        (MIB - 1, 2),
        (4096, MIB),
        (4097, MIB),
        (5 * MIB, 777),
        (whole - 1, 1),
    ];
    let expected: Vec<u8> = stretches
        .iter()
        .flat_map(|(position, len)| &contents[*position as usize..(position + len) as usize])
        .copied()
        .collect();
    let ((), received) = with_peer(
        move |socket, dir| async move {
            let source = source(&dir, &contents);
            let mut splicer = Splicer::default();
            for (position, len) in &stretches {
                splicer.plan(&source, *position, *len);
            }
            for (_, len) in &stretches {
                assert_eq!(splicer.send(&socket, *len, accept).await.unwrap(), *len);
            }
        },
        read_to_end,
    );
    assert!(received == expected, "the contents differ");
}

#[test]
fn a_peer_that_does_not_read_delays_no_other_task_and_holds_two_pipes() {
    const LEN: u64 = 32 << 20;
    let contents = pattern(LEN as usize);
    let expected = contents.clone();
    let (allow_reading, may_read) = mpsc::channel();
    let (pipes, received) = with_peer(
        move |socket, dir| async move {
            let source = source(&dir, &contents);
            drop(contents);
            let sending = spawn_local(async move {
                let mut splicer = Splicer::default();
                splicer.plan(&source, 0, LEN);
                assert_eq!(splicer.send(&socket, LEN, accept).await.unwrap(), LEN);
            });
            wait_until("the pipes are taken", || {
                open_pipes() >= PIPES_PER_REPLY_MAX
            })
            .await;
            // The peer reads only after this task has run many times beside the blocked sender.
            let mut pipes = 0;
            for _ in 0..100 {
                sleep(Duration::from_millis(5)).await;
                pipes = pipes.max(open_pipes());
            }
            allow_reading.send(()).unwrap();
            sending.await;
            // A peer that reads gets more pipes, which are released afterwards.
            assert!(open_pipes() <= IDLE_PIPES_PER_EXECUTOR_MAX);
            pipes
        },
        move |stream| {
            may_read
                .recv_timeout(TEST_TIMEOUT)
                .expect("the executor is not blocked");
            read_to_end(stream)
        },
    );
    assert!(received == expected, "the contents differ");
    assert_eq!(pipes, PIPES_PER_REPLY_MAX);
}

#[test]
fn ranges_are_read_side_by_side_but_a_sequential_one_part_by_part() {
    const PART: u64 = PIPE_BYTES as u64;
    for (ranges, expected) in [(20, PIPES_PER_REPLY_MAX + 1..usize::MAX), (1, 1..2)] {
        let (in_flight, received) = with_peer(
            move |socket, dir| async move {
                let (source, ring) = (
                    source(&dir, &pattern(20 * PIPE_BYTES)),
                    ring::current().unwrap(),
                );
                let (mut splicer, len) = (Splicer::default(), 20 * PART / ranges);
                (0..ranges).for_each(|it| splicer.plan(&source, it * len, len));
                wait_until("the end of earlier reads", || ring.in_flight() == 0).await;
                splicer.read_ahead();
                let in_flight = ring.in_flight();
                splicer.send(&socket, 20 * PART, accept).await.unwrap();
                in_flight
            },
            read_to_end,
        );
        assert!(received == pattern(20 * PIPE_BYTES), "the contents differ");
        assert!(
            expected.contains(&in_flight),
            "{in_flight} reads of {ranges} ranges"
        );
    }
}

#[test]
fn readahead_is_for_large_or_continued_ranges_which_are_read_in_order() {
    let (plans, _) = with_peer(
        |_socket, dir| async move {
            let source = source(&dir, &[]);
            [(0, 2), (2, 6), (20, 6), (40, 8)].map(|(position_mib, len_mib): (u64, u64)| {
                let mut splicer = Splicer::default();
                splicer.plan(&source, position_mib << 20, len_mib << 20);
                let parts = || splicer.planned.iter();
                (
                    parts().all(|it| it.advice != Advice::Random),
                    parts().take_while(|it| it.is_ordered).count(),
                )
            })
        },
        read_to_end,
    );
    assert_eq!(plans, [(false, 2), (true, 6), (false, 0), (true, 8)]);
}

#[test]
fn a_file_that_is_shorter_than_claimed_is_an_error() {
    let (error, received) = with_peer(
        |socket, dir| async move {
            let source = source(&dir, &pattern(2 << 20));
            let mut splicer = Splicer::default();
            splicer.plan(&source, 0, (2 << 20) + 1);
            let sent = splicer.send(&socket, (2 << 20) + 1, accept).await;
            sent.unwrap_err().kind()
        },
        read_to_end,
    );
    assert_eq!(error, io::ErrorKind::UnexpectedEof);
    assert!(received.len() <= 2 << 20);
}

#[test]
fn without_a_pipe_nothing_is_sent_and_the_plan_continues_with_the_next_range() {
    let contents = pattern(3 << 20);
    let expected = contents[2 << 20..].to_vec();
    let ((), received) = with_peer(
        move |socket, dir| async move {
            let source = source(&dir, &contents);
            let mut splicer = Splicer::default();
            splicer.plan(&source, 0, 2 << 20);
            splicer.plan(&source, 2 << 20, 1 << 20);
            let mut taken = Vec::new();
            while let Some(pipe) = Pipe::take() {
                taken.push(pipe);
            }
            assert!(!taken.is_empty());
            assert_eq!(splicer.send(&socket, 2 << 20, accept).await.unwrap(), 0);
            drop(taken);
            assert_eq!(
                splicer.send(&socket, 1 << 20, accept).await.unwrap(),
                1 << 20
            );
        },
        read_to_end,
    );
    assert!(received == expected, "the contents differ");
}

#[test]
fn a_connection_that_breaks_in_the_middle_leaves_no_pipe_behind() {
    let (report_bytes, has_bytes) = mpsc::channel();
    with_peer(
        move |socket, dir| async move {
            let source = source(&dir, &pattern(16 << 20));
            let sending = spawn_local({
                let socket = socket.clone();
                async move {
                    let mut splicer = Splicer::default();
                    splicer.plan(&source, 0, 16 << 20);
                    splicer.send(&socket, 16 << 20, accept).await
                }
            });
            wait_until("the peer has bytes", || has_bytes.try_recv().is_ok()).await;
            socket.shutdown();
            assert!(sending.await.is_err());
            // The same holds for a task that is dropped midway.
            let ring = ring::current().unwrap();
            let source = SpliceSource::new(File::open(dir.join("segment")).unwrap().into(), None);
            for _ in 0..20 {
                let mut splicer = Splicer::default();
                splicer.plan(&source, 0, 16 << 20);
                let sending = Box::pin(splicer.send(&socket, 16 << 20, accept));
                let mut sending = sending;
                let _ = futures_lite::future::poll_once(&mut sending).await;
            }
            wait_until("no pipe or operation is left", || {
                (open_pipes(), ring.in_flight()) == (0, 0)
            })
            .await;
        },
        move |stream| {
            stream.peek(&mut [0]).unwrap();
            report_bytes.send(()).unwrap();
        },
    );
}

/// A block is repeatedly rewritten with direct I/O, each time with more bytes after the visible ones, like the last
/// block of a segment. Each time the block is already in the page cache (read ahead or spliced, and held by a pipe),
/// with zeros where the new bytes go.
#[test]
fn bytes_written_directly_into_a_cached_block_are_what_the_next_splice_sends() {
    const ROUNDS: usize = 200;
    const STEP: usize = 1000;
    let contents = pattern(ROUNDS * STEP);
    let expected = contents.clone();
    let ((), received) = with_peer(
        move |socket, dir| async move {
            let disk = RealDisk::default();
            let path = dir.join("segment");
            let file = disk.open(&path, OpenMode::Create).await.unwrap();
            file.preallocate(1 << 20).await.unwrap();
            let shared = file.share().unwrap();
            let source = RealFile::splice_source(&shared).unwrap();
            let ring = ring::current().unwrap();
            for round in 0..ROUNDS {
                // A pipe holds the pages from before the write.
                let holding = Pipe::take().unwrap();
                ring::Files::new(ring.clone(), Default::default())
                    .splice(source.clone(), Some(0), holding.writer(), 1 << 20)
                    .await
                    .unwrap();
                let end = (round + 1) * STEP;
                let first = round * STEP / DISK_BLOCK_BYTES * DISK_BLOCK_BYTES;
                let mut buffer = file.allocate(end.next_multiple_of(DISK_BLOCK_BYTES) - first);
                buffer.fill(0);
                buffer[..end - first].copy_from_slice(&contents[first..end]);
                file.write_at(Rc::new(buffer), first as u64).await.unwrap();
                let mut splicer = Splicer::default();
                splicer.plan(&source, (end - STEP) as u64, STEP as u64);
                let sent = splicer.send(&socket, STEP as u64, accept).await.unwrap();
                assert_eq!(sent, STEP as u64);
            }
            // In the end the descriptor sees the file's real contents.
            let mut seen = vec![0; contents.len()];
            File::open(&path)
                .unwrap()
                .read_exact_at(&mut seen, 0)
                .unwrap();
            assert!(seen == contents);
        },
        read_to_end,
    );
    assert!(received == expected, "the contents differ");
}
