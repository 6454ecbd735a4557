//! Host names that a test controls: a private `/etc/hosts` in a mount namespace, which vanishes with the test's thread.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::process::Command;

use tempfile::TempDir;

use crate::support::temp_dir;

/// The file keeps this size, so that no reader finds it empty during a change.
const HOSTS_BYTES: usize = 2048;

pub struct Names {
    hosts: File,
    _directory: TempDir,
}

impl Names {
    /// For this thread and whatever it starts. No name server is asked. The error says what the machine lacks.
    pub fn enter() -> Result<Self, String> {
        // SAFETY: a plain system call that affects only this thread.
        if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
            let error = io::Error::last_os_error();
            return Err(format!("mount namespaces need root: {error}"));
        }
        mount(&["--make-rprivate", "/"])?;
        let directory = temp_dir();
        for (name, text) in [("hosts", ""), ("nsswitch.conf", "hosts: files\n")] {
            let path = directory.path().join(name);
            fs::write(&path, text).unwrap();
            mount(&["--bind", path.to_str().unwrap(), &format!("/etc/{name}")])?;
        }
        let path = directory.path().join("hosts");
        Ok(Self {
            hosts: File::options().write(true).open(path).unwrap(),
            _directory: directory,
        })
    }

    /// Replaces all names. Each entry is a name and one of its addresses.
    pub fn set(&self, entries: impl IntoIterator<Item = (String, String)>) {
        let lines = entries
            .into_iter()
            .map(|(name, address)| format!("{address} {name}\n"));
        let text = format!("{:\n<HOSTS_BYTES$}", lines.collect::<String>());
        self.hosts.write_all_at(text.as_bytes(), 0).unwrap();
    }
}

fn mount(arguments: &[&str]) -> Result<(), String> {
    match Command::new("mount").args(arguments).output() {
        Ok(output) if output.status.success() => Ok(()),
        other => Err(format!("mount {arguments:?} failed: {other:?}")),
    }
}
