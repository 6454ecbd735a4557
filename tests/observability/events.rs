//! The event log: what is logged, by which node, and how often.

mod logging;

use std::time::Duration;

use futures_lite::future::block_on;
use kafka_protocol::messages::LeaveGroupRequest;
use rdkafka::admin::{AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};

use crate::clients::{admin, config};
use crate::harness::{Cluster, wait_until};
use crate::support::batch::Batch;
use crate::support::calls::{alter_brokers, create_topic, create_topic_with, produce_ok};
use crate::support::{Broker, Settings, eventually, groups, transactions};

const TIMEOUT: Duration = Duration::from_secs(30);

const CONFIG: &str = "ringmain.log.format = \"json\"
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
group.initial.rebalance.delay.ms = 0
group.min.session.timeout.ms = 100
log.retention.check.interval.ms = 100
transaction.abort.timed.out.transaction.cleanup.interval.ms = 50
";

fn start() -> Broker {
    Settings::default().config(CONFIG).start()
}

/// The given fields of each line with this event. Every complete line has to be JSON.
fn events(log: &str, event: &str, fields: &[&str]) -> Vec<Value> {
    let lines = log.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    lines
        .map(|line| serde_json::from_str::<Value>(line).expect(line))
        .filter(|line| line["event"] == event)
        .map(|line| fields.iter().map(|field| line[field].clone()).collect())
        .collect()
}

fn wait_events(broker: &Broker, event: &str, count: usize) {
    eventually(&format!("{count} lines of {event}"), TIMEOUT, || {
        events(&broker.stderr(), event, &[]).len() >= count
    });
}

#[test]
#[ignore = "gate, release"]
fn topics_and_configs_have_a_line_for_each_change_and_none_after_a_restart() {
    let mut broker = start();
    let (admin, options) = (admin(&broker.bootstrap()), AdminOptions::new());
    let names: Vec<String> = (0..80).map(|number| format!("t{number:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let new = |name| NewTopic::new(name, 1, TopicReplication::Fixed(1)).set("retention.ms", "-1");
    let topics: Vec<NewTopic<'_>> = names.iter().copied().map(new).collect();
    // Neither a validation nor a refusal is a change.
    block_on(admin.create_topics(&topics, &AdminOptions::new().validate_only(true))).unwrap();
    block_on(admin.create_topics(&topics, &options)).unwrap();
    block_on(admin.create_topics(&topics, &options)).unwrap();
    block_on(admin.delete_topics(&names[..60], &options)).unwrap();
    block_on(admin.create_partitions([&NewPartitions::new("t79", 3)], &options)).unwrap();
    drop(admin);

    let mut wire = broker.wire();
    let mut set_topic = groups::alter_configs_request("t79", &[("retention.ms", None)]);
    set_topic.resources[0].resource_type = 2;
    let timeout = "consumer.session.timeout.ms";
    let set_group = groups::alter_configs_request("g", &[(timeout, Some("50000"))]);
    for request in [&set_topic, &set_group, &set_group] {
        assert_eq!(wire.call(1, request).responses[0].error_code, 0);
    }
    let password = "listener.name.plaintext.ssl.key.password";
    assert_eq!(alter_brokers(&mut wire, &["1"], password, "hunter2"), [0]);
    assert_eq!(
        alter_brokers(&mut wire, &[""], "log.retention.ms", "9000"),
        [0]
    );

    let log = broker.stop_and_read_log();
    let created = names
        .iter()
        .map(|it| json!(["INFO", it, 1, "retention.ms=-1"]));
    let sorted = |mut lines: Vec<Value>| {
        lines.sort_by_key(Value::to_string);
        lines
    };
    let fields = ["level", "topic", "partitions", "configs"];
    assert_eq!(
        sorted(events(&log, "topic_created", &fields)),
        Vec::from_iter(created)
    );
    let deleted = names[..60].iter().map(|it| json!([it]));
    assert_eq!(
        sorted(events(&log, "topic_deleted", &["topic"])),
        Vec::from_iter(deleted)
    );
    let fields = ["topic", "old_partitions", "partitions"];
    assert_eq!(
        events(&log, "partitions_added", &fields),
        [json!(["t79", 1, 3])]
    );
    let fields = ["resource_type", "resource", "config", "old_value", "value"];
    let expected = [
        json!(["topic", "t79", "retention.ms", "-1", null]),
        json!(["group", "g", timeout, null, "50000"]),
        json!(["broker", "1", password, null, "[hidden]"]),
        json!(["broker", "default", "log.retention.ms", null, "9000"]),
    ];
    assert_eq!(events(&log, "config_changed", &fields), expected);
    assert!(!log.contains("hunter2"));

    broker.start_again();
    let log = broker.stop_and_read_log();
    assert!(
        !log.contains("t79") && !log.contains("config_changed"),
        "{log}"
    );
}

#[test]
#[ignore = "gate, release"]
fn rebalances_of_both_protocols_have_their_reasons() {
    let mut broker = start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    let joined = groups::sole_member(&mut wire, "classic", "t");
    let member = joined.member_id.as_str();
    for topic in ["t", "other"] {
        let joined = wire.call(9, &groups::join_request("classic", member, topic));
        assert_eq!(groups::sync(&mut wire, &joined, "classic").error_code, 0);
    }
    let leave = LeaveGroupRequest::default()
        .with_group_id(groups::group_id("classic"))
        .with_member_id(joined.member_id.clone());
    assert_eq!(wire.call(2, &leave).error_code, 0);
    let brief = groups::join_request("classic", "", "t").with_session_timeout_ms(100);
    assert_eq!(groups::join(&mut wire, 3, brief).error_code, 0);
    wait_events(&broker, "group_rebalance", 6);

    let consumer: BaseConsumer = config(&broker.bootstrap())
        .set("group.id", "new")
        .set("group.protocol", "consumer")
        .create()
        .unwrap();
    consumer.subscribe(&["t"]).unwrap();
    eventually("an assignment", TIMEOUT, || {
        let _ = consumer.poll(Duration::from_millis(10));
        consumer.assignment().unwrap().count() == 1
    });
    drop(consumer);
    wait_events(&broker, "group_rebalance", 8);
    // A topic that changes before a pending assignment starts no rebalance of its own.
    let at_once =
        groups::alter_configs_request("new", &[("consumer.assignment.interval.ms", Some("0"))]);
    assert_eq!(wire.call(1, &at_once).responses[0].error_code, 0);
    let mut consumer = groups::Consumer::new("m", "new");
    consumer.apply_response(&wire.call(1, &consumer.full_heartbeat("t")));
    consumer.apply_response(&wire.call(1, &consumer.full_heartbeat("later")));
    create_topic(&mut wire, "later", 1);
    for _ in 0..3 {
        consumer.apply_response(&wire.call(1, &consumer.heartbeat()));
    }

    let log = broker.stop_and_read_log();
    let expected = [
        json!(["classic", "classic", "member_joined", 1, 1]),
        json!(["classic", "classic", "leader_rejoined", 2, 1]),
        json!(["classic", "classic", "subscription_changed", 3, 1]),
        json!(["classic", "classic", "member_left", 4, 0]),
        json!(["classic", "classic", "member_joined", 5, 1]),
        json!(["classic", "classic", "session_timeout", 6, 0]),
        json!(["new", "consumer", "member_joined", 2, 1]),
        json!(["new", "consumer", "member_left", 3, 0]),
        json!(["new", "consumer", "member_joined", 4, 1]),
        json!(["new", "consumer", "subscription_changed", 5, 1]),
        json!(["new", "consumer", "topics_changed", 6, 1]),
    ];
    let fields = ["group", "protocol", "reason", "generation", "members"];
    assert_eq!(events(&log, "group_rebalance", &fields), expected);
    assert_eq!(
        events(&log, "group_rebalance", &["member"])[3],
        json!([member])
    );

    broker.start_again();
    groups::find_coordinator(&mut broker.wire(), "new");
    assert!(!broker.stop_and_read_log().contains("group_rebalance"));
}

#[test]
fn a_fenced_producer_has_one_line_and_a_commit_none() {
    let mut broker = start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    transactions::find_coordinator(&mut wire, "id");
    let producer: BaseProducer = config(&broker.bootstrap())
        .set("transactional.id", "id")
        .create()
        .unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    let write = || {
        producer.begin_transaction().unwrap();
        let record = BaseRecord::<str, str>::to("t").payload("a");
        producer.send(record).unwrap();
        producer.flush(TIMEOUT).unwrap();
    };
    write();
    producer.commit_transaction(TIMEOUT).unwrap();
    write();
    let idle = transactions::producer(&mut wire, "id");
    assert!(producer.commit_transaction(TIMEOUT).is_err());

    let hasty = transactions::init(&mut wire, 4, &transactions::init_request("id", 1));
    let hasty = (hasty.producer_id.0, hasty.producer_epoch);
    assert_eq!(transactions::add(&mut wire, "id", hasty, "t", &[0]), 0);
    transactions::await_state(&mut wire, "id", "CompleteAbort");
    transactions::producer(&mut wire, "id");

    let expected = [
        json!(["id", 0, "new_producer", true]),
        json!(["id", idle.1, "new_producer", false]),
        json!(["id", hasty.1, "transaction_timeout", true]),
    ];
    let fields = ["transactional_id", "producer_epoch", "reason", "aborted"];
    let log = broker.stop_and_read_log();
    assert_eq!(events(&log, "producer_fenced", &fields), expected);
}

#[test]
fn deleted_records_name_the_limit_or_the_request() {
    let mut broker = start();
    let mut wire = broker.wire();
    create_topic_with(&mut wire, "old", 1, &[("retention.ms", "1")]);
    produce_ok(&mut wire, "old", 0, Batch::of(&["a", "b"]).build());
    wait_events(&broker, "records_deleted", 1);
    let limits = [
        ("retention.bytes", "1"),
        ("retention.ms", "-1"),
        ("segment.bytes", "1048576"),
    ];
    create_topic_with(&mut wire, "large", 1, &limits);
    for _ in 0..2 {
        produce_ok(
            &mut wire,
            "large",
            0,
            Batch::of(&[&"a".repeat(600_000)]).build(),
        );
    }
    wait_events(&broker, "records_deleted", 2);
    create_topic_with(&mut wire, "asked", 1, &[("retention.ms", "-1")]);
    produce_ok(&mut wire, "asked", 0, Batch::of(&["a", "b", "c"]).build());
    let mut before = TopicPartitionList::new();
    before
        .add_partition_offset("asked", 0, Offset::Offset(2))
        .unwrap();
    let admin = admin(&broker.bootstrap());
    for _ in 0..2 {
        block_on(admin.delete_records(&before, &AdminOptions::new())).unwrap();
    }

    let expected = [
        json!(["old", 0, "retention.ms", 0, 2]),
        json!(["large", 0, "retention.bytes", 0, 1]),
        json!(["asked", 0, "DeleteRecords", 0, 2]),
    ];
    let fields = ["topic", "partition", "reason", "old_log_start", "log_start"];
    let log = broker.stop_and_read_log();
    assert_eq!(events(&log, "records_deleted", &fields), expected);
}

#[test]
#[ignore = "gate, release"]
fn a_cluster_logs_each_change_once() {
    let mut cluster = Cluster::start(&[("ringmain.log.format", "json")]);
    // More than a handful, all led by node 1.
    let assignment = [&[1, 2][..]; 25];
    let topic = NewTopic::new("wide", 25, TopicReplication::Variable(&assignment));
    block_on(admin(&cluster.bootstrap()).create_topics([&topic], &AdminOptions::new())).unwrap();
    cluster.create("moved", &[2], &[]);
    cluster[1].stop();
    cluster.create("missed", &[2], &[]);
    assert_eq!(cluster[2].reassign("moved", 0, Some(&[3])), 0);
    cluster.wait_state("moved", 3, &[3]);
    cluster[1].start();

    let all = |event: &str, fields: &[&str]| {
        let logs = cluster.nodes.iter().map(|node| node.log());
        let mut lines: Vec<Value> = logs.flat_map(|log| events(&log, event, fields)).collect();
        lines.sort_by_key(Value::to_string);
        lines
    };
    wait_until("node 1 in all ISRs", || {
        let lines = all("isr_changed", &["topic", "isr"]);
        lines
            .iter()
            .filter(|it| **it == json!(["wide", "1,2"]))
            .count()
            >= 25
    });
    let created = [json!(["missed"]), json!(["moved"]), json!(["wide"])];
    assert_eq!(all("topic_created", &["topic"]), created);
    let mut expected = vec![json!(["moved", 2, 3, "in_sync"])];
    expected.extend(vec![json!(["wide", 1, 2, "in_sync"]); 25]);
    let fields = ["topic", "old_leader", "leader", "reason"];
    assert_eq!(all("leader_changed", &fields), expected);
    let fields = ["old_replicas", "replicas", "target_replicas"];
    assert_eq!(
        all("reassignment_started", &fields),
        [json!(["2", "3,2", "3"])]
    );
    assert_eq!(
        all("reassignment_completed", &fields),
        [json!(["3,2", "3", null])]
    );

    cluster.run("config log-level events.groups=debug --broker 2");
    let levels = cluster.json("config log-level");
    let rows = levels.as_array().unwrap().iter();
    let rows: Vec<Value> = rows
        .filter(|it| it["logger"] == "events.groups")
        .cloned()
        .collect();
    let expected = [
        json!({"logger": "events.groups", "level": "DEBUG", "brokers": [2]}),
        json!({"logger": "events.groups", "level": "INFO", "brokers": [1, 3]}),
    ];
    assert_eq!(rows, expected);
}
