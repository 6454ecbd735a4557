//! Consumers that catch up together share one read from the disk, and leave no pages behind.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rdkafka::Message;

use crate::clients;
use crate::support::batch::Batch;
use crate::support::calls::{create_topic, fetch_all, produce_ok};
use crate::support::{Settings, lacks_own_process, skip, unique_topic, wait_for};

const RECORDS: usize = 128;
const RECORD_BYTES: usize = 500_000;
const LOG_BYTES: u64 = (RECORDS * RECORD_BYTES) as u64;
const TIMEOUT: Duration = Duration::from_secs(60);

fn cached_bytes(segments: &[PathBuf]) -> u64 {
    let output = Command::new("fincore")
        .args(["--bytes", "--noheadings", "--output", "RES"])
        .args(segments)
        .output()
        .expect("fincore of util-linux is installed");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let counts = text.split_whitespace();
    counts.map(|it| it.parse::<u64>().unwrap()).sum()
}

#[test]
#[ignore = "gate, release, alone"]
fn five_consumers_in_a_row_share_one_read_and_one_alone_leaves_no_pages() {
    if lacks_own_process("five_consumers_in_a_row_share_one_read_and_one_alone_leaves_no_pages") {
        return;
    }
    if Command::new("fincore").arg("--version").output().is_err() {
        return skip::unsupported(&skip::current_test(), "it needs fincore, of util-linux");
    }
    let config = "ringmain.tail.cache.bytes = 0\nlog.segment.bytes = 33554432\n";
    let mut broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    let topic = unique_topic("shared-reads");
    create_topic(&mut wire, &topic, 1);
    let batch = Batch::of(&[&"x".repeat(RECORD_BYTES)]).build();
    for _ in 0..RECORDS {
        produce_ok(&mut wire, &topic, 0, batch.clone());
    }
    broker.restart();
    let files = std::fs::read_dir(broker.data_dir().join(format!("{topic}-0"))).unwrap();
    let segments: Vec<PathBuf> = files
        .map(|it| it.unwrap().path())
        .filter(|it| it.extension().is_some_and(|it| it == "log"))
        .collect();
    assert_eq!(segments.len(), 2);
    let at = broker.bootstrap();
    for consumers in [1, 5] {
        let before = broker.io_counter("read_bytes");
        std::thread::scope(|scope| {
            for _ in 0..consumers {
                scope.spawn(|| {
                    let consumer = clients::consumer(&at, &topic, 1);
                    clients::consume(&consumer, RECORDS, TIMEOUT, |_| {});
                });
                // The test is about the distance between the consumers, so this sleep is deliberate.
                std::thread::sleep(Duration::from_millis(500));
            }
        });
        let times_read = (broker.io_counter("read_bytes") - before) as f64 / LOG_BYTES as f64;
        println!("{consumers} consumers read the log {times_read:.3} times");
        assert!(
            (0.9..=1.2).contains(&times_read),
            "{consumers}: {times_read}"
        );
        // The pages that the kernel read ahead at the end of a file are dropped later.
        wait_for("the pages are dropped", || match cached_bytes(&segments) {
            bytes if bytes <= LOG_BYTES / 16 => Ok(()),
            bytes => Err(bytes),
        });
    }
}

#[test]
#[ignore = "gate, release"]
fn a_lone_reader_gets_direct_reads_until_another_comes() {
    if lacks_own_process("a_lone_reader_gets_direct_reads_until_another_comes") {
        return;
    }
    let mut broker = Settings::default()
        .config("ringmain.tail.cache.bytes = 0")
        .start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", 1);
    // The log fits in one splice part. With a second part, a reader that starts over would have cached pages ahead of
    // it.
    let values = ["x".repeat(RECORD_BYTES)];
    produce_ok(&mut wire, "t", 0, Batch::of(&[&values[0]]).build());
    broker.restart();
    let mut wires = [broker.wire(), broker.wire()];
    for (readers, metric) in [
        (1, "fetched_direct_bytes_total"),
        (2, "fetched_spliced_bytes_total"),
    ] {
        let before = broker.metric(metric);
        // The second reader alone would account for half of the bytes.
        let mut read = 0;
        wait_for(metric, || {
            for _ in 0..40 {
                for wire in &mut wires[..readers] {
                    let batches = fetch_all(wire, "t", 0, 0);
                    assert!(batches.iter().flat_map(|it| it.values()).eq(values.clone()));
                    read += RECORD_BYTES as u64;
                }
            }
            match broker.metric(metric) - before {
                bytes if bytes > read / 4 * (2 * readers as u64 - 1) => Ok(()),
                bytes => Err((bytes, read)),
            }
        });
    }
}

#[test]
#[ignore = "gate"]
fn the_next_response_of_a_consumer_that_catches_up_is_read_ahead() {
    const PARTITIONS: i32 = 3;
    const BATCHES: usize = 60;
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    // Without splices, all readers get direct reads.
    let config = "ringmain.tail.cache.bytes = 0\nringmain.io.splice.enable = false\n";
    let mut broker = Settings::default().config(config).start();
    let mut wire = broker.wire();
    create_topic(&mut wire, "t", PARTITIONS);
    let value = |partition: i32, offset: i64| format!("{partition}/{offset:04}|").repeat(14_000);
    for partition in 0..PARTITIONS {
        for offset in 0..BATCHES as i64 {
            let batch = Batch::of(&[&value(partition, offset)]).build();
            produce_ok(&mut wire, "t", partition, batch);
        }
    }
    broker.restart();
    let consumer = clients::consumer(&broker.bootstrap(), "t", PARTITIONS);
    clients::consume(&consumer, PARTITIONS as usize * BATCHES, TIMEOUT, |it| {
        assert!(it.payload() == Some(value(it.partition(), it.offset()).as_bytes()));
    });
    assert!(broker.metric("fetched_read_ahead_bytes_total") > 0);
}
