//! Released items that the broker no longer uses.

use super::{OneshotReceiver, Permit};

impl<T> OneshotReceiver<T> {
    /// The value, if it is there already.
    #[deprecated(note = "use `futures_lite::future::poll_once`")]
    pub fn try_take(&mut self) -> Option<T> {
        self.0.borrow_mut().value.take()
    }
}

impl Permit {
    /// Gives back all but `count` permits; keeps what it has when that is less.
    #[deprecated(note = "drop the permit, and acquire a smaller one")]
    pub fn shrink_to(&mut self, count: usize) {
        let surplus = self.count.saturating_sub(count);
        if surplus > 0 {
            self.count -= surplus;
            self.stock.give_back(surplus);
        }
    }
}
