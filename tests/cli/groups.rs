//! Lag in `group describe` and `group list`, and deleting groups and their offsets.

use serde_json::{Value, json};

use crate::runner::run;
use crate::support::calls::create_topic;
use crate::support::groups::{commit, find_coordinator};
use crate::support::{Broker, unique_topic};

#[test]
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
        "7 records behind",
        "no committed offset in 2 partitions: 5 records",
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
