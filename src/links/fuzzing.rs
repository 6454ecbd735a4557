//! The entry point for fuzzing everything that a cluster link reads from its source.

use bytes::BytesMut;

use ringmain_base::{LeaderEpoch, Offset, TimestampMs, TopicId};
use ringmain_client::source::{SourceFetch, read_group_offsets, read_offsets, read_source_fetch};
use ringmain_client::{configs, metadata};
use ringmain_cluster::links::FirstCopy;
use ringmain_engine::partition::LeaderEpochs;
use ringmain_engine::partition::derived_state::Replayed;
use ringmain_engine::partition::mirror::comparison::{Tally, compare};
use ringmain_engine::partition::mirror::losses::{LossSearch, Side, check_deleted};
use ringmain_engine::partition::mirror::{Cursor, MirrorPosition, MirrorRules, SourceRead};
use ringmain_protocol::batch::write_crc;
use ringmain_protocol::wire::Reader;
use ringmain_storage::BatchView;

/// Takes the bytes as each kind of response, and as batches. The first byte picks versions and rules. Returns
/// whether a mirror would append anything.
pub fn source_bytes(data: &[u8]) -> bool {
    let Some((&choice, bytes)) = data.split_first() else {
        return false;
    };
    let pick = |first: i16, last: i16| first + i16::from(choice) % (last - first + 1);
    let _ = metadata::read_metadata(bytes, pick(1, 12));
    let _ = configs::read_resources(bytes, pick(1, 4));
    let _ = read_offsets(&mut Reader::of_response(bytes), &[("t", 0)]);
    let _ = read_group_offsets(&mut Reader::of_response(bytes), &["g"]);
    let _ = serde_json::from_slice::<super::api::Request>(bytes);
    let wanted = [0, 1].map(|partition| SourceFetch {
        topic: "t",
        topic_id: TopicId::ZERO,
        partition,
        leader_epoch: 0,
        offset: 0,
    });
    let fetched = read_source_fetch(bytes.into(), pick(10, 13), &wanted);
    let mut has_appended = false;
    for it in fetched
        .into_iter()
        .flat_map(|(_, results)| results)
        .flatten()
    {
        has_appended |= follow(choice, it.log_start, it.high_watermark, &it.batches);
    }
    follow(choice, 0, i64::MAX, &with_right_checksums(bytes));
    follow(choice, 0, i64::MAX, bytes) || has_appended
}

/// Repairs the CRCs, which a fuzzer would never guess.
fn with_right_checksums(bytes: &[u8]) -> Vec<u8> {
    let (mut bytes, mut at) = (bytes.to_vec(), 0);
    while let Ok(len) = BatchView::header(&bytes[at..]).map(|it| it.len())
        && let Some(batch) = bytes[at..].get_mut(..len)
    {
        write_crc(batch);
        at += len;
    }
    bytes
}

/// Checks that a log would accept every batch that the cursor accepts.
fn follow(choice: u8, log_start: i64, high_watermark: i64, batches: &[u8]) -> bool {
    let (now, leader_epoch) = (TimestampMs(1 << 40), LeaderEpoch(3));
    let rules = MirrorRules {
        tombstone_retention_ms: (choice & 16 != 0).then_some(1000),
        may_skip: choice & 32 != 0,
        first_copy: [FirstCopy::Unknown, FirstCopy::Running, FirstCopy::Done]
            [usize::from(choice % 3)],
        kept_below: Offset::ZERO,
        since_ms: 0,
    };
    let position = MirrorPosition {
        leader_epoch,
        log_start: Offset::ZERO,
        end: Offset::ZERO,
        last: None,
        is_blank: choice & 64 != 0,
    };
    let mut cursor = Cursor::new(position, &rules);
    let mut replayed = Replayed::new(LeaderEpochs::new(), now).of_mirror(true);
    if choice & 128 != 0 {
        let _ = cursor.handle_out_of_range(Offset(log_start), &rules);
    }
    let mut has_appended = false;
    for _ in 0..2 {
        let read = SourceRead {
            asked: now,
            log_start: Offset(log_start),
            high_watermark: Offset(high_watermark),
            batches: BytesMut::from(batches),
        };
        if let Ok(Some(append)) = cursor.handle_read(read, &rules, now) {
            let (mut rest, mut end) = (&append.batches[..], append.from);
            while !rest.is_empty() {
                let batch = BatchView::whole(rest).expect("an accepted batch is whole");
                assert_eq!(batch.leader_epoch(), leader_epoch);
                assert!(batch.last_offset() >= end);
                assert!(batch.base_offset() >= end || batch.records_count() == 0);
                replayed.apply(&batch, now);
                (rest, end) = (&rest[batch.len()..], batch.last_offset().next());
            }
            assert!(end <= append.end);
            has_appended = true;
            let range = (append.from, append.end);
            let mut search = LossSearch::new(8);
            let _ = compare(
                (&append.batches, batches),
                range,
                (choice & 16 != 0).then_some(&mut search),
                &mut Tally::default(),
            );
            let _ = search.note_later(Side::Theirs, batches, append.from);
            let _ = check_deleted(batches, append.from..append.end, now);
        }
        cursor.interrupt();
    }
    has_appended
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use ringmain_protocol::batch::{Compression, assign};
    use ringmain_protocol::builder::BatchBuilder;

    proptest! {
        #[test]
        fn no_damage_to_a_sources_batches_causes_a_panic(choice: u8, damage: Vec<(u8, u8)>) {
            let mut bytes = Vec::new();
            for base in [0, 1, 5] {
                let mut builder = BatchBuilder::new(TimestampMs(1));
                builder.push(TimestampMs(1), None, Some(b"v"), &[]);
                let mut batch = builder.build(Compression::None).to_vec();
                assign(&mut batch, Offset(base), LeaderEpoch(9));
                bytes.extend(batch);
            }
            for (at, byte) in damage.into_iter().take(4) {
                let at = usize::from(at) % bytes.len();
                bytes[at] = byte;
            }
            bytes.insert(0, choice);
            source_bytes(&bytes);
        }
    }
}
