//! The TCP traffic of `bench net`: its client and its server.
//!
//! The server discards what it receives, echoes it, or sends its own data. The client sends both with a copy into the
//! socket (`write`) and without one (`sendfile` from memory, as a broker sends files).

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rustix::fs::{MemfdFlags, memfd_create, sendfile};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::meter::{Meter, Usage};
use ringmain_base::time::nanoseconds;
use ringmain_io::bench_disk::new_histogram;

const PING_BYTES: usize = 1024;

/// The size of each read, and of each send by the server.
const READ_BYTES: usize = 256 << 10;

/// How long one side waits for the other before it gives up.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The limit for one client. The server immediately closes connections beyond twice this number.
pub(super) const CONNECTIONS_MAX: u16 = 64;

/// A connection's first byte selects the server's mode.
const DISCARD: u8 = b'T';
const ECHO: u8 = b'R';
const SEND: u8 = b'S';

/// The results of one send method.
pub(super) struct Found {
    pub bytes: u64,
    pub usage: Usage,
    pub round_trip: Histogram<u64>,
}

impl Found {
    pub fn megabytes_per_second(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.usage.seconds.max(1e-9)
    }
}

/// Resolves the name to the first address at which a server listens.
pub(super) fn reach(name: &str) -> io::Result<SocketAddr> {
    let mut failure = io::ErrorKind::NotFound.into();
    for address in name.to_socket_addrs()? {
        match connect(address, ECHO) {
            Ok(_) => return Ok(address),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Measures both send methods in sequence, each over a single connection.
pub(super) fn measure(
    address: SocketAddr,
    piece_bytes: usize,
    time: Duration,
) -> io::Result<[Found; 2]> {
    let measure = |source: &dyn Fn(usize) -> io::Result<Source>| {
        let pieces = source(piece_bytes)?;
        let meter = Meter::start(None);
        let bytes = send_for(address, &pieces, time)?;
        Ok::<Found, io::Error>(Found {
            bytes,
            usage: meter.stop(),
            round_trip: ping(address, &source(PING_BYTES)?, time)?,
        })
    };
    Ok([measure(&Source::memory)?, measure(&Source::file)?])
}

/// MB/s that several connections send together.
pub(super) fn send_rate(address: SocketAddr, connections: u16, time: Duration) -> io::Result<f64> {
    let source = Source::file(READ_BYTES)?;
    together(connections, &|| send_for(address, &source, time))
}

/// MB/s that several connections receive together.
pub(super) fn receive_rate(
    address: SocketAddr,
    connections: u16,
    time: Duration,
) -> io::Result<f64> {
    let rate = together(connections, &|| drain(address, time))?;
    (rate > 0.0)
        .then_some(rate)
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn together(connections: u16, transfer: &(dyn Fn() -> io::Result<u64> + Sync)) -> io::Result<f64> {
    let began = Instant::now();
    let bytes = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..connections).map(|_| scope.spawn(transfer)).collect();
        let joined = threads
            .into_iter()
            .map(|it| it.join().map_err(|_| panicked())?);
        joined.sum::<io::Result<u64>>()
    })?;
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64().max(1e-9))
}

pub(super) fn panicked() -> io::Error {
    io::Error::other("the measuring thread panicked")
}

/// The payload, which is sent repeatedly.
enum Source {
    Memory(Vec<u8>),
    /// An in-memory file, and its size.
    File(OwnedFd, usize),
}

impl Source {
    fn memory(bytes: usize) -> io::Result<Self> {
        Ok(Self::Memory(random_bytes(bytes)))
    }

    fn file(bytes: usize) -> io::Result<Self> {
        let mut file = std::fs::File::from(memfd_create("ringmain-bench", MemfdFlags::CLOEXEC)?);
        file.write_all(&random_bytes(bytes))?;
        Ok(Self::File(file.into(), bytes))
    }

    /// Writes the whole payload to the socket.
    fn send(&self, stream: &mut TcpStream) -> io::Result<()> {
        match self {
            Self::Memory(bytes) => stream.write_all(bytes),
            Self::File(file, bytes) => {
                let mut position = 0;
                while (position as usize) < *bytes {
                    let left = bytes - position as usize;
                    match sendfile(&*stream, file, Some(&mut position), left) {
                        Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                        Ok(_) | Err(Errno::INTR) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                Ok(())
            }
        }
    }
}

/// The bytes are random, so that a tunnel cannot compress them.
fn random_bytes(len: usize) -> Vec<u8> {
    static BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut bytes = vec![0; READ_BYTES];
        rand::fill(&mut bytes[..]);
        bytes
    });
    let mut bytes = BYTES.repeat(len.div_ceil(READ_BYTES));
    bytes.truncate(len);
    bytes
}

fn connect(address: SocketAddr, task: u8) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, SILENCE_MAX)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    stream.write_all(&[task])?;
    Ok(stream)
}

/// Sends for `time`, and returns how many bytes the server received.
fn send_for(address: SocketAddr, source: &Source, time: Duration) -> io::Result<u64> {
    let mut stream = connect(address, DISCARD)?;
    let began = Instant::now();
    source.send(&mut stream)?;
    while began.elapsed() < time {
        source.send(&mut stream)?;
    }
    stream.shutdown(Shutdown::Write)?;
    let mut count = [0; 8];
    stream.read_exact(&mut count)?;
    Ok(u64::from_be_bytes(count))
}

fn ping(address: SocketAddr, source: &Source, time: Duration) -> io::Result<Histogram<u64>> {
    let mut stream = connect(address, ECHO)?;
    let mut echoed = [0; PING_BYTES];
    let mut latency = new_histogram();
    let began = Instant::now();
    while began.elapsed() < time {
        let start = Instant::now();
        source.send(&mut stream)?;
        stream.read_exact(&mut echoed)?;
        latency.saturating_record(nanoseconds(start.elapsed()));
    }
    Ok(latency)
}

/// Receives for `time`, and returns how many bytes arrived.
fn drain(address: SocketAddr, time: Duration) -> io::Result<u64> {
    let mut stream = connect(address, SEND)?;
    let mut buffer = vec![0; READ_BYTES];
    let began = Instant::now();
    let mut total = 0;
    let mut is_ending = false;
    loop {
        if !is_ending && began.elapsed() >= time {
            // Count the data in flight too: after a lost packet, much has arrived that cannot be read yet.
            stream.shutdown(Shutdown::Write)?;
            is_ending = true;
        }
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(total),
            Ok(count) => total += count as u64,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Serves each connection on a thread, until `accept` fails permanently.
pub(super) fn serve(listener: &TcpListener, on_lost: fn(&io::Error)) -> io::Error {
    let open = Arc::new(());
    // Generate the payload now, so that the first client does not wait for it.
    random_bytes(0);
    loop {
        let stream = match listener.accept() {
            Ok((stream, _)) => stream,
            // The listener was shut down.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return error,
            Err(error) => {
                on_lost(&error);
                std::thread::sleep(Duration::from_millis(100));
                continue;
            }
        };
        // The connections of a client's previous test may still be closing.
        if Arc::strong_count(&open) > 2 * usize::from(CONNECTIONS_MAX) {
            continue;
        }
        let counted = open.clone();
        let spawned = std::thread::Builder::new().spawn(move || {
            if let Err(error) = serve_one(stream) {
                on_lost(&error);
            }
            drop(counted);
        });
        if let Err(error) = spawned {
            on_lost(&error);
        }
    }
}

fn serve_one(mut stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    let mut task = [0];
    stream.read_exact(&mut task)?;
    if task == [SEND] {
        let source = Source::file(READ_BYTES)?;
        // The client ends the test by shutting down its side.
        loop {
            source.send(&mut stream)?;
            if recv(&stream, &mut task[..], RecvFlags::DONTWAIT).err() != Some(Errno::AGAIN) {
                return Ok(());
            }
        }
    }
    let mut buffer = vec![0; READ_BYTES];
    let mut total = 0_u64;
    loop {
        let count = match stream.read(&mut buffer) {
            // The process was stopped and then resumed.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };
        total += count as u64;
        match (task[0], count) {
            (DISCARD, 0) => return stream.write_all(&total.to_be_bytes()),
            (DISCARD, _) => {}
            (ECHO, 1..) => stream.write_all(&buffer[..count])?,
            _ => return Ok(()),
        }
    }
}
