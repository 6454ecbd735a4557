//! What the integration tests share: the built broker as a child process, a raw wire client, and
//! record batches made by hand.
//!
//! With `RINGMAIN_TEST_BOOTSTRAP=HOST:PORT` set, the tests that work with any broker use that one instead of starting
//! ours. Against Apache Kafka, this shows whether a test expects Kafka's behaviour. Tests that need their own process
//! then report a skip and pass.
#![allow(dead_code)] // each test binary uses its own part of this module

pub mod backlog;
pub mod batch;
pub mod bundle;
pub mod calls;
pub mod certificates;
pub mod client_metrics;
pub mod controllers;
pub mod floods;
pub mod groups;
pub mod log_dirs;
pub mod manual;
pub mod share;
pub mod skip;
pub mod streams;
pub mod tokens;
pub mod transactions;
pub mod waiting;
pub mod wire;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use tempfile::TempDir;

#[allow(unused_imports)]
pub use waiting::{eventually, poll, wait_equal, wait_for, wait_until};

/// Longer than any start on a loaded machine takes.
const READY_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a clean stop may take.
const STOP_WAIT_MAX: Duration = Duration::from_secs(30);
const ANY_PORT: &str = "127.0.0.1:0";

/// For brokers and commands: the built binary, or the one that `RINGMAIN_TEST_BINARY` names, such as a release build.
pub fn broker_binary() -> String {
    std::env::var("RINGMAIN_TEST_BINARY")
        .unwrap_or_else(|_| env!("CARGO_BIN_EXE_ringmain").to_owned())
}

/// `full` with `RINGMAIN_LONG=1`, as in `.ci/long`.
pub fn sized<T>(small: T, full: T) -> T {
    match std::env::var("RINGMAIN_LONG").is_ok_and(|it| it == "1") {
        true => full,
        false => small,
    }
}

/// Returns the address of the external broker under test, if any.
pub fn foreign_bootstrap() -> Option<String> {
    std::env::var("RINGMAIN_TEST_BOOTSTRAP").ok()
}

/// Returns true and reports a skip if the broker is external, since the test needs its own process.
pub fn lacks_own_process(test: &str) -> bool {
    let foreign = foreign_bootstrap().is_some();
    if foreign {
        skip::report(test, "it cannot run against RINGMAIN_TEST_BOOTSTRAP");
    }
    foreign
}

/// A topic name that no other test uses.
pub fn unique_topic(prefix: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!(
        "{prefix}-{}-{}",
        std::process::id(),
        NEXT.fetch_add(1, Ordering::Relaxed)
    )
}

/// A directory on the disk that holds `target`: tmpfs, where `/tmp` often is, may lack O_DIRECT.
pub fn temp_dir() -> TempDir {
    TempDir::with_prefix_in("ringmain-", env!("CARGO_TARGET_TMPDIR"))
        .expect("a temporary directory")
}

/// A free loopback port that the kernel gives to no other test while the socket lives. It refuses connections until a
/// broker listens on it.
pub fn reserve_port() -> (OwnedFd, SocketAddr) {
    let socket = net::socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )
    .expect("a socket");
    net::sockopt::set_socket_reuseaddr(&socket, true).expect("SO_REUSEADDR");
    net::bind(&socket, &SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    let address = net::getsockname(&socket).expect("the socket's address");
    (socket, address.try_into().expect("an IP address"))
}

/// The first two cores of the affinity mask, as `--cores` takes them; one where there is only one.
pub fn two_cores() -> String {
    let status = std::fs::read_to_string("/proc/self/status").expect("/proc/self/status");
    let list = status
        .lines()
        .find_map(|line| line.strip_prefix("Cpus_allowed_list:"))
        .expect("Cpus_allowed_list in /proc/self/status")
        .trim();
    let cores: Vec<String> = list
        .split(',')
        .flat_map(|part| {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            let from: usize = from.parse().expect("a core number");
            let to: usize = to.parse().expect("a core number");
            from..=to
        })
        .take(2)
        .map(|core| core.to_string())
        .collect();
    cores.join(",")
}

/// The two cores of the tests' brokers; with only one, the caller is reported as skipped.
pub fn pair_of_cores() -> Option<[usize; 2]> {
    let list = two_cores();
    let Some((first, second)) = list.split_once(',') else {
        skip::unsupported(
            &skip::current_test(),
            "checks that need two cores cannot run on one",
        );
        return None;
    };
    Some([first.parse().ok()?, second.parse().ok()?])
}

/// How to start a broker. The default: two cores, free ports, a fresh data directory.
pub struct Settings {
    pub config: Option<String>,
    /// The value of `--profile`. `None` omits the option.
    pub profile: Option<String>,
    pub data_dir: Option<PathBuf>,
    /// Folders of the data directory that are given as `log.dirs` in its place.
    pub disks: Vec<String>,
    pub listen: String,
    pub admin: String,
    pub cores: String,
    /// Put before the command line: `prlimit --memlock=…`.
    pub wrapper: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            config: None,
            profile: None,
            data_dir: None,
            disks: Vec::new(),
            listen: ANY_PORT.to_owned(),
            admin: ANY_PORT.to_owned(),
            cores: two_cores(),
            wrapper: Vec::new(),
        }
    }
}

impl Settings {
    pub fn config(mut self, toml: &str) -> Self {
        self.config = Some(toml.to_owned());
        self
    }

    pub fn profile(mut self, toml: &str) -> Self {
        self.profile = Some(toml.to_owned());
        self
    }

    pub fn data_dir(mut self, dir: &Path) -> Self {
        self.data_dir = Some(dir.to_owned());
        self
    }

    pub fn disks(mut self, names: &[&str]) -> Self {
        self.disks = names.iter().map(|name| (*name).to_owned()).collect();
        self
    }

    pub fn listen(mut self, address: &str) -> Self {
        self.listen = address.to_owned();
        self
    }

    pub fn admin(mut self, address: &str) -> Self {
        self.admin = address.to_owned();
        self
    }

    pub fn wrapper(mut self, words: &[&str]) -> Self {
        self.wrapper = words.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// Makes file permissions apply to root too.
    pub fn obeying_permissions(self) -> Self {
        match rustix::process::geteuid().is_root() {
            true => self.wrapper(&[
                "setpriv",
                "--inh-caps=-dac_override,-dac_read_search",
                "--bounding-set=-dac_override,-dac_read_search",
            ]),
            false => self,
        }
    }

    /// The command line over `data_dir`; the configuration file is written beside it.
    pub fn command(&self, data_dir: &Path) -> Command {
        let mut toml = self.config.clone().unwrap_or_default();
        if !toml.contains("commit.log.bytes") {
            // A small commit log is quick to create, and its files are recycled often.
            toml.insert_str(0, "ringmain.commit.log.bytes = 16777216\n");
        }
        let path = data_dir.with_extension("toml");
        std::fs::write(&path, toml).expect("the configuration file is written");
        let mut command = self.command_without_config(data_dir);
        command.arg("--config").arg(path);
        if let Some(profile) = &self.profile {
            let path = data_dir.with_extension("profile.toml");
            std::fs::write(&path, profile).expect("the profile is written");
            command.arg("--profile").arg(path);
        }
        command
    }

    pub fn command_without_config(&self, data_dir: &Path) -> Command {
        let mut words = self.wrapper.clone();
        words.push(broker_binary());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command.args(["serve", "--listen", &self.listen, "--admin", &self.admin]);
        command.args(["--cores", &self.cores]);
        if self.disks.is_empty() {
            command.arg("--data-dir").arg(data_dir);
        } else {
            let dirs = self.disks.iter().map(|it| data_dir.join(it));
            let dirs: Vec<_> = dirs.map(|it| it.display().to_string()).collect();
            command.args(["--override", &format!("log.dirs={}", dirs.join(","))]);
        }
        command.stdin(Stdio::null());
        command
    }

    /// Starts the built broker and waits for its ready line.
    pub fn start(self) -> Broker {
        self.try_start().unwrap_or_else(|log| panic!("{log}"))
    }

    /// Like [`Self::start`], but returns the broker's error output if it does not start.
    pub fn try_start(mut self) -> Result<Broker, String> {
        let mut reserved_ports = Vec::new();
        for address in [&mut self.listen, &mut self.admin] {
            if address == ANY_PORT {
                let (socket, reserved) = reserve_port();
                *address = reserved.to_string();
                reserved_ports.push(socket);
            }
        }
        let home = temp_dir();
        let data_dir = self
            .data_dir
            .clone()
            .unwrap_or_else(|| home.path().join("data"));
        let process = Process::try_spawn(self.command(&data_dir))?;
        Ok(Broker {
            settings: self,
            home,
            data_dir,
            process: Some(process),
            foreign: None,
            reserved_ports,
        })
    }

    /// Runs a broker that is expected not to start; kills it if it does.
    pub fn run_to_end(&self, data_dir: &Path) -> Ended {
        run_to_end(self.command(data_dir))
    }
}

/// Through the shell, since a container may lack the program `kill`.
pub fn signal(pid: u32, name: &str) {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -s {name} {pid}")])
        .status();
    assert!(status.expect("sh runs").success(), "kill -s {name} failed");
}

/// How a process ended.
#[derive(Debug)]
pub struct Ended {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Runs a command to its end, or kills it after [`waiting::TIMEOUT`].
pub fn run_to_end(mut command: Command) -> Ended {
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let stdout = drain(child.stdout.take().expect("stdout is piped"));
    let stderr = drain(child.stderr.take().expect("stderr is piped"));
    let status = wait(&mut child, waiting::TIMEOUT);
    if status.is_none() {
        let _ = child.kill();
        let _ = child.wait();
    }
    Ended {
        code: status.and_then(|status| status.code()),
        stdout: stdout.join().expect("stdout is read"),
        stderr: stderr.join().expect("stderr is read"),
    }
}

fn drain(mut source: impl Read + Send + 'static) -> thread::JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = source.read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

pub fn wait(child: &mut Child, time_limit: Duration) -> Option<ExitStatus> {
    let status = || {
        child
            .try_wait()
            .expect("the child can be waited for")
            .ok_or(())
    };
    waiting::poll(time_limit, status).ok()
}

/// A broker under test. Dropping it kills it.
pub struct Broker {
    settings: Settings,
    home: TempDir,
    data_dir: PathBuf,
    process: Option<Process>,
    foreign: Option<String>,
    /// So that a restart finds its ports free.
    reserved_ports: Vec<OwnedFd>,
}

impl Broker {
    /// Ours with the default settings, or the foreign one.
    pub fn start() -> Self {
        let Some(bootstrap) = foreign_bootstrap() else {
            return Settings::default().start();
        };
        let home = temp_dir();
        Self {
            data_dir: home.path().to_owned(),
            settings: Settings::default(),
            home,
            process: None,
            foreign: Some(bootstrap),
            reserved_ports: Vec::new(),
        }
    }

    /// Like [`Self::start`], but our broker has no initial rebalance delay.
    pub fn start_without_join_delay() -> Self {
        match foreign_bootstrap() {
            Some(_) => Self::start(),
            None => Settings::default()
                .config("group.initial.rebalance.delay.ms = 0\n")
                .start(),
        }
    }

    pub fn bootstrap(&self) -> String {
        match &self.foreign {
            Some(bootstrap) => bootstrap.clone(),
            None => self.process().ready.kafka.clone(),
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.bootstrap().parse().expect("an address and a port")
    }

    pub fn wire(&self) -> wire::Wire {
        wire::Wire::connect(self.address())
    }

    pub fn is_foreign(&self) -> bool {
        self.foreign.is_some()
    }

    pub fn ready(&self) -> &Ready {
        &self.process().ready
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub fn pid(&self) -> u32 {
        self.process().child.id()
    }

    /// What the broker wrote to stderr so far.
    pub fn stderr(&self) -> String {
        self.process().stderr()
    }

    fn process(&self) -> &Process {
        self.process.as_ref().expect("the broker runs")
    }

    fn process_mut(&mut self) -> &mut Process {
        self.process.as_mut().expect("the broker runs")
    }

    /// Sends a signal by its name, as kill(1) takes it.
    pub fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    /// Waits for the process to exit, and returns its exit code. On a timeout, panics with the log.
    pub fn wait_end(&mut self) -> Option<i32> {
        let status = wait(&mut self.process_mut().child, STOP_WAIT_MAX);
        let stderr = self.stderr();
        self.process = None;
        status
            .unwrap_or_else(|| panic!("the broker did not stop; its log:\n{stderr}"))
            .code()
    }

    /// Sends SIGTERM, and expects exit code 0.
    pub fn stop(&mut self) {
        self.signal("TERM");
        let stderr = self.stderr();
        assert_eq!(self.wait_end(), Some(0), "a clean stop; the log:\n{stderr}");
    }

    /// A clean stop; returns the log to its last line.
    pub fn stop_and_read_log(&mut self) -> String {
        let log = Arc::clone(&self.process().stderr);
        self.stop();
        eventually("the end of the log", STOP_WAIT_MAX, || {
            Arc::strong_count(&log) == 1
        });
        log.lock().unwrap().clone()
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        let process = self.process.as_mut().expect("the broker runs");
        process.child.kill().expect("SIGKILL is sent");
        process.child.wait().expect("the child can be waited for");
        self.settings.listen = process.ready.kafka.clone();
        self.settings.admin = process.ready.admin.clone();
        self.process = None;
    }

    /// Starts again with the same data directory and ports.
    pub fn start_again(&mut self) {
        if let Some(process) = &self.process {
            self.settings.listen = process.ready.kafka.clone();
            self.settings.admin = process.ready.admin.clone();
        }
        self.process = None;
        self.process = Some(Process::spawn(self.settings.command(&self.data_dir)));
    }

    /// The next start runs on these cores.
    pub fn set_cores(&mut self, cores: &str) {
        cores.clone_into(&mut self.settings.cores);
    }

    /// The next start also has these lines in its configuration file.
    pub fn add_config(&mut self, toml: &str) {
        let config = self.settings.config.get_or_insert_default();
        *config = format!("{toml}\n{config}");
    }

    /// The next start has these as [`Settings::disks`].
    pub fn set_disks(&mut self, names: &[&str]) {
        self.settings.disks = names.iter().map(|name| (*name).to_owned()).collect();
    }

    /// A clean stop, then a start on the same port.
    pub fn restart(&mut self) {
        self.settings.listen = self.ready().kafka.clone();
        self.settings.admin = self.ready().admin.clone();
        self.stop();
        self.start_again();
    }

    /// SIGKILL, then a start on the same port.
    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.start_again();
    }

    /// Returns a metric summed over all cores, since any core may own a partition.
    pub fn metric(&self, name: &str) -> u64 {
        self.sum_of_shards(name)
    }

    /// [`Self::metric`] for a time.
    pub fn seconds(&self, name: &str) -> f64 {
        self.sum_of_shards(name)
    }

    fn sum_of_shards<T: std::str::FromStr<Err: std::fmt::Debug> + std::ops::Add<Output = T>>(
        &self,
        name: &str,
    ) -> T {
        let body = self.admin_get("/metrics").1;
        let prefix = format!("ringmain_{name}{{shard=");
        let lines = body.lines().filter(|line| line.starts_with(&prefix));
        let values = lines.map(|line| line.rsplit_once(' ').unwrap().1.parse::<T>().unwrap());
        values.reduce(|sum, value| sum + value).expect(&prefix)
    }

    /// Waits until that many fetches are parked. An external broker has no such metric, so this sleeps briefly instead.
    pub fn wait_parked(&self, fetches: u64) {
        if self.is_foreign() {
            return thread::sleep(Duration::from_millis(300));
        }
        wait_until("the fetches are parked", || {
            self.metric("parked_fetches") >= fetches
        });
    }

    /// Waits until our broker has read all that was sent on these connections. It reads the body of a large
    /// request only in large pieces.
    pub fn wait_read<'a>(&self, wires: impl IntoIterator<Item = &'a wire::Wire>) {
        if self.is_foreign() {
            return;
        }
        // The form of /proc/net/tcp.
        let hex = |address| match address {
            SocketAddr::V4(it) => format!(
                "{:08X}:{:04X}",
                u32::from_ne_bytes(it.ip().octets()),
                it.port()
            ),
            SocketAddr::V6(_) => panic!("{address} is no IPv4 address"),
        };
        let broker = hex(self.address());
        let clients = wires.into_iter().map(|wire| hex(wire.local_address()));
        let mut unread: Vec<String> = clients
            .map(|client| format!("{broker} {client} 01 "))
            .collect();
        wait_until("the broker has read what was sent", || {
            let table =
                std::fs::read_to_string("/proc/thread-self/net/tcp").expect("the TCP sockets");
            // After the addresses and the state come the send queue and the receive queue.
            let is_read = |socket: &str| {
                table
                    .split_once(socket)
                    .is_some_and(|(_, rest)| &rest[9..17] == "00000000")
            };
            unread.retain(|socket| !is_read(socket));
            unread.is_empty()
        });
    }

    /// One GET to the admin address: status code and body.
    pub fn admin_get(&self, path: &str) -> (u16, String) {
        http_get(&self.ready().admin, path)
    }

    /// A field of `/proc/PID/io`. `read_bytes` are those from the device: direct reads count, cached ones do not.
    pub fn io_counter(&self, name: &str) -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{}/io", self.pid())).unwrap();
        let value = text
            .lines()
            .find_map(|it| it.strip_prefix(name)?.strip_prefix(": "));
        value.expect(name).parse().unwrap()
    }

    /// A line `Name:  VALUE kB` of `/proc/PID/status`, in bytes.
    pub fn memory_bytes(&self, name: &str) -> u64 {
        let path = format!("/proc/{}/status", self.pid());
        let status = std::fs::read_to_string(path).expect("the broker's status");
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
            .unwrap_or_else(|| panic!("{name} in the broker's status"));
        let kib: u64 = line
            .trim()
            .trim_end_matches("kB")
            .trim()
            .parse()
            .expect("a number of kB");
        kib * 1024
    }

    /// CPU time of all threads so far.
    pub fn cpu_time(&self) -> Duration {
        cpu_time_of(self.pid())
    }
}

/// The CPU time of all threads of a process so far.
pub fn cpu_time_of(pid: u32) -> Duration {
    let path = format!("/proc/{pid}/stat");
    let stat = std::fs::read_to_string(path).expect("the broker's stat");
    // The name in parentheses may hold blanks; utime and stime are fields 14 and 15.
    let rest = stat.rsplit_once(')').expect("a name in parentheses").1;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    Duration::from_millis(ticks * 10)
}

impl Drop for Broker {
    fn drop(&mut self) {
        if thread::panicking()
            && let Some(process) = &self.process
        {
            eprintln!("---- log of the broker ----\n{}----", process.stderr());
        }
    }
}

/// One GET over HTTP/1.1: status code and body.
pub fn http_get(address: &str, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("the admin address accepts connections");
    stream
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    )
    .expect("the request is sent");
    let mut answer = String::new();
    stream
        .read_to_string(&mut answer)
        .expect("the answer is read");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let code = head
        .split_whitespace()
        .nth(1)
        .expect("a status code")
        .parse()
        .expect("a number");
    (code, body.to_owned())
}

/// The ready line's fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ready {
    pub line: String,
    pub kafka: String,
    pub admin: String,
    pub node: String,
    pub cores: String,
    pub data: String,
}

impl Ready {
    /// `ringmain ready kafka=HOST:PORT admin=HOST:PORT node=ID cores=LIST data=DIR`
    pub fn parse(line: &str) -> Option<Self> {
        let rest = line.strip_prefix("ringmain ready kafka=")?;
        let (kafka, rest) = rest.split_once(" admin=")?;
        let (admin, rest) = rest.split_once(" node=")?;
        let (node, rest) = rest.split_once(" cores=")?;
        let (cores, data) = rest.split_once(" data=")?;
        Some(Self {
            line: line.to_owned(),
            kafka: kafka.to_owned(),
            admin: admin.to_owned(),
            node: node.to_owned(),
            cores: cores.to_owned(),
            data: data.to_owned(),
        })
    }
}

struct Process {
    child: Child,
    ready: Ready,
    stdout: Receiver<String>,
    stderr: Arc<Mutex<String>>,
}

impl Process {
    fn spawn(command: Command) -> Self {
        Self::try_spawn(command).unwrap_or_else(|log| panic!("{log}"))
    }

    fn try_spawn(mut command: Command) -> Result<Self, String> {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the broker's binary starts");
        let stderr = Arc::new(Mutex::new(String::new()));
        let sink = Arc::clone(&stderr);
        let errors = BufReader::new(child.stderr.take().expect("stderr is piped"));
        thread::spawn(move || {
            for line in errors.lines().map_while(Result::ok) {
                let mut text = sink.lock().unwrap();
                text.push_str(&line);
                text.push('\n');
            }
        });
        let (sender, stdout) = mpsc::channel();
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped"));
        thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        let ready = stdout
            .recv_timeout(READY_WAIT_MAX)
            .ok()
            .and_then(|line| Ready::parse(&line));
        let Some(ready) = ready else {
            let _ = child.kill();
            let status = child.wait();
            // The reader of stderr drops its reference after the last line.
            let has_ended = || (Arc::strong_count(&stderr) == 1).then_some(()).ok_or(());
            let _ = waiting::poll(STOP_WAIT_MAX, has_ended);
            return Err(format!(
                "the broker printed no ready line ({status:?}); its log:\n{}",
                stderr.lock().unwrap()
            ));
        };
        Ok(Self {
            child,
            ready,
            stdout,
            stderr,
        })
    }

    fn stderr(&self) -> String {
        self.stderr.lock().unwrap().clone()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Broker {
    /// Lines on stdout after the ready line, up to the end of the process; there must be none.
    pub fn further_stdout(&self) -> Vec<String> {
        std::iter::from_fn(|| self.process().stdout.recv_timeout(STOP_WAIT_MAX).ok()).collect()
    }
}

/// The requests of one API in a page of `/metrics`.
pub fn request_count(page: &str, api: &str) -> u64 {
    let label = format!("api=\"{api}\"");
    page.lines()
        .filter(|it| it.starts_with("ringmain_requests_total{") && it.contains(&label))
        .map(|it| it.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
        .sum()
}
