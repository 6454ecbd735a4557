//! The requests and bytes that a link costs its source.

use super::*;

pub(super) fn requests(broker: &Broker, api: &str) -> u64 {
    crate::support::request_count(&broker.admin_get("/metrics").1, api)
}

#[test]
#[ignore = "gate, release"]
fn a_pass_over_600_groups_takes_two_offset_requests() {
    let pair = Pair::start(&["t"]);
    let (source, target) = (&pair.source, &pair.target);
    write(source, "t", &Batch::sized(600, 1));
    let wire = &mut source.wire();
    groups::find_coordinator(wire, "0");
    for number in 0..600_i64 {
        wait_equal("a commit", 0, || {
            groups::commit(wire, &number.to_string(), (-1, ""), "t", (0, number))
        });
    }
    let before = requests(source, "OffsetFetch");
    assert_has(&pair.create("--dry-run"), &["600 groups"]);
    assert_eq!(requests(source, "OffsetFetch") - before, 2);
    pair.create("");
    let wire = &mut target.wire();
    for number in 0..600_i64 {
        wait_equal("the offset", (0, number), || {
            groups::committed(wire, &number.to_string(), "t", 0)
        });
    }
}

#[test]
#[ignore = "gate, release"]
fn idle_partitions_add_nothing_to_the_cost_of_records() {
    let pair = Pair::with_default_timers(&["t"]);
    let (source, target) = (&pair.source, &pair.target);
    calls::create_topic(&mut source.wire(), "idle", 499);
    pair.create("");
    pair.await_status("caught up");
    // A poll names each partition, and their number depends on how long the test takes.
    let polls = || requests(source, "Metadata") + requests(source, "ListOffsets");
    let bytes = || source.metric("sent_bytes_total") + source.metric("received_bytes_total");
    let (polls_before, bytes_before) = (polls(), bytes());
    let wire = &mut source.wire();
    for end in 1..=50_i64 {
        calls::produce_ok(wire, "t", 0, Batch::sized(1, 1000).build());
        wait_equal("the copy", end, || offset(target, "t", LATEST));
    }
    let (bytes, polls) = (bytes() - bytes_before, polls() - polls_before);
    // The records count twice, since they are produced too.
    assert!(
        (100_000..200_000 + 20_000 * polls).contains(&bytes),
        "{bytes} bytes, {polls} polls"
    );
}

#[test]
#[ignore = "gate, release"]
fn a_source_that_grants_no_fetch_session_is_copied() {
    let pair = Pair::with_source_settings("\"max.incremental.fetch.session.cache.slots\" = 0");
    calls::create_topic(&mut pair.source.wire(), "t", 1);
    pair.create("");
    for value in ["a", "b"] {
        write(&pair.source, "t", &Batch::of(&[value]));
        pair.await_copy("t");
    }
}
