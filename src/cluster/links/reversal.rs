//! What the metadata keeps about a topic that `link reverse` has turned into a mirror in place.
//!
//! A partition's leader epochs are divided into **eras**, and each reversal or promotion begins the next one. Era 0 has
//! the epochs below [`PROMOTED_EPOCH`]. After it, clients write in the odd eras and a link in the even ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::PROMOTED_EPOCH;
use crate::image::tiers::TierState;
use ringmain_base::{LeaderEpoch, Offset, PartitionIndex};
use ringmain_tier::keys::Stamp;

/// The metadata level of [`Reversal`], and of the evidence in a [`Seal`](super::Seal).
pub(crate) const REVERSAL_LEVEL: u16 = 5;
/// Part of the name of every [`uncopied_topic`].
pub const UNCOPIED_INFIX: &str = ".uncopied-";
/// This leaves room for 286 reversals of one topic.
const EPOCHS_PER_ERA: i32 = 2_000_000;

pub fn era_of(epoch: LeaderEpoch) -> i32 {
    match epoch < PROMOTED_EPOCH {
        true => 0,
        false => 1 + (epoch.0 - PROMOTED_EPOCH.0) / EPOCHS_PER_ERA,
    }
}

/// Whether a link has written the batches of `epoch`. `began_as_mirror` decides that for era 0.
pub fn is_copied_in(epoch: LeaderEpoch, began_as_mirror: bool) -> bool {
    match era_of(epoch) {
        0 => began_as_mirror,
        era => era % 2 == 0,
    }
}

/// The first epoch of the link's next era after `epoch`. `None` if no era would be left for the promotion.
pub(crate) fn next_mirror_epoch(epoch: LeaderEpoch) -> Option<LeaderEpoch> {
    let era = (era_of(epoch) / 2 + 1) * 2;
    let first_of = |era: i32| PROMOTED_EPOCH.0.checked_add((era - 1) * EPOCHS_PER_ERA);
    first_of(era + 2).and(first_of(era)).map(LeaderEpoch)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reversal {
    /// How many partitions a link has created.
    pub first_mirrored: PartitionIndex,
    /// When the topic was last fenced. It names the topic that keeps the uncopied records.
    pub fenced_ms: i64,
    /// `None` until the topic has become a mirror. A later fence leaves it, because a replica may not have cut its log yet.
    pub cutover: Option<Cutover>,
}

/// The point at which a fenced topic became a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cutover {
    /// The first leader epoch of the mirror.
    pub epoch: LeaderEpoch,
    pub at_ms: i64,
    /// Only for the partitions whose logs must be truncated.
    pub cuts: BTreeMap<PartitionIndex, Cut>,
    /// The source's log starts that were above the mirror's. The records below them follow the topic's own retention.
    pub kept_below: BTreeMap<PartitionIndex, Offset>,
}

/// Where each replica truncates its log, before it takes a role in the mirror's era.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cut {
    /// The new log end.
    pub end: Offset,
    /// The two clusters have different records from here on. It is above `end` if shared records are copied again.
    pub shared_end: Offset,
    /// The first offset of a transaction that is open at `shared_end`, or else that offset. A replica that has compacted
    /// beyond it may have dropped records in favour of uncopied ones.
    pub stable_end: Offset,
    pub former_end: Offset,
}

/// A tier state without the objects that reach beyond a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoweredTier {
    /// The manifest that it replaces.
    pub previous: Option<Stamp>,
    pub state: TierState,
}

/// The topic that keeps the records of `topic` that only this cluster had. See [`Reversal::fenced_ms`].
pub fn uncopied_topic(topic: &str, fenced_ms: i64) -> String {
    const NAME_CHARS_MAX: usize = 249;
    let suffix = format!("{UNCOPIED_INFIX}{fenced_ms}");
    if topic.len() + suffix.len() <= NAME_CHARS_MAX {
        return format!("{topic}{suffix}");
    }
    let checksum = format!("-{:08x}", crc32c::crc32c(topic.as_bytes()));
    let room = NAME_CHARS_MAX - suffix.len() - checksum.len();
    format!("{topic:.room$}{checksum}{suffix}")
}

impl Cutover {
    pub(crate) fn promoted_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch.0.saturating_add(EPOCHS_PER_ERA))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eras_of_links_and_clients_alternate_until_the_epochs_run_out() {
        let (mut epoch, mut reversals) = (LeaderEpoch(7), 0);
        assert!(is_copied_in(epoch, true) && !is_copied_in(epoch, false));
        assert!(!is_copied_in(PROMOTED_EPOCH, true));
        assert_eq!(next_mirror_epoch(epoch), next_mirror_epoch(PROMOTED_EPOCH));
        while let Some(next) = next_mirror_epoch(epoch) {
            assert!(next > epoch && is_copied_in(next, false));
            epoch = LeaderEpoch(next.0 + EPOCHS_PER_ERA);
            assert!(is_copied_in(LeaderEpoch(epoch.0 - 1), false) && !is_copied_in(epoch, true));
            reversals += 1;
        }
        assert_eq!(reversals, 286);
    }

    #[test]
    fn long_names_stay_legal_and_distinct() {
        let name = |topic: &str| uncopied_topic(topic, 1_800_000_000_000);
        assert_eq!(name("t"), "t.uncopied-1800000000000");
        let [a, b] = ["a", "b"].map(|it| name(&("x".repeat(248) + it)));
        assert!(a != b && a.len() == 249);
    }
}
