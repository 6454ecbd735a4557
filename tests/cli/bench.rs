//! `ringmain bench`: its counts and its output format, but never its speed.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use ringmain_client::partitioner::partition_of_key;
use serde_json::Value;

use crate::support::{Broker, broker_binary, temp_dir, unique_topic};

/// Runs `ringmain bench` with these arguments, and returns its JSON output.
#[track_caller]
fn bench(words: &[&str]) -> Value {
    let output = Command::new(broker_binary())
        .arg("bench")
        .args(words)
        .arg("--json")
        .output()
        .expect("it runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {stderr}");
    serde_json::from_slice(&output.stdout).expect("JSON on stdout")
}

/// Returns the one-line error of a run that must fail.
#[track_caller]
fn refused(words: &[&str]) -> String {
    let output = Command::new(broker_binary())
        .arg("bench")
        .args(words)
        .output();
    let output = output.expect("it runs");
    assert_eq!(output.status.code(), Some(2), "{words:?}");
    assert!(output.stdout.is_empty());
    String::from_utf8(output.stderr).expect("text")
}

/// Asserts that all percentiles are present and ascending, and cover `count` samples.
#[track_caller]
fn assert_latencies(latency: &Value, count: u64) {
    assert_eq!(latency["count"], count, "{latency}");
    let names = ["p50", "p90", "p99", "p99_9", "p99_99", "max"];
    let values = names.map(|name| latency[name].as_f64().expect("a percentile"));
    assert!(values[0] > 0.0 && values.is_sorted(), "{latency}");
}

fn end_offsets(at: &str, topic: &str) -> Vec<u64> {
    let words = ["topic", "describe", topic, "--json", "--bootstrap", at];
    let output = Command::new(broker_binary()).args(words).output();
    let described = output.expect("it runs").stdout;
    let described: Value = serde_json::from_slice(&described).expect("JSON on stdout");
    let partitions = described["partitions"].as_array().expect("partitions");
    let ends = partitions.iter().map(|it| it["end_offset"].as_u64());
    ends.collect::<Option<_>>().expect("offsets")
}

#[test]
#[ignore = "gate, release"]
fn every_batch_is_timed_from_its_scheduled_send_to_the_consumer() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let dir = temp_dir();
    let file = dir.path().join("out.hgrm");
    let file = file.to_str().expect("UTF-8");
    for (shape, batches) in [
        (&["--producers", "3", "--consumers", "2"][..], 600),
        (&["--batches-per-request", "5", "--partitions", "5"], 600),
        (
            &["--compression", "zstd", "--skew", "1", "--acks", "1"],
            600,
        ),
        (&["--batch-bytes", "400", "--record-size", "100"], 200),
    ] {
        let topic = unique_topic("end-to-end");
        let words = ["end-to-end", "--bootstrap", &at, "--topic", &topic];
        let load = ["--rate", "6000", "--records", "600", "--histogram", file];
        let found = bench(&[&words[..], &load, shape].concat());
        assert_eq!(found["records"], 600, "{shape:?}");
        assert_latencies(&found["end_to_end_ms"], batches);
        let requests = match shape[0] {
            "--batches-per-request" => batches / 5,
            _ => batches,
        };
        assert_latencies(&found["latency_ms"], requests);
        assert_eq!(end_offsets(&at, &topic).iter().sum::<u64>(), 600);
        let text = std::fs::read_to_string(file).expect("a histogram");
        assert!(text.contains(&format!("Total count    = {batches:12}]")));
    }
    let beside = dir.path().join("out.latency_ms.hgrm");
    assert!(beside.exists(), "the latency of the answers is beside it");
}

#[test]
#[ignore = "gate, release"]
fn a_warm_up_is_sent_and_not_counted() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("warm-up");
    let words = ["end-to-end", "--bootstrap", &at, "--topic", &topic];
    let load = ["--records", "50", "--warm-up-seconds", "0.2"];
    let found = bench(&[&words[..], &load].concat());
    assert_latencies(&found["end_to_end_ms"], 50);
    assert!(end_offsets(&at, &topic).iter().sum::<u64>() > 50);
}

#[test]
#[ignore = "gate"]
fn skewed_keys_fill_the_first_partitions_most() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("skew");
    let words = ["produce", "--bootstrap", &at, "--topic", &topic];
    let load = ["--records", "2000", "--batch-bytes", "1", "--skew", "1.5"];
    let shape = ["--partitions", "4", "--connections", "2"];
    bench(&[&words[..], &load, &shape].concat());
    let ends = end_offsets(&at, &topic);
    assert_eq!(ends.iter().sum::<u64>(), 2000);
    // The expected counts are 1,197, 423, 230 and 150 of 2,000.
    assert!(ends[0] > 1000 && ends[3] < 300, "{ends:?}");
}

#[test]
#[ignore = "gate, release"]
fn every_connection_writes_to_all_partitions() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("all-partitions");
    let words = ["produce", "--bootstrap", &at, "--topic", &topic];
    // Only a connection that has all eight partitions can make such a request.
    let shape = ["--connections", "4", "--batches-per-request", "8"];
    let load = ["--records", "80", "--batch-bytes", "1"];
    bench(&[&words[..], &shape, &load].concat());
    assert_eq!(end_offsets(&at, &topic), [10; 8]);
}

#[test]
#[ignore = "gate, release"]
fn keyed_records_go_to_the_partitions_of_their_keys_in_uneven_batches() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("keyed");
    let words = ["produce", "--bootstrap", &at, "--topic", &topic];
    let shape = ["--keys", "200", "--partitions", "10", "--connections", "2"];
    let load = ["--records", "1000", "--batch-bytes", "32KiB"];
    let report = bench(&[&words[..], &shape, &load].concat());
    let records = report["records"].as_u64().expect("a count");
    assert_eq!(end_offsets(&at, &topic).iter().sum::<u64>(), records);
    assert_eq!(report["keys"], 200);
    assert!(
        report["batches_per_request"].as_u64() >= Some(8),
        "{report}"
    );
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &at)
        .set("group.id", "keyed")
        .set("check.crcs", "true")
        .create()
        .expect("a consumer");
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_range(&topic, 0, 9);
    partitions.set_all_offsets(Offset::Beginning).unwrap();
    consumer.assign(&partitions).unwrap();
    for _ in 0..records {
        let record = consumer.poll(Duration::from_secs(60)).unwrap().unwrap();
        let partition = partition_of_key(record.key().expect("a key"), 10);
        assert_eq!(record.partition() as usize, partition);
    }
}

#[test]
fn loads_that_make_no_sense_are_refused() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let target = ["--bootstrap", &at, "--topic", "ringmain-bench"];
    for (words, reason) in [
        (&["end-to-end", "--acks", "0"][..], "--acks 0"),
        (&["end-to-end", "--rate", "0"], "--rate 0"),
        (&["produce", "--keys", "0"], "--keys"),
        (
            &["produce", "--keys", "9", "--batches-per-request", "2"],
            "--keys",
        ),
        (
            &["produce", "--skew", "1", "--batches-per-request", "2"],
            "--skew",
        ),
    ] {
        let told = refused(&[words, &target].concat());
        assert!(told.contains(reason), "{told}");
    }
}

#[test]
#[ignore = "gate, release"]
fn the_disk_is_tried_with_each_size_and_depth() {
    let dir = temp_dir();
    let path = dir.path().to_str().expect("UTF-8");
    let words = [
        "disk",
        "--data-dir",
        path,
        "--bytes",
        "64MiB",
        "--seconds",
        "0.01",
    ];
    let pieces = ["--block-bytes", "4KiB,1MiB", "--depth", "1,3"];
    let found = bench(&[&words[..], &pieces].concat());
    let rows = found["by_block_and_depth"].as_array().expect("rows");
    let tried = rows.iter().map(|row| {
        for access in ["write", "read"] {
            let rate = row[format!("{access}_megabytes_per_second")].as_f64();
            assert!(rate.is_some_and(|rate| rate > 0.0), "{row}");
        }
        (row["block_bytes"].as_u64(), row["depth"].as_u64())
    });
    let wanted = [(4096, 1), (4096, 3), (1 << 20, 1), (1 << 20, 3)];
    let wanted = wanted.map(|(bytes, depth)| (Some(bytes), Some(depth)));
    assert_eq!(tried.collect::<Vec<_>>(), wanted);
    let left = std::fs::read_dir(dir.path()).expect("a directory");
    assert_eq!(left.count(), 0, "the file is removed");
}

#[test]
#[ignore = "gate, release"]
fn the_network_is_measured_between_two_processes() {
    let mut server = Command::new(broker_binary())
        .args(["bench", "net", "--serve", "127.0.0.1:0"])
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut line = String::new();
    let stderr = server.stderr.take().expect("stderr is piped");
    let read = BufReader::new(stderr).read_line(&mut line);
    let address = line.trim().rsplit(' ').next().expect("an address");
    let found = read.map(|_| bench(&["net", "--connect", address, "--seconds", "0.05"]));
    server.kill().expect("it is killed");
    server.wait().expect("it ends");
    let found = found.expect("a line on stderr");
    for way in ["", "zero_copy_"] {
        let rate = &found[format!("{way}megabytes_per_second")];
        assert!(rate.as_f64().is_some_and(|rate| rate > 0.0), "{rate}");
        let trips = &found[format!("{way}round_trip_ms")];
        assert_latencies(trips, trips["count"].as_u64().expect("a count"));
    }
}

#[test]
fn a_run_says_what_it_may_write_and_its_warm_up_counts() {
    let broker = Broker::start();
    let produce = |options: &str| {
        let line =
            format!("bench produce --partitions 1 --batch-bytes 1 --max-bytes 11000 {options}");
        crate::runner::run(&broker.bootstrap(), &Vec::from_iter(line.split(' ')), b"")
    };
    let ended = produce("--topic measured --seconds 3600");
    assert!(
        ended.stderr.contains("writes up to 10.7 KiB of records"),
        "{}",
        ended.stderr
    );
    assert!(
        ended.text().contains("reached --max-bytes"),
        "{}",
        ended.text()
    );
    let ended = produce("--topic warm --warm-up-seconds 3600");
    assert!(
        ended.stderr.contains("shorten the warm-up"),
        "{}",
        ended.stderr
    );
    assert_eq!(ended.code, Some(1));
    for topic in ["measured", "warm"] {
        assert_eq!(end_offsets(&broker.bootstrap(), topic), [10]);
    }
}
