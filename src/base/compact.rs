//! Sorting and collecting that compile to little code, for use off the data path.
//!
//! The standard library compiles its whole sort again, about 12 KB, for each element type and comparison. So does
//! `collect` into a `BTreeMap` or `BTreeSet`, which sorts first. These run somewhat slower.

use std::cmp::Ordering;

/// Stable sorts, like those of slices.
pub trait SortCompact<T> {
    fn sort_compact_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn sort_compact_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.sort_compact_by(|a, b| key(a).cmp(&key(b)));
    }

    fn sort_compact(&mut self)
    where
        T: Ord,
    {
        self.sort_compact_by(T::cmp);
    }
}

impl<T> SortCompact<T> for [T] {
    fn sort_compact_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        for (index, other) in swaps.into_iter().enumerate() {
            self.swap(index, other);
        }
    }
}

/// Returns a swap target for each index. Swapping each index with its target, in order, sorts the elements.
fn sorting_swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| compare(*a, *b));
    for index in 0..len {
        // An earlier swap has moved an element from a lower index, perhaps several times.
        let mut source = sources[index];
        while source < index {
            source = sources[source];
        }
        sources[index] = source;
    }
    sources
}

pub trait CollectCompact: Iterator + Sized {
    /// Like `collect`, by inserting one item at a time.
    fn collect_compact<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectCompact for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sequence_of_up_to_six_keys_sorts_as_the_stable_sort_does() {
        for len in 0..=6 {
            for digits in 0..6u32.pow(len) {
                let key = |at: u32| digits / 6u32.pow(at) % 6;
                let mut expected: Vec<_> = (0..len).map(|at| (key(at), at)).collect();
                let mut found = expected.clone();
                expected.sort();
                found.sort_compact_by_key(|(key, _)| *key);
                assert_eq!(found, expected);
            }
        }
    }
}
