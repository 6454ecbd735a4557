//! `link reverse`. The cluster suite's `runbooks` has the whole round trip.

use std::io::{BufRead, BufReader, Write};

use serde_json::json;

use super::*;
use crate::runner;

const REVERSE: &str = "link reverse l --yes";

#[test]
#[ignore = "gate, release"]
fn nothing_is_deleted_that_only_the_source_has_unless_the_user_says_so() {
    let pair = Pair::start(&["t", "u", "left-out"]);
    let (source, target) = (&pair.source, &pair.target);
    write(source, "t", &Batch::of(&["copied"]));
    write(source, "left-out", &Batch::of(&["own"]));
    pair.create("--exclude-topic left-.* --group billing --throttle 5M");
    assert_has(&refusal(target, REVERSE), &["is not promoted"]);
    output(target, "link promote l --yes");
    write(target, "t", &Batch::of(&["new"]));

    let own = target.bootstrap();
    for (line, reason) in [
        ("link reverse l".to_owned(), "give --yes"),
        (format!("{REVERSE} --source {own}"), "not the link's source"),
        (
            format!("{REVERSE} --link-source {}", source.bootstrap()),
            "cannot copy from this cluster",
        ),
    ] {
        assert_has(&refusal(target, &line), &[reason]);
    }
    output(source, "topic alter u --partitions 2");
    assert_has(&refusal(target, REVERSE), &["u: it has 2 partitions"]);
    // As after a run that was interrupted.
    output(source, "topic delete u");
    write(source, "t", &Batch::of(&["too late"]));
    let reasons = ["t-0: the source has offsets 1 to 1", "--discard-uncopied"];
    assert_has(&refusal(target, REVERSE), &reasons);
    assert_eq!(output(source, "consume t"), "copied\ntoo late\n");

    let done = output(target, &format!("{REVERSE} --discard-uncopied --json"));
    assert_has(&done, &[r#""deleted":["t"]"#]);
    wait_equal("the copy", "copied\nnew\n".to_owned(), || {
        output(source, "consume t")
    });
    assert_eq!(output(source, "consume left-out"), "own\n");
    assert_has(&output(target, "link status"), &["no links"]);
    let status: Value = serde_json::from_str(&output(source, "link status l --json")).unwrap();
    assert_eq!(status["topics"].as_array().unwrap().len(), 2);
    assert_eq!(status["excluded_topics"], json!(["left-.*"]));
    assert_eq!(status["scope"]["groups"]["include"], json!(["billing"]));
    assert_eq!(status["throttle_bytes_per_second"], 5 << 20);
}

#[test]
#[ignore = "gate, release"]
fn local_settings_are_kept_and_offsets_of_other_groups_or_a_third_cluster_stop_it() {
    let (pair, third) = (Pair::start(&["t"]), Broker::start());
    let (source, target) = (&pair.source, &pair.target);
    output(source, "topic alter t --config flush.messages=7");
    write(source, "t", &Batch::of(&["copied"]));
    output(source, "consume t --group local");
    pair.create("--group billing");
    output(target, "link promote l --yes");
    let elsewhere = format!("{REVERSE} --link-source {}", third.bootstrap());
    assert_has(&refusal(target, &elsewhere), &["it reaches cluster"]);
    assert_has(&refusal(target, REVERSE), &["group `local` in t-0"]);
    output(source, "group delete local --yes");
    output(target, REVERSE);
    let described: Value =
        serde_json::from_str(&output(source, "topic describe t --json")).unwrap();
    assert_has(&described.to_string(), &["flush.messages", "\"7\""]);
}

#[test]
#[ignore = "gate, release"]
fn a_record_that_arrives_during_the_question_is_not_deleted() {
    let pair = Pair::start(&["t"]);
    pair.create("");
    output(&pair.target, "link promote l --yes");
    let mut command = runner::terminal_command(&pair.target.bootstrap(), "link reverse l");
    let mut child = command.spawn().unwrap();
    let (mut terminal, mut question) = (BufReader::new(child.stdout.take().unwrap()), Vec::new());
    terminal.read_until(b'?', &mut question).unwrap();
    assert_has(&String::from_utf8_lossy(&question), &["Delete 1 topic"]);

    write(&pair.source, "t", &Batch::of(&["late"]));
    child.stdin.as_mut().unwrap().write_all(b"y\n").unwrap();
    let rest = runner::read_to_end(terminal);
    runner::wait(&mut child, "link reverse");
    let rest = String::from_utf8(rest.join().unwrap()).unwrap();
    assert_has(&rest, &["have changed meanwhile"]);
    assert_eq!(output(&pair.source, "consume t"), "late\n");
}

#[test]
#[ignore = "gate, release"]
fn a_second_run_finishes_one_that_had_created_the_new_link() {
    let pair = Pair::start(&["t"]);
    let (source, target) = (&pair.source, &pair.target);
    pair.create("");
    output(target, "link promote l --yes");
    output(source, "topic delete t");
    output(
        source,
        &format!("link create l --source {}", target.bootstrap()),
    );
    let done = output(target, &format!("{REVERSE} --json"));
    assert_has(&done, &[r#""deleted":[]"#]);
    assert_has(&output(target, "link status"), &["no links"]);
    assert_has(&output(source, "link status l"), &["link l: copying"]);
}

#[test]
#[ignore = "gate, release"]
fn a_running_schema_registry_at_the_source_stops_it_before_the_first_deletion() {
    let pair = Pair::with_source_settings("\"ringmain.schema.registry.listen\" = \"127.0.0.1:0\"");
    let (source, target) = (&pair.source, &pair.target);
    output(source, "topic create A");
    output(
        source,
        "topic create _schemas -c cleanup.policy=compact --if-not-exists",
    );
    pair.create("");
    output(target, "link promote l --yes");
    assert_has(&refusal(target, REVERSE), &["holds the schema registry"]);
    output(source, "topic describe A");
}

#[test]
#[ignore = "gate, release"]
fn transaction_markers_are_not_reported_as_records() {
    let pair = Pair::start(&["t"]);
    transact(&pair.source, "x", "t", "one", true);
    wait_equal("the marker", 2, || offset(&pair.source, "t", LATEST));
    assert_has(&pair.create(""), &["up to 2 records"]);
    pair.await_copy("t");
    let json = |line| serde_json::from_str::<Value>(&output(&pair.target, line)).unwrap();
    assert_eq!(json("link verify l --json")["partitions"][0]["records"], 1);
    assert_eq!(json("bench consume --topic t --json")["records"], 1);
    let mut source = pair.source;
    source.stop();
    let line = format!("log verify {}", source.data_dir().join("t-0").display());
    assert_has(&output(&pair.target, &line), &[" 1 record,"]);
}
