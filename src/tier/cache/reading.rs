//! A consumer's read. A miss loads the requested data plus the consumer's read-ahead: part of a range for a slow
//! consumer, and whole ranges, several at a time, for a fast one.
//!
//! A seek also downloads the start of its range, and a range with compaction gaps is loaded to its end.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;

use super::pool::{Id, Item, State};
use super::readers::Reader;
use super::{Cache, CacheHost, Demand, Load, range_id, weighed};
use crate::keys::Place;
use crate::manifest::{BatchRange, Batches, Cursor, Manifest, Meta, Object};
use crate::store::StoreError;
use ringmain_base::Offset;
use ringmain_base::time::monotonic_now;

/// Per reader, however small the ranges are.
const RANGES_AHEAD_MAX: usize = 16;
/// The memory holds the misses of at least this many readers, unless their batches are larger.
const MISSES_MIN: usize = 8;

#[derive(Debug, Clone, Copy)]
pub struct RemoteRead {
    pub offset: Offset,
    pub visible_end: Offset,
    /// Read-ahead ends here.
    pub local_start: Offset,
    pub bytes_max: usize,
    pub at_least_one: bool,
    /// The consumer's usual read size, even if this response has less space.
    pub load_bytes: usize,
}

pub enum Found {
    /// Whole batches up to `end`; none if the limits allow none.
    Batches {
        bytes: Bytes,
        end: Offset,
        meta: Arc<Meta>,
    },
    /// There are no records below this offset.
    Gap(Offset),
    /// Has the time of the miss, if the reader is slow and a request to the object store has started.
    Loading(Option<Duration>),
}

/// One read in progress.
struct Reading<'a, H> {
    cache: &'a Cache<H>,
    place: &'a Place,
    request: RemoteRead,
    reader: Reader,
    /// This reader's part of the read-ahead memory.
    read_ahead_bytes_max: u64,
    now: Duration,
}

/// The range that a read begins in.
struct Target<'a> {
    manifest: &'a Arc<Manifest>,
    object: &'a Object,
    range: BatchRange,
    first: Cursor,
}

impl<H: CacheHost> Cache<H> {
    /// `manifest` is `None` while it is being loaded.
    pub fn read(
        &self,
        place: &Place,
        manifest: Option<&Arc<Manifest>>,
        request: RemoteRead,
    ) -> Result<Found, StoreError> {
        let now = monotonic_now();
        let active = self.readers.borrow_mut().active_count(now);
        let reader = self.readers.borrow_mut().take(place.key, request.offset);
        let mut reading = Reading {
            cache: self,
            place,
            request,
            reader,
            read_ahead_bytes_max: (self.batches.read_ahead_bytes_max() / active) as u64,
            now,
        };
        let found = match manifest {
            Some(manifest) => reading.run(manifest),
            None => Ok(reading.miss(true)),
        };
        self.readers.borrow_mut().put(place.key, reading.reader);
        found
    }
}

impl<H: CacheHost> Reading<'_, H> {
    fn run(&mut self, manifest: &Arc<Manifest>) -> Result<Found, StoreError> {
        let (cache, offset) = (self.cache, self.request.offset);
        let Some(object) = manifest.objects_from(offset).first() else {
            return Ok(self.miss(true));
        };
        if offset < object.base {
            return Ok(Found::Gap(object.base));
        }
        let Some(meta) = cache.meta(self.place, object, Demand::Now)? else {
            return Ok(self.miss(true));
        };
        let (earlier, later) = meta.ranges.split_at(meta.range_at(offset));
        let Some(&range) = later.first() else {
            cache.release_meta(self.place, object);
            return Ok(Found::Gap(object.end));
        };
        let target = Target {
            manifest,
            object,
            range,
            first: Cursor::first(&range, earlier.last().map_or(object.base, |it| it.end)),
        };
        let parts = self.parts(&target);
        let loaded = parts
            .iter()
            .filter_map(|(id, part)| Some((*id, part.as_deref()?)));
        let hits = loaded.filter(|it| it.1.contains(offset));
        if let Some((id, part)) = hits.max_by_key(|it| it.1.end()) {
            let (bytes, end) = self.deliver(&target, id, part);
            return Ok(Found::Batches { bytes, end, meta });
        }
        let id = self.load(&target, &parts)?;
        Ok(self.miss(cache.batches.state(id) == Some(State::Loading)))
    }

    fn miss(&mut self, has_memory: bool) -> Found {
        Found::Loading(self.reader.handle_miss(self.now).filter(|_| has_memory))
    }

    fn read_ahead_bytes(&self) -> u64 {
        (self.reader.read_ahead_bytes(self.now)).min(self.read_ahead_bytes_max)
    }

    /// The entries within the range, with their batches unless they are being loaded or have failed.
    fn parts(&self, target: &Target<'_>) -> Vec<(Id, Option<Arc<Batches>>)> {
        let at = |position| {
            (
                self.place.key,
                target.object.stamp,
                Item::Batches(position, 0),
            )
        };
        let (span, entries) = (target.range.span(), self.cache.batches.entries.borrow());
        let within = entries.range(at(span.start)..at(span.end));
        within.map(|(id, it)| (*id, it.loaded())).collect()
    }

    fn deliver(&mut self, target: &Target<'_>, id: Id, part: &Batches) -> (Bytes, Offset) {
        let (request, pool) = (self.request, &self.cache.batches);
        let visible = (request.offset, request.visible_end);
        let (bytes, end) = part.select(visible, request.bytes_max, request.at_least_one);
        if bytes.is_empty() {
            return (Bytes::new(), end);
        }
        let cursors = [part.cursor_at(request.offset), part.cursor_at(end)];
        self.reader
            .handle_read(target.object.stamp, cursors, request.offset, self.now);
        self.reader.loaded_end = self.reader.loaded_end.max(part.end().offset);
        let state = match part.remainder() {
            _ if part.contains(end) => State::Unread,
            [] => State::Passed,
            _ => State::Remainder,
        };
        pool.set_state(id, state, self.now);
        if part.end().offset >= target.range.end {
            self.read_ahead(target, cursors[1].position);
        }
        if end >= target.object.end {
            self.cache.release_meta(self.place, target.object);
        }
        // A copy, or a slow consumer would keep the whole entry in memory, outside of any budget.
        (Bytes::copy_from_slice(bytes), end)
    }

    /// Starts a load from the nearest known batch, unless one is in progress. Returns its entry.
    fn load(
        &mut self,
        target: &Target<'_>,
        parts: &[(Id, Option<Arc<Batches>>)],
    ) -> Result<Id, StoreError> {
        let (cache, offset, stamp) = (self.cache, self.request.offset, target.object.stamp);
        let (pool, range) = (&cache.batches, target.range);
        let loaded = parts
            .iter()
            .filter_map(|(id, part)| Some((*id, part.as_ref()?)));
        let own = self.reader.cursors.into_iter().flatten();
        let start = (own.filter(|it| it.0 == stamp).map(|it| it.1))
            .chain(loaded.clone().map(|it| it.1.end()))
            .filter(|it| it.offset <= offset && range.span().contains(&it.position))
            .fold(target.first, Cursor::max);
        self.reader.cursors[0] = Some((stamp, start));
        for (id, _) in parts.iter().filter(|it| it.1.is_none()) {
            if !matches!(id.2, Item::Batches(from, to) if (from..to).contains(&start.position)) {
                continue;
            }
            let is_damaged = pool.is_damaged(*id);
            if let Some(pending) = pool.get::<Batches>(*id, self.now) {
                return pending.map(|_| *id);
            }
            // The cursor may come from the damaged object, which may have been restored since.
            if is_damaged {
                cache.batches(self.place, target.object, range, Demand::Now)?;
                return Ok(range_id(self.place, target.object, &range));
            }
        }
        self.reader.handle_absent(offset);
        let asked = pool.weight(
            self.request
                .load_bytes
                .min(pool.capacity_bytes / MISSES_MIN),
        );
        let wanted_bytes = asked as u64 + self.read_ahead_bytes();
        let end = start.part_end(&range, offset, self.reader.plan_load(start, wanted_bytes));
        let mut previous = Weak::<Batches>::new();
        for (id, part) in loaded.filter(|it| it.1.end() == start) {
            pool.set_state(id, State::Passed, self.now);
            previous = Arc::downgrade(part);
        }
        let (key, manifest) = (
            self.place.log_key(target.object),
            Arc::clone(target.manifest),
        );
        let id = (self.place.key, stamp, Item::Batches(start.position, end));
        cache.start(pool, id, Demand::Now, move || {
            let known = previous
                .upgrade()
                .map_or_else(Vec::new, |it| it.remainder().to_vec());
            Load {
                key,
                range: Some(start.position + known.len() as u64..end),
                decode: move |bytes: Bytes| {
                    let bytes = match known.is_empty() {
                        true => bytes,
                        false => Bytes::from([&known[..], &bytes[..]].concat()),
                    };
                    Batches::decode_part(bytes, &range, start, end, &manifest.epochs).map(weighed)
                },
            }
        });
        Ok(id)
    }

    /// Loads the ranges after the target that end within the read-ahead from `position`. Indexes are loaded twice as
    /// far ahead, or an object's ranges would wait for two requests in a row.
    fn read_ahead(&mut self, target: &Target<'_>, position: u64) {
        let (cache, place, local_start) = (self.cache, self.place, self.request.local_start);
        let window_bytes = self.read_ahead_bytes();
        let mut distance = target.range.span().end.saturating_sub(position);
        let (mut count, mut is_contiguous) = (0, true);
        for object in target.manifest.objects_from(target.range.end) {
            let mut next = object.base.max(target.range.end);
            if distance >= 2 * window_bytes || count >= 2 * RANGES_AHEAD_MAX || next >= local_start
            {
                return;
            }
            let Ok(Some(meta)) = cache.meta(place, object, Demand::Ahead) else {
                distance = distance.saturating_add(object.bytes);
                (count, is_contiguous) = (count + 1, false);
                continue;
            };
            for range in meta.ranges[meta.range_at(next)..]
                .iter()
                .take(2 * RANGES_AHEAD_MAX)
            {
                (distance, count) = (distance.saturating_add(range.bytes), count + 1);
                is_contiguous &=
                    distance <= window_bytes && count <= RANGES_AHEAD_MAX && next < local_start;
                next = range.end;
                // What was evicted is loaded again only by a miss.
                if is_contiguous && range.end > self.reader.loaded_end {
                    // The reader learns of a failure when it gets there.
                    let _ = cache.batches(place, object, *range, Demand::Ahead);
                    match cache.batches.state(range_id(place, object, range)) {
                        Some(_) => self.reader.loaded_end = range.end,
                        None => is_contiguous = false,
                    }
                }
            }
        }
    }
}
