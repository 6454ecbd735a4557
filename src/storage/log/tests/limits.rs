//! Writers stay within the limits of system calls, and within a bound on open files.

use super::*;
use ringmain_base::limits::{CALL_PIECES_MAX, WRITERS_AT_A_TIME_MIN};
use ringmain_io::executor::testing::on_an_executor;
use ringmain_io::local::join_all;
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::sim_executor::SimExecutor;

async fn open<D: Disk>(core: &Rc<CoreStorage<D>>, dir: PathBuf, config: LogConfig) -> Log<D, ()> {
    core.disk.create_dir_all(&dir).await.unwrap();
    let setup = LogSetup {
        identity: LogIdentity::default(),
        logged: Vec::new(),
        dir,
        config,
        checkpoint: None,
        derived: Rc::default(),
        events: LogEvents::default(),
    };
    let opened = Log::open(core.clone(), setup, TimestampMs(1_000));
    opened.await.unwrap()
}

/// Each batch is in its own chunk, as batches fetched by a follower may be.
async fn write_more_pieces_than_one_call_takes<D: Disk>(core: Rc<CoreStorage<D>>, dir: PathBuf) {
    let config = LogConfig {
        chunk_bytes_max: 8 << 10,
        write_bytes_max: 16 << 20,
        ..LogConfig::default()
    };
    let log = open(&core, dir, config).await;
    for _ in 0..CALL_PIECES_MAX {
        append(&log, 1, 9_000);
    }
    let end = log.log_end_offset();
    log.wait_durable(end).await.unwrap();
    assert_eq!(read_through(&log, 1 << 20).await, end);
}

#[test]
fn a_write_of_any_number_of_pieces_reaches_the_real_disk() {
    on_an_executor(|dir| async move {
        let core = super::real::storage(0);
        write_more_pieces_than_one_call_takes(core, dir.join("t-0")).await;
    });
}

#[test]
fn a_write_of_any_number_of_pieces_reaches_the_simulated_disk() {
    let executor = SimExecutor::new(1);
    let core = CoreStorage::new(SimDisk::new(1), executor.spawn(), 0, 1 << 20, 4);
    let written = write_more_pieces_than_one_call_takes(core, "/data/t-0".into());
    assert_eq!(executor.run(written), Some(()));
}

#[test]
fn writers_wait_for_a_permit_before_they_open_files() {
    const CACHED_FILES: usize = 4;
    for flush_messages in [1, 1000] {
        let (executor, disk) = (SimExecutor::new(1), SimDisk::new(1));
        let core = CoreStorage::new(disk.clone(), executor.spawn(), 0, 1 << 20, CACHED_FILES);
        let config = LogConfig {
            flush_messages,
            ..LogConfig::default()
        };
        let written = executor.run(async {
            let mut logs = Vec::new();
            for partition in 0..200 {
                let dir = format!("/data/t-{partition}").into();
                logs.push(open(&core, dir, config.clone()).await);
            }
            let flushes = logs.iter().map(|it| it.flush_through(append(it, 1, 100)));
            join_all(flushes).await.iter().all(Result::is_ok)
        });
        assert_eq!(written, Some(true));
        let peak = disk.open_files_peak();
        assert!(peak <= CACHED_FILES + WRITERS_AT_A_TIME_MIN, "{peak}");
    }
}
