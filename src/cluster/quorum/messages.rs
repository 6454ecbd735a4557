//! The messages between members of the quorum. Raft's own are copied into serde types, so no protobuf parser reads a
//! peer's bytes, and are checked first: raft-rs panics on messages that a correct peer never sends.

use bytes::Bytes;
use raft::prelude::{Entry, EntryType, MessageType};
use serde::{Deserialize, Serialize};

use super::divergence::Position;
use super::log::snapshot_of;
use super::requests::{Call, QuorumResponse};
use super::state::{COUNTER_MAX, Proposal, RaftId, State};
use crate::reports::{ClockReading, trailing};
use ringmain_base::NodeId;
use ringmain_base::versions::VersionRange;
use ringmain_config::Endpoint;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Message {
    pub(super) from: Sender,
    pub(super) body: Body,
    /// Every node sends `Some`. The option's tag is part of the encoding.
    pub(super) position: Option<Position>,
    /// The last field of its message. Releases up to 0.5.0 do not send it, and ignore it.
    #[serde(deserialize_with = "trailing")]
    pub(crate) clock: Option<ClockReading>,
}

impl Message {
    /// The sender, if it is a node of this cluster.
    pub(crate) fn sender_in(&self, cluster_id: &str) -> Option<NodeId> {
        (self.from.cluster_id.as_deref() == Some(cluster_id)).then_some(self.from.node)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Sender {
    pub id: RaftId,
    pub node: NodeId,
    pub address: Endpoint,
    pub(crate) metadata_level: u16,
    /// `None` until it has joined a cluster.
    pub cluster_id: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Body {
    Raft(Box<RaftMessage>),
    /// From a node without a leader, to every voter that it knows of.
    Join {
        /// Empty if the sender has only bootstrap servers, and knows that the quorum has formed.
        voters: Vec<(NodeId, Endpoint)>,
        to: NodeId,
        levels: VersionRange,
    },
    /// `asked` is the node that the sender of the `Join` meant to reach.
    JoinReply {
        to: RaftId,
        asked: NodeId,
        refusal: Option<Refusal>,
        /// The current leader, which the joining node's list may lack.
        leader: Option<(NodeId, Endpoint)>,
    },
    /// Sent to the sender's own address, to check it. If the echo does not arrive, no reply will.
    Echo,
    Call(Call),
    Response {
        call: u64,
        response: QuorumResponse,
    },
    Propose(Proposal),
    /// The leader's disk is full.
    Refuse {
        proposal: u64,
        reason: String,
    },
    /// From a node without a leader, to each of its bootstrap servers.
    Discover {
        /// The receiver's address, as the sender lists it.
        address: Endpoint,
    },
    DiscoverReply {
        to: RaftId,
        address: Endpoint,
        is_formed: bool,
    },
    /// The response to a message whose position conflicts with the sender's history.
    Diverged {
        to: RaftId,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Refusal {
    pub reason: String,
    /// Set if a formed quorum knows that the joining node is misconfigured.
    pub(crate) is_final: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StoredEntry {
    pub term: u64,
    pub index: u64,
    pub is_membership_change: bool,
    #[serde(with = "shared_bytes")]
    pub data: Bytes,
}

impl From<&Entry> for StoredEntry {
    fn from(entry: &Entry) -> Self {
        let is_membership_change = entry.entry_type != EntryType::EntryNormal;
        let data = if is_membership_change {
            &entry.context
        } else {
            &entry.data
        };
        Self {
            term: entry.term,
            index: entry.index,
            is_membership_change,
            data: data.clone(),
        }
    }
}

impl From<StoredEntry> for Entry {
    fn from(stored: StoredEntry) -> Self {
        let mut entry = Self {
            term: stored.term,
            index: stored.index,
            ..Self::default()
        };
        if stored.is_membership_change {
            entry.entry_type = EntryType::EntryConfChangeV2;
            entry.context = stored.data;
        } else {
            entry.data = stored.data;
        }
        entry
    }
}

/// The kinds that cross the network; a message carries its index here.
const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
];

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct RaftMessage {
    kind: usize,
    pub to: RaftId,
    term: u64,
    log_term: u64,
    index: u64,
    commit: u64,
    commit_term: u64,
    reject: bool,
    reject_hint: u64,
    context: Vec<u8>,
    entries: Vec<StoredEntry>,
    #[serde(with = "shared_bytes")]
    snapshot: Bytes,
}

impl RaftMessage {
    pub fn new(message: &raft::prelude::Message) -> Option<Self> {
        Some(Self {
            kind: KINDS.iter().position(|kind| *kind == message.msg_type)?,
            to: message.to,
            term: message.term,
            log_term: message.log_term,
            index: message.index,
            commit: message.commit,
            commit_term: message.commit_term,
            reject: message.reject,
            reject_hint: message.reject_hint,
            context: message.context.to_vec(),
            entries: message.entries.iter().map(StoredEntry::from).collect(),
            snapshot: message.get_snapshot().data.clone(),
        })
    }

    /// `None` for a message that is impossible, given the receiver's last index.
    pub fn checked(self, from: RaftId, last_index: u64) -> Option<raft::prelude::Message> {
        let msg_type = *KINDS.get(self.kind)?;
        let is_valid = match msg_type {
            MessageType::MsgAppend => {
                self.log_term > 0
                    && self.log_term <= self.term
                    && are_consecutive(&self.entries, self.index, self.log_term..=self.term)
            }
            MessageType::MsgAppendResponse => {
                self.index <= last_index && self.reject_hint <= last_index
            }
            _ => true,
        };
        if !is_valid
            || from == 0
            || from == self.to
            || self.term == 0
            || self.term.max(self.index) >= COUNTER_MAX
        {
            return None;
        }
        let mut message = raft::prelude::Message {
            msg_type,
            from,
            to: self.to,
            term: self.term,
            log_term: self.log_term,
            index: self.index,
            commit: self.commit,
            commit_term: self.commit_term,
            reject: self.reject,
            reject_hint: self.reject_hint,
            context: self.context.into(),
            entries: self.entries.into_iter().map(Entry::from).collect(),
            ..Default::default()
        };
        if msg_type == MessageType::MsgSnapshot {
            let state = State::decode(&self.snapshot)
                .ok()
                .filter(|state| state.term <= self.term)?;
            message.set_snapshot(snapshot_of(&state, self.snapshot));
        }
        Some(message)
    }
}

/// Whether the entries follow `previous` without a gap, in terms that do not fall.
pub(super) fn are_consecutive(
    entries: &[StoredEntry],
    previous: u64,
    terms: std::ops::RangeInclusive<u64>,
) -> bool {
    entries.is_sorted_by_key(|entry| entry.term)
        && entries.iter().zip(1..).all(|(entry, nth)| {
            previous.checked_add(nth) == Some(entry.index) && terms.contains(&entry.term)
        })
}

/// Encoded like a `Vec<u8>`, but in one copy instead of byte by byte: the leader encodes each entry for every member.
mod shared_bytes {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Bytes::copy_from_slice)
    }
}
