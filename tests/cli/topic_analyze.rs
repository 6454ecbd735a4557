//! `topic analyze`: its figures, and that advice disappears once it is followed.

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rdkafka::producer::BaseRecord;
use serde_json::{Value, json};

use crate::clients::{self, Deliveries};
use crate::runner::{TIMEOUT, run};
use crate::support::batch::{Batch, GZIP, ZSTD, now_ms};
use crate::support::calls::{create_topic, create_topic_with, produce_ok, produce_request};
use crate::support::{Broker, Settings, transactions, unique_topic, wait_for};

fn analyze(broker: &Broker, topic: &str, options: &[&str]) -> Value {
    let words = [&["topic", "analyze", topic, "--json"], options].concat();
    run(&broker.bootstrap(), &words, b"").ok().json()[0].take()
}

fn analyze_text(broker: &Broker, topic: &str, options: &[&str]) -> String {
    let words = [&["topic", "analyze", topic], options].concat();
    run(&broker.bootstrap(), &words, b"").ok().text().to_owned()
}

#[track_caller]
fn assert_near(found: &Value, expected: f64, tolerance: f64) {
    let error = (found.as_f64().expect("a number") / expected - 1.0).abs();
    assert!(error <= tolerance, "{found} is not about {expected}");
}

fn random(number: usize, bytes: usize) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(number as u64);
    (0..bytes).map(|_| random.random()).collect()
}

/// What librdkafka produces to a new topic. The timestamps span two seconds.
#[derive(Clone)]
struct Load {
    settings: Vec<(String, String)>,
    partitions: i32,
    records: usize,
    key: fn(usize) -> String,
    value: fn(usize) -> Vec<u8>,
    waits_for_each: bool,
}

impl Load {
    fn new(records: usize, settings: &str) -> Self {
        let load = Self {
            settings: Vec::new(),
            partitions: 1,
            records,
            key: |it| format!("{it:05}"),
            value: |it| random(it, 495),
            waits_for_each: false,
        };
        load.with("enable.idempotence=true linger.ms=200")
            .with(settings)
    }

    /// Applies each `name=value` in the text.
    fn with(mut self, text: &str) -> Self {
        let pairs = text.split([' ', ',']).filter_map(|it| it.split_once('='));
        (self.settings).extend(pairs.map(|(name, value)| (name.into(), value.into())));
        self
    }

    fn produce(&self, broker: &Broker) -> String {
        let topic = unique_topic("load");
        create_topic(&mut broker.wire(), &topic, self.partitions);
        let (mut config, deliveries) =
            (clients::config(&broker.bootstrap()), Deliveries::default());
        config.extend(self.settings.clone());
        let producer = clients::producer(&config, &deliveries);
        let start_ms = now_ms() - 10_000;
        for number in 0..self.records {
            let (key, value) = ((self.key)(number), (self.value)(number));
            let record = BaseRecord::with_opaque_to(&topic, Box::new(number))
                .key(key.as_bytes())
                .payload(&value[..])
                .timestamp(start_ms + (number * 2000 / (self.records - 1)) as i64);
            clients::send(&producer, record);
            let must_wait = self.waits_for_each || number + 1 == self.records;
            let deadline = Instant::now() + TIMEOUT;
            while must_wait && deliveries.acknowledged_count() <= number {
                assert!(Instant::now() < deadline, "no acknowledgement");
                producer.poll(Duration::from_millis(1));
            }
        }
        topic
    }

    /// Returns the report, which must have exactly this advice, and a load that follows the advice.
    fn advised(self, broker: &Broker, setting: &str) -> (Value, Self) {
        let report = analyze(broker, &self.produce(broker), &[]);
        let advice = report["advice"].as_array().expect("advice");
        let settings: Vec<_> = advice.iter().map(|it| &it["setting"]).collect();
        assert_eq!(settings, [setting], "{report}");
        let followed = self.with(advice[0]["librdkafka"].as_str().unwrap());
        (report, followed)
    }

    fn assert_is_fine(&self, broker: &Broker) -> Value {
        let report = analyze(broker, &self.produce(broker), &[]);
        assert_eq!(report["advice"], json!([]), "{report}");
        report
    }
}

#[test]
#[ignore = "gate, release"]
fn small_and_full_batches_get_advice_until_it_is_followed() {
    let broker = Broker::start();
    let mut load = Load::new(200, "linger.ms=0");
    load.waits_for_each = true;
    let (report, mut load) = load.advised(&broker, "linger.ms");
    assert_eq!(report["records_per_second"], 100.0);
    assert_eq!(report["batches_per_second"], 100.0);
    assert_eq!(report["bytes_per_second"], 57_000.0);
    assert_eq!(report["records_per_batch"]["max"], 1);
    assert_eq!(report["record_bytes"]["p50"], 500);
    assert_eq!(report["batch_bytes"]["p50"], 570);
    let gain = "about 10 batches/s instead of 100, for up to 100 ms more latency";
    assert_eq!(report["advice"][0]["gain"], gain);
    load.waits_for_each = false;
    load.assert_is_fine(&broker);

    let (report, load) = Load::new(6000, "batch.size=16384").advised(&broker, "batch.size");
    assert_near(&report["batch_bytes"]["p50"], 16_100.0, 0.02);
    assert_near(&report["records_per_batch"]["p50"], 31.0, 0.04);
    load.assert_is_fine(&broker);
}

#[test]
#[ignore = "gate, release"]
fn bursts_are_judged_whatever_the_mean_rate() {
    let broker = Broker::start();
    let (wire, start_ms) = (&mut broker.wire(), now_ms() - 10_000);
    let topic = unique_topic("burst");
    create_topic(wire, &topic, 4);
    let mut produce = |numbers: std::ops::Range<i64>, start_ms: i64| {
        for number in numbers {
            let batch = Batch::of(&["a"]).without_keys();
            let batch = batch.timestamp(start_ms + number / 30).build();
            produce_ok(wire, &topic, 0, batch);
        }
    };
    produce(0..200, start_ms);
    let text = analyze_text(&broker, &topic, &[]);
    assert!(text.contains("not judged: batching, skew;"), "{text}");
    assert!(text.contains("the skew may be chance"), "{text}");
    assert!(!text.contains("nothing to change"), "{text}");

    let assert_advises_linger = |report: Value| {
        assert_eq!(report["advice"][0]["setting"], "linger.ms", "{report}");
        let gain = report["advice"][0]["gain"].as_str().unwrap();
        assert!(gain.contains(" times fewer batches"), "{gain}");
        report["batches_per_second"].as_f64()
    };
    produce(200..1200, start_ms);
    assert_eq!(assert_advises_linger(analyze(&broker, &topic, &[])), None);

    let early = Batch::of(&["a"]).timestamp(start_ms - 3_000_000);
    produce_ok(wire, &topic, 1, early.build());
    assert!(assert_advises_linger(analyze(&broker, &topic, &[])).unwrap() < 1.0);
}

#[test]
#[ignore = "gate, release"]
fn compression_is_advised_only_where_it_saves() {
    // One batch, however slow the producer is. A small one would compress less, or not at all.
    const ONE_BATCH: &str = "batch.num.messages=1000 linger.ms=20000";
    let broker = Broker::start();
    let mut load = Load::new(1000, ONE_BATCH);
    load.value = |it| format!(r#"{{"order":{it},"status":"shipped","country":"AT"}}"#).into();
    let (before, load) = load.advised(&broker, "compression.type");
    assert_eq!(before["codecs"], json!({"none": 1.0}));
    let after = load.assert_is_fine(&broker);
    let ratio = before["bytes"].as_f64().unwrap() / after["bytes"].as_f64().unwrap();
    assert_near(&after["compression_ratio"], ratio, 0.05);
    let gain = before["advice"][0]["gain"].as_str().unwrap();
    let promised: Value = gain.split(' ').nth(1).unwrap().parse().unwrap();
    assert_near(&promised, 100.0 - 100.0 / ratio, 0.05);

    let mut load = Load::new(1000, ONE_BATCH).with("compression.type=zstd");
    // Not quite random: librdkafka sends a batch uncompressed if that is smaller.
    load.value = |it| random(it, 495).iter().map(|byte| *byte.max(&13)).collect();
    let (report, load) = load.advised(&broker, "compression.type");
    assert_eq!(report["codecs"], json!({"zstd": 1.0}));
    assert_eq!(report["advice"][0]["java"], "compression.type=none");
    load.assert_is_fine(&broker);
}

#[test]
#[ignore = "gate, release"]
fn skew_is_traced_to_a_key_that_is_printed_only_on_request() {
    let broker = Broker::start();
    let mut load = Load::new(1000, "");
    load.partitions = 4;
    load.key = |it| match it % 5 {
        0..3 => "secret\u{1b}".to_owned(),
        _ => it.to_string(),
    };
    let topic = load.produce(&broker);
    let text = analyze_text(&broker, &topic, &[]);
    assert!(text.contains("key #1 has 60 %"), "{text}");
    assert!(!text.contains("secret"), "{text}");
    let text = analyze_text(&broker, &topic, &["--show-keys"]);
    assert!(text.contains(r"`secret\x1b` has 60 %"), "{text}");

    let (report, mut load) = load.advised(&broker, "key");
    assert_near(&report["skew"]["ratio"], 2.8, 0.05);
    let partition = &report["skew"]["busiest_partition"];
    let expected = json!([{"share": 0.6, "partition": partition, "key": null}]);
    assert_eq!(report["hot_keys"], expected);
    load.key = |it| it.to_string();
    load.assert_is_fine(&broker);
}

#[test]
#[ignore = "gate, release"]
fn a_small_sample_biases_neither_rates_nor_sizes() {
    let broker = Broker::start();
    let (wire, topic) = (&mut broker.wire(), unique_topic("sampled"));
    create_topic(wire, &topic, 2);
    let (start_ms, mut bytes) = (now_ms() - 200_000, 0);
    // Partition 0 has nine tenths of the records, and partition 1 most of the bytes.
    for second in 0..100 {
        for (partition, count, size) in [(0, 90, 20), (1, 10, 1000)] {
            let batch = Batch::sized(count, size).without_keys();
            let batch = batch.timestamp(start_ms + second * 1000).build();
            bytes += batch.len();
            produce_ok(wire, &topic, partition, batch);
        }
    }
    let report = analyze(&broker, &topic, &["--max-bytes", "300KB"]);
    assert_eq!(report["sample"]["is_complete"], false);
    assert!(report["sample"]["fetched_bytes"].as_u64().unwrap() < 330_000);
    assert_eq!(report["records"], 10_000);
    assert_eq!(report["skew"]["ratio"], 1.8);
    assert_near(&report["records_per_second"], 10_000.0 / 99.089, 0.0001);
    assert_near(&report["bytes"], bytes as f64, 0.15);
    assert_near(&report["batches"], 200.0, 0.1);
    assert_eq!(report["record_bytes"]["p50"], 20);
    assert_eq!(report["record_bytes"]["p99"], 1000);

    let [from, until] = [10, 30].map(|it| format!("@{}", start_ms + it * 1000));
    let report = analyze(&broker, &topic, &["--from", &from, "--until", &until]);
    assert_eq!(report["sample"]["is_complete"], true);
    assert_near(&report["records_per_second"], 2000.0 / 19.089, 0.0001);
    assert_eq!(report["batches"], 40);
    let options = ["--until", &until, "--max-bytes", "1KiB"];
    let report = analyze(&broker, &topic, &options);
    assert_eq!(report["until_ms"], start_ms + 29_089);
    let text = analyze_text(&broker, &topic, &["--until", &format!("@{start_ms}")]);
    assert!(text.contains("; a later --until includes them"), "{text}");

    // Simulate retention by size.
    let words = [
        "topic",
        "delete-records",
        &topic,
        "-p",
        "0",
        "--before",
        "4500",
    ];
    run(&broker.bootstrap(), &words, b"").ok();
    let report = analyze(&broker, &topic, &[]);
    assert_eq!(report["skew"]["ratio"], 1.8, "{report}");
    assert_eq!(report["records"], 5000);
}

#[test]
#[ignore = "gate, release"]
fn unusual_topics_get_a_note_instead_of_wrong_figures() {
    let broker = Broker::start();
    let (wire, now) = (&mut broker.wire(), now_ms());
    let one = |ms| Batch::of(&["a"]).timestamp(ms);
    let bomb = Batch::sized(1, 33 << 20).compression(ZSTD);
    let table = [
        (vec![], "-1h", "has no records\n"),
        (vec![one(now - 7_200_000)], "-1h", "1 outside it; --from"),
        (vec![one(now - 7_200_000)], "start", "only one batch"),
        (vec![one(now), one(now)], "-1h", "less than a second"),
        (vec![one(-1), one(-1)], "start", "timestamps are missing"),
        (vec![one(now), one(now + 600_000)], "-1h", "in the future"),
        (vec![Batch::keyed("k", None)], "-1h", "100 % are tombstones"),
        (vec![one(now).compression(GZIP)], "-1h", "gzip 100 %"),
        (vec![bomb], "-1h", "were not opened (1 in the sample)"),
    ];
    for (batches, from, expected) in table {
        let topic = unique_topic("unusual");
        create_topic_with(wire, &topic, 1, &[("retention.ms", "-1")]);
        for batch in batches {
            produce_ok(wire, &topic, 0, batch.build());
        }
        let text = analyze_text(&broker, &topic, &["--from", from]);
        assert!(text.contains(expected), "{expected}: {text}");
        assert!(!text.contains("records/s"), "{text}");
    }
    for options in [["--from", "17"], ["--from", "end"], ["--max-bytes", "0"]] {
        let words = [&["topic", "analyze", "any"], &options[..]].concat();
        assert_eq!(run(&broker.bootstrap(), &words, b"").code, Some(2));
    }
}

#[test]
#[ignore = "gate, release"]
fn markers_are_not_records_and_compacted_records_still_count() {
    const TRANSACTIONAL: i16 = 1 << 4;
    let broker = Settings::default()
        .config("log.cleaner.backoff.ms = 50\n")
        .start();
    let wire = &mut broker.wire();
    let [topic, compacted, id] = ["marked", "compacted", "writer"].map(unique_topic);
    create_topic(wire, &topic, 1);
    transactions::find_coordinator(wire, &id);
    let session = transactions::producer(wire, &id);
    assert_eq!(transactions::add(wire, &id, session, &topic, &[0]), 0);
    let mut batch = Batch::of(&["a", "b"]).producer(session.0, session.1, 0);
    batch.attributes |= TRANSACTIONAL;
    let request = produce_request(&topic, 0, -1, batch.build())
        .with_transactional_id(Some(transactions::transactional_id(&id)));
    wire.call(9, &request);
    assert!(analyze_text(&broker, &topic, &[]).contains("open transaction"));
    assert_eq!(transactions::end(wire, 3, &id, session, true).error_code, 0);
    let report = wait_for("the marker", || match analyze(&broker, &topic, &[]) {
        report if report["sample"]["is_complete"] == true => Ok(report),
        report => Err(report),
    });
    let counts = ["offsets", "records", "batches"].map(|it| &report[it]);
    assert_eq!(counts, [3, 2, 1]);

    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    create_topic_with(wire, &compacted, 1, &settings);
    let start_ms = now_ms() - 60_000;
    for second in 0..10 {
        let batch = Batch::keyed("same", Some(vec![1])).timestamp(start_ms + second * 1000);
        produce_ok(wire, &compacted, 0, batch.build());
    }
    let options = ["--from", "start"];
    let report = wait_for("compaction", || {
        match analyze(&broker, &compacted, &options) {
            report if report["notes"].to_string().contains("compaction has") => Ok(report),
            report => Err(report),
        }
    });
    assert_eq!(report["records"], 10);
    assert!(report["sample"]["records"].as_u64().unwrap() < 10);
    let words = ["topic", "analyze", &compacted, "--from", "start"];
    let shown = run(&broker.bootstrap(), &words, b"");
    assert!(
        shown.text().contains(": up to 10 records"),
        "{}",
        shown.text()
    );
}
