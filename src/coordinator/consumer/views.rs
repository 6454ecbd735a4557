//! Read-only views of a consumer group: its description, its subscribed topics, and commit checks.

use std::collections::BTreeSet;

use super::Topics;
use super::heartbeat::wanted;
use super::records::Subscription;
use super::state::ConsumerGroup;
use crate::messages::{CommitRequest, DescribedConsumer, DescribedConsumerGroup, Membership};
use crate::{ConsumerSettings, GroupError, Text};
use ringmain_base::TopicId;

impl ConsumerGroup {
    /// As Kafka's tools print it.
    pub fn state(&self) -> &'static str {
        let is_reconciled = || {
            let mut members = self.members.values();
            members.all(|member| member.current.is_reconciled_to(self.target_epoch))
        };
        if self.members.is_empty() {
            "Empty"
        } else if self.awaits_assignment() {
            "Assigning"
        } else if is_reconciled() {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// The topics that a member subscribes to, by name and by pattern, possibly with duplicates.
    pub(super) fn topics_of<'a>(
        &'a self,
        id: &'a Text,
        subscription: &'a Subscription,
    ) -> impl Iterator<Item = &'a Text> {
        let matched = self.matches_of(subscription);
        let allowed = matched.filter(|topic| self.rights.allows(id, topic));
        subscription.topics.iter().chain(allowed)
    }

    /// The topics that match a member's pattern, whatever its rights.
    pub(super) fn matches_of(&self, subscription: &Subscription) -> std::slice::Iter<'_, Text> {
        let matches = wanted(subscription).and_then(|pattern| self.patterns.get(pattern));
        matches.map(|it| it.topics.iter()).unwrap_or_default()
    }

    /// The topics that any member subscribes to.
    pub(crate) fn subscribed_topics(&self) -> BTreeSet<&str> {
        self.subscribed_names()
            .into_iter()
            .map(|it| &**it)
            .collect()
    }

    pub(super) fn subscribed_names(&self) -> BTreeSet<&Text> {
        let mut topics: BTreeSet<&Text> = BTreeSet::new();
        for (id, member) in &self.members {
            topics.extend(&member.subscription.topics);
            for topic in self.matches_of(&member.subscription) {
                // Checks the set first: members mostly share their matches, and rights cost more to look up.
                if !topics.contains(topic) && self.rights.allows(id, topic) {
                    topics.insert(topic);
                }
            }
        }
        topics
    }

    pub(crate) fn assigned_topics(&self) -> BTreeSet<TopicId> {
        let assigned = self
            .members
            .values()
            .flat_map(|it| it.current.assigned.topics());
        assigned.map(|(topic, _)| topic).collect()
    }

    /// Checks whether a member, or a client without group management, may commit now.
    pub(crate) fn check_commit(&self, membership: &Membership) -> Result<(), GroupError> {
        if membership.generation < 0 && self.members.is_empty() {
            return Ok(());
        }
        self.check_member(&membership.member, membership.generation)
    }

    /// Like [`Self::check_commit`], for a transactional commit. Old producers send no member id.
    pub(crate) fn check_transactional_commit(
        &self,
        membership: &Membership,
    ) -> Result<(), GroupError> {
        match membership.claims_nothing() {
            true => Ok(()),
            false => self.check_commit(membership),
        }
    }

    /// Whether a commit has an earlier epoch of its member, and only partitions that the member has owned ever since.
    /// No other member can have read those meanwhile, so the commit is valid (KIP-1251).
    pub(crate) fn accepts_earlier_epoch(
        &self,
        topics: &dyn Topics,
        request: &CommitRequest,
    ) -> bool {
        let (id, epoch) = (&request.membership.member, request.membership.generation);
        let member = self.members.get(id);
        member.is_some_and(|it| (0..it.current.epoch).contains(&epoch))
            && request.offsets.iter().all(|offset| {
                let topic = topics.find(&offset.topic);
                let since = topic.and_then(|it| self.assignment_epoch(id, it.id, offset.partition));
                since.is_some_and(|since| since <= epoch)
            })
    }

    pub(crate) fn check_member(&self, id: &str, epoch: i32) -> Result<(), GroupError> {
        let member = self.members.get(id).ok_or(GroupError::UnknownMember)?;
        match (epoch == member.current.epoch, &member.subscription.classic) {
            (true, _) => Ok(()),
            (false, None) => Err(GroupError::StaleMemberEpoch),
            (false, Some(_)) => Err(GroupError::IllegalGeneration),
        }
    }

    pub(crate) fn describe(&self, settings: &ConsumerSettings) -> DescribedConsumerGroup {
        let members = self.members.iter().map(|(id, member)| {
            let subscription = &member.subscription;
            DescribedConsumer {
                member: id.clone(),
                instance: subscription.instance.clone(),
                rack: subscription.rack.clone(),
                epoch: member.current.epoch,
                client_id: subscription.client_id.clone(),
                client_host: subscription.client_host.clone(),
                topics: subscription.topics.clone(),
                pattern: subscription.pattern.clone(),
                assigned: member.current.assigned.clone(),
                target: (*member.target).clone(),
                is_classic: subscription.classic.is_some(),
            }
        });
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch.epoch,
            target_epoch: self.target_epoch,
            assignor: self.assignor(settings).name(),
            members: members.collect(),
        }
    }
}
