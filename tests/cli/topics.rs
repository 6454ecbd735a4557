//! `topic delete-records`, and the JSON of `topic alter` and `topic delete`.

use rdkafka::consumer::Consumer;
use serde_json::json;

use crate::clients;
use crate::runner::{TIMEOUT, run};
use crate::support::calls::{create_topic, create_topic_with};
use crate::support::{Broker, unique_topic};

#[test]
#[ignore = "gate, release"]
fn records_are_deleted_before_an_offset_or_time() {
    let broker = Broker::start();
    let (at, topic) = (broker.bootstrap(), unique_topic("truncated"));
    create_topic_with(&mut broker.wire(), &topic, 2, &[("retention.ms", "-1")]);
    let record = |it| json!({"partition": it % 2, "timestamp": 1000 + it / 2});
    let input: String = (0..20).map(|it| format!("{}\n", record(it))).collect();
    run(&at, &["produce", &topic, "--json"], input.as_bytes()).ok();

    let observer = clients::consumer(&at, &topic, 0);
    let table: [(&[&str], i32, &str, [i64; 2]); 8] = [
        (&["end", "--dry-run"], 0, "would delete 20 records", [0, 0]),
        (&["3", "-p", "1"], 0, "deleted 3 records", [0, 3]),
        (&["2"], 0, "deleted 2 records", [2, 3]),
        (&["11"], 1, "outside of partition 0", [2, 3]),
        (&["end", "-p", "0,2"], 1, "has no partition 2", [2, 3]),
        (&["@1005"], 0, "deleted 5 records", [5, 5]),
        (
            &["-2", "--json"],
            0,
            r#""old_start_offset":5,"new_start_offset":8"#,
            [8, 8],
        ),
        (&["end"], 0, "deleted 4 records", [10, 10]),
    ];
    for (options, code, expected, starts) in table {
        let words = [&["topic", "delete-records", &topic, "--before"], options].concat();
        let ended = run(&at, &words, b"");
        let output = format!("{}{}", ended.text(), ended.stderr);
        assert_eq!(ended.code, Some(code), "{options:?}: {output}");
        assert!(output.contains(expected), "{options:?}: {output}");
        let found = [0, 1].map(|it| observer.fetch_watermarks(&topic, it, TIMEOUT).unwrap().0);
        assert_eq!(found, starts, "{options:?}");
    }

    let compacted = unique_topic("compacted");
    create_topic_with(
        &mut broker.wire(),
        &compacted,
        1,
        &[("cleanup.policy", "compact")],
    );
    run(&at, &["produce", &compacted, "-k", "a"], b"b").ok();
    let refused = run(
        &at,
        &["topic", "delete-records", &compacted, "--before", "end"],
        b"",
    );
    assert_eq!((refused.code, refused.text()), (Some(1), ""));
    assert!(
        refused.stderr.contains("cleanup.policy"),
        "{}",
        refused.stderr
    );
}

#[test]
fn alter_and_delete_print_json() {
    let broker = Broker::start();
    let (at, topic) = (broker.bootstrap(), unique_topic("json"));
    create_topic(&mut broker.wire(), &topic, 1);
    let options = [
        "-p",
        "2",
        "-c",
        "retention.ms=5000",
        "--unset",
        "segment.ms",
        "--json",
    ];
    let altered = run(
        &at,
        &[&["topic", "alter", &topic], &options[..]].concat(),
        b"",
    );
    assert_eq!(
        altered.ok().json(),
        json!({"name": topic, "partition_count": 2, "set": {"retention.ms": "5000"}, "unset": ["segment.ms"]})
    );
    let words = [
        "topic",
        "delete",
        &topic,
        &topic,
        "absent",
        "--if-exists",
        "--json",
    ];
    assert_eq!(
        run(&at, &words, b"").ok().json(),
        json!({"deleted": [topic], "missing": ["absent"]})
    );
    let words = [
        "topic",
        "delete",
        "absent",
        "--if-exists",
        "--json",
        "--bootstrap-server",
        &at,
    ];
    assert_eq!(
        run("", &words, b"").ok().json(),
        json!({"deleted": [], "missing": ["absent"]})
    );
}

#[test]
fn several_topics_are_altered_unless_a_name_is_wrong() {
    let broker = Broker::start();
    let ringmain = |line: &str| run(&broker.bootstrap(), &Vec::from_iter(line.split(' ')), b"");
    let [a, b, c] = ["a", "b", "c"].map(unique_topic);
    ringmain(&format!("topic create {a} --replication-factor 1 -p 1")).ok();
    ringmain(&format!("topic create {b} --replicas 1 -p 3")).ok();
    let refused = ringmain(&format!("topic create {c} --replication-factor 2"));
    assert!(refused.stderr.contains("INVALID_REPLICATION_FACTOR"));
    let state = |topic: &String| {
        let found = ringmain(&format!("topic describe {topic} --json")).json();
        json!([found["partition_count"], found["configs"]["retention.ms"]])
    };

    let refused = ringmain(&format!("topic alter {a} {c} -c retention.ms=7"));
    assert_eq!((refused.code, state(&a)), (Some(1), json!([1, null])));
    let altered = ringmain(&format!("topic alter {a} {b} {a} -c retention.ms=5")).ok();
    assert_eq!(altered.text().lines().count(), 2);
    assert_eq!([&a, &b].map(state), [json!([1, "5"]), json!([3, "5"])]);
    let partly = ringmain(&format!("topic alter {a} {b} --partitions 2 --json"));
    assert!(partly.code == Some(1) && partly.stderr.contains(&b));
    let expected = json!([{"name": a, "partition_count": 2, "set": {}, "unset": []}]);
    assert_eq!(partly.json(), expected);
}
