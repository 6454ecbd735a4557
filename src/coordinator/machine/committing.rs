//! Committing, deleting and expiring offsets.

use std::time::Duration;

use super::input::Origin;
use super::{Group, GroupCoordinator};
use crate::group::{ClassicGroup, State};
use crate::messages::{CommitRequest, Decision, OffsetToCommit, TopicPartitions};
use crate::offsets::{OFFSET_OVERHEAD_BYTES, UnusedSince};
use crate::records::{CommittedOffset, LinkedKey, Record, stored_epoch};
use crate::{GroupError, Text};
use ringmain_base::limits::GROUP_TEXT_BYTES_MAX;
use ringmain_base::{LeaderEpoch, Offset, TimestampMs};

/// The size of a page of linked offsets, well within one message between nodes.
const LINKED_PAGE_BYTES: usize = 256 << 10;

impl GroupCoordinator {
    pub(super) fn commit(
        &mut self,
        now: TimestampMs,
        request: &CommitRequest,
        origin: &Origin,
        out: &mut Decision,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let id = &request.membership.group;
        let transaction = request.transaction.map(|it| it.producer);
        match self
            .groups
            .get(id)
            .map(|it| (it.kind.epoch_group(), &it.classic))
        {
            Some((Some(group), _)) => group.check_commit(&*self.topics, request)?,
            Some((None, classic)) if transaction.is_some() => {
                classic.check_transactional_commit(&request.membership)?
            }
            Some((None, classic)) => classic.check_commit(&request.membership)?,
            // A consumer with manual assignment, or an admin client.
            None if request.membership.generation < 0 => {}
            None => return Err(GroupError::UnknownGroup),
        }
        if !self.budget.has_capacity(self.growth(id, &request.offsets)) {
            return Err(GroupError::NotAvailable);
        }
        self.context(now, id, out, |group, context| {
            // A commit renews the member's session, except a transactional commit, which the producer sends.
            let is_steady = matches!(group.state(), State::Stable | State::PreparingRebalance);
            if is_steady && transaction.is_none() {
                group.renew_session(context, &request.membership.member);
            }
        });
        // The request's topic has been deleted since. Another topic may have its name, now or later.
        let (topics, version) = (&self.topics, request.topics_version);
        let is_gone = |topic: &str| {
            topics.version() > version
                && (topics.find(topic).is_none() || topics.is_created_after(topic, version))
        };
        let known = self.groups.get(id).map(|group| &group.offsets);
        let commit = |offset: &OffsetToCommit| {
            if is_gone(&offset.topic) {
                return Err(GroupError::UnknownTopic);
            }
            if self.is_too_long(&offset.metadata) {
                return Err(GroupError::MetadataTooLarge);
            }
            let is_linked = matches!(origin, Origin::Link);
            let last = known
                .filter(|_| is_linked)
                .and_then(|it| it.newest(&offset.topic, offset.partition));
            // The cluster link's source has deleted the offset.
            if is_linked && offset.offset < 0 {
                if last.is_some_and(|(it, _)| it.is_linked()) {
                    out.records
                        .push(offset_tombstone(id, &offset.topic, offset.partition));
                }
                return Ok(());
            }
            if let Some((last, _)) = last {
                if !last.is_linked() && topics.reversed_at(&offset.topic) < Some(last.committed_at)
                {
                    // A link never replaces what the group has committed for the mirror.
                    return Err(GroupError::Subscribed);
                }
                let is_same = last.is_linked()
                    && (last.offset.0, &last.metadata) == (offset.offset, &offset.metadata);
                let age_ms = now.0.saturating_sub(last.committed_at.0);
                // An unchanged offset is still rewritten periodically, so that it does not expire before the source's.
                if is_same && age_ms < self.offsets_retention_ms() / 100 {
                    return Ok(());
                }
            }
            let committed_at = known.map_or(now, |it| {
                it.commit_time(&offset.topic, offset.partition, now)
            });
            let expires_at = request
                .retention_ms
                .map(|retention_ms| TimestampMs(committed_at.0.saturating_add(retention_ms)));
            out.records.push(Record::Offset {
                group: id.clone(),
                topic: offset.topic.clone(),
                topic_id: self.current_topic_id(&offset.topic),
                partition: offset.partition,
                value: Some(CommittedOffset {
                    offset: Offset(offset.offset),
                    // The record version with an expiry time has no leader epoch field.
                    leader_epoch: match expires_at {
                        Some(_) => LeaderEpoch::UNKNOWN,
                        None => stored_epoch(LeaderEpoch(offset.leader_epoch), origin),
                    },
                    metadata: offset.metadata.clone(),
                    committed_at,
                    expires_at,
                }),
                transaction,
            });
            Ok(())
        };
        Ok(request.offsets.iter().map(commit).collect())
    }

    /// The next page of offsets that cluster links have copied, in order. Empty if there are no more.
    pub fn linked_offsets(&self, after: &LinkedKey) -> Vec<LinkedKey> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        let after = (after.0.as_str(), after.1.as_str(), after.2);
        for (id, group) in self.groups.range(Text::from(after.0)..) {
            for (topic, partition, committed, _) in group.offsets.iter() {
                if committed.is_some_and(CommittedOffset::is_linked)
                    && (&**id, &**topic, partition) > after
                {
                    page.push((id.to_string(), topic.to_string(), partition));
                    bytes += size_of::<LinkedKey>() + id.len() + topic.len();
                    if bytes >= LINKED_PAGE_BYTES {
                        return page;
                    }
                }
            }
        }
        page
    }

    /// The additional memory that a commit needs.
    fn growth(&self, id: &Text, offsets: &[OffsetToCommit]) -> usize {
        let group = self.groups.get(id);
        let growth = offsets.iter().map(|new| {
            let known = group.and_then(|group| group.offsets.get(&new.topic, new.partition));
            match known {
                Some(known) => new.metadata.len().saturating_sub(known.metadata.len()),
                None => OFFSET_OVERHEAD_BYTES + new.metadata.len(),
            }
        });
        growth.sum()
    }

    fn is_too_long(&self, metadata: &str) -> bool {
        let units_max = self.settings.offset_metadata_units_max;
        metadata.len() > GROUP_TEXT_BYTES_MAX
            || (metadata.len() > units_max && metadata.encode_utf16().count() > units_max)
    }

    pub(super) fn delete_offsets(
        &self,
        id: &Text,
        topics: &[TopicPartitions],
        out: &mut Decision,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let group = self.groups.get(id).ok_or(GroupError::UnknownGroup)?;
        let classic = &group.classic;
        if classic.state() != State::Empty && !classic.is_of_consumers() {
            return Err(GroupError::NotEmpty);
        }
        let (mut results, mut deleted) = (Vec::new(), 0);
        for TopicPartitions { topic, partitions } in topics {
            let is_subscribed = group.is_subscribed(topic);
            for partition in partitions {
                if is_subscribed {
                    results.push(Err(GroupError::Subscribed));
                    continue;
                }
                results.push(Ok(()));
                if group.offsets.knows(topic, *partition) {
                    out.records.push(offset_tombstone(id, topic, *partition));
                    deleted += 1;
                }
            }
        }
        out.records.extend(group.record_to_keep(id, deleted));
        Ok(results)
    }

    pub(super) fn delete(
        &mut self,
        now: TimestampMs,
        id: &Text,
        out: &mut Decision,
    ) -> Result<(), GroupError> {
        let group = self.groups.get(id).ok_or(GroupError::UnknownGroup)?;
        let has_members = group
            .kind
            .epoch_group()
            .is_some_and(|it| it.member_count() > 0);
        if has_members || group.classic.state() != State::Empty {
            return Err(GroupError::NotEmpty);
        }
        for (topic, partition, ..) in group.offsets.iter() {
            out.records.push(offset_tombstone(id, topic, partition));
        }
        out.records.extend(group.group_tombstones(id));
        self.context(now, id, out, ClassicGroup::forget_expected);
        Ok(())
    }

    /// Deletes offsets that were unused for `offsets.retention.minutes`, and groups without offsets.
    pub(super) fn expire(&self, now: TimestampMs, out: &mut Decision) {
        for (id, group) in &self.groups {
            let classic = &group.classic;
            let epoch_group = group.kind.epoch_group();
            let subscribed = match epoch_group {
                Some(group) => Some(group.subscribed_topics()),
                None => classic.subscribed_topics(),
            };
            let unused_since = match (classic.state(), classic.protocol_type()) {
                _ if epoch_group.is_some() => UnusedSince::Commit,
                // Records before Kafka 2.1 do not say since when the group is empty.
                (State::Empty, Some(_)) if classic.state_since() != TimestampMs::NONE => {
                    UnusedSince::Time(classic.state_since())
                }
                (State::Empty, _) => UnusedSince::Commit,
                (State::Stable, _) if subscribed.is_some() => UnusedSince::Commit,
                _ => continue,
            };
            let retention_ms = self.offsets_retention_ms();
            let is_in_use = |topic: &str| {
                let subscribed = subscribed.as_ref();
                subscribed.is_some_and(|topics| topics.contains(topic))
            };
            let offsets = &group.offsets;
            let used_until = match unused_since {
                UnusedSince::Commit => Duration::ZERO,
                UnusedSince::Time(_) => group.state_changed_at,
            };
            let mut expired = offsets.expired(now, retention_ms, unused_since, is_in_use);
            expired.extend(offsets.expired_by_age(self.age, retention_ms, used_until, is_in_use));
            expired.sort();
            expired.dedup();
            let is_all = expired.len() == offsets.iter().count();
            for (topic, partition) in expired {
                out.records.push(offset_tombstone(id, &topic, partition));
            }
            let has_no_members =
                epoch_group.is_none_or(|it| it.member_count() == 0) && classic.has_no_members();
            if is_all && has_no_members {
                out.records.extend(group.group_tombstones(id));
            }
        }
    }
}

pub(super) fn offset_tombstone(group: &Text, topic: &Text, partition: i32) -> Record {
    Record::Offset {
        group: group.clone(),
        topic: topic.clone(),
        topic_id: None,
        partition,
        value: None,
        transaction: None,
    }
}

impl Group {
    fn is_subscribed(&self, topic: &Text) -> bool {
        match self.kind.epoch_group() {
            Some(group) => group.subscribed_topics().contains(&**topic),
            None => self.classic.is_subscribed(topic),
        }
    }

    /// The tombstones for the group, excluding its offsets.
    fn group_tombstones(&self, id: &Text) -> Vec<Record> {
        let stored = self.stored.iter().map(|_| Record::Group {
            group: id.clone(),
            value: None,
        });
        let members = self
            .kind
            .epoch_group()
            .into_iter()
            .flat_map(|it| it.tombstones(id));
        stored.chain(members).collect()
    }
}
