//! The baseline of the comparison: a minimal Kafka broker.
//!
//! `floor FILE cached|direct` listens on a free loopback port and prints `floor ready kafka=HOST:PORT`. The bytes that
//! a connection receives are written to FILE unchanged, including the request framing, in one call: `cached` leaves
//! them in the page cache, and `direct` bypasses the cache and flushes the device before it responds. Consumers are
//! served by sendfile.
//!
//! Nothing is validated, nothing survives a restart, and FILE wraps around when it is full. A topic's name gives its
//! partition count: `orders-12` has twelve.

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const FILE_BYTES: u64 = 2 << 30;
const BLOCK: usize = 4096;
const O_DIRECT: i32 = 0o40000;
/// Larger than any request of the load.
const BUFFER_BYTES: usize = 16 << 20;

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
/// API key, minimum and maximum version. These versions need the least code.
const VERSIONS: [(i16, i16, i16); 5] = [
    (PRODUCE, 3, 4),
    (FETCH, 4, 4),
    (LIST_OFFSETS, 1, 1),
    (METADATA, 4, 4),
    (API_VERSIONS, 0, 0),
];
const UNSUPPORTED_VERSION: i16 = 35;

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, path, mode] = arguments.as_slice() else {
        return Err(io::Error::other("usage: floor FILE cached|direct"));
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let floor = Arc::new(Floor::open(Path::new(path), mode == "direct", address)?);
    println!("floor ready kafka={address}");
    for stream in listener.incoming() {
        let (stream, floor) = (stream?, Arc::clone(&floor));
        std::thread::spawn(move || floor.serve(stream));
    }
    Ok(())
}

struct Floor {
    address: SocketAddr,
    path: PathBuf,
    file: File,
    direct: bool,
    log: Mutex<Log>,
    arrived: Condvar,
}

#[derive(Default)]
struct Log {
    /// Bytes written since startup. The file position is this value modulo the file size.
    end: u64,
    partitions: HashMap<(String, i32), Partition>,
}

#[derive(Default)]
struct Partition {
    next_offset: i64,
    /// By first offset.
    batches: BTreeMap<i64, Batch>,
}

/// A batch's location, counted like `Log::end`.
#[derive(Clone, Copy)]
struct Batch {
    position: u64,
    length: usize,
}

/// A batch that was received and is not yet written.
struct Arrival {
    partition: (String, i32),
    first_offset: i64,
    /// The position in the connection's buffer.
    at: usize,
    length: usize,
}

/// Pending responses: bytes, interleaved with file ranges.
#[derive(Default)]
struct Responses {
    bytes: Vec<u8>,
    /// Each batch with its insertion position in `bytes`.
    batches: Vec<(usize, i64, Batch)>,
}

impl Floor {
    fn open(path: &Path, direct: bool, address: SocketAddr) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false);
        let file = options.open(path)?;
        if direct && file.metadata()?.len() < FILE_BYTES {
            // Later writes must change neither size nor extents: their flush would cost a journal commit.
            let zeros = vec![0; 1 << 20];
            for position in (0..FILE_BYTES).step_by(zeros.len()) {
                file.write_all_at(&zeros, position)?;
            }
            file.sync_all()?;
        }
        let flags = if direct { O_DIRECT } else { 0 };
        Ok(Self {
            address,
            path: path.to_owned(),
            file: options.custom_flags(flags).open(path)?,
            direct,
            log: Mutex::default(),
            arrived: Condvar::new(),
        })
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = File::open(&self.path)?;
        let mut memory = vec![0; BUFFER_BYTES + BLOCK];
        let aligned = memory.as_ptr().align_offset(BLOCK);
        let buffer = &mut memory[aligned..][..BUFFER_BYTES];
        let (mut start, mut end) = (0, 0);
        loop {
            let (mut answers, mut arrivals) = (Responses::default(), Vec::new());
            let mut next = start;
            while let Some(frame) = whole_frame(&buffer[next..end]) {
                let request = Request {
                    bytes: &buffer[..next + frame],
                    at: next + 4,
                };
                if self.answer(request, &mut answers, &mut arrivals).is_none() {
                    return Err(io::ErrorKind::InvalidData.into());
                }
                next += frame;
            }
            if !arrivals.is_empty() {
                self.write(buffer, start, next, arrivals)?;
            }
            answers.send(&mut stream, &mut reader)?;
            start = next;
            if start == end {
                (start, end) = (0, 0);
            } else if end == buffer.len() {
                buffer.copy_within(start..end, 0);
                (start, end) = (0, end - start);
            }
            match stream.read(&mut buffer[end..])? {
                0 => return Ok(()),
                count => end += count,
            }
        }
    }

    /// Writes whole blocks around what was received, then lets consumers see it.
    fn write(
        &self,
        buffer: &[u8],
        from: usize,
        to: usize,
        arrivals: Vec<Arrival>,
    ) -> io::Result<()> {
        let first = from / BLOCK * BLOCK;
        let bytes = &buffer[first..to.next_multiple_of(BLOCK)];
        let position = self.log().reserve(bytes.len() as u64);
        self.file.write_all_at(bytes, position % FILE_BYTES)?;
        if self.direct {
            self.file.sync_data()?;
        }
        let mut log = self.log();
        let overwritten = log.end.saturating_sub(FILE_BYTES);
        for arrival in arrivals {
            let position = position + (arrival.at - first) as u64;
            let batch = Batch {
                position,
                length: arrival.length,
            };
            let batches = &mut log.partitions.entry(arrival.partition).or_default().batches;
            batches.insert(arrival.first_offset, batch);
            while batches
                .first_key_value()
                .is_some_and(|(_, old)| old.position < overwritten)
            {
                batches.pop_first();
            }
        }
        drop(log);
        self.arrived.notify_all();
        Ok(())
    }

    /// Returns `None` if the request is malformed.
    fn answer(
        &self,
        mut request: Request,
        out: &mut Responses,
        arrivals: &mut Vec<Arrival>,
    ) -> Option<()> {
        let (key, version) = (request.i16()?, request.i16()?);
        let length_at = out.bytes.len();
        out.i32(0);
        out.i32(request.i32()?);
        request.string()?;
        let mut answered = true;
        match key {
            PRODUCE => answered = self.produce(&mut request, out, arrivals)?,
            FETCH => self.fetch(&mut request, out)?,
            LIST_OFFSETS => self.list_offsets(&mut request, out)?,
            METADATA => self.metadata(&mut request, out)?,
            API_VERSIONS => {
                out.i16(if version == 0 { 0 } else { UNSUPPORTED_VERSION });
                out.i32(VERSIONS.len() as i32);
                for (key, oldest, newest) in VERSIONS {
                    out.i16(key);
                    out.i16(oldest);
                    out.i16(newest);
                }
            }
            _ => return None,
        }
        if !answered {
            out.bytes.truncate(length_at);
            return Some(());
        }
        let batches = out
            .batches
            .iter()
            .filter(|(before, ..)| *before > length_at);
        let records: usize = batches.map(|(_, _, batch)| batch.length).sum();
        let length = (out.bytes.len() - length_at - 4 + records) as i32;
        out.bytes[length_at..length_at + 4].copy_from_slice(&length.to_be_bytes());
        Some(())
    }

    /// Returns whether the request expects a response.
    fn produce(
        &self,
        request: &mut Request,
        out: &mut Responses,
        arrivals: &mut Vec<Arrival>,
    ) -> Option<bool> {
        request.string()?; // transactional id
        let acks = request.i16()?;
        request.i32()?; // timeout
        let mut log = self.log();
        request.each_partition(out, |request, out, topic, index| {
            let length = usize::try_from(request.i32()?).ok()?;
            let at = request.at;
            let batch = request.take(length)?;
            let records = i32::from_be_bytes(batch.get(57..61)?.try_into().ok()?);
            let partition = (topic.to_owned(), index);
            let log = log.partitions.entry(partition.clone()).or_default();
            let first_offset = log.next_offset;
            log.next_offset += i64::from(records);
            arrivals.push(Arrival {
                partition,
                first_offset,
                at,
                length,
            });
            out.i16(0);
            out.i64(first_offset);
            out.i64(-1); // no append time
            Some(())
        })?;
        out.i32(0); // throttle time
        Some(acks != 0)
    }

    /// Waits for records, up to the request's maximum wait.
    fn fetch(&self, request: &mut Request, out: &mut Responses) -> Option<()> {
        request.i32()?; // replica
        let wait = Duration::from_millis(u64::try_from(request.i32()?).ok()?);
        request.i32()?; // min bytes: always treated as 1
        let bytes_max = usize::try_from(request.i32()?).ok()?;
        request.i8()?; // isolation level
        let (until, body, begun) = (Instant::now() + wait, request.at, out.bytes.len());
        let mut log = self.log();
        loop {
            request.at = body;
            out.bytes.truncate(begun);
            out.i32(0); // throttle time
            let mut left = bytes_max;
            let batches_before = out.batches.len();
            request.each_partition(out, |request, out, topic, index| {
                let offset = request.i64()?;
                let most = left.min(usize::try_from(request.i32()?).ok()?);
                left -= log.read(topic, index, offset, most, out).min(left);
                Some(())
            })?;
            let now = Instant::now();
            if out.batches.len() > batches_before || now >= until {
                return Some(());
            }
            let woken = self.arrived.wait_timeout(log, until - now);
            log = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn list_offsets(&self, request: &mut Request, out: &mut Responses) -> Option<()> {
        const EARLIEST: i64 = -2;
        request.i32()?; // replica
        let log = self.log();
        request.each_partition(out, |request, out, topic, index| {
            let partition = log.partitions.get(&(topic.to_owned(), index));
            let first = partition.and_then(|it| it.batches.keys().next().copied());
            let end = partition.map_or(0, |it| it.next_offset);
            let wanted = if request.i64()? == EARLIEST {
                first.unwrap_or(end)
            } else {
                end
            };
            out.i16(0);
            out.i64(-1); // timestamp
            out.i64(wanted);
            Some(())
        })
    }

    fn metadata(&self, request: &mut Request, out: &mut Responses) -> Option<()> {
        const NODE: i32 = 1;
        let count = request.i32()?;
        let mut topics: Vec<String> = Vec::new();
        for _ in 0..count {
            topics.push(request.string()?.to_owned());
        }
        if count < 0 {
            topics.extend(self.log().partitions.keys().map(|(topic, _)| topic.clone()));
            topics.sort();
            topics.dedup();
        }
        out.i32(0); // throttle time
        out.i32(1);
        out.i32(NODE);
        out.string(&self.address.ip().to_string());
        out.i32(i32::from(self.address.port()));
        out.i16(-1); // rack
        out.i16(-1); // cluster id
        out.i32(NODE);
        out.i32(topics.len() as i32);
        for topic in topics {
            out.i16(0);
            out.string(&topic);
            out.bytes.push(0); // not internal
            let partitions = topic.rsplit('-').next()?.parse().ok()?;
            out.i32(partitions);
            for index in 0..partitions {
                out.i16(0);
                // Leader, then one replica and one in sync.
                for field in [index, NODE, 1, NODE, 1, NODE] {
                    out.i32(field);
                }
            }
        }
        Some(())
    }
}

impl Log {
    /// Reserves a contiguous range of the file.
    fn reserve(&mut self, length: u64) -> u64 {
        if self.end % FILE_BYTES + length > FILE_BYTES {
            self.end = self.end.next_multiple_of(FILE_BYTES);
        }
        let position = self.end;
        self.end += length;
        position
    }

    /// Writes one partition of a fetch response, after its index. Returns the size of its batches.
    fn read(&self, topic: &str, index: i32, offset: i64, most: usize, out: &mut Responses) -> usize {
        let partition = self.partitions.get(&(topic.to_owned(), index));
        let end = partition.map_or(0, |it| it.next_offset);
        out.i16(0);
        out.i64(end); // high watermark
        out.i64(end); // last stable offset
        out.i32(-1); // aborted transactions
        let length_at = out.bytes.len();
        out.i32(0);
        let mut length = 0;
        for (first, batch) in partition.iter().flat_map(|it| it.batches.range(offset..)) {
            if most == 0 || (length > 0 && length + batch.length > most) {
                break;
            }
            length += batch.length;
            out.batches.push((out.bytes.len(), *first, *batch));
        }
        out.bytes[length_at..].copy_from_slice(&(length as i32).to_be_bytes());
        length
    }
}

fn whole_frame(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(bytes.get(..4)?.try_into().ok()?) as usize + 4;
    (bytes.len() >= length).then_some(length)
}

/// A reader for a request that extends to the end of `bytes`.
struct Request<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Request<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let taken = self.bytes.get(self.at..self.at.checked_add(length)?)?;
        self.at += length;
        Some(taken)
    }

    fn i8(&mut self) -> Option<i8> {
        Some(i8::from_be_bytes(self.take(1)?.try_into().ok()?))
    }

    fn i16(&mut self) -> Option<i16> {
        Some(i16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    fn i32(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn i64(&mut self) -> Option<i64> {
        Some(i64::from_be_bytes(self.take(8)?.try_into().ok()?))
    }

    /// Returns an empty string for null.
    fn string(&mut self) -> Option<&'a str> {
        let length = self.i16()?.max(0);
        std::str::from_utf8(self.take(length as usize)?).ok()
    }

    /// Iterates over the requested topics and partitions, and writes the same structure to the response.
    fn each_partition(
        &mut self,
        out: &mut Responses,
        mut answer: impl FnMut(&mut Self, &mut Responses, &str, i32) -> Option<()>,
    ) -> Option<()> {
        let topics = self.i32()?;
        out.i32(topics);
        for _ in 0..topics {
            let topic = self.string()?;
            out.string(topic);
            let partitions = self.i32()?;
            out.i32(partitions);
            for _ in 0..partitions {
                let index = self.i32()?;
                out.i32(index);
                answer(self, out, topic, index)?;
            }
        }
        Some(())
    }
}

impl Responses {
    fn i16(&mut self, value: i16) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    fn i32(&mut self, value: i32) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    fn i64(&mut self, value: i64) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    fn string(&mut self, value: &str) {
        self.i16(value.len() as i16);
        self.bytes.extend_from_slice(value.as_bytes());
    }

    fn send(&self, stream: &mut TcpStream, file: &mut File) -> io::Result<()> {
        const OFFSET_BYTES: usize = 8;
        let mut sent = 0;
        for (before, first_offset, batch) in &self.batches {
            // The file has the batch as the producer sent it, so the base offset is sent separately.
            let mut own = self.bytes[sent..*before].to_vec();
            own.extend_from_slice(&first_offset.to_be_bytes());
            stream.write_all(&own)?;
            sent = *before;
            let place = (batch.position + OFFSET_BYTES as u64) % FILE_BYTES;
            file.seek(SeekFrom::Start(place))?;
            let mut rest = Read::take(&mut *file, (batch.length - OFFSET_BYTES) as u64);
            io::copy(&mut rest, stream)?;
        }
        stream.write_all(&self.bytes[sent..])
    }
}
