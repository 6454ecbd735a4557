//! Read-only views of a classic group: its description, its record, and its subscribed topics.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::classic::{ClassicGroup, State};
use crate::messages::{DescribedGroup, DescribedMember};
use crate::records::{GroupMetadata, MemberMetadata};
use ringmain_protocol::wire::{Reader, WireError};

/// The protocol type of consumers; other kinds of members (Connect's workers) have their own.
pub(crate) const CONSUMER: &str = "consumer";

impl ClassicGroup {
    /// The topics that the members subscribe to; `None` if their metadata is not in the consumer protocol.
    pub fn subscribed_topics(&self) -> Option<BTreeSet<&str>> {
        if !self.is_of_consumers() {
            return None;
        }
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol.as_ref()?;
        let mut topics = BTreeSet::new();
        for member in self.members.iter() {
            topics.extend(subscription_topics(member.said(protocol)?).ok()?);
        }
        Some(topics)
    }

    pub fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether members subscribe to the topic. Consumers whose subscriptions are unknown may subscribe to anything.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        match self.subscribed_topics() {
            Some(topics) => topics.contains(topic),
            None => self.is_of_consumers(),
        }
    }

    /// The group's current state as a record value.
    pub(crate) fn metadata(&self) -> GroupMetadata {
        let members = self.members.iter().map(|member| MemberMetadata {
            id: member.id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(self.protocol.as_ref()),
            assignment: member.assignment().clone(),
        });
        GroupMetadata {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_since: self.state_since,
            members: members.collect(),
        }
    }

    pub fn describe(&self) -> DescribedGroup {
        let is_stable = self.state == State::Stable;
        let shown = |bytes: Bytes| if is_stable { bytes } else { Bytes::new() };
        let members = self.members.iter().map(|member| DescribedMember {
            member: member.id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: shown(member.metadata(self.protocol.as_ref())),
            assignment: shown(member.assignment().clone()),
        });
        DescribedGroup {
            state: self.state.name(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: self
                .protocol
                .clone()
                .filter(|_| is_stable)
                .unwrap_or_default(),
            members: members.collect(),
        }
    }
}

/// The topics of a consumer's subscription (ConsumerProtocolSubscription: i16 version, topics, …).
fn subscription_topics(metadata: &[u8]) -> Result<Vec<&str>, WireError> {
    let mut reader = Reader::new(metadata);
    reader.read_i16()?;
    let count = reader.read_count(false, 2)?;
    let mut topics = Vec::new();
    for _ in 0..count {
        // A name that is not UTF-8 belongs to no topic.
        if let Cow::Borrowed(topic) = reader.read_string_lossy(false)? {
            topics.push(topic);
        }
    }
    Ok(topics)
}
