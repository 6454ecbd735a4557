//! The file system as the metadata store sees it: small, synchronous, and replaceable by a
//! simulation that loses what was not flushed.

use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use ringmain_io::shortage::retry_blocking;

/// A directory tree. Names become durable with [`MetadataFiles::sync_dir`], contents with
/// [`MetadataFile::sync_data`]; before that, a crash keeps any part of them.
pub trait MetadataFiles {
    type File: MetadataFile;

    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Names (not paths) of the entries, in no order.
    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>>;
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Creates an empty file for writing, replacing any file of that name.
    fn create(&self, path: &Path) -> io::Result<Self::File>;
    /// Opens an existing file for writing.
    fn open(&self, path: &Path) -> io::Result<Self::File>;
    /// Atomic replacement.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
}

pub trait MetadataFile {
    fn write_all_at(&mut self, bytes: &[u8], position: u64) -> io::Result<()>;
    /// Returns when the writes before it, and the size, are on stable media (fdatasync).
    fn sync_data(&mut self) -> io::Result<()>;
    fn set_len(&mut self, len: u64) -> io::Result<()>;

    /// Writes and flushes. A flush that fails for lack of memory may have dropped the bytes, so both are repeated.
    fn write_durably_at(&mut self, bytes: &[u8], position: u64) -> io::Result<()> {
        retry_blocking(|| {
            self.write_all_at(bytes, position)?;
            self.sync_data()
        })
    }
}

/// The kernel's file system. Its calls block, also while there are no descriptors or no memory: they belong on the quorum thread.
///
/// `metadata/` holds credentials and passwords, so it and the files written in it are private to their owner.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealFiles;

impl MetadataFiles for RealFiles {
    type File = fs::File;

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        retry_blocking(|| fs::create_dir_all(path))?;
        if is_metadata_directory(path) {
            make_private(path);
        }
        Ok(())
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        retry_blocking(|| fs::read_dir(path))?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        retry_blocking(|| fs::read(path))
    }

    fn create(&self, path: &Path) -> io::Result<fs::File> {
        open_for_writing(fs::OpenOptions::new().create(true).truncate(true), path)
    }

    fn open(&self, path: &Path) -> io::Result<fs::File> {
        open_for_writing(&mut fs::OpenOptions::new(), path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        retry_blocking(|| fs::rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        retry_blocking(|| fs::remove_file(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        retry_blocking(|| fs::File::open(path)?.sync_all())
    }
}

fn is_metadata_directory(path: &Path) -> bool {
    path.ends_with("metadata")
}

fn open_for_writing(options: &mut fs::OpenOptions, path: &Path) -> io::Result<fs::File> {
    options.write(true);
    let Some(directory) = path.parent().filter(|it| is_metadata_directory(it)) else {
        return retry_blocking(|| options.open(path));
    };
    let file = retry_blocking(|| options.mode(0o600).open(path))?;
    make_private(directory);
    make_private(path);
    Ok(file)
}

/// Only warns: a node must still start on a volume whose files belong to another user, or that has no modes.
fn make_private(path: &Path) {
    let result = fs::metadata(path).and_then(|found| match found.permissions().mode() {
        mode if mode & 0o077 == 0 => Ok(()),
        mode => fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o7700)),
    });
    if let Err(error) = result {
        ringmain_base::log::warn!(path = %path.display(), %error, "other users may be able to read stored credentials; run `chmod go=` on this path");
    }
}

/// Reads as [`RealFiles`] does, but discards all changes, so that recovery can be run just to read a metadata store.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct UntouchedFiles;

#[derive(Debug)]
pub(super) struct UntouchedFile;

impl MetadataFiles for UntouchedFiles {
    type File = UntouchedFile;

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        RealFiles.list_dir(path)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        RealFiles.read(path)
    }

    fn create(&self, _: &Path) -> io::Result<UntouchedFile> {
        Ok(UntouchedFile)
    }

    fn open(&self, _: &Path) -> io::Result<UntouchedFile> {
        Ok(UntouchedFile)
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl MetadataFile for UntouchedFile {
    fn write_all_at(&mut self, _: &[u8], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync_data(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

impl MetadataFile for fs::File {
    fn write_all_at(&mut self, bytes: &[u8], position: u64) -> io::Result<()> {
        retry_blocking(|| FileExt::write_all_at(self, bytes, position))
    }

    fn sync_data(&mut self) -> io::Result<()> {
        fs::File::sync_data(self)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        retry_blocking(|| fs::File::set_len(self, len))
    }
}

/// Writes a temporary file, flushes it, renames it, and flushes the directory. After a crash the file is complete or
/// absent.
pub fn publish_file<F: MetadataFiles>(
    files: &F,
    path: &Path,
    contents: &[u8],
) -> io::Result<F::File> {
    let temporary = temporary_path(path);
    let mut file = files.create(&temporary)?;
    file.write_durably_at(contents, 0)?;
    files.rename(&temporary, path)?;
    files.sync_dir(path.parent().unwrap_or(Path::new(".")))?;
    Ok(file)
}

/// Where [`publish_file`] prepares a file.
fn temporary_path(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
}

/// Whether a failed [`publish_file`] has left the old file in place. Also removes the temporary file.
pub fn was_not_replaced(files: &impl MetadataFiles, path: &Path, new: &[u8]) -> bool {
    files.remove(&temporary_path(path)).is_ok() || files.read(path).is_ok_and(|found| found != new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_that_finds_no_memory_is_repeated_with_its_write() {
        struct Calls(Vec<&'static str>);
        impl MetadataFile for Calls {
            fn write_all_at(&mut self, _: &[u8], _: u64) -> io::Result<()> {
                self.0.push("write");
                Ok(())
            }

            fn sync_data(&mut self) -> io::Result<()> {
                self.0.push("flush");
                match self.0.len() {
                    2 => Err(rustix::io::Errno::NOMEM.into()),
                    _ => Ok(()),
                }
            }

            fn set_len(&mut self, _: u64) -> io::Result<()> {
                unreachable!()
            }
        }
        let mut file = Calls(Vec::new());
        file.write_durably_at(b"a", 0).unwrap();
        assert_eq!(file.0, ["write", "flush", "write", "flush"]);
    }

    #[test]
    fn metadata_is_created_private_and_made_private_when_opened() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("metadata");
        let file = directory.join("quorum.log");
        let paths = [&directory, &file];
        let modes = || paths.map(|it| fs::metadata(it).unwrap().permissions().mode() & 0o777);
        RealFiles.create_dir_all(&directory).unwrap();
        publish_file(&RealFiles, &file, b"contents").unwrap();
        assert_eq!(modes(), [0o700, 0o600]);
        for (path, mode) in paths.into_iter().zip([0o755, 0o644]) {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        RealFiles.open(&file).unwrap();
        assert_eq!(modes(), [0o700, 0o600]);
        assert_eq!(fs::read(&file).unwrap(), b"contents");
    }
}
