//! Group configs, relative offset resets, feature levels, and moves between disks.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};

use crate::clients;
use crate::runner::{Ended, TIMEOUT, run};
use crate::support::calls::create_topic;
use crate::support::groups::{commit, find_coordinator};
use crate::support::log_dirs::{MOVE_RATE, move_to, places};
use crate::support::share::{heartbeat_request, reset_request, start_offset};
use crate::support::{Broker, Settings};

/// `line` is split at spaces.
fn ringmain(broker: &Broker, line: &str) -> Ended {
    run(&broker.bootstrap(), &Vec::from_iter(line.split(' ')), b"")
}

#[track_caller]
fn json_of(broker: &Broker, line: &str) -> Value {
    let ended = ringmain(broker, &format!("{line} --json"));
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    ended.json()
}

#[track_caller]
fn assert_says(broker: &Broker, line: &str, code: i32, expected: &str) {
    let ended = ringmain(broker, line);
    assert_eq!(ended.code, Some(code), "{line}: {}", ended.stderr);
    assert!(ended.stderr.contains(expected), "{line}: {}", ended.stderr);
}

#[test]
fn a_groups_setting_takes_units_and_holds_until_it_is_unset() {
    const KEY: &str = "share.heartbeat.interval.ms";
    let broker = Broker::start();
    let mut wire = broker.wire();
    find_coordinator(&mut wire, "g");
    let get = |group: &str| {
        let row = &json_of(&broker, &format!("config get {KEY} --group {group}"))[0];
        json!([row["value"], row["source"]])
    };
    let mut interval_ms = |member| {
        let response = wire.call(1, &heartbeat_request("g", member, 0, "t"));
        response.heartbeat_interval_ms
    };

    assert_eq!(
        json_of(&broker, &format!("config set {KEY}=7s --group g")),
        json!({"group": "g", "set": {KEY: "7000"}, "unset": []})
    );
    assert_eq!(get("g"), json!(["7000", "group"]));
    assert_eq!(get("other"), json!(["5000", "default"]));
    assert_eq!(interval_ms("one"), 7000);
    let unset = format!("config unset {KEY} --group g");
    assert_eq!(json_of(&broker, &unset)["unset"], json!([KEY]));
    assert_eq!(interval_ms("two"), 5000);

    for (line, code, expected) in [
        (&*unset, 0, "was not set for group `g`"),
        (&format!("config set {KEY}=7GiB --group g"), 2, "duration"),
        (&format!("config set {KEY}=1h --group g"), 1, "less than"),
        ("config set nothing=1 --group g", 1, KEY),
        ("config get share.heartbeat.ms --group g", 1, KEY),
        ("config get --group g --broker 1", 2, "cannot be used with"),
    ] {
        assert_says(&broker, line, code, expected);
    }
}

#[test]
#[ignore = "gate"]
fn a_shift_stops_at_the_ends_and_skips_partitions_without_an_offset() {
    let broker = Broker::start();
    let (at, mut wire) = (broker.bootstrap(), broker.wire());
    create_topic(&mut wire, "t", 3);
    for partition in ["0", "1", "2"] {
        run(&at, &["produce", "t", "-p", partition], &b"a\n".repeat(10)).ok();
    }
    ringmain(&broker, "topic delete-records t --before 2 --yes").ok();
    find_coordinator(&mut wire, "g");
    for offset in [(0, 4), (1, 9)] {
        assert_eq!(commit(&mut wire, "g", (-1, ""), "t", offset), 0);
    }
    let consumer: BaseConsumer = clients::config(&at).set("group.id", "g").create().unwrap();
    let committed = || {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_range("t", 0, 2);
        let found = consumer.committed_offsets(partitions, TIMEOUT).unwrap();
        Vec::from_iter(found.elements().iter().map(|it| it.offset()))
    };
    for (by, [first, second]) in [
        ("-3 --dry-run", [4, 9]),
        ("-3", [2, 6]),
        ("+5", [7, 10]),
        (&*i64::MIN.to_string(), [2, 2]),
        (&*i64::MAX.to_string(), [10, 10]),
    ] {
        let line = format!("group reset-offsets g --shift-by {by}");
        assert_says(&broker, &line, 0, "skipping 1 partition of `t`");
        let expected = [Offset::Offset(first), Offset::Offset(second)];
        assert_eq!(committed(), [&expected[..], &[Offset::Invalid]].concat());
    }
    for (options, code, expected) in [
        ("--shift-by 1 -p 2", 1, "set one with --to"),
        ("--shift-by -1 -p 1,2", 1, "in partition 2 of `t`"),
        ("--shift-by -1h", 2, "`--to -1h`"),
        ("--shift-by 1 --to end", 2, "cannot be used with"),
        ("--yes", 2, "--shift-by"),
    ] {
        let line = format!("group reset-offsets g {options}");
        assert_says(&broker, &line, code, expected);
    }

    find_coordinator(&mut wire, "queue");
    let reset = reset_request("queue", "t", &[8]);
    assert_eq!(wire.call(0, &reset).error_code, 0);
    json_of(&broker, "group reset-offsets queue --shift-by -3");
    assert_eq!(start_offset(&mut wire, "queue"), Some(5));
}

#[test]
fn a_feature_is_turned_off_only_with_consent() {
    const UNSUPPORTED_VERSION: i16 = 35;
    let broker = Broker::start();
    let mut wire = broker.wire();
    find_coordinator(&mut wire, "g");
    let mut join = || {
        wire.call(1, &heartbeat_request("g", "m", 0, "t"))
            .error_code
    };
    let share_version = || {
        let features = json_of(&broker, "cluster features");
        let mut rows = features.as_array().unwrap().iter();
        let row = rows.find(|it| it["name"] == "share.version").unwrap();
        json!([row["level"], row["level_min"], row["level_max"]])
    };
    for (options, code, expected) in [
        ("share.version=0", 2, "give --yes"),
        ("share.version=0 --dry-run", 0, "nothing was changed"),
        ("share.version=3", 1, "cannot have level 3"),
        ("share.version=-1", 2, "such as share.version=2"),
        ("share=1", 1, "`ringmain cluster features` lists them"),
    ] {
        let line = format!("cluster features {options}");
        assert_says(&broker, &line, code, expected);
    }
    assert_eq!(share_version(), json!([2, 0, 2]));
    ringmain(&broker, "cluster features share.version=0 --yes").ok();
    assert_eq!(share_version(), json!([0, 0, 2]));
    assert_eq!(join(), UNSUPPORTED_VERSION);
    ringmain(&broker, "cluster features share.version=2").ok();
    assert_eq!(join(), 0);
}

#[test]
#[ignore = "gate"]
fn replicas_move_to_the_named_disk_and_a_move_is_cancelled_by_naming_its_source() {
    let broker = Settings::default().disks(&["a", "b"]).start();
    let (at, mut wire) = (broker.bootstrap(), broker.wire());
    create_topic(&mut wire, "t", 2);
    let line = [&b"x".repeat(999)[..], b"\n"].concat();
    run(&at, &["produce", "t", "-p", "0"], &line.repeat(2000)).ok();
    let source = places(&mut wire, "t", 0)[0].clone().unwrap();
    let target = source.with_file_name(if source.ends_with("a") { "b" } else { "a" });
    let to_source = format!("disk move t -p 0 --to {}", source.display());
    let to_target = format!("disk move t --to {}", target.display());

    let planned = json_of(&broker, &format!("{to_target} -p 0 --dry-run"));
    assert_eq!(planned["moves"][0]["partition"], 0);
    assert_eq!(places(&mut wire, "t", 0), [Some(source.clone()), None]);

    let node = &planned["node"];
    json_of(
        &broker,
        &format!("config set {MOVE_RATE}=1 --broker {node}"),
    );
    assert_eq!(move_to(&mut wire, "t", 0, &target), 0);
    let cancelled = json_of(&broker, &format!("{to_source} --throttle off"));
    assert_eq!(cancelled["cancelled"][0]["to"], target.to_str().unwrap());
    assert_eq!(places(&mut wire, "t", 0), [Some(source.clone()), None]);

    // An interrupted command leaves its throttle and its move. The next one must not restore that throttle.
    json_of(
        &broker,
        &format!("config set {MOVE_RATE}=1 --broker {node}"),
    );
    assert_eq!(move_to(&mut wire, "t", 0, &target), 0);
    json_of(&broker, &format!("{to_target} --throttle 1GB"));
    for partition in [0, 1] {
        let expected = [Some(target.clone()), None];
        assert_eq!(places(&mut wire, "t", partition), expected);
    }
    assert_eq!(json_of(&broker, &to_target)["moves"], json!([]));
    let rate = json_of(&broker, &format!("config get {MOVE_RATE}"));
    assert_eq!(rate[0]["source"], "default");
    clients::consume(&clients::consumer(&at, "t", 1), 2000, TIMEOUT, |_| ());

    let drain = format!("disk drain {}", source.display());
    json_of(&broker, &drain);
    assert_says(
        &broker,
        &to_source,
        1,
        &format!("`ringmain {drain} --cancel`"),
    );
    json_of(&broker, &format!("{drain} --cancel"));
    json_of(&broker, &to_source);
    assert_eq!(places(&mut wire, "t", 0), [Some(source), None]);
    assert_says(&broker, "disk move t --to /none", 1, "has no disk");
}
