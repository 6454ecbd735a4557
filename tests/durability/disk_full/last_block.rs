//! How the last free space of a disk is used, and what works without any.

use rdkafka::Message;

use super::*;
use crate::clients;
use crate::support::calls::{create_topics, init_producer_id, produce_request};

/// Small commit logs, and segments that never roll.
const LARGE_SEGMENTS: &str = "ringmain.commit.log.bytes = 4194304\n";

/// Checks with librdkafka that each acknowledged batch of a topic is at its offset.
fn consume_all(broker: &Broker, logs: &[Log]) {
    let wire = &mut broker.wire();
    let ends = (logs.iter()).map(|it| list_offsets(wire, it.topic, it.partition, LATEST).offset);
    let ends: Vec<_> = ends.collect();
    let mut unread = usize::try_from(ends.iter().sum::<i64>()).unwrap();
    let consumer = clients::consumer(&broker.bootstrap(), logs[0].topic, logs.len() as i32);
    let mut found = BTreeMap::new();
    while unread > 0 {
        clients::consume(&consumer, unread, TIMEOUT, |it| {
            // A failed append can still be written after the ends were listed.
            unread -= usize::from(it.offset() < ends[it.partition() as usize]);
            let number = str::from_utf8(&it.payload().unwrap()[..9]).unwrap();
            found.insert(
                (it.partition(), it.offset()),
                number.parse::<u64>().unwrap(),
            );
        });
    }
    for log in logs {
        for (base, number) in &log.acknowledged {
            assert_eq!(found.get(&(log.partition, *base)), Some(number));
        }
    }
}

/// Sends a large batch to all partitions at once. Returns true if any accepted it.
fn append_to_all(wire: &mut Wire, logs: &mut [Log]) -> bool {
    let number = logs[0].next_number;
    let value = format!("{number:09} {}", "x".repeat(LARGE.1));
    let batch = Batch::of(&[value.as_str(); LARGE.0]).build();
    let requests =
        (logs.iter()).map(|it| produce_request(it.topic, it.partition, -1, batch.clone()));
    let ids: Vec<_> = requests.map(|it| wire.send(9, &it)).collect();
    let mut is_taken = false;
    for (log, id) in logs.iter_mut().zip(ids) {
        let response = wire.receive::<kafka_protocol::messages::ProduceRequest>(9, id);
        let response = &response.responses[0].partition_responses[0];
        log.next_number += 1;
        if response.error_code == 0 {
            log.acknowledged.insert(response.base_offset, number);
            is_taken = true;
        } else {
            assert!(RETRIABLE.contains(&response.error_code), "{response:?}");
        }
    }
    is_taken
}

#[test]
#[ignore = "gate, release"]
fn many_partitions_fill_the_disk_with_records_and_leave_the_reserve() {
    if is_skipped("many_partitions_fill_the_disk_with_records_and_leave_the_reserve") {
        return;
    }
    // At this size, files that all doubled at once would take more than is free.
    let disk_bytes = 128 << 20;
    let full = Full::start_on(Kind::Fresh, disk_bytes, LARGE_SEGMENTS);
    let wire = &mut full.broker.wire();
    create_topic(wire, "t", 24);
    let mut logs = Log::all("t", 24);
    let reserve_bytes = disk_bytes / 8;
    let usable_bytes = full.mounted.free_bytes() - reserve_bytes;
    eventually("a disk full of records", TIMEOUT, || {
        while append_to_all(wire, &mut logs) {}
        let free_bytes = full.mounted.free_bytes();
        assert!(
            free_bytes > reserve_bytes / 4,
            "{free_bytes} bytes are free"
        );
        let batches: usize = logs.iter().map(|it| it.acknowledged.len()).sum();
        (batches * LARGE.0 * LARGE.1) as u64 > usable_bytes * 9 / 10
    });
    consume_all(&full.broker, &logs);
}

#[test]
#[ignore = "gate, release"]
fn idle_partitions_give_back_what_they_have_preallocated() {
    if is_skipped("idle_partitions_give_back_what_they_have_preallocated") {
        return;
    }
    let mut full = Full::start_with(LARGE_SEGMENTS);
    let wire = &mut full.broker.wire();
    create_topic(wire, "t", 4);
    let mut logs = Log::all("t", 4);
    logs.iter_mut()
        .for_each(|it| assert!(it.append(wire, LARGE)));
    let is_trimmed = |partition| {
        let name = format!("t-{partition}/{:020}.log", 0);
        let file = full.broker.data_dir().join(name).metadata().unwrap();
        file.len() < (LARGE.0 * LARGE.1 + 8192) as u64
    };
    assert!(!(0..4).any(is_trimmed));
    full.fill_up(NEARLY_FULL_BYTES);
    eventually("trimmed segments", TIMEOUT, || (0..4).all(is_trimmed));
    resume(wire, &mut logs);
    full.broker.kill_and_restart();
    check_all(&mut full.broker.wire(), &logs);
}

#[test]
#[ignore = "gate, release"]
fn an_idempotent_retry_of_a_write_that_found_no_space_is_stored_once() {
    if is_skipped("an_idempotent_retry_of_a_write_that_found_no_space_is_stored_once") {
        return;
    }
    let mut full = Full::start();
    let wire = &mut full.broker.wire();
    create_topic(wire, "t", 1);
    let producer = init_producer_id(wire, 4).producer_id.0;
    let mut sequence = 0;
    // Over half a segment, so each batch needs new blocks.
    let batch = Batch::sized(LARGE.0, 30_000);
    // Sends the first batch that is not yet acknowledged.
    let mut send = || {
        let batch = batch.clone().producer(producer, 0, sequence);
        let response = produce(wire, "t", 0, batch.build());
        if response.error_code != 0 {
            assert!(RETRIABLE.contains(&response.error_code), "{response:?}");
            return false;
        }
        assert_eq!(response.base_offset, i64::from(sequence));
        sequence += LARGE.0 as i32;
        let end = list_offsets(wire, "t", 0, LATEST).offset;
        assert_eq!(end, i64::from(sequence), "the high watermark");
        true
    };
    assert!(send());
    // A broker that notices the full disk first refuses the batch without a write.
    eventually("a write without space", TIMEOUT, || {
        let ballast = full.fill_up(0);
        while send() {}
        // A retry while the disk is full must not be acknowledged before the batch is durable.
        send();
        remove(&ballast);
        eventually("the retry succeeds", TIMEOUT, &mut send);
        eventually("the next batch succeeds", TIMEOUT, &mut send);
        full.broker.stderr().contains("no space for the log")
    });
    full.broker.kill_and_restart();
    let batches = fetch_all(&mut full.broker.wire(), "t", 0, 0);
    let offsets: Vec<_> = batches.iter().map(|it| it.base_offset).collect();
    let expected: Vec<_> = (0..i64::from(sequence)).step_by(LARGE.0).collect();
    assert_eq!(offsets, expected);
}

#[test]
#[ignore = "gate, release"]
fn a_first_start_without_space_succeeds_after_its_advice() {
    if is_skipped("a_first_start_without_space_succeeds_after_its_advice") {
        return;
    }
    let home = temp_dir();
    let mounted = mount(&home.path().join("image"), Kind::Fresh, DISK_BYTES);
    let data = mounted.path().join("data");
    let settings = || Settings {
        disks: vec![data.display().to_string()],
        ..Settings::default().config(CONFIG)
    };
    // Too little for the directory or its identity, for the metadata, and for the commit logs.
    for left_bytes in [0, 64 << 10, 1 << 20] {
        let filler = fill_up(&mounted, left_bytes);
        let log = settings().try_start().err().expect("a refusal");
        assert!(log.contains("free some space"), "{log}");
        remove(&filler);
        let broker = settings().start();
        create_topic(&mut broker.wire(), "t", 1);
        let mut logs = Log::all("t", 1);
        resume(&mut broker.wire(), &mut logs);
        consume_all(&broker, &logs);
        drop(broker);
        std::fs::remove_dir_all(&data).unwrap();
    }
    let too_large = Settings {
        disks: settings().disks,
        ..Settings::default().config("ringmain.commit.log.bytes = 134217728")
    };
    let log = too_large.try_start().err().expect("a refusal");
    assert!(log.contains("make it smaller"), "{log}");
    let broker = settings().start();
    create_topic(&mut broker.wire(), "t", 1);
    let mut logs = Log::all("t", 1);
    resume(&mut broker.wire(), &mut logs);
    consume_all(&broker, &logs);
}

/// Before each step, another program takes whatever is free.
fn starts_and_deletes_without_a_free_block(kind: Kind, disk_count: usize) {
    let test = crate::support::skip::current_test();
    if is_skipped(&test) || (kind == Kind::FreshXfs && lacks_xfs(&test)) {
        return;
    }
    let home = temp_dir();
    let disks =
        (0..disk_count).map(|it| mount(&home.path().join(it.to_string()), kind, XFS_BYTES_MIN));
    let disks: Vec<_> = disks.collect();
    let dirs = (disks.iter()).map(|it| format!("{}/data", it.path().display()));
    let settings = Settings {
        disks: dirs.collect(),
        ..Settings::default().config(CONFIG)
    };
    let mut broker = settings.start();
    let fill = || -> Vec<_> { disks.iter().map(|it| fill_up(it, 0)).collect() };
    let has_files = |prefix: &str| {
        let mut entries = (disks.iter()).flat_map(|it| it.path().join("data").read_dir().unwrap());
        entries.any(|it| {
            it.unwrap()
                .file_name()
                .to_string_lossy()
                .starts_with(prefix)
        })
    };
    let wire = &mut broker.wire();
    let [mut kept, _, _, shortened] = ["kept", "first", "second", "shortened"].map(|topic| {
        create_topic(wire, topic, 4);
        let mut logs = Log::all(topic, 4);
        (0..6).for_each(|_| assert!(append_to_all(wire, &mut logs)));
        // These are only in the commit log.
        (logs.iter_mut()).for_each(|it| assert!(it.append(wire, (9, 10_000))));
        logs
    });

    fill();
    let created = wire.call(7, &create_topics("later", 150, &[]));
    assert_eq!(created.topics[0].error_code, 0);
    fill();
    delete_topic(wire, "first");
    eventually("the topic's files go", TIMEOUT, || !has_files("first-"));

    for stop in [Broker::kill, Broker::stop] {
        fill();
        stop(&mut broker);
        fill();
        broker.start_again();
        check_all(&mut broker.wire(), &kept);
    }
    let wire = &mut broker.wire();
    fill();
    delete_records(wire, "shortened", 0, 110);
    let fillers = fill();
    delete_topic(wire, "second");
    let segment = format!("data/shortened-0/{:020}.log", 0);
    eventually("the deleted files go", TIMEOUT, || {
        !has_files("second-") && !disks.iter().any(|it| it.path().join(&segment).exists())
    });
    consume_all(&broker, &kept);
    check_all(wire, &shortened);

    fillers.iter().for_each(|it| remove(it));
    resume(wire, &mut kept);
    eventually("the new topic is in service", TIMEOUT, || {
        (0..150).all(|it| list_offsets(wire, "later", it, LATEST).error_code == 0)
    });
    resume(wire, &mut Log::all("later", 2));
}

#[test]
#[ignore = "gate, release"]
fn one_ext4_disk_starts_and_deletes_without_a_free_block() {
    starts_and_deletes_without_a_free_block(Kind::Fresh, 1);
}

#[test]
#[ignore = "gate, release"]
fn two_ext4_disks_start_and_delete_without_a_free_block() {
    starts_and_deletes_without_a_free_block(Kind::Fresh, 2);
}

#[test]
#[ignore = "gate, release"]
fn one_xfs_disk_starts_and_deletes_without_a_free_block() {
    starts_and_deletes_without_a_free_block(Kind::FreshXfs, 1);
}

#[test]
#[ignore = "gate, release"]
fn two_xfs_disks_start_and_delete_without_a_free_block() {
    starts_and_deletes_without_a_free_block(Kind::FreshXfs, 2);
}
