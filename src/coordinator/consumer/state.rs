//! The state of one consumer group, as replayed from the log.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use super::partitions::Partitions;
use super::patterns::Resolution;
use super::reconcile::Current;
use super::records::{AssignmentEpoch, ConsumerRecord, GroupEpoch, Matches, Subscription};
use super::rights::MemberRights;
use super::subscription_counts::SubscriptionCounts;
use crate::Text;
use crate::group::EventContext;
use crate::notices::Rebalance;
use ringmain_base::{PartitionIndex, TimestampMs, TopicId};

/// A member's memory overhead, excluding its strings and partitions.
pub(crate) const MEMBER_OVERHEAD_BYTES: usize = 700;
/// The size of an entry in `owners`.
const OWNED_BYTES: usize = 68;

/// A string's size in memory.
pub(crate) fn text_bytes(text: &Text) -> usize {
    16 + text.len()
}

fn pattern_bytes(pattern: &Text, matches: &Matches) -> usize {
    let texts = matches.topics.iter().chain([pattern]);
    texts.map(text_bytes).sum()
}

#[derive(Debug, Default)]
pub struct ConsumerGroup {
    pub(super) epoch: GroupEpoch,
    pub(super) target_epoch: i32,
    pub(super) members: BTreeMap<Text, Member>,
    /// Member ids by instance id.
    pub(super) instances: BTreeMap<Text, Text>,
    /// The member that owns each partition, including partitions pending revocation.
    owners: HashMap<(TopicId, PartitionIndex), Owner>,
    /// The patterns that members subscribe to.
    pub(super) patterns: BTreeMap<Text, Rc<Matches>>,
    pub(super) census: SubscriptionCounts,
    bytes: usize,
    /// When this coordinator last ran the assignor; not in the log.
    pub(super) assigned_at: Option<TimestampMs>,
    /// The version of the topics that the group was last compared with; not in the log.
    pub(super) topics_version: Option<i64>,
    /// The topics that members subscribed to at that comparison, ascending; not in the log.
    pub(super) watched: Vec<Text>,
    /// Members of the classic protocol that were told to rejoin; not in the log.
    pub(super) rejoin_requested: BTreeSet<Text>,
    /// How current the matches of its patterns are; not in the log.
    pub(super) resolution: Resolution,
    /// Not in the log: each heartbeat provides them.
    pub(super) rights: MemberRights,
    pub(super) unreported: Option<Box<Rebalance>>,
}

#[derive(Debug)]
struct Owner {
    member: Text,
    /// The member epoch since which the member has owned the partition.
    assignment_epoch: i32,
}

#[derive(Debug, Clone, Default)]
pub struct Member {
    pub subscription: Rc<Subscription>,
    pub target: Rc<Partitions>,
    pub current: Rc<Current>,
}

impl Member {
    fn bytes(&self) -> usize {
        let subscription = &self.subscription;
        let options = [
            &subscription.instance,
            &subscription.rack,
            &subscription.pattern,
            &subscription.assignor,
        ];
        let texts = subscription
            .topics
            .iter()
            .chain(options.into_iter().flatten());
        let texts = texts.chain([&subscription.client_id, &subscription.client_host]);
        let texts = texts.map(text_bytes);
        let classic = subscription.classic.iter();
        let protocols = classic.flat_map(|it| &it.protocols);
        let protocols = protocols.map(|it| 100 + it.metadata.len());
        let owned = self.current.assigned.len() + self.current.revoking.len();
        MEMBER_OVERHEAD_BYTES
            + texts.sum::<usize>()
            + protocols.sum::<usize>()
            + self.target.bytes()
            + self.current.assigned.bytes()
            + OWNED_BYTES * owned
    }
}

impl ConsumerGroup {
    /// Whether the log has no record of the group.
    pub(crate) fn has_no_state(&self) -> bool {
        self.epoch.epoch == 0 && self.members.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of a member's subscription in memory; 0 for an unknown member.
    pub(crate) fn member_bytes(&self, id: &str) -> usize {
        self.members.get(id).map_or(0, Member::bytes)
    }

    /// Applies a record. Idempotent.
    pub fn replay(&mut self, record: &ConsumerRecord) {
        match record {
            ConsumerRecord::Epoch(value) => self.epoch = value.unwrap_or_default(),
            ConsumerRecord::TargetEpoch(value) => self.target_epoch = value.unwrap_or(0),
            ConsumerRecord::Pattern(pattern, matches) => {
                let former = match matches {
                    Some(matches) => {
                        self.bytes += pattern_bytes(pattern, matches);
                        self.patterns.insert(pattern.clone(), Rc::clone(matches))
                    }
                    None => self.patterns.remove(pattern),
                };
                self.bytes -= former.map_or(0, |former| pattern_bytes(pattern, &former));
            }
            ConsumerRecord::Subscription(id, Some(subscription)) => {
                if let Some(instance) = &subscription.instance {
                    self.instances.insert(instance.clone(), id.clone());
                }
                if let Some(member) = self.members.get(id) {
                    self.census.remove(&member.subscription);
                }
                self.census.add(subscription);
                self.change(id, |member| member.subscription = Rc::clone(subscription));
            }
            ConsumerRecord::Subscription(id, None) => self.remove(id),
            // After compaction, these records may precede the member's latest subscription.
            ConsumerRecord::Target(id, Some(target)) => {
                self.change(id, |member| member.target = Rc::clone(target));
            }
            ConsumerRecord::Current(id, Some(current)) => self.set_current(id, current),
            // The member's own tombstone follows immediately.
            ConsumerRecord::Target(id, None) => {
                if self.members.contains_key(id) {
                    self.change(id, |member| member.target = Rc::default());
                }
            }
            ConsumerRecord::Current(id, None) => {
                if self.members.contains_key(id) {
                    self.set_current(id, &Rc::default());
                }
            }
        }
    }

    fn change(&mut self, id: &Text, change: impl FnOnce(&mut Member)) {
        let member = self.members.entry(id.clone()).or_insert_with(|| {
            let member = Member::default();
            self.bytes += text_bytes(id) + member.bytes();
            member
        });
        self.bytes -= member.bytes();
        change(member);
        self.bytes += member.bytes();
    }

    /// Applies a stored [`ConsumerRecord::Current`]'s assignment epochs, after its replay. They replace those that the
    /// replay has derived, since the log may have lost earlier records.
    pub(crate) fn load_assignment_epochs(
        &mut self,
        current: &Current,
        stored: Vec<AssignmentEpoch>,
    ) {
        let defaults = current.held().map(|it| (it, current.epoch));
        for (partition, epoch) in defaults.chain(stored) {
            if let Some(owner) = self.owners.get_mut(&partition) {
                owner.assignment_epoch = epoch;
            }
        }
    }

    /// The member epoch since which a member has owned a partition; `None` if it is not the owner.
    pub(crate) fn assignment_epoch(
        &self,
        id: &str,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Option<i32> {
        let owner = self.owners.get(&(topic, partition))?;
        (*owner.member == *id).then_some(owner.assignment_epoch)
    }

    fn set_current(&mut self, id: &Text, current: &Rc<Current>) {
        let owners = current.held().map(|(topic, partition)| {
            let kept = self.assignment_epoch(id, topic, partition);
            let owner = Owner {
                member: id.clone(),
                assignment_epoch: kept.unwrap_or(current.epoch),
            };
            ((topic, partition), owner)
        });
        let owners: Vec<_> = owners.collect();
        self.disown(id);
        self.owners.extend(owners);
        self.change(id, |member| member.current = Rc::clone(current));
    }

    fn disown(&mut self, id: &Text) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        for partition in member.current.held() {
            if self
                .owners
                .get(&partition)
                .is_some_and(|it| it.member == *id)
            {
                self.owners.remove(&partition);
            }
        }
    }

    fn remove(&mut self, id: &Text) {
        self.rights.forget(id);
        self.disown(id);
        let Some(member) = self.members.remove(id) else {
            return;
        };
        self.census.remove(&member.subscription);
        self.bytes -= text_bytes(id) + member.bytes();
        if let Some(instance) = &member.subscription.instance
            && self.instances.get(instance) == Some(id)
        {
            self.instances.remove(instance);
        }
    }

    /// Whether a member may get a partition.
    pub(super) fn is_free_for(&self, id: &Text, topic: TopicId, partition: PartitionIndex) -> bool {
        let owner = self.owners.get(&(topic, partition));
        owner.is_none_or(|owner| owner.member == *id)
    }

    /// Adds a record to the decision and applies it at once, so that the rest of the event sees it.
    pub(super) fn store(&mut self, context: &mut EventContext<'_>, record: ConsumerRecord) {
        self.replay(&record);
        context.store_consumer(record);
    }

    /// The records that rebuild the group's whole state.
    pub fn records(&self) -> Vec<ConsumerRecord> {
        let mut records = vec![ConsumerRecord::Epoch(Some(self.epoch))];
        let patterns = self.patterns.iter();
        records.extend(patterns.map(|(pattern, matches)| {
            ConsumerRecord::Pattern(pattern.clone(), Some(Rc::clone(matches)))
        }));
        for (id, member) in &self.members {
            let subscription = Some(Rc::clone(&member.subscription));
            let target = Some(Rc::clone(&member.target));
            let current = Some(Rc::clone(&member.current));
            records.extend([
                ConsumerRecord::Subscription(id.clone(), subscription),
                ConsumerRecord::Target(id.clone(), target),
                ConsumerRecord::Current(id.clone(), current),
            ]);
        }
        records.push(ConsumerRecord::TargetEpoch(Some(self.target_epoch)));
        records
    }

    /// The tombstones for the group and its members.
    pub fn tombstones(&self) -> Vec<ConsumerRecord> {
        let patterns = self.patterns.keys();
        let mut records: Vec<_> = patterns
            .map(|pattern| ConsumerRecord::Pattern(pattern.clone(), None))
            .collect();
        records.extend(self.members.keys().flat_map(member_tombstones));
        records.extend([
            ConsumerRecord::TargetEpoch(None),
            ConsumerRecord::Epoch(None),
        ]);
        records
    }
}

/// The tombstones for a member, in Kafka's order.
pub(super) fn member_tombstones(id: &Text) -> [ConsumerRecord; 3] {
    [
        ConsumerRecord::Current(id.clone(), None),
        ConsumerRecord::Target(id.clone(), None),
        ConsumerRecord::Subscription(id.clone(), None),
    ]
}
