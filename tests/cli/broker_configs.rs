//! `ringmain config`.

use serde_json::json;

use crate::runner::{TIMEOUT, run};
use crate::support::{Broker, Settings, eventually};

#[test]
#[ignore = "gate"]
fn inert_keys_and_relaxed_flushing_are_not_silent() {
    let broker = Settings::default()
        .config("log.flush.interval.messages = 10000")
        .start();
    let command = |line: &str| {
        run(
            &broker.bootstrap(),
            &line.split(' ').collect::<Vec<_>>(),
            b"",
        )
    };
    for (line, warning) in [
        (
            "config set num.io.threads=4",
            "inert setting: `num.io.threads` has no effect",
        ),
        (
            "topic create a --config cleanup.policy=compact --config max.decompressed.message.bytes=1MiB --config compression.lz4.level=3",
            "inert setting: `compression.lz4.level`",
        ),
        (
            "topic alter a --config flush.messages=50",
            "`flush.messages` is 50, so records are acknowledged before fsync",
        ),
    ] {
        let ended = command(line);
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        assert!(ended.stderr.contains(warning), "{}", ended.stderr);
    }
    eventually("the warning at startup", TIMEOUT, || {
        broker.stderr().contains(
            "`log.flush.interval.messages` is 10000, so records are acknowledged before fsync",
        )
    });
    let status = format!("cluster status --admin {}", broker.ready().admin);
    let text = command(&status).ok().text().to_owned();
    let overview =
        || serde_json::from_str::<serde_json::Value>(&broker.admin_get("/v1/overview").1).unwrap();
    for (index, notice) in ["on broker 1, `log.flush", "in topic a, `flush.messages`"]
        .into_iter()
        .enumerate()
    {
        assert!(text.contains(notice), "{text}");
        eventually("the console's notice", TIMEOUT, || {
            overview()["notices"][index]
                .as_str()
                .is_some_and(|it| it.starts_with(notice))
        });
    }

    command("config set log.flush.interval.messages=1").ok();
    let status = command(&format!("{status} --json")).ok().json();
    assert_eq!(
        status["relaxed_flush"],
        json!({"brokers": [], "topics": ["a"]})
    );
    assert_eq!(status["is_healthy"], true);
}

#[test]
#[ignore = "gate, release"]
fn a_brokers_value_overrides_the_cluster_default_until_it_is_unset() {
    const NAME: &str = "max.connections.per.ip";
    let broker = Broker::start();
    let at = broker.bootstrap();
    let config = |words: &[&str]| run(&at, &[&["config"], words].concat(), b"");
    let get = |options: &[&str]| {
        let rows = config(&[&["get", NAME, "--json"], options].concat())
            .ok()
            .json();
        json!([rows[0]["value"], rows[0]["source"]])
    };
    let id = config(&["get", NAME, "--json"]).ok().json()[0]["brokers"][0].to_string();
    assert_eq!(get(&[]), json!(["2147483647", "default"]));
    assert!(!config(&["get"]).ok().text().contains(NAME));
    assert!(config(&["get", "--all"]).ok().text().contains(NAME));

    let set = config(&["set", &format!("{NAME}=5000"), "--json"])
        .ok()
        .json();
    assert_eq!(
        set,
        json!({"broker": null, "set": {NAME: "5000"}, "unset": []})
    );
    assert_eq!(get(&[]), json!(["5000", "cluster-default"]));
    config(&["set", &format!("{NAME}=6000"), "--broker", &id]).ok();
    let shadowed = config(&["set", &format!("{NAME}=7000")]);
    assert_eq!(shadowed.code, Some(0));
    assert!(
        shadowed.stderr.contains("keeps its own value"),
        "{}",
        shadowed.stderr
    );
    assert_eq!(get(&["--broker", &id]), json!(["6000", "broker"]));
    assert_eq!(
        get(&["--cluster-default"]),
        json!(["7000", "cluster-default"])
    );
    let table = config(&["get"]).ok();
    let row = table
        .text()
        .lines()
        .find(|it| it.starts_with(NAME))
        .unwrap();
    assert!(
        row.split_whitespace()
            .eq([NAME, &id, "broker", "yes", "6000"]),
        "{row}"
    );

    config(&["unset", NAME, "--broker", &id]).ok();
    assert_eq!(get(&[]), json!(["7000", "cluster-default"]));
    config(&["unset", NAME]).ok();
    assert_eq!(get(&[]), json!(["2147483647", "default"]));

    config(&["set", "log.retention.ms=999999999999"]).ok();
    let hours = config(&["get", "log.retention.hours", "--json"])
        .ok()
        .json();
    // Kafka reports the setting's own source, Ringmain that of the synonym in effect.
    let source = hours[0]["source"].as_str().unwrap();
    assert!(["overridden", "default"].contains(&source), "{source}");
    config(&["unset", "log.retention.ms"]).ok();

    let table: [(&[&str], i32, &str); 7] = [
        (
            &["get", "log.retenton.ms"],
            1,
            "did you mean `log.retention.ms`?",
        ),
        (
            &["get", NAME, "--cluster-default"],
            1,
            "has no cluster default",
        ),
        (&["get", "--broker", "99"], 1, "the live brokers are"),
        (&["set", NAME], 2, "give NAME=VALUE"),
        (&["set", "log.retention.ms=soon"], 1, "soon"),
        (&["set", "num.partitions=3", "node.id=7"], 1, "node.id"),
        (&["unset", "log.retenton.ms"], 0, "was not set"),
    ];
    for (words, code, reason) in table {
        let ended = config(words);
        assert_eq!(ended.code, Some(code), "{words:?}: {}", ended.stderr);
        assert!(ended.stderr.contains(reason), "{words:?}: {}", ended.stderr);
    }
}
