//! Which piece of background I/O may start. Pure: the time is an argument.
//!
//! Each class has a queue and a virtual time: the time that its pieces took, divided by its share. The waiting class
//! with the lowest virtual time goes next, so none starves.

use std::collections::VecDeque;
use std::time::Duration;

use super::volume::Volume;
use super::window::{PIECE_BYTES, Window};
use ringmain_base::io_class::{ClassUsage, IoClass, Shares};
use ringmain_base::limits::PIPE_BYTES;

/// Limits scheduled writes in flight during small commits, regardless of the window, because each commit's fsync
/// flushes them too.
const WRITE_BYTES_MAX: usize = 2 * PIECE_BYTES;

const FETCH_PAUSE_MAX: Duration = Duration::from_millis(30);

#[derive(Debug, Clone, Copy)]
pub(super) struct Piece {
    pub class: IoClass,
    /// 0 for an fsync. For a deletion, the bytes that it frees.
    pub bytes: usize,
    pub(crate) is_write: bool,
}

impl Piece {
    /// Returns the bytes that the piece counts against the window.
    fn weight(self) -> usize {
        match self.bytes == 0 || self.class == IoClass::Deletion {
            true => PIECE_BYTES,
            false => self.bytes,
        }
    }

    fn is_write_back(self) -> bool {
        self.is_write && self.class == IoClass::WriteBack
    }

    fn is_fetch(self) -> bool {
        !self.is_write && self.class == IoClass::CatchUp
    }

    fn write_weight(self) -> usize {
        if self.is_write { self.weight() } else { 0 }
    }
}

/// Identifies a queued piece. Tickets increase within a class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(IoClass, u64);

#[derive(Debug)]
pub(super) struct Running {
    pub piece: Piece,
    since: Duration,
    /// Whether the piece counts against the window.
    pub is_scheduled: bool,
    /// The piece's contribution to the writes in flight during small commits. Urgent pieces count too.
    contending_bytes: usize,
}

#[derive(Debug)]
pub(super) enum Start {
    Now(Running),
    /// The piece is next, after this pause.
    After(Duration),
    /// The piece must wait until [`Rules::take_next`] returns its ticket.
    Behind,
}

#[derive(Debug, Default)]
struct Class {
    waiting: VecDeque<(Ticket, Piece)>,
    running_count: usize,
    share: u32,
    virtual_time: Duration,
    usage: ClassUsage,
    /// The time up to which `usage` is counted.
    counted_until: Duration,
}

impl Class {
    fn usage(&self, now: Duration) -> ClassUsage {
        let passed = now.saturating_sub(self.counted_until);
        ClassUsage {
            bytes: self.usage.bytes,
            busy: self.usage.busy + passed * u32::from(self.running_count > 0),
            waited: self.usage.waited + passed * u32::from(!self.waiting.is_empty()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    window: Window,
    pub(super) volume: Volume,
    /// The number of fetch reads in flight, and when the last one ended.
    fetch_reads: (usize, Option<Duration>),
    /// When write-back may write again.
    write_back_at: Duration,
    classes: [Class; IoClass::ALL.len()],
    ticket_count: u64,
    /// The virtual time of the class that was served last.
    virtual_time: Duration,
    /// The weights of the scheduled pieces in flight, and of the writes among them.
    in_flight: usize,
    writes_in_flight: usize,
    /// See [`Running::contending_bytes`].
    contending_bytes: usize,
    peak_writes: usize,
    /// The start of the current uninterrupted burst of scheduled pieces, and its total weight.
    burst: (Duration, usize),
    resume_at: Duration,
    /// When a piece of any kind last ended.
    last_end: Duration,
    /// The piece that has already been notified that it is next.
    notified: Option<Ticket>,
}

impl Rules {
    pub(super) fn is_contended(&self, now: Duration) -> bool {
        self.window.is_contended(now)
    }

    /// Sized so that two reads fit the window, and the next is in flight when one ends.
    pub(super) fn read_bytes_max(&self, now: Duration) -> Option<usize> {
        let bytes = 1 << (self.window.bytes() / 2).max(PIECE_BYTES).ilog2();
        (self.is_contended(now) && bytes < PIPE_BYTES).then_some(bytes)
    }

    /// Whether fetches are reading from the disk, or did so within the time that a client takes to send its next fetch.
    pub(super) fn has_fetches(&self, now: Duration) -> bool {
        let (count, last_end) = self.fetch_reads;
        count > 0 || last_end.is_some_and(|it| now < it + FETCH_PAUSE_MAX)
    }

    pub(super) fn usage(&self, now: Duration) -> Vec<ClassUsage> {
        self.classes.iter().map(|it| it.usage(now)).collect()
    }

    pub(super) fn peak_write_bytes(&self) -> u64 {
        self.peak_writes as u64
    }

    pub(super) fn note_commit(&mut self, now: Duration, bytes: usize, took: Duration) {
        let is_idle = self.classes.iter().all(|it| it.running_count == 0);
        let was_alone = is_idle && self.last_end + took <= now;
        let is_limited = self.volume.advice().is_limited;
        (self.window).note_commit(now, bytes, took, was_alone, is_limited);
    }

    pub(super) fn note_written(&mut self, bytes: usize) {
        self.window.interval.written_bytes += bytes as u64;
    }

    pub(super) fn enqueue(&mut self, now: Duration, piece: Piece, shares: Shares) -> Ticket {
        self.ticket_count += 1;
        let (ticket, virtual_time) = (Ticket(piece.class, self.ticket_count), self.virtual_time);
        let class = self.class(now, piece.class);
        class.share = shares.0[piece.class as usize];
        // A class accumulates no credit while it is idle.
        class.virtual_time = class.virtual_time.max(virtual_time);
        class.waiting.push_back((ticket, piece));
        ticket
    }

    /// Removes and returns the ticket's piece, unless it has started.
    pub(super) fn dequeue(&mut self, now: Duration, ticket: Ticket) -> Option<Piece> {
        let waiting = &mut self.class(now, ticket.0).waiting;
        let at = waiting.binary_search_by_key(&ticket, |it| it.0).ok()?;
        waiting.remove(at).map(|it| it.1)
    }

    pub(super) fn start(&mut self, now: Duration, ticket: Ticket) -> Start {
        let is_contended = self.is_contended(now);
        if is_contended && self.next(now) != Some(ticket) {
            self.notified.take_if(|it| *it == ticket);
            return Start::Behind;
        }
        if is_contended && now < self.resume_at {
            (self.notified, self.window.interval.was_limiting) = (Some(ticket), true);
            return Start::After(self.resume_at - now);
        }
        let first = self.classes[ticket.0 as usize].waiting.front();
        let is_paced = is_contended && first.is_some_and(|it| it.1.is_write_back());
        if is_paced && now < self.write_back_at {
            self.notified = Some(ticket);
            return Start::After(self.write_back_at - now);
        }
        let Some(piece) = self.dequeue(now, ticket) else {
            return Start::Behind;
        };
        let mut running = self.bypass(now, piece);
        if is_contended {
            running.is_scheduled = true;
            self.virtual_time = self.classes[piece.class as usize].virtual_time;
            if self.in_flight == 0 {
                self.burst = (now, 0);
            }
            if is_paced {
                // The pause is charged too, so that other classes overtake write-back during it.
                let time = self.volume.write_back_time(piece.bytes);
                let class = &mut self.classes[piece.class as usize];
                class.virtual_time += time / class.share.max(1);
                self.write_back_at = now + time;
            }
            self.burst.1 += piece.weight();
            self.in_flight += piece.weight();
            self.writes_in_flight += piece.write_weight();
            // A reader without read-ahead never queues a second piece, but would use larger pieces with a larger
            // window.
            self.window.interval.was_limiting |= 4 * self.in_flight > self.window.bytes();
        }
        Start::Now(running)
    }

    pub(super) fn bypass(&mut self, now: Duration, piece: Piece) -> Running {
        let (class, bytes) = (self.class(now, piece.class), piece.bytes as u64);
        class.running_count += 1;
        class.usage.bytes += bytes;
        self.fetch_reads.0 += usize::from(piece.is_fetch());
        if piece.is_write_back() {
            self.volume.note_write_back(piece.bytes);
        }
        let interval = &mut self.window.interval;
        let (is_deletion, weight) = (piece.class == IoClass::Deletion, piece.weight() as u64);
        interval.scheduled_write_bytes += bytes * u64::from(piece.is_write && !is_deletion);
        interval.background_bytes += weight * u64::from(piece.class != IoClass::Recycling);
        let contending_bytes = piece.write_weight() * usize::from(self.is_contended(now));
        self.contending_bytes += contending_bytes;
        self.peak_writes = self.peak_writes.max(self.contending_bytes);
        Running {
            contending_bytes,
            piece,
            since: now,
            is_scheduled: false,
        }
    }

    pub(super) fn finish(&mut self, now: Duration, running: &Running) {
        self.last_end = now;
        if running.piece.is_fetch() {
            self.fetch_reads = (self.fetch_reads.0 - 1, Some(now));
        }
        self.contending_bytes -= running.contending_bytes;
        let class = self.class(now, running.piece.class);
        class.running_count -= 1;
        if running.is_scheduled {
            class.virtual_time += now.saturating_sub(running.since) / class.share.max(1);
            self.in_flight -= running.piece.weight();
            self.writes_in_flight -= running.piece.write_weight();
            if self.in_flight == 0 {
                self.resume_at = now + self.window.pause(now.saturating_sub(self.burst.0));
            }
        }
    }

    /// Returns the next piece to wake, unless it was already notified.
    pub(super) fn take_next(&mut self, now: Duration) -> Option<Ticket> {
        let next = self.next(now);
        next.filter(|_| std::mem::replace(&mut self.notified, next) != next)
    }

    /// Smaller pieces do not overtake one that does not fit, except that reads overtake a write that waits for other
    /// writes.
    fn next(&self, now: Duration) -> Option<Ticket> {
        let first_of = |is_wanted: &dyn Fn(Piece) -> bool| {
            let firsts = self.classes.iter().filter_map(|class| {
                let (ticket, piece) = *class.waiting.front()?;
                is_wanted(piece).then_some((class.virtual_time, ticket, piece))
            });
            firsts.min_by_key(|it| (it.0, it.1.1))
        };
        let (_, mut ticket, mut piece) = first_of(&|_| true)?;
        if !self.is_contended(now) {
            return Some(ticket);
        }
        let writes = self.writes_in_flight;
        if piece.is_write && writes > 0 && writes + piece.weight() > WRITE_BYTES_MAX {
            (_, ticket, piece) = first_of(&|it| !it.is_write)?;
        }
        // If the window is below one piece, the disk must become idle for the pause to begin.
        let (used, bytes_max) = match self.window.bytes() {
            bytes if bytes < PIECE_BYTES => (self.burst.1, PIECE_BYTES),
            bytes => (self.in_flight, bytes),
        };
        (self.in_flight == 0 || used + piece.weight() <= bytes_max).then_some(ticket)
    }

    /// Returns the class, with its usage updated to `now`.
    fn class(&mut self, now: Duration, class: IoClass) -> &mut Class {
        let class = &mut self.classes[class as usize];
        (class.usage, class.counted_until) = (class.usage(now), now);
        class
    }
}
