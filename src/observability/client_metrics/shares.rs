//! How much of a limit each source uses, indexed so that finding an instance to evict takes no scan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::{InstanceKey, Source};

#[derive(Default)]
pub(super) struct Shares {
    by_source: BTreeMap<Source, Share>,
    by_amount: BTreeSet<(usize, Source)>,
    total: usize,
}

#[derive(Default)]
struct Share {
    amount: usize,
    /// The instances with a nonzero amount, least recent first.
    instances: BTreeSet<(Instant, InstanceKey)>,
}

impl Shares {
    pub fn total(&self) -> usize {
        self.total
    }

    pub fn add(&mut self, key: &InstanceKey, seen_at: Instant, amount: usize) {
        if amount > 0 {
            self.change(&key.source, |share| {
                share.amount += amount;
                share.instances.insert((seen_at, key.clone()));
            });
            self.total += amount;
        }
    }

    /// The arguments must be those that were passed to [`Self::add`].
    pub fn remove(&mut self, key: &InstanceKey, seen_at: Instant, amount: usize) {
        if amount > 0 {
            self.change(&key.source, |share| {
                share.amount -= amount;
                share.instances.remove(&(seen_at, key.clone()));
            });
            self.total -= amount;
        }
    }

    /// Returns the least recent instance of the largest source, if that source uses more than `source` would with
    /// `added`.
    pub(crate) fn victim(&self, source: &Source, added: usize) -> Option<InstanceKey> {
        let own = self.by_source.get(source).map_or(0, |it| it.amount);
        let (_, largest) = self.by_amount.last().filter(|it| it.0 > own + added)?;
        let (_, key) = self.by_source.get(largest)?.instances.first()?;
        Some(key.clone())
    }

    fn change(&mut self, source: &Source, change: impl FnOnce(&mut Share)) {
        let mut share = self.by_source.remove(source).unwrap_or_default();
        self.by_amount.remove(&(share.amount, source.clone()));
        change(&mut share);
        if share.amount > 0 {
            self.by_amount.insert((share.amount, source.clone()));
            self.by_source.insert(source.clone(), share);
        }
    }
}
