//! AlterPartitionReassignments. The active controller completes what is started here.

use std::collections::BTreeMap;

use super::assign::check_uncordoned;
use super::draft::{Drafts, PartitionDraft};
use super::throttles::Throttle;
use super::{ControllerError, ControllerErrorKind, check_replicas};
use crate::image::{MetadataImage, NO_LEADER};
use ringmain_base::NodeId;
use ringmain_storage::log_manager::PartitionKey;

#[derive(Debug, Clone, Default)]
pub struct Reassignments {
    /// `None` cancels the partition's reassignment.
    pub targets: BTreeMap<PartitionKey, Option<Vec<NodeId>>>,
    pub keeps_replication_factor: bool,
    /// In force until these reassignments have ended.
    pub throttle: Option<Throttle>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReassignError {
    #[error("The partition is not being reassigned.")]
    NotInProgress,
    #[error(transparent)]
    Refused(#[from] ControllerError),
}

pub type ReassignErrors = BTreeMap<PartitionKey, ReassignError>;

pub(crate) fn decide(image: &MetadataImage, request: &Reassignments) -> (Drafts, ReassignErrors) {
    let (mut drafts, mut errors) = (Drafts::default(), ReassignErrors::new());
    for (&key, target) in &request.targets {
        match reassign(
            image,
            key,
            target.as_deref(),
            request.keeps_replication_factor,
        ) {
            Ok(None) => {}
            Ok(Some(draft)) => drafts.insert(key, draft),
            Err(error) => drop(errors.insert(key, error)),
        }
    }
    (drafts, errors)
}

/// `None` if the partition has that target already.
fn reassign(
    image: &MetadataImage,
    key: PartitionKey,
    target: Option<&[NodeId]>,
    keeps_replication_factor: bool,
) -> Result<Option<PartitionDraft>, ReassignError> {
    let (topic, partition) = image
        .partition(key)
        .ok_or_else(ControllerErrorKind::unknown_topic)?;
    let running = image.reassignment(key);
    let present = running.map_or(&partition.replicas, |it| &it.target);
    let mut draft = PartitionDraft::new(image, key, topic, partition);
    let target = match target {
        Some(target) => {
            check_replicas(image, target)?;
            let mut added = target.iter().filter(|it| !partition.replicas.contains(it));
            added.try_for_each(|it| check_uncordoned(image, *it))?;
            if let Some(node) = target
                .iter()
                .find(|it| image.is_disk_full(**it) && !partition.replicas.contains(it))
            {
                let message = format!(
                    "The disk of broker {node} is full. Free some space there, or choose another broker."
                );
                return Err(ControllerErrorKind::InvalidReplicaAssignment
                    .with(message)
                    .into());
            }
            if keeps_replication_factor && target.len() != present.len() {
                let message = format!(
                    "The replication factor would change from {} to {}, which the request does not allow.",
                    present.len(),
                    target.len()
                );
                return Err(ControllerErrorKind::InvalidReplicationFactor
                    .with(message)
                    .into());
            }
            target
        }
        None => {
            let original = &running.ok_or(ReassignError::NotInProgress)?.original;
            check_cancellation(&draft)?;
            original
        }
    };
    // The same target takes an automatic move over.
    if target == present && running.is_none_or(|it| it.automatic.is_none()) {
        return Ok(None);
    }
    draft.reassign(target.to_vec());
    Ok(Some(draft))
}

pub(crate) fn check_cancellation(draft: &PartitionDraft) -> Result<(), ControllerError> {
    let complete = match draft.partition.leader {
        NO_LEADER => &draft.replica_states.eligible,
        _ => &draft.partition.isr,
    };
    if complete.is_empty()
        || complete
            .iter()
            .any(|node| draft.original_replicas().contains(node))
    {
        return Ok(());
    }
    Err(ControllerErrorKind::InvalidReplicaAssignment.with(
        "Cancelling would remove the last in-sync replica. Wait until an original replica is in sync, or let the reassignment complete.",
    ))
}
