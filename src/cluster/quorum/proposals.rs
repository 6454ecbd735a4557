//! Changes from any node, by compare-and-swap on the image version.
//!
//! A proposal can take effect only once, so it is simply sent again until the proposer's own log shows its outcome. The
//! leader appends one at a time, and serves proposers round-robin.

use std::collections::VecDeque;
use std::time::Duration;

use rand::RngExt;

use super::messages::Body;
use super::state::{Proposal, RaftId, encode, entries_json};
use super::{Quorum, QuorumError};
use crate::entries::MetadataEntry;
use crate::records::MetadataRecord;
use crate::store::MetadataFiles;

/// How long the leader holds the queue position of a proposer that has to decide again. Without this, a node far from
/// the leader would lose every race.
const RETRY_WAIT_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Applied,
    /// Another change came first; decide again.
    Conflict,
    /// The leader's disk is full, or the cluster's metadata level is too low.
    Refused(String),
    /// A snapshot has replaced the entries that would show the outcome.
    Unknown,
}

#[derive(Default)]
pub(super) struct Proposals {
    own: Option<Own>,
    outcome: Option<Outcome>,
    /// On the leader: the newest proposal of each proposer.
    queue: VecDeque<(RaftId, Proposal)>,
    retry_deadline: Option<Duration>,
    last_appended: Option<(u64, u64)>,
}

struct Own {
    proposal: Proposal,
    /// May use up the file's reserve on a full disk.
    is_essential: bool,
    /// The term and time of the last send.
    sent: Option<(u64, Duration)>,
}

impl Proposals {
    pub fn settle(&mut self, id: u64, outcome: Outcome) {
        if self.own.take_if(|own| own.proposal.id == id).is_some() {
            self.outcome = Some(outcome);
        }
    }

    pub fn overtaken(&mut self, version: i64, outcome: Outcome) {
        if self
            .own
            .take_if(|own| own.proposal.base_version < version)
            .is_some()
        {
            self.outcome = Some(outcome);
        }
    }
}

impl<F: MetadataFiles> Quorum<F> {
    /// Proposes entries that were decided on the current image, in place of any earlier proposal. Without entries it is a
    /// barrier: it is applied only if that image is the newest of the cluster.
    pub(crate) fn propose(&mut self, entries: &[MetadataEntry]) {
        self.withdraw();
        if entries.is_empty() && !self.is_clustered() {
            self.proposals.outcome = Some(Outcome::Applied);
            return;
        }
        let needed = entries.iter().map(MetadataEntry::level).max();
        let allowed = self.metadata_level_with(entries);
        if let Some(level) = needed.filter(|it| *it > allowed) {
            self.proposals.outcome = Some(Outcome::Refused(format!(
                "the change needs metadata level {level}; upgrade all nodes first"
            )));
            return;
        }
        let needs_space = |entry: &MetadataEntry| match entry {
            MetadataEntry::GroupConfigsReplaced { .. }
            | MetadataEntry::Record(
                MetadataRecord::TopicCreated { .. } | MetadataRecord::PartitionsAdded { .. },
            ) => true,
            MetadataEntry::ClientSubscriptionReplaced { overrides, .. } => !overrides.is_empty(),
            MetadataEntry::Security(change) => !change.is_removal(),
            _ => false,
        };
        let proposal = Proposal {
            id: self.random.random(),
            base_version: self.image().version(),
            entries: entries_json(entries),
        };
        self.proposals.own = Some(Own {
            proposal,
            is_essential: !entries.iter().any(needs_space),
            sent: None,
        });
    }

    /// Stops sending the proposal. It may still take effect.
    pub(crate) fn withdraw(&mut self) {
        (self.proposals.own, self.proposals.outcome) = (None, None);
    }

    pub(crate) fn take_outcome(&mut self) -> Option<Outcome> {
        self.proposals.outcome.take()
    }

    pub(super) fn send_proposal(&mut self) {
        let (Some(leader), Some(own)) = (self.leader(), &mut self.proposals.own) else {
            return;
        };
        let term = self.raft.raft.term;
        if own.sent.is_some_and(|(sent_in, at)| {
            sent_in == term && self.now < at + self.settings.cluster.election_timeout
        }) {
            return;
        }
        own.sent = Some((term, self.now));
        let proposal = own.proposal.clone();
        if self.is_leader() {
            self.enqueue(leader, proposal);
        } else {
            self.send(leader, Body::Propose(proposal));
        }
    }

    pub(super) fn enqueue(&mut self, from: RaftId, proposal: Proposal) {
        if !self.state().membership.nodes.contains_key(&from)
            || self.proposals.last_appended == Some((proposal.id, self.raft.raft.term))
        {
            return;
        }
        match self
            .proposals
            .queue
            .iter_mut()
            .find(|(proposer, _)| *proposer == from)
        {
            Some((_, queued)) if queued.base_version > proposal.base_version => {}
            Some((_, queued)) => *queued = proposal,
            None => self.proposals.queue.push_back((from, proposal)),
        }
    }

    /// Whether this node leads, has applied its whole log, and is not handing over.
    pub(super) fn may_append(&self) -> bool {
        self.is_leader()
            && self.state().index == self.raft.raft.raft_log.last_index()
            && self.raft.raft.lead_transferee.is_none()
    }

    pub(super) fn append_next_proposal(&mut self) -> Result<(), QuorumError> {
        if !self.is_leader() {
            self.proposals.queue.clear();
            self.proposals.retry_deadline = None;
        }
        while self.may_append()
            && let Some((from, proposal)) = self.proposals.queue.pop_front()
        {
            if proposal.base_version == self.image().version() {
                self.append(from, &proposal)?;
            } else if self.now
                < *self
                    .proposals
                    .retry_deadline
                    .get_or_insert(self.now + RETRY_WAIT_MAX)
            {
                self.proposals.queue.push_front((from, proposal));
                break;
            }
            self.proposals.retry_deadline = None;
        }
        Ok(())
    }

    fn append(&mut self, from: RaftId, proposal: &Proposal) -> Result<(), QuorumError> {
        let data = encode(proposal);
        let is_own = from == self.id();
        let is_essential = !is_own
            || self
                .proposals
                .own
                .as_ref()
                .is_some_and(|own| own.is_essential);
        let refusal = match self
            .stored
            .as_mut()
            .map(|stored| stored.file.reserve(data.len(), is_essential))
        {
            Some(Err(error)) if error.is_refusal() => {
                // A controller that cannot write cannot fence brokers or elect leaders either.
                self.transfer_leadership(|_| true);
                Some(error.to_string())
            }
            Some(Err(error)) => return Err(error.into()),
            _ if is_own => None,
            // Once committed, an entry that cannot be applied would stop every node.
            _ => proposal.applied_to(self.image()).err(),
        };
        match refusal {
            Some(reason) if is_own => self.proposals.settle(proposal.id, Outcome::Refused(reason)),
            Some(reason) => self.send(
                from,
                Body::Refuse {
                    proposal: proposal.id,
                    reason,
                },
            ),
            None => {
                self.proposals.last_appended = self
                    .raft
                    .propose(Vec::new(), data)
                    .ok()
                    .map(|()| (proposal.id, self.raft.raft.term));
            }
        }
        Ok(())
    }
}
