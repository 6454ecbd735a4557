//! Counts over the subscriptions of a group, so that one member's request need not visit the others.

use std::collections::{BTreeMap, BTreeSet};

use super::heartbeat::wanted;
use super::records::Subscription;
use crate::Text;

/// The number of members for each name; no count is 0.
type Counts = BTreeMap<Text, usize>;

#[derive(Debug, Default)]
pub(super) struct SubscriptionCounts {
    pub patterns: Counts,
    /// The server-side assignors that members request.
    pub assignors: Counts,
    pub classic_members: usize,
    /// The protocols of the classic members.
    pub protocols: Counts,
}

impl SubscriptionCounts {
    pub fn add(&mut self, subscription: &Subscription) {
        self.count(subscription, 1);
    }

    pub fn remove(&mut self, subscription: &Subscription) {
        self.count(subscription, -1);
    }

    fn count(&mut self, subscription: &Subscription, step: isize) {
        if let Some(pattern) = wanted(subscription) {
            adjust(&mut self.patterns, pattern, step);
        }
        if let Some(assignor) = &subscription.assignor {
            adjust(&mut self.assignors, assignor, step);
        }
        if let Some(classic) = &subscription.classic {
            self.classic_members = self.classic_members.saturating_add_signed(step);
            // A client may name a protocol twice.
            let names: BTreeSet<&Text> = classic.protocols.iter().map(|it| &it.name).collect();
            for name in names {
                adjust(&mut self.protocols, name, step);
            }
        }
    }
}

fn adjust(counts: &mut Counts, name: &Text, step: isize) {
    let count = counts.entry(name.clone()).or_default();
    *count = count.saturating_add_signed(step);
    if *count == 0 {
        counts.remove(name);
    }
}
