//! Forms a cluster without a format step, and tells a misconfigured node what is wrong.
//!
//! A node without a leader sends a join request to all listed voters. If all of them reply that they are empty too, the
//! one with the lowest id founds a quorum of one. The other nodes write nothing until a leader sends a snapshot.
//!
//! Once the quorum has formed, the list is only a way to find it: any member's reply names the leader. Nodes move, so
//! each is contacted at its listed address, its discovered address, and the address of its last message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use ringmain_base::log::{info, warn};

use super::levels::level_problem;
use super::log::RaftLog;
use super::messages::{Body, Refusal, Sender};
use super::peers::Moves;
use super::state::{RaftId, State};
use super::{Quorum, QuorumError, raw_node};
use crate::addressing::Destination;
use crate::image::MetadataImage;
use crate::store::MetadataFiles;
use ringmain_base::compact::{CollectCompact, SortCompact};
use ringmain_base::versions::VersionRange;
use ringmain_base::{NodeId, TopicId};
use ringmain_config::Endpoint;
use ringmain_config::cluster::format_voters;
use ringmain_observability::rate_limit::RateLimit;

const JOIN_INTERVAL: Duration = Duration::from_millis(100);
/// A voter that has not replied for longer counts as unreachable.
pub(super) const REPLY_AGE_MAX: Duration = Duration::from_secs(2);
/// Longer than two attempts to connect take to fail.
const ECHO_WAIT: Duration = Duration::from_secs(5);
/// How long a node that has moved tries only the addresses in its list.
const LIST_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Joining {
    next_request: Duration,
    warnings: RateLimit<1, 10>,
    pub has_received_echo: bool,
    /// `None` while this node has a leader.
    joining_since: Option<Duration>,
    /// Why connections fail. The transport clears each entry when its failure ends.
    dial_failures: BTreeMap<Destination, String>,
    pub moves: Moves,
    /// The leader that a reply has named.
    leader: Option<(NodeId, Endpoint)>,
    /// The replies to this node's join requests.
    replies: BTreeMap<NodeId, Reply>,
    /// On the leader: for a member's node id, which other Raft id claims it, and since when.
    pub claims: BTreeMap<NodeId, (RaftId, Duration)>,
}

struct Reply {
    at: Duration,
    is_empty: bool,
    /// Whether the reply came from another node than the intended one, or from another cluster.
    is_from_unexpected_node: bool,
    refusal: Option<Refusal>,
}

impl<F: MetadataFiles> Quorum<F> {
    /// Why this node is not a full member of a working quorum.
    pub(crate) fn waiting_for(&self) -> Option<String> {
        if self.is_disk_full() {
            return Some("the disk is too full for the metadata; free some space".to_owned());
        }
        if self.is_settled() {
            let membership = &self.state().membership;
            let voter = membership.voter_of(self.settings.node);
            return voter
                .is_some_and(|id| id != self.id())
                .then(|| match self.is_dial_only() {
                    true => format!(
                        "this node replaces a voter, but accepts no connections from other nodes; run `ringmain cluster remove-voter {}`",
                        self.settings.node
                    ),
                    false => "catching up to become a voter".to_owned(),
                });
        }
        if let Some(problem) = self.divergence_problem() {
            return Some(problem);
        }
        if let Some(own) = &self.settings.cluster.controller_listener
            && !self.joining.has_received_echo
            && self.joining.replies.is_empty()
            && self.peers.is_empty()
            && self.has_been_joining_for(ECHO_WAIT)
            && self.failure_at_own_address().is_none()
        {
            return Some(format!(
                "waiting for a quorum: messages for node {} at {} do not reach this process; that is a duplicate node id, or a wrong address in {}",
                self.settings.node,
                own.advertised,
                self.own_address_setting()
            ));
        }
        let problem = |(node, address): (NodeId, Endpoint)| match self.reply_of(node) {
            None => Some(format!(
                "node {node} at {address} does not answer{}",
                self.dial_failure(Destination::of(node, address.clone()))
            )),
            Some(Reply {
                refusal: Some(refusal),
                ..
            }) => Some(format!(
                "node {node} at {address} refuses: {}",
                refusal.reason
            )),
            Some(reply)
                if reply.is_empty
                    && !self.is_formed()
                    && self.state().membership.voter_of(node).is_some() =>
            {
                Some(format!(
                    "node {node} lost its data before the cluster had formed; empty the other nodes' directories too"
                ))
            }
            Some(reply) => (reply.is_empty && self.is_formed())
                .then(|| format!("node {node} at {address} has lost its data and cannot vote")),
        };
        let mut problems: Vec<String> = self
            .expected_nodes()
            .into_iter()
            .filter_map(problem)
            .collect();
        problems.extend(self.discovery_problems());
        problems.extend(self.failure_at_own_address());
        if let [(voter, _)] = self.settings.cluster.voters[..]
            && self.known_identity().is_none()
            && self.reply_of(voter).is_none()
        {
            problems.push(format!(
                "if node {voter} runs alone, restart it with its own controller listener in controller.quorum.bootstrap.servers, so that it lets others join"
            ));
        }
        Some(match problems.is_empty() {
            true => "waiting for a quorum: the voters have not elected a controller".to_owned(),
            false => format!("waiting for a quorum: {}", problems.join("; ")),
        })
    }

    pub(crate) fn set_reachability(&mut self, to: Destination, failure: Option<String>) {
        match failure {
            Some(cause) => self.joining.dial_failures.insert(to, cause),
            None => self.joining.dial_failures.remove(&to),
        };
    }

    /// Returns the cause as ` (cause)`, or an empty string.
    pub(super) fn dial_failure(&self, to: Destination) -> String {
        let cause = self.joining.dial_failures.get(&to);
        cause.map(|it| format!(" ({it})")).unwrap_or_default()
    }

    /// A node may receive the leader's messages and still be unable to send to it.
    pub(crate) fn failure_at_leader(&self) -> Option<String> {
        let (node, address) = self.leader_node().zip(self.leader_address())?;
        let to = Destination::of(node, address.clone());
        let cause = self.joining.dial_failures.get(&to)?;
        Some(format!(
            "the controller, node {node} at {address}, cannot be reached ({cause})"
        ))
    }

    fn failure_at_own_address(&self) -> Option<String> {
        let own = &self
            .settings
            .cluster
            .controller_listener
            .as_ref()?
            .advertised;
        let to = Destination::of(self.settings.node, own.clone());
        let cause = self.joining.dial_failures.get(&to)?;
        (!self.joining.has_received_echo)
            .then(|| format!("this node cannot reach itself at {own} ({cause})"))
    }

    /// The setting to check if this node is not reached at its own address.
    fn own_address_setting(&self) -> &'static str {
        match self.uses_discovery() {
            true => "advertised.listeners",
            false => self.settings.cluster.quorum_setting(),
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.leader().is_some() && self.is_formed()
    }

    pub(super) fn other_voters(&self) -> impl Iterator<Item = (NodeId, Endpoint)> {
        self.voters()
            .into_iter()
            .filter(|(node, _)| *node != self.settings.node)
    }

    /// The other voters or, while they are unknown, the members among the bootstrap servers.
    fn expected_nodes(&self) -> Vec<(NodeId, Endpoint)> {
        let voters: Vec<_> = self.other_voters().collect();
        match voters.is_empty() {
            true => self.discovered_members().collect(),
            false => voters,
        }
    }

    /// The nodes' addresses according to the configuration.
    fn configured_nodes(&self) -> impl Iterator<Item = (NodeId, Endpoint)> {
        let listed = self.listed_voters().iter().cloned();
        listed.chain(self.discovered_members())
    }

    /// Whether this node has moved and its list has reached no node, as when the list has addresses that the other
    /// nodes will take later.
    ///
    /// Otherwise the list takes priority over the registered addresses. Those lead back to the cluster that a directory
    /// was copied or taken from, where this node would be mistaken for one that has moved. A dial-only broker need not
    /// have moved itself, because voters that have moved cannot contact it.
    fn may_be_ahead_of_others(&self) -> bool {
        let own = self.settings.cluster.controller_listener.as_ref();
        let mut replies = self
            .joining
            .replies
            .keys()
            .filter_map(|it| self.reply_of(*it));
        let has_moved = self.registered_address(self.settings.node) != own.map(|it| &it.advertised);
        (has_moved || self.is_dial_only())
            && self.has_been_joining_for(LIST_WAIT)
            && !replies.any(|it| it.is_from_unexpected_node)
    }

    fn has_been_joining_for(&self, time: Duration) -> bool {
        let since = self.joining.joining_since;
        since.is_some_and(|since| self.now > since + time)
    }

    pub(super) fn join_targets(&self) -> BTreeSet<(NodeId, Endpoint)> {
        let voters = self.voters();
        let registered: Vec<_> = voters
            .iter()
            .filter(|_| self.may_be_ahead_of_others())
            .filter_map(|(node, _)| Some((*node, self.registered_address(*node)?.clone())))
            .collect();
        let mut nodes: BTreeSet<_> = self
            .configured_nodes()
            .chain(voters)
            .chain(registered)
            .chain(self.joining.leader.clone())
            .filter(|(node, _)| *node != self.settings.node)
            .collect_compact();
        // A member with this node's id is contacted too, so that it rejects the duplicate.
        let twin = self
            .discovered_members()
            .find(|(node, _)| *node == self.settings.node);
        nodes.extend(twin.filter(|_| self.known_identity().is_none()));
        nodes
    }

    fn reply_of(&self, node: NodeId) -> Option<&Reply> {
        self.joining
            .replies
            .get(&node)
            .filter(|reply| self.now <= reply.at + REPLY_AGE_MAX)
    }

    fn sorted_voters(&self) -> Vec<(NodeId, Endpoint)> {
        let mut voters = self.listed_voters().to_vec();
        voters.sort_compact();
        voters
    }

    pub(super) fn send_join_requests(&mut self) {
        if self.is_settled() {
            (self.joining.leader, self.joining.joining_since) = (None, None);
            return;
        }
        self.joining.joining_since.get_or_insert(self.now);
        if self.now < self.joining.next_request {
            return;
        }
        self.joining.next_request = self.now + JOIN_INTERVAL;
        if let Some(own) = &self.settings.cluster.controller_listener
            && !self.joining.has_received_echo
        {
            let to = Destination::of(self.settings.node, own.advertised.clone());
            self.send_to(to, Body::Echo);
        }
        self.discover();
        for (to, address) in self.join_targets() {
            self.send_to(
                Destination::of(to, address),
                Body::Join {
                    voters: self.sorted_voters(),
                    levels: self.settings.cluster.metadata_levels,
                    to,
                },
            );
        }
    }

    /// Returns the reason if all messages from this sender must be ignored.
    pub(super) fn refusal_for(&mut self, from: &Sender) -> Option<Refusal> {
        let node = from.node;
        let reason = match (&from.cluster_id, self.known_identity()) {
            (Some(theirs), Some(ours)) if *theirs != ours.cluster_id => format!(
                "the data directory of node {node} has cluster id {theirs}, but node {} has cluster id {}; check log.dirs and {}",
                self.settings.node,
                ours.cluster_id,
                self.settings.cluster.quorum_setting()
            ),
            _ if self.is_member(from) => return self.refusal_for_move(from),
            // This node may be behind the leader that has admitted the sender.
            (Some(_), _) => return None,
            (None, _) => self.refusal_for_empty_node(node, &from.address)?,
        };
        Some(Refusal {
            reason,
            is_final: true,
        })
    }

    fn is_member(&self, sender: &Sender) -> bool {
        self.state().membership.nodes.contains_key(&sender.id)
    }

    /// An empty node can prove that a node id is its own only by its address.
    fn refusal_for_empty_node(&self, node: NodeId, address: &Endpoint) -> Option<String> {
        let membership = &self.state().membership;
        // A mistake in this node's list must not cut off a broker.
        if self.is_registered_at(node, address) {
            return None;
        }
        // The id of a node that has left may be used again at another address, whatever an old list says.
        let is_free = self.is_formed()
            && membership.voter_of(node).is_none()
            && self.image().registration(node).is_none();
        // A voter that was lost before a recovery may be replaced on another host.
        if is_free || self.state().recovery.former_voters.contains(&node) {
            return None;
        }
        // A bootstrap server's address belongs to the voter that has it, even while that voter is stopped.
        let servers = &self.settings.cluster.bootstrap_servers;
        let is_its_server =
            |(voter, at): &(NodeId, Endpoint)| *voter == node && servers.contains(at);
        let listed = self.listed_address(node).cloned();
        let listed = listed.or_else(|| Some(self.voters().into_iter().find(is_its_server)?.1));
        let listed = listed.filter(|listed| listed != address)?;
        Some(format!(
            "duplicate node id: the process at {address} has node.id {node}, which {} gives to {listed}; give each node its own node.id, and all the same voters; if that node has lost its data and moved, first restart the others with its new address in their lists",
            self.settings.cluster.quorum_setting()
        ))
    }

    fn is_registered_at(&self, node: NodeId, address: &Endpoint) -> bool {
        self.registered_address(node) == Some(address)
    }

    /// The first voters need equal lists. Later, a list may be older or newer, but must give no voter a wrong address.
    fn accepts_list(&self, from: &Sender, listed: &[(NodeId, Endpoint)]) -> bool {
        if !self.is_formed() {
            return listed == self.sorted_voters();
        }
        let voters = self.voters();
        listed.iter().all(|it| {
            voters.contains(it)
                || (self.is_member(from) && (it.0, &it.1) == (from.node, &from.address))
                || self.settings.cluster.voters.contains(it)
                || self.is_registered_at(it.0, &it.1)
                || voters.iter().all(|(node, _)| *node != it.0)
        })
    }

    pub(super) fn handle_join(
        &mut self,
        from: &Sender,
        voters: &[(NodeId, Endpoint)],
        asked: NodeId,
        levels: VersionRange,
    ) -> Result<(), QuorumError> {
        let node = self.settings.node;
        let mut reason = match self.refusal_for(from) {
            // A temporary refusal is not a misconfiguration, so nothing is logged.
            Some(refusal) if !refusal.is_final => {
                self.reply_to_join(from, asked, Some(refusal.reason), false);
                return Ok(());
            }
            refusal => refusal.map(|it| it.reason),
        };
        if reason.is_none() && from.id == self.id() {
            // This is the node's own request: it has taken over the address of the intended receiver.
            return Ok(());
        }
        // A follower's level may be out of date.
        if self.is_leader() {
            reason =
                reason.or_else(|| level_problem(from.node, levels, self.image().metadata_level()));
        }
        // Once a node is a member, the log decides who votes.
        let is_member = reason.is_none() && self.is_formed() && self.is_member(from);
        if reason.is_none() && asked != node {
            reason = Some(format!(
                "controller.quorum.voters of node {} lists the address of node {node} for node {asked}; correct it",
                from.node
            ));
        }
        let is_discovering = !self.is_formed() && self.listed_voters().is_empty();
        if reason.is_none() && is_discovering && from.cluster_id.is_none() {
            // The sender must not found a cluster on this reply. The cause may be temporary, so nothing is logged.
            let reason =
                "it has not found all of its own bootstrap servers; use the same list on all nodes";
            self.reply_to_join(from, asked, Some(reason.to_owned()), false);
            return Ok(());
        }
        // A sender with a cluster id founds nothing, so a missing list does no harm.
        let lacks_list = from.cluster_id.is_some() && (is_discovering || voters.is_empty());
        if reason.is_none() && !lacks_list && !self.accepts_list(from, voters) {
            reason = Some(format!(
                "{} disagree: node {} has {}, but node {node} has {}; use the same list on all nodes",
                self.settings.cluster.quorum_setting(),
                from.node,
                format_voters(voters),
                format_voters(&self.voters())
            ));
        }
        if reason.is_none() || is_member {
            // A learner that never gets its snapshot must not keep its node id just by sending join requests.
            if !is_member || from.cluster_id.is_some() || !self.peers.contains_key(&from.id) {
                self.heard(from);
            }
            if self.is_sole_voter() && !self.is_leader() {
                self.raft.campaign()?;
            }
            reason = reason.or(self.admit(from));
        }
        if let Some(reason) = &reason
            && self.joining.warnings.admit_at(self.now).is_some()
        {
            warn!(
                reason = printable(reason),
                "a node does not fit this cluster"
            );
        }
        self.reply_to_join(from, asked, reason, self.is_settled() && !is_member);
        Ok(())
    }

    fn reply_to_join(
        &mut self,
        from: &Sender,
        asked: NodeId,
        reason: Option<String>,
        is_final: bool,
    ) {
        let refusal = reason.map(|reason| Refusal { reason, is_final });
        self.send_to(
            Destination::of(from.node, from.address.clone()),
            Body::JoinReply {
                to: from.id,
                asked,
                refusal,
                leader: self.leader_node().zip(self.leader_address().cloned()),
            },
        );
    }

    pub(super) fn handle_join_reply(
        &mut self,
        from: &Sender,
        asked: NodeId,
        refusal: Option<Refusal>,
        leader: Option<(NodeId, Endpoint)>,
    ) -> Result<(), QuorumError> {
        let nodes = self.join_targets();
        let is_join_target = |node: NodeId| nodes.iter().any(|(it, _)| *it == node);
        if self.is_settled() || !is_join_target(asked) {
            return Ok(());
        }
        self.joining.replies.retain(|node, _| is_join_target(*node));
        let is_ours = self
            .known_identity()
            .is_none_or(|own| from.cluster_id.as_ref() == Some(&own.cluster_id));
        let is_from_unexpected_node = from.node != asked || (!is_ours && from.cluster_id.is_some());
        if is_from_unexpected_node
            && self
                .reply_of(asked)
                .is_some_and(|it| !it.is_from_unexpected_node)
        {
            return Ok(());
        }
        // If both nodes have moved, this reply may be the only source of the sender's address.
        if is_ours && self.is_formed() && self.is_member(from) && self.refusal_for(from).is_none() {
            self.heard(from);
        }
        // A node that has inherited an old address, or is reached through a stale DNS name, must not stop this node.
        let sender = (from.node, from.address.clone());
        let may_be_final = from.node == asked
            && match is_ours {
                true => nodes.contains(&sender),
                false => self.configured_nodes().any(|it| it == sender),
            };
        if leader.is_some() && (refusal.is_none() || (is_ours && self.is_member(from))) {
            self.joining.leader = leader;
        }

        let refusal = refusal.map(|it| Refusal {
            reason: printable(&it.reason),
            is_final: it.is_final && may_be_final,
        });
        self.joining.replies.insert(
            asked,
            Reply {
                at: self.now,
                is_empty: from.cluster_id.is_none(),
                is_from_unexpected_node,
                refusal,
            },
        );
        let final_refusal = |node| {
            self.reply_of(node)?
                .refusal
                .as_ref()
                .filter(|it| it.is_final)
        };
        if let Some(refusal) = final_refusal(asked) {
            // A single foreign node at a voter's address must not stop a node that has data.
            let expected = self.expected_nodes();
            let refusals = expected.iter().filter_map(|(node, _)| final_refusal(*node));
            if is_ours || refusals.count() > expected.len().max(self.other_server_count()) / 2 {
                return Err(QuorumError::Refused(refusal.reason.clone()));
            }
        }
        let is_first = self
            .sorted_voters()
            .first()
            .is_some_and(|(node, _)| *node == self.settings.node);
        let all_are_empty = self.other_voters().all(|(node, _)| {
            self.reply_of(node)
                .is_some_and(|it| it.is_empty && it.refusal.is_none())
        });
        if is_first && all_are_empty && self.known_identity().is_none() && self.raft.raft.term == 0
        {
            self.found_cluster()?;
            info!(cluster_id = %self.image().cluster_id(), "all voters are empty; founded a new cluster");
        }
        Ok(())
    }

    pub(super) fn found_cluster(&mut self) -> Result<(), QuorumError> {
        let known = self.known_identity().map(|it| it.cluster_id.clone());
        let image = MetadataImage::empty(&known.unwrap_or_else(|| self.new_uuid()))
            .at_metadata_level(self.settings.cluster.metadata_levels.min);
        self.raft = raw_node(
            self.id(),
            RaftLog::new(State::founded(self.id(), self.settings.node, image)),
        )?;
        self.write_snapshot()
    }

    /// Like Kafka's UUIDs, the result never begins with a dash, as a command line option does.
    pub(super) fn new_uuid(&mut self) -> String {
        loop {
            let id = TopicId(uuid::Builder::from_random_bytes(self.random.random()).into_uuid())
                .to_string();
            if !id.starts_with('-') {
                return id;
            }
        }
    }
}

/// Sanitizes a peer's text for a log or a terminal.
pub(super) fn printable(text: &str) -> String {
    text.chars()
        .filter(|it| !it.is_control())
        .take(2000)
        .collect()
}
