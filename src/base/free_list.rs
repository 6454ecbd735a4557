//! Free lists that reuse allocations on hot paths.

use std::cell::{Cell, RefCell};

/// Bounds the memory that one list retains after a burst or a huge request.
const BYTES_MAX: usize = 512 << 10;

/// A single-threaded free list.
#[derive(Default)]
pub struct FreeList<T> {
    values: RefCell<Vec<(T, usize)>>,
    bytes: Cell<usize>,
}

impl<T: Default> FreeList<T> {
    /// Returns a recycled value, which is not cleared, or a new one.
    pub fn take(&self) -> T {
        let (value, bytes) = self.values.borrow_mut().pop().unwrap_or_default();
        self.bytes.update(|it| it - bytes);
        value
    }

    /// `heap_bytes` is the memory that the value points to.
    pub fn put(&self, value: T, heap_bytes: usize) {
        let bytes = heap_bytes + size_of::<(T, usize)>();
        if self.bytes.get() + bytes <= BYTES_MAX {
            self.bytes.update(|it| it + bytes);
            self.values.borrow_mut().push((value, bytes));
        }
    }
}

pub fn capacity_bytes<T>(vector: &Vec<T>) -> usize {
    vector.capacity() * size_of::<T>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_beyond_the_limit_are_dropped() {
        let spares = FreeList::default();
        for _ in 0..2 {
            (1..=3).for_each(|value| spares.put(value, BYTES_MAX / 3));
            assert_eq!([(); 3].map(|()| spares.take()), [2, 1, 0]);
        }
    }
}
