//! `bench net`: what TCP does, over loopback or to another host, as the limit of broker and client.
//!
//! One side sends, the other serves: it takes what comes, or sends it back. The bytes are sent with a
//! copy into the socket (`write`), and without one (`sendfile` from memory, as a broker sends files).

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use core_affinity::CoreId;
use hdrhistogram::Histogram;
use rustix::fs::{MemfdFlags, memfd_create, sendfile};

use super::meter::{Meter, Usage};
use super::produce::seconds;
use super::report::Report;
use super::{OutputArgs, save};
use crate::admin::stats::limits::Resource;
use crate::base::compact::SortCompact;
use crate::base::time::nanoseconds;
use crate::cli::Failure;
use crate::cli::options::parse_address;
use crate::cli::output::tell;
use crate::cli::units::parse_bytes;
use crate::io::bench_disk::new_histogram;

const PING_BYTES: usize = 1024;

/// What the serving side reads at a time.
const READ_BYTES: usize = 256 << 10;

/// How long one side waits for the other before it gives up.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  ringmain bench net                                # loopback
  ringmain bench net --cores 2,3 --seconds 10 --json
  ringmain bench net --serve                        # on one host
  ringmain bench net --connect 10.0.0.7:5210        # on the other
  ringmain bench net --connect 10.0.0.7:5210 --save --data-dir /var/lib/ringmain")]
pub struct NetArgs {
    /// Run the server for `--connect`, one client at a time, until Ctrl-C. It has no
    /// authentication: keep the port open only during the test.
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "0.0.0.0:5210")]
    #[arg(value_parser = parse_address)]
    #[arg(conflicts_with_all = ["connect", "cores", "json", "histogram", "save"])]
    serve: Option<String>,
    /// Address of a host running `ringmain bench net --serve` [default: loopback].
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    connect: Option<String>,
    /// CPU cores for the receiver and sender; with `--connect`, for the sender only [default: the
    /// first two available cores].
    #[arg(long, value_delimiter = ',', num_args = 1..=2)]
    cores: Vec<usize>,
    /// Size of each write.
    #[arg(long, default_value = "256KiB", value_parser = parse_bytes)]
    piece_bytes: u64,
    /// Duration of each of the four tests.
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    seconds: f64,
    /// Save the throughput in --data-dir, where the node's console finds it. Without --connect,
    /// it is the limit for clients on this host only.
    #[arg(long, requires = "data_dir")]
    save: bool,
    /// The node's data directory, for --save.
    #[arg(long, value_name = "DIR", requires = "save")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

/// Numbers of the cores that this process may use, in order; never empty.
pub(super) fn own_cores() -> Vec<usize> {
    let mut cores: Vec<usize> = core_affinity::get_core_ids()
        .unwrap_or_default()
        .iter()
        .map(|core| core.id)
        .collect();
    cores.sort_compact();
    if cores.is_empty() {
        cores.push(0);
    }
    cores
}

pub fn run(args: &NetArgs) -> Result<Report, Failure> {
    let time = seconds(args.seconds, "seconds")?;
    if !(1..=64 << 20).contains(&args.piece_bytes) {
        return Err(Failure::usage("--piece-bytes must be from 1 to 64MiB"));
    }
    if let Some(address) = &args.serve {
        return serve_others(address).map_err(Failure::run);
    }
    let save_in = args.data_dir.as_deref().filter(|_| args.save);
    if let Some(dir) = save_in {
        save::check_data_dir(dir)?;
    }
    let own = own_cores();
    let chosen = if args.cores.is_empty() {
        &own
    } else {
        &args.cores
    };
    if let Some(core) = chosen.iter().find(|core| !own.contains(core)) {
        return Err(Failure::usage(format!(
            "core {core} is not ours; choose --cores of {own:?}"
        )));
    }
    let first = chosen[0];
    let second = *chosen.get(1).unwrap_or(&first);
    let (address, sender, title) = match &args.connect {
        Some(address) => {
            let title = format!("net: TCP to {address}, sender on core {first}");
            (address.clone(), first, title)
        }
        None => {
            let served = serve_loopback(first).map_err(|error| failed("127.0.0.1", &error))?;
            let title = format!(
                "net: TCP over 127.0.0.1, receiver on core {first}, sender on core {second}"
            );
            (served.to_string(), second, title)
        }
    };
    // On a thread of its own: pinning is for good.
    let measured = std::thread::scope(|scope| {
        let measuring = scope.spawn(|| {
            core_affinity::set_for_current(CoreId { id: sender });
            measure(&address, args.piece_bytes as usize, time)
        });
        let panicked = || io::Error::other("the measuring thread panicked");
        measuring.join().map_err(|_| panicked())?
    });
    let [copying, zero_copy] = measured.map_err(|error| failed(&address, &error))?;

    let mut report = Report::new("net", title);
    for (ways, label, prefix) in [(copying, "", ""), (zero_copy, "zero-copy ", "zero_copy_")] {
        add_rows(&mut report, &ways, label, prefix);
    }
    if let Some(dir) = save_in {
        save::save(Resource::Network, &report, dir)?;
    }
    Ok(report)
}

fn failed(address: &str, error: &io::Error) -> Failure {
    let reason = error.kind();
    Failure::run(format!(
        "TCP to {address} failed: {reason}; does `ringmain bench net --serve` run there, and serve nobody else?"
    ))
}

fn add_rows(report: &mut Report, found: &Found, label: &str, prefix: &str) {
    let rate = found.bytes as f64 / 1e6 / found.usage.seconds.max(1e-9);
    let key = format!("{prefix}megabytes_per_second");
    report.add(
        &format!("{label}throughput, MB/s"),
        format!("{rate:.0}"),
        &key,
        rate,
    );
    let cost = found.usage.client_cpu_seconds * 1e9 / found.bytes.max(1) as f64;
    let key = format!("{prefix}cpu_seconds_per_gigabyte");
    let cost_label = format!("{label}CPU-s/GB of this host's ends");
    report.add(&cost_label, format!("{cost:.3}"), &key, cost);
    let key = format!("{prefix}round_trip_ms");
    let trip_label = format!("{label}round trip of 1 KiB");
    report.add_latency(&trip_label, &key, &found.round_trip);
    let share = found.usage.foreign_cpu_share;
    let key = format!("{prefix}foreign_cpu_share");
    let others = format!("{label}CPU of others");
    report.add(&others, format!("{:.1} %", share * 100.0), &key, share);
    report.set(&format!("{prefix}steal_share"), found.usage.steal_share);
}

/// What one way of sending gave.
struct Found {
    bytes: u64,
    usage: Usage,
    round_trip: Histogram<u64>,
}

/// Both ways of sending, one after the other.
fn measure(address: &str, piece_bytes: usize, time: Duration) -> io::Result<[Found; 2]> {
    let measure = |stream: &dyn Fn(usize) -> io::Result<Source>| {
        let meter = Meter::start(None);
        let bytes = pour(address, &stream(piece_bytes)?, time)?;
        Ok::<Found, io::Error>(Found {
            bytes,
            usage: meter.stop(),
            round_trip: ping(address, &stream(PING_BYTES)?, time)?,
        })
    };
    Ok([measure(&Source::memory)?, measure(&Source::file)?])
}

/// Bytes that are sent again and again.
enum Source {
    Memory(Vec<u8>),
    /// A file without a disk, and its size.
    File(OwnedFd, usize),
}

impl Source {
    fn memory(bytes: usize) -> io::Result<Self> {
        Ok(Self::Memory(vec![0x5a; bytes]))
    }

    fn file(bytes: usize) -> io::Result<Self> {
        let mut file = std::fs::File::from(memfd_create("ringmain-bench", MemfdFlags::CLOEXEC)?);
        file.write_all(&vec![0x5a; bytes])?;
        Ok(Self::File(file.into(), bytes))
    }

    /// Hands all bytes to the socket.
    fn send(&self, stream: &mut TcpStream) -> io::Result<()> {
        match self {
            Self::Memory(bytes) => stream.write_all(bytes),
            Self::File(file, bytes) => {
                let mut position = 0;
                while (position as usize) < *bytes {
                    let left = bytes - position as usize;
                    match sendfile(&*stream, file, Some(&mut position), left) {
                        Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                        Ok(_) | Err(rustix::io::Errno::INTR) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                Ok(())
            }
        }
    }
}

/// The first byte of a connection: what the serving side is to do.
const TAKE: u8 = b'T';
const RETURN: u8 = b'R';

fn connect(address: &str, task: u8) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    stream.write_all(&[task])?;
    Ok(stream)
}

/// Sends for some time; gives how many bytes the other side had then.
fn pour(address: &str, source: &Source, time: Duration) -> io::Result<u64> {
    let mut stream = connect(address, TAKE)?;
    let began = Instant::now();
    while began.elapsed() < time {
        source.send(&mut stream)?;
    }
    stream.shutdown(Shutdown::Write)?;
    let mut count = [0; 8];
    stream.read_exact(&mut count)?;
    Ok(u64::from_be_bytes(count))
}

fn ping(address: &str, source: &Source, time: Duration) -> io::Result<Histogram<u64>> {
    let mut stream = connect(address, RETURN)?;
    let mut answer = [0; PING_BYTES];
    let mut latency = new_histogram();
    let began = Instant::now();
    while began.elapsed() < time {
        let start = Instant::now();
        source.send(&mut stream)?;
        stream.read_exact(&mut answer)?;
        latency.saturating_record(nanoseconds(start.elapsed()));
    }
    Ok(latency)
}

/// Serves on a core until the process ends.
fn serve_loopback(core: usize) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        core_affinity::set_for_current(CoreId { id: core });
        loop {
            // The sender sees the same failure, and tells of it.
            let _ = serve_next(&listener);
        }
    });
    Ok(address)
}

fn serve_others(address: &str) -> Result<Report, String> {
    let cannot = |error: io::Error| {
        let reason = error.kind();
        format!("cannot listen at {address}: {reason}; give a free HOST:PORT of this host")
    };
    let listener = TcpListener::bind(address).map_err(cannot)?;
    let address = listener.local_addr().map_err(cannot)?;
    tell(&format!("serving `bench net --connect` at {address}"));
    loop {
        if let Err(error) = serve_next(&listener) {
            tell(&format!("a client was lost: {}", error.kind()));
        }
    }
}

/// Serves one connection to its end: two at a time would measure each other.
fn serve_next(listener: &TcpListener) -> io::Result<()> {
    let (mut stream, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    let mut task = [0];
    stream.read_exact(&mut task)?;
    let mut buffer = vec![0; READ_BYTES];
    let mut total = 0_u64;
    loop {
        let count = match stream.read(&mut buffer) {
            // The process was stopped, and goes on.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };
        total += count as u64;
        match (task[0], count) {
            (TAKE, 0) => return stream.write_all(&total.to_be_bytes()),
            (TAKE, _) => {}
            (RETURN, 1..) => stream.write_all(&buffer[..count])?,
            _ => return Ok(()),
        }
    }
}
