//! Compaction's map from keys to their latest offsets.
//!
//! Most keys are collected at append. Compaction reads a segment for its keys only after a restart or a move, or if
//! they could not be collected.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;
use std::rc::Rc;
use std::sync::LazyLock;

use crate::derived::DerivedState;
use ringmain_base::Offset;
use ringmain_base::limits::NOTED_KEYS_BYTES_MAX;
use ringmain_protocol::batch::{BatchHeader, Compression};
use ringmain_protocol::compaction::RECORDS_BYTES_MAX;
use ringmain_protocol::contents::{BatchContents, ContentsError, RecordContents, Records};

/// The map is split into many tables, because growing a table rehashes all its entries and stalls the core.
const TABLES: usize = 64;

/// The approximate memory per key.
pub const KEY_BYTES: usize = 64;

/// How many keys are inserted without yielding. Small in tests, whose segments are small.
pub(crate) fn noted_at_a_time() -> usize {
    ringmain_base::limits::small_in_tests(3, 1024)
}

/// The keys of a batch with more records are not collected, because that would stall other tasks.
const NOTED_RECORDS_MAX: i32 = 10_000;

/// A record's key and offset. It takes 24 bytes.
pub type NotedKey = (KeyHash, Offset);

/// The newest offset of each key in the dirty part of a log.
pub struct Keys {
    tables: Vec<Table>,
    /// Records from this offset on are not in the map.
    pub end: Offset,
}

impl Keys {
    pub fn new(end: Offset) -> Self {
        Self {
            tables: vec![Table::default(); TABLES],
            end,
        }
    }

    pub fn len(&self) -> usize {
        self.tables.iter().map(|table| table.used).sum()
    }

    /// Prefetches the keys' slots into the CPU cache, so that the cache misses overlap. This makes the table faster
    /// than a `HashMap`.
    fn fetch(&self, keys: impl Iterator<Item = KeyHash>) {
        let places = keys.map(|key| {
            let table = &self.tables[key.table()];
            table.places[table.first_place(key)].offset.0
        });
        black_box(places.fold(0, |all, offset| all ^ offset));
    }

    /// The last offset of each key wins.
    pub(crate) fn note(&mut self, noted: &[NotedKey]) {
        self.fetch(noted.iter().map(|(key, _)| *key));
        for (key, offset) in noted {
            self.tables[key.table()].set(*key, *offset);
        }
    }

    /// Returns, for each record, whether no later record supersedes it. Records without a key are meaningless in a
    /// compacted log, and are dropped.
    pub(crate) fn are_newest(&self, records: &[RecordContents<'_>]) -> Vec<bool> {
        let keys: Vec<_> = records.iter().map(|it| it.key.map(KeyHash::of)).collect();
        self.fetch(keys.iter().flatten().copied());
        let is_newest = |(record, key): (&RecordContents<'_>, Option<KeyHash>)| {
            key.is_some_and(|key| {
                let newest = self.tables[key.table()].get(key);
                newest.is_none_or(|newest| record.offset >= newest)
            })
        };
        records.iter().zip(keys).map(is_newest).collect()
    }
}

/// The keys of a batch's records.
pub(crate) fn keys_of(records: Records<'_>) -> Result<Vec<NotedKey>, ContentsError> {
    records
        .filter_map(|record| record.map(noted_key).transpose())
        .collect()
}

fn noted_key(record: RecordContents<'_>) -> Option<NotedKey> {
    Some((KeyHash::of(record.key?), record.offset))
}

/// The keys of all records in a segment, collected at append time while the records were in the CPU cache. Compaction
/// then need not read the segment for its keys.
pub struct NotedKeys {
    /// Oldest first.
    pub key_groups: Vec<KeyGroup>,
    /// The memory used by the collected keys of all segments of the core.
    memory: Rc<KeyMemory>,
}

/// The keys of consecutive batches.
pub struct KeyGroup {
    pub keys: Vec<NotedKey>,
    /// The offset after those batches.
    pub end: Offset,
}

/// The memory use and limit of a core's collected keys.
#[derive(Debug)]
pub struct KeyMemory {
    bytes: Cell<usize>,
    pub bytes_max: Cell<usize>,
}

impl Default for KeyMemory {
    fn default() -> Self {
        Self {
            bytes: Cell::new(0),
            bytes_max: Cell::new(NOTED_KEYS_BYTES_MAX),
        }
    }
}

impl NotedKeys {
    pub fn new(memory: &Rc<KeyMemory>) -> Self {
        Self {
            key_groups: Vec::new(),
            memory: Rc::clone(memory),
        }
    }

    /// Collects a batch's keys. Returns false if the memory limit is reached, the batch is compressed, its transaction
    /// may be aborted, or it has too many records.
    pub(crate) fn note_batch(&mut self, batch: &[u8]) -> bool {
        let Ok(header) = BatchHeader::parse(batch) else {
            return false;
        };
        let attributes = header.attributes;
        if attributes.is_control() {
            return true;
        }
        let is_packed = attributes.compression() != Some(Compression::None);
        if is_packed || attributes.is_transactional() || header.record_count > NOTED_RECORDS_MAX {
            return false;
        }
        let Ok(contents) = BatchContents::read_without_crc_check(batch, RECORDS_BYTES_MAX) else {
            return false;
        };
        if (self.key_groups.last()).is_none_or(|last| last.keys.len() >= noted_at_a_time()) {
            self.key_groups.push(KeyGroup {
                keys: Vec::new(),
                end: header.base_offset,
            });
        }
        let Some(key_group) = self.key_groups.last_mut() else {
            return false;
        };
        let (count_before, mut is_sound) = (key_group.keys.len(), true);
        for record in contents.records() {
            match record {
                Ok(record) => key_group.keys.extend(noted_key(record)),
                Err(_) => is_sound = false,
            }
        }
        key_group.end = header.next_offset();
        let bytes = (key_group.keys.len() - count_before) * size_of::<NotedKey>();
        self.memory.bytes.set(self.memory.bytes.get() + bytes);
        is_sound && self.memory.bytes.get() <= self.memory.bytes_max.get()
    }
}

impl Drop for NotedKeys {
    fn drop(&mut self) {
        let count: usize = self.key_groups.iter().map(|it| it.keys.len()).sum();
        let bytes = count * size_of::<NotedKey>();
        self.memory.bytes.set(self.memory.bytes.get() - bytes);
    }
}

pub(crate) fn is_aborted(header: &BatchHeader, derived: &impl DerivedState) -> bool {
    header.attributes.is_transactional()
        && derived.is_aborted(header.producer_id, header.base_offset)
}

/// Two 64-bit hashes of a key, with secret per-process seeds, so that clients cannot craft collisions. The first
/// selects the table, and the second the slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct KeyHash(u64, u64);

impl KeyHash {
    pub fn of(key: &[u8]) -> Self {
        static HASHERS: LazyLock<[RandomState; 2]> = LazyLock::new(Default::default);
        let [one, other] = &*HASHERS;
        Self(one.hash_one(key), other.hash_one(key))
    }

    /// Spreads keys evenly over all numbers.
    pub fn rank(self) -> u64 {
        self.0
    }

    fn table(self) -> usize {
        self.0 as usize % TABLES
    }
}

/// An open-addressing hash table with linear probing. Keys and values are adjacent, so that one memory access finds a
/// key.
#[derive(Clone)]
struct Table {
    /// The length is a power of two, and at least a quarter of the slots are free.
    places: Vec<Place>,
    used: usize,
}

#[derive(Debug, Clone, Copy)]
struct Place {
    hash: KeyHash,
    offset: Offset,
}

impl Place {
    /// No record has this offset.
    const FREE: Self = Self {
        hash: KeyHash(0, 0),
        offset: Offset(i64::MIN),
    };

    fn is_free(&self) -> bool {
        self.offset == Self::FREE.offset
    }
}

impl Default for Table {
    fn default() -> Self {
        Self {
            places: vec![Place::FREE; 16],
            used: 0,
        }
    }
}

impl Table {
    fn first_place(&self, hash: KeyHash) -> usize {
        hash.1 as usize & (self.places.len() - 1)
    }

    /// Returns the slot that has the key, or the slot where it would be inserted.
    fn find(&self, hash: KeyHash) -> usize {
        let mut at = self.first_place(hash);
        while !self.places[at].is_free() && self.places[at].hash != hash {
            at = (at + 1) & (self.places.len() - 1);
        }
        at
    }

    fn get(&self, hash: KeyHash) -> Option<Offset> {
        let place = self.places[self.find(hash)];
        (!place.is_free()).then_some(place.offset)
    }

    fn set(&mut self, hash: KeyHash, offset: Offset) {
        let mut at = self.find(hash);
        if self.places[at].is_free() {
            if 4 * (self.used + 1) > 3 * self.places.len() {
                self.grow();
                at = self.find(hash);
            }
            self.used += 1;
        }
        self.places[at] = Place { hash, offset };
    }

    fn grow(&mut self) {
        let places = vec![Place::FREE; 2 * self.places.len()];
        for place in std::mem::replace(&mut self.places, places) {
            if !place.is_free() {
                let at = self.find(place.hash);
                self.places[at] = place;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TimestampMs;
    use ringmain_protocol::batch::Attributes;
    use ringmain_protocol::builder::BatchBuilder;

    #[test]
    fn keys_of_compressed_or_transactional_batches_are_not_collected() {
        let batch = |compression, attributes| {
            let mut builder = BatchBuilder::new(TimestampMs(0)).attributes(attributes);
            builder.push(TimestampMs(0), Some(b"key"), Some(b"value"), &[]);
            builder.build(compression)
        };
        let memory = Rc::default();
        for (compression, attributes, is_noted, noted) in [
            (Compression::None, 0, true, 1),
            (Compression::Lz4, 0, false, 0),
            (Compression::None, Attributes::TRANSACTIONAL, false, 0),
            (Compression::None, Attributes::CONTROL, true, 0),
        ] {
            let mut keys = NotedKeys::new(&memory);
            let batch = batch(compression, attributes);
            assert_eq!(keys.note_batch(&batch), is_noted, "{attributes}");
            let count: usize = keys.key_groups.iter().map(|it| it.keys.len()).sum();
            assert_eq!(count, noted);
        }
        assert_eq!(memory.bytes.get(), 0);
    }

    #[test]
    fn a_table_has_the_last_offset_of_each_key() {
        let mut table = Table::default();
        // Many keys collide in their first slot, also at the table's end.
        let hash = |key: i64| KeyHash(key as u64, key as u64 / 8 * 15);
        for round in 0..3 {
            for key in 0..5_000 {
                table.set(hash(key), Offset(round * 5_000 + key));
            }
        }
        assert_eq!(table.used, 5_000);
        for key in 0..5_000 {
            assert_eq!(table.get(hash(key)), Some(Offset(10_000 + key)), "{key}");
        }
        assert_eq!(table.get(hash(5_000)), None);
    }
}
