//! Persists a [`Window`] at its group's coordinator, and decides when it may deliver records.
//!
//! Each write has the whole state and a serial number, so one that fails or is overtaken is simply superseded, and
//! locks outlast a coordinator's failover. An acknowledgement is confirmed when a write that contains it is committed.
//!
//! A committed write also proves that no other leader had loaded the state when the write was sent. This acts as a
//! lease: a leader delivers for [`LEASE`] after sending the write, and its successor waits that long after loading the
//! state.
//!
//! **Invariant:** a request that arrives after an acknowledgement was confirmed never gets that record, not even from a
//! deposed leader that has not yet learned of its replacement.

use std::time::Duration;

use super::window::Window;
use ringmain_base::Offset;
use ringmain_coordinator::share::state::{Fence, Snapshot, StateRequest, StoredPartition};

pub(crate) const LEASE: Duration = Duration::from_millis(500);

/// How long a leader without records to deliver may miss a reset of its group.
const RESET_CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct Leased {
    pub window: Window,
    fence: Fence,
    /// The serial number of the window's current state.
    serial: u64,
    committed_serial: u64,
    /// The serial number of the last write that was started.
    sent_serial: u64,
    sent_at: Duration,
    /// When the last committed write was sent.
    confirmed_at: Option<Duration>,
    /// When the former leader's lease ends.
    usable_at: Duration,
}

/// A write in flight.
#[derive(Debug, Clone, Copy)]
pub struct Write {
    serial: u64,
    sent_at: Duration,
}

impl Leased {
    /// `first_start` is for a partition without a stored start offset. It is committed before any delivery.
    pub fn new(
        fence: Fence,
        stored: &StoredPartition,
        first_start: Offset,
        log_end: Offset,
        now: Duration,
    ) -> Self {
        let has_predecessor = stored.fence.is_some() && stored.snapshot.is_some();
        let first = Snapshot::at(first_start);
        Self {
            window: Window::load(stored.snapshot.as_ref().unwrap_or(&first), log_end),
            fence,
            serial: 1,
            committed_serial: 0,
            sent_serial: 0,
            sent_at: Duration::ZERO,
            confirmed_at: None,
            usable_at: if has_predecessor { now + LEASE } else { now },
        }
    }

    /// Requests a write of the window's current state. Returns the serial number for [`Self::is_committed`].
    pub(crate) fn request_write(&mut self) -> u64 {
        self.serial = self.sent_serial + 1;
        self.serial
    }

    /// The serial number of the window's current state.
    pub(crate) fn serial(&self) -> u64 {
        self.serial
    }

    /// Returns a copy for another core. The original must no longer change, but may finish its write, which the copy's
    /// writes supersede.
    pub(crate) fn hand_over(&self) -> Self {
        let mut copy = self.clone();
        copy.sent_serial += 1 << 32;
        copy.request_write();
        copy
    }

    pub(crate) fn is_committed(&self, serial: u64) -> bool {
        serial <= self.committed_serial
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.is_committed(self.serial)
    }

    /// Whether a requested write has not been started yet.
    pub(crate) fn has_unsent(&self) -> bool {
        self.serial > self.sent_serial
    }

    /// Starts the next write, if there are uncommitted changes. Call it again after a failure.
    pub(crate) fn begin_write(&mut self, now: Duration) -> Option<(Write, StateRequest)> {
        if self.is_clean() {
            return None;
        }
        // A retry may have different contents, so it gets its own serial number.
        self.sent_serial = self.request_write();
        self.sent_at = now;
        let request = StateRequest {
            fence: self.fence,
            write: Some((self.serial, self.window.snapshot())),
        };
        Some((
            Write {
                serial: self.serial,
                sent_at: now,
            },
            request,
        ))
    }

    pub(crate) fn end_write(&mut self, write: Write) {
        self.committed_serial = self.committed_serial.max(write.serial);
        self.confirmed_at = self.confirmed_at.max(Some(write.sent_at));
    }

    /// Whether a write that was sent at or after `since` is committed. If not, and no such write is in flight, requests
    /// one.
    fn confirm_since(&mut self, since: Duration) -> bool {
        let is_confirmed = self.confirmed_at.is_some_and(|it| it >= since);
        if !is_confirmed && (self.is_clean() || self.sent_at < since) {
            self.request_write();
        }
        is_confirmed
    }

    /// Whether the window is fresh enough to report that there are no records. Only a write detects that the group was
    /// reset.
    pub(crate) fn is_current(
        &mut self,
        session_grown_at: Duration,
        requested_at: Duration,
    ) -> bool {
        self.confirm_since(session_grown_at.max(requested_at.saturating_sub(RESET_CHECK_INTERVAL)))
    }

    /// Whether a request that has arrived at `requested_at` may acquire records.
    pub(crate) fn may_deliver(&mut self, requested_at: Duration, now: Duration) -> bool {
        (self.confirm_since(requested_at.saturating_sub(LEASE)) && now > self.usable_at)
            || flaw!(NoShareLease)
    }

    pub(crate) fn usable_at(&self) -> Duration {
        self.usable_at
    }
}
