//! Retention deletes old records, and offsets continue.

use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::support::batch::Batch;
use crate::support::calls::{
    EARLIEST, LATEST, create_topic_with, delete_topic, fetch_all, list_offsets, produce_ok,
};
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, eventually, lacks_own_process, unique_topic};

const TIMEOUT: Duration = Duration::from_secs(60);
const BATCHES: i64 = 20;
/// Two fit a segment.
const BATCH_BYTES: usize = 400_000;
const CONFIG: &str = "log.retention.check.interval.ms = 500
log.segment.bytes = 1048576
log.segment.delete.delay.ms = 0
";

fn log_bytes(broker: &Broker, topic: &str) -> u64 {
    let dir = broker.data_dir().join(format!("{topic}-0"));
    let files = fs::read_dir(dir).expect("the partition's folder");
    let files = files.map(|file| file.expect("an entry"));
    let logs = files.filter(|file| file.path().extension().is_some_and(|it| it == "log"));
    logs.map(|file| file.metadata().map_or(0, |it| it.len()))
        .sum()
}

fn first_offset(wire: &mut Wire, topic: &str) -> i64 {
    list_offsets(wire, topic, 0, EARLIEST).offset
}

#[test]
#[ignore = "gate, release"]
fn old_records_go_and_offsets_go_on() {
    if lacks_own_process("old_records_go_and_offsets_go_on") {
        return;
    }
    let mut broker = Settings::default().config(CONFIG).start();
    let mut wire = broker.wire();
    let topics = [
        (unique_topic("kept"), "retention.bytes", "-1"),
        (unique_topic("smaller"), "retention.bytes", "3000000"),
        (unique_topic("older"), "retention.ms", "100"),
    ];
    for (topic, key, value) in &topics {
        create_topic_with(&mut wire, topic, 1, &[(key, value)]);
        for _ in 0..BATCHES {
            produce_ok(&mut wire, topic, 0, Batch::sized(1, BATCH_BYTES).build());
        }
    }
    let [(kept, ..), (smaller, ..), (older, ..)] = &topics;
    eventually("old records are gone", TIMEOUT, || {
        first_offset(&mut wire, older) == BATCHES && first_offset(&mut wire, smaller) > 0
    });
    eventually("so are their files", TIMEOUT, || {
        log_bytes(&broker, older) == 0 && log_bytes(&broker, smaller) < 4_000_000
    });
    for _ in 0..2 {
        let mut wire = broker.wire();
        let first = first_offset(&mut wire, smaller);
        assert!((1..=BATCHES - 7).contains(&first), "it begins at {first}");
        let left = fetch_all(&mut wire, smaller, 0, first);
        assert_eq!(left.len() as i64, BATCHES - first);
        assert_eq!(first_offset(&mut wire, kept), 0);
        assert_eq!(list_offsets(&mut wire, older, 0, LATEST).offset, BATCHES);
        broker.kill_and_restart();
    }
    let next = Batch::of(&["next"]).build();
    assert_eq!(produce_ok(&mut broker.wire(), older, 0, next), BATCHES);
}

#[test]
#[ignore = "gate"]
fn files_of_old_segments_and_deleted_topics_stay_as_long_as_they_should() {
    if lacks_own_process("files_of_old_segments_and_deleted_topics_stay_as_long_as_they_should") {
        return;
    }
    let broker = Settings::default().config(CONFIG).start();
    let mut wire = broker.wire();
    let (quick, slow) = (unique_topic("quick"), unique_topic("slow"));
    create_topic_with(
        &mut wire,
        &slow,
        1,
        &[("retention.ms", "100"), ("file.delete.delay.ms", "3600000")],
    );
    create_topic_with(&mut wire, &quick, 1, &[("retention.ms", "100")]);
    let batch = Batch::sized(1, BATCH_BYTES).build();
    for _ in 0..BATCHES {
        produce_ok(&mut wire, &slow, 0, batch.clone());
    }
    eventually("old records are gone", TIMEOUT, || {
        first_offset(&mut wire, &slow) == BATCHES
    });
    // The topic with the shorter delay loses its files first, although its records are newer.
    for turn in 1..=2 {
        for _ in 0..BATCHES {
            produce_ok(&mut wire, &quick, 0, batch.clone());
        }
        eventually("so are the files of one topic", TIMEOUT, || {
            first_offset(&mut wire, &quick) == turn * BATCHES && log_bytes(&broker, &quick) == 0
        });
    }
    assert!(log_bytes(&broker, &slow) > BATCHES as u64 / 2 * BATCH_BYTES as u64);
    let folders = |topic: &str| {
        let entries = fs::read_dir(broker.data_dir()).expect("the data directory");
        let names = entries.map(|entry| entry.expect("an entry").file_name());
        names
            .filter(|name| name.to_string_lossy().starts_with(topic))
            .count()
    };
    delete_topic(&mut wire, &slow);
    delete_topic(&mut wire, &quick);
    eventually("one folder is gone", TIMEOUT, || folders(&quick) == 0);
    assert_eq!(folders(&slow), 1);
}

#[test]
fn segments_of_many_partitions_do_not_roll_at_once() {
    if lacks_own_process("segments_of_many_partitions_do_not_roll_at_once") {
        return;
    }
    const PARTITIONS: i32 = 32;
    const MINUTE_MS: i64 = 60_000;
    let mut broker = Settings::default().start();
    let mut wire = broker.wire();
    let topic = unique_topic("jitter");
    let hour = "3600000";
    create_topic_with(
        &mut wire,
        &topic,
        PARTITIONS,
        &[("segment.ms", hour), ("segment.jitter.ms", hour)],
    );
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time after 1970");
    let now = now.as_millis() as i64;
    for age_ms in [40 * MINUTE_MS, 10 * MINUTE_MS] {
        let batch = Batch::of(&["one"]).timestamp(now - age_ms).build();
        for partition in 0..PARTITIONS {
            produce_ok(&mut wire, &topic, partition, batch.clone());
        }
    }
    broker.stop();
    let rolled = (0..PARTITIONS).filter(|partition| {
        let dir = broker.data_dir().join(format!("{topic}-{partition}"));
        dir.join("00000000000000000001.log").exists()
    });
    let rolled = rolled.count();
    assert!(
        (1..PARTITIONS as usize).contains(&rolled),
        "{rolled} rolled after half an hour"
    );
}

#[test]
#[ignore = "gate, release"]
fn records_without_timestamps_age_from_the_last_write() {
    check_untimed_records(-1, false);
}

#[test]
#[ignore = "gate"]
fn an_old_timestamp_does_not_expire_the_records_without_one_beside_it() {
    check_untimed_records(-1, true);
}

#[test]
#[ignore = "gate"]
fn records_with_timestamps_in_seconds_age_from_the_last_write() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    check_untimed_records(now.as_secs() as i64, true);
}

fn check_untimed_records(timestamp: i64, is_mixed: bool) {
    const RETENTION: Duration = Duration::from_secs(2);
    let mut broker = Settings::default().config(CONFIG).start();
    create_topic_with(
        &mut broker.wire(),
        "untimed",
        1,
        &[("retention.ms", "2000")],
    );
    for restart in [
        |_: &mut Broker| {},
        Broker::restart,
        Broker::kill_and_restart,
    ] {
        let mut wire = broker.wire();
        let mut written = Vec::new();
        let check_age = |wire: &mut Wire, written: &[(Instant, i64)]| {
            let first = first_offset(wire, "untimed");
            for (sent, offset) in written {
                let age = sent.elapsed();
                assert!(
                    *offset >= first || age >= RETENTION,
                    "{offset} deleted after {age:?}"
                );
            }
            written.iter().all(|(_, offset)| *offset < first)
        };
        if is_mixed {
            produce_ok(&mut wire, "untimed", 0, Batch::of(&["timed"]).build());
        }
        for _ in 0..15 {
            let batch = Batch::of(&["a"]).timestamp(timestamp).build();
            written.push((Instant::now(), produce_ok(&mut wire, "untimed", 0, batch)));
            std::thread::sleep(Duration::from_millis(200));
            check_age(&mut wire, &written);
        }
        // No run lasts as long as the retention time.
        eventually("the records expire", TIMEOUT, || {
            restart(&mut broker);
            std::thread::sleep(Duration::from_millis(900));
            check_age(&mut broker.wire(), &written)
        });
    }
}
