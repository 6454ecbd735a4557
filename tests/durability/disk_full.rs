//! On a full disk, appends fail with a retriable error, everything else keeps working, no acknowledged record is lost,
//! and writes resume automatically when there is space.
//!
//! Needs root and loop devices. Without them the tests report a skip and pass, unless `RINGMAIN_REQUIRE_POWER_CUT=1`.

mod last_block;
mod producers;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use tempfile::TempDir;

use crate::power::filesystem::{Kind, Mounted, XFS_BYTES_MIN, is_unavailable, lacks_xfs};
use crate::support::batch::{Batch, Record};
use crate::support::calls::{
    EARLIEST, LATEST, create_topic, create_topic_with, delete_topic, fetch_all,
    fetch_all_unless_deleted, list_offsets, name, produce,
};
use crate::support::groups;
use crate::support::wire::Wire;
use crate::support::{Broker, Settings, eventually, lacks_own_process, temp_dir};

/// The errors on which Kafka clients retry: KAFKA_STORAGE_ERROR and REQUEST_TIMED_OUT.
const RETRIABLE: [i16; 2] = [56, 7];
const CONFIG: &str = "ringmain.commit.log.bytes = 4194304\nlog.segment.bytes = 1048576\n";
const SMALL: (usize, usize) = (2, 300);
const LARGE: (usize, usize) = (20, 10_000);
/// Well above the broker's retry backoff.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A little more than the broker's reserve, which is an eighth of the disk here.
const NEARLY_FULL_BYTES: u64 = DISK_BYTES / 8 + (8 << 20);
const DISK_BYTES: u64 = 96 << 20;
/// An append gets a response within this time, even on a full disk.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(15);

/// A file system of its own, and a broker on it.
struct Full {
    broker: Broker,
    mounted: Mounted,
    _home: TempDir,
}

impl Full {
    fn start() -> Self {
        Self::start_with(CONFIG)
    }

    fn start_with(config: &str) -> Self {
        Self::start_on(Kind::Fresh, DISK_BYTES, config)
    }

    fn start_on(kind: Kind, disk_bytes: u64, config: &str) -> Self {
        let home = temp_dir();
        let mounted = mount(&home.path().join("image"), kind, disk_bytes);
        let settings = Settings::default()
            .config(config)
            .data_dir(&mounted.path().join("data"));
        Self {
            broker: settings.start(),
            mounted,
            _home: home,
        }
    }

    fn fill_up(&self, left_bytes: u64) -> PathBuf {
        fill_up(&self.mounted, left_bytes)
    }
}

fn mount(image: &Path, kind: Kind, disk_bytes: u64) -> Mounted {
    let file = File::create(image).expect("the image");
    file.set_len(disk_bytes).expect("its size");
    Mounted::new(image, kind, false)
}

/// Fills the disk until only `left_bytes` are free.
fn fill_up(mounted: &Mounted, left_bytes: u64) -> PathBuf {
    let path = mounted.path().join("ballast");
    let file = File::options()
        .append(true)
        .create(true)
        .open(&path)
        .expect("the ballast");
    let mut size_bytes = file.metadata().expect("its size").len();
    let mut step_bytes = 16 << 20;
    while step_bytes >= 4096 {
        let flags = rustix::fs::FallocateFlags::empty();
        let fits = mounted.free_bytes() >= left_bytes + step_bytes;
        if fits && rustix::fs::fallocate(&file, flags, size_bytes, step_bytes).is_ok() {
            size_bytes += step_bytes;
        } else {
            step_bytes /= 2;
        }
    }
    path
}

/// A partition and its acknowledged batches, as a map from base offset to batch number.
struct Log {
    topic: &'static str,
    partition: i32,
    acknowledged: BTreeMap<i64, u64>,
    next_number: u64,
}

impl Log {
    fn new(topic: &'static str, partition: i32) -> Self {
        Self {
            topic,
            partition,
            acknowledged: BTreeMap::new(),
            next_number: 0,
        }
    }

    fn all(topic: &'static str, partitions: i32) -> Vec<Self> {
        (0..partitions).map(|it| Self::new(topic, it)).collect()
    }

    /// Returns true if the batch was acknowledged. Any failure must be retriable.
    fn append(&mut self, wire: &mut Wire, (records, bytes): (usize, usize)) -> bool {
        let number = self.next_number;
        self.next_number += 1;
        let value = format!("{number:09} {}", "x".repeat(bytes));
        let batch = Batch::of(&vec![value.as_str(); records]).build();
        let started = Instant::now();
        let answer = produce(wire, self.topic, self.partition, batch);
        let took = started.elapsed();
        assert!(
            took < RESPONSE_TIME_MAX,
            "an append was answered after {took:?}"
        );
        if answer.error_code == 0 {
            self.acknowledged.insert(answer.base_offset, number);
            return true;
        }
        assert!(
            RETRIABLE.contains(&answer.error_code),
            "{}-{}: {} {:?}",
            self.topic,
            self.partition,
            answer.error_code,
            answer.error_message
        );
        false
    }

    /// Checks that every acknowledged batch is at its offset, and that offsets have no gap.
    fn check(&self, wire: &mut Wire) {
        let what = format!("{}-{}", self.topic, self.partition);
        let start = list_offsets(wire, self.topic, self.partition, EARLIEST).offset;
        let end_before = list_offsets(wire, self.topic, self.partition, LATEST).offset;
        let mut found = BTreeMap::new();
        let mut next = start;
        let Some(batches) = fetch_all_unless_deleted(wire, self.topic, self.partition, start)
        else {
            // A disk that is short of space may apply retention at any time.
            return self.check(wire);
        };
        for batch in batches {
            assert!(
                batch.base_offset == next || (batch.base_offset < start && found.is_empty()),
                "{what}: a gap at {next}"
            );
            next = batch.last_offset() + 1;
            let number: u64 = batch.values()[0][..9].parse().expect("a number");
            found.insert(batch.base_offset, number);
        }
        for (base, number) in self.acknowledged.range(start..) {
            assert_eq!(found.get(base), Some(number), "{what}: the batch at {base}");
        }
        let end = list_offsets(wire, self.topic, self.partition, LATEST).offset;
        if end > end_before {
            // The broker retries a write that found no space, so a failed append can appear at any time.
            return self.check(wire);
        }
        assert_eq!([end_before, next], [end; 2], "{what}: its end");
    }
}

/// Appends until all partitions have failed many times in a row, which means that the commit log is full too.
fn append_until_refused(wire: &mut Wire, logs: &mut [Log], time_limit: Duration) {
    let end = Instant::now() + time_limit;
    let mut refused_in_a_row = 0;
    let mut turn = 0;
    while refused_in_a_row < 3 * logs.len() {
        assert!(Instant::now() < end, "the disk is not full yet");
        turn += 1;
        let any = turn % logs.len();
        let size = if turn % 3 == 0 { LARGE } else { SMALL };
        if logs[any].append(wire, size) {
            refused_in_a_row = 0;
        } else {
            refused_in_a_row += 1;
        }
    }
}

fn check_all(wire: &mut Wire, logs: &[Log]) {
    for log in logs {
        log.check(wire);
    }
}

/// Waits until each partition accepts appends of both sizes again.
fn resume(wire: &mut Wire, logs: &mut [Log]) {
    for log in logs {
        for size in [SMALL, LARGE] {
            eventually("writes resume by themselves", TIMEOUT, || {
                log.append(wire, size)
            });
        }
    }
}

fn delete_records(wire: &mut Wire, topic: &str, partition: i32, before: i64) {
    let topic = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![
            DeleteRecordsPartition::default()
                .with_partition_index(partition)
                .with_offset(before),
        ]);
    let request = DeleteRecordsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![topic]);
    let answer = &wire.call(2, &request).topics[0].partitions[0];
    assert_eq!(answer.error_code, 0, "DeleteRecords");
    assert_eq!(answer.low_watermark, before);
}

fn is_skipped(test: &str) -> bool {
    lacks_own_process(test) || is_unavailable(test, false)
}

#[test]
#[ignore = "gate"]
fn a_full_disk_refuses_appends_and_takes_them_again_when_there_is_space() {
    if is_skipped("a_full_disk_refuses_appends_and_takes_them_again_when_there_is_space") {
        return;
    }
    let full = Full::start();
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "kept", 6);
    let mut kept = Log::all("kept", 6);
    // The disk is filled to the last block by another program, and then by the broker itself.
    for left_bytes in [0, NEARLY_FULL_BYTES] {
        resume(&mut wire, &mut kept);
        let ballast = full.fill_up(left_bytes);
        append_until_refused(&mut wire, &mut kept, TIMEOUT);
        println!("full, {} bytes left", full.mounted.free_bytes());
        check_all(&mut wire, &kept);
        remove(&ballast);
        resume(&mut wire, &mut kept);
        check_all(&mut wire, &kept);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_full_xfs_whose_blocks_a_copy_shares_only_refuses_appends() {
    let test = "a_full_xfs_whose_blocks_a_copy_shares_only_refuses_appends";
    if is_skipped(test) || lacks_xfs(test) {
        return;
    }
    let full = Full::start_on(Kind::FreshXfs, XFS_BYTES_MIN, CONFIG);
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "t", 2);
    let mut logs = Log::all("t", 2);
    resume(&mut wire, &mut logs);
    // The broker notices a full disk within a second, and then refuses appends before it writes them.
    let mut round = 0;
    eventually("a commit log without space", TIMEOUT, || {
        round += 1;
        let mut copy = std::process::Command::new("cp");
        copy.args(["-a", "--reflink=always"])
            .arg(full.broker.data_dir());
        copy.arg(full.mounted.path().join(format!("copy-{round}")));
        // The copy fails if the broker removes a file in the meantime.
        if !copy.status().unwrap().success() {
            return false;
        }
        let ballast = full.fill_up(0);
        while logs[0].append(&mut wire, (4, 10_000)) {}
        let mut create = std::process::Command::new(crate::support::broker_binary());
        create.args([
            "topic",
            "create",
            &format!("other-{round}"),
            "--bootstrap",
            &full.broker.bootstrap(),
        ]);
        // The creation may fail, but must not stop the broker.
        create.output().unwrap();
        logs[1].check(&mut wire);
        remove(&ballast);
        resume(&mut wire, &mut logs);
        full.broker
            .stderr()
            .contains("no space to overwrite the commit log")
    });
    check_all(&mut wire, &logs);
    let mut full = full;
    full.broker.kill_and_restart();
    check_all(&mut full.broker.wire(), &logs);
}

#[test]
#[ignore = "gate, release"]
fn a_full_disk_is_emptied_by_deletions() {
    if is_skipped("a_full_disk_is_emptied_by_deletions") {
        return;
    }
    let full = Full::start();
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "kept", 4);
    create_topic(&mut wire, "passing", 2);
    create_topic(&mut wire, "shortened", 1);
    let mut kept = Log::all("kept", 4);
    let mut passing = Log::all("passing", 2);
    let mut shortened = Log::new("shortened", 0);
    for _ in 0..40 {
        assert!(passing[0].append(&mut wire, LARGE));
        assert!(passing[1].append(&mut wire, LARGE));
        assert!(shortened.append(&mut wire, LARGE));
    }
    full.fill_up(NEARLY_FULL_BYTES);
    append_until_refused(&mut wire, &mut kept, TIMEOUT);
    check_all(&mut wire, &passing);
    create_topic(&mut wire, "another", 1);
    delete_records(&mut wire, "shortened", 0, 600);
    shortened.check(&mut wire);
    resume(&mut wire, &mut kept[..1]);
    append_until_refused(&mut wire, &mut kept, TIMEOUT);
    delete_topic(&mut wire, "passing");
    resume(&mut wire, &mut kept);
    check_all(&mut wire, &kept);
    shortened.check(&mut wire);
}

/// Records with one of five keys; each value begins with a number that grows.
struct Keyed {
    next: usize,
    newest: BTreeMap<Vec<u8>, usize>,
}

impl Keyed {
    fn append(&mut self, wire: &mut Wire) {
        let number = self.next;
        self.next += 1;
        let key = vec![b'a' + (number % 5) as u8];
        let record = Record {
            offset_delta: 0,
            timestamp_delta: 0,
            key: Some(key.clone().into()),
            value: Some(format!("{number:09} {}", "x".repeat(100_000)).into()),
        };
        let answer = produce(wire, "keyed", 0, Batch::with_records(vec![record]).build());
        if answer.error_code == 0 {
            self.newest.insert(key, number);
        }
    }

    /// Whether the newest record of each key is present, and most other records are gone.
    fn is_compacted(&self, wire: &mut Wire) -> bool {
        let mut found = BTreeMap::new();
        let mut count = 0;
        for batch in fetch_all(wire, "keyed", 0, 0) {
            for (record, value) in batch.records.iter().zip(batch.values()) {
                let number: usize = value[..9].parse().expect("a number");
                let key = record.key.as_ref().expect("a key").to_vec();
                found.insert(key, number);
                count += 1;
            }
        }
        for (key, number) in &self.newest {
            assert!(found.get(key) >= Some(number), "the newest of {key:?}");
        }
        count < self.next / 2
    }
}

#[test]
#[ignore = "gate, release"]
fn a_disk_that_fills_up_gives_up_what_topics_need_not_keep() {
    if is_skipped("a_disk_that_fills_up_gives_up_what_topics_need_not_keep") {
        return;
    }
    // During this test, only a lack of space causes old segments to be deleted.
    let patient = "log.retention.check.interval.ms = 3600000\nlog.segment.delete.delay.ms = 3600000\nlog.cleaner.backoff.ms = 100\n";
    let full = Full::start_with(&format!("{CONFIG}{patient}"));
    let mut wire = full.broker.wire();
    create_topic_with(&mut wire, "passing", 1, &[("retention.bytes", "4000000")]);
    create_topic_with(&mut wire, "keyed", 1, &[("cleanup.policy", "compact")]);
    create_topic(&mut wire, "kept", 1);
    let (mut passing, mut kept) = (Log::new("passing", 0), Log::new("kept", 0));
    let mut keyed = Keyed {
        next: 0,
        newest: BTreeMap::new(),
    };
    let end = Instant::now() + 4 * TIMEOUT;
    // Write twice the disk's capacity.
    while passing.acknowledged.len() * LARGE.0 * LARGE.1 < 2 * DISK_BYTES as usize {
        assert!(Instant::now() < end, "the disk is full of old records");
        passing.append(&mut wire, LARGE);
        if passing.next_number % 4 == 0 {
            keyed.append(&mut wire);
            kept.append(&mut wire, SMALL);
        }
    }
    passing.check(&mut wire);
    kept.check(&mut wire);
    assert_eq!(list_offsets(&mut wire, "kept", 0, EARLIEST).offset, 0);
    eventually("old records of each key are gone", 2 * TIMEOUT, || {
        keyed.append(&mut wire);
        keyed.is_compacted(&mut wire)
    });
}

#[test]
#[ignore = "gate"]
fn a_kill_on_a_full_disk_loses_nothing() {
    if is_skipped("a_kill_on_a_full_disk_loses_nothing") {
        return;
    }
    let mut full = Full::start();
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "kept", 6);
    let mut kept = Log::all("kept", 6);
    resume(&mut wire, &mut kept);
    let ballast = full.fill_up(NEARLY_FULL_BYTES);
    append_until_refused(&mut wire, &mut kept, TIMEOUT);
    full.broker.kill_and_restart();
    let mut wire = full.broker.wire();
    check_all(&mut wire, &kept);
    for log in &mut kept {
        log.append(&mut wire, SMALL);
    }
    remove(&ballast);
    resume(&mut wire, &mut kept);
    full.broker.restart();
    check_all(&mut full.broker.wire(), &kept);
}

#[test]
#[ignore = "gate, release"]
fn a_full_disk_refuses_offsets_and_takes_them_again_when_there_is_space() {
    if is_skipped("a_full_disk_refuses_offsets_and_takes_them_again_when_there_is_space") {
        return;
    }
    let mut full = Full::start();
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "kept", 6);
    let mut kept = Log::all("kept", 6);
    groups::find_coordinator(&mut wire, "group");
    let mut next = 0;
    let mut acknowledged = 0;
    let mut commit = |wire: &mut Wire| {
        next += 1;
        match groups::commit(wire, "group", (-1, ""), "kept", (0, next)) {
            0 => acknowledged = next,
            // All are retriable: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
            error_code => assert!((14..=16).contains(&error_code), "{error_code}"),
        }
        (acknowledged == next, acknowledged)
    };
    for left_bytes in [0, NEARLY_FULL_BYTES] {
        eventually("offsets are taken", TIMEOUT, || commit(&mut wire).0);
        let ballast = full.fill_up(left_bytes);
        append_until_refused(&mut wire, &mut kept, TIMEOUT);
        eventually("offsets are refused", TIMEOUT, || !commit(&mut wire).0);
        remove(&ballast);
        eventually("offsets are taken again", TIMEOUT, || commit(&mut wire).0);
        let (_, acknowledged) = commit(&mut wire);
        full.broker.kill_and_restart();
        wire = full.broker.wire();
        eventually("the group is loaded", TIMEOUT, || {
            let (error_code, offset) = groups::committed(&mut wire, "group", "kept", 0);
            error_code == 0 && offset >= acknowledged
        });
    }
}

#[test]
#[ignore = "gate, release"]
fn offsets_of_a_topic_deleted_on_a_full_disk_do_not_come_back() {
    if is_skipped("offsets_of_a_topic_deleted_on_a_full_disk_do_not_come_back") {
        return;
    }
    let full = Full::start();
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "kept", 6);
    create_topic(&mut wire, "short-lived", 1);
    groups::find_coordinator(&mut wire, "group");
    let commits =
        |wire: &mut Wire, topic| groups::commit(wire, "group", (-1, ""), topic, (0, 1_000)) == 0;
    eventually("offsets are taken", TIMEOUT, || {
        commits(&mut wire, "short-lived") && commits(&mut wire, "kept")
    });
    let ballast = full.fill_up(NEARLY_FULL_BYTES);
    append_until_refused(&mut wire, &mut Log::all("kept", 6), TIMEOUT);
    eventually("offsets are refused", TIMEOUT, || {
        !commits(&mut wire, "kept")
    });
    delete_topic(&mut wire, "short-lived");
    create_topic(&mut wire, "short-lived", 1);
    remove(&ballast);
    eventually("offsets are taken again", TIMEOUT, || {
        commits(&mut wire, "kept")
    });
    let committed = |wire: &mut Wire, topic| groups::committed(wire, "group", topic, 0);
    assert_eq!(committed(&mut wire, "kept"), (0, 1_000));
    assert_eq!(committed(&mut wire, "short-lived"), (0, -1));
}

#[test]
#[ignore = "gate, release"]
fn offsets_of_a_topic_deleted_on_a_full_disk_do_not_come_back_after_a_restart() {
    if is_skipped("offsets_of_a_topic_deleted_on_a_full_disk_do_not_come_back_after_a_restart") {
        return;
    }
    let mut full = Full::start();
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "short-lived", 1);
    create_topic(&mut wire, "kept", 1);
    groups::find_coordinator(&mut wire, "group");
    let commit =
        |wire: &mut Wire, topic| groups::commit(wire, "group", (-1, ""), topic, (0, 1_000));
    eventually("offsets are taken", TIMEOUT, || {
        commit(&mut wire, "short-lived") == 0 && commit(&mut wire, "kept") == 0
    });
    // Leave less than the broker's reserve, but enough for its startup.
    let ballast = full.fill_up(DISK_BYTES / 8 - (2 << 20));
    let is_refused = |wire: &mut Wire| commit(wire, "kept") == 15;
    eventually("offsets are refused", TIMEOUT, || is_refused(&mut wire));
    delete_topic(&mut wire, "short-lived");
    full.broker.kill_and_restart();
    let mut wire = full.broker.wire();
    eventually("the group is loaded", TIMEOUT, || is_refused(&mut wire));
    create_topic(&mut wire, "short-lived", 1);
    remove(&ballast);
    eventually("offsets are taken again", TIMEOUT, || {
        commit(&mut wire, "kept") == 0
    });
    let committed = groups::committed(&mut wire, "group", "short-lived", 0);
    assert_eq!(committed, (0, -1));
}

#[test]
#[ignore = "gate, release"]
fn members_that_a_full_disk_refused_are_members_still() {
    if is_skipped("members_that_a_full_disk_refused_are_members_still") {
        return;
    }
    let full = Full::start_with(&format!(
        "{CONFIG}group.consumer.session.timeout.ms = 15000\n"
    ));
    let mut wire = full.broker.wire();
    create_topic(&mut wire, "kept", 6);
    let mut kept = Log::all("kept", 6);
    groups::find_coordinator(&mut wire, "group");
    let mut member = groups::Consumer::new("one", "group");
    let ballast = full.fill_up(NEARLY_FULL_BYTES);
    let joined = wire.call(1, &member.full_heartbeat("kept"));
    assert_eq!(joined.error_code, 0);
    member.apply_response(&joined);
    append_until_refused(&mut wire, &mut kept, TIMEOUT);
    eventually("heartbeats are refused", TIMEOUT, || {
        wire.call(1, &member.heartbeat()).error_code != 0
    });
    // Together, the pauses exceed the session timeout.
    let pause = || std::thread::sleep(Duration::from_secs(3));
    for _ in 0..6 {
        pause();
        assert_ne!(wire.call(1, &member.heartbeat()).error_code, 0);
    }
    remove(&ballast);
    resume(&mut wire, &mut kept);
    pause();
    let answer = wire.call(1, &member.heartbeat());
    assert_eq!(
        (answer.error_code, answer.member_epoch),
        (0, joined.member_epoch)
    );
}

fn remove(ballast: &Path) {
    std::fs::remove_file(ballast).expect("the ballast goes");
}
