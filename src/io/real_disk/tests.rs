use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rustix::fs::Mode;

use super::*;
use crate::disk::DiskFile;

use crate::executor::testing::{on_an_executor, run, wait_until};

#[test]
fn listing_the_files_of_a_directory_leaves_its_access_time() {
    on_an_executor(|dir| async move {
        let dir = dir.join("partition");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("a"), "abc").unwrap();
        let times = std::fs::FileTimes::new().set_accessed(UNIX_EPOCH);
        std::fs::File::open(&dir).unwrap().set_times(times).unwrap();
        let files = RealDisk::default().list_files(&dir).await.unwrap();
        assert_eq!(files, [("a".to_owned(), 3)]);
        assert_eq!(std::fs::metadata(&dir).unwrap().atime(), 0);
    });
}

#[test]
fn blocking_work_is_repeated_after_a_shortage() {
    run(|| async {
        let has_failed = AtomicBool::new(false);
        let work = move || match has_failed.swap(true, Relaxed) {
            false => Err(io::Error::from(rustix::io::Errno::MFILE)),
            true => Ok(()),
        };
        RealDisk::default().run_blocking(work).await.unwrap();
    });
}

#[test]
fn unaligned_reads_bring_exactly_the_bytes_asked_for_and_fewer_at_the_end() {
    on_an_executor(|dir| async move {
        let disk = RealDisk::default();
        let file = disk.open(&dir.join("a"), OpenMode::Create).await.unwrap();
        let mut buffer = file.allocate(8192);
        for (index, byte) in buffer.iter_mut().enumerate() {
            *byte = (index % 251) as u8;
        }
        file.write_at(Rc::new(buffer), 0).await.unwrap();
        file.truncate(5000).await.unwrap();
        file.sync_data().await.unwrap();
        let expected = |range: std::ops::Range<usize>| -> Vec<u8> {
            range.map(|index| (index % 251) as u8).collect()
        };
        assert_eq!(
            &*file.read_at(4090, 20).await.unwrap(),
            &expected(4090..4110)[..]
        );
        assert_eq!(
            &*file.read_at(4990, 100).await.unwrap(),
            &expected(4990..5000)[..]
        );
        assert!(file.read_at(5000, 10).await.unwrap().is_empty());
        assert!(file.read_at(50_000, 10).await.unwrap().is_empty());
        file.preallocate(100_000).await.unwrap();
        assert_eq!(file.size().await.unwrap(), 100_000);
    });
}

#[test]
fn cached_and_direct_writes_of_a_block_replace_each_other() {
    on_an_executor(|dir| async move {
        let disk = RealDisk::default();
        let file = disk.open(&dir.join("a"), OpenMode::Create).await.unwrap();
        file.preallocate(1 << 16).await.unwrap();
        let pool = crate::blocks::BlockPool::new(1 << 20);
        let block = |byte: u8| vec![pool.padded(&[byte; 100]).unwrap()];
        file.write_cached_at(block(1), 4096).await.unwrap();
        assert_eq!(&*file.read_at(4096, 100).await.unwrap(), [1; 100]);
        file.write_cached_at(block(2), 4096).await.unwrap();
        file.write_pieces_at(block(3), 4096).await.unwrap();
        file.sync_data().await.unwrap();
        assert_eq!(&*file.read_at(4096, 100).await.unwrap(), [3; 100]);
        assert_eq!(std::fs::read(dir.join("a")).unwrap()[4096..4196], [3; 100]);
    });
}

#[test]
fn a_shared_file_is_read_by_another_executor() {
    on_an_executor(|dir| async move {
        let disk = RealDisk::default();
        let file = disk
            .open(&dir.join("probe"), OpenMode::Existing)
            .await
            .unwrap();
        let shared = file.share().unwrap();
        drop(file);
        let read = std::thread::spawn(move || {
            run(move || async move {
                let file = RealFile::from_shared(&shared).unwrap();
                file.read_at(10, 3).await.unwrap().to_vec()
            })
        })
        .join()
        .unwrap();
        assert_eq!(read, [1, 1, 1]);
    });
}

#[test]
fn writing_a_file_again_leaves_no_former_bytes() {
    on_an_executor(|dir| async move {
        let disk = RealDisk::default();
        let path = dir.join("small");
        disk.write_file(&path, b"a longer text").await.unwrap();
        disk.write_file(&path, b"short").await.unwrap();
        disk.sync_dir(&dir).await.unwrap();
        assert_eq!(disk.read_file(&path).await.unwrap(), b"short");
        let files = disk.list_files(&dir).await.unwrap();
        assert!(files.contains(&("small".to_owned(), 5)));
    });
}

/// Counts the process's descriptors of the removed `large.log` in `dir`.
fn removed_descriptors(dir: &Path) -> usize {
    let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let targets = open.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    targets
        .filter(|target| target.starts_with(dir) && target.ends_with("large.log (deleted)"))
        .count()
}

#[test]
fn a_removed_file_keeps_its_bytes_while_it_has_a_reader() {
    const LEN: usize = 12 << 20;
    on_an_executor(|dir| async move {
        // With its own thread, which does not free it in steps because of what other tests have removed.
        let disk = RealDisk::on(Some(Device::new(Duration::from_secs(60))));
        let path = dir.join("large.log");
        std::fs::write(&path, vec![7; LEN]).unwrap();
        let reader = std::fs::File::open(&path).unwrap();
        // An O_PATH descriptor reports the size, and does not count as a reader.
        let name_only = rustix::fs::open(&path, OFlags::PATH, Mode::empty()).unwrap();
        let size_bytes = || rustix::fs::fstat(&name_only).unwrap().st_size as usize;
        disk.remove_file(&path).await.unwrap();
        assert!(!path.exists());
        executor::sleep(Duration::from_millis(300)).await;
        let mut last = [0; 10];
        reader.read_exact_at(&mut last, LEN as u64 - 10).unwrap();
        assert_eq!((last, size_bytes()), ([7; 10], LEN));
        drop(reader);
        wait_until("the file is closed", || removed_descriptors(&dir) == 1).await;
        assert_eq!(size_bytes(), LEN, "a socket may still hold its pages");
    });
}

#[test]
fn a_removed_file_keeps_its_bytes_under_another_name() {
    const LEN: u64 = 12 << 20;
    on_an_executor(|dir| async move {
        let disk = RealDisk::default();
        let (path, copy) = (dir.join("large.log"), dir.join("copy"));
        std::fs::File::create(&path).unwrap().set_len(LEN).unwrap();
        std::fs::hard_link(&path, &copy).unwrap();
        disk.remove_file(&path).await.unwrap();
        wait_until("the file is closed", || removed_descriptors(&dir) == 0).await;
        assert_eq!(std::fs::metadata(&copy).unwrap().len(), LEN);
    });
}

#[test]
fn a_folder_with_more_large_files_than_the_queue_holds_is_removed() {
    on_an_executor(|dir| async move {
        let disk = RealDisk::default();
        let folder = dir.join("folder");
        std::fs::create_dir_all(folder.join("below")).unwrap();
        for number in 0..100 {
            let file = std::fs::File::create(folder.join(format!("{number}.log"))).unwrap();
            file.set_len(5 << 20).unwrap();
        }
        disk.remove_dir_all(&folder).await.unwrap();
        assert!(!folder.exists());
    });
}
