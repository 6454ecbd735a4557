//! Allocates producer ids so that no two clusters hand out the same one, and none does so again after a restore.
//!
//! A producer that moves to another cluster keeps its id. If a producer there had the same id, a partition would
//! mistake one's batches for retries of the other's. The other cluster may be Kafka, or down, so the ranges are random,
//! not negotiated.
//!
//! ```text
//!   0                       2^48                                  2^48 + 2^52       2^53
//!   | Kafka, Ringmain 0.2.0 | a cluster's first id is anywhere here |  room for jumps | exact in JavaScript up to here
//! ```
//!
//! Starting above the source's highest id would fail for running or dead sources, and for ids older than the link.
//!
//! **Invariant:** a cluster moves to another random range with each new cluster link.

use super::{
    ControllerContext, ControllerError, ControllerErrorKind, Decision, PRODUCER_ID_BLOCK_COUNT,
    ProducerIdBlock,
};
use crate::image::MetadataImage;
use crate::records::MetadataRecord;
use ringmain_base::ProducerId;

const UNIQUE_ID_MIN: i64 = 1 << 48;
const START_BITS: u32 = 52;
/// More ids than a cluster uses.
const JUMP_MIN: i64 = 1 << 36;
const JUMP_RANGE: i64 = 1 << 42;
/// The minimum distance of a [`skip`]. Releases up to 0.3.0 count without gaps.
const SKIP_MIN: i64 = 1 << 30;
/// A skip adds up to 1/`SKIP_PART` of the ids that remain below [`EXACT_ID_MAX`], which is initially over 2^37.
const SKIP_PART: i64 = 1 << 14;
const EXACT_ID_MAX: i64 = 1 << 53;

/// False for an id of a cluster that counted from 0, which another cluster may have handed out too.
pub fn is_unique(id: ProducerId) -> bool {
    id.0 >= UNIQUE_ID_MIN
}

/// Whether the cluster has left the range of this id, so that a cached block of it must be dropped.
pub fn is_abandoned(image: &MetadataImage, id: ProducerId) -> bool {
    image.next_producer_id().0.saturating_sub(id.0) >= JUMP_MIN
}

pub(crate) fn allocate(
    image: &MetadataImage,
    context: &mut ControllerContext,
) -> Result<Decision<ProducerIdBlock>, ControllerError> {
    let first = next_unique(image, context);
    let next = first
        .0
        .checked_add(PRODUCER_ID_BLOCK_COUNT)
        .ok_or_else(|| {
            ControllerErrorKind::UnknownServerError.with(
            "Exhausted all producerIds as the next block's end producerId has exceeded the int64 \
             type limit",
        )
        })?;
    Ok(Decision {
        records: vec![MetadataRecord::ProducerIdsAllocated {
            next_producer_id: ProducerId(next),
        }],
        reply: ProducerIdBlock {
            first,
            count: PRODUCER_ID_BLOCK_COUNT,
        },
    })
}

/// Moves to another range, for a new link. A cluster that was restored would otherwise repeat the ids that its original
/// handed out after the backup, and those producers may come back with a failback.
pub(super) fn jump(image: &MetadataImage, context: &mut ControllerContext) -> MetadataRecord {
    advance(image, context, JUMP_MIN, |_| JUMP_RANGE)
}

/// Must be called before a process allocates its first block. The process cannot know whether its metadata was
/// restored, which would reissue ids that producers and partitions still have. Any evidence would be restored too, so
/// the distance is random. The partitions' highest id would miss running producers. With a million ids handed out on
/// each side of a restore, the chance of a repeat is about one in 100,000.
pub(crate) fn skip(image: &MetadataImage, context: &mut ControllerContext) -> MetadataRecord {
    let range = |next: i64| ((EXACT_ID_MAX - next) / SKIP_PART).max(SKIP_MIN);
    advance(image, context, SKIP_MIN, range)
}

/// Skips `least` ids, plus a random number of ids below `range(next id)`.
fn advance(
    image: &MetadataImage,
    context: &mut ControllerContext,
    least: i64,
    range: fn(i64) -> i64,
) -> MetadataRecord {
    let next = next_unique(image, context).0;
    let distance = least + random(context) % range(next);
    MetadataRecord::ProducerIdsAllocated {
        next_producer_id: ProducerId(next.saturating_add(distance)),
    }
}

fn next_unique(image: &MetadataImage, context: &mut ControllerContext) -> ProducerId {
    match image.next_producer_id() {
        next if is_unique(next) => next,
        _ => ProducerId(UNIQUE_ID_MIN + random(context)),
    }
}

/// New topic ids are the controller's only random source. The low 62 bits of a version 4 UUID are random.
fn random(context: &mut ControllerContext) -> i64 {
    ((context.new_topic_id)().0.as_u128() & ((1 << START_BITS) - 1)) as i64
}
