//! `ringmain.core.LIST.KEY` on a running broker, and units in settings.

use std::thread;

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use serde_json::{Value, json};

use crate::runner::{Ended, run};
use crate::support::batch::Batch;
use crate::support::calls::{
    PRODUCE_BY_NAME, alter_brokers, create_topic, fetch_all, produce, produce_ok, produce_request,
};
use crate::support::groups::{code, find_coordinator, join, join_request};
use crate::support::waiting::{wait_equal, wait_until};
use crate::support::wire::{Wire, encode_request};
use crate::support::{Broker, Settings, pair_of_cores, temp_dir};

const MIB: f64 = 1_048_576.0;
const TOPIC: &str = "t";

/// Cores 0 and 1 on any host, with one partition of the topic each.
fn start(config: &str) -> (Broker, Wire) {
    let config = format!("ringmain.shards = 2\nringmain.placement.interval.ms = 0\n{config}");
    let broker = Settings::default().config(&config).start();
    let mut wire = broker.wire();
    create_topic(&mut wire, TOPIC, 2);
    (broker, wire)
}

fn ringmain(broker: &Broker, line: &str) -> Ended {
    let words: Vec<&str> = line.split(' ').collect();
    run(&broker.bootstrap(), &words, b"")
}

/// Returns the first series with this prefix, or 0 before it is published.
fn metric(broker: &Broker, series: &str) -> f64 {
    let (body, prefix) = (broker.admin_get("/metrics").1, format!("ringmain_{series}"));
    let line = body.lines().find(|it| it.starts_with(&prefix));
    line.map_or(0.0, |it| it.rsplit_once(' ').unwrap().1.parse().unwrap())
}

fn of_cores(broker: &Broker, name: &str) -> [f64; 2] {
    [0, 1].map(|shard| metric(broker, &format!("{name}{{shard=\"{shard}\"")))
}

/// Returns usage and limit in MiB, summed over both cores.
fn memory(broker: &Broker, class: &str) -> [f64; 2] {
    ["memory_bytes", "memory_limit_bytes"]
        .map(|name| metric(broker, &format!("{name}{{class=\"{class}\"")) / MIB)
}

/// Value and source on each core.
fn effective(broker: &Broker, name: &str) -> Value {
    let page: Value = serde_json::from_str(&broker.admin_get("/v1/cores").1).unwrap();
    let cores = page["nodes"][0]["cores"].as_array().unwrap().iter();
    let settings = cores.flat_map(|it| it["settings"].as_array().unwrap());
    settings
        .filter(|it| it["name"] == name)
        .map(|it| json!([it["value"], it["source"]]))
        .collect()
}

fn produce_to_both(wire: &mut Wire, batches: usize, value_bytes: usize) {
    let batch = Batch::sized(1, value_bytes).build();
    for partition in [0, 1].repeat(batches) {
        produce_ok(wire, TOPIC, partition, batch.clone());
    }
}

#[test]
#[ignore = "gate, release"]
fn a_smaller_cache_evicts_on_its_core_and_fills_again_when_unset() {
    const KEY: &str = "ringmain.core.1.tail.cache.bytes";
    let (broker, mut wire) = start("ringmain.tail.cache.bytes = '64MiB'");
    let holds = |range: std::ops::Range<f64>, limit: f64| {
        wait_until(&format!("{range:?} of {limit} MiB are cached"), || {
            let [used, found] = memory(&broker, "tail_cache");
            range.contains(&used) && found == limit
        });
    };
    produce_to_both(&mut wire, 24, 512 << 10);
    holds(24.0..28.0, 128.0);

    ringmain(&broker, &format!("config set {KEY}=1MiB")).ok();
    holds(12.0..15.0, 65.0);
    assert_eq!(
        effective(&broker, "ringmain.tail.cache.bytes"),
        json!([[64 << 20, "static"], [1 << 20, "cluster-default"]])
    );
    for partition in [0, 1] {
        assert_eq!(fetch_all(&mut wire, TOPIC, partition, 0).len(), 24);
    }

    ringmain(&broker, &format!("config unset {KEY}")).ok();
    produce_to_both(&mut wire, 12, 512 << 10);
    holds(24.0..29.0, 128.0);
}

#[test]
fn open_partitions_follow_the_write_threshold_of_their_core() {
    let (broker, mut wire) = start("");
    produce_to_both(&mut wire, 1, 10);
    ringmain(&broker, "config set ringmain.core.0.direct.bytes=32KiB").ok();
    produce_to_both(&mut wire, 20, 40_000);
    wait_until("the entries are counted", || {
        let entries = of_cores(&broker, "commit_log_entries_total");
        entries.iter().all(|it| *it > 20.0)
    });
    // For a direct write, the commit log has only a reference.
    let [direct, inline] = of_cores(&broker, "commit_log_bytes_total");
    assert!(direct < 400_000.0, "{direct}");
    assert!(inline >= 800_000.0, "{inline}");
}

#[test]
#[ignore = "gate, release"]
fn requests_that_exceed_a_lowered_budget_are_completed() {
    let (broker, _) = start("");
    let request = produce_request(TOPIC, 0, -1, Batch::sized(1, 1_000_000).build());
    let request = encode_request(PRODUCE_BY_NAME, 7, &request);
    let (head, rest) = request.split_at(300_000);
    let mut wires = [(); 12].map(|()| broker.wire());
    for wire in &mut wires {
        let length = request.len() as u32;
        wire.send_bytes(&[&length.to_be_bytes()[..], head].concat())
            .unwrap();
    }
    wait_until("the requests are charged", || {
        memory(&broker, "requests")[0] > 3.0
    });
    ringmain(
        &broker,
        "config set ringmain.core.0,1.network.in.bytes=1MiB",
    )
    .ok();
    wait_until(
        "the budget is overdrawn",
        || matches!(memory(&broker, "requests"), [used, 2.0] if used > 3.0),
    );
    thread::scope(|scope| {
        for wire in &mut wires {
            scope.spawn(move || {
                wire.send_bytes(rest).unwrap();
                let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, 7);
                assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            });
        }
    });
    wait_equal("the budget", [0.0, 2.0], || memory(&broker, "requests"));
}

#[test]
#[ignore = "gate, release"]
fn the_budgets_for_groups_and_producers_change_at_run_time() {
    const KAFKA_STORAGE_ERROR: i16 = 56;
    let (broker, mut wire) =
        start("group.initial.rebalance.delay.ms = 0\noffsets.topic.num.partitions = 1");
    find_coordinator(&mut wire, "g");
    let join_large = |wire: &mut Wire| {
        let mut request = join_request("g", "", TOPIC);
        request.protocols[0].metadata = Bytes::from(vec![0; 2 << 20]);
        join(wire, 3, request).error_code
    };
    let first_batch = |wire: &mut Wire, partition, producer| {
        let batch = Batch::of(&["a"]).producer(producer, 0, 0).build();
        produce(wire, TOPIC, partition, batch).error_code
    };
    let keys = [
        "ringmain.core.0-1.coordinator.bytes",
        "ringmain.core.1.producer.state.bytes",
    ];
    ringmain(
        &broker,
        &format!("config set {}=1MiB {}=64KiB", keys[0], keys[1]),
    )
    .ok();
    wait_equal("a join", code::COORDINATOR_NOT_AVAILABLE, || {
        join_large(&mut wire)
    });
    // 64 KiB hold 170 producers.
    let mut errors = [0, 1].map(|partition| {
        let errors = (0..175).map(|producer| first_batch(&mut wire, partition, producer));
        errors.max().unwrap()
    });
    errors.sort_unstable();
    assert_eq!(errors, [0, KAFKA_STORAGE_ERROR]);

    ringmain(&broker, &format!("config unset {}", keys.join(" "))).ok();
    assert_eq!(join_large(&mut wire), 0);
    assert_eq!([0, 1].map(|it| first_batch(&mut wire, it, 1000)), [0, 0]);
}

#[test]
#[ignore = "gate, release"]
fn only_the_core_configured_to_poll_polls() {
    let (broker, mut wire) = start("");
    // Both cores go idle after each batch. Their times are compared with each other, so the host's speed cancels out.
    let mut polls_more = |core: usize| {
        wait_until(&format!("core {core} polls"), || {
            let before = of_cores(&broker, "polling_seconds_total");
            produce_to_both(&mut wire, 100, 10);
            let after = of_cores(&broker, "polling_seconds_total");
            let polled = |core: usize| after[core] - before[core];
            polled(1 - core) > 0.0 && polled(core) > 4.0 * polled(1 - core)
        });
    };
    ringmain(&broker, "config set ringmain.core.1.poll.us=1ms").ok();
    polls_more(1);
    let shadowed = ringmain(&broker, "config set ringmain.poll.us=1000").stderr;
    assert!(
        shadowed.contains("`ringmain.core.1.poll.us` still decides"),
        "{shadowed}"
    );
    ringmain(&broker, "config set ringmain.core.1.poll.us=0").ok();
    polls_more(0);
}

#[test]
fn a_missing_core_is_refused_but_a_stored_key_only_warns() {
    let Some([first, second]) = pair_of_cores() else {
        return;
    };
    let in_file = Settings::default().config("ringmain.core.4000.poll.us = 1");
    let ended = in_file.run_to_end(&temp_dir().path().join("data"));
    assert!(ended.stderr.contains("names core 4000"), "{}", ended.stderr);

    let mut broker = Settings::default().start();
    let refused = ringmain(&broker, "config set ringmain.core.4000.poll.us=1");
    assert_eq!(refused.code, Some(1));
    assert!(
        refused.stderr.contains("names core 4000"),
        "{}",
        refused.stderr
    );
    let key = format!("ringmain.core.{first}_{second}.poll.us");
    ringmain(&broker, &format!("config set {key}=5 --broker 1")).ok();

    broker.set_cores(&second.to_string());
    broker.restart();
    let warning = format!("`{key}` names core {first}");
    wait_until("the warning", || broker.stderr().contains(&warning));
    assert_eq!(
        effective(&broker, "ringmain.poll.us"),
        json!([[5, "broker"]])
    );
    ringmain(&broker, "config set log.retention.ms=1d --broker 1").ok();
    let respelled = key.replace('_', ",");
    ringmain(&broker, &format!("config unset {respelled} --broker 1")).ok();
    wait_equal("the default", json!([[0, "default"]]), || {
        effective(&broker, "ringmain.poll.us")
    });
}

#[test]
fn commands_convert_units_for_kafkas_keys_and_the_wire_does_not() {
    const INVALID_REQUEST: i16 = 42;
    let (broker, mut wire) = start("");
    let value = |key: &str| {
        let rows = ringmain(&broker, &format!("config get {key} --json")).ok();
        rows.json()[0]["value"].clone()
    };
    ringmain(
        &broker,
        "topic create u --config retention.ms=7d --timeout 1m",
    )
    .ok();
    ringmain(&broker, "topic alter u --config retention.bytes=4GiB").ok();
    let described = ringmain(&broker, "topic describe u").ok();
    for line in ["retention.ms=604800000", "retention.bytes=4294967296"] {
        assert!(described.text().contains(line), "{}", described.text());
    }
    ringmain(&broker, "config set log.retention.ms=36h").ok();
    assert_eq!(value("log.retention.ms"), "129600000");
    let wrong = ringmain(&broker, "topic alter u --config retention.ms=4GiB");
    assert_eq!(wrong.code, Some(2));
    assert!(wrong.stderr.contains("Not a duration"), "{}", wrong.stderr);

    let mut alter = |key, text| alter_brokers(&mut wire, &["1"], key, text);
    assert_eq!(alter("log.retention.ms", "7d"), [INVALID_REQUEST]);
    assert_eq!(alter("ringmain.core.0.direct.bytes", "1MiB"), [0]);
    assert_eq!(value("ringmain.core.0.direct.bytes"), "1048576");
}
