//! The newest records and their export, where timestamps do not follow the order of writing.

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use super::{column, create, values};
use crate::clients;
use crate::harness::TIMEOUT;
use crate::http::Http;
use crate::support::batch::{Batch, ZSTD, now_ms};
use crate::support::calls::produce_ok;
use crate::support::{Broker, Settings};

fn start(partitions: i32) -> (Broker, Http) {
    let broker = Broker::start();
    let http = Http::of_broker(&broker);
    create(&http, json!({"name": "t", "partitions": partitions}));
    (broker, http)
}

fn newest(http: &Http, query: &str) -> Value {
    http.get(&format!("/v1/topics/t/records?{query}")).ok()
}

fn offsets(page: &Value, partition: i32) -> Vec<i64> {
    let records = page["records"].as_array().unwrap().iter();
    let own = records.filter(|it| it["partition"] == partition);
    own.map(|it| it["offset"].as_i64().unwrap()).collect()
}

#[test]
fn a_partitions_records_are_listed_and_exported_in_the_order_of_their_offsets() {
    let (broker, http) = start(2);
    let (mut wire, now) = (broker.wire(), now_ms());
    for (partition, value, age_ms) in [
        (0, Some("first"), 20),
        (0, Some("second"), 10),
        (1, Some("other"), 25),
        (0, None, 30),
    ] {
        let batch = Batch::keyed("k", value.map(Vec::from)).timestamp(now - age_ms);
        produce_ok(&mut wire, "t", partition, batch.build());
    }
    for query in ["from=latest", "from=start"] {
        assert_eq!(offsets(&newest(&http, query), 0), [0, 1, 2], "{query}");
    }
    assert_eq!(offsets(&newest(&http, "limit=3"), 0), [1, 2]);

    let records = [(0, 2), (1, 0), (0, 0), (0, 1)];
    let records =
        records.map(|(partition, offset)| json!({"partition": partition, "offset": offset}));
    let export = http.post("/v1/topics/t/records/export", json!({"records": records}));
    let lines = export.text.lines();
    let lines: Value = lines
        .map(|it| serde_json::from_str::<Value>(it).unwrap())
        .collect();
    assert_eq!(
        column(&lines, "value"),
        json!(["first", "other", "second", null])
    );
}

#[test]
fn the_newest_records_include_a_partition_whose_timestamps_are_behind() {
    // With many partitions, their highest timestamps decide which are read first.
    for partitions in [2, 40] {
        let (broker, http) = start(partitions);
        let (mut wire, now) = (broker.wire(), now_ms());
        for partition in 1..partitions {
            let batch = Batch::of(&["punctual"; 100]).timestamp(now - 1000);
            produce_ok(&mut wire, "t", partition, batch.build());
        }
        for values in [&["late"; 20][..], &["late"; 3]] {
            let batch = Batch::of(values).timestamp(now - 3_600_000);
            produce_ok(&mut wire, "t", 0, batch.build());
        }
        for query in ["", "filter=a"] {
            let page = newest(&http, query);
            assert_eq!(
                (values(&page).len(), &page["unlisted_partitions"]),
                (50, &json!(0))
            );
            let share = if partitions == 2 { 8 } else { 1 };
            assert_eq!(offsets(&page, 0), Vec::from_iter(23 - share..23));
            for partition in 1..partitions {
                let offsets = offsets(&page, partition);
                assert_eq!(offsets, Vec::from_iter(100 - offsets.len() as i64..100));
            }
        }
        assert_eq!(
            newest(&http, "limit=1")["unlisted_partitions"],
            partitions - 1
        );
    }
}

#[test]
fn emptying_a_topic_counts_its_committed_records() {
    let (broker, http) = start(1);
    let mut config = clients::config(&broker.bootstrap());
    let producer: BaseProducer = config.set("transactional.id", "writer").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    for commits in [true, false, true] {
        producer.begin_transaction().unwrap();
        producer
            .send(BaseRecord::<(), _>::to("t").payload("v"))
            .unwrap();
        producer.flush(TIMEOUT).unwrap();
        match commits {
            true => producer.commit_transaction(TIMEOUT).unwrap(),
            false => producer.abort_transaction(TIMEOUT).unwrap(),
        }
    }
    crate::harness::wait_equal("the records", 2, || values(&newest(&http, "")).len());
    assert_eq!(
        http.delete("/v1/topics/t/records").ok(),
        json!({"name": "t", "deleted": 2, "is_exact": true})
    );
}

#[test]
fn emptying_a_topic_expands_no_batch_beyond_the_memory_of_requests() {
    let config = format!("ringmain.memory.bytes = {}\nringmain.shards = 1", 256 << 20);
    let broker = Settings::default().config(&config).start();
    let http = Http::of_broker(&broker);
    create(&http, json!({"name": "t", "partitions": 1}));
    let batch = Batch::sized(200, 100_000).compression(ZSTD).build();
    produce_ok(&mut broker.wire(), "t", 0, batch);
    assert_eq!(
        http.delete("/v1/topics/t/records").ok(),
        json!({"name": "t", "deleted": 200, "is_exact": false})
    );
}
