//! Prefetches the file ranges that a connection's next response is expected to contain, while the current response is
//! sent and the client processes it. A misprediction costs only the reads, since the bytes of a file never change.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use super::file_read::FileRead;
use crate::net::unsent::{Bounded, ReplyCharge};
use ringmain_base::limits::{FILE_READ_BYTES, PREFETCH_BYTES_PER_CORE_MAX};
use ringmain_io::disk::{DiskFile, Extent};
use ringmain_io::executor::{self, Task};
use ringmain_io::local::Semaphore;

/// Kept low, because the next fetch's lookups queue behind these reads.
const READS_AT_A_TIME: usize = 8;

/// A client may have a second fetch in flight, for other partitions.
const RETAINED_RESPONSES: u64 = 2;
const RETENTION_TIME: Duration = Duration::from_secs(1);

/// The bytes that a connection may prefetch. Bounds the reads that are wasted on an unpredictable client.
#[derive(Debug, Clone, Copy)]
struct Credit(u64);

impl Credit {
    const INITIAL: Self = Self(8 << 20);
    /// A smaller credit is not worth a read.
    const USEFUL_BYTES_MIN: u64 = 1 << 20;

    fn usable_bytes(self) -> u64 {
        self.0 * u64::from(self.0 >= Self::USEFUL_BYTES_MIN)
    }

    fn after_start(self, bytes: u64) -> Self {
        Self(self.0.saturating_sub(bytes))
    }

    /// The credit grows while over four fifths of the prefetched bytes are used. Otherwise it limits wasted reads to
    /// about 1/32 of the bytes sent.
    fn after_response(self, read_bytes: u64, prefetched_bytes: u64) -> Self {
        let bytes = self.0 + read_bytes / 32 + prefetched_bytes + prefetched_bytes / 4;
        Self(bytes.min(PREFETCH_BYTES_PER_CORE_MAX as u64))
    }
}

/// Reads that no response has taken, oldest first, with the number of the response that started them.
struct Untaken<F: DiskFile> {
    reads: RefCell<VecDeque<(u64, FileRead<F>)>>,
    /// Counts for the core only, since it must not keep the connection's next request from starting.
    charge: ReplyCharge,
}

impl<F: DiskFile> Untaken<F> {
    fn change<T>(&self, change: impl FnOnce(&mut VecDeque<(u64, FileRead<F>)>) -> T) -> T {
        let reads = &mut *self.reads.borrow_mut();
        let result = change(reads);
        (self.charge).settle(reads.iter().map(|it| it.1.buffer_bytes()).sum());
        result
    }
}

/// The prefetch state of one connection.
pub struct Prefetch<F: DiskFile> {
    untaken: Rc<Untaken<F>>,
    /// The ranges that the current response predicts, whose reads have not started.
    expected: RefCell<Vec<Extent<F::Shared>>>,
    response: Cell<u64>,
    taken_bytes: Cell<u64>,
    credit: Cell<Credit>,
    in_flight: Semaphore,
    expiry: Cell<Option<Task<()>>>,
}

impl<F: DiskFile> Prefetch<F> {
    pub fn new(connection: &ReplyCharge) -> Self {
        let charge = connection.core_only_charge();
        charge.mark_bounded(Bounded::ReadAhead);
        let reads = RefCell::default();
        Self {
            untaken: Rc::new(Untaken { reads, charge }),
            expected: RefCell::default(),
            response: Cell::new(0),
            taken_bytes: Cell::new(0),
            credit: Cell::new(Credit::INITIAL),
            in_flight: Semaphore::new(READS_AT_A_TIME),
            expiry: Cell::new(None),
        }
    }

    pub(super) fn expect(&self, extents: Vec<Extent<F::Shared>>) {
        self.expected.replace(extents);
    }

    /// Takes the read that contains `position`, narrowed to at most `len` bytes from there.
    pub(super) fn take(&self, file: &F::Shared, position: u64, len: u64) -> Option<FileRead<F>> {
        let has = |it: &(u64, FileRead<F>)| it.1.contains(file, position);
        let at = self.untaken.reads.borrow().iter().position(has)?;
        let (_, mut read) = self.untaken.change(|reads| reads.remove(at))?;
        read.narrow(position, len);
        self.taken_bytes.update(|it| it + read.len());
        Some(read)
    }

    /// Starts prefetching. Call it once the response has started all its own reads.
    pub(super) fn start(&self) {
        let (expected, charge) = (self.expected.take(), &self.untaken.charge);
        if expected.is_empty() {
            return;
        }
        let bytes_max = self.credit.get().usable_bytes();
        let mut remaining_bytes = bytes_max.min(charge.prefetch_capacity() as u64);
        let mut started = Vec::new();
        for extent in &expected {
            let Extent::File {
                file,
                position,
                len,
            } = extent
            else {
                continue;
            };
            let (mut position, end) = (*position, position + len);
            while position < end {
                let has = |it: &(u64, FileRead<F>)| it.1.contains(file, position);
                if let Some(known) = self
                    .untaken
                    .reads
                    .borrow_mut()
                    .iter_mut()
                    .find(|it| has(it))
                {
                    (known.0, position) = (self.response.get(), known.1.end());
                    continue;
                }
                let len = FileRead::<F>::len_from(file, position..end, FILE_READ_BYTES);
                let Some(left) = remaining_bytes.checked_sub(len as u64) else {
                    break;
                };
                let limiter = Some(self.in_flight.clone());
                let Ok(read) = FileRead::start(file, position, len, charge, false, limiter) else {
                    break;
                };
                started.push((self.response.get(), read));
                self.credit.update(|it| it.after_start(len as u64));
                (remaining_bytes, position) = (left, position + len as u64);
            }
        }
        self.untaken.change(|reads| reads.extend(started));
        let untaken = Rc::clone(&self.untaken);
        self.expiry.set(Some(executor::spawn_local(async move {
            executor::sleep(RETENTION_TIME).await;
            untaken.change(VecDeque::clear);
        })));
    }

    /// Ends a response that had `read_bytes` of direct reads. Returns how many of those bytes were prefetched, and the
    /// prefetch limit for the next response.
    pub(super) fn end_response(&self, read_bytes: u64) -> (u64, u64) {
        let (response, taken_bytes) = (self.response.get(), self.taken_bytes.take());
        self.response.set(response + 1);
        self.expected.take();
        let is_recent = |it: &(u64, FileRead<F>)| it.0 + RETAINED_RESPONSES > response;
        self.untaken.change(|reads| reads.retain(is_recent));
        (self.credit).update(|it| it.after_response(read_bytes, taken_bytes));
        (taken_bytes, self.credit.get().usable_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONSE_BYTES: u64 = 50 << 20;

    /// The bytes that are read ahead for 100 responses, if this percentage of them is used.
    fn prefetched_bytes(used_percent: u64) -> u64 {
        let (mut credit, mut all) = (Credit::INITIAL, 0);
        for _ in 0..100 {
            let bytes = credit.usable_bytes();
            credit = credit.after_start(bytes);
            credit = credit.after_response(RESPONSE_BYTES, bytes * used_percent / 100);
            all += bytes;
        }
        all
    }

    #[test]
    fn right_guesses_lead_to_the_limit_and_wrong_ones_waste_little() {
        assert!(prefetched_bytes(95) > 95 * PREFETCH_BYTES_PER_CORE_MAX as u64);
        assert!(prefetched_bytes(0) < 4 * RESPONSE_BYTES);
    }
}
