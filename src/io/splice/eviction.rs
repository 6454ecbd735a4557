//! The process's thread that drops spliced pages from the page cache, when [`SharedPages`] says so.
//!
//! Readers of one partition are on any core, so one thread follows them all. Cores report to it without waiting, and
//! wake it only when it was idle.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise};
use rustix::process::getpid;
use rustix::thread::{sched_getaffinity, sched_setaffinity};

use super::SpliceSource;
use super::lone_readers::LoneReaders;
use super::shared_pages::SharedPages;
use crate::cgroup::CgroupLimits;
use crate::device::Descriptor;
use ringmain_base::limits::SHARED_PAGES_MEMORY_DIVISOR;
use ringmain_base::sync::lock;

/// How often the thread processes reports and drops pages.
const PERIOD: Duration = Duration::from_millis(20);

/// Reports that wait for the thread. A further one is lost, and its pages stay until their file is idle.
const REPORTS_MAX: usize = 8192;

/// `None` if the thread could not be started. The kernel then reclaims the pages when it needs them.
static THREAD: LazyLock<Option<SyncSender<Report>>> = LazyLock::new(|| {
    let (sender, reports) = sync_channel(REPORTS_MAX);
    let thread = thread::Builder::new().name("page-cache".into());
    let spawned = thread.spawn(move || run(&reports));
    spawned.is_ok().then_some(sender)
});

/// As of the thread's last period.
static LONE_READERS: LazyLock<Mutex<HashSet<SocketAddr>>> = LazyLock::new(Mutex::default);

enum Report {
    Read {
        reader: SocketAddr,
        source: SpliceSource,
        range: Range<u64>,
        is_direct: bool,
    },
    Closed(SocketAddr),
}

/// Held by a connection that reads from files. Once it is dropped, no pages are kept for that connection.
#[derive(Debug)]
pub struct ReaderGuard(pub SocketAddr);

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        send(Report::Closed(self.0));
    }
}

/// Reports that the connection to `reader` has read a file range into the page cache.
pub(super) fn report_read(reader: SocketAddr, source: &SpliceSource, range: Range<u64>) {
    report(reader, source, range, false);
}

/// Whether the connection to `reader` should use direct reads instead of splices, because no other reader would share
/// its pages.
pub fn is_lone_reader(reader: SocketAddr) -> bool {
    lock(&LONE_READERS).contains(&reader)
}

/// Reports a direct read by a [lone](is_lone_reader) reader. It stops being lone once another reader uses that
/// partition.
pub fn report_direct_read(reader: SocketAddr, source: &SpliceSource, range: Range<u64>) {
    report(reader, source, range, true);
}

fn report(reader: SocketAddr, source: &SpliceSource, range: Range<u64>, is_direct: bool) {
    send(Report::Read {
        reader,
        source: source.clone(),
        range,
        is_direct,
    });
}

fn send(report: Report) {
    if let Some(thread) = &*THREAD {
        let _ = thread.try_send(report);
    }
}

fn run(reports: &Receiver<Report>) {
    // The thread inherited an executor's CPU affinity, and must not stay on that core.
    if let Ok(cores) = sched_getaffinity(Some(getpid())) {
        let _ = sched_setaffinity(None, &cores);
    }
    // Weak, so that a deleted segment's space and a closed one's descriptor are freed at once.
    let mut pages =
        SharedPages::<Weak<Descriptor>>::new(memory_bytes() / SHARED_PAGES_MEMORY_DIVISOR);
    let mut lone = LoneReaders::default();
    loop {
        let first = pages.is_empty().then(|| reports.recv().ok()).flatten();
        let now = Instant::now();
        for report in first
            .into_iter()
            .chain(reports.try_iter())
            .take(REPORTS_MAX)
        {
            let (reader, descriptor, range, is_direct) = match report {
                Report::Read {
                    reader,
                    source,
                    range,
                    is_direct,
                } => (reader, source.descriptor, range, is_direct),
                Report::Closed(reader) => {
                    pages.remove_reader(reader);
                    continue;
                }
            };
            let link = format!("/proc/self/fd/{}", descriptor.as_fd().as_raw_fd());
            if let Ok(path) = std::fs::read_link(link) {
                let bytes = range.end - range.start;
                match is_direct {
                    true => pages.record_direct(reader, &path, range.end, now),
                    false => pages.record(reader, &path, Arc::downgrade(&descriptor), range, now),
                }
                lone.record(reader, bytes, now);
            }
        }
        let current = lone.current(pages.sharing_readers(), now);
        *lock(&LONE_READERS) = current;
        for (file, range) in pages.take_unneeded(now) {
            if let Some(file) = file.upgrade() {
                let (start, len) = range.map_or((0, 0), |it| (it.start, it.end - it.start));
                // Advisory only. A length of `None` means up to the end of the file.
                let _ = fadvise(&file, start, NonZeroU64::new(len), Advice::DontNeed);
            }
        }
        thread::sleep(PERIOD);
    }
}

/// The machine's memory, or the control group's limit if that is less.
fn memory_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    let machine = (info.totalram as u64).saturating_mul(info.mem_unit.into());
    let limit = CgroupLimits::read(Path::new("/")).memory_bytes;
    limit.map_or(machine, |limit| limit.min(machine))
}
