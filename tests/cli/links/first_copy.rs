//! The source deletes records while a mirror has yet to catch up for the first time.

use super::*;

/// The first append after the gap fails too, since the gap is too short to abort both transactions.
#[test]
#[ignore = "gate"]
fn a_first_copy_skips_deleted_records_through_restarts_and_a_later_gap_stops_the_mirror() {
    let mut pair = Pair::start(&["t"]);
    begin(&pair.source, "x", "t", "open");
    begin(&pair.source, "y", "t", "open");
    for _ in 0..4 {
        write(&pair.source, "t", &Batch::sized(1, 900_000));
    }
    // A large batch uses up many minutes of the throttle.
    pair.create("--throttle 1000");
    wait_equal("the first large batch", 3, || {
        offset(&pair.target, "t", LATEST)
    });
    pair.target.kill();
    pair.source.kill_and_restart();
    output(&pair.source, "topic delete-records t --before 4 --yes");
    pair.target.start_again();
    output(&pair.target, "link alter l --throttle off");
    pair.await_copy("t");
    write(&pair.source, "t", &Batch::of(&["caught up"]));
    pair.await_copy("t");
    assert!(batches(&pair.target, "t") == batches(&pair.source, "t"));

    pair.target.kill();
    write(&pair.source, "t", &Batch::of(&["missed"]));
    output(&pair.source, "topic delete-records t --before 8 --yes");
    pair.target.start_again();
    pair.await_status("stopped: t-0: the source has deleted offsets 7 to 7");
}

#[test]
#[ignore = "gate"]
fn an_empty_mirror_that_was_caught_up_stops_at_records_that_it_has_missed_while_down() {
    let mut pair = Pair::start(&["idle", "t"]);
    pair.create("");
    pair.await_status("caught up");
    // Wait for some empty fetches. They outlast the retry of a replica that opened late, so the fetch that gets the
    // record includes `idle` too.
    let fetches = || traffic::requests(&pair.source, "Fetch");
    let before = fetches();
    wait_until("empty fetches", || fetches() >= before + 3);
    write(&pair.source, "t", &Batch::of(&["a"]));
    pair.await_copy("t");
    pair.target.kill();
    write(&pair.source, "idle", &Batch::of(&["missed"]));
    output(&pair.source, "topic delete-records idle --before 1 --yes");
    pair.target.start_again();
    pair.await_status("stopped: idle-0: the source has deleted offsets 0 to 0");
}
