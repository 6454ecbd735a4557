//! Transactions on the wire: the coordinator's responses, what survives a kill, and a real client.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    DeleteTopicsRequest, DescribeConfigsRequest, ListTransactionsRequest,
};
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use crate::clients;
use crate::support::batch::Batch;
use crate::support::calls::{create_topic, describe_topic, name, produce_request, text};
use crate::support::transactions::{
    add, await_state, code, describe, end, find_coordinator, init, init_request, producer,
    transactional_id,
};
use crate::support::wire::Wire;
use crate::support::{
    Broker, Settings, broker_binary, eventually, lacks_own_process, unique_topic, wait_until,
};

const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The attribute of a batch that is part of a transaction.
const TRANSACTIONAL: i16 = 1 << 4;

fn listed(wire: &mut Wire, states: &[&str]) -> Vec<(String, String)> {
    let states = states.iter().map(|state| text(state)).collect();
    let request = ListTransactionsRequest::default().with_state_filters(states);
    let response = wire.call(1, &request);
    assert_eq!(response.error_code, 0);
    let listed = response.transaction_states.into_iter();
    listed
        .map(|it| {
            (
                it.transactional_id.to_string(),
                it.transaction_state.to_string(),
            )
        })
        .collect()
}

#[test]
#[ignore = "gate, release"]
fn a_transaction_ends_whenever_the_broker_is_killed() {
    if lacks_own_process("a_transaction_ends_whenever_the_broker_is_killed") {
        return;
    }
    let mut broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("killed");
    create_topic(&mut wire, &topic, 7);
    find_coordinator(&mut wire, "tx");
    let mut session = producer(&mut wire, "tx");
    for round in 0..6 {
        assert_eq!(add(&mut wire, "tx", session, &topic, &[0, 3, 6]), 0);
        if round % 3 == 0 {
            broker.kill_and_restart();
            wire = broker.wire();
            find_coordinator(&mut wire, "tx");
            let open = describe(&mut wire, "tx");
            assert_eq!(open.transaction_state, text("Ongoing"));
            assert_eq!(open.topics[0].partitions, [0, 3, 6]);
        }
        let is_commit = round % 2 == 0;
        let ended = end(&mut wire, 5, "tx", session, is_commit);
        assert_eq!(ended.error_code, 0, "{ended:?}");
        if round % 3 == 1 {
            broker.kill_and_restart();
            wire = broker.wire();
            find_coordinator(&mut wire, "tx");
        }
        let state = if is_commit {
            "CompleteCommit"
        } else {
            "CompleteAbort"
        };
        await_state(&mut wire, "tx", state);
        // Each transaction has its own epoch, and a client that missed the response may retry.
        let next = (ended.producer_id.0, ended.producer_epoch);
        assert_eq!(next, (session.0, session.1 + 1));
        let again = end(&mut wire, 5, "tx", session, is_commit);
        assert_eq!((again.error_code, again.producer_epoch), (0, next.1));
        session = next;
    }
}

#[test]
fn a_new_producer_fences_the_one_before() {
    if lacks_own_process("a_new_producer_fences_the_one_before") {
        return;
    }
    let broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("fenced");
    create_topic(&mut wire, &topic, 1);
    find_coordinator(&mut wire, "tx");
    let old = producer(&mut wire, "tx");
    assert_eq!(add(&mut wire, "tx", old, &topic, &[0]), 0);
    let new = producer(&mut wire, "tx");
    assert!(new.1 > old.1);
    assert_eq!(
        add(&mut wire, "tx", old, &topic, &[0]),
        code::PRODUCER_FENCED
    );
    let refused = end(&mut wire, 1, "tx", old, true).error_code;
    assert_eq!(
        refused,
        code::INVALID_PRODUCER_EPOCH,
        "as old clients know it"
    );
    assert_eq!(add(&mut wire, "tx", new, &topic, &[0]), 0);
    assert_eq!(end(&mut wire, 4, "tx", new, true).error_code, 0);
}

#[test]
fn a_batch_outside_of_its_transaction_is_refused_as_the_client_knows_it() {
    if lacks_own_process("a_batch_outside_of_its_transaction_is_refused_as_the_client_knows_it") {
        return;
    }
    let broker = Broker::start();
    let mut wire = broker.wire();
    let topic = unique_topic("outside");
    create_topic(&mut wire, &topic, 2);
    find_coordinator(&mut wire, "tx");
    let (id, epoch) = producer(&mut wire, "tx");
    assert_eq!(add(&mut wire, "tx", (id, epoch), &topic, &[0]), 0);
    let mut batch = Batch::of(&["a"]).producer(id, epoch, 0);
    batch.attributes |= TRANSACTIONAL;
    let request = produce_request(&topic, 1, -1, batch.build())
        .with_transactional_id(Some(transactional_id("tx")));
    for (version, expected) in [
        (10, code::INVALID_TXN_STATE),
        (11, code::TRANSACTION_ABORTABLE),
    ] {
        let response = wire.call(version, &request);
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, expected, "version {version}");
    }
}

#[test]
fn a_deleted_topic_does_not_hold_up_a_transaction() {
    if lacks_own_process("a_deleted_topic_does_not_hold_up_a_transaction") {
        return;
    }
    let broker = Broker::start();
    let mut wire = broker.wire();
    let (kept, deleted) = (unique_topic("kept"), unique_topic("deleted"));
    create_topic(&mut wire, &kept, 1);
    create_topic(&mut wire, &deleted, 1);
    find_coordinator(&mut wire, "tx");
    let session = producer(&mut wire, "tx");
    assert_eq!(add(&mut wire, "tx", session, &kept, &[0]), 0);
    assert_eq!(add(&mut wire, "tx", session, &deleted, &[0]), 0);
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![name(&deleted)])
        .with_timeout_ms(10_000);
    assert_eq!(wire.call(5, &delete).responses[0].error_code, 0);
    assert_eq!(end(&mut wire, 4, "tx", session, true).error_code, 0);
    await_state(&mut wire, "tx", "CompleteCommit");
    let missing = add(&mut wire, "tx", session, &deleted, &[0]);
    assert_eq!(missing, code::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
#[ignore = "gate"]
fn the_settings_of_transactions_have_their_effect() {
    if lacks_own_process("the_settings_of_transactions_have_their_effect") {
        return;
    }
    let config = "transaction.max.timeout.ms = 600000\n\
                  transaction.abort.timed.out.transaction.cleanup.interval.ms = 100\n\
                  transaction.remove.expired.transaction.cleanup.interval.ms = 100\n\
                  transactional.id.expiration.ms = 3000\n\
                  add.partitions.to.txn.retry.backoff.max.ms = 0\n\
                  transaction.state.log.num.partitions = 7\n\
                  transaction.state.log.replication.factor = 3\n\
                  transaction.state.log.min.isr = 2\n\
                  transaction.state.log.segment.bytes = 2000000\n";
    let broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    let topic = unique_topic("settings");
    create_topic(&mut wire, &topic, 1);
    find_coordinator(&mut wire, "tx");
    let made = describe_topic(&mut wire, TRANSACTIONS_TOPIC);
    assert_eq!(made.partitions.len(), 7);
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(TRANSACTIONS_TOPIC))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let configs = wire.call(4, &request).results.swap_remove(0).configs;
    let configs: BTreeMap<String, Option<String>> = configs
        .into_iter()
        .map(|it| (it.name.to_string(), it.value.map(|value| value.to_string())))
        .collect();
    let value = |name: &str| configs[name].as_deref();
    assert_eq!(value("segment.bytes"), Some("2000000"));
    assert_eq!(
        value("min.insync.replicas"),
        Some("1"),
        "there is one broker"
    );
    assert_eq!(value("cleanup.policy"), Some("compact"));

    let refused = init(&mut wire, 4, &init_request("tx", 600_001)).error_code;
    assert_eq!(refused, code::INVALID_TRANSACTION_TIMEOUT);
    let begun = init(&mut wire, 4, &init_request("tx", 600_000));
    let session = (begun.producer_id.0, begun.producer_epoch);
    assert_eq!(add(&mut wire, "tx", session, &topic, &[0]), 0);
    assert_eq!(
        listed(&mut wire, &["Ongoing"]),
        [("tx".into(), "Ongoing".into())]
    );
    assert_eq!(end(&mut wire, 4, "tx", session, true).error_code, 0);
    await_state(&mut wire, "tx", "CompleteCommit");

    let begun = init(&mut wire, 4, &init_request("tx", 500));
    let session = (begun.producer_id.0, begun.producer_epoch);
    assert_eq!(add(&mut wire, "tx", session, &topic, &[0]), 0);
    await_state(&mut wire, "tx", "CompleteAbort");
    let fenced = end(&mut wire, 4, "tx", session, true).error_code;
    assert_eq!(fenced, code::PRODUCER_FENCED);
    eventually("the id expires", Duration::from_secs(30), || {
        describe(&mut wire, "tx").error_code == code::TRANSACTIONAL_ID_NOT_FOUND
    });
    assert_eq!(listed(&mut wire, &[]), []);
}

/// What a command prints with `--json`.
fn ringmain(broker: &Broker, words: &[&str]) -> Value {
    let mut command = Command::new(broker_binary());
    let output = command
        .args(words)
        .env("RINGMAIN_BOOTSTRAP", broker.bootstrap());
    let output = output.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {errors}");
    match words.contains(&"--json") {
        true => serde_json::from_slice(&output.stdout).unwrap(),
        false => Value::Null,
    }
}

#[test]
fn the_command_line_finds_and_aborts_transactions() {
    if lacks_own_process("the_command_line_finds_and_aborts_transactions") {
        return;
    }
    let config = "transaction.partition.verification.enable = false\n";
    let broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    let topic = unique_topic("inspected");
    create_topic(&mut wire, &topic, 2);
    find_coordinator(&mut wire, "tx");
    let session = producer(&mut wire, "tx");
    assert_eq!(add(&mut wire, "tx", session, &topic, &[0]), 0);
    // One transaction that its coordinator knows, and one hanging transaction.
    for (partition, producer_id) in [(0, session.0), (1, 77_777)] {
        const WITHOUT_ADDING: i16 = 9;
        let mut batch = Batch::of(&["a"]).producer(producer_id, session.1, 0);
        batch.attributes |= TRANSACTIONAL;
        let mut request = produce_request(&topic, partition, -1, batch.build());
        request.transactional_id = Some(transactional_id("tx"));
        let response = wire.call(WITHOUT_ADDING, &request);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    wait_until("the transaction's age", || {
        let count = broker.metric("open_transactions");
        count == 1 && broker.seconds("oldest_transaction_seconds") > 0.0
    });

    let listed = ringmain(&broker, &["txn", "list", "--state", "ongoing", "--json"]);
    assert_eq!(
        listed,
        json!([{"id": "tx", "state": "Ongoing", "producer_id": session.0}])
    );
    let described = ringmain(&broker, &["txn", "describe", "tx", "--json"]);
    assert_eq!(described["partitions"], json!([[topic, 0]]));
    let find = ["txn", "find-hanging", "--before", "now", "--json"];
    let hanging = ringmain(&broker, &find);
    assert_eq!(hanging.as_array().unwrap().len(), 1, "{hanging}");
    assert_eq!(hanging[0]["producer_id"], 77_777);
    assert_eq!(hanging[0]["start_offset"], 0);
    let place = ["--topic", &topic, "--partition", "1", "--start-offset", "0"];
    let aborted = ringmain(&broker, &[&["txn", "abort", "--json"][..], &place].concat());
    assert_eq!(aborted["producer_id"], 77_777);
    assert_eq!(ringmain(&broker, &find), json!([]));

    assert_eq!(
        ringmain(&broker, &["txn", "abort", "tx", "--json"]),
        json!({"id": "tx", "former_state": "Ongoing", "aborted": true})
    );
    assert_eq!(
        add(&mut wire, "tx", session, &topic, &[0]),
        code::PRODUCER_FENCED
    );
    assert_eq!(
        ringmain(&broker, &["txn", "describe", "tx", "--json"])["state"],
        "Empty"
    );
}

fn reader(broker: &Broker, topic: &str, isolation: &str) -> BaseConsumer {
    let consumer: BaseConsumer = clients::config(&broker.bootstrap())
        .set("group.id", "reader")
        .set("auto.offset.reset", "earliest")
        .set("isolation.level", isolation)
        .create()
        .unwrap();
    consumer.subscribe(&[topic]).unwrap();
    consumer
}

/// Returns the values that a consumer reads until it gets `last`.
fn read_until(consumer: &BaseConsumer, last: &str) -> Vec<String> {
    let mut values = Vec::new();
    eventually("the last record", Duration::from_secs(60), || {
        if let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) {
            let value = record.payload().unwrap_or_default();
            values.push(String::from_utf8_lossy(value).into_owned());
        }
        values.last().is_some_and(|value| value == last)
    });
    values
}

#[test]
fn committed_records_are_read_and_aborted_ones_are_not() {
    if lacks_own_process("committed_records_are_read_and_aborted_ones_are_not") {
        return;
    }
    const TIMEOUT: Duration = Duration::from_secs(60);
    let broker = Broker::start_without_join_delay();
    let topic = unique_topic("isolated");
    create_topic(&mut broker.wire(), &topic, 1);
    let producer: BaseProducer = clients::config(&broker.bootstrap())
        .set("transactional.id", "writer")
        .create()
        .unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    for (value, is_commit) in [("one", true), ("two", false), ("three", true)] {
        producer.begin_transaction().unwrap();
        for number in 0..3 {
            let payload = format!("{value} {number}");
            let record = BaseRecord::<(), _>::to(&topic).payload(&payload);
            producer.send(record).map_err(|(error, _)| error).unwrap();
        }
        match is_commit {
            true => producer.commit_transaction(TIMEOUT).unwrap(),
            false => {
                producer.flush(TIMEOUT).unwrap();
                producer.abort_transaction(TIMEOUT).unwrap();
            }
        }
    }
    let committed = read_until(&reader(&broker, &topic, "read_committed"), "three 2");
    assert_eq!(
        committed,
        ["one 0", "one 1", "one 2", "three 0", "three 1", "three 2"]
    );
}
