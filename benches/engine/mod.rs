//! The broker's log engine on the calling core, without a broker or a network.

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use ringmain_base::{LeaderEpoch, ShardId, TimestampMs};
use ringmain_io::disk::Spawn;
use ringmain_io::executor::spawn_local;
use ringmain_io::real_disk::RealDisk;
use ringmain_protocol::batch::assign;
use ringmain_storage::commit::CommitLog;
use ringmain_storage::commit::format::FileHeader;
use ringmain_storage::commit::log::LocalResult;
use ringmain_storage::{
    AppendBatch, CoreStorage, Log, LogConfig, LogEvents, LogIdentity, LogSetup, PartitionCheckpoint,
};

/// The same allocator as the broker.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub type Failure = Box<dyn Error + Send + Sync>;

pub const NOW: TimestampMs = TimestampMs(1_700_000_000_000);
const SEGMENT_BYTES: u64 = 128 << 20;

pub struct Engine {
    pub core: Rc<CoreStorage<RealDisk>>,
    pub dir: PathBuf,
}

impl Engine {
    pub async fn start(dir: PathBuf, commit_log_bytes: u64) -> Result<Self, Failure> {
        let disk = RealDisk::default();
        let spawn: Spawn = Rc::new(|task| spawn_local(task).detach());
        let core = CoreStorage::new(disk.clone(), Rc::clone(&spawn), 64 << 20, 64 << 20, 1000);
        let header = FileHeader::new(1, ShardId(0), 1);
        let before_reuse = Box::new(|_| -> LocalResult<()> { Box::pin(async { Ok(()) }) });
        let commit_log =
            CommitLog::start(&disk, spawn, &dir, header, commit_log_bytes, before_reuse);
        core.set_commit_log(commit_log.await?);
        Ok(Self { core, dir })
    }

    pub async fn stop(&self) {
        if let Some(commit_log) = self.core.commit_log() {
            commit_log.stop().await;
        }
    }

    pub async fn open(
        &self,
        name: &str,
        checkpoint: Option<PartitionCheckpoint>,
    ) -> Result<Log<RealDisk, ()>, Failure> {
        let dir = self.dir.join(name);
        fs::create_dir_all(&dir)?;
        let setup = LogSetup {
            identity: LogIdentity::default(),
            logged: Vec::new(),
            dir,
            config: LogConfig {
                segment_bytes: SEGMENT_BYTES,
                ..LogConfig::default()
            },
            checkpoint,
            derived: Rc::default(),
            events: LogEvents::default(),
        };
        Ok(Log::open(Rc::clone(&self.core), setup, NOW).await?)
    }
}

/// Gives a batch its offsets, as the partition does before it appends.
pub fn placed(log: &Log<RealDisk, ()>, batch: Bytes, records: i64) -> AppendBatch {
    let base_offset = log.log_end_offset();
    let mut bytes = BytesMut::from(batch);
    assign(&mut bytes, base_offset, LeaderEpoch(0));
    AppendBatch {
        bytes: bytes.freeze(),
        base_offset,
        last_offset: base_offset.plus(records - 1),
        max_timestamp: NOW,
        leader_epoch: LeaderEpoch(0),
    }
}
