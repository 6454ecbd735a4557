//! The replicated state, and the two kinds of Raft entries that change it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raft::prelude::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry,
    EntryType,
};
use serde::{Deserialize, Serialize};

use super::history::History;
use super::secrets::discard_secret;
use crate::entries::{MetadataEntry, decode_entries, encode_entries};
use crate::image::MetadataImage;
use crate::reports::trailing;
use ringmain_base::compact::CollectCompact;
use ringmain_base::{NodeId, TopicId};

/// Random for each metadata directory, so that a wiped node cannot vote twice in a term. Never zero.
pub(super) type RaftId = u64;

/// Terms, indexes and versions from files and peers must be below this, so that incrementing them cannot overflow.
pub(super) const COUNTER_MAX: u64 = 1 << 62;

/// The state after all applied entries.
#[derive(Debug, Clone)]
pub(super) struct State {
    pub index: u64,
    pub term: u64,
    pub membership: Membership,
    pub image: Arc<MetadataImage>,
    pub history: History,
    pub recovery: Recovery,
}

/// The record of past [recoveries](super::recovery).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Recovery {
    pub count: u32,
    /// These nodes become voters again when they have joined.
    pub(crate) former_voters: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Membership {
    /// All members. Those in neither set below are learners.
    pub nodes: BTreeMap<RaftId, NodeId>,
    pub voters: BTreeSet<RaftId>,
    /// The former voters during a joint change.
    pub(crate) outgoing: BTreeSet<RaftId>,
}

/// Entries that were decided on one version of the image. On any other version they have no effect.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proposal {
    /// Random. It comes first, for [`proposal_id`].
    pub id: u64,
    pub base_version: i64,
    /// JSON, as in [`crate::entries`].
    pub entries: String,
}

/// A proposal that has taken effect.
pub(super) struct Applied {
    pub id: u64,
    /// Whether it may have deleted or replaced a secret, which earlier entries still hold.
    pub discards_secret: bool,
}

/// Omits the entries, which may hold credentials.
impl std::fmt::Debug for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proposal")
            .field("id", &self.id)
            .field("base_version", &self.base_version)
            .finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum MembershipChange {
    /// Also demotes a voter.
    AddLearner(RaftId, NodeId),
    RemoveLearner(RaftId),
    EnterJoint {
        promote: Vec<RaftId>,
        remove: Vec<RaftId>,
    },
    LeaveJoint,
}

#[derive(Serialize, Deserialize)]
struct StoredState {
    index: u64,
    term: u64,
    membership: Membership,
    cluster_id: String,
    version: i64,
    entries: String,
    /// Stored snapshots may end before this field.
    #[serde(deserialize_with = "trailing")]
    origin: Option<(History, Recovery)>,
}

/// The id of the entry's proposal, whether or not the proposal takes effect.
pub(super) fn proposal_id(entry: &Entry) -> Option<u64> {
    let id = postcard::from_bytes(&entry.data).ok();
    id.filter(|_| entry.entry_type == EntryType::EntryNormal)
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("sequences have known lengths and go to memory")
}

pub(super) fn entries_json(entries: &[MetadataEntry]) -> String {
    String::from_utf8(encode_entries(entries)).expect("JSON is UTF-8")
}

fn with_entries(image: &MetadataImage, json: &str) -> Result<MetadataImage, String> {
    let entries = decode_entries(json)?;
    image
        .with_entries(&entries)
        .map_err(|error| error.to_string())
}

impl Proposal {
    /// Returns `None` if the proposal is based on another version of the image.
    pub fn applied_to(&self, image: &MetadataImage) -> Result<Option<MetadataImage>, String> {
        (self.base_version == image.version())
            .then(|| with_entries(image, &self.entries))
            .transpose()
    }
}

impl State {
    /// The state of a node that has not joined a cluster.
    pub fn empty() -> Self {
        Self {
            index: 0,
            term: 0,
            membership: Membership::default(),
            image: Arc::new(MetadataImage::empty("")),
            history: History::default(),
            recovery: Recovery::default(),
        }
    }

    /// A quorum of one.
    pub(crate) fn founded(id: RaftId, node: NodeId, image: MetadataImage) -> Self {
        Self {
            index: 1,
            term: 1,
            membership: Membership::of_one(id, node),
            image: Arc::new(image),
            history: History::starting_at(1, 1),
            recovery: Recovery::default(),
        }
    }

    /// Called after each entry is applied.
    pub fn advance(&mut self, index: u64, term: u64, proposal: Option<u64>) {
        (self.index, self.term) = (index, term);
        self.history.record(index, term, proposal);
        self.recovery.former_voters.retain(|node| {
            self.membership.voter_of(*node).is_none() && self.image.registration(*node).is_some()
        });
    }

    /// Applies a normal entry. Returns `None` unless its proposal took effect.
    pub fn apply(&mut self, data: &[u8]) -> Result<Option<Applied>, String> {
        if data.is_empty() {
            return Ok(None);
        }
        let proposal: Proposal = postcard::from_bytes(data).map_err(|error| error.to_string())?;
        if proposal.base_version != self.image.version() {
            return Ok(None);
        }
        let entries = decode_entries(&proposal.entries)?;
        let discards_secret = discard_secret(&self.image, &entries);
        // Changes the image in place if it is not shared, as during startup.
        Arc::make_mut(&mut self.image)
            .apply_entries(&entries)
            .map_err(|error| error.to_string())?;
        Ok(Some(Applied {
            id: proposal.id,
            discards_secret,
        }))
    }

    pub fn encode(&self) -> Vec<u8> {
        encode(&StoredState {
            index: self.index,
            term: self.term,
            membership: self.membership.clone(),
            cluster_id: self.image.cluster_id().to_string(),
            version: self.image.version(),
            entries: entries_json(&self.image.to_entries()),
            origin: Some((self.history.clone(), self.recovery.clone())),
        })
    }

    /// The metadata level that an encoded state names first, even if its other entries are unknown.
    pub(crate) fn level_in(bytes: &[u8]) -> Option<u16> {
        let stored: StoredState = postcard::from_bytes(bytes).ok()?;
        let entries = serde_json::Deserializer::from_str(stored.entries.strip_prefix('[')?);
        match entries.into_iter().next()? {
            Ok(MetadataEntry::MetadataLevelSet(level)) => Some(level),
            _ => None,
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let StoredState {
            index,
            term,
            membership,
            cluster_id,
            version,
            entries,
            origin,
        } = postcard::from_bytes(bytes).map_err(|error| error.to_string())?;
        let (history, recovery) =
            origin.unwrap_or_else(|| (History::starting_at(index, term), Recovery::default()));
        let has_valid_counters = [index, term, (version as u64).saturating_add(1)]
            .iter()
            .all(|it| (1..COUNTER_MAX).contains(it));
        if !has_valid_counters
            || history.end() != Some((index, term))
            || !membership.is_valid()
            || cluster_id.parse::<TopicId>().is_err()
        {
            return Err("the snapshot contradicts itself".to_owned());
        }
        let image = with_entries(&MetadataImage::empty(&cluster_id), &entries)?.at_version(version);
        Ok(Self {
            index,
            term,
            membership,
            image: Arc::new(image),
            history,
            recovery,
        })
    }
}

impl Membership {
    pub(crate) fn of_one(id: RaftId, node: NodeId) -> Self {
        Self {
            nodes: [(id, node)].into(),
            voters: [id].into(),
            outgoing: BTreeSet::new(),
        }
    }

    fn is_valid(&self) -> bool {
        !self.voters.is_empty()
            && !self.nodes.contains_key(&0)
            && self
                .voters
                .union(&self.outgoing)
                .all(|id| self.nodes.contains_key(id))
    }

    pub fn learners(&self) -> impl Iterator<Item = (RaftId, NodeId)> {
        self.nodes
            .iter()
            .filter(|(id, _)| !self.voters.contains(id) && !self.outgoing.contains(id))
            .map(|(id, node)| (*id, *node))
    }

    pub(crate) fn voter_of(&self, node: NodeId) -> Option<RaftId> {
        self.voters
            .iter()
            .copied()
            .find(|id| self.nodes.get(id) == Some(&node))
    }

    pub(crate) fn conf_state(&self) -> ConfState {
        ConfState {
            voters: self.voters.iter().copied().collect(),
            voters_outgoing: self.outgoing.iter().copied().collect(),
            learners: self.learners().map(|(id, _)| id).collect(),
            ..ConfState::default()
        }
    }

    /// Adopts Raft's configuration after `change`.
    pub fn follow(&mut self, change: &MembershipChange, conf: ConfState) {
        if let MembershipChange::AddLearner(id, node) = change {
            self.nodes.insert(*id, *node);
        }
        self.voters = conf.voters.into_iter().collect_compact();
        self.outgoing = conf.voters_outgoing.into_iter().collect_compact();
        self.nodes.retain(|id, _| {
            self.voters.contains(id) || self.outgoing.contains(id) || conf.learners.contains(id)
        });
    }
}

impl MembershipChange {
    pub(crate) fn to_raft(&self) -> ConfChangeV2 {
        let single = |change_type, id: &RaftId| ConfChangeSingle {
            change_type,
            node_id: *id,
            ..ConfChangeSingle::default()
        };
        let mut change = ConfChangeV2::default();
        match self {
            Self::AddLearner(id, _) => change
                .changes
                .push(single(ConfChangeType::AddLearnerNode, id)),
            Self::RemoveLearner(id) => change.changes.push(single(ConfChangeType::RemoveNode, id)),
            Self::EnterJoint { promote, remove } => {
                change.transition = ConfChangeTransition::Explicit;
                let added = promote.iter().map(|id| single(ConfChangeType::AddNode, id));
                change.changes = added
                    .chain(
                        remove
                            .iter()
                            .map(|id| single(ConfChangeType::RemoveNode, id)),
                    )
                    .collect();
            }
            Self::LeaveJoint => {}
        }
        change
    }
}
