//! When a leader must assume that it has been replaced. Pure; times are monotonic.
//!
//! A node that has lost the quorum does not learn of elections. Its followers are its only evidence: each pings its
//! leaders, and stops when its own metadata image names another leader. Safety does not depend on this rule. The rule
//! bounds the time in which `acks=1` writes are lost, and in which clients stay with a former leader.

use std::collections::BTreeMap;
use std::time::Duration;

use ringmain_base::NodeId;
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::QuorumContact;
use ringmain_storage::log_manager::PartitionKey;

/// The minimum silence, even if the session timeout is shorter, because a follower pings only once a second.
const SILENCE_MIN: Duration = Duration::from_secs(2);
/// After a silence, a node counts as reachable again once its messages span this long. The first messages may be stale:
/// a healed network or a resumed process delivers what was queued.
const RESUMPTION: Duration = Duration::from_millis(900);

/// When other nodes last sent something on a replication connection.
#[derive(Debug, Clone)]
pub struct Contacts {
    session_timeout: Duration,
    nodes: BTreeMap<NodeId, Contact>,
}

#[derive(Debug, Clone, Copy)]
struct Contact {
    /// The first message after the last silence.
    since: Duration,
    last: Duration,
}

impl Contacts {
    pub fn new(session_timeout: Duration) -> Self {
        Self {
            session_timeout,
            nodes: BTreeMap::new(),
        }
    }

    pub fn record(&mut self, node: NodeId, now: Duration) {
        let since = self.within(node, self.silence_max(), now);
        let since = since.map_or(now, |it| it.since);
        self.nodes.insert(node, Contact { since, last: now });
    }

    pub(crate) fn is_within(&self, node: NodeId, age: Duration, now: Duration) -> bool {
        self.within(node, age, now).is_some()
    }

    pub(crate) fn is_silent(&self, node: NodeId, now: Duration) -> bool {
        self.within(node, self.silence_max(), now)
            .is_none_or(|it| it.last < it.since + RESUMPTION && !flaw!(OldPingsCount))
    }

    pub fn has_lost_quorum(&self, quorum: QuorumContact, now: Duration) -> bool {
        now >= quorum.at + self.session_timeout
    }

    /// Whether `node`, whose contacts these are, leads the partition and is cut off: it has lost the quorum, and either
    /// all followers are silent, or a silent follower could have been elected by a quorum on the other side.
    pub fn is_cut_off(
        &self,
        quorum: QuorumContact,
        image: &MetadataImage,
        (key, node): (PartitionKey, NodeId),
        now: Duration,
    ) -> bool {
        let Some((_, partition)) = image.partition(key) else {
            return false;
        };
        if partition.leader != node
            || partition.replicas.len() == 1
            || !self.has_lost_quorum(quorum, now)
        {
            return false;
        }
        let is_silent = |other: &NodeId| *other != node && self.is_silent(*other, now);
        let mut followers = partition.replicas.iter().filter(|it| **it != node);
        let eligible = image.eligible_leaders(key);
        followers.all(is_silent)
            || (!quorum.is_down && partition.isr.iter().chain(&eligible).any(is_silent))
    }

    fn within(&self, node: NodeId, age: Duration, now: Duration) -> Option<Contact> {
        let contact = self.nodes.get(&node).copied();
        contact.filter(|it| now < it.last + age)
    }

    fn silence_max(&self) -> Duration {
        self.session_timeout.max(SILENCE_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TopicId;
    use ringmain_cluster::{MetadataRecord, PartitionImage};

    #[test]
    fn a_leader_is_cut_off_without_the_quorum_and_the_followers_that_could_replace_it() {
        let seconds = Duration::from_secs;
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let all = &[1, 2, 3][..];
        // Replicas, ISR, reachable followers, the quorum's silence, whether the quorum is down, and the result.
        for row in [
            (all, all, &[][..], 3, false, true),
            (all, all, &[], 3, true, true),
            (all, all, &[], 2, false, false),
            (all, all, &[2, 3], 9, false, false),
            (all, all, &[2], 9, false, true),
            (all, all, &[2], 9, true, false),
            (all, &[1, 2], &[2], 9, false, false),
            (all, &[1], &[], 9, false, true),
            (&[1], &[1], &[], 9, false, false),
            (&[2, 1], &[2, 1], &[], 9, false, false),
        ] {
            let (replicas, isr, reachable, silence, is_down, expected) = row;
            let key = PartitionKey {
                topic_id: TopicId::random(),
                partition: 0,
            };
            let record = MetadataRecord::TopicCreated {
                id: key.topic_id,
                name: "t".into(),
                partitions: vec![PartitionImage {
                    replicas: nodes(replicas),
                    ..PartitionImage::new(nodes(isr))
                }],
                overrides: Default::default(),
            };
            let image = MetadataImage::empty("c").with([&record]).unwrap();
            let mut contacts = Contacts::new(seconds(3));
            for node in nodes(reachable) {
                (8..=9).for_each(|at| contacts.record(node, seconds(at)));
            }
            let at = seconds(10 - silence);
            let quorum = QuorumContact { at, is_down };
            let is_cut_off = contacts.is_cut_off(quorum, &image, (key, NodeId(1)), seconds(10));
            assert_eq!(is_cut_off, expected, "{row:?}");
        }
    }
}
