//! A compacted mirror stops if it may have missed a tombstone, whatever its records' timestamps are.

use super::*;

/// The topic `c` has one record with this timestamp, which is copied.
fn compacted(delete_retention_ms: i64, timestamp_ms: i64) -> Pair {
    let (pair, retention) = (Pair::start(&[]), delete_retention_ms.to_string());
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", retention.as_str()),
    ];
    calls::create_topic_with(&mut pair.source.wire(), "c", 1, &settings);
    let first = Batch::keyed("first", Some(vec![1])).timestamp(timestamp_ms);
    write(&pair.source, "c", &first);
    pair.create("");
    pair.await_copy("c");
    pair
}

/// Writes until the source has compacted offset 1 away.
fn compact_second_record(source: &Broker, mut timestamp_ms: i64) {
    wait_until("the compaction", || {
        timestamp_ms += 10;
        let batch = Batch::keyed("other", Some(vec![2])).timestamp(timestamp_ms);
        write(source, "c", &batch);
        batches(source, "c").iter().all(|it| it.0 != 1)
    });
}

#[test]
#[ignore = "gate"]
fn a_timestamp_in_the_future_hides_no_missed_tombstone() {
    miss_a_tombstone(500);
}

#[test]
#[ignore = "gate"]
fn a_retention_that_is_lowered_during_an_outage_hides_no_missed_tombstone() {
    miss_a_tombstone(86_400_000);
}

fn miss_a_tombstone(first_retention_ms: i64) {
    let ahead_ms = batch::now_ms() + 600_000;
    let mut pair = compacted(first_retention_ms, ahead_ms);
    pair.target.kill();
    output(&pair.source, "topic alter c -c delete.retention.ms=500");
    write(
        &pair.source,
        "c",
        &Batch::keyed("first", None).timestamp(ahead_ms),
    );
    compact_second_record(&pair.source, ahead_ms);
    pair.target.start_again();
    pair.await_status("stopped: c-0: the source has compacted offset 1");
    output(
        &pair.source,
        "topic alter c -c delete.retention.ms=86400000",
    );
    assert_has(&output(&pair.target, "link resume l"), &["nothing waits"]);
    assert_has(&refusal(&pair.target, "link verify l"), &["tombstone"]);
    output(&pair.target, "link resume l --skip");
    pair.await_copy("c");
}

#[test]
#[ignore = "gate, release"]
fn a_restart_does_not_stop_a_mirror_that_was_quiet_for_longer_than_tombstones_are_kept() {
    const RETENTION_MS: i64 = 15_000;
    let mut pair = compacted(RETENTION_MS, batch::now_ms());
    let copied_ms = batch::now_ms();
    wait_until("the record is old", || {
        batch::now_ms() > copied_ms + RETENTION_MS
    });
    pair.target.kill();
    compact_second_record(&pair.source, copied_ms);
    pair.target.start_again();
    pair.await_copy("c");
    output(&pair.target, "link verify l");
}

#[test]
#[ignore = "gate, release"]
fn a_mirror_among_many_stops_compacting_with_the_next_pass() {
    let pair = Pair::with_default_timers(&[]);
    let (source, target) = (&pair.source, &pair.target);
    let wire = &mut source.wire();
    for number in 0..64 {
        calls::create_topic(wire, &format!("t{number}"), 1);
    }
    calls::create_topic_with(wire, "z", 1, &[("cleanup.policy", "compact")]);
    pair.create("");
    // A change of the link starts a pass at once.
    let await_pass = |number: u32| {
        let former = pair.status()["groups_synced_ms"].as_i64();
        output(target, &format!("link alter l --throttle {number}M"));
        wait_until("a pass", || {
            pair.status()["groups_synced_ms"].as_i64() > former
        });
    };
    let is_compacted = || output(target, "topic describe z --json").contains("\"compact\"");
    await_pass(1);
    assert!(is_compacted());
    output(source, "topic alter z -c cleanup.policy=delete");
    // This pass may have begun before the change.
    await_pass(2);
    await_pass(3);
    assert!(!is_compacted());
}
