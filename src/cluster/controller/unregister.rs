//! UnregisterBroker and UnregisterController: removes a node that is not a voter from the cluster.

use super::draft::{Drafts, PartitionDraft, all_partitions};
use super::{ControllerError, ControllerErrorKind};
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use ringmain_base::NodeId;

/// A dedicated controller that supports this metadata level registers again if it is unregistered while it runs. Those of
/// earlier releases would exit.
const REGISTERS_AGAIN_LEVEL: u16 = 3;

/// As in Kafka, the controller may be running, unless it has dynamic settings: it would keep running without them.
pub(crate) fn decide_controller(
    image: &MetadataImage,
    node: NodeId,
) -> Result<Vec<MetadataEntry>, ControllerError> {
    match image.dedicated_controller(node) {
        None => Err(ControllerErrorKind::BrokerIdNotRegistered
            .with(format!("Controller ID {node} is not currently registered."))),
        Some(_) if image.is_in_service(node) && !image.broker_overrides(node).is_empty() => {
            Err(ControllerErrorKind::InvalidRequest.with(format!(
                "Controller {node} is running, and would lose its dynamic settings. Stop it first."
            )))
        }
        Some(it) if it.metadata_levels.max >= REGISTERS_AGAIN_LEVEL => {
            Ok(vec![MetadataEntry::BrokerUnregistered(node)])
        }
        Some(_) => decide(image, node),
    }
}

/// For a stopped broker or dedicated controller.
pub(crate) fn decide(
    image: &MetadataImage,
    node: NodeId,
) -> Result<Vec<MetadataEntry>, ControllerError> {
    let refuse = |message| Err(ControllerErrorKind::InvalidRequest.with(message));
    if image.dedicated_controller(node).is_some() {
        return match image.is_in_service(node) {
            true => refuse(format!("Controller {node} is running. Stop it first.")),
            false => Ok(vec![MetadataEntry::BrokerUnregistered(node)]),
        };
    }
    let broker = image.broker(node).ok_or_else(|| {
        ControllerErrorKind::BrokerIdNotRegistered.with(format!("Broker {node} is not registered."))
    })?;
    if !broker.fenced {
        return refuse(format!(
            "Broker {node} is running. Empty it with `ringmain cluster decommission {node}` and stop it first."
        ));
    }
    let mut drafts = Drafts::default();
    for (key, topic, partition) in
        all_partitions(image).filter(|(_, _, it)| it.replicas.contains(&node))
    {
        let mut draft = PartitionDraft::new(image, key, topic, partition);
        if partition.isr.is_empty() || partition.isr.contains(&node) {
            return refuse(format!(
                "Broker {node} may have the last copy of {}-{}. Start a replica of that partition and move it off this broker, or delete the topic.",
                topic.name, key.partition
            ));
        }
        // Without the registration, nothing shows whether the next broker with this id has the same disk.
        draft.disqualify(node);
        drafts.insert(key, draft);
    }
    let mut entries = drafts.entries();
    entries.push(MetadataEntry::BrokerUnregistered(node));
    Ok(entries)
}
