//! The metadata quorum: one Raft group, by raft-rs, which no other module names. A single node is a quorum of one.
//!
//! Reading order: [`state`] (what is replicated), [`messages`], [`log`] and [`file`] (Raft's storage), [`directory`]
//! (first start and migration), this file, [`peers`], [`ready`] (flush, send, apply), [`secrets`], [`proposals`], [`joining`] (forming a cluster),
//! [`discovery`] (bootstrap servers), [`membership`] (learners and voters), [`early_election`], [`requests`] and [`voters`] (what operators ask), [`levels`], [`dial_only`],
//! [`history`] and [`divergence`] (after a restore), [`recovery`] (after the loss of a majority).
//!
//! Deliberately absent: clocks, sockets and threads. Calls block on the files.

mod damage;
mod deletions;
mod dial_only;
pub mod directory;
mod discovery;
mod divergence;
mod early_election;
pub mod file;
#[cfg(fuzzing)]
pub mod fuzzing;
mod history;
mod joining;
mod levels;
mod log;
mod membership;
mod messages;
mod peers;
mod proposals;
mod ready;
mod recovery;
mod requests;
mod secrets;
mod state;
#[cfg(test)]
mod tests;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raft::prelude::MessageType;
use raft::{RawNode, SnapshotStatus, StateRole};
use rand::rngs::ChaCha12Rng;
use rand::{RngExt, SeedableRng};

use super::addressing::Destination;
use super::identity::{DataDirectoryError, Identity};
use super::image::MetadataImage;
use super::store::{MetadataFiles, SnapshotPolicy, StoreError};
use directory::Stored;
use log::RaftLog;
use messages::{Body, RaftMessage, Sender};
use ringmain_base::NodeId;
use ringmain_base::compact::SortCompact;
use ringmain_config::Endpoint;
use ringmain_config::cluster::ClusterConfig;
use state::{RaftId, State};

pub use directory::{check_metadata_exists, is_single_node};
pub use messages::Message;
pub(crate) use proposals::Outcome;
pub use recovery::Survivor;
pub(crate) use requests::QuorumResponse;
pub use requests::{MemberDescription, QuorumDescription, QuorumRequest};
pub(crate) use voters::VOTER_CHECK_TIMEOUTS;

const TICKS_PER_ELECTION: usize = 10;
const TICKS_PER_HEARTBEAT: usize = 2;
const APPEND_BYTES_MAX: u64 = 1 << 20;
/// A snapshot that is not acknowledged within this many election timeouts is sent again.
const SNAPSHOT_TIMEOUTS: u32 = 4;
/// The file's seal gets an fsync of its own after this long without an update.
const SEAL_FLUSH_DELAY: Duration = Duration::from_millis(200);
/// The maximum number of nodes in a quorum. Further nodes are not admitted.
const MEMBERS_MAX: usize = 256;

#[derive(Debug, Clone)]
pub struct QuorumSettings {
    pub node: NodeId,
    pub data_dir: PathBuf,
    pub cluster: ClusterConfig,
    pub policy: SnapshotPolicy,
    /// Different for each start: ids and election timeouts come from it.
    pub seed: u64,
}

/// The remedy for a node whose metadata the quorum cannot continue.
const START_EMPTY: &str = "Move all of this node's data directories away and start it empty: it then copies from the \
    others, and loses the partitions that only it held";

/// The remedy for a voter whose metadata is lost while no other voter has it.
pub const ONLY_VOTER_REMEDY: &str = "If this node is the only voter and other nodes are its brokers, stop them, \
    and run `ringmain cluster recover --dry-run` on each. Copy the metadata/quorum.log with the highest term and index over \
    this node's, and run `ringmain cluster recover` here";

/// The process must end with this message.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    #[error(transparent)]
    Directory(#[from] DataDirectoryError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}. {ONLY_VOTER_REMEDY}")]
    OnlyVoter(String),
    #[error(
        "{} is missing, but ringmain.json shows that this node belongs to a cluster. Nothing was changed; put the file back. \
         If there are other voters, list them in controller.quorum.bootstrap.servers, and this node copies it from the \
         controller. {ONLY_VOTER_REMEDY}. To begin a new cluster instead, empty the data directory",
        .0.display()
    )]
    Missing(PathBuf),
    #[error(
        "metadata/quorum.log is a copy of node {0}'s. If this node is the only voter, run `ringmain cluster recover` here. Otherwise empty that file, and the node copies it from the controller"
    )]
    OthersMetadata(NodeId),
    #[error("the metadata quorum cannot start: {0}")]
    Raft(#[from] raft::Error),
    #[error("this node cannot join the cluster: {0}")]
    Refused(String),
    #[error(
        "this data directory belongs to a cluster of several nodes; start it with that cluster's controller.quorum.voters, or list its other nodes in controller.quorum.bootstrap.servers"
    )]
    NoVoters,
    #[error(
        "this node's metadata lacks entries that it has acknowledged, as after restoring an old copy. {START_EMPTY}"
    )]
    LostEntries,
    #[error(
        "this node's metadata history differs from the quorum's, as after restoring copies of different ages. {START_EMPTY}. To keep this copy instead, stop the others, run `ringmain cluster recover` here, and start them empty, which loses what this copy lacks"
    )]
    Diverged,
    #[error(
        "node {0} belongs to a quorum that `ringmain cluster recover` has started without this node's latest metadata. {START_EMPTY}"
    )]
    LeftOutOfRecovery(NodeId),
    #[error(
        "node {0} belongs to another recovery of this cluster, and only one can go on. {START_EMPTY}. To keep this recovery instead, do that with node {0}"
    )]
    RecoveredTwice(NodeId),
    #[error(
        "a committed metadata entry cannot be applied ({0:?}); run the release of the other nodes, or a later one"
    )]
    Unreadable(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuorumStatus {
    pub term: u64,
    pub leader: Option<NodeId>,
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
}

pub struct Quorum<F: MetadataFiles> {
    files: F,
    settings: QuorumSettings,
    random: ChaCha12Rng,
    raft: RawNode<RaftLog>,
    /// `None` until an empty node has founded a cluster or received a snapshot.
    stored: Option<Stored<F>>,
    /// The identity of a node that waits for a snapshot to replace its [damaged or missing](damage) file.
    rejoining: Option<Identity>,
    now: Duration,
    next_tick: Duration,
    /// When the file got its last update.
    saved_at: Duration,
    /// When to write a snapshot, because the file holds a secret that the image no longer has.
    secret_snapshot_at: Option<Duration>,
    election_ticks: usize,
    early_election: Option<early_election::EarlyElection>,
    /// The last entries from the leader could not be stored.
    is_disk_full: bool,
    /// The leader and term that were logged last, and when.
    announced: (RaftId, u64, Duration),
    peers: BTreeMap<RaftId, peers::Peer>,
    dial_only_brokers: BTreeSet<NodeId>,
    reports: divergence::Reports,
    snapshots_sent: BTreeMap<RaftId, Duration>,
    joining: joining::Joining,
    discovery: discovery::Discovery,
    proposals: proposals::Proposals,
    /// On the leader: each member's last response in this term.
    contacts: BTreeMap<RaftId, requests::Contact>,
    voter_change: Option<voters::VoterChange>,
    /// The call id of the last rejected voter change, and the reason.
    refused_voter_change: Option<(u64, String)>,
    /// The membership has not changed after this index.
    membership_index: u64,
    responses: Vec<(u64, QuorumResponse)>,
    outbox: Vec<(Destination, Message)>,
}

impl<F: MetadataFiles + Clone> Quorum<F> {
    /// The caller holds the directory's lock. A single node is its own controller when this returns.
    pub fn open(files: F, settings: QuorumSettings, now: Duration) -> Result<Self, QuorumError> {
        let mut random = ChaCha12Rng::seed_from_u64(settings.seed);
        let new_id = random.random_range(1..=RaftId::MAX);
        let (opened, rejoining) = match directory::open(&files, &settings, new_id) {
            Ok(opened) => (opened, None),
            Err(error) => (
                None,
                Some(damage::identity_to_rejoin(&files, &settings, error)?),
            ),
        };
        let (stored, raft) = match opened {
            Some((stored, contents)) => (Some(stored), raw_node(contents.id, contents.log)?),
            None => (None, raw_node(new_id, RaftLog::new(State::empty()))?),
        };
        let mut quorum = Self {
            membership_index: raft.store().state.index,
            files,
            settings,
            random,
            raft,
            stored,
            rejoining,
            now,
            next_tick: now,
            saved_at: now,
            secret_snapshot_at: None,
            election_ticks: TICKS_PER_ELECTION,
            early_election: None,
            is_disk_full: false,
            announced: (0, 0, now),
            peers: BTreeMap::new(),
            dial_only_brokers: BTreeSet::new(),
            reports: Default::default(),
            snapshots_sent: BTreeMap::new(),
            joining: Default::default(),
            discovery: Default::default(),
            proposals: Default::default(),
            contacts: BTreeMap::new(),
            voter_change: None,
            refused_voter_change: None,
            responses: Vec::new(),
            outbox: Vec::new(),
        };
        let owner = quorum.state().membership.nodes.get(&quorum.id());
        if let Some(&owner) = owner.filter(|it| **it != quorum.settings.node)
            && quorum.is_clustered()
        {
            return Err(QuorumError::OthersMetadata(owner));
        }
        quorum.process_ready()?;
        if quorum.stored.is_some() {
            quorum.require_level(quorum.image().metadata_level())?;
        }
        if !quorum.is_clustered() {
            if quorum.stored.is_none() {
                quorum.found_cluster()?;
            }
            if !quorum.may_run_alone() {
                return Err(QuorumError::NoVoters);
            }
            quorum.raft.campaign()?;
            quorum.process_ready()?;
            // A promotion of other voters may have been in the log.
            if !quorum.may_run_alone() {
                return Err(QuorumError::NoVoters);
            }
        } else if quorum.settings.cluster.is_standalone() {
            if quorum.stored.is_none() {
                quorum.found_cluster()?;
            }
            if quorum.is_sole_voter() {
                quorum.raft.campaign()?;
            }
        }
        Ok(quorum)
    }
}

impl<F: MetadataFiles> Quorum<F> {
    /// Advances time. A pause of the process counts as one Raft tick, so it starts no election by itself.
    pub(crate) fn tick(&mut self, now: Duration) {
        self.now = now;
        if !self.is_clustered() || now < self.next_tick {
            return;
        }
        let timeout = self.settings.cluster.election_timeout;
        let period = self.tick_period();
        self.next_tick = (self.next_tick + period).max(now + period / 2);
        if self.raft.raft.election_elapsed == 0 {
            self.election_ticks = self
                .random
                .random_range(TICKS_PER_ELECTION..2 * TICKS_PER_ELECTION);
        }
        self.raft
            .raft
            .set_randomized_election_timeout(self.election_ticks);
        // A former single node writes nothing until another node asks to join, because it may be in the wrong cluster.
        if self.is_leader() || self.is_formed() || !self.is_sole_voter() {
            self.raft.tick();
        }
        for (id, _) in self.snapshots_sent.extract_if(.., |_, sent_at| {
            now > *sent_at + SNAPSHOT_TIMEOUTS * timeout
        }) {
            self.raft.report_snapshot(id, SnapshotStatus::Failure);
        }
        self.campaign_early();
        self.send_join_requests();
        self.remove_departed_learner();
    }

    fn tick_period(&self) -> Duration {
        self.settings.cluster.election_timeout / TICKS_PER_ELECTION as u32
    }

    /// The caller must call [`Quorum::poll`] afterwards.
    pub(crate) fn handle_message(&mut self, message: Message) -> Result<(), QuorumError> {
        if !self.check_history(&message)? {
            return Ok(());
        }
        let Message { from, body, .. } = message;
        match body {
            Body::Join { voters, to, levels } => self.handle_join(&from, &voters, to, levels)?,
            Body::JoinReply {
                to,
                asked,
                refusal,
                leader,
            } if to == self.id() => self.handle_join_reply(&from, asked, refusal, leader)?,
            Body::JoinReply { .. } => {}
            Body::Discover { address } => self.handle_discover(&from, address),
            Body::DiscoverReply {
                to,
                address,
                is_formed,
            } if to == self.id() => self.handle_discover_reply(from, address, is_formed),
            Body::DiscoverReply { .. } | Body::Diverged { .. } => {}
            Body::Echo => self.joining.has_received_echo |= from.id == self.id(),
            _ if self.refusal_for(&from).is_some() => {}
            Body::Raft(message) => self.step(&from, *message)?,
            Body::Call(call) => self.handle_call(from.id, call),
            Body::Response { call, response } => self.responses.push((call, response)),
            Body::Propose(proposal) => self.enqueue(from.id, proposal),
            Body::Refuse { proposal, reason } => {
                self.proposals.settle(proposal, Outcome::Refused(reason))
            }
        }
        Ok(())
    }

    fn step(&mut self, from: &Sender, message: RaftMessage) -> Result<(), QuorumError> {
        if message.to == self.id() && from.metadata_level > self.image().metadata_level() {
            self.require_level(from.metadata_level)?;
        }
        let last_index = self.raft.raft.raft_log.last_index();
        let Some(message) = Some(message)
            .filter(|it| it.to == self.id())
            .and_then(|it| it.checked(from.id, last_index))
        else {
            return Ok(());
        };
        self.heard(from);
        let candidates_last_index = match message.msg_type {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => Some(message.index),
            MessageType::MsgRequestPreVoteResponse if !message.reject => Some(last_index),
            _ => None,
        };
        if candidates_last_index.is_some_and(|it| self.lacks_committed_entries(it)) {
            return Ok(());
        }
        match (message.msg_type, &mut self.stored) {
            (MessageType::MsgHeartbeat, _)
                if message.commit > last_index && message.term >= self.raft.raft.term =>
            {
                return Err(QuorumError::LostEntries);
            }
            (MessageType::MsgAppend, Some(stored)) => {
                let bytes = message
                    .entries
                    .iter()
                    .map(raft::util::entry_approximate_size)
                    .sum();
                match stored.file.reserve(bytes, true) {
                    // Drops the message; the leader sends it again.
                    Err(error) if error.is_refusal() => {
                        self.is_disk_full = true;
                        return Ok(());
                    }
                    reserved => reserved?,
                }
                self.is_disk_full &= bytes == 0;
            }
            (MessageType::MsgSnapshot, Some(stored)) => {
                // Reserving the space is the way to learn whether a file of that size fits on the disk.
                match stored
                    .file
                    .reserve(message.get_snapshot().data.len(), false)
                {
                    Err(error) if error.is_refusal() => {
                        self.is_disk_full = true;
                        return Ok(());
                    }
                    reserved => reserved?,
                }
                self.is_disk_full = false;
            }
            // An empty node has no file to keep a vote in.
            (MessageType::MsgRequestPreVote | MessageType::MsgRequestVote, None) => return Ok(()),
            _ => {}
        }
        let is_response = message.term == self.raft.raft.term
            && matches!(
                message.msg_type,
                MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
            );
        // This fails only for a response from a node that is no longer a member.
        let _ = self.raft.step(message);
        if is_response {
            self.record_contact(from.id);
        }
        Ok(())
    }

    /// Flushes and applies the results of the preceding calls, and returns the messages to send.
    pub fn poll(&mut self) -> Result<Vec<(Destination, Message)>, QuorumError> {
        loop {
            self.process_ready()?;
            self.send_proposal();
            self.change_membership();
            self.append_next_proposal()?;
            if !self.raft.has_ready() {
                self.drop_discarded_secrets()?;
                if self.now >= self.saved_at + SEAL_FLUSH_DELAY {
                    self.flush_seal()?;
                }
                return Ok(std::mem::take(&mut self.outbox));
            }
        }
    }

    /// Must be called before the process exits.
    pub(crate) fn flush_seal(&mut self) -> Result<(), StoreError> {
        (self.stored.as_mut()).map_or(Ok(()), |it| it.file.flush_seal())
    }

    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.state().image
    }

    /// `None` until an empty node has joined a cluster.
    pub fn identity(&self) -> Option<&Identity> {
        self.stored.as_ref().map(|stored| &stored.identity)
    }

    /// The term in which this node leads a formed quorum, once it has applied all entries of earlier terms.
    pub(crate) fn controller_term(&self) -> Option<u64> {
        let term = self.raft.raft.term;
        (self.is_leader() && self.is_formed() && self.state().term == term).then_some(term)
    }

    /// The controller listener of the leader, if that is another node.
    pub(crate) fn leader_address(&self) -> Option<&Endpoint> {
        self.address_of(self.leader()?)
            .filter(|_| !self.is_leader())
    }

    pub(crate) fn status(&self) -> QuorumStatus {
        let membership = &self.state().membership;
        let mut voters: Vec<NodeId> = membership
            .voters
            .iter()
            .filter_map(|id| self.node_of(*id))
            .collect();
        let mut learners: Vec<NodeId> = membership.learners().map(|(_, node)| node).collect();
        voters.sort_compact();
        learners.sort_compact();
        QuorumStatus {
            term: self.raft.raft.term,
            leader: self.leader_node(),
            voters,
            learners,
        }
    }

    pub(crate) fn leader_node(&self) -> Option<NodeId> {
        self.node_of(self.leader()?)
    }

    /// Whether the image cannot advance because the disk is full.
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full && !self.is_leader()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// A learner never starts an election, so Raft alone would keep its last leader for ever.
    fn leader(&self) -> Option<RaftId> {
        let raft = &self.raft.raft;
        Some(raft.leader_id)
            .filter(|id| *id != 0 && raft.election_elapsed <= 2 * TICKS_PER_ELECTION)
    }

    /// Unlike [`Self::identity`], also available while the metadata is damaged.
    fn known_identity(&self) -> Option<&Identity> {
        self.identity().or(self.rejoining.as_ref())
    }

    fn id(&self) -> RaftId {
        self.raft.raft.id
    }

    fn state(&self) -> &State {
        &self.raft.store().state
    }

    fn is_clustered(&self) -> bool {
        self.settings.cluster.is_clustered()
    }

    fn is_sole_voter(&self) -> bool {
        self.state().membership.voters.iter().eq([&self.id()])
    }

    /// Whether the first voters have been promoted. From then on the log decides who votes.
    fn is_formed(&self) -> bool {
        !self.is_clustered() || self.settings.cluster.is_standalone() || self.has_had_peers()
    }

    /// The election defaults are stored with the second broker, and outlast a return to one voter. A dedicated
    /// controller registers only with a formed quorum.
    fn has_had_peers(&self) -> bool {
        self.state().membership.voters.len() > 1
            || self.image().election_defaults().is_some()
            || self.image().dedicated_controllers().next().is_some()
    }

    fn may_run_alone(&self) -> bool {
        self.is_sole_voter() && (!self.has_had_peers() || self.state().membership.nodes.len() == 1)
    }
}

fn raw_node(id: RaftId, log: RaftLog) -> raft::Result<RawNode<RaftLog>> {
    let config = raft::Config {
        id,
        applied: log.state.index,
        election_tick: TICKS_PER_ELECTION,
        heartbeat_tick: TICKS_PER_HEARTBEAT,
        max_size_per_msg: APPEND_BYTES_MAX,
        max_inflight_msgs: 16,
        check_quorum: true,
        pre_vote: true,
        ..raft::Config::default()
    };
    RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))
}
