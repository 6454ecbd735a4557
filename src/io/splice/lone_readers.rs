//! Finds the connections that catch up quickly and share no partition with another. The page cache saves them no read,
//! and direct reads cost less than filling it.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::time::Instant;

use super::shared_pages::{GRACE, READER_IDLE_MAX};

/// In a window of [`GRACE`]. A slower reader would hold the memory of its reads for long.
const WINDOW_BYTES_MIN: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct LoneReaders(HashMap<SocketAddr, Window>);

struct Window {
    start: Instant,
    bytes: u64,
    is_shared: bool,
    /// By the last window.
    is_lone: bool,
}

impl LoneReaders {
    /// `sharing` are all readers of the partition, with this one.
    pub fn record(&mut self, reader: SocketAddr, bytes: u64, sharing: &[SocketAddr], now: Instant) {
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
        for reader in sharing.iter().filter(|_| sharing.len() > 1) {
            if let Some(window) = self.0.get_mut(reader) {
                (window.is_shared, window.is_lone) = (true, false);
            }
        }
    }

    /// Also forgets those that have stopped.
    pub fn current(&mut self, now: Instant) -> HashSet<SocketAddr> {
        self.0.retain(|_, it| now < it.start + READER_IDLE_MAX);
        let lone = self.0.iter().filter(|it| it.1.is_lone);
        lone.map(|it| *it.0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_is_lone_while_it_is_fast_and_nobody_reads_its_partitions() {
        let [fast, slow, late] = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (mut readers, start) = (LoneReaders::default(), Instant::now());
        let mut read = |windows: u32, sharing: &[SocketAddr]| {
            let now = start + GRACE * windows;
            readers.record(fast, WINDOW_BYTES_MIN, &[fast], now);
            readers.record(slow, WINDOW_BYTES_MIN - 1, &[slow], now);
            readers.record(late, 0, sharing, now);
            Vec::from_iter(readers.current(now))
        };
        assert_eq!(read(0, &[late]), []);
        assert_eq!(read(1, &[late]), [fast]);
        assert_eq!(read(2, &[late, fast]), []);
        assert_eq!(read(3, &[late]), []);
        assert_eq!(read(4, &[late]), [fast]);
        assert!(
            readers
                .current(start + GRACE * 4 + READER_IDLE_MAX)
                .is_empty()
        );
    }
}
