//! A read-only disk that uses blocking system calls, for inspecting files outside an executor. Its futures are always
//! ready.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::disk::{Disk, DiskFile, OpenMode, Space, plain_file};
use super::real_disk::list_paths;
use super::shortage::retry_blocking;
use super::splice::SpliceSource;

/// Rejects every modification, as a read-only file system does. Flushes do nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadingDisk;

#[derive(Debug, Clone)]
pub struct ReadingFile(Arc<File>);

fn refused<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for ReadingDisk {
    type File = ReadingFile;

    async fn open(&self, path: &Path, _: OpenMode) -> io::Result<Self::File> {
        Ok(ReadingFile(Arc::new(retry_blocking(|| File::open(path))?)))
    }

    async fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in retry_blocking(|| std::fs::read_dir(path))? {
            // The broker creates only UTF-8 names.
            names.extend(entry?.file_name().into_string().ok());
        }
        Ok(names)
    }

    async fn list_files(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        retry_blocking(|| {
            let paths = list_paths(path)?;
            let files = paths.iter().map(|it| plain_file(it));
            files.filter_map(Result::transpose).collect()
        })
    }

    async fn space(&self, _: &Path) -> io::Result<Space> {
        Ok(Space::default())
    }

    async fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    async fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refused()
    }

    async fn remove_file(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    async fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    async fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        retry_blocking(|| std::fs::read(path))
    }

    async fn write_file(&self, _: &Path, _: &[u8]) -> io::Result<()> {
        refused()
    }

    /// There are no other tasks to wait for.
    async fn settle(&self) {}
}

impl DiskFile for ReadingFile {
    type Buffer = Vec<u8>;
    type Bytes = Vec<u8>;
    type Shared = Arc<File>;

    fn allocate(&self, len: usize) -> Self::Buffer {
        vec![0; len]
    }

    async fn write_at(&self, _: Rc<Self::Buffer>, _: u64) -> io::Result<()> {
        refused()
    }

    async fn write_pieces_at(&self, _: Vec<Bytes>, _: u64) -> io::Result<()> {
        refused()
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Self::Bytes> {
        // The file's size bounds the allocation, whatever `len` is.
        let left = self.0.metadata()?.len().saturating_sub(position);
        let mut bytes = vec![0; len.min(usize::try_from(left).unwrap_or(usize::MAX))];
        let mut filled = 0;
        while filled < bytes.len() {
            match self
                .0
                .read_at(&mut bytes[filled..], position + filled as u64)
            {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    async fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    async fn preallocate(&self, _: u64) -> io::Result<()> {
        refused()
    }

    async fn truncate(&self, _: u64) -> io::Result<()> {
        refused()
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn share(&self) -> io::Result<Self::Shared> {
        Ok(Arc::clone(&self.0))
    }

    fn splice_source(_: &Self::Shared) -> Option<SpliceSource> {
        None
    }

    fn from_shared(shared: &Self::Shared) -> io::Result<Self> {
        Ok(Self(Arc::clone(shared)))
    }
}
