use std::path::Path;

use futures_lite::future::{poll_once, zip};

use super::*;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::executor::testing::{TEST_TIMEOUT, on_an_executor, run, run_on};
use crate::executor::{sleep, spawn_local, timeout};
use crate::real_disk::{RealDisk, RealFile};
use ringmain_config::io::IoBackend;

/// A read from a pipe that is never written hangs like a read from a dead disk.
async fn read(device: &Arc<Device>, kind: Kind, pipe: OwnedFd) -> io::Result<usize> {
    submit(Some(device), kind, async |ticket| {
        let files = ticket.files()?;
        files
            .read_at(ticket.with(pipe), vec![0; 1], 0..1, 0)
            .await
            .0
    })
    .await
}

async fn write_and_flush(disk: &RealDisk, path: &Path) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create).await?;
    file.preallocate(8192).await?;
    file.write_at(file.allocate(4096).into(), 0).await?;
    file.sync_data().await
}

#[test]
fn a_hung_device_stalls_and_fails_while_another_works() {
    on_an_executor(|dir| async move {
        let (hung, healthy) = (
            Device::new(Duration::from_secs(1)),
            Device::new(TEST_TIMEOUT),
        );
        let (reader, _writer) = rustix::pipe::pipe().unwrap();
        let (_release, held) = mpsc::channel::<()>();
        let call = blocking(Some(&hung), Kind::Change, move || Ok(held.recv().is_ok()));
        let hanging = zip(read(&hung, Kind::Read, reader), call);
        let disk = RealDisk::on(Some(Arc::clone(&healthy)));
        let working = async {
            disk.create_dir_all(&dir.join("a")).await.unwrap();
            write_and_flush(&disk, &dir.join("a/file")).await.unwrap();
        };
        let ((read, call), ()) = timeout(TEST_TIMEOUT, zip(hanging, working)).await.unwrap();
        let expected = "the disk has failed (it has not responded for 1 s)";
        assert_eq!(read.unwrap_err().to_string(), expected);
        assert_eq!(call.unwrap_err().to_string(), expected);
        assert_eq!(healthy.failure(), None);

        let refused = RealDisk::on(Some(hung));
        assert!(write_and_flush(&refused, &dir.join("b")).await.is_err());
        assert!(refused.create_dir_all(&dir.join("b")).await.is_err());
        assert!(!dir.join("b").exists());
    });
}

#[test]
fn on_epoll_hung_reads_hold_up_neither_writes_nor_another_device() {
    let home = crate::test_dir();
    let dir = home.path().to_owned();
    run_on(IoBackend::Epoll, move || async move {
        let (hung, healthy) = (Device::new(TEST_TIMEOUT), Device::new(TEST_TIMEOUT));
        let (reader, writer) = rustix::pipe::pipe().unwrap();
        let start_read = |_| {
            let (hung, reader) = (hung.clone(), reader.try_clone().unwrap());
            spawn_local(async move { read(&hung, Kind::Read, reader).await })
        };
        let reads: Vec<_> = (0..100).map(start_read).collect();
        let path = dir.join("file");
        write_and_flush(&RealDisk::on(Some(hung)), &path)
            .await
            .unwrap();
        let file = RealDisk::on(Some(healthy))
            .open(&path, OpenMode::Existing)
            .await
            .unwrap();
        assert_eq!(file.read_at(0, 10).await.unwrap().len(), 10);
        rustix::io::write(&writer, &[0; 100]).unwrap();
        for read in reads {
            assert_eq!(read.await.unwrap(), 1);
        }
    });
}

#[test]
fn a_stall_ends_reads_for_responses_and_passes_with_its_cause() {
    run(|| async {
        let device = Device::new(Duration::from_secs(3));
        let (reader, writer) = rustix::pipe::pipe().unwrap();
        let mut patient = Box::pin(read(&device, Kind::Read, reader));
        assert!(poll_once(&mut patient).await.is_none());
        let (other, _writer) = rustix::pipe::pipe().unwrap();
        let error = read(&device, Kind::Reply, other).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);

        rustix::io::write(&writer, b"x").unwrap();
        assert_eq!(patient.await.unwrap(), 1);
        sleep(Duration::from_millis(300)).await;
        assert!(!device.is_stalled());
        assert_eq!(device.failure(), None);
    });
}

#[test]
#[ignore = "gate"]
fn a_device_that_holds_changes_but_serves_reads_is_stalled_beyond_its_timeout() {
    on_an_executor(|dir| async move {
        std::fs::write(dir.join("probe"), "x").unwrap();
        File::open(dir.join("probe")).unwrap().sync_all().unwrap();
        let with_probe =
            |name| Device::with_freeze_probe(Duration::from_secs(4), Some(dir.join(name)));
        let (frozen, hung) = (with_probe("probe"), with_probe("unreadable"));
        let (reader, writer) = rustix::pipe::pipe().unwrap();
        let mut held = Box::pin(read(&frozen, Kind::Write, reader));
        assert!(poll_once(&mut held).await.is_none());
        sleep(Duration::from_millis(300)).await;
        let (other, _writer) = rustix::pipe::pipe().unwrap();
        assert!(read(&hung, Kind::Write, other).await.is_err());
        assert!(frozen.is_stalled());

        rustix::io::write(&writer, b"x").unwrap();
        assert_eq!(held.await.unwrap(), 1);
        assert!(!frozen.is_stalled());
    });
}

#[test]
fn only_a_change_that_the_device_refuses_fails_it() {
    run(|| async {
        for (kind, errno, fails) in [
            (Kind::Change, Errno::IO, true),
            (Kind::Append, Errno::ROFS, true),
            (Kind::Change, Errno::NOSPC, false),
            (Kind::Change, Errno::NOENT, false),
            (Kind::Lookup, Errno::IO, false),
        ] {
            let device = Device::new(TEST_TIMEOUT);
            let failing = move || Err::<(), _>(io::Error::from(errno));
            assert!(blocking(Some(&device), kind, failing).await.is_err());
            assert_eq!(device.failure().is_some(), fails, "{kind:?} {errno}");
        }
    });
}

#[test]
fn long_work_fails_the_device_only_if_a_probe_hangs_too() {
    let dir = crate::test_dir();
    let (file, fifo) = (dir.path().join("file"), dir.path().join("fifo"));
    std::fs::write(&file, "").unwrap();
    let slow = || thread::sleep(TEST_TIMEOUT / 80);
    Device::new(TEST_TIMEOUT).run(&file, slow).unwrap();

    // Opening it waits for a reader.
    rustix::fs::mkfifoat(rustix::fs::CWD, &fifo, rustix::fs::Mode::RWXU).unwrap();
    let device = Device::new(Duration::from_millis(10));
    let (_release, held) = mpsc::channel::<()>();
    assert!(device.run(&fifo, move || held.recv()).is_err());
    assert_eq!(device.failure(), Some("it has not responded for 0.01 s"));
}

#[test]
fn a_failure_closes_the_files_that_responses_still_hold() {
    on_an_executor(|dir| async move {
        let device = Device::new(TEST_TIMEOUT);
        let (disk, path) = (RealDisk::on(Some(device.clone())), dir.join("held"));
        let file = disk.open(&path, OpenMode::Create).await.unwrap();
        let _spliced = RealFile::splice_source(&file.share().unwrap());
        let path = path.canonicalize().unwrap();
        let count = || {
            let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            open.filter(|it| it.path().read_link().is_ok_and(|it| it == path))
                .count()
        };
        assert_eq!(count(), 2);
        device.fail("a test says so");
        let started = std::time::Instant::now();
        while count() > 0 {
            assert!(started.elapsed() < TEST_TIMEOUT);
            sleep(Duration::from_millis(1)).await;
        }
        assert!(file.read_at(0, 1).await.is_err());
    });
}
