//! The disk of a shard in builds for tests: the kernel's, or a simulated one. Each call goes to one of the two.

use std::io;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::executor::{Process, TASK_PEER};
use crate::device::Device;
use crate::disk::{Disk, DiskFile, OpenMode, Space};
use crate::executor;
use crate::real_disk::{RealDisk, RealFile};
use crate::scheduler::Scheduler;
use crate::sim_disk::{SimDisk, SimFile};
use crate::splice::SpliceSource;
use crate::workers::{self, Lane};
use ringmain_base::TimestampMs;

#[derive(Debug, Clone)]
pub enum Either<R, S> {
    Real(R),
    Sim(S),
}
use Either::{Real, Sim};

pub type AnyDisk = Either<RealDisk, SimDisk>;
pub type AnyFile = Either<RealFile, SimFile>;
pub type AnyShared = Either<<RealFile as DiskFile>::Shared, SimFile>;
pub type AnyBytes = Either<<RealFile as DiskFile>::Bytes, Vec<u8>>;
/// A write shares the inner buffer until it has completed.
pub struct AnyBuffer(Either<Rc<<RealFile as DiskFile>::Buffer>, Rc<Vec<u8>>>);

macro_rules! either {
    ($value:expr, $it:ident => $body:expr) => {
        match $value {
            Real($it) => $body,
            Sim($it) => $body,
        }
    };
}

/// Defines `async` methods that call the method of the same name. The simulated future is boxed, so that it does not
/// enlarge the real one.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        async fn $name(&self, $($argument: $type),*) -> $output {
            match self {
                Real(it) => it.$name($($argument),*).await,
                Sim(it) => Box::pin(it.$name($($argument),*)).await,
            }
        }
    )*};
}

impl AnyDisk {
    pub(crate) fn at(path: &Path, device: Option<Arc<Device>>) -> Self {
        match Process::current() {
            Some(process) => Sim(process.machine().disk(path)),
            None => Real(RealDisk::on(device)),
        }
    }

    pub(crate) fn real(&self) -> Option<&RealDisk> {
        match self {
            Real(disk) => Some(disk),
            Sim(_) => None,
        }
    }
}

impl Disk for AnyDisk {
    type File = AnyFile;

    forward! {
        list_dir(path: &Path) -> io::Result<Vec<String>>;
        list_files(path: &Path) -> io::Result<Vec<(String, u64)>>;
        poll_files(path: &Path) -> io::Result<Vec<(String, u64)>>;
        space(path: &Path) -> io::Result<Space>;
        create_dir_all(path: &Path) -> io::Result<()>;
        rename(from: &Path, to: &Path) -> io::Result<()>;
        remove_file(path: &Path) -> io::Result<()>;
        remove_files(paths: Vec<PathBuf>) -> io::Result<()>;
        remove_dir_all(path: &Path) -> io::Result<()>;
        sync_dir(path: &Path) -> io::Result<()>;
        read_file(path: &Path) -> io::Result<Vec<u8>>;
        read_files(paths: Vec<PathBuf>) -> Vec<io::Result<Vec<u8>>>;
        write_file(path: &Path, contents: &[u8]) -> io::Result<()>;
        modified(path: &Path) -> io::Result<Option<TimestampMs>>;
        set_modified(path: &Path, time: TimestampMs) -> io::Result<()>;
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<AnyFile> {
        match self {
            Real(it) => it.open(path, mode).await.map(Real),
            Sim(it) => Box::pin(it.open(path, mode)).await.map(Sim),
        }
    }

    async fn open_unique(&self, path: &Path) -> io::Result<AnyFile> {
        match self {
            Real(it) => it.open_unique(path).await.map(Real),
            Sim(it) => Box::pin(it.open_unique(path)).await.map(Sim),
        }
    }

    async fn write_into(
        &self,
        file: &AnyFile,
        path: &Path,
        at: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        match (self, file) {
            (Real(it), Real(file)) => it.write_into(file, path, at, bytes).await,
            (Sim(it), Sim(file)) => Box::pin(it.write_into(file, path, at, bytes)).await,
            _ => unreachable!("a file belongs to its disk"),
        }
    }

    fn scheduler(&self) -> Scheduler {
        either!(self, it => it.scheduler())
    }

    async fn settle(&self) {
        executor::yield_to_ring().await;
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        workers::run(Lane::Storage, work).await
    }
}

impl DiskFile for AnyFile {
    type Buffer = AnyBuffer;
    type Bytes = AnyBytes;
    type Shared = AnyShared;

    forward! {
        write_pieces_at(pieces: Vec<Bytes>, position: u64) -> io::Result<()>;
        write_cached_at(pieces: Vec<Bytes>, position: u64) -> io::Result<()>;
        sync_data() -> io::Result<()>;
        preallocate(len: u64) -> io::Result<()>;
        truncate(len: u64) -> io::Result<()>;
        size() -> io::Result<u64>;
    }

    fn allocate(&self, len: usize) -> AnyBuffer {
        AnyBuffer(match self {
            Real(it) => Real(Rc::new(it.allocate(len))),
            Sim(it) => Sim(Rc::new(it.allocate(len))),
        })
    }

    fn allocate_reused(&self, len: usize) -> AnyBuffer {
        match self {
            Real(it) => AnyBuffer(Real(Rc::new(it.allocate_reused(len)))),
            Sim(_) => self.allocate(len),
        }
    }

    async fn write_at(&self, buffer: Rc<AnyBuffer>, position: u64) -> io::Result<()> {
        match (self, &buffer.0) {
            (Real(it), Real(inner)) => it.write_at(Rc::clone(inner), position).await,
            (Sim(it), Sim(inner)) => Box::pin(it.write_at(Rc::clone(inner), position)).await,
            _ => unreachable!("a buffer belongs to its disk"),
        }
    }

    async fn write_durably_at(
        &self,
        buffer: Rc<AnyBuffer>,
        len: usize,
        at: u64,
    ) -> io::Result<Duration> {
        match (self, &buffer.0) {
            (Real(it), Real(inner)) => it.write_durably_at(Rc::clone(inner), len, at).await,
            (Sim(it), Sim(inner)) => Box::pin(it.write_durably_at(Rc::clone(inner), len, at)).await,
            _ => unreachable!("a buffer belongs to its disk"),
        }
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<AnyBytes> {
        match self {
            Real(it) => it.read_at(position, len).await.map(Real),
            Sim(it) => Box::pin(it.read_at(position, len)).await.map(Sim),
        }
    }

    fn share(&self) -> io::Result<AnyShared> {
        match self {
            Real(it) => it.share().map(Real),
            Sim(it) => it.share().map(Sim),
        }
    }

    fn splice_source(shared: &AnyShared) -> Option<SpliceSource> {
        match shared {
            Real(it) => RealFile::splice_source(it),
            Sim(_) => None,
        }
    }

    fn scheduler_of(shared: &AnyShared) -> Scheduler {
        match shared {
            Real(it) => RealFile::scheduler_of(it),
            Sim(it) => SimFile::scheduler_of(it),
        }
    }

    fn is_same_file(one: &AnyShared, other: &AnyShared) -> bool {
        matches!((one, other), (Real(one), Real(other)) if RealFile::is_same_file(one, other))
    }

    /// A simulated disk protects the bytes that a task reads for a consumer.
    fn from_shared(shared: &AnyShared) -> io::Result<Self> {
        match shared {
            Real(it) => RealFile::from_shared(it).map(Real),
            Sim(it) => {
                let caller = Process::current().zip(TASK_PEER.get());
                let is_fetched = caller.is_some_and(|(it, peer)| it.machine().is_consumer(peer));
                Ok(Sim(it.for_reader(is_fetched)))
            }
        }
    }
}

impl Deref for AnyBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        either!(self, it => it)
    }
}

impl Deref for AnyBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        either!(&self.0, it => it)
    }
}

impl DerefMut for AnyBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        either!(&mut self.0, it => &mut Rc::get_mut(it).expect("no write is in flight")[..])
    }
}
