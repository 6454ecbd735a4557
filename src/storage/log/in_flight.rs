//! Limits the segment writes that a core has in flight.

use std::cell::Cell;

use ringmain_io::local::{Permit, Semaphore};

/// Enough bytes in flight to keep a device busy.
const BYTES_MAX: usize = 8 << 20;

/// While the commit log is active, each byte counts this many times, because commit groups queue behind the writes in
/// flight. That leaves 2 MiB; both 1 and 4 MiB worsen small producers' p99.
const WEIGHT_BESIDE_GROUPS: usize = 4;

/// The commit log counts as idle once this many bytes have gone to segments since its last commit group. It writes one
/// group a second even if all appends are large. The higher limit that then applies helps bulk loads.
const REST_BYTES: usize = 32 << 20;

#[derive(Debug)]
pub struct InFlight {
    free: Semaphore,
    /// How many groups the commit log had written at the last write.
    groups: Cell<u64>,
    bytes_since_group: Cell<usize>,
}

impl Default for InFlight {
    fn default() -> Self {
        Self {
            free: Semaphore::new(BYTES_MAX),
            groups: Cell::default(),
            bytes_since_group: Cell::default(),
        }
    }
}

impl InFlight {
    /// Resolves when a write of `bytes` may begin. The caller holds the permit until the write ends. `groups` is the
    /// number of commit groups written so far.
    pub(crate) async fn begin(&self, bytes: usize, groups: u64) -> Permit {
        if self.groups.replace(groups) != groups {
            self.bytes_since_group.set(0);
        }
        let since_group = self.bytes_since_group.get().saturating_add(bytes);
        self.bytes_since_group.set(since_group);
        let weight = match since_group > REST_BYTES {
            true => 1,
            false => WEIGHT_BESIDE_GROUPS,
        };
        self.free.acquire(bytes.saturating_mul(weight)).await
    }

    /// Returns the multiplier for the write size. A large write saves fsyncs, but would delay a commit group.
    pub(crate) fn write_factor(&self, groups: u64) -> usize {
        let is_resting = self.groups.get() == groups && self.bytes_since_group.get() > REST_BYTES;
        if is_resting { WEIGHT_BESIDE_GROUPS } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    const WRITE_BYTES: usize = 2 << 20;

    /// Returns how many writes can begin while none completes.
    fn begun_at_once(in_flight: &InFlight, groups: u64) -> usize {
        let mut begun = Vec::new();
        while let Some(permit) = block_on(poll_once(pin!(in_flight.begin(WRITE_BYTES, groups)))) {
            begun.push(permit);
        }
        begun.len()
    }

    #[test]
    fn more_is_in_flight_while_the_commit_log_is_idle() {
        let in_flight = InFlight::default();
        assert_eq!(begun_at_once(&in_flight, 1), 1);
        for _ in 0..REST_BYTES / WRITE_BYTES {
            drop(block_on(in_flight.begin(WRITE_BYTES, 1)));
        }
        assert_eq!([1, 2].map(|groups| in_flight.write_factor(groups)), [4, 1]);
        assert_eq!(begun_at_once(&in_flight, 1), 4);
        assert_eq!(begun_at_once(&in_flight, 2), 1, "a group was written");
    }
}
