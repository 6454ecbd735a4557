//! Prevents the ids of lost records from being reused.
//!
//! The cluster's metadata has the highest [`State::used_ids`] that a registry has reached. That is a sum whose terms
//! never decrease. So if a state's sum is lower, no context can have been ahead by more than the difference, and every
//! context skips that many ids.

use uuid::Uuid;

use super::State;
use crate::record::{Key, Record};

impl State {
    pub fn used_ids(&self) -> i64 {
        let highest = self.contexts.values().map(|it| i64::from(it.highest_id));
        highest.sum::<i64>() + i64::from(self.skipped_ids)
    }

    /// Returns the id that precedes the context's next id.
    pub(crate) fn last_id(&self, context: &str) -> i32 {
        let highest = self.context(context).map(|it| it.highest_id);
        highest.filter(|it| *it > 0).unwrap_or(self.skipped_ids)
    }

    /// Returns the records to append, as one batch, if `counted` ids were once in use.
    pub fn skips(&self, counted: i64) -> Vec<Record> {
        let lost = counted
            .saturating_sub(self.used_ids())
            .clamp(0, i32::MAX.into()) as i32;
        let skipped_ids = self.skipped_ids.saturating_add(lost);
        if skipped_ids == self.skipped_ids {
            return Vec::new();
        }
        let in_use = self.contexts.iter().filter(|it| it.1.highest_id > 0);
        let retired = in_use
            .filter(|it| it.1.highest_id < i32::MAX)
            .map(|(name, it)| Record::retired(name, it.highest_id.saturating_add(lost), None));
        let mut records = Vec::from_iter(retired.chain([Record::skipped_ids(skipped_ids)]));
        records.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        records
    }

    /// `Some` if the id is retired. The inner value is its former schema's GUID, if known.
    pub(crate) fn retired(&self, context: &str, id: i32) -> Option<Option<Uuid>> {
        self.context(context)?.retired.get(&id).copied()
    }

    /// Returns the keys whose records replay to this state. Versions come first, sorted by id, so a new version shifts
    /// few other keys.
    pub fn keys(&self) -> Vec<Key> {
        let (mut versions, mut others) = (Vec::new(), Vec::new());
        for (name, context) in &self.contexts {
            for (id, entry) in &context.entries {
                versions.extend(entry.uses.iter().map(|it| (name, id, it)));
            }
            others.extend(
                context
                    .retired
                    .keys()
                    .map(|id| Key::Retired(name.clone(), *id)),
            );
            others.extend(context.is_declared.then(|| Key::Context(name.clone())));
        }
        others.extend(self.configs.keys().cloned().map(Key::Config));
        others.extend(self.modes.keys().cloned().map(Key::Mode));
        others.extend((self.skipped_ids > 0).then_some(Key::SkippedIds));
        versions.sort_unstable();
        others.sort_unstable();
        let versions = versions.into_iter();
        let versions = versions.map(|(_, _, it)| Key::Schema(it.0.to_string(), it.1));
        versions.chain(others).collect()
    }
}
