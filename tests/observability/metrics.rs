//! What `/metrics` shows of the work of librdkafka's clients.

use std::collections::BTreeMap;

use futures_lite::future::block_on;
use kafka_protocol::messages::{
    ElectLeadersRequest, ProduceRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use rdkafka::admin::AdminOptions;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use crate::clients::{self, Deliveries};
use crate::harness::{Cluster, TIMEOUT, wait_equal, wait_until};
use crate::http::Http;
use crate::prometheus::server::promtool;
use crate::support::batch::Batch;
use crate::support::calls::{self, FETCH_BY_NAME, PRODUCE_BY_NAME};
use crate::support::{Broker, Settings, pair_of_cores};

/// The samples by series, without the prefix `ringmain_`.
struct Scrape(BTreeMap<String, f64>);

impl Scrape {
    fn of(http: &Http) -> Self {
        let mut samples = BTreeMap::new();
        for line in http
            .get("/metrics")
            .text
            .lines()
            .filter(|it| !it.starts_with('#'))
        {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let series = series.strip_prefix("ringmain_").unwrap().to_owned();
            assert_eq!(
                samples.insert(series, value.parse().unwrap()),
                None,
                "{line}"
            );
        }
        Self(samples)
    }

    fn get(&self, series: &str) -> Option<f64> {
        self.0.get(series).copied()
    }

    fn starting(&self, prefix: &str) -> Vec<f64> {
        let found = self
            .0
            .iter()
            .filter(|(series, _)| series.starts_with(prefix));
        found.map(|(_, value)| *value).collect()
    }

    fn stage_count(&self, api: &str, stage: &str) -> Option<f64> {
        self.get(&format!(
            r#"request_stage_duration_seconds_count{{api="{api}",stage="{stage}"}}"#
        ))
    }
}

fn wait_value(http: &Http, series: &str, expected: impl Into<Option<f64>>) {
    wait_equal(series, expected.into(), || Scrape::of(http).get(series));
}

/// Returns how many records were acknowledged.
fn produce(bootstrap: &str, topic: &str, partition: i32, count: usize, value: &[u8]) -> usize {
    let deliveries = Deliveries::default();
    let producer = clients::producer(&clients::config(bootstrap), &deliveries);
    for number in 0..count {
        let record = BaseRecord::with_opaque_to(topic, Box::new(number));
        clients::send(&producer, record.partition(partition).payload(value));
    }
    producer.flush(TIMEOUT).unwrap();
    deliveries.acknowledged_count()
}

/// Commits offsets of partition 0 for each group, all at once.
fn commit(bootstrap: &str, groups: &[&str], offsets: &[(&str, i64)]) {
    let commit = |group: &str| {
        let mut config = clients::config(bootstrap);
        let consumer: BaseConsumer = config.set("group.id", group).create().unwrap();
        let mut list = TopicPartitionList::new();
        for (topic, offset) in offsets {
            list.add_partition_offset(topic, 0, Offset::Offset(*offset))
                .unwrap();
        }
        wait_until("a commit", || {
            consumer.commit(&list, CommitMode::Sync).is_ok()
        });
    };
    std::thread::scope(|scope| {
        for group in groups {
            scope.spawn(move || commit(group));
        }
    });
}

fn start(settings: &str) -> (Broker, Http) {
    let settings = format!("offsets.topic.num.partitions = 2\n{settings}");
    let broker = Settings::default().config(&settings).start();
    let http = Http::of_broker(&broker);
    (broker, http)
}

fn wait_line(broker: &Broker, words: &[&str]) {
    let has_words = |line: &str| words.iter().all(|word| line.contains(word));
    wait_until(&format!("a line with {words:?}"), || {
        broker.stderr().lines().any(has_words)
    });
}

#[test]
#[ignore = "gate, release"]
fn traffic_is_counted_once_and_survives_a_migration() {
    let (broker, http) = start("ringmain.placement.interval.ms = 0\n");
    let mut wire = broker.wire();
    calls::create_topic(&mut wire, "orders", 1);
    assert_eq!(
        produce(&broker.bootstrap(), "orders", 0, 100, b"value"),
        100
    );
    let consumer = clients::consumer(&broker.bootstrap(), "orders", 1);
    clients::consume(&consumer, 100, TIMEOUT, |_| {});
    wait_value(&http, r#"topic_sent_records_total{topic="orders"}"#, 100.0);
    wait_value(
        &http,
        r#"topic_received_records_total{topic="orders"}"#,
        100.0,
    );
    wait_value(
        &http,
        r#"partition_high_watermark{topic="orders",partition="0"}"#,
        100.0,
    );
    let stored = calls::fetch(&mut wire, "orders", 0, 0)
        .records
        .unwrap()
        .len() as f64;
    // This fetch reads the partition several times while it waits for more.
    let waiting = calls::fetch_request("orders", 0, 0).with_min_bytes(1 << 19);
    wire.call(FETCH_BY_NAME, &waiting.with_max_wait_ms(50));
    wait_value(&http, r#"topic_sent_records_total{topic="orders"}"#, 300.0);
    let scrape = Scrape::of(&http);
    for (series, expected) in [
        (r#"topic_received_bytes_total{topic="orders"}"#, stored),
        (r#"topic_sent_bytes_total{topic="orders"}"#, 3.0 * stored),
        (
            r#"partition_size_bytes{topic="orders",partition="0"}"#,
            stored,
        ),
        (
            r#"partition_start_offset{topic="orders",partition="0"}"#,
            0.0,
        ),
        (
            r#"partition_end_offset{topic="orders",partition="0"}"#,
            100.0,
        ),
        (r#"partition_is_leader{topic="orders",partition="0"}"#, 1.0),
    ] {
        assert_eq!(scrape.get(series), Some(expected), "{series}");
    }
    let produces = scrape.get(r#"request_duration_seconds_count{api="Produce"}"#);
    assert!(produces >= Some(1.0));
    let stages =
        ["queue", "flush", "send", "replication"].map(|it| scrape.stage_count("Produce", it));
    assert_eq!(stages, [produces, produces, produces, None]);
    assert!(scrape.stage_count("Fetch", "handle") >= Some(3.0));
    assert!(scrape.get(r#"memory_bytes{class="tail_cache"}"#) >= Some(stored));
    wait_until("samples of the flushes and the disk", || {
        let scrape = Scrape::of(&http);
        let flushes = scrape.starting("log_flush_seconds_total");
        flushes.iter().sum::<f64>() > 0.0 && scrape.get("disk_free_bytes") > Some(0.0)
    });
    let scrape = Scrape::of(&http);
    assert!(scrape.get("disk_free_bytes") < scrape.get("disk_size_bytes"));

    let mut records = 100.0;
    for core in pair_of_cores().into_iter().flatten() {
        calls::pin(&mut wire, "orders", &[core]);
        calls::produce_ok(&mut wire, "orders", 0, Batch::of(&["more"]).build());
        records += 1.0;
        wait_value(
            &http,
            r#"topic_received_records_total{topic="orders"}"#,
            records,
        );
    }
    if records > 100.0 {
        wait_until("a migration", || broker.metric("partition_moves_total") > 0);
    }
    wait_value(
        &http,
        r#"partition_end_offset{topic="orders",partition="0"}"#,
        records,
    );
    wait_value(
        &http,
        r#"topic_received_records_total{topic="orders"}"#,
        records,
    );

    calls::delete_topic(&mut wire, "orders");
    let is_named = |series: &String| series.contains("orders");
    wait_until("the topic's series to go", || {
        !Scrape::of(&http).0.keys().any(is_named)
    });
}

#[test]
#[ignore = "gate, release"]
fn refused_requests_are_counted_by_code_and_logged_within_a_limit() {
    let (broker, http) = start("");
    let mut wire = broker.wire();
    calls::create_topic_with(&mut wire, "small", 1, &[("max.message.bytes", "1000")]);
    assert_eq!(produce(&broker.bootstrap(), "small", 0, 1, &[0; 2000]), 0);
    wire.call(7, &calls::create_topics("small", 1, &[]));
    calls::list_offsets(&mut wire, "missing", 0, calls::LATEST);
    for _ in 0..200 {
        calls::fetch(&mut wire, "small", 0, 5);
    }
    let scrape = Scrape::of(&http);
    for (api, code, count) in [
        ("Produce", "MESSAGE_TOO_LARGE", 1.0),
        ("CreateTopics", "TOPIC_ALREADY_EXISTS", 1.0),
        ("ListOffsets", "UNKNOWN_TOPIC_OR_PARTITION", 1.0),
        ("Fetch", "OFFSET_OUT_OF_RANGE", 200.0),
    ] {
        let series = format!(r#"response_errors_total{{api="{api}",code="{code}"}}"#);
        assert_eq!(scrape.get(&series), Some(count), "{series}");
    }
    wait_line(
        &broker,
        &["request_refused", "MESSAGE_TOO_LARGE", "small", "rdkafka"],
    );
    wait_line(
        &broker,
        &["request_refused", "OFFSET_OUT_OF_RANGE", "small"],
    );
    wire.send_bytes(&i32::MAX.to_be_bytes()).unwrap();
    wait_equal("oversized requests", vec![1.0], || {
        Scrape::of(&http).starting("request_errors_total")
    });
    let lines = broker.stderr().matches("OFFSET_OUT_OF_RANGE").count() as f64;
    assert!(
        Some(lines - 2.0) <= Scrape::of(&http).get("uptime_seconds"),
        "{lines}"
    );
}

#[test]
fn a_failed_log_in_counts_although_it_reaches_no_handler() {
    let (broker, http) = start(
        r#"listeners = 'SASL_PLAINTEXT://127.0.0.1:0'
        sasl.enabled.mechanisms = 'PLAIN'
        listener.name.sasl_plaintext.plain.sasl.jaas.config = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="right";'"#,
    );
    let mut wire = broker.wire();
    wire.call(
        1,
        &SaslHandshakeRequest::default().with_mechanism(calls::text("PLAIN")),
    );
    wire.call(
        2,
        &SaslAuthenticateRequest::default().with_auth_bytes("\0alice\0wrong".into()),
    );
    wait_value(
        &http,
        r#"response_errors_total{api="SaslAuthenticate",code="SASL_AUTHENTICATION_FAILED"}"#,
        1.0,
    );
    wait_value(
        &http,
        r#"request_duration_seconds_count{api="SaslHandshake"}"#,
        1.0,
    );
}

/// Four groups, three of them with awkward ids, whose lag is 11.
fn start_with_groups() -> (Broker, Http) {
    let (broker, http) = start("");
    calls::create_topic(&mut broker.wire(), "orders", 2);
    produce(&broker.bootstrap(), "orders", 0, 10, b"value");
    produce(&broker.bootstrap(), "orders", 1, 5, b"value");
    let long = "x".repeat(30_000);
    let groups = ["billing", "<b>\"a\\b\"\n</b>", "\x1b[2J\r", &long];
    commit(&broker.bootstrap(), &groups, &[("orders", 4)]);
    wait_equal("lag", vec![11.0; 4], || {
        Scrape::of(&http).starting("group_lag_records")
    });
    (broker, http)
}

#[test]
#[ignore = "gate"]
fn lag_has_escaped_labels_and_goes_with_its_group() {
    let (broker, http) = start_with_groups();
    wait_value(
        &http,
        r#"group_lag_records{group="<b>\"a\\b\"\n</b>",topic="orders"}"#,
        11.0,
    );
    wait_value(&http, r#"group_members{group="billing"}"#, 0.0);

    let text = http.get("/metrics").text;
    assert!(text.lines().all(|line| line.len() < 500));
    assert!(!text.contains(['\x1b', '\r']));

    let admin = clients::admin(&broker.bootstrap());
    let deleted = block_on(admin.delete_groups(&["billing"], &AdminOptions::new()));
    assert_eq!(deleted.unwrap(), [Ok("billing".to_owned())]);
    wait_value(
        &http,
        r#"group_lag_records{group="billing",topic="orders"}"#,
        None,
    );
}

#[test]
#[ignore = "gate, release"] // It needs promtool.
fn promtool_accepts_the_metrics_of_a_node_with_groups() {
    let (_broker, http) = start_with_groups();
    let verdict = promtool(&["check", "metrics"], &http.get("/metrics").text);
    assert_eq!(verdict, (true, String::new()));
}

#[test]
fn what_exceeds_the_bounds_is_summed_and_counted() {
    let (broker, http) = start(
        "ringmain.metrics.max.topics = 1\nringmain.metrics.max.partitions = 2\nringmain.metrics.max.groups = 1\n",
    );
    let mut wire = broker.wire();
    for topic in ["c", "b", "a"] {
        calls::create_topic(&mut wire, topic, 1);
        calls::produce_ok(&mut wire, topic, 0, Batch::of(&["1", "2", "3"]).build());
        if topic == "c" {
            wait_value(&http, r#"topic_received_records_total{topic="c"}"#, 3.0);
        }
    }
    commit(
        &broker.bootstrap(),
        &["first", "second"],
        &[("a", 1), ("b", 2)],
    );
    wait_value(&http, r#"metrics_omitted{kind="groups"}"#, 3.0);
    wait_value(
        &http,
        r#"topic_received_records_total{topic="(other)"}"#,
        6.0,
    );
    // Topic c and the two partitions of the offsets topic.
    wait_value(&http, r#"metrics_omitted{kind="partitions"}"#, 3.0);
    wait_equal("the end offsets", vec![3.0, 3.0], || {
        Scrape::of(&http).starting("partition_end_offset")
    });
    wait_value(&http, "group_lag_omitted_records", 4.0);
    let scrape = Scrape::of(&http);
    assert_eq!(scrape.get(r#"metrics_omitted{kind="topics"}"#), Some(2.0));
    assert_eq!(scrape.starting("topic_received_records_total"), [6.0, 3.0]);
    assert_eq!(scrape.starting("group_lag_records"), [2.0]);
}

#[test]
#[ignore = "gate, release"]
fn only_the_coordinator_reports_lag_wherever_the_leaders_are() {
    let mut cluster = Cluster::start(&[("ringmain.log.slow.request.ms", "300")]);
    cluster.create("safe", &[1, 2, 3], &[]);
    cluster.create("single", &[3], &[]);
    produce(&cluster.bootstrap(), "safe", 0, 10, b"value");
    produce(&cluster.bootstrap(), "single", 0, 20, b"value");
    // These belong to the three partitions of the offsets topic, which have different leaders.
    commit(
        &cluster.bootstrap(),
        &["a", "b", "c"],
        &[("safe", 3), ("single", 5)],
    );
    let nodes = [1, 2, 3].map(|id| Http::of_node(&cluster[id]));
    let lag = |node: &Http| Scrape::of(node).starting("group_lag_records");
    for node in &nodes {
        wait_equal("the lag of one group", vec![7.0, 15.0], || lag(node));
    }

    // Traffic is published once a second, independently of the lag.
    wait_value(
        &nodes[0],
        r#"topic_received_records_total{topic="safe"}"#,
        10.0,
    );
    let size = Scrape::of(&nodes[0])
        .get(r#"topic_received_bytes_total{topic="safe"}"#)
        .unwrap();
    wait_value(
        &nodes[0],
        r#"topic_replication_sent_bytes_total{topic="safe"}"#,
        2.0 * size,
    );
    wait_value(&nodes[0], r#"topic_sent_bytes_total{topic="safe"}"#, 0.0);
    wait_value(
        &nodes[1],
        r#"topic_replication_received_bytes_total{topic="safe"}"#,
        size,
    );
    wait_value(
        &nodes[1],
        r#"partition_is_leader{topic="safe",partition="0"}"#,
        0.0,
    );
    assert!(Scrape::of(&nodes[0]).stage_count("Produce", "replication") >= Some(1.0));

    // A frozen follower makes pipelined requests slow, and the disk is not blamed.
    let seconds = |stage: &str| {
        let series =
            format!(r#"request_stage_duration_seconds_sum{{api="Produce",stage="{stage}"}}"#);
        Scrape::of(&nodes[0]).get(&series).unwrap()
    };
    let produces = r#"request_duration_seconds_count{api="Produce"}"#;
    let (flush_before, count_before) = (
        seconds("flush"),
        Scrape::of(&nodes[0]).get(produces).unwrap(),
    );
    cluster[3].pause();
    let late = calls::produce_request("safe", 0, -1, Batch::of(&["late"]).build());
    let (mut wire, late) = (cluster[1].wire(), late.with_timeout_ms(1000));
    for id in [(); 5].map(|()| wire.send(PRODUCE_BY_NAME, &late)) {
        let response = wire.receive::<ProduceRequest>(PRODUCE_BY_NAME, id);
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, calls::code::REQUEST_TIMED_OUT);
    }
    wait_value(&nodes[0], produces, count_before + 5.0);
    assert!(seconds("flush") - flush_before < seconds("replication"));
    // A request counts even if its client leaves before the response.
    wire.send(PRODUCE_BY_NAME, &late);
    drop(wire);
    wait_value(&nodes[0], produces, count_before + 6.0);
    cluster[1].wait_log(&["request_slow", "Produce", "replication_ms"]);

    let kept = Scrape::of(&nodes[1]).0.into_keys();
    let kept: Vec<_> = kept
        .filter(|it| it.starts_with("group_lag_records"))
        .collect();
    cluster[3].kill();
    wait_equal("stale partitions", [0.0, 1.0].repeat(3), || {
        let stale = |node| Scrape::of(node).starting("group_lag_stale_partitions");
        nodes[..2].iter().flat_map(stale).collect()
    });
    wait_value(&nodes[1], &kept[0], 13.0);
    wait_value(&nodes[1], &kept[1], 15.0);

    cluster[3].start();
    cluster.wait_healthy();
    let election = ElectLeadersRequest::default().with_topic_partitions(None);
    cluster[1].wire().call(2, &election.with_timeout_ms(10_000));
    for node in &nodes {
        wait_equal("the lag of one group", vec![13.0, 15.0], || lag(node));
    }
}
