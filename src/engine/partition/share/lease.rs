//! Keeps a [`Window`] stored at its group's coordinator, and says when it may deliver.
//!
//! Each write has the whole state and a serial number, so one that fails or is overtaken is simply superseded, and
//! locks outlast a coordinator's failover. An acknowledgement is confirmed when a write that contains it is committed.
//!
//! A committed write also proves that no other leader had loaded the state when it was sent. That is a lease: a leader
//! delivers for [`LEASE`] after it, and its successor waits as long after its load.
//!
//! **Invariant:** a request that arrives after an acknowledgement was confirmed never gets that record, not even from a
//! deposed leader that does not know it yet.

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
    /// Of the window as it is.
    serial: u64,
    committed_serial: u64,
    /// The last write that was begun.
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

    /// Asks for a write of the window as it is now. Returns the serial number for [`Self::is_committed`].
    pub fn request_write(&mut self) -> u64 {
        self.serial = self.sent_serial + 1;
        self.serial
    }

    /// That of the window as it is now.
    pub fn serial(&self) -> u64 {
        self.serial
    }

    /// A copy for another core. This one must not change any more, and may finish its write: the copy's supersede it.
    pub fn hand_over(&self) -> Self {
        let mut copy = self.clone();
        copy.sent_serial += 1 << 32;
        copy.request_write();
        copy
    }

    pub fn is_committed(&self, serial: u64) -> bool {
        serial <= self.committed_serial
    }

    pub fn is_clean(&self) -> bool {
        self.is_committed(self.serial)
    }

    /// Whether a write is requested that was not begun yet.
    pub fn has_unsent(&self) -> bool {
        self.serial > self.sent_serial
    }

    /// The next write, if one is due. Call it again after a failure.
    pub fn begin_write(&mut self, now: Duration) -> Option<(Write, StateRequest)> {
        if self.is_clean() {
            return None;
        }
        // A retry may have other contents, so it gets a number of its own.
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

    pub fn end_write(&mut self, write: Write) {
        self.committed_serial = self.committed_serial.max(write.serial);
        self.confirmed_at = self.confirmed_at.max(Some(write.sent_at));
    }

    /// Whether a write that was sent at `since` or later is committed. If none is in flight either, one is requested.
    fn confirm_since(&mut self, since: Duration) -> bool {
        let is_confirmed = self.confirmed_at.is_some_and(|it| it >= since);
        if !is_confirmed && (self.is_clean() || self.sent_at < since) {
            self.request_write();
        }
        is_confirmed
    }

    /// Whether the window can tell a request that there are no records. Only a write finds out that the group was reset.
    pub fn is_current(&mut self, session_grown_at: Duration, asked_at: Duration) -> bool {
        self.confirm_since(session_grown_at.max(asked_at.saturating_sub(RESET_CHECK_INTERVAL)))
    }

    /// Whether a request that has arrived at `asked_at` may acquire records.
    pub fn may_deliver(&mut self, asked_at: Duration, now: Duration) -> bool {
        (self.confirm_since(asked_at.saturating_sub(LEASE)) && now > self.usable_at)
            || flaw!(NoShareLease)
    }

    pub fn usable_at(&self) -> Duration {
        self.usable_at
    }
}
