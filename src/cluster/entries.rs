//! The entries of the metadata log: a [`MetadataRecord`], or a kind of change that came later.
//!
//! `MetadataRecord` is what frame format 1 stores, so new kinds are variants here. A batch with
//! one is stored in frame format 2, as a JSON array of entries:
//!
//! ```text
//! [{"group-configs-replaced":{"group":"g","overrides":{"consumer.session.timeout.ms":"55000"}}},
//!  {"record":{"producer-ids-allocated":{"next_producer_id":1000}}}]
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::controller::delegation_tokens::TOKEN_LEVEL;
use super::image::balancing::{BALANCING_LEVEL, BalancingState};
use super::image::tiers::{TIER_LEVEL, TierChange};
use super::image::{Overrides, PartitionChange, PartitionImage, Registration, ReplicaStates};
use super::links::LinkChange;
use super::records::MetadataRecord;
use crate::controller::features::stored_on_first_use;
use ringmain_base::versions::FIRST_METADATA_LEVEL;
use ringmain_base::{NodeId, TopicId};
use ringmain_security::image::SecurityChange;
use ringmain_storage::log_manager::PartitionKey;

/// One change of the metadata image; it takes one offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[allow(
    private_interfaces,
    reason = "other crates only pass the controller's entries on"
)]
pub enum MetadataEntry {
    Record(MetadataRecord),
    /// All configs of a group, which need not exist. An empty map removes them.
    GroupConfigsReplaced {
        group: String,
        overrides: Overrides,
    },
    /// All configs of a client metrics subscription. An empty map removes it.
    ClientSubscriptionReplaced {
        name: String,
        overrides: Overrides,
    },
    /// A change of a cluster link, or of one of its mirrors.
    Link(Box<LinkChange>),
    /// A process has registered, or has begun its controlled shutdown.
    RegistrationReplaced {
        node: NodeId,
        registration: Box<Registration>,
    },
    /// A broker was removed permanently, with its dynamic configs. Replica lists may still name it.
    BrokerUnregistered(NodeId),
    /// From now on, entries may use the formats up to this level.
    MetadataLevelSet(u16),
    /// Stands for a later release's entry, which needs this level.
    #[cfg(test)]
    OfLevel(u16),
    /// New replicas, leaders, ISRs or ELRs for partitions of one topic.
    PartitionsChanged {
        id: TopicId,
        changes: Vec<PartitionChange>,
    },
    /// The static settings that elections depend on, which apply to all nodes from now on. The map also has keys that
    /// older releases must preserve without knowing them, such as the stop permit.
    ElectionDefaultsSet(Overrides),
    /// An ACL, a SCRAM credential, a quota or a delegation token.
    Security(Box<SecurityChange>),
    Tier(Box<TierChange>),
    BalancingSet(Box<BalancingState>),
}

impl MetadataEntry {
    /// The metadata level that all nodes must support before it is written.
    pub(crate) fn level(&self) -> u16 {
        match self {
            Self::ClientSubscriptionReplaced { .. } => 3,
            Self::Link(change) => change.level(),
            Self::MetadataLevelSet(level) => *level,
            Self::Security(change) => match **change {
                SecurityChange::TokenReplaced(_) | SecurityChange::TokenRemoved { .. } => {
                    TOKEN_LEVEL
                }
                _ => FIRST_METADATA_LEVEL,
            },
            Self::Tier(_) => TIER_LEVEL,
            Self::BalancingSet(_) => BALANCING_LEVEL,
            Self::PartitionsChanged { changes, .. }
                if changes.iter().any(PartitionChange::is_automatic) =>
            {
                BALANCING_LEVEL
            }
            Self::Record(MetadataRecord::FeatureLevelSet { name, level: 1.. }) => {
                stored_on_first_use(name).map_or(FIRST_METADATA_LEVEL, |it| it.1)
            }
            #[cfg(test)]
            Self::OfLevel(level) => *level,
            _ => FIRST_METADATA_LEVEL,
        }
    }

    pub(crate) fn from_records(records: &[MetadataRecord]) -> Vec<Self> {
        records.iter().cloned().map(Self::Record).collect()
    }

    pub(crate) fn from_link(change: LinkChange) -> Self {
        Self::Link(Box::new(change))
    }

    pub(crate) fn from_security(change: SecurityChange) -> Self {
        Self::Security(Box::new(change))
    }

    /// One entry for each topic.
    pub(crate) fn from_partitions(
        states: impl IntoIterator<Item = (PartitionKey, PartitionImage, ReplicaStates)>,
    ) -> Vec<Self> {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (key, partition, replica_states) in states {
            let replica_states = Some(replica_states).filter(|it| !it.is_empty());
            topics
                .entry(key.topic_id)
                .or_default()
                .push(PartitionChange(key.partition, partition, replica_states));
        }
        topics
            .into_iter()
            .map(|(id, changes)| Self::PartitionsChanged { id, changes })
            .collect()
    }
}

pub(crate) fn encode_entries(entries: &[MetadataEntry]) -> Vec<u8> {
    serde_json::to_vec(entries).expect("entries have string keys and go to memory")
}

pub(crate) fn decode_entries(json: &str) -> Result<Vec<MetadataEntry>, String> {
    serde_json::from_str(json).map_err(|error| {
        let message = error.to_string();
        // These messages quote the value, which may be a credential or a password.
        if message.starts_with("invalid type") || message.starts_with("invalid value") {
            format!("an unexpected value at column {}", error.column())
        } else {
            message
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_entry_is_reported_without_its_values() {
        let json =
            r#"[{"security":{"credential-replaced":{"credential":{"stored_key":"secret"}}}}]"#;
        let error = decode_entries(json).unwrap_err();
        assert!(
            error.starts_with("an unexpected value at column"),
            "{error}"
        );
        assert!(
            decode_entries(r#"[{"later":1}]"#)
                .unwrap_err()
                .contains("`later`")
        );
    }
}
