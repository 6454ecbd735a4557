//! An in-memory block device that records all operations. The kernel sees it as one file of a FUSE file system.
//!
//! The device model: a write is in a volatile cache from its arrival. A flush makes durable the writes that *completed*
//! before the flush arrived. A write that was still in flight is not covered, since no real device promises that. After
//! a power cut, the durable writes are present, plus any subset of the others, down to single sectors.
//!
//! It can also be given a [`Fault`].

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Generation, INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite, Request, WriteFlags,
};
use tempfile::TempDir;

use super::Random;
use crate::support::temp_dir;

const FILE_NAME: &str = "device";
const FILE: INodeNo = INodeNo(2);
/// The kernel may cache the file's attributes, which never change.
const ATTRIBUTE_TTL: Duration = Duration::from_secs(3600);
/// The unit of atomic writes.
const SECTOR_BYTES: usize = 512;
/// ext4 writes its two-sector superblock outside its journal, and cannot mount a torn one. That is not the broker's
/// concern.
const SUPERBLOCK_END: usize = 4096;

/// What happened, in the order in which the device saw it. An event's index is the device's time.
#[derive(Debug)]
pub enum Event {
    /// A write arrived.
    Write { at: usize, bytes: Vec<u8> },
    /// The write that arrived at `arrival` completed.
    Written { arrival: usize },
    /// A flush arrived.
    Flush,
    /// The flush that arrived at `arrival` completed.
    Flushed { arrival: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Every read, write and flush gets EIO.
    Errors,
    /// No operation completes until the fault ends or changes.
    Hang,
}

/// Stays attached until it is dropped.
pub struct Device {
    state: Arc<Mutex<State>>,
    session: Option<BackgroundSession>,
    mountpoint: TempDir,
}

struct State {
    base: Arc<Vec<u8>>,
    image: Vec<u8>,
    /// `None` if nothing is recorded.
    events: Option<Vec<Event>>,
    fault: Option<Fault>,
    /// The operations that arrived during a hang.
    held: Vec<Operation>,
}

/// The second argument says whether the operation fails.
type Operation = Box<dyn FnOnce(&mut State, bool) + Send>;

impl Device {
    /// # Errors
    /// No FUSE on this machine, or not for this user.
    pub fn attach(image: Vec<u8>, random: Random) -> io::Result<Self> {
        Self::attach_with(Arc::new(image.clone()), image, Some(Vec::new()), random)
    }

    /// An empty device that records nothing. It takes memory only where it is written.
    pub fn unrecorded(size_bytes: usize) -> io::Result<Self> {
        Self::attach_with(Arc::default(), vec![0; size_bytes], None, Random::new(1))
    }

    fn attach_with(
        base: Arc<Vec<u8>>,
        image: Vec<u8>,
        events: Option<Vec<Event>>,
        random: Random,
    ) -> io::Result<Self> {
        let mountpoint = temp_dir();
        let state = Arc::new(Mutex::new(State {
            base,
            image,
            events,
            fault: None,
            held: Vec::new(),
        }));
        let (jobs, waiting) = mpsc::channel();
        let files = Files {
            state: Arc::clone(&state),
            jobs,
        };
        let mut config = Config::default();
        config.mount_options = vec![fuser::MountOption::FSName("ringmain-power".to_owned())];
        let session = fuser::spawn_mount(files, mountpoint.path(), &config)?;
        let answering = Arc::clone(&state);
        thread::spawn(move || answer(&answering, &waiting, random));
        Ok(Self {
            state,
            session: Some(session),
            mountpoint,
        })
    }

    pub fn file(&self) -> PathBuf {
        self.mountpoint.path().join(FILE_NAME)
    }

    pub fn set_fault(&self, fault: Option<Fault>) {
        let mut state = self.state.lock().unwrap();
        state.fault = fault;
        for operation in std::mem::take(&mut state.held) {
            state.run(operation);
        }
    }

    pub fn clock(&self) -> Clock {
        Clock(Arc::clone(&self.state))
    }

    /// Detaches the device and hands over what it recorded.
    pub fn into_recording(mut self) -> Recording {
        self.detach();
        let mut state = self.state.lock().unwrap();
        Recording {
            base: Arc::clone(&state.base),
            events: state.events.take().expect("a recording device"),
        }
    }

    fn detach(&mut self) {
        if let Some(session) = self.session.take()
            && let Err(error) = session.umount_and_join()
        {
            eprintln!("{}: {error}", self.mountpoint.path().display());
        }
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        self.detach();
    }
}

/// Reads the device's time.
#[derive(Clone)]
pub struct Clock(Arc<Mutex<State>>);

impl Clock {
    /// Returns the current time. All events with a lower index have happened.
    pub fn now(&self) -> usize {
        self.0.lock().unwrap().events.as_ref().map_or(0, Vec::len)
    }
}

// --- what the kernel sees -------------------------------------------------------------------

struct Files {
    state: Arc<Mutex<State>>,
    jobs: Sender<Job>,
}

/// An operation to complete, and its arrival time.
enum Job {
    Write(usize, u32, ReplyWrite),
    Flush(usize, ReplyEmpty),
}

impl State {
    fn record(&mut self, event: Event) -> usize {
        self.events.as_mut().map_or(0, |events| {
            events.push(event);
            events.len() - 1
        })
    }

    fn run(&mut self, operation: Operation) {
        match self.fault {
            Some(Fault::Hang) => self.held.push(operation),
            fault => operation(self, fault.is_some()),
        }
    }
}

impl Files {
    fn run(&self, operation: impl FnOnce(&mut State, bool) + Send + 'static) {
        self.state.lock().unwrap().run(Box::new(operation));
    }
}

/// Completes operations in random order after a short delay, so that flushes overtake in-flight writes, and later
/// writes overtake earlier ones.
fn answer(state: &Mutex<State>, waiting: &Receiver<Job>, mut random: Random) {
    let mut jobs = Vec::new();
    while let Ok(job) = waiting.recv() {
        jobs.push(job);
        while !jobs.is_empty() {
            if random.below(4) == 0 {
                thread::sleep(Duration::from_micros(random.below(200)));
            }
            jobs.extend(waiting.try_iter());
            let any = random.below(jobs.len() as u64) as usize;
            match jobs.swap_remove(any) {
                Job::Write(arrival, len, reply) => {
                    state.lock().unwrap().record(Event::Written { arrival });
                    reply.written(len);
                }
                Job::Flush(arrival, reply) => {
                    state.lock().unwrap().record(Event::Flushed { arrival });
                    reply.ok();
                }
            }
        }
    }
}

impl Filesystem for Files {
    fn init(&mut self, _request: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Without it the kernel sends one write at a time. A kernel that lacks it only tests less.
        let _ = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO);
        Ok(())
    }

    fn lookup(&self, _request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if parent == INodeNo::ROOT && name == FILE_NAME {
            let attributes = attributes(FILE, self.state.lock().unwrap().image.len());
            reply.entry(&ATTRIBUTE_TTL, &attributes, Generation(0));
        } else {
            reply.error(Errno::ENOENT);
        }
    }

    fn getattr(
        &self,
        _request: &Request,
        inode: INodeNo,
        _handle: Option<FileHandle>,
        reply: ReplyAttr,
    ) {
        let size = self.state.lock().unwrap().image.len();
        reply.attr(&ATTRIBUTE_TTL, &attributes(inode, size));
    }

    fn open(&self, _request: &Request, _inode: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        let flags = FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES;
        reply.opened(FileHandle(0), flags);
    }

    fn read(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _handle: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.run(move |state, fails| {
            let from = (offset as usize).min(state.image.len());
            let to = (from + size as usize).min(state.image.len());
            match fails {
                true => reply.error(Errno::EIO),
                false => reply.data(&state.image[from..to]),
            }
        });
    }

    fn write(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _handle: FileHandle,
        offset: u64,
        data: &[u8],
        _write_flags: WriteFlags,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let (at, bytes, jobs) = (offset as usize, data.to_vec(), self.jobs.clone());
        self.run(move |state, fails| {
            let len = bytes.len();
            if fails {
                return reply.error(Errno::EIO);
            }
            if at + len > state.image.len() {
                return reply.error(Errno::ENOSPC);
            }
            state.image[at..at + len].copy_from_slice(&bytes);
            let arrival = state.record(Event::Write { at, bytes });
            let _ = jobs.send(Job::Write(arrival, len as u32, reply));
        });
    }

    /// FUSE calls this on close. It is not a device flush.
    fn flush(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _handle: FileHandle,
        _owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        reply.ok();
    }

    fn fsync(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _handle: FileHandle,
        _only_data: bool,
        reply: ReplyEmpty,
    ) {
        let jobs = self.jobs.clone();
        self.run(move |state, fails| match fails {
            true => reply.error(Errno::EIO),
            false => drop(jobs.send(Job::Flush(state.record(Event::Flush), reply))),
        });
    }
}

fn attributes(inode: INodeNo, size: usize) -> FileAttr {
    let is_file = inode == FILE;
    FileAttr {
        ino: inode,
        size: if is_file { size as u64 } else { 0 },
        blocks: if is_file { size as u64 / 512 } else { 0 },
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: if is_file {
            FileType::RegularFile
        } else {
            FileType::Directory
        },
        perm: if is_file { 0o600 } else { 0o700 },
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

// --- what is left after a power cut ---------------------------------------------------------

/// All operations that a device received.
pub struct Recording {
    base: Arc<Vec<u8>>,
    pub events: Vec<Event>,
}

/// What becomes of the writes that no flush covers.
#[derive(Debug, Clone, Copy)]
pub enum Loss {
    /// All unflushed writes are lost.
    All,
    /// This percentage of the writes is lost, each as a whole.
    Writes(u64),
    /// This percentage of the sectors is lost, so writes are torn.
    Sectors(u64),
    /// No write is lost, as after a kill.
    Nothing,
}

impl Loss {
    pub fn any(random: &mut Random) -> Self {
        match random.below(8) {
            0 | 1 => Self::All,
            2 | 3 => Self::Writes(random.between(10, 95)),
            4..=6 => Self::Sectors(random.between(5, 95)),
            _ => Self::Nothing,
        }
    }
}

impl Recording {
    /// What the device holds when the power fails before the event `cut`.
    pub fn image_after_cut(&self, cut: usize, loss: Loss, random: &mut Random) -> Vec<u8> {
        let events = &self.events[..cut];
        let flushed_at = events
            .iter()
            .filter_map(|event| match event {
                Event::Flushed { arrival } => Some(*arrival),
                _ => None,
            })
            .max()
            .unwrap_or(0);
        let mut answered_at = HashMap::new();
        for (index, event) in events.iter().enumerate() {
            if let Event::Written { arrival } = event {
                answered_at.insert(*arrival, index);
            }
        }
        let mut image = self.base.as_ref().clone();
        for (arrival, event) in events.iter().enumerate() {
            let Event::Write { at, bytes } = event else {
                continue;
            };
            let is_durable = answered_at
                .get(&arrival)
                .is_some_and(|index| *index < flushed_at);
            let mut is_lost = |of_hundred: u64| !is_durable && random.below(100) < of_hundred;
            let piece_bytes = match loss {
                Loss::Sectors(_) if !is_durable && *at >= SUPERBLOCK_END => SECTOR_BYTES,
                _ => bytes.len().max(1),
            };
            for (index, piece) in bytes.chunks(piece_bytes).enumerate() {
                let is_lost = match loss {
                    Loss::All => is_lost(100),
                    Loss::Writes(share) | Loss::Sectors(share) => is_lost(share),
                    Loss::Nothing => false,
                };
                if !is_lost {
                    let from = at + index * piece_bytes;
                    image[from..from + piece.len()].copy_from_slice(piece);
                }
            }
        }
        image
    }
}

/// Whether `needle` is somewhere in `bytes`.
pub fn holds(bytes: &[u8], needle: &[u8]) -> bool {
    memchr::memmem::find(bytes, needle).is_some()
}
