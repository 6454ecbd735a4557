//! Bounds a cache of values that are loaded on demand and can be reloaded: open files and index pages.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

/// A cached value that can be evicted and reloaded.
#[derive(Debug)]
pub struct Slot<T> {
    value: RefCell<Option<Rc<T>>>,
    touched: Cell<bool>,
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self {
            value: RefCell::new(None),
            touched: Cell::new(false),
        }
    }
}

impl<T> Slot<T> {
    /// Returns the value if it is loaded, and marks it as recently used.
    pub fn get(&self) -> Option<Rc<T>> {
        let value = self.value.borrow().clone();
        if value.is_some() {
            self.touched.set(true);
        }
        value
    }

    pub fn is_empty(&self) -> bool {
        !self.is_loaded()
    }

    /// Empties the slot. Other references keep the value alive.
    pub fn clear(&self) {
        self.value.borrow_mut().take();
    }
}

trait Evict {
    fn is_loaded(&self) -> bool;
    fn take_touched(&self) -> bool;
    fn evict(&self);
}

impl<T> Evict for Slot<T> {
    fn is_loaded(&self) -> bool {
        self.value.borrow().is_some()
    }

    fn take_touched(&self) -> bool {
        self.touched.replace(false)
    }

    fn evict(&self) {
        self.clear();
    }
}

/// Weight that cannot be evicted. It counts against one budget until this is dropped.
#[derive(Default)]
pub struct Pinned {
    weight: Cell<usize>,
    total: OnceCell<Rc<Cell<usize>>>,
}

impl Drop for Pinned {
    fn drop(&mut self) {
        if let Some(total) = self.total.get() {
            total.set(total.get() - self.weight.get());
        }
    }
}

/// Limits the total weight of loaded slots and pinned values. Eviction approximates LRU with the second-chance
/// algorithm.
pub struct Budget {
    max: Cell<usize>,
    pinned: Rc<Cell<usize>>,
    used: Cell<usize>,
    loaded: RefCell<VecDeque<(Weak<dyn Evict>, usize)>>,
}

impl Budget {
    pub fn new(max: usize) -> Self {
        Self {
            max: Cell::new(max),
            pinned: Rc::default(),
            used: Cell::new(0),
            loaded: RefCell::default(),
        }
    }

    /// The loaded and pinned weight. Values that were dropped meanwhile may still be counted.
    pub fn used(&self) -> usize {
        self.used.get() + self.pinned()
    }

    pub fn max(&self) -> usize {
        self.max.get()
    }

    pub fn set_max(&self, max: usize) {
        self.max.set(max);
        self.evict_to_fit();
    }

    pub(crate) fn evict_all(&self) {
        let max = self.max();
        self.set_max(0);
        self.set_max(max);
    }

    pub(crate) fn pinned(&self) -> usize {
        self.pinned.get()
    }

    /// Sets the weight of `pinned`, and evicts values to stay within the budget.
    #[inline]
    pub fn pin(&self, pinned: &Pinned, weight: usize) {
        if pinned.weight.get() != weight {
            let total = pinned.total.get_or_init(|| Rc::clone(&self.pinned));
            total.set(total.get() + weight - pinned.weight.replace(weight));
            self.evict_to_fit();
        }
    }

    /// Puts a loaded value into its slot, and evicts others until the budget holds.
    pub fn load<T: 'static>(&self, slot: &Rc<Slot<T>>, value: Rc<T>, weight: usize) {
        *slot.value.borrow_mut() = Some(value);
        let as_evict: Rc<dyn Evict> = slot.clone();
        self.used.set(self.used.get() + weight);
        self.evict_to_fit();
        let mut loaded = self.loaded.borrow_mut();
        loaded.push_back((Rc::downgrade(&as_evict), weight));
    }

    fn evict_to_fit(&self) {
        let mut loaded = self.loaded.borrow_mut();
        let mut chances = loaded.len();
        while self.used() > self.max()
            && let Some((candidate, candidate_weight)) = loaded.pop_front()
        {
            if let Some(slot) = candidate.upgrade()
                && slot.is_loaded()
            {
                if chances > 0 && slot.take_touched() {
                    chances -= 1;
                    loaded.push_back((candidate, candidate_weight));
                    continue;
                }
                slot.evict();
            }
            self.used
                .set(self.used.get().saturating_sub(candidate_weight));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_value_is_evicted() {
        let budget = Budget::new(3);
        let slots: Vec<Rc<Slot<usize>>> = (0..4).map(|_| Rc::default()).collect();
        for (nth, slot) in slots.iter().take(3).enumerate() {
            budget.load(slot, Rc::new(nth), 1);
        }
        assert_eq!(slots[0].get().as_deref(), Some(&0));
        budget.load(&slots[3], Rc::new(3), 1);
        assert!(slots[0].get().is_some(), "used since");
        assert!(slots[1].get().is_none());
        assert!(slots[2].get().is_some());
        assert!(slots[3].get().is_some());
        assert_eq!(budget.used(), 3);
    }

    #[test]
    fn pinned_weight_evicts_values_and_counts_until_it_is_dropped() {
        let (budget, slot, pinned) = (Budget::new(3), Rc::default(), Pinned::default());
        budget.load(&slot, Rc::new(0), 2);
        budget.pin(&pinned, 1);
        assert_eq!((budget.used(), slot.is_empty()), (3, false));
        budget.pin(&pinned, 2);
        assert_eq!((budget.used(), slot.is_empty()), (2, true));
        drop(pinned);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn dropped_and_cleared_slots_give_their_weight_back() {
        let budget = Budget::new(2);
        let kept: Rc<Slot<u8>> = Rc::default();
        for _ in 0..10 {
            let slot: Rc<Slot<u8>> = Rc::default();
            budget.load(&slot, Rc::new(0), 1);
        }
        budget.load(&kept, Rc::new(1), 1);
        assert!(kept.get().is_some());
        assert!(budget.used() <= 2);
    }
}
