//! The group epoch, and the target assignment for it.
//!
//! A change only raises the epoch. The work over all members is left to the assignment, which runs with a later request
//! if the last one was less than the *assignment interval* ago. So a join costs the same in a group of any size.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use super::assignors::{Assignor, Subscriber, assign};
use super::records::{ConsumerRecord, GroupEpoch};
use super::{ConsumerGroup, Partitions, Topics};
use crate::group::EventContext;
use crate::notices::{Rebalance, RebalanceReason};
use crate::{ConsumerSettings, Text};
use ringmain_base::TimestampMs;

impl ConsumerGroup {
    /// Raises the group epoch if subscriptions or subscribed topics have changed.
    pub(super) fn follow_topics(
        &mut self,
        context: &mut EventContext<'_>,
        topics: &dyn Topics,
        change: Option<(RebalanceReason, &Text)>,
    ) {
        let has_new_matches = self.store_matches(context);
        self.forget_patterns(context);
        if let Some((reason, member)) = change {
            self.next_epoch(context, reason, Some(member));
        } else if has_new_matches || (!self.awaits_assignment() && self.have_topics_changed(topics))
        {
            self.next_epoch(context, RebalanceReason::TopicsChanged, None);
        }
    }

    /// Keeps the topics hash of the last assignment.
    pub(super) fn next_epoch(
        &mut self,
        context: &mut EventContext<'_>,
        reason: RebalanceReason,
        member: Option<&Text>,
    ) {
        let epoch = GroupEpoch {
            epoch: self.epoch.epoch.saturating_add(1),
            ..self.epoch
        };
        (self.topics_version, self.watched) = (None, Vec::new());
        self.store(context, ConsumerRecord::Epoch(Some(epoch)));
        self.unreported = Some(Box::new(Rebalance {
            group: context.group.clone(),
            protocol: "consumer",
            generation: self.epoch.epoch,
            members: self.members.len(),
            reason,
            member: member.cloned(),
        }));
    }

    pub(crate) fn take_rebalance(&mut self) -> Option<Rebalance> {
        self.unreported.take().map(|it| *it)
    }

    pub(super) fn awaits_assignment(&self) -> bool {
        self.epoch.epoch > self.target_epoch
    }

    pub(super) fn is_assignment_due(&self, now: TimestampMs, interval: Duration) -> bool {
        // Uses the absolute difference, so that a clock that is set back does not stall the group.
        let has_passed = |at: TimestampMs| Duration::from_millis(now.0.abs_diff(at.0)) >= interval;
        self.awaits_assignment() && self.assigned_at.is_none_or(has_passed)
    }

    /// The usable part of a member's target. An outdated target may have topics that the member no longer subscribes
    /// to, or may not describe.
    pub(super) fn valid_target(&self, topics: &dyn Topics, id: &Text) -> Rc<Partitions> {
        let Some(member) = self.members.get(id) else {
            return Rc::default();
        };
        if !self.awaits_assignment() {
            return Rc::clone(&member.target);
        }
        let matches = self.matches_of(&member.subscription).as_slice();
        let reads = |name: Text| {
            member.subscription.topics.binary_search(&name).is_ok()
                || (matches.binary_search(&name).is_ok() && self.rights.allows(id, &name))
        };
        let target: &Partitions = match self.rights.misjudged.contains(id) {
            true => &member.current.assigned,
            false => &member.target,
        };
        let ids = target.topics().map(|(topic, _)| topic);
        let read: BTreeSet<_> = ids
            .filter(|it| topics.name_of(*it).is_some_and(reads))
            .collect();
        Rc::new(target.filter(|topic, _| read.contains(&topic)))
    }

    /// Whether the subscribed topics have changed since the last assignment.
    fn have_topics_changed(&mut self, topics: &dyn Topics) -> bool {
        let compared = self.topics_version.replace(topics.version());
        if compared.is_some_and(|it| it == topics.version() || self.is_unaffected_since(topics, it))
        {
            return false;
        }
        self.watch_topics(topics);
        self.topics_hash(topics) != self.epoch.topics_hash
    }

    fn is_unaffected_since(&self, topics: &dyn Topics, version: i64) -> bool {
        if !self.patterns.is_empty() && topics.have_rights_changed_since(version) {
            return false;
        }
        // With more changes than this, it is cheaper to look at the subscriptions.
        let changed = topics.changed_since(version, self.members.len() * self.watched.len());
        changed.is_some_and(|names| {
            names
                .iter()
                .all(|it| self.watched.binary_search(it).is_err())
        })
    }

    fn watch_topics(&mut self, topics: &dyn Topics) {
        self.watched = self.subscribed_names().into_iter().cloned().collect();
        self.topics_version = Some(topics.version());
    }

    /// An FNV-1a hash of everything about the watched topics that affects the assignment.
    fn topics_hash(&self, topics: &dyn Topics) -> i64 {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut add = |bytes: &[u8]| {
            for byte in bytes {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        };
        for name in &self.watched {
            if let Some(topic) = topics.find(name) {
                add(topic.id.0.as_bytes());
                add(&topic.partition_count.to_be_bytes());
            }
        }
        if self.rights.is_restricting() {
            // Includes the topics for which only some members are authorized.
            for (id, member) in &self.members {
                for name in self.matches_of(&member.subscription) {
                    if self.watched.binary_search(name).is_ok() && !self.rights.allows(id, name) {
                        add(id.as_bytes());
                        add(name.as_bytes());
                    }
                }
            }
        }
        hash.cast_signed()
    }

    /// Runs the assignor to compute each member's target for the current epoch.
    pub(super) fn choose_targets(&mut self, context: &mut EventContext<'_>, topics: &dyn Topics) {
        self.assigned_at = Some(context.now);
        self.rights.misjudged.clear();
        self.watch_topics(topics);
        let topics_hash = self.topics_hash(topics);
        if topics_hash != self.epoch.topics_hash {
            let epoch = GroupEpoch {
                topics_hash,
                ..self.epoch
            };
            self.store(context, ConsumerRecord::Epoch(Some(epoch)));
        }
        let mut places = HashMap::new();
        let mut found = Vec::new();
        for name in &self.watched {
            if let Some(topic) = topics.find(name) {
                places.insert(name.clone(), found.len());
                found.push(topic);
            }
        }
        let subscribers = self.members.iter().map(|(id, member)| {
            let topics = self.topics_of(id, &member.subscription);
            let topics: BTreeSet<usize> = topics
                .filter_map(|name| places.get(&**name).copied())
                .collect();
            Subscriber {
                id,
                instance: member.subscription.instance.as_ref(),
                topics: topics.into_iter().collect(),
                former: &member.target,
            }
        });
        let subscribers: Vec<Subscriber> = subscribers.collect();
        let targets = assign(
            self.assignor(&context.settings.consumer),
            &found,
            &subscribers,
        );
        let changed = subscribers.iter().zip(targets);
        let changed = changed.filter(|(subscriber, target)| subscriber.former != target);
        let changed: Vec<_> = changed
            .map(|(subscriber, target)| (subscriber.id.clone(), target))
            .collect();
        for (id, target) in changed {
            self.store(context, ConsumerRecord::Target(id, Some(target.into())));
        }
        self.store(context, ConsumerRecord::TargetEpoch(Some(self.epoch.epoch)));
    }

    /// The assignor that most members request, or else the first one in the settings.
    pub(super) fn assignor(&self, settings: &ConsumerSettings) -> Assignor {
        let votes = |assignor: &Assignor| self.census.assignors.get(assignor.name());
        let most = settings
            .assignors
            .iter()
            .rev()
            .max_by_key(|assignor| votes(assignor));
        most.copied().unwrap_or(Assignor::Uniform)
    }
}
