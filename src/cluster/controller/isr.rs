//! The ISR changes that leaders request.

use ringmain_base::log::debug;

use super::draft::{Drafts, PartitionDraft};
use crate::image::MetadataImage;
use crate::reports::IsrChange;

/// Whether the change is based on the partition's current state. If not, a newer image has superseded it.
pub(super) fn is_current(image: &MetadataImage, change: &IsrChange) -> bool {
    image.partition(change.key).is_some_and(|(_, it)| {
        (it.leader, it.leader_epoch, it.partition_epoch)
            == (change.leader, change.leader_epoch, change.partition_epoch)
    })
}

/// Decides a current change. A rejection raises the partition epoch too, so that no delayed duplicate is accepted after
/// the leader has stopped waiting for the proposed members.
pub(super) fn decide(image: &MetadataImage, change: &IsrChange, drafts: &mut Drafts) {
    let Some((topic, partition)) = image
        .partition(change.key)
        .filter(|_| !drafts.contains(change.key))
    else {
        return;
    };
    let mut draft = PartitionDraft::new(image, change.key, topic, partition);
    let is_member = |node| change.isr.iter().any(|(member, _)| *member == node);
    let all_qualify = change.isr.iter().all(|(node, epoch)| {
        partition.replicas.contains(node)
            && image.is_active(*node)
            && image
                .registration(*node)
                .is_some_and(|it| it.epoch == *epoch)
            && (partition.isr.contains(node) || image.may_join_isr(change.key, *node))
    });
    if all_qualify && is_member(partition.leader) {
        draft.set_isr(is_member);
    } else {
        debug!(?change, "refused an ISR change");
    }
    drafts.insert(change.key, draft);
}
