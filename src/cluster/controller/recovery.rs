//! What the loss of nodes means for the partitions when the quorum is recovered from one survivor, and the topics of
//! metadata that is [rebuilt](ringmain_cli_logs::rebuild) from partition folders.

use std::collections::BTreeSet;

use super::draft::{Drafts, PartitionDraft, all_partitions};
use super::internal_topics::{offsets_configs, overrides, transactions_configs};
use super::partitions::{OFFSETS_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME};
use super::schemas;
use crate::entries::MetadataEntry;
use crate::image::{BrokerImage, MetadataImage, PartitionImage};
use crate::records::MetadataRecord;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_base::{LeaderEpoch, NodeId, ProducerId, TopicId};
use ringmain_config::BrokerConfig;
use ringmain_storage::log_manager::PartitionKey;

/// The lost voters may have continued without the survivor. Leader epochs and terms jump by this much, because clients
/// and nodes that saw the later values would ignore lower ones, and logs may contain the later values.
pub(crate) const EPOCH_GAP: u16 = 10_000;
/// Producer ids jump by this much, because running producers may have ids that the survivor does not know of.
const PRODUCER_ID_GAP: i64 = 1_000_000_000;

#[derive(Debug)]
pub struct RecoveryPlan {
    pub entries: Vec<MetadataEntry>,
    /// The partitions that have no complete replica on a surviving node, in the order of their topics' names.
    pub at_risk: Vec<(PartitionKey, Risk)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    /// The surviving replicas were out of sync. The one with the longest log is elected.
    OutOfSync,
    /// The partition stays offline, in case one of its nodes returns.
    NoReplica,
}

pub fn plan(image: &MetadataImage, lost: &BTreeSet<NodeId>) -> RecoveryPlan {
    let (mut drafts, mut at_risk) = (Drafts::default(), Vec::new());
    for (key, topic, partition) in all_partitions(image) {
        let mut draft = PartitionDraft::new(image, key, topic, partition);
        at_risk.extend(remove_lost(&mut draft, lost).map(|risk| (key, risk)));
        let epoch = partition.leader_epoch.0.saturating_add(EPOCH_GAP.into());
        draft.partition.leader_epoch = LeaderEpoch(epoch);
        drafts.insert(key, draft);
    }
    let fenced = image
        .brokers()
        .filter(|it| lost.contains(&it.id))
        .map(|it| {
            MetadataRecord::BrokerRegistered(BrokerImage {
                fenced: true,
                ..it.clone()
            })
        });
    let producer_ids = MetadataRecord::ProducerIdsAllocated {
        next_producer_id: ProducerId(image.next_producer_id().0.saturating_add(PRODUCER_ID_GAP)),
    };
    let schema_ids = image.topic(SCHEMAS_TOPIC).filter(|topic| {
        image.has_schema_registry() && at_risk.iter().any(|it| it.0.topic_id == topic.id)
    });
    let schema_ids = schema_ids.map(|it| schemas::skip_uncounted_ids(it));
    let records = fenced.chain([producer_ids]).chain(schema_ids);
    let records = records.map(MetadataEntry::Record);
    RecoveryPlan {
        entries: records.chain(drafts.entries()).collect(),
        at_risk,
    }
}

/// Leaves the election to the controller.
fn remove_lost(draft: &mut PartitionDraft, lost: &BTreeSet<NodeId>) -> Option<Risk> {
    let isr = draft.partition.isr.clone();
    draft.set_isr(|node| isr.contains(&node) && !lost.contains(&node));
    let replicas = draft.partition.replicas.iter().copied();
    let mut surviving: Vec<NodeId> = replicas
        .filter(|node| !lost.contains(node) && !draft.replica_states.is_new(*node))
        .collect();
    if surviving.is_empty() {
        return Some(Risk::NoReplica);
    }
    for node in lost {
        draft.disqualify(*node);
    }
    if surviving.iter().any(|node| draft.is_complete(*node)) {
        return None;
    }
    let states = &mut draft.replica_states;
    if !surviving.iter().all(|it| states.emptied.contains(it)) {
        surviving.retain(|it| !states.emptied.contains(it));
    }
    (states.eligible, states.crashed) = (surviving.clone(), surviving);
    states.had_unclean_election = true;
    Some(Risk::OutOfSync)
}

/// The topic's configs are unknown, so it gets configs that delete no record. `last_epochs` may be behind the logs.
pub fn rebuilt_topic(
    id: TopicId,
    name: &str,
    last_epochs: &[Option<LeaderEpoch>],
    node: NodeId,
) -> MetadataRecord {
    let defaults = || BrokerConfig::from_settings(Default::default()).expect("valid defaults");
    let overrides = match name {
        OFFSETS_TOPIC_NAME => offsets_configs(&defaults()),
        TRANSACTIONS_TOPIC_NAME => transactions_configs(&defaults(), 1),
        SCHEMAS_TOPIC => schemas::configs(1),
        _ => overrides(&[
            ("cleanup.policy", "delete"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ]),
    };
    let partitions = last_epochs.iter().map(|last| PartitionImage {
        leader_epoch: LeaderEpoch(last.map_or(0, |it| it.0).saturating_add(EPOCH_GAP.into())),
        ..PartitionImage::new(vec![node])
    });
    MetadataRecord::TopicCreated {
        id,
        name: name.into(),
        partitions: partitions.collect(),
        overrides,
    }
}
