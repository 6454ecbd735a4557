use super::*;

use std::future::poll_fn;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;

use bytes::Bytes;

use crate::executor::testing::{run, run_on, wait_until};
use ringmain_base::limits::DISK_THREADS_PER_EXECUTOR_MAX;
use ringmain_config::io::IoBackend;

fn files(ring: &Rc<Ring>) -> Files {
    Files::new(Rc::clone(ring), DiskQueue::default())
}

fn file() -> Rc<std::fs::File> {
    Rc::new(tempfile::tempfile().expect("a file in the temporary directory"))
}

#[test]
fn gathered_writes_and_reads_give_their_buffers_back() {
    run(|| async {
        let ring = current().unwrap();
        let file = file();
        let pieces = vec![Bytes::from_static(b"one "), Bytes::from_static(b"two")];
        let (written, pieces) = files(&ring).writev_at(file.clone(), pieces, 10).await;
        assert_eq!(written.unwrap(), 7);
        assert_eq!(pieces.len(), 2);
        let (read, buffer) = files(&ring)
            .read_at(file.clone(), vec![0; 20], 0..usize::MAX, 12)
            .await;
        assert_eq!(&buffer[..read.unwrap()], b"e two");
        assert_eq!(ring.in_flight(), 0);
    });
}

#[test]
fn a_splice_moves_a_part_of_a_file_into_a_pipe() {
    run(|| async {
        let file = file();
        file.write_all_at(b"0123456789", 0).unwrap();
        let (reader, writer) = rustix::pipe::pipe().unwrap();
        let ring = current().unwrap();
        let moved = files(&ring).splice(file, Some(3), Rc::new(writer), 4).await;
        assert_eq!(moved.unwrap(), 4);
        let mut bytes = [0; 4];
        rustix::io::read(&reader, &mut bytes).unwrap();
        assert_eq!(&bytes, b"3456");
    });
}

#[test]
fn an_error_of_the_kernel_is_the_operations_error() {
    run(|| async {
        let ring = current().unwrap();
        let (reader, _writer) = rustix::pipe::pipe().unwrap();
        let (read, _) = files(&ring)
            .writev_at(Rc::new(reader), vec![Bytes::from_static(b"x")], 0)
            .await;
        assert_eq!(read.unwrap_err().raw_os_error(), Some(libc::EBADF));
    });
}

#[test]
fn a_watch_reports_each_arrival_and_eof() {
    run(|| async {
        let (here, mut there) = UnixStream::pair().unwrap();
        here.set_nonblocking(true).unwrap();
        let here = Rc::new(OwnedFd::from(here));
        let watch = Watch::new(current().unwrap(), here.clone());
        let mut bytes = [0; 8];
        for round in 0..3 {
            let waiting = poll_fn(|context| watch.poll_readable(context));
            let sending = async {
                executor::sleep(Duration::from_millis(2)).await;
                there.write_all(&[round; 3]).unwrap();
            };
            let (readable, ()) = futures_lite::future::zip(waiting, sending).await;
            readable.unwrap();
            // Readiness is unknown at first, so the read is simply attempted.
            let read = loop {
                match rustix::io::read(&here, &mut bytes) {
                    Ok(count) => break count,
                    Err(_) => watch.note_empty(),
                }
                poll_fn(|context| watch.poll_readable(context))
                    .await
                    .unwrap();
            };
            assert_eq!(&bytes[..read], &[round; 3]);
            watch.note_drained();
            let idle = poll_fn(|context| watch.poll_readable(context));
            assert!(futures_lite::future::poll_once(idle).await.is_none());
        }
        drop(there);
        for _ in 0..2 {
            poll_fn(|context| watch.poll_readable(context))
                .await
                .unwrap();
            assert_eq!(rustix::io::read(&here, &mut bytes), Ok(0));
            watch.note_drained();
        }
    });
}

#[test]
fn a_watch_that_is_dropped_lets_its_socket_go() {
    run(|| async {
        let ring = current().unwrap();
        let (here, there) = UnixStream::pair().unwrap();
        let here = Rc::new(OwnedFd::from(here));
        let watch = Watch::new(ring.clone(), here.clone());
        ring.next_turn().await;
        drop(watch);
        while Rc::strong_count(&here) > 1 {
            ring.next_turn().await;
        }
        drop(here);
        assert_eq!((&there).read(&mut [0; 1]).unwrap(), 0);
    });
}

#[test]
fn a_dropped_operation_keeps_its_memory_until_the_kernel_has_let_it_go() {
    run(|| async {
        struct Noted(Vec<u8>, Rc<Cell<bool>>);
        impl Drop for Noted {
            fn drop(&mut self) {
                self.1.set(true);
            }
        }
        // SAFETY: the vector's bytes do not move.
        unsafe impl StableBytes for Noted {
            fn stable_bytes(&self) -> (*const u8, usize) {
                self.0.stable_bytes()
            }
        }
        // SAFETY: the vector's bytes do not move.
        unsafe impl StableBytesMut for Noted {
            fn stable_bytes_mut(&mut self) -> (*mut u8, usize) {
                self.0.stable_bytes_mut()
            }
        }
        let ring = current().unwrap();
        let (reader, _writer) = rustix::pipe::pipe().unwrap();
        let freed = Rc::new(Cell::new(false));
        let buffer = Noted(vec![0; 16], freed.clone());
        let mut read =
            Box::pin(files(&ring).read_at(Rc::new(reader), buffer, 0..usize::MAX, u64::MAX));
        assert!(futures_lite::future::poll_once(&mut read).await.is_none());
        drop(read);
        assert!(!freed.get(), "the kernel has not answered yet");
        wait_until("the buffer is freed", || freed.get()).await;
        assert_eq!(ring.in_flight(), 0);
    });
}

#[test]
fn on_epoll_a_dropped_call_never_starts_or_keeps_what_it_owns_until_it_returns() {
    run_on(IoBackend::Epoll, || async {
        let ring = current().unwrap();
        let (reader, writer) = rustix::pipe::pipe().unwrap();
        let reader = Rc::new(reader);
        let mut reads = Vec::new();
        for _ in 0..100 {
            let mut read =
                Box::pin(files(&ring).read_at(reader.clone(), vec![0], 0..usize::MAX, u64::MAX));
            assert!(futures_lite::future::poll_once(&mut read).await.is_none());
            reads.push(read);
        }
        ring.next_turn().await;
        drop(reads);
        ring.next_turn().await;
        let running = DISK_THREADS_PER_EXECUTOR_MAX;
        assert_eq!(
            (ring.in_flight(), Rc::strong_count(&reader)),
            (running, running + 1)
        );

        rustix::io::write(&writer, &[0; 100]).unwrap();
        wait_until("the calls have returned", || Rc::strong_count(&reader) == 1).await;
        assert_eq!(rustix::io::read(&reader, &mut [0; 100]), Ok(100 - running));
    });
}

#[test]
fn operations_beyond_the_ring_capacity_are_queued() {
    run(|| async {
        let ring = current().unwrap();
        let file = file();
        let tasks: Vec<_> = (0..4 * u64::from(OPERATIONS_MAX))
            .map(|number| {
                let (ring, file) = (ring.clone(), file.clone());
                executor::spawn_local(async move {
                    let bytes = number.to_be_bytes().to_vec();
                    files(&ring)
                        .writev_at(file, vec![bytes], number * 8)
                        .await
                        .0
                })
            })
            .collect();
        for task in tasks {
            assert_eq!(task.await.unwrap(), 8);
        }
        let mut contents = Vec::new();
        (&*file).read_to_end(&mut contents).unwrap();
        let expected: Vec<u8> = (0..4 * u64::from(OPERATIONS_MAX))
            .flat_map(u64::to_be_bytes)
            .collect();
        assert_eq!(contents, expected);
    });
}

#[test]
fn dropping_many_operations_at_once_leaves_the_ring_usable() {
    run(|| async {
        let ring = current().unwrap();
        let (reader, writer) = rustix::pipe::pipe().unwrap();
        let reader = Rc::new(reader);
        for _ in 0..3 {
            let mut reads = Vec::new();
            for _ in 0..OPERATIONS_MAX {
                let ring = ring.clone();
                let reader = reader.clone();
                let mut read = Box::pin(async move {
                    files(&ring)
                        .read_at(reader, vec![0], 0..usize::MAX, u64::MAX)
                        .await
                });
                assert!(futures_lite::future::poll_once(&mut read).await.is_none());
                reads.push(read);
            }
            drop(reads);
            let (written, _) = files(&ring)
                .writev_at(file(), vec![vec![1_u8; 10]], 0)
                .await;
            assert_eq!(written.unwrap(), 10);
        }
        rustix::io::write(&writer, b"!").unwrap();
        let (read, _) = files(&ring)
            .read_at(reader, vec![0], 0..usize::MAX, u64::MAX)
            .await;
        assert_eq!(read.unwrap(), 1);
        wait_until("no operation is left", || ring.in_flight() == 0).await;
    });
}

/// An executor ends with its ring whether the ring is idle, was never used, or has operations in
/// flight, and leaves no descriptor behind but the runtime's own.
#[test]
fn an_executor_with_a_ring_starts_works_and_ends() {
    let descriptors = |uses_ring: bool| {
        let before = open_side_descriptors();
        run(move || async move {
            if uses_ring {
                let ring = current().unwrap();
                let (reader, writer) = rustix::pipe::pipe().unwrap();
                let reader = Rc::new(reader);
                let reading = ring.clone();
                executor::spawn_local(async move {
                    let _writer = writer;
                    let _ = files(&reading)
                        .read_at(reader, vec![0], 0..usize::MAX, u64::MAX)
                        .await;
                })
                .detach();
                wait_until("the read is in flight", || ring.in_flight() > 0).await;
            }
        });
        let deadline = Instant::now() + Duration::from_secs(5);
        while open_side_descriptors() > before && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        open_side_descriptors().saturating_sub(before)
    };
    let without = descriptors(false);
    // Other tests in this process open and close descriptors concurrently, so the minimum counts.
    let with = (0..5).map(|_| descriptors(true)).min();
    assert!(with <= Some(without), "{with:?} more, {without} without");
}

/// The process's pipes, which only these tests and splices make.
fn open_side_descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd")
        .expect("the process's descriptors are listed")
        .filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok())
        .filter(|target| target.to_string_lossy().starts_with("pipe:"))
        .count()
}
