//! All of the checks' access to `/proc`, `/sys` and the data directory.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use procfs_core::FromRead;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::finding::Unseen;
use ringmain_base::compact::SortCompact;
use ringmain_io::disk::Space;
use ringmain_io::mounts;
use ringmain_io::topology::{Cores, Topology};

/// A machine's files below a root directory, which tests replace with their own.
#[derive(Debug, Clone)]
pub struct Machine {
    root: PathBuf,
}

impl Machine {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn rooted_path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Returns a file's text, trimmed.
    pub fn read(&self, path: &str) -> Result<String, Unseen> {
        let text = std::fs::read_to_string(self.rooted_path(path));
        text.map(|text| text.trim().to_owned())
            .map_err(|error| unseen(path, &error))
    }

    /// Parses a file in a format that the `procfs-core` crate supports.
    pub fn parse<T: FromRead>(&self, path: &str) -> Result<T, Unseen> {
        T::from_read(self.read(path)?.as_bytes())
            .map_err(|error| Unseen(format!("cannot parse {path}: {error}")))
    }

    /// The names in a folder, sorted.
    pub(crate) fn list(&self, path: &str) -> Result<Vec<String>, Unseen> {
        let entries =
            std::fs::read_dir(self.rooted_path(path)).map_err(|error| unseen(path, &error))?;
        let mut names: Vec<String> = entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        names.sort_compact();
        Ok(names)
    }

    /// Returns a symbolic link's target, unresolved.
    pub fn link(&self, path: &str) -> Result<String, Unseen> {
        let target =
            std::fs::read_link(self.rooted_path(path)).map_err(|error| unseen(path, &error))?;
        Ok(target.to_string_lossy().into_owned())
    }

    /// Returns the resolved path and its ancestors, nearest first.
    pub(crate) fn ancestors(&self, path: &str) -> Vec<String> {
        let (Ok(root), Ok(rooted_path)) = (
            self.root.canonicalize(),
            self.rooted_path(path).canonicalize(),
        ) else {
            return Vec::new();
        };
        let inside = rooted_path
            .ancestors()
            .filter_map(|it| it.strip_prefix(&root).ok());
        inside.map(|it| format!("/{}", it.display())).collect()
    }

    pub fn cores(&self) -> Result<Cores, Unseen> {
        let cores = Topology(&self.rooted_path("/sys")).online_cores();
        cores.map_err(|(path, error)| unseen(&format!("/sys/{path}"), &error))
    }

    pub(crate) fn exists(&self, path: &str) -> bool {
        self.rooted_path(path).exists()
    }

    /// Writes a value to a kernel file. Does not create a missing file.
    pub fn write(&self, path: &str, value: &str) -> io::Result<()> {
        let rooted_path = self.rooted_path(path);
        let mut file = OpenOptions::new()
            .write(true)
            .truncate(true)
            .open(rooted_path)?;
        // Without the newline, an empty value would cause no write at all.
        file.write_all(format!("{value}\n").as_bytes())
    }

    /// Creates or atomically replaces a file, and creates its folder if necessary.
    pub fn create(&self, path: &str, text: &str) -> io::Result<()> {
        let rooted_path = self.rooted_path(path);
        if let Some(folder) = rooted_path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let next = rooted_path.with_extension("next");
        std::fs::write(&next, text)?;
        std::fs::rename(next, rooted_path)
    }

    pub fn remove(&self, path: &str) -> io::Result<()> {
        std::fs::remove_file(self.rooted_path(path))
    }
}

fn unseen(path: &str, error: &io::Error) -> Unseen {
    Unseen(match error.kind() {
        io::ErrorKind::NotFound => format!("{path} does not exist"),
        _ => format!("cannot read {path}: {error}"),
    })
}

/// Information about the data directory's file system.
#[derive(Debug, Clone)]
pub struct DataDir {
    /// The mount's id in `/proc/self/mountinfo`.
    pub mount_id: u64,
    pub has_direct_io: Result<bool, Unseen>,
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// The number of cores whose commit logs already exist.
    pub commit_logs: usize,
}

impl DataDir {
    /// Inspects the directory or, if it does not exist, the one that it will be created in.
    pub(crate) fn inspect(path: &Path) -> Result<Self, Unseen> {
        let path = std::path::absolute(path).map_err(|error| Unseen(error.to_string()))?;
        let existing = path.ancestors().find(|it| it.is_dir()).unwrap_or(&path);
        let failed = |error: io::Error| Unseen(format!("{}: {error}", existing.display()));
        let space = Space::of(existing).map_err(failed)?;
        let names = std::fs::read_dir(&path).into_iter().flatten().flatten();
        let commit_logs = names.filter(|it| it.path().join("commit-0.log").exists());
        Ok(Self {
            mount_id: mounts::mount_id(existing).map_err(failed)?,
            has_direct_io: has_direct_io(existing),
            total_bytes: space.total_bytes,
            free_bytes: space.free_bytes,
            commit_logs: commit_logs.count(),
        })
    }
}

/// Probes with an unnamed temporary file, which disappears when closed.
fn has_direct_io(directory: &Path) -> Result<bool, Unseen> {
    let open = |flags| {
        let flags = flags | OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)
    };
    match (open(OFlags::DIRECT), open(OFlags::empty())) {
        (Ok(_), _) => Ok(true),
        (Err(Errno::INVAL), Ok(_)) => Ok(false),
        (Err(error), _) => Err(Unseen(format!(
            "cannot create a file in {}: {error}",
            directory.display()
        ))),
    }
}
