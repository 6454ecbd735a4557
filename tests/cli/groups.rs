//! Lag in `group describe` and `group list`, and deleting groups and their offsets.

use serde_json::{Value, json};

use crate::runner::run;
use crate::support::calls::create_topic;
use crate::support::groups::{Consumer, commit, committed, find_coordinator};
use crate::support::{Broker, Settings, unique_topic, wait_until};

#[test]
#[ignore = "gate, release"]
fn lag_includes_partitions_without_a_committed_offset() {
    let broker = Broker::start();
    let (at, mut wire) = (broker.bootstrap(), broker.wire());
    let (topic, group) = (unique_topic("lag"), unique_topic("group"));
    create_topic(&mut wire, &topic, 3);
    run(&at, &["produce", &topic, "-p", "0"], b"a\nb\nc\n").ok();
    run(&at, &["produce", &topic, "-p", "1"], b"a\nb\nc\nd\ne\n").ok();
    find_coordinator(&mut wire, &group);
    assert_eq!(commit(&mut wire, &group, (-1, ""), &topic, (0, 1)), 0);

    let described = run(&at, &["group", "describe", &group, "--json"], b"")
        .ok()
        .json();
    let partitions = described["partitions"].as_array().unwrap().iter();
    let rows: Value = partitions
        .map(|it| json!([it["offset"], it["lag"]]))
        .collect();
    assert_eq!(rows, json!([[1, 2], [null, 5], [null, 0]]));
    assert_eq!(described["lag"], 7);
    let text = run(&at, &["group", "describe", &group], b"").ok();
    for part in [
        "7 offsets behind",
        "no committed offset in 2 partitions: 5 offsets",
    ] {
        assert!(text.text().contains(part), "{}", text.text());
    }

    let lag_in_list = |options: &[&str]| {
        let listed = run(&at, &[&["group", "list", "--json"], options].concat(), b"")
            .ok()
            .json();
        let mut groups = listed.as_array().unwrap().iter();
        groups.find(|it| it["name"] == group).unwrap()["lag"].clone()
    };
    assert_eq!(lag_in_list(&[]), 7);
    assert_eq!(lag_in_list(&["--no-lag"]), Value::Null);
    let listed = run(&at, &["group", "list"], b"").ok();
    let row = listed.text().lines().find(|it| it.starts_with(&group));
    assert!(row.unwrap().ends_with(" 7"), "{}", listed.text());
}

#[test]
fn the_list_says_that_the_groups_of_a_damaged_coordinator_are_missing() {
    let mut broker = Settings::default()
        .config("offsets.topic.num.partitions = 2\n")
        .start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    // One for each partition.
    for group in ["a", "b"] {
        find_coordinator(&mut wire, group);
        assert_eq!(commit(&mut wire, group, (-1, ""), "t", (0, 0)), 0);
    }
    broker.stop();
    let segment = "__consumer_offsets-0/00000000000000000000.log";
    std::fs::write(broker.data_dir().join(segment), b"no batch").unwrap();
    broker.start_again();

    let listed = run(&broker.bootstrap(), &["group", "list", "--json"], b"");
    assert_eq!(listed.code, Some(1), "{}", listed.text());
    assert_eq!(listed.json().as_array().unwrap().len(), 1);
    assert!(
        listed.stderr.contains("1 partition offline"),
        "{}",
        listed.stderr
    );
    wait_until("the console's notice", || {
        broker
            .admin_get("/v1/groups")
            .1
            .contains("groups without a coordinator are missing")
    });
}

#[test]
fn offsets_are_deleted_unless_a_member_is_subscribed() {
    let broker = Broker::start();
    let (at, mut wire) = (broker.bootstrap(), broker.wire());
    let [idle, active, group, other] = ["idle", "active", "group", "other"].map(unique_topic);
    find_coordinator(&mut wire, &group);
    for topic in [&idle, &active] {
        create_topic(&mut wire, topic, 2);
        for partition in [0, 1] {
            assert_eq!(
                commit(&mut wire, &group, (-1, ""), topic, (partition, 5)),
                0
            );
        }
    }
    let join = Consumer::new("member", &group).full_heartbeat(&active);
    assert_eq!(wire.call(1, &join).error_code, 0);
    let delete = |options: &[&str]| {
        run(
            &at,
            &[&["group", "delete-offsets", &group], options].concat(),
            b"",
        )
    };
    let mut offsets = |topic: &str| [0, 1].map(|it| committed(&mut wire, &group, topic, it).1);

    delete(&["--topic", &idle, "--dry-run"]).ok();
    assert_eq!(offsets(&idle), [5, 5]);
    let refused = delete(&["--topic", &idle, "-p", "1,2"]);
    assert_eq!((refused.code, offsets(&idle)), (Some(1), [5, 5]));
    assert!(refused.stderr.contains("partition 2"), "{}", refused.stderr);
    let deleted = delete(&["--topic", &idle, "-p", "1", "--json"]).ok().json();
    assert_eq!(
        deleted,
        json!([{"topic": idle, "partition": 1, "old_offset": 5, "deleted": true}])
    );
    assert_eq!(offsets(&idle), [5, -1]);

    let partly = delete(&["--topic", &idle, "--topic", &active, "--json"]);
    assert_eq!(partly.code, Some(1));
    assert!(
        partly.stderr.contains("stop its consumers"),
        "{}",
        partly.stderr
    );
    assert_eq!(
        [0, 1, 2].map(|it| partly.json()[it]["deleted"].clone()),
        [true, false, false]
    );
    assert_eq!((offsets(&idle), offsets(&active)), ([-1, -1], [5, 5]));
    let again = delete(&["--topic", &idle]);
    assert_eq!(again.code, Some(1));
    assert!(
        again.stderr.contains("no committed offsets"),
        "{}",
        again.stderr
    );

    find_coordinator(&mut wire, &other);
    assert_eq!(commit(&mut wire, &other, (-1, ""), &idle, (0, 1)), 0);
    let internal = run(
        &at,
        &[
            "topic",
            "delete-records",
            "__consumer_offsets",
            "--before",
            "end",
        ],
        b"",
    );
    assert_eq!(internal.code, Some(1));
    assert!(
        internal.stderr.contains("internal topic"),
        "{}",
        internal.stderr
    );
    let partly = run(
        &at,
        &["group", "delete", &other, &other, &group, "--json"],
        b"",
    );
    assert_eq!(
        (partly.code, partly.json()),
        (Some(1), json!({"deleted": [other]}))
    );
    assert!(
        partly.stderr.contains("NON_EMPTY_GROUP"),
        "{}",
        partly.stderr
    );
}
