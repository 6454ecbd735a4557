//! Finds the connections that catch up quickly and share no partition with another. The page cache saves them no read,
//! and direct reads cost less than filling it.
//!
//! Direct reads are about 1.6 times as fast. A reader still starts with splices, because the consumers that start
//! together with it are not yet known.
//!
//! The records of a direct read are copied to the socket. `vmsplice` does not say when its pages are free again, and
//! `SEND_ZC` copies on loopback, so its gain cannot be measured there.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::time::Instant;

use super::shared_pages::{GRACE, READER_IDLE_MAX};

/// The minimum per window of [`GRACE`]. A slower reader would hold the memory of its reads for too long.
const WINDOW_BYTES_MIN: u64 = 16 << 20;

/// A reader that reads this much at this rate is lone immediately. The disk is then fast enough to serve later readers
/// too.
const FAST_BYTES_MIN: u64 = 64 << 20;
const FAST_BYTES_PER_SECOND: f64 = 400e6;

#[derive(Default)]
pub(super) struct LoneReaders(HashMap<SocketAddr, Window>);

struct Window {
    start: Instant,
    bytes: u64,
    is_shared: bool,
    is_lone: bool,
}

impl LoneReaders {
    pub fn record(&mut self, reader: SocketAddr, bytes: u64, now: Instant) {
        let new = |is_lone| Window {
            start: now,
            bytes: 0,
            is_shared: false,
            is_lone,
        };
        let window = self.0.entry(reader).or_insert(new(false));
        if now >= window.start + GRACE {
            *window = new(!window.is_shared && window.bytes >= WINDOW_BYTES_MIN);
        }
        window.bytes += bytes;
        let fast_bytes = FAST_BYTES_PER_SECOND * (now - window.start).as_secs_f64();
        window.is_lone |= !window.is_shared && window.bytes > FAST_BYTES_MIN.max(fast_bytes as u64);
    }

    /// Returns the lone readers, and forgets readers that have stopped. `sharing` are the readers that the page cache
    /// serves now.
    pub fn current(
        &mut self,
        sharing: impl IntoIterator<Item = SocketAddr>,
        now: Instant,
    ) -> HashSet<SocketAddr> {
        for reader in sharing {
            if let Some(window) = self.0.get_mut(&reader) {
                (window.is_shared, window.is_lone) = (true, false);
            }
        }
        self.0.retain(|_, it| now < it.start + READER_IDLE_MAX);
        let lone = self.0.iter().filter(|it| it.1.is_lone);
        lone.map(|it| *it.0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_is_lone_while_it_is_fast_and_shares_no_partition() {
        let [fast, slow] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (mut readers, start) = (LoneReaders::default(), Instant::now());
        let mut read = |windows: u32, sharing: Option<SocketAddr>| {
            let now = start + GRACE * windows;
            readers.record(fast, WINDOW_BYTES_MIN, now);
            readers.record(slow, WINDOW_BYTES_MIN - 1, now);
            Vec::from_iter(readers.current(sharing, now))
        };
        assert_eq!(read(0, None), []);
        assert_eq!(read(1, None), [fast]);
        assert_eq!(read(2, Some(fast)), []);
        assert_eq!(read(3, None), []);
        assert_eq!(read(4, None), [fast]);
        let later = start + GRACE * 4 + READER_IDLE_MAX;
        assert!(readers.current(None, later).is_empty());
    }

    #[test]
    fn a_very_fast_reader_is_lone_before_its_first_window_ends() {
        let reader = SocketAddr::from(([127, 0, 0, 1], 1));
        for (milliseconds, is_shared, is_lone) in
            [(100, false, true), (100, true, false), (200, false, false)]
        {
            let (mut readers, start) = (LoneReaders::default(), Instant::now());
            readers.record(reader, FAST_BYTES_MIN, start);
            assert!(
                readers
                    .current(is_shared.then_some(reader), start)
                    .is_empty()
            );
            let now = start + std::time::Duration::from_millis(milliseconds);
            readers.record(reader, 1, now);
            assert_eq!(readers.current(None, now).contains(&reader), is_lone);
        }
    }
}
