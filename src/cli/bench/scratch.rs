//! Brokers that a command starts as child processes, mainly the scratch brokers that benchmarks measure.
//!
//! A scratch broker's processes and files are removed when it is dropped, and on Ctrl-C, SIGTERM or SIGHUP. If the
//! command gets SIGKILL, the broker stops by itself, and the next scratch broker in the same directory removes its
//! files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use procfs_core::FromRead;
use procfs_core::process::Status;
use rustix::fs::{FlockOperation, flock};
use serde_json::Value;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use ringmain_client::error::io_reason;
use ringmain_command::Failure;
use ringmain_command::interrupt::die_of;
use ringmain_config::format_cores;
use ringmain_io::features;

const DIR_PREFIX: &str = "ringmain-scratch.";
/// The suffix of a deleted partition's folder. Inside a data directory, that broker's next start then removes whatever
/// a killed command left behind.
const DIR_SUFFIX: &str = "-delete";
const LOG_FILE: &str = "broker.log";

/// The settings that a scratch broker's caller cannot set.
const RESERVED: [&str; 10] = [
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "listeners",
    "advertised.listeners",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "ringmain.admin.listener",
    "ringmain.cores",
    "ringmain.shards",
];

/// `ringmain serve` as a child that stops when the thread that spawns it ends.
pub(crate) fn serve_command() -> io::Result<Command> {
    let mut command = own_command("serve")?;
    command.args(["--stop-with-parent", &std::process::id().to_string()]);
    Ok(command)
}

fn own_command(name: &str) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    // With the child in its own process group, Ctrl-C reaches only this process, which then knows why the child exits.
    command.arg(name).stdin(Stdio::null()).process_group(0);
    Ok(command)
}

/// A single node on free loopback ports, with its data in a new directory. It lives no longer than the thread that
/// started it. The first start installs a signal handler that cleans up and exits, so the caller must not handle
/// signals.
#[derive(Debug)]
pub struct ScratchBroker {
    // Dropped in this order.
    process: Process,
    dir: ScratchDir,
    bootstrap: String,
    admin: String,
}

impl ScratchBroker {
    /// Returns when the broker is ready. All its threads run on `cores`, and its directory is made in `parent`.
    pub fn start(
        parent: &Path,
        cores: &[usize],
        settings: &[(String, String)],
    ) -> Result<Self, Failure> {
        if let Some((key, _)) = settings.iter().find(|(key, _)| RESERVED.contains(&&**key)) {
            return Err(Failure::usage(format!(
                "`{key}` cannot be set for a scratch broker, which has its own ports, directory and cores"
            )));
        }
        clean_up_on_signal()?;
        let unusable = |error: io::Error| {
            Failure::run(format!(
                "cannot write in {}: {}; give another --data-dir",
                parent.display(),
                io_reason(&error)
            ))
        };
        let dir = ScratchDir::create(parent).map_err(unusable)?;
        let log = File::create(dir.path.join(LOG_FILE)).map_err(unusable)?;
        let mut command = serve_command().map_err(Failure::run)?;
        command
            .args(["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
            .args(["--cores", &format_cores(cores), "--data-dir"])
            .arg(dir.path.join("data"))
            .env("RINGMAIN_LOG", "warn")
            .stderr(log);
        for (key, value) in settings {
            command.arg(format!("--override={key}={value}"));
        }
        let (process, stdout) = Process::spawn(command, cores)?;
        let mut ready = String::new();
        let _ = BufReader::new(stdout).read_line(&mut ready);
        let field = |name| ready.split(' ').find_map(|it| it.strip_prefix(name));
        let Some((address, admin)) = field("kafka=").zip(field("admin=")) else {
            let what = "the scratch broker did not start";
            return Err(failure_of(what, process.wait(), &dir.log()));
        };
        Ok(Self {
            process,
            dir,
            bootstrap: address.to_owned(),
            admin: admin.to_owned(),
        })
    }

    /// Returns the named metrics, each summed over its labels.
    pub(crate) fn metrics<const N: usize>(&self, names: [&str; N]) -> Result<[f64; N], Failure> {
        let request = ureq::get(format!("http://{}/metrics", self.admin))
            .config()
            .proxy(None)
            .timeout_global(Some(Duration::from_secs(30)))
            .build();
        let text = request
            .call()
            .and_then(|it| it.into_body().into_with_config().read_to_string());
        let text = text.map_err(|error| {
            Failure::run(format!("cannot read the scratch broker's metrics: {error}"))
        })?;
        Ok(names.map(|name| {
            let series = text
                .lines()
                .filter_map(|it| it.strip_prefix(name)?.strip_prefix(['{', ' ']));
            series
                .filter_map(|it| it.rsplit(' ').next()?.parse::<f64>().ok())
                .sum()
        }))
    }

    /// Runs `ringmain bench WORDS --json` against this broker, in a process on `cores`, and returns what it prints.
    pub(crate) fn bench(
        &self,
        cores: &[usize],
        words: &[impl AsRef<str>],
    ) -> Result<Value, Failure> {
        let errors_path = self.dir.path.join("bench.log");
        let mut command = own_command("bench").map_err(Failure::run)?;
        command
            .args(words.iter().map(AsRef::as_ref))
            .args(["--json", "--retry-seconds", "5"])
            .args(["--bootstrap", &self.bootstrap])
            .args(["--broker-pid", &self.process.0.to_string()])
            .env_remove("RINGMAIN_COMMAND_CONFIG")
            .stderr(File::create(&errors_path).map_err(Failure::run)?);
        let (process, mut stdout) = Process::spawn(command, cores)?;
        let mut json = Vec::new();
        stdout.read_to_end(&mut json).map_err(Failure::run)?;
        let status = process.wait();
        if status.is_some_and(|it| it.success()) {
            return serde_json::from_slice(&json).map_err(Failure::run);
        }
        if let Some(status) = self.process.try_wait() {
            let what = "the scratch broker ended under load";
            return Err(failure_of(what, Some(status), &self.dir.log()));
        }
        let errors = fs::read_to_string(errors_path).unwrap_or_default();
        Err(failure_of("the load generator failed", status, &errors))
    }
}

/// Reports the last line of a child's stderr as the reason. The child's usage error becomes this command's usage error.
fn failure_of(what: &str, status: Option<ExitStatus>, stderr: &str) -> Failure {
    let code = status.and_then(|it| it.code());
    let reason = match (stderr.lines().last(), status) {
        (_, Some(status)) if code.is_none() => status.to_string(),
        (Some(line), _) => line.trim_start_matches("ringmain: ").to_owned(),
        (None, _) => "it gave no reason".to_owned(),
    };
    match code {
        Some(2) => Failure::usage(format!("{what}: {reason}")),
        _ => Failure::run(format!("{what}: {reason}")),
    }
}

/// The resources that the signal handler cleans up. The handler holds the lock until the process exits, so that no
/// other thread starts a child or reports the killed children as failures.
struct Live {
    handles_signals: bool,
    children: BTreeMap<u32, Child>,
    dirs: Vec<PathBuf>,
}

fn live() -> MutexGuard<'static, Live> {
    static LIVE: Mutex<Live> = Mutex::new(Live {
        handles_signals: false,
        children: BTreeMap::new(),
        dirs: Vec::new(),
    });
    ringmain_base::sync::lock(&LIVE)
}

fn clean_up_on_signal() -> Result<(), Failure> {
    if std::mem::replace(&mut live().handles_signals, true) {
        return Ok(());
    }
    // Under nohup, SIGHUP stays ignored.
    let ignored = Status::from_file("/proc/self/status").map_or(0, |it| it.sigign);
    let hangup = (ignored & (1 << (SIGHUP - 1)) == 0).then_some(SIGHUP);
    let mut signals = Signals::new([SIGINT, SIGTERM].into_iter().chain(hangup))
        .map_err(|error| Failure::run(format!("cannot handle signals: {error}")))?;
    thread::spawn(move || {
        if let Some(signal) = signals.forever().next() {
            let mut live = live();
            live.children.values_mut().for_each(kill);
            for dir in &live.dirs {
                let _ = fs::remove_dir_all(dir);
            }
            die_of(signal);
        }
    });
    Ok(())
}

fn kill(child: &mut Child) {
    let _ = child.kill();
    let _ = child.wait();
}

/// A child process, identified by its pid and killed when dropped.
#[derive(Debug)]
struct Process(u32);

impl Process {
    /// Also returns the child's standard output.
    fn spawn(mut command: Command, cores: &[usize]) -> Result<(Self, io::PipeReader), Failure> {
        let mut spawn = || {
            let (reader, writer) = io::pipe()?;
            let mut live = live();
            // A child inherits the affinity of the thread that spawns it.
            let before = features::allowed_cores();
            features::confine_to(cores)?;
            let spawned = command.stdout(writer).spawn();
            let _ = features::confine_to(&before);
            let child = spawned?;
            let id = child.id();
            live.children.insert(id, child);
            io::Result::Ok((Self(id), reader))
        };
        spawn().map_err(|error| {
            let cores = format_cores(cores);
            Failure::run(format!("cannot start a process on cores {cores}: {error}"))
        })
    }

    /// Call only after the child has closed its output, and so is about to exit.
    fn wait(&self) -> Option<ExitStatus> {
        live().children.get_mut(&self.0)?.wait().ok()
    }

    fn try_wait(&self) -> Option<ExitStatus> {
        live().children.get_mut(&self.0)?.try_wait().ok()?
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut live = live();
        if let Some(mut child) = live.children.remove(&self.0) {
            kill(&mut child);
        }
    }
}

/// Removed when dropped.
#[derive(Debug)]
struct ScratchDir {
    path: PathBuf,
    /// Distinguishes a directory in use from an abandoned one.
    _lock: File,
}

impl ScratchDir {
    fn create(parent: &Path) -> io::Result<Self> {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        remove_abandoned(parent);
        let (pid, count) = (std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let name = format!("{DIR_PREFIX}{pid}.{count}{DIR_SUFFIX}");
        let path = std::path::absolute(parent)?.join(name);
        let mut live = live();
        fs::create_dir(&path)?;
        let lock = lock(&path).inspect_err(|_| drop(fs::remove_dir(&path)))?;
        live.dirs.push(path.clone());
        Ok(Self { path, _lock: lock })
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path.join(LOG_FILE)).unwrap_or_default()
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let mut live = live();
        let _ = fs::remove_dir_all(&self.path);
        live.dirs.retain(|dir| *dir != self.path);
    }
}

fn lock(dir: &Path) -> io::Result<File> {
    let file = File::open(dir)?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        let name = name.to_string_lossy();
        // The log is created after the lock is taken.
        if name.starts_with(DIR_PREFIX)
            && name.ends_with(DIR_SUFFIX)
            && path.join(LOG_FILE).exists()
            && lock(&path).is_ok()
        {
            let _ = fs::remove_dir_all(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_scratch_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let in_use = ScratchDir::create(parent.path()).unwrap();
        let abandoned = parent.path().join("ringmain-scratch.1.0-delete");
        let foreign = parent.path().join("orders-0.1-delete");
        for dir in [&in_use.path, &abandoned, &foreign] {
            fs::create_dir_all(dir).unwrap();
            fs::write(dir.join(LOG_FILE), "").unwrap();
        }
        drop(ScratchDir::create(parent.path()).unwrap());
        assert!(in_use.path.exists() && foreign.exists());
        drop(in_use);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
    }
}
