//! A data directory in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use futures_lite::future::block_on;
use ringmain_base::ShardId;
use ringmain_io::disk::{Disk, DiskFile, OpenMode, Space};
use ringmain_io::sim_disk::SimDisk;
use ringmain_io::splice::SpliceSource;
use ringmain_storage::checkpoint::{self, CoreCheckpoint, core_dir};

pub fn data_dir() -> &'static Path {
    Path::new("/data")
}

/// The file that the broker writes for a checkpoint.
pub fn checkpoint_file(checkpoint: &CoreCheckpoint) -> Vec<u8> {
    let (disk, dir) = (SimDisk::new(1), core_dir(data_dir(), ShardId(0)));
    block_on(async {
        disk.create_dir_all(&dir).await?;
        checkpoint::write(&disk, data_dir(), ShardId(0), checkpoint).await?;
        disk.read_file(&dir.join("checkpoint")).await
    })
    .unwrap()
}

/// Filling a `SimDisk` costs several times as much as parsing its files.
#[derive(Clone)]
pub struct ReadOnlyDisk(Rc<BTreeMap<PathBuf, Bytes>>);

pub struct ReadOnlyFile(Bytes);

pub fn disk_with(files: impl IntoIterator<Item = (PathBuf, Vec<u8>)>) -> ReadOnlyDisk {
    let files = files.into_iter().map(|(path, bytes)| (path, bytes.into()));
    ReadOnlyDisk(Rc::new(files.collect()))
}

macro_rules! unused {
    ($($name:ident($($argument:ty),*) -> $output:ty;)*) => {$(
        async fn $name(&self, $(_: $argument),*) -> io::Result<$output> {
            unimplemented!("a parser calls {}", stringify!($name))
        }
    )*};
}

impl Disk for ReadOnlyDisk {
    type File = ReadOnlyFile;

    async fn open(&self, path: &Path, _: OpenMode) -> io::Result<ReadOnlyFile> {
        let bytes = self.0.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(ReadOnlyFile(bytes.clone()))
    }

    async fn list_dir(&self, dir: &Path) -> io::Result<Vec<String>> {
        let name = |path: &PathBuf| {
            Some(
                path.strip_prefix(dir)
                    .ok()?
                    .iter()
                    .next()?
                    .to_str()?
                    .to_owned(),
            )
        };
        let names: BTreeSet<String> = self.0.keys().filter_map(name).collect();
        Ok(names.into_iter().collect())
    }

    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.open(path, OpenMode::Existing).await?.0.to_vec())
    }

    async fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    async fn settle(&self) {}

    unused! {
        list_files(&Path) -> Vec<(String, u64)>;
        space(&Path) -> Space;
        create_dir_all(&Path) -> ();
        rename(&Path, &Path) -> ();
        remove_file(&Path) -> ();
        remove_dir_all(&Path) -> ();
        write_file(&Path, &[u8]) -> ();
    }
}

impl DiskFile for ReadOnlyFile {
    type Buffer = Vec<u8>;
    type Bytes = Bytes;
    type Shared = Bytes;

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let rest = self.0.slice(self.0.len().min(position as usize)..);
        Ok(rest.slice(..rest.len().min(len)))
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn allocate(&self, len: usize) -> Vec<u8> {
        vec![0; len]
    }

    fn share(&self) -> io::Result<Bytes> {
        Ok(self.0.clone())
    }

    fn splice_source(_: &Bytes) -> Option<SpliceSource> {
        None
    }

    fn from_shared(shared: &Bytes) -> io::Result<Self> {
        Ok(Self(shared.clone()))
    }

    unused! {
        write_at(Rc<Vec<u8>>, u64) -> ();
        write_pieces_at(Vec<Bytes>, u64) -> ();
        sync_data() -> ();
        preallocate(u64) -> ();
        truncate(u64) -> ();
    }
}
