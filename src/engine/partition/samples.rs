//! Checks whether two replicas hold the same batch at an offset.
//!
//! Within one history of a cluster, a leader epoch and an offset identify one batch (KIP-101). After a restore, the
//! same epoch can write different records at those offsets, so a replica from before the restore passes every epoch
//! check.
//!
//! Replicas store the leader's bytes, whatever the topic's compression, but each compacts independently. So a sample
//! has only the header fields that compaction has not changed.

use serde::{Deserialize, Serialize};

use ringmain_base::{LeaderEpoch, Offset, ProducerSession};
use ringmain_protocol::batch::BatchHeader;
use ringmain_storage::salvage::GIVEN_UP_SEQUENCE;

/// Each sample costs both replicas a read. Once two logs differ they differ to the end, so the last batch usually
/// decides.
pub(super) const SAMPLES_MAX: usize = 4;
/// Higher, because compaction may have removed the last batches from either log.
pub(super) const COMPACTED_SAMPLES_MAX: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchSample {
    pub leader_epoch: LeaderEpoch,
    pub base_offset: Offset,
    pub last_offset: Offset,
    producer: ProducerSession,
    base_sequence: i32,
    /// `None` once a delete horizon has replaced it.
    base_timestamp_ms: Option<i64>,
    /// `None` once compaction has rewritten the batch.
    crc: Option<u32>,
}

impl BatchSample {
    /// Returns `None` for an empty batch, which may replace any number of removed batches, unless it marks offsets that
    /// a salvage discarded.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        let has_own_timestamp = !header.attributes.has_delete_horizon();
        let is_whole = header.record_count.checked_sub(1) == Some(header.last_offset_delta);
        (header.record_count > 0 || header.base_sequence == GIVEN_UP_SEQUENCE).then(|| Self {
            leader_epoch: header.leader_epoch,
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            producer: header.producer(),
            base_sequence: header.base_sequence,
            base_timestamp_ms: has_own_timestamp.then_some(header.base_timestamp.0),
            crc: (has_own_timestamp && is_whole).then_some(header.crc),
        })
    }

    /// Whether the two claim the same epoch and offset for different batches.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        let place = |it: &Self| {
            (
                it.base_offset,
                it.last_offset,
                it.producer,
                it.base_sequence,
            )
        };
        self.leader_epoch == other.leader_epoch
            && self.base_offset <= other.last_offset
            && other.base_offset <= self.last_offset
            && (place(self) != place(other)
                || differ(self.base_timestamp_ms, other.base_timestamp_ms)
                || differ(self.crc, other.crc))
    }
}

/// The offsets to sample in a log with offsets from `start` to `end`: 1, 4, 16 and so on before the end.
pub(super) fn sampled_offsets(
    start: Offset,
    end: Offset,
    is_compacted: bool,
) -> impl Iterator<Item = Offset> {
    let count = match is_compacted {
        true => COMPACTED_SAMPLES_MAX,
        false => SAMPLES_MAX,
    };
    (0..count)
        .filter(move |_| start < end)
        .map(move |nth| end.plus(-(1 << (2 * nth))).max(start))
}

fn differ<T: PartialEq>(first: Option<T>, second: Option<T>) -> bool {
    first.zip(second).is_some_and(|(a, b)| a != b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_base::TimestampMs;
    use ringmain_protocol::batch::{self, Compression};
    use ringmain_protocol::builder::BatchBuilder;
    use ringmain_protocol::compaction::{Markers, Remains, compact};

    /// Keys `a` and `b`, and a tombstone for `c`.
    fn batch(base: i64, epoch: i32, time: i64, value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(TimestampMs(time));
        for (key, value) in [(b"a", Some(value)), (b"b", Some(value)), (b"c", None)] {
            builder.push(TimestampMs(time), Some(key), value, &[]);
        }
        let mut bytes = builder.build(Compression::Zstd).to_vec();
        batch::assign(&mut bytes, Offset(base), LeaderEpoch(epoch));
        bytes
    }

    fn compacted(batch: &[u8], kept: &[u8]) -> Vec<u8> {
        let markers = Markers {
            now: TimestampMs(9_000),
            retention_ms: 100,
        };
        let remains = compact(batch, markers, true, |records| {
            let keys = records.iter().map(|it| it.key.unwrap()[0]);
            keys.map(|key| kept.contains(&key)).collect()
        });
        match remains.unwrap() {
            Remains::Some(bytes) => bytes.to_vec(),
            other => panic!("{other:?}"),
        }
    }

    fn contradict(first: &[u8], second: &[u8]) -> bool {
        let sample = |bytes| BatchSample::of(&BatchHeader::parse_checked(bytes).unwrap());
        (sample(first).zip(sample(second))).is_some_and(|(a, b)| a.contradicts(&b))
    }

    #[test]
    fn only_another_batch_in_the_same_epoch_and_place_contradicts() {
        let own = batch(10, 3, 1_000, b"1");
        for (what, other, expected) in [
            ("the same", own.clone(), false),
            ("other values", batch(10, 3, 1_000, b"2"), true),
            ("other offsets", batch(12, 3, 1_000, b"1"), true),
            ("the next batch", batch(13, 3, 1_000, b"2"), false),
            ("another epoch", batch(10, 4, 1_000, b"2"), false),
            ("compacted", compacted(&batch(10, 3, 7, b"1"), b"a"), true),
        ] {
            assert_eq!(contradict(&own, &other), expected, "{what}");
            assert_eq!(contradict(&other, &own), expected, "{what}");
        }
    }

    #[test]
    fn nothing_that_compaction_leaves_of_a_batch_contradicts_it() {
        let own = batch(10, 3, 1_000, b"1");
        let mut forms = ["abc", "ab", "a", "b", "c", ""]
            .map(|kept| compacted(&own, kept.as_bytes()))
            .to_vec();
        forms.push(own);
        for first in &forms {
            assert!(!forms.iter().any(|second| contradict(first, second)));
        }
    }
}
