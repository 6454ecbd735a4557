//! UnregisterBroker: the cluster forgets a stopped broker or dedicated controller.

use super::draft::{Drafts, PartitionDraft, all_partitions};
use super::{ControllerError, ControllerErrorKind};
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use ringmain_base::NodeId;

pub fn decide(image: &MetadataImage, node: NodeId) -> Result<Vec<MetadataEntry>, ControllerError> {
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
