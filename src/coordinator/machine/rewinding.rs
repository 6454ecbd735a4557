//! Lowers committed offsets to a partition's log end after it lost records, so that no group skips the new records that
//! reuse those offsets. Only clients that commit leader epochs can detect this by themselves (KIP-320).

use super::GroupCoordinator;
use crate::Text;
use crate::messages::Decision;
use crate::records::{CommittedOffset, Record};
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex, TimestampMs};

/// The epoch, log end and time at which a partition's current leader took over.
#[derive(Debug, Clone, Copy)]
pub struct Takeover {
    pub partition: PartitionIndex,
    pub leader_epoch: LeaderEpoch,
    pub log_end: Offset,
    pub at: TimestampMs,
}

impl GroupCoordinator {
    /// Lowers the offsets that were committed before a takeover, and are above its log end.
    pub fn rewind_offsets(&self, topic: &Text, takeovers: &[Takeover]) -> Decision {
        let mut out = Decision::default();
        let ids = self.groups_by_topic.get(topic).into_iter().flatten();
        for (id, group) in ids.filter_map(|id| self.groups.get_key_value(id)) {
            for takeover in takeovers {
                let is_lost = |it: &&CommittedOffset| {
                    it.offset > takeover.log_end
                        && it.committed_at < takeover.at
                        && it.leader_epoch < takeover.leader_epoch
                        && !it.is_linked()
                };
                let Some(lost) = group.offsets.get(topic, takeover.partition).filter(is_lost)
                else {
                    continue;
                };
                out.records.push(Record::Offset {
                    group: id.clone(),
                    topic: topic.clone(),
                    topic_id: self.current_topic_id(topic),
                    partition: takeover.partition,
                    value: Some(CommittedOffset {
                        offset: takeover.log_end,
                        leader_epoch: LeaderEpoch::UNKNOWN,
                        ..lost.clone()
                    }),
                    transaction: None,
                });
            }
        }
        out
    }
}
