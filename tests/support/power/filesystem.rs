//! ext4 on a loop device, set up with the standard tools. Needs root.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use super::Random;
use super::device::Device;
use crate::support::{skip, temp_dir};

pub const XFS_BYTES_MIN: u64 = 320 << 20;

/// Returns true and reports a skip if this machine cannot run the test.
///
/// # Panics
/// If it cannot, and `RINGMAIN_REQUIRE_POWER_CUT` is set.
pub fn is_unavailable(test: &str, needs_fuse: bool) -> bool {
    static LOOP: OnceLock<Result<(), String>> = OnceLock::new();
    static FUSE: OnceLock<Result<(), String>> = OnceLock::new();
    let mut found = LOOP.get_or_init(try_loop_device).clone();
    if needs_fuse && found.is_ok() {
        found = FUSE.get_or_init(try_fuse).clone();
    }
    let Err(reason) = found else { return false };
    skip::unsupported(test, &reason);
    true
}

fn try_loop_device() -> Result<(), String> {
    let home = temp_dir();
    let file = home.path().join("image");
    let created = File::create(&file).and_then(|file| file.set_len(16 << 20));
    created.map_err(|error| format!("{}: {error}", file.display()))?;
    let tried = Mounted::try_new(&file, Kind::Fresh, false).map(drop);
    tried.map_err(|error| format!("loop devices need root, losetup and mkfs.ext4: {error}"))
}

/// Like [`is_unavailable`], for tests that need XFS.
pub fn lacks_xfs(test: &str) -> bool {
    lacks(test, Kind::FreshXfs)
}

/// Like [`is_unavailable`], for tests that need this kind of file system.
pub fn lacks(test: &str, kind: Kind) -> bool {
    let home = temp_dir();
    let file = home.path().join("image");
    File::create(&file)
        .and_then(|file| file.set_len(XFS_BYTES_MIN))
        .expect("an image");
    let tried = Mounted::try_new(&file, kind, false).map(drop);
    tried
        .inspect_err(|reason| skip::unsupported(test, reason))
        .is_err()
}

fn try_fuse() -> Result<(), String> {
    let device = Device::attach(vec![0; 4096], Random::new(1));
    device
        .map(drop)
        .map_err(|error| format!("there is no FUSE: {error}"))
}

/// Whether the file has a file system already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Fresh,
    /// Formatted as XFS with reflinks instead, which takes 300 MB or more.
    FreshXfs,
    FreshBtrfs,
    /// Mounting replays its journal.
    Used,
}

/// A mounted ext4 file system. Dropping it unmounts.
pub struct Mounted {
    dir: TempDir,
    is_mounted: bool,
    device: LoopDevice,
}

impl Mounted {
    /// # Panics
    /// If one of the tools fails.
    pub fn new(file: &Path, kind: Kind, is_direct: bool) -> Self {
        Self::try_new(file, kind, is_direct).unwrap_or_else(|error| panic!("{error}"))
    }

    fn try_new(file: &Path, kind: Kind, is_direct: bool) -> Result<Self, String> {
        let device = LoopDevice::attach(file, is_direct)?;
        if kind == Kind::Fresh {
            // Disable lazy initialization, so that the kernel has nothing to write later.
            let options = "lazy_itable_init=0,lazy_journal_init=0,nodiscard";
            let mut command = Command::new("mkfs.ext4");
            command.args(["-q", "-F", "-b", "4096", "-m", "0", "-J", "size=4"]);
            run(command.args(["-E", options]).arg(&device.path))?;
        }
        if kind == Kind::FreshXfs {
            run(Command::new("mkfs.xfs")
                .args(["-q", "-K", "-m", "reflink=1"])
                .arg(&device.path))?;
        }
        if kind == Kind::FreshBtrfs {
            run(Command::new("mkfs.btrfs")
                .args(["-q", "-K"])
                .arg(&device.path))?;
        }
        let mut mounted = Self {
            dir: temp_dir(),
            is_mounted: false,
            device,
        };
        let mut command = Command::new("mount");
        let name = match kind {
            Kind::Fresh | Kind::Used => "ext4",
            Kind::FreshXfs => "xfs",
            Kind::FreshBtrfs => "btrfs",
        };
        command.args(["-t", name]).arg(&mounted.device.path);
        run(command.arg(mounted.dir.path()))?;
        mounted.is_mounted = true;
        Ok(mounted)
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Whether the loop device uses direct I/O.
    pub fn is_direct(&self) -> bool {
        let name = self.device.path.file_name().expect("a device name");
        let flag = Path::new("/sys/block").join(name).join("loop/dio");
        std::fs::read_to_string(flag).is_ok_and(|flag| flag.trim() == "1")
    }

    /// What has been read from the device so far.
    pub fn read_bytes(&self) -> u64 {
        let name = self.device.path.file_name().expect("a device name");
        let stat =
            std::fs::read_to_string(Path::new("/sys/block").join(name).join("stat")).unwrap();
        let sectors = stat.split_whitespace().nth(2).expect("the sectors read");
        sectors.parse::<u64>().unwrap() * 512
    }

    /// Blocks all writes until the result is dropped.
    #[allow(dead_code)] // not every test binary freezes
    pub fn freeze(&self) -> Frozen<'_> {
        run(Command::new("fsfreeze").arg("--freeze").arg(self.path())).unwrap();
        Frozen(self)
    }

    /// Bytes that are free.
    pub fn free_bytes(&self) -> u64 {
        let found = rustix::fs::statvfs(self.path()).expect("statvfs");
        found.f_bavail * found.f_frsize
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if !self.is_mounted {
            return;
        }
        // Retry, because the kernel tears down a killed process's rings after it has exited.
        for _ in 0..200 {
            if run(Command::new("umount").arg(self.dir.path())).is_ok() {
                return;
            }
            thread::sleep(Duration::from_millis(50));
        }
        eprintln!("{} stays mounted", self.dir.path().display());
    }
}

pub struct Frozen<'a>(&'a Mounted);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("fsfreeze")
            .arg("--unfreeze")
            .arg(self.0.path()))
        {
            eprintln!("{error}");
        }
    }
}

struct LoopDevice {
    path: PathBuf,
}

impl LoopDevice {
    fn attach(file: &Path, is_direct: bool) -> Result<Self, String> {
        let direct = if is_direct { "on" } else { "off" };
        let mut command = Command::new("losetup");
        command.args(["--find", "--show", &format!("--direct-io={direct}")]);
        let path = run(command.arg(file))?;
        Ok(Self {
            path: PathBuf::from(path.trim()),
        })
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("losetup").arg("--detach").arg(&self.path)) {
            eprintln!("{error}");
        }
    }
}

/// Stdout, or one line that says what failed.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{:?}: {error}", command.get_program()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!("{:?} failed: {error}", command.get_program()))
}
