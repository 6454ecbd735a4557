//! The members of a classic group, with the counts that its decisions use.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::Text;
use crate::messages::{Caller, JoinRequest, Protocol};

/// A member's memory overhead, excluding its strings and bytes: the struct, tree nodes, its timer.
const MEMBER_OVERHEAD_BYTES: usize = 600;
const PROTOCOL_OVERHEAD_BYTES: usize = 100;
const EXPECTED_OVERHEAD_BYTES: usize = 200;

/// Pending members: ids that were given to clients that have not joined with them yet (KIP-394).
#[derive(Debug, Default)]
pub(crate) struct PendingMembers {
    ids: BTreeSet<Text>,
    bytes: usize,
}

impl PendingMembers {
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub fn contains(&self, id: &str) -> bool {
        self.ids.contains(id)
    }

    /// Their size in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn insert(&mut self, id: Text) {
        let bytes = EXPECTED_OVERHEAD_BYTES + id.len();
        if self.ids.insert(id) {
            self.bytes += bytes;
        }
    }

    /// Returns true if the id was present.
    pub fn remove(&mut self, id: &str) -> bool {
        let was_there = self.ids.remove(id);
        if was_there {
            self.bytes -= EXPECTED_OVERHEAD_BYTES + id.len();
        }
        was_there
    }

    /// Removes and returns all ids.
    pub fn take(&mut self) -> BTreeSet<Text> {
        std::mem::take(self).ids
    }
}

#[derive(Debug, Clone)]
pub struct Member {
    pub id: Text,
    /// Static members stay in the group while they are absent (KIP-345).
    pub instance: Option<Text>,
    pub client_id: Text,
    pub client_host: Text,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The member has not received a JoinGroup response yet. If it disconnects, it returns as another member.
    pub is_new: bool,
    protocols: Vec<Protocol>,
    assignment: Bytes,
    joining: Option<Caller>,
    pub(crate) syncing: Option<Caller>,
}

impl Member {
    pub fn new(id: Text, request: &JoinRequest) -> Self {
        Self {
            id,
            instance: request.instance.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            is_new: true,
            protocols: distinct(&request.protocols),
            assignment: Bytes::new(),
            joining: None,
            syncing: None,
        }
    }

    /// Builds a member from its stored metadata.
    pub fn stored(stored: &crate::records::MemberMetadata, protocol: &Text) -> Self {
        Self {
            id: stored.id.clone(),
            instance: stored.instance.clone(),
            client_id: stored.client_id.clone(),
            client_host: stored.client_host.clone(),
            rebalance_timeout_ms: stored.rebalance_timeout_ms,
            session_timeout_ms: stored.session_timeout_ms,
            is_new: false,
            protocols: vec![Protocol {
                name: protocol.clone(),
                metadata: stored.subscription.clone(),
            }],
            assignment: stored.assignment.clone(),
            joining: None,
            syncing: None,
        }
    }

    pub(crate) fn is_joining(&self) -> bool {
        self.joining.is_some()
    }

    pub(crate) fn assignment(&self) -> &Bytes {
        &self.assignment
    }

    /// In the member's order of preference.
    pub(crate) fn protocols(&self) -> &[Protocol] {
        &self.protocols
    }

    /// Whether a request's protocols equal the member's.
    pub(crate) fn has_same_protocols(&self, protocols: &[Protocol]) -> bool {
        self.protocols == distinct(protocols)
    }

    /// The member's metadata for a protocol.
    pub(crate) fn said(&self, protocol: &Text) -> Option<&Bytes> {
        let mut protocols = self.protocols.iter();
        let found = protocols.find(|said| said.name == *protocol);
        found.map(|said| &said.metadata)
    }

    /// The member's metadata for a protocol; empty if it has none.
    pub fn metadata(&self, protocol: Option<&Text>) -> Bytes {
        let said = protocol.and_then(|protocol| self.said(protocol));
        said.cloned().unwrap_or_default()
    }

    /// Gives the member a new id, without pending requests.
    pub(crate) fn replace_id(&mut self, id: Text) {
        self.id = id;
        self.joining = None;
        self.syncing = None;
        self.is_new = false;
    }

    pub fn bytes(&self) -> usize {
        let texts = self.id.len() + self.client_id.len() + self.client_host.len();
        let instance = self.instance.as_ref().map_or(0, |instance| instance.len());
        MEMBER_OVERHEAD_BYTES
            + texts
            + instance
            + protocols_bytes(&self.protocols)
            + self.assignment.len()
    }
}

/// The protocols' size in memory.
pub(crate) fn protocols_bytes(protocols: &[Protocol]) -> usize {
    let one = |protocol: &Protocol| {
        PROTOCOL_OVERHEAD_BYTES + protocol.name.len() + protocol.metadata.len()
    };
    protocols.iter().map(one).sum()
}

/// Keeps the first of any duplicate protocols.
fn distinct(protocols: &[Protocol]) -> Vec<Protocol> {
    let mut seen = BTreeSet::new();
    let is_new = |protocol: &&Protocol| seen.insert(protocol.name.clone());
    protocols.iter().filter(is_new).cloned().collect()
}

/// All members, by id. The counts change only here.
#[derive(Debug, Default)]
pub(crate) struct Members {
    by_id: BTreeMap<Text, Member>,
    /// Member ids by instance id.
    instances: BTreeMap<Text, Text>,
    joining_count: usize,
    /// How many members support each protocol.
    support: BTreeMap<Text, usize>,
    bytes: usize,
}

impl Members {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub fn get(&self, id: &str) -> Option<&Member> {
        self.by_id.get(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    pub fn ids(&self) -> Vec<Text> {
        self.by_id.keys().cloned().collect()
    }

    /// The member that has an instance id.
    pub fn of_instance(&self, instance: &str) -> Option<&Text> {
        self.instances.get(instance)
    }

    /// Members that wait for the next generation.
    pub fn joining_count(&self) -> usize {
        self.joining_count
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The longest rebalance timeout of any member.
    pub fn rebalance_timeout_ms(&self) -> i32 {
        let timeouts = self.iter().map(|member| member.rebalance_timeout_ms);
        timeouts.max().unwrap_or(0)
    }

    /// Adds a member, replacing any with the same id.
    pub fn insert(&mut self, member: Member) {
        self.remove(&member.id.clone());
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        self.count(&member);
        self.by_id.insert(member.id.clone(), member);
    }

    pub fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.by_id.remove(id)?;
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        self.uncount(&member);
        Some(member)
    }

    /// Changes a member; its id and instance id stay.
    fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut Member) -> T) -> Option<T> {
        let mut member = self.by_id.remove(id)?;
        self.uncount(&member);
        let outcome = change(&mut member);
        self.count(&member);
        self.by_id.insert(member.id.clone(), member);
        Some(outcome)
    }

    fn count(&mut self, member: &Member) {
        self.bytes += member.bytes();
        self.joining_count += usize::from(member.is_joining());
        for protocol in &member.protocols {
            *self.support.entry(protocol.name.clone()).or_default() += 1;
        }
    }

    fn uncount(&mut self, member: &Member) {
        self.bytes -= member.bytes();
        self.joining_count -= usize::from(member.is_joining());
        for protocol in &member.protocols {
            if let Some(count) = self.support.get_mut(&protocol.name) {
                *count -= 1;
                if *count == 0 {
                    self.support.remove(&protocol.name);
                }
            }
        }
    }

    /// Updates a member from its JoinGroup request.
    pub fn update(&mut self, id: &str, request: &JoinRequest) {
        self.change(id, |member| {
            member.protocols = distinct(&request.protocols);
            member.rebalance_timeout_ms = request.rebalance_timeout_ms;
            member.session_timeout_ms = request.session_timeout_ms;
            member.client_id = request.client_id.clone();
            member.client_host = request.client_host.clone();
        });
    }

    /// Holds the member's JoinGroup request until the next generation. Returns the caller of an earlier pending
    /// request.
    pub fn park_join(&mut self, id: &str, caller: Caller) -> Option<Caller> {
        let parked = self.by_id.get_mut(id)?.joining.replace(caller);
        self.joining_count += usize::from(parked.is_none());
        parked
    }

    pub fn take_joining(&mut self, id: &str) -> Option<Caller> {
        let parked = self.by_id.get_mut(id)?.joining.take();
        self.joining_count -= usize::from(parked.is_some());
        parked
    }

    /// Holds the member's SyncGroup request until the assignment. Returns the caller of an earlier pending request.
    pub fn park_sync(&mut self, id: &str, caller: Caller) -> Option<Caller> {
        self.by_id.get_mut(id)?.syncing.replace(caller)
    }

    pub fn take_syncing(&mut self, id: &str) -> Option<Caller> {
        self.by_id.get_mut(id)?.syncing.take()
    }

    pub fn clear_is_new(&mut self, id: &str) {
        if let Some(member) = self.by_id.get_mut(id) {
            member.is_new = false;
        }
    }

    pub fn assign(&mut self, id: &str, assignment: Bytes) {
        if let Some(member) = self.by_id.get_mut(id) {
            self.bytes = self.bytes + assignment.len() - member.assignment.len();
            member.assignment = assignment;
        }
    }

    /// Whether all members other than `except` support at least one of the protocols.
    pub fn support_any(&self, protocols: &[Protocol], except: Option<&Text>) -> bool {
        let except = except.and_then(|id| self.get(id));
        protocols.iter().any(|Protocol { name, .. }| {
            let is_excused = except.is_some_and(|it| it.said(name).is_none());
            self.supporters(name) + usize::from(is_excused) == self.len()
        })
    }

    fn supporters(&self, protocol: &Text) -> usize {
        self.support.get(protocol).copied().unwrap_or(0)
    }

    fn all_support(&self, protocol: &Text) -> bool {
        self.supporters(protocol) == self.len()
    }

    /// Each member votes for the first of its protocols that all support. The most votes win, and ties go to the first
    /// by name.
    pub fn choose_protocol(&self) -> Option<Text> {
        let mut votes: BTreeMap<&Text, usize> = BTreeMap::new();
        for member in self.iter() {
            let mut names = member.protocols.iter().map(|protocol| &protocol.name);
            if let Some(name) = names.find(|name| self.all_support(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let mut best: Option<(&Text, usize)> = None;
        for (name, count) in votes {
            if best.is_none_or(|(_, most)| count > most) {
                best = Some((name, count));
            }
        }
        best.map(|(name, _)| name.clone())
    }
}
