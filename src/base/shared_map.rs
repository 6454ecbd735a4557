//! A sorted map whose clones share memory. Every change of the metadata makes a new image while shards still read the
//! old one, so a plain map would be copied whole for each new topic or ACL.
//!
//! Sorted chunks suit the metadata, because most ACL maps are tiny, and range searches allocate nothing. `imbl` 7
//! authorizes in under half the time with 100,000 ACLs, but takes a quarter longer with 100. It takes 2.6 times as long
//! to look up a lone quota, and needs 1,190 bytes per ACL instead of 330.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// A change of a shared map copies one chunk and the list of chunks.
const CHUNK_ENTRIES_MAX: usize = 128;

type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// Keys and values should be cheap to clone.
#[derive(Clone)]
pub struct SharedMap<K, V> {
    /// Sorted, and each is non-empty.
    chunks: Arc<Vec<Chunk<K, V>>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: Arc::default(),
        }
    }
}

impl<K, V> SharedMap<K, V> {
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Whether both are unmodified clones of the same map.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks)
    }

    /// Skips the keys for which `is_before` holds, which must be a prefix of the map.
    pub fn iter_from<F: Fn(&K) -> bool>(&self, is_before: F) -> impl Iterator<Item = &(K, V)> {
        let (chunk, at) = self.boundary(is_before);
        let first = self.chunks.get(chunk).map_or(&[][..], |it| &it[at..]);
        let rest = self.chunks.get(chunk + 1..).unwrap_or_default();
        first
            .iter()
            .chain(rest.iter().flat_map(|chunk| chunk.iter()))
    }

    /// The last entry that [`Self::iter_from`] skips.
    pub fn last_before(&self, is_before: impl Fn(&K) -> bool) -> Option<&(K, V)> {
        let (chunk, at) = self.boundary(is_before);
        self.chunks.get(chunk)?.get(at.checked_sub(1)?)
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.position(key).ok()?;
        Some(&self.chunks[chunk][at].1)
    }

    /// Returns the position after the last key for which `is_before` holds, in that key's chunk.
    fn boundary(&self, is_before: impl Fn(&K) -> bool) -> (usize, usize) {
        let Some((_, later)) = self.chunks.split_first() else {
            return (0, 0);
        };
        let chunk = later.partition_point(|it| is_before(&it[0].0));
        (
            chunk,
            self.chunks[chunk].partition_point(|(key, _)| is_before(key)),
        )
    }

    /// Returns the key's position, or else its insertion point.
    fn position<Q: Ord + ?Sized>(&self, key: &Q) -> Result<(usize, usize), (usize, usize)>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.boundary(|it| it.borrow() <= key);
        match at.checked_sub(1) {
            Some(last) if self.chunks[chunk][last].0.borrow() == key => Ok((chunk, last)),
            _ => Err((chunk, at)),
        }
    }
}

/// A key with its old and new values.
pub(crate) type Difference<'a, 'b, K, V> = (K, Option<&'b V>, Option<&'a V>);

impl<K: Ord + Clone, V> SharedMap<K, V> {
    /// The keys that were added, removed or replaced, in order. Chunks that both maps share are not read.
    pub fn differences<'a, 'b>(
        &'a self,
        former: &'b Self,
        is_same: impl Fn(&V, &V) -> bool,
    ) -> Vec<Difference<'a, 'b, K, V>> {
        let mut found = Vec::new();
        if self.is_clone_of(former) {
            return found;
        }
        let (mut old, mut new) = (Cursor::new(former), Cursor::new(self));
        loop {
            if (old.at, new.at) == (0, 0) {
                let pairs = old.chunks.iter().zip(new.chunks);
                let shared = pairs
                    .take_while(|(one, other)| Arc::ptr_eq(one, other))
                    .count();
                (old.chunks, new.chunks) = (&old.chunks[shared..], &new.chunks[shared..]);
            }
            let (key, order) = match (old.key(), new.key()) {
                (None, None) => return found,
                (Some(key), None) => (key, Ordering::Less),
                (None, Some(key)) => (key, Ordering::Greater),
                (Some(one), Some(other)) => (Ord::min(one, other), Ord::cmp(one, other)),
            };
            let before = order.is_le().then(|| old.advance());
            let after = order.is_ge().then(|| new.advance());
            if before
                .zip(after)
                .is_none_or(|(one, other)| !is_same(one, other))
            {
                found.push((key.clone(), before, after));
            }
        }
    }
}

/// The remaining entries of a map, starting at index `at` of the first chunk.
struct Cursor<'a, K, V> {
    chunks: &'a [Chunk<K, V>],
    at: usize,
}

impl<'a, K, V> Cursor<'a, K, V> {
    fn new(map: &'a SharedMap<K, V>) -> Self {
        Self {
            chunks: map.chunks.as_slice(),
            at: 0,
        }
    }

    fn key(&self) -> Option<&'a K> {
        Some(&self.chunks.first()?[self.at].0)
    }

    /// Returns the value of [`Self::key`], which must exist.
    fn advance(&mut self) -> &'a V {
        let chunks = self.chunks;
        let value = &chunks[0][self.at].1;
        self.at += 1;
        if self.at == chunks[0].len() {
            (self.chunks, self.at) = (&chunks[1..], 0);
        }
        value
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.position(key).ok()?;
        Some(&mut self.chunk_mut(chunk)[at].1)
    }

    pub fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        if self.get(&key).is_none() {
            self.insert(key.clone(), V::default());
        }
        self.get_mut(&key).expect("the key is in the map")
    }

    /// Returns the value that was replaced.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.position(&key) {
            Ok((chunk, at)) => Some(std::mem::replace(&mut self.chunk_mut(chunk)[at].1, value)),
            Err(_) if self.is_empty() => {
                self.chunks = Arc::new(vec![Arc::new(vec![(key, value)])]);
                None
            }
            Err((chunk, at)) => {
                let entries = self.chunk_mut(chunk);
                entries.insert(at, (key, value));
                if entries.len() > CHUNK_ENTRIES_MAX {
                    let upper = entries.split_off(CHUNK_ENTRIES_MAX / 2);
                    entries.shrink_to_fit();
                    Arc::make_mut(&mut self.chunks).insert(chunk + 1, Arc::new(upper));
                }
                None
            }
        }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.position(key).ok()?;
        let entries = self.chunk_mut(chunk);
        let (_, value) = entries.remove(at);
        entries.shrink_to(2 * entries.len());
        if entries.is_empty() {
            Arc::make_mut(&mut self.chunks).remove(chunk);
        }
        Some(value)
    }

    fn chunk_mut(&mut self, chunk: usize) -> &mut Vec<(K, V)> {
        Arc::make_mut(&mut Arc::make_mut(&mut self.chunks)[chunk])
    }
}

/// Ignores chunk boundaries, which depend on the order of changes.
impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.is_clone_of(other) || self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn differences_agree_with_lookups(steps in prop::collection::vec((0..1000_u16, 1..150_u16, 0..3_u8), 0..6)) {
            let mut former = SharedMap::default();
            for key in 50..450_u16 {
                former.insert(2 * key, 1_u8);
            }
            let mut map = former.clone();
            for (first, count, value) in steps {
                for key in first..first + count {
                    match value {
                        0 => map.remove(&key),
                        _ => map.insert(key, value),
                    };
                }
            }
            let all = (0..1200_u16).map(|key| (key, former.get(&key), map.get(&key)));
            let expected: Vec<_> = all.filter(|it| it.1 != it.2).collect();
            prop_assert_eq!(map.differences(&former, |one, other| one == other), expected);
        }

        #[test]
        fn it_agrees_with_a_plain_map(steps in prop::collection::vec((0..1000_u16, 0..4_u8), 0..2000)) {
            let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
            let pair = |it: &(u16, u8)| *it;
            let copied = |(key, value): (&u16, &u8)| (*key, *value);
            for (key, value) in steps {
                match value {
                    0 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    _ => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                }
                let probe = key ^ 5;
                prop_assert_eq!(map.get(&probe), model.get(&probe));
                let last = map.last_before(|it| *it < probe).map(pair);
                prop_assert_eq!(last, model.range(..probe).next_back().map(copied));
                let from = map.iter_from(|it| *it < probe).map(pair).take(3);
                prop_assert!(from.eq(model.range(probe..).map(copied).take(3)));
            }
            let clone = map.clone();
            for (key, value) in &model {
                prop_assert_eq!(map.remove(key), Some(*value));
            }
            prop_assert!(map.is_empty());
            prop_assert!(clone.iter().map(pair).eq(model));
        }
    }

    #[test]
    fn a_change_copies_and_compares_one_chunk() {
        let mut map = SharedMap::default();
        for key in 0..10_000 {
            map.insert(2 * key, ());
        }
        let former = map.clone();
        map.insert(5001, ());
        let copied = map.chunks.iter().filter(|it| Arc::strong_count(it) == 1);
        assert_eq!(copied.count(), 1);
        let compared = std::cell::Cell::new(0_usize);
        let found = map.differences(&former, |_, _| {
            compared.set(compared.get() + 1);
            true
        });
        assert_eq!(found, [(5001, None, Some(&()))]);
        assert!(compared.get() <= CHUNK_ENTRIES_MAX);
    }
}
