//! Reconciles all partitions with the state of the brokers: removes replicas from the ISR and ELR, and elects leaders.
//!
//! It is driven by state and not by events, so a new controller or a changed config needs no code of its own.
//!
//! **Invariant:** a new leader epoch begins after a crash, also for a partition with one replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::best_log::{Contender, best_logs};
use super::draft::{Drafts, PartitionDraft, all_partitions};
use super::registration::Restart;
use super::sessions::{Session, Sessions};
use crate::image::{MetadataImage, NO_LEADER, PartitionImage, TopicImage};
use crate::links::PROMOTED_EPOCH;
use crate::links::reversal::era_of;
use ringmain_base::{LeaderEpoch, NodeId};
use ringmain_config::flush;
use ringmain_storage::log_manager::PartitionKey;

/// How long an election by log end waits for eligible replicas that are down, after the running ones have reported.
const LOG_END_WAIT_MAX: Duration = Duration::from_secs(5);

/// When each election by log end stops waiting.
pub(super) type Deadlines = BTreeMap<(PartitionKey, LeaderEpoch), Duration>;

pub(super) struct Failover<'a> {
    /// Already includes this decision's broker changes, so that of two brokers that fail together neither is elected.
    pub image: &'a MetadataImage,
    /// An earlier image that needed no change, if only topics have changed since. Only the changed partitions are then
    /// checked.
    pub settled: Option<&'a MetadataImage>,
    pub sessions: &'a Sessions,
    /// The nodes that register in this decision.
    pub(crate) restarts: &'a BTreeMap<NodeId, Restart>,
    /// The nodes that were restored from a copy. Their logs may be older than the metadata says.
    pub restored: &'a BTreeSet<NodeId>,
    pub(crate) deadlines: &'a mut Deadlines,
    pub now: Duration,
}

impl Failover<'_> {
    pub fn decide(mut self) -> Drafts {
        let image = self.image;
        self.deadlines.retain(|(key, epoch), _| {
            image
                .partition(*key)
                .is_some_and(|(_, it)| it.leader_epoch == *epoch)
        });
        let mut drafts = Drafts::default();
        // Counts the leaderships that each node gains, to spread those of a failed node.
        let mut gained = BTreeMap::<NodeId, usize>::new();
        let changes = self.settled.map(|it| image.partitions_changed_since(it));
        let changed = changes
            .iter()
            .flatten()
            .flat_map(|it| it.keys())
            .filter_map(|key| {
                let (topic, partition) = image.partition(key)?;
                Some((key, topic, partition))
            });
        let all = changes.is_none().then(|| all_partitions(image));
        for (key, topic, partition) in changed.chain(all.into_iter().flatten()) {
            // A registration's report is not stored in the image, so it must be applied to all partitions at once.
            if drafts.is_full() && self.restarts.is_empty() {
                break;
            }

            let used_epoch = self.epoch_to_leave(key, partition);
            if used_epoch.is_none() && self.is_healthy(key, partition) {
                continue;
            }
            let mut draft = PartitionDraft::new(image, key, topic, partition);
            let former = draft.replica_states.clone();
            if let Some(epoch) = used_epoch {
                draft.begin_epoch_after(epoch);
            }
            self.remove_failed(key, partition, &mut draft);
            if self.may_lack_unflushed(topic, &draft.partition) {
                draft.replica_states.had_unclean_election = true;
            }
            // A damaged replica cannot take over from an intact one, whatever space it has.
            let can_take_over =
                |node: &NodeId| !self.is_full(key, *node) && !self.is_damaged(key, *node);
            if draft.partition.isr.iter().any(can_take_over) {
                draft.avoid_full_disks(|node| self.is_full(key, node));
            }
            if draft.partition.leader == NO_LEADER {
                let candidates = self.candidates(key, topic, &draft).into_iter();
                let racks = image.leader_racks(&topic.overrides);
                let rank = |node: &NodeId| {
                    (
                        self.is_damaged(key, *node),
                        self.is_full(key, *node),
                        image.leader_rank(&racks, *node),
                        partition.replicas.first() != Some(node),
                        gained.get(node).copied(),
                    )
                };
                if let Some(leader) = candidates.min_by_key(rank) {
                    *gained.entry(leader).or_default() += 1;
                    draft.elect(leader);
                }
            }
            let has_intact_leader = self.is_intact(key, draft.partition.leader);
            // Waits for the node's report: a replica that a former controller marked offline may be intact, and only
            // short of space.
            draft.begin_rebuilds(&former, |node| has_intact_leader && self.has_reported(node));
            draft.hold_out_of_isr(|node| self.is_unwritable(key, node));
            draft.finish_reassignment(|node| self.is_intact(key, node));
            if let Some(node) = self.offline_sole_replica(key, &draft.partition) {
                draft.replica_states.offline = vec![node];
            }
            if draft.partition != *partition || draft.replica_states != former {
                drafts.insert(key, draft);
            }
        }
        drafts
    }

    /// Returns the leader epoch that a restarted sole replica must move past. A crash may have removed records from the
    /// log, whose offsets are then reused. And after a restore of the metadata, the log may have a later epoch.
    fn epoch_to_leave(&self, key: PartitionKey, partition: &PartitionImage) -> Option<LeaderEpoch> {
        let [node] = partition.replicas[..] else {
            return None;
        };
        let (restart, current) = (self.restarts.get(&node)?, partition.leader_epoch);
        // An epoch from the log must not promote a mirror, and a corrupt epoch must not exhaust the range.
        let is_plausible = |epoch: &LeaderEpoch| {
            (1..PROMOTED_EPOCH.0 / 2).contains(&epoch.0.saturating_sub(current.0))
                && era_of(*epoch) == era_of(current)
        };
        let in_log = restart.log_epochs.get(&key).copied().filter(is_plausible);
        in_log.or((restart.has_crashed && partition.leader == node).then_some(current))
    }

    /// Whether a crash may have cost the next leader committed records although the settings no longer show that risk,
    /// because a node has restarted with a config file that turns relaxed flushing off.
    fn may_lack_unflushed(&self, topic: &TopicImage, partition: &PartitionImage) -> bool {
        let has_lost = |node: &NodeId| {
            (self.restarts.get(node)).is_some_and(|it| it.has_crashed && it.had_relaxed_flushing)
        };
        (partition.isr.is_empty() || partition.replicas.len() == 1)
            && partition.replicas.iter().any(has_lost)
            && !topic.overrides.contains_key(flush::TOPIC_KEY)
            && !self.image.has_relaxed_flushing(topic)
    }

    fn is_healthy(&self, key: PartitionKey, partition: &PartitionImage) -> bool {
        partition.leader != NO_LEADER
            && self.image.replica_states(key).is_none()
            && partition
                .isr
                .iter()
                .all(|node| self.stays_in_sync(*node, partition) && !self.is_full(key, *node))
            && self.offline(key, partition).is_empty()
            && self.offline_sole_replica(key, partition).is_none()
    }

    /// Returns a sole replica that is offline. It is listed as offline only to inform clients: it stays the leader, and
    /// needs no election to serve again. A registration's report is ignored, because a single node sends no later
    /// report.
    fn offline_sole_replica(
        &self,
        key: PartitionKey,
        partition: &PartitionImage,
    ) -> Option<NodeId> {
        let node = partition.leader;
        if partition.replicas != [node] || self.restarts.contains_key(&node) {
            return None;
        }
        let is_offline = match self.sessions.get(&node).and_then(Session::offline) {
            Some(reported) => reported.contains(&key),
            None => self.image.has_offline_leader(key, partition),
        };
        is_offline.then_some(node)
    }

    /// Whether the replica's disk currently rejects appends.
    fn is_full(&self, key: PartitionKey, node: NodeId) -> bool {
        self.image.is_disk_full(node) || self.is_unwritable(key, node)
    }

    fn is_unwritable(&self, key: PartitionKey, node: NodeId) -> bool {
        let session = self.sessions.get(&node);
        !self.restarts.contains_key(&node)
            && session.is_some_and(|it| it.is_alive() && it.unwritable.contains(&key))
    }

    fn has_reported(&self, node: NodeId) -> bool {
        let session = self.sessions.get(&node);
        self.restarts.contains_key(&node) || session.is_some_and(|it| it.offline().is_some())
    }

    fn stays_in_sync(&self, node: NodeId, partition: &PartitionImage) -> bool {
        let restart = self.restarts.get(&node);
        if partition.replicas.len() > 1 {
            return restart.is_none() && self.image.is_active(node);
        }
        // A sole replica cannot diverge from another log, so it stays in sync through a restart.
        match restart {
            Some(restart) => !restart.has_new_directory,
            None => self.image.is_active(node) || self.is_running(node),
        }
    }

    /// Also true for a broker that is still fenced after its registration.
    fn is_running(&self, node: NodeId) -> bool {
        self.restarts.contains_key(&node)
            || (self.sessions.get(&node).is_some_and(Session::is_alive)
                && self
                    .image
                    .registration(node)
                    .is_some_and(|it| !it.is_shutting_down))
    }

    /// Whether the node is known to run, and reports nothing wrong with this replica.
    fn is_intact(&self, key: PartitionKey, node: NodeId) -> bool {
        self.sessions.get(&node).is_some_and(|it| {
            it.has_heartbeat()
                && !it.damaged.contains(&key)
                && it.offline().is_some_and(|offline| !offline.contains(&key))
        })
    }

    /// A damaged replica keeps serving while no other in-sync replica can replace it.
    fn is_replaceable(&self, key: PartitionKey, partition: &PartitionImage, node: NodeId) -> bool {
        let can_lead =
            |other: &NodeId| self.stays_in_sync(*other, partition) && self.is_intact(key, *other);
        self.is_damaged(key, node)
            && partition.isr.iter().any(can_lead)
            && !self.is_needed(key, partition, node)
    }

    fn is_damaged(&self, key: PartitionKey, node: NodeId) -> bool {
        self.sessions
            .get(&node)
            .is_some_and(|it| it.damaged.contains(&key))
    }

    /// The replica to copy from may have undetected damage. So damaged followers leave the ISR one at a time, after a
    /// damaged leader, and not while the ISR is at its minimum because another replica is absent.
    fn is_needed(&self, key: PartitionKey, partition: &PartitionImage, node: NodeId) -> bool {
        let PartitionImage {
            leader,
            isr,
            replicas,
            ..
        } = partition;
        let first = std::iter::once(leader)
            .chain(isr)
            .find(|it| self.is_damaged(key, **it));
        let has_spare = isr.len() > self.image.min_in_sync(key) || isr.len() == replicas.len();
        node != *leader && isr.contains(&node) && !(first == Some(&node) && has_spare)
    }

    fn offline(&self, key: PartitionKey, partition: &PartitionImage) -> Vec<NodeId> {
        if partition.replicas.len() == 1 {
            return Vec::new();
        }
        let is_offline = |node: &NodeId| {
            let registered = self.restarts.get(node).map(|it| &it.offline);
            match registered.or_else(|| self.sessions.get(node)?.offline()) {
                Some(reported) => {
                    reported.contains(&key) || self.is_replaceable(key, partition, *node)
                }
                None => self
                    .image
                    .replica_states(key)
                    .is_some_and(|it| it.offline.contains(node)),
            }
        };
        partition
            .replicas
            .iter()
            .copied()
            .filter(is_offline)
            .collect()
    }

    fn remove_failed(
        &self,
        key: PartitionKey,
        partition: &PartitionImage,
        draft: &mut PartitionDraft,
    ) {
        let offline = self.offline(key, partition);
        draft.set_isr(|node| {
            partition.isr.contains(&node)
                && self.stays_in_sync(node, partition)
                && !offline.contains(&node)
        });
        // The cause may be temporary. Recovery opens a log only with all acknowledged records, or else reports it as
        // lost.
        for node in &offline {
            let session = self.sessions.get(node);
            match !self.restarts.contains_key(node)
                && session.is_some_and(|it| it.lost.contains(&key))
            {
                true => draft.disqualify(*node),
                false => draft.mark_crashed(*node),
            }
        }
        draft.replica_states.offline = offline;
        for (node, restart) in self.restarts {
            if restart.has_new_directory
                || (partition.replicas.len() > 1 && restart.lost.contains(&key))
            {
                draft.disqualify(*node);
            } else if restart.has_crashed {
                draft.mark_crashed(*node);
            }
        }
    }

    /// Returns the best-ranked replicas, or none while the election has to wait.
    fn candidates(
        &mut self,
        key: PartitionKey,
        topic: &TopicImage,
        draft: &PartitionDraft,
    ) -> Vec<NodeId> {
        let (partition, state) = (&draft.partition, &draft.replica_states);
        if !partition.isr.is_empty() {
            return partition.isr.clone();
        }
        // Electing a dead broker could clear the ELR, so a new controller first waits for the broker's heartbeat.
        let can_lead = |node: &NodeId| {
            self.image.is_active(*node)
                && (self.restarts.contains_key(node)
                    || self.sessions.get(node).is_some_and(Session::has_heartbeat))
        };
        let is_online = |node: &NodeId| !state.offline.contains(node);
        let is_available =
            |node: &NodeId| can_lead(node) && is_online(node) && !state.is_new(*node);
        let eligible = state.eligible.iter().copied().filter(is_available);
        let (crashed, clean): (Vec<NodeId>, Vec<NodeId>) =
            eligible.partition(|node| state.crashed.contains(node));
        if !clean.is_empty() {
            return clean;
        }
        let allows_unclean = self.image.allows_unclean_election(topic);
        let is_relaxed = self.image.has_relaxed_flushing(topic);
        // A crashed replica may then lack records that one outside the ELR has.
        let compares_all = allows_unclean
            || self.image.may_lose_committed(topic, key)
            || crashed.iter().any(|node| self.restored.contains(node));
        let contender = |node: NodeId| {
            // Until the registration is applied, the session belongs to the former process.
            let session = (self.sessions.get(&node)).filter(|_| !self.restarts.contains_key(&node));
            let log_end = session.and_then(|it| it.log_end(key, partition.leader_epoch));
            // A replica that could not be created on a full disk has no log end to report.
            let competes = (compares_all || state.eligible.contains(&node))
                && self.is_running(node)
                && (log_end.is_some() || !self.is_unwritable(key, node));
            competes.then(|| Contender {
                node,
                log_end,
                can_lead: can_lead(&node),
            })
        };
        let replicas = partition.replicas.iter().copied().filter(is_online);
        let contenders: Vec<_> = replicas.filter_map(contender).collect();
        let is_due = !crashed.is_empty()
            || (allows_unclean && contenders.iter().any(|it| is_available(&it.node)));
        let best = best_logs(&contenders, state).ok().filter(|_| is_due);
        let election = (key, partition.leader_epoch);
        let Some(best) = best else {
            self.deadlines.remove(&election);
            return Vec::new();
        };
        let is_down = |node: &NodeId| is_online(node) && !self.is_running(*node);
        if crashed.is_empty() || !state.eligible.iter().any(is_down) {
            return best;
        }
        let deadline = self.deadlines.entry(election);
        let has_waited = self.now >= *deadline.or_insert(self.now + LOG_END_WAIT_MAX);
        match has_waited && (allows_unclean || !is_relaxed) {
            true => best,
            false => Vec::new(),
        }
    }
}
