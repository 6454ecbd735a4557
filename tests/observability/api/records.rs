//! Reading and writing records.

use std::thread;

use rdkafka::Message;
use rdkafka::message::Headers;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use super::{assert_says, bytes, column, create, values};
use crate::clients;
use crate::harness::{Cluster, TIMEOUT, wait_until};
use crate::http::Http;
use crate::support::batch::{self, Batch};
use crate::support::calls::produce_ok;
use crate::support::{Broker, Settings};

fn read(http: &Http, topic: &str, query: &str) -> Value {
    http.get(&format!("/v1/topics/{topic}/records?{query}"))
        .ok()
}

fn cursor(page: &Value) -> String {
    format!("cursor={}", page["cursor"].as_str().unwrap())
}

/// The pages from `from` to the end.
fn read_pages(http: &Http, topic: &str, from: &str, query: &str) -> Vec<Value> {
    let mut pages = vec![read(http, topic, &format!("{from}&{query}"))];
    while let Some(last) = pages.last().filter(|it| it["at_end"] == false) {
        let next = read(http, topic, &format!("{}&{query}", cursor(last)));
        assert_ne!(next["cursor"], last["cursor"], "the cursor stands still");
        pages.push(next);
    }
    pages
}

fn read_all(http: &Http, topic: &str, query: &str) -> Vec<String> {
    read_pages(http, topic, "from=start", query)
        .iter()
        .flat_map(values)
        .collect()
}

fn names(numbers: impl IntoIterator<Item = i64>) -> Vec<String> {
    numbers.into_iter().map(|it| format!("v{it}.")).collect()
}

fn now_ms() -> i64 {
    Batch::of(&[]).base_timestamp_ms
}

/// librdkafka writes record `n` at `base_ms + n`, to the partition that `partition_of` gives.
fn write(
    bootstrap: &str,
    topic: &str,
    count: i64,
    base_ms: i64,
    partition_of: impl Fn(i64) -> i64,
) {
    let producer: BaseProducer = clients::config(bootstrap)
        .set("enable.idempotence", "true")
        .set("batch.num.messages", "7")
        .create()
        .unwrap();
    for (number, value) in (0..).zip(names(0..count)) {
        let record = BaseRecord::<(), _>::to(topic).payload(&value);
        let record = record
            .partition(partition_of(number) as i32)
            .timestamp(base_ms + number);
        producer.send(record).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}

pub fn produce_and_read(cluster: &Cluster, http: &Http) {
    create(http, json!({"name": "events", "partitions": 6}));
    let base_ms = now_ms() - 60_000;
    // The newest are all in one partition.
    write(&cluster.bootstrap(), "events", 300, base_ms, |it| {
        if it < 270 { it % 5 } else { 2 }
    });

    assert_eq!(read_all(http, "events", "limit=41"), names(0..300));
    assert_eq!(
        read_all(http, "events", "limit=3&filter=v29"),
        names([29].into_iter().chain(290..300))
    );
    assert_eq!(values(&read(http, "events", "")), names(250..300));
    assert_eq!(
        values(&read(http, "events", "limit=2&filter=v1")),
        names([198, 199])
    );
    assert_eq!(
        values(&read(http, "events", "partition=1&limit=2")),
        names([261, 266])
    );
    assert_eq!(
        values(&read(http, "events", "partition=1&from=3&limit=2")),
        names([16, 21])
    );
    let from_time = format!("from_time_ms={}&limit=4", base_ms + 123);
    assert_eq!(values(&read(http, "events", &from_time)), names(123..127));
    for query in [
        "from=9999",
        "from=end",
        "from_time_ms=99999999999999",
        "from=start&filter=none",
    ] {
        let page = read(http, "events", query);
        assert_eq!(
            (&page["records"], &page["at_end"]),
            (&json!([]), &json!(true)),
            "{query}"
        );
    }

    // Any node continues a cursor, and a partition that is added is read from its start.
    let follow = format!(
        "{}&wait_ms=5000",
        cursor(&read(http, "events", "from=latest"))
    );
    http.send("PATCH", "/v1/topics/events", Some(json!({"partitions": 7})))
        .ok();
    let record = json!({"partition": 6, "key": null, "value": "/wA=", "encoding": "base64",
        "headers": [{"key": "trace", "value": "YQ=="}, {"key": "none", "value": null}]});
    let other = Http::of_node(&cluster[2]);
    let page = thread::scope(|scope| {
        let waiting = scope.spawn(|| read(&other, "events", &follow));
        let produced = http.post("/v1/topics/events/records", record).ok();
        assert_eq!(produced, json!({"partition": 6, "offset": 0}));
        waiting.join().unwrap()
    });
    let mut record = page["records"][0].clone();
    assert!(
        record["timestamp_ms"].take().as_i64() > Some(base_ms),
        "{page}"
    );
    let headers = json!([{"key": "trace", "value": {"base64": "YQ==", "size": 1}}, {"key": "none", "value": null}]);
    let expected = json!({"partition": 6, "offset": 0, "timestamp_ms": null, "key": null,
        "value": {"base64": "/wA=", "size": 2}, "headers": headers, "header_count": 2});
    assert_eq!(record, expected);
    assert_eq!(
        read(http, "events", "filter=trac")["records"],
        page["records"]
    );
    http.get(&format!("/v1/topics/first/records?{follow}"))
        .error(410);

    // Kafka's producer sends this key to partition (479470107 mod 7).
    let tombstone = http
        .post(
            "/v1/topics/events/records",
            json!({"key": "abc", "value": null}),
        )
        .ok();
    assert_eq!(tombstone["partition"], 479_470_107 % 7);
    assert_eq!(
        read(http, "events", "filter=abc")["records"][0]["value"],
        Value::Null
    );
    let consumer = clients::consumer(&cluster.bootstrap(), "events", 7);
    let mut seen = Vec::new();
    clients::consume(&consumer, 302, TIMEOUT, |it| {
        if it.timestamp().to_millis() >= Some(base_ms + 300) {
            let header = it.headers().map(|it| it.get(0).value.unwrap().to_vec());
            seen.push((
                it.key().map(<[u8]>::to_vec),
                it.payload().map(<[u8]>::to_vec),
                header,
            ));
        }
    });
    seen.sort();
    let binary = (None, Some(vec![0xff, 0]), Some(b"a".to_vec()));
    assert_eq!(seen, [binary, (Some(b"abc".to_vec()), None, None)]);
}

#[test]
#[ignore = "gate, release"]
fn every_kind_of_log_is_read_within_limits() {
    let broker = Settings::default()
        .config("log.cleaner.backoff.ms = 50\n")
        .start();
    let http = Http::of_broker(&broker);
    codecs_and_large_records(&broker, &http);
    an_export_counts_escapes_towards_its_limit(&broker, &http);
    a_search_through_much_data(&broker, &http);
    compacted_and_deleted_records(&broker, &http);
    transactions(&broker, &http);
    many_partitions(&broker, &http);
}

fn codecs_and_large_records(broker: &Broker, http: &Http) {
    create(http, json!({"name": "codecs"}));
    let mut wire = broker.wire();
    for codec in batch::NONE..=batch::ZSTD {
        let value = format!("v{codec}.");
        produce_ok(
            &mut wire,
            "codecs",
            0,
            Batch::of(&[&value]).compression(codec).build(),
        );
    }
    assert_eq!(read_all(http, "codecs", "limit=2"), names(0..5));

    create(http, json!({"name": "large"}));
    let large = "x".repeat(100_000) + "needle";
    let batch = Batch::of(&[large.as_str(); 70]).compression(batch::ZSTD);
    produce_ok(&mut wire, "large", 0, batch.build());
    let pages = read_pages(http, "large", "from=start", "limit=500&filter=needle");
    let counts: Vec<_> = pages.iter().map(|it| values(it).len()).collect();
    assert_eq!(counts, [63, 7], "a page has at most 4 MiB");
    let value = &pages[0]["records"][0]["value"];
    assert_eq!(
        (bytes(value).len(), &value["size"]),
        (65_536, &json!(100_006))
    );

    let bomb = Batch::sized(1, 33 << 20).compression(batch::ZSTD);
    produce_ok(&mut wire, "large", 0, bomb.build());
    produce_ok(&mut wire, "large", 0, Batch::of(&["after"]).build());
    let page = read(http, "large", "from=70");
    assert_eq!(values(&page), ["after"]);
    assert_says(&page["errors"][0], "ringmain consume");
}

fn an_export_counts_escapes_towards_its_limit(broker: &Broker, http: &Http) {
    create(http, json!({"name": "escapes"}));
    // A NUL takes six bytes as JSON.
    let nuls = "\0".repeat(11 << 20);
    let batch = Batch::of(&["small", &nuls]).compression(batch::ZSTD);
    produce_ok(&mut broker.wire(), "escapes", 0, batch.build());
    let export = |offset: i64| {
        let records = json!({"records": [{"partition": 0, "offset": offset}]});
        http.post("/v1/topics/escapes/records/export", records)
    };
    assert_says(&export(1).error(413), "exceed 64 MiB");
    assert_eq!(export(0).ok()["value"], "small");
}

fn a_search_through_much_data(broker: &Broker, http: &Http) {
    create(http, json!({"name": "haystack", "partitions": 2}));
    let mut wire = broker.wire();
    let hay = Batch::sized(4, 1 << 20).compression(batch::ZSTD).build();
    produce_ok(&mut wire, "haystack", 0, Batch::of(&["old needle"]).build());
    for partition in [0, 1].repeat(12) {
        produce_ok(&mut wire, "haystack", partition, hay.clone());
    }
    produce_ok(&mut wire, "haystack", 1, Batch::of(&["new needle"]).build());
    let pages = read_pages(http, "haystack", "from=start", "filter=needle");
    assert_eq!(
        (&pages[0]["limited"], &pages[0]["at_end"]),
        (&json!(true), &json!(false))
    );
    assert_eq!(
        pages.iter().flat_map(values).collect::<Vec<_>>(),
        ["old needle", "new needle"]
    );
    assert_eq!(
        pages
            .iter()
            .map(|it| it["scanned"].as_u64().unwrap())
            .sum::<u64>(),
        98
    );
    let newest = read(http, "haystack", "filter=needle");
    assert_eq!(
        (values(&newest), &newest["limited"]),
        (vec!["new needle".to_owned()], &json!(true))
    );
}

fn compacted_and_deleted_records(broker: &Broker, http: &Http) {
    let configs = json!({"cleanup.policy": "compact,delete", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"});
    create(http, json!({"name": "compacted", "configs": configs}));
    let mut wire = broker.wire();
    let base_ms = now_ms() - 60_000;
    for (number, key) in (0..).zip(["a", "b", "b", "b", "b", "b", "b", "c"]) {
        let batch = Batch::keyed(key, Some(format!("v{number}.").into_bytes()));
        produce_ok(
            &mut wire,
            "compacted",
            0,
            batch.timestamp(base_ms + 100 * number).build(),
        );
    }
    wait_until("compaction", || {
        read_all(http, "compacted", "limit=1") == names([0, 6, 7])
    });
    assert_eq!(
        values(&read(http, "compacted", "limit=3")),
        names([0, 6, 7])
    );
    assert_eq!(values(&read(http, "compacted", "from=2")), names([6, 7]));

    let old = cursor(&read(http, "codecs", "from=start&limit=1"));
    let mut delete = std::process::Command::new(crate::support::broker_binary());
    delete.args([
        "topic",
        "delete-records",
        "codecs",
        "--before",
        "3",
        "--yes",
        "--bootstrap",
    ]);
    assert!(
        delete
            .arg(broker.bootstrap())
            .output()
            .unwrap()
            .status
            .success()
    );
    for query in [old.as_str(), "from=0", "from=latest"] {
        assert_eq!(
            values(&read(http, "codecs", query)),
            names([3, 4]),
            "{query}"
        );
    }
}

fn transactions(broker: &Broker, http: &Http) {
    create(http, json!({"name": "ledger"}));
    let producer: BaseProducer = clients::config(&broker.bootstrap())
        .set("transactional.id", "ledger")
        .create()
        .unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    for outcome in ["committed", "aborted", "committed", "aborted", "open"] {
        producer.begin_transaction().unwrap();
        for _ in 0..2 {
            producer
                .send(BaseRecord::<(), _>::to("ledger").payload(outcome))
                .unwrap();
            producer.flush(TIMEOUT).unwrap();
        }
        match outcome {
            "committed" => producer.commit_transaction(TIMEOUT).unwrap(),
            "aborted" => producer.abort_transaction(TIMEOUT).unwrap(),
            _ => {}
        }
    }
    assert_eq!(read_all(http, "ledger", "limit=1"), ["committed"; 4]);
    assert_eq!(
        column(&read(http, "ledger", "limit=3")["records"], "offset"),
        json!([1, 6, 7])
    );
    assert_eq!(
        column(&read(http, "ledger", "from=4")["records"], "offset"),
        json!([6, 7])
    );
}

fn many_partitions(broker: &Broker, http: &Http) {
    create(http, json!({"name": "wide", "partitions": 80}));
    write(&broker.bootstrap(), "wide", 240, now_ms() - 60_000, |it| {
        it * 7 % 80
    });
    assert_eq!(values(&read(http, "wide", "limit=10")), names(230..240));
    assert_eq!(values(&read(http, "wide", "limit=100")), names(140..240));
    assert_eq!(read_all(http, "wide", "limit=70"), names(0..240));
}
