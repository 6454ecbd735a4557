//! Sequential readers, which are recognized by their offsets, and how far ahead of them loads may go.
//!
//! Smaller ranges would also bound the waste, but would multiply fast readers' requests, and not help existing objects.
//!
//! **Invariant:** read-ahead is at most a fifth of what its reader has read since it last lost read-ahead to eviction.
//! So at any read rate, and wherever the reader stops, read-ahead wastes no more than that.

use std::collections::BTreeMap;
use std::time::Duration;

use super::pool::IDLE_MAX;
use crate::keys::Stamp;
use crate::manifest::Cursor;
use ringmain_base::Offset;
use ringmain_storage::log_manager::PartitionKey;

const READ_AHEAD_DIVISOR: u64 = 5;
/// Reads count for about this long, so a steady reader has two seconds of read-ahead.
const HISTORY: Duration = Duration::from_secs(10);
/// Readers that have read within this time share the memory for read-ahead.
const ACTIVE: Duration = Duration::from_secs(2);
const RECOUNT_INTERVAL: Duration = Duration::from_millis(100);
/// A reader that pauses this long counts as slow: it would not return soon after a miss.
const SLOW_PAUSE: Duration = Duration::from_millis(250);
/// Per core. Beyond this, the longest-idle reader is forgotten, and starts again as a new one.
const READERS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Keyed by the next offset after each reader's last read.
    all: BTreeMap<(PartitionKey, Offset), Reader>,
    active: usize,
    recount_at: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The offsets of the last read. The next read may repeat any of them: a response can be throttled, and a share
    /// group takes only a part.
    from: Offset,
    next: Offset,
    /// Where loads can begin for those two offsets, and in which objects.
    pub cursors: [Option<(Stamp, Cursor)>; 2],
    /// Everything from the reader's position up to this offset was loaded for it.
    pub loaded_end: Offset,
    /// The last [`Cursor::needed_bytes`] that was known.
    batch_bytes: u64,
    recent_bytes: u64,
    read_at: Option<Duration>,
    /// The time of the first miss since the last read.
    missed_at: Option<Duration>,
}

impl Readers {
    /// Removes and returns the reader that continues at `offset`, or a new one.
    pub fn take(&mut self, key: PartitionKey, offset: Offset) -> Reader {
        let nearest = self.all.range((key, offset)..).next();
        let id = nearest.and_then(|(id, it)| (id.0 == key && it.from <= offset).then_some(*id));
        id.and_then(|id| self.all.remove(&id)).unwrap_or(Reader {
            from: offset,
            next: offset,
            ..Reader::default()
        })
    }

    /// Readers that reach the same offset are merged.
    pub fn put(&mut self, key: PartitionKey, reader: Reader) {
        if self.all.len() >= READERS_MAX {
            let oldest = self.all.iter().min_by_key(|(_, it)| it.seen_at());
            if let Some(id) = oldest.map(|(id, _)| *id) {
                self.all.remove(&id);
            }
        }
        self.all.insert((key, reader.next), reader);
    }

    /// At least 1.
    pub fn active_count(&mut self, now: Duration) -> usize {
        if now >= self.recount_at {
            let active = self.all.values().filter(|it| now < it.seen_at() + ACTIVE);
            (self.active, self.recount_at) = (active.count(), now + RECOUNT_INTERVAL);
        }
        self.active.max(1)
    }

    pub fn trim(&mut self, now: Duration) {
        self.all.retain(|_, it| now < it.seen_at() + IDLE_MAX);
    }
}

impl Reader {
    pub fn read_ahead_bytes(&self, now: Duration) -> u64 {
        self.recent_bytes_at(now) / READ_AHEAD_DIVISOR
    }

    /// Records that the reader has received the batches between two cursors.
    pub fn handle_read(
        &mut self,
        object: Stamp,
        [start, end]: [Cursor; 2],
        from: Offset,
        now: Duration,
    ) {
        self.recent_bytes = self.recent_bytes_at(now);
        (self.read_at, self.missed_at) = (Some(now), None);
        if end.offset > self.next {
            let former = self.cursors[1].filter(|it| it.0 == object);
            let new_from = former.map_or(0, |it| it.1.position).max(start.position);
            self.recent_bytes += end.position.saturating_sub(new_from);
            (self.from, self.next) = (from, end.offset);
            self.cursors = [Some((object, start)), Some((object, end))];
        }
    }

    /// Called when `offset` is neither cached nor being loaded. If it was evicted, the read-ahead is reset.
    pub fn handle_absent(&mut self, offset: Offset) {
        if offset < self.loaded_end {
            (self.recent_bytes, self.loaded_end) = (0, offset);
        }
    }

    /// How much to load from `start`. If `wanted_bytes` would probably end inside the first batch, only its header is
    /// loaded first: a part of a batch may be evicted while the rest waits for memory.
    pub fn plan_load(&mut self, start: Cursor, wanted_bytes: u64) -> u64 {
        match start.needed_bytes {
            0 if self.batch_bytes > wanted_bytes => return 0,
            0 => {}
            known => self.batch_bytes = known,
        }
        wanted_bytes
    }

    /// Returns since when the reader has waited, if it is slow or its read rate is not known yet.
    pub fn handle_miss(&mut self, now: Duration) -> Option<Duration> {
        let since = *self.missed_at.get_or_insert(now);
        let is_slow = self.read_at.is_none_or(|it| since >= it + SLOW_PAUSE);
        is_slow.then_some(since)
    }

    fn seen_at(&self) -> Duration {
        self.missed_at.or(self.read_at).unwrap_or_default()
    }

    fn recent_bytes_at(&self, now: Duration) -> u64 {
        let pause = now.saturating_sub(self.read_at.unwrap_or(now));
        (self.recent_bytes as f64 * HISTORY.div_duration_f64(HISTORY + pause)) as u64
    }
}
