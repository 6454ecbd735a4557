use std::time::Duration;

use super::comparison::{Tally, compare};
use super::drain::{Drain, Ends, Wait};
use super::losses::LossSearch;
use super::*;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::compaction::{Markers, Remains, compact, gap_filler};

const NOW: TimestampMs = TimestampMs(1_000_000);
const EPOCH: LeaderEpoch = LeaderEpoch(2);
const PLAIN: MirrorRules = MirrorRules {
    tombstone_retention_ms: None,
    may_skip: false,
    kept_below: Offset::ZERO,
    first_copy: FirstCopy::Unknown,
    since_ms: NOW.0,
};
const COMPACTED: MirrorRules = MirrorRules {
    tombstone_retention_ms: Some(1_000),
    ..PLAIN
};

/// A batch of two records.
fn two(base: i64, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(NOW);
    for key in [b"a", b"b"] {
        builder.push(NOW, Some(key), Some(value), &[]);
    }
    let mut bytes = builder.build(Compression::None).to_vec();
    batch::assign(&mut bytes, Offset(base), LeaderEpoch(40));
    bytes
}

fn partly_compacted(batch: &[u8]) -> Vec<u8> {
    let markers = Markers {
        now: NOW,
        retention_ms: 0,
    };
    match compact(batch, markers, true, |_| vec![false, true]) {
        Ok(Remains::Some(bytes)) => bytes.to_vec(),
        other => panic!("{other:?}"),
    }
}

fn read(start: i64, end: i64, batches: &[Vec<u8>]) -> SourceRead {
    SourceRead {
        asked: NOW,
        log_start: Offset(start),
        high_watermark: Offset(end),
        batches: batches.concat().as_slice().into(),
    }
}

fn blank() -> Cursor {
    let position = MirrorPosition {
        leader_epoch: EPOCH,
        log_start: Offset::ZERO,
        end: Offset::ZERO,
        last: None,
        is_blank: true,
    };
    Cursor::new(position, &PLAIN)
}

/// A cursor that has offsets 0 and 1, and has yet to compare them with the source.
fn reconnected() -> Cursor {
    let mut cursor = blank();
    cursor
        .handle_read(read(0, 2, &[two(0, b"v")]), &PLAIN, NOW)
        .unwrap();
    cursor.interrupt();
    cursor
}

#[test]
fn only_the_leader_epoch_of_a_batch_changes_and_a_partial_batch_waits() {
    let (first, mut second) = (two(0, b"v"), two(2, b"v"));
    second.pop();
    let append = blank().handle_read(read(0, 4, &[first.clone(), second]), &PLAIN, NOW);
    let append = append.unwrap().unwrap();
    assert_eq!(
        (append.end, &append.batches[16..]),
        (Offset(2), &first[16..])
    );
    assert_eq!(
        BatchView::whole(&append.batches).unwrap().leader_epoch(),
        EPOCH
    );
}

#[test]
fn a_blank_mirror_begins_with_the_batch_that_holds_the_sources_start() {
    let base = 5 << 32;
    for (high_watermark, batches, expected) in [
        (base + 2, vec![two(base, b"v")], Some((base, base + 2))),
        (base + 2, vec![], None),
        (base + 1, vec![], Some((base + 1, base + 1))),
    ] {
        let mut cursor = blank();
        cursor
            .handle_out_of_range(Offset(base + 1), &PLAIN)
            .unwrap();
        assert_eq!(cursor.fetch_offset().0, base + 1);
        let append = cursor.handle_read(read(base + 1, high_watermark, &batches), &PLAIN, NOW);
        assert_eq!(
            append.unwrap().map(|it| (it.missed_until.0, it.end.0)),
            expected
        );
    }
}

#[test]
fn an_empty_mirror_that_was_caught_up_can_be_outrun() {
    let mut cursor = blank();
    cursor.handle_read(read(0, 0, &[]), &PLAIN, NOW).unwrap();
    let (end, source_start) = (Offset(0), Offset(5));
    assert_eq!(
        cursor.handle_out_of_range(source_start, &PLAIN),
        Err(Stop::Outrun { end, source_start })
    );
}

#[test]
fn a_first_copy_skips_deleted_records_until_it_has_caught_up() {
    let rules = MirrorRules {
        first_copy: FirstCopy::Running,
        since_ms: 0,
        ..COMPACTED
    };
    let mut cursor = Cursor::new(*reconnected().position(), &rules);
    let compacted = read(0, 12, &[two(0, b"v"), two(6, b"v")]);
    assert_eq!(
        cursor.clone().handle_read(compacted, &rules, NOW).err(),
        Some(Stop::Compacted { offset: Offset(2) }.into())
    );
    for (start, ends_at) in [(6, None), (10, Some(Offset(10)))] {
        cursor.handle_out_of_range(Offset(start), &rules).unwrap();
        let append = cursor.handle_read(read(start, 12, &[two(start, b"v")]), &rules, NOW);
        assert_eq!(append.unwrap().unwrap().missed_until, Offset(start));
        assert_eq!(cursor.first_copy_ends_at(&rules), ends_at);
        cursor.interrupt();
    }
    let (end, source_start) = (Offset(12), Offset(14));
    assert_eq!(
        cursor.handle_out_of_range(source_start, &rules),
        Err(Stop::Outrun { end, source_start })
    );
}

#[test]
fn the_last_batch_is_compared_after_an_interruption() {
    let diverged = Err(Stop::Diverged { offset: Offset(0) }.into());
    for (rules, first, expected) in [
        (PLAIN, two(0, b"v"), Ok(4)),
        (PLAIN, two(0, b"w"), diverged.clone()),
        (COMPACTED, two(0, b"w"), diverged.clone()),
        (COMPACTED, partly_compacted(&two(0, b"v")), Ok(4)),
        (PLAIN, partly_compacted(&two(0, b"v")), diverged.clone()),
        (COMPACTED, Vec::new(), Ok(4)),
        (COMPACTED, gap_filler(Offset(0), 1, EPOCH).to_vec(), Ok(4)),
        (PLAIN, Vec::new(), diverged),
    ] {
        let mut cursor = reconnected();
        assert_eq!(cursor.fetch_offset(), Offset(1));
        let append = cursor.handle_read(read(0, 4, &[first.clone(), two(2, b"v")]), &rules, NOW);
        assert_eq!(
            append.map(|it| it.unwrap().end.0),
            expected,
            "{rules:?} {first:?}"
        );
    }
}

#[test]
fn an_out_of_range_fetch_is_resolved_by_the_source_log_start() {
    let (end, skipping) = (
        Offset(2),
        MirrorRules {
            may_skip: true,
            ..PLAIN
        },
    );
    for (start, rules, expected) in [
        (0, PLAIN, Err(Stop::Truncated { end })),
        (2, PLAIN, Ok(2)),
        (
            3,
            PLAIN,
            Err(Stop::Outrun {
                end,
                source_start: Offset(3),
            }),
        ),
        (3, skipping, Ok(3)),
    ] {
        let mut cursor = reconnected();
        let outcome = cursor.handle_out_of_range(Offset(start), &rules);
        assert_eq!(
            outcome.map(|()| cursor.fetch_offset().0),
            expected,
            "{start}"
        );
    }
}

#[test]
fn a_source_that_is_one_record_short_is_distinguished_from_a_lagging_high_watermark() {
    let mut cursor = reconnected();
    for offset in [2, 1, 2] {
        assert!(
            cursor
                .handle_read(read(0, 1, &[]), &PLAIN, NOW)
                .unwrap()
                .is_none()
        );
        assert_eq!(cursor.fetch_offset().0, offset);
    }
    let stop = cursor.handle_out_of_range(Offset(0), &PLAIN);
    assert_eq!(stop, Err(Stop::Truncated { end: Offset(2) }));
}

#[test]
fn a_mirror_that_was_behind_for_too_long_stops_only_where_the_source_has_compacted() {
    let late = TimestampMs(NOW.0 + 1_001);
    for (now, next, stops) in [(NOW, 9, false), (late, 2, false), (late, 9, true)] {
        let batches = [two(0, b"v"), two(next, b"v")];
        let outcome = reconnected().handle_read(read(0, next + 2, &batches), &COMPACTED, now);
        assert_eq!(
            outcome.err(),
            stops.then_some(Stop::Compacted { offset: Offset(2) }.into())
        );
    }
}

#[test]
fn a_new_leader_uses_the_stored_time_and_not_the_last_batch_timestamp() {
    for (now_ms, behind_ms, stops) in [
        (NOW.0 - 600_000, 1_001, true),
        (NOW.0 + 600_000, 1_000, false),
    ] {
        let rules = MirrorRules {
            since_ms: now_ms - behind_ms,
            ..COMPACTED
        };
        let mut cursor = Cursor::new(*reconnected().position(), &rules);
        let with_gap = read(0, 11, &[two(0, b"v"), two(9, b"v")]);
        let outcome = cursor.handle_read(with_gap, &rules, TimestampMs(now_ms));
        assert_eq!(outcome.is_err(), stops, "{now_ms}");
    }
}

#[test]
fn a_response_that_has_waited_out_a_pause_does_not_count_as_caught_up_now() {
    let (mut cursor, late) = (reconnected(), TimestampMs(NOW.0 + 60_000));
    cursor
        .handle_read(read(0, 2, &[two(0, b"v")]), &COMPACTED, late)
        .unwrap();
    let outcome = cursor.handle_read(read(0, 11, &[two(9, b"v")]), &COMPACTED, late);
    assert_eq!(
        outcome.err(),
        Some(Stop::Compacted { offset: Offset(2) }.into())
    );
}

#[test]
fn the_log_start_follows_an_idle_source_until_the_leader_has_it() {
    let mut cursor = reconnected();
    cursor
        .handle_read(read(0, 2, &[two(0, b"v")]), &PLAIN, NOW)
        .unwrap();
    for (reached, asks) in [(0, true), (2, false)] {
        cursor.handle_appended(Offset(reached));
        assert_eq!(
            cursor
                .handle_read(read(2, 2, &[]), &PLAIN, NOW)
                .unwrap()
                .is_some(),
            asks
        );
    }
}

#[test]
fn bad_batches_are_refused_after_the_good_ones_before_them() {
    let damaged = |at: usize, byte: u8| {
        let mut bytes = two(2, b"v");
        bytes[at] = byte;
        bytes
    };
    for (bad, reason) in [
        (damaged(16, 1), "message format 1"),
        (damaged(70, 0xff), "checksum"),
        (damaged(0, 0x80), "at offsets -"),
        (damaged(1, 1), "offsets further"),
    ] {
        let mut cursor = blank();
        let append = cursor.handle_read(read(0, 4, &[two(0, b"v"), bad.clone()]), &PLAIN, NOW);
        assert_eq!(append.unwrap().unwrap().end, Offset(2));
        let refusal = cursor
            .handle_read(read(0, 4, &[bad]), &PLAIN, NOW)
            .unwrap_err();
        assert!(refusal.to_string().contains(reason), "{refusal}");
    }
}

#[test]
fn a_comparison_finds_the_first_difference_and_counts_compaction_apart() {
    let ours = [two(0, b"v"), two(2, b"v"), two(4, b"v")].concat();
    let lacking = [two(0, b"v"), two(4, b"v")].concat();
    let changed = [two(0, b"v"), two(2, b"w")].concat();
    for (theirs, is_compacted, expected) in [
        (ours.clone(), false, Ok((6, 3, 0))),
        (two(0, b"v"), false, Ok((2, 1, 0))),
        (lacking.clone(), true, Ok((6, 2, 1))),
        (partly_compacted(&two(0, b"v")), true, Ok((2, 0, 1))),
        (
            lacking,
            false,
            Err("only this copy has a batch at offset 2"),
        ),
        (
            partly_compacted(&two(0, b"w")),
            true,
            Err("the batches at offset 0 differ"),
        ),
        (changed, true, Err("the batches at offset 2 differ")),
    ] {
        let mut tally = Tally::default();
        let next = compare(
            (&ours, &theirs),
            (Offset(0), Offset(6)),
            is_compacted.then(|| LossSearch::new(100)).as_mut(),
            &mut tally,
        );
        let found = next.map(|it| (it.0, tally.batches, tally.compacted_batches));
        assert_eq!(found, expected.map_err(str::to_owned));
    }
}

#[test]
fn a_drain_ends_when_the_mirror_has_caught_up_and_the_source_is_idle() {
    let mut drain = Drain::default();
    for (second, [source, stable, own], expected) in [
        (100, [5, 5, 5], Err(Wait::QuietPeriod)),
        (104, [6, 5, 5], Err(Wait::Writes(0))),
        (108, [6, 6, 6], Err(Wait::Writes(0))),
        (109, [6, 6, 5], Err(Wait::Copy(0))),
        (109, [6, 5, 6], Err(Wait::Transaction(0))),
        (109, [6, 6, 6], Ok(())),
    ] {
        let ends = Ends {
            source_high_watermark: Offset(source),
            source_last_stable: Offset(stable),
            high_watermark: Offset(own),
        };
        assert_eq!(
            drain.observe(&[ends], Duration::from_secs(second), Duration::from_secs(5)),
            expected,
            "{second}"
        );
    }
}
