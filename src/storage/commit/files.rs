//! The files of a commit log. Their number and size are fixed, and each is fully written once at creation, so that
//! later writes change neither its size nor its extents.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::format::FileHeader;
use ringmain_base::limits::DISK_BLOCK_BYTES;
use ringmain_io::disk::{Disk, DiskFile, OpenMode};

/// The number of files in a commit log. Two are released while the others are written.
pub const FILE_COUNT: usize = 4;

/// The write size while a file is created.
const PREWRITE_BYTES: usize = 1 << 20;

pub fn file_path(core_dir: &Path, number: usize) -> PathBuf {
    core_dir.join(format!("commit-{number}.log"))
}

pub fn file_paths(core_dir: &Path) -> impl Iterator<Item = PathBuf> {
    (0..FILE_COUNT).map(|number| file_path(core_dir, number))
}

/// Creates the files that are missing or have another size, and writes this generation's header to each, which
/// invalidates the commit groups that they hold. Durable when it resolves.
pub async fn prepare<D: Disk>(
    disk: &D,
    core_dir: &Path,
    header: FileHeader,
    file_bytes: u64,
) -> io::Result<Vec<Rc<D::File>>> {
    let (mut files, mut made) = (Vec::with_capacity(FILE_COUNT), Vec::new());
    for number in 0..FILE_COUNT {
        let path = file_path(core_dir, number);
        let file = Rc::new(disk.open(&path, OpenMode::Create).await?);
        if file.size().await? != file_bytes {
            made.push(Rc::clone(&file));
            if let Err(error) = write_zeros(&*file, file_bytes).await {
                // Free the space: the next startup needs it, even with a smaller commit log.
                for file in made {
                    let _ = file.truncate(0).await;
                }
                return Err(error);
            }
        }
        write_header(&*file, header).await?;
        file.sync_data().await?;
        files.push(file);
    }
    disk.sync_dir(core_dir).await?;
    Ok(files)
}

async fn write_header<F: DiskFile>(file: &F, header: FileHeader) -> io::Result<()> {
    let block = header.encode();
    let mut buffer = file.allocate(DISK_BLOCK_BYTES);
    buffer.copy_from_slice(&block);
    file.write_at(Rc::new(buffer), 0).await
}

async fn write_zeros<F: DiskFile>(file: &F, file_bytes: u64) -> io::Result<()> {
    file.truncate(0).await?;
    match file.preallocate(file_bytes).await {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
        allocated => allocated?,
    }
    let mut position = 0;
    while position < file_bytes {
        let len = (file_bytes - position).min(PREWRITE_BYTES as u64);
        let mut buffer = file.allocate(len as usize);
        buffer.fill(0);
        file.write_at(Rc::new(buffer), position).await?;
        position += len;
    }
    Ok(())
}
