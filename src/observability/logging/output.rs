//! Writes log lines to stderr. A broker uses a dedicated thread, so that a slow disk or a full pipe stalls neither a
//! core nor the quorum. Lines that do not fit the queue are dropped and counted.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use ringmain_base::log::warn;

const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The assumed size of a line that is not formatted yet.
const DEFERRED_LINE_BYTES: usize = 400;
/// How long an exiting process waits for stderr.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);

static HAS_THREAD: AtomicBool = AtomicBool::new(false);
static QUEUE: Mutex<Queue> = Mutex::new(Queue::new());
static ADDED: Condvar = Condvar::new();
static WRITTEN: Condvar = Condvar::new();

thread_local! {
    /// The original time of the deferred events, set while the log thread logs them.
    static DEFERRED_AT: Cell<Option<Timestamp>> = const { Cell::new(None) };
}

enum Item {
    Line(Vec<u8>),
    Deferred {
        at: Timestamp,
        lines: usize,
        log: Box<dyn FnOnce() + Send>,
    },
}

impl Item {
    fn lines(&self) -> usize {
        match self {
            Self::Line(_) => 1,
            Self::Deferred { lines, .. } => *lines,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Line(line) => line.len(),
            Self::Deferred { lines, .. } => lines * DEFERRED_LINE_BYTES,
        }
    }
}

struct Queue {
    items: VecDeque<Item>,
    /// Includes the item that is being written.
    bytes: usize,
    dropped_lines: usize,
    /// Items since the start.
    added: u64,
    written: u64,
}

impl Queue {
    const fn new() -> Self {
        Self {
            items: VecDeque::new(),
            bytes: 0,
            dropped_lines: 0,
            added: 0,
            written: 0,
        }
    }

    /// A full queue drops everything until it is empty, so that the log has a single gap, with the report of dropped
    /// lines at that point.
    fn offer(&mut self, item: Item) {
        if self.dropped_lines > 0 || self.bytes >= QUEUE_BYTES_MAX {
            self.dropped_lines += item.lines();
        } else {
            self.push(item);
        }
    }

    fn push(&mut self, item: Item) {
        self.bytes += item.bytes();
        self.added += 1;
        self.items.push_back(item);
    }

    fn note_written(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.written += 1;
        if self.items.is_empty() && self.dropped_lines > 0 {
            let lines = std::mem::take(&mut self.dropped_lines);
            self.push(deferred(1, move || {
                warn!(target: "events::log", event = "log_lines_dropped", lines,
                    "stderr was too slow, and lines were dropped; check the program or disk that takes the log");
            }));
        }
    }
}

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn deferred(lines: usize, log: impl FnOnce() + Send + 'static) -> Item {
    Item::Deferred {
        at: Timestamp::now(),
        lines,
        log: Box::new(log),
    }
}

fn enqueue(item: Item) {
    queue().offer(item);
    ADDED.notify_one();
}

fn writes_directly() -> bool {
    !HAS_THREAD.load(Ordering::Relaxed) || DEFERRED_AT.get().is_some()
}

pub(super) fn event_time() -> Timestamp {
    DEFERRED_AT.get().unwrap_or_else(Timestamp::now)
}

/// The subscriber's writer. It is given one whole line at a time.
pub(super) struct Output;

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if writes_directly() {
            io::stderr().write_all(line)?;
        } else {
            enqueue(Item::Line(line.to_vec()));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `log`, which logs about `lines` lines, on the log thread, because formatting thousands would stall the caller.
/// The lines keep their position in the log, and have the time of this call.
pub fn defer(lines: usize, log: impl FnOnce() + Send + 'static) {
    if writes_directly() {
        log();
    } else {
        enqueue(deferred(lines, log));
    }
}

/// Starts the log thread, after which no caller blocks on stderr. The process must call [`flush`] before it exits.
pub fn start_thread() -> io::Result<()> {
    thread::Builder::new()
        .name("log".to_owned())
        .spawn(write_queued)?;
    HAS_THREAD.store(true, Ordering::Relaxed);
    Ok(())
}

fn write_queued() {
    let mut waiting = queue();
    loop {
        let Some(item) = waiting.items.pop_front() else {
            waiting.items.shrink_to(1024);
            waiting = ADDED.wait(waiting).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        drop(waiting);
        let bytes = item.bytes();
        match item {
            // There is nowhere to report a failure.
            Item::Line(line) => drop(io::stderr().write_all(&line)),
            Item::Deferred { at, log, .. } => {
                DEFERRED_AT.set(Some(at));
                log();
                DEFERRED_AT.set(None);
            }
        }
        waiting = queue();
        waiting.note_written(bytes);
        WRITTEN.notify_all();
    }
}

/// Waits until the lines so far are written, but no longer than [`FLUSH_WAIT_MAX`].
pub fn flush() {
    let waiting = queue();
    let added = waiting.added;
    drop(WRITTEN.wait_timeout_while(waiting, FLUSH_WAIT_MAX, |it| it.written < added));
}

/// Writes a line even if the queue is full, and flushes.
pub(super) fn write_last(line: &[u8]) {
    if writes_directly() {
        let _ = io::stderr().write_all(line);
        return;
    }
    queue().push(Item::Line(line.to_vec()));
    ADDED.notify_one();
    flush();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_lines_until_it_is_empty_and_then_reports_them() {
        let mut queue = Queue::new();
        let write_one = |queue: &mut Queue| {
            let bytes = queue.items.pop_front().unwrap().bytes();
            queue.note_written(bytes);
        };
        for _ in 0..3 {
            queue.offer(Item::Line(vec![0; QUEUE_BYTES_MAX / 2]));
        }
        write_one(&mut queue);
        queue.offer(deferred(10, || {}));
        assert_eq!((queue.items.len(), queue.dropped_lines), (1, 11));
        write_one(&mut queue);
        queue.offer(Item::Line(vec![0]));
        let items = queue.items.make_contiguous();
        assert!(matches!(items, [Item::Deferred { .. }, Item::Line(_)]));
        assert_eq!(queue.dropped_lines, 0);
    }
}
