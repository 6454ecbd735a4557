//! What the coordinators of a core may keep in memory.

use std::cell::Cell;
use std::rc::Rc;

/// The budget that all coordinators of a core share. Stored state is always loaded, even beyond the budget. Above it,
/// new members and new offsets are rejected (COORDINATOR_NOT_AVAILABLE, which clients retry).
#[derive(Debug)]
pub struct MemoryBudget {
    bytes_max: Cell<usize>,
    used_bytes: Cell<usize>,
}

impl MemoryBudget {
    pub fn new(bytes_max: usize) -> Rc<Self> {
        Rc::new(Self {
            bytes_max: Cell::new(bytes_max),
            used_bytes: Cell::new(0),
        })
    }

    /// Existing state is kept, even if it exceeds the new size.
    pub fn resize(&self, bytes_max: usize) {
        self.bytes_max.set(bytes_max);
    }

    pub fn used_bytes(&self) -> usize {
        self.used_bytes.get()
    }

    /// Whether `bytes` more fit in the budget. Zero always fits.
    pub fn has_capacity(&self, bytes: usize) -> bool {
        bytes == 0 || self.used_bytes.get().saturating_add(bytes) <= self.bytes_max.get()
    }
}

/// A part of the budget, which is released on drop.
#[derive(Debug)]
pub struct Charge {
    budget: Rc<MemoryBudget>,
    bytes: usize,
}

impl Charge {
    pub fn new(budget: &Rc<MemoryBudget>) -> Self {
        Self {
            budget: Rc::clone(budget),
            bytes: 0,
        }
    }

    /// Sets the charged size.
    pub fn set(&mut self, bytes: usize) {
        let others = self.budget.used_bytes.get().saturating_sub(self.bytes);
        self.budget.used_bytes.set(others.saturating_add(bytes));
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn charges_are_counted_together_and_given_back() {
        let budget = MemoryBudget::new(100);
        let mut one = Charge::new(&budget);
        let mut other = Charge::new(&budget);
        one.set(60);
        other.set(30);
        assert!(budget.has_capacity(10) && !budget.has_capacity(11));
        one.set(80);
        assert_eq!(budget.used_bytes(), 110);
        assert!(budget.has_capacity(0) && !budget.has_capacity(1));
        drop(one);
        assert_eq!(budget.used_bytes(), 30);
    }
}
