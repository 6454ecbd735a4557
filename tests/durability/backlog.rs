//! Records whose only copy is in the backlog: for clients, across restarts, and for the `log` commands.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rdkafka::Message;
use serde_json::Value;

use crate::clients::{consume, consumer};
use crate::power::workload::{KnownTopic, Model};
use crate::support::backlog::{
    Load, RUN_BYTES, backlog_files, defer, files, format, hold_backlog, is_marked, release_backlog,
};
use crate::support::batch::{Batch, now_ms, read_batches};
use crate::support::calls::{self, LATEST, create_topic, delete_topic, list_offsets, pin};
use crate::support::waiting::TIMEOUT;
use crate::support::{
    Broker, Ended, Settings, broker_binary, lacks_own_process, pair_of_cores, run_to_end, skip,
    temp_dir, transactions, two_cores, wait_until,
};

const CONFIG: &str = "log.segment.bytes = 4194304
ringmain.placement.interval.ms = 0
transaction.state.log.num.partitions = 1
";

pub fn start(config: &str) -> Option<Broker> {
    let settings = Settings::default().config(&format!("{CONFIG}{config}"));
    (!lacks_own_process(&skip::current_test())).then(|| settings.start())
}

/// The topic `known`, with records of both partitions in the backlog, which the broker holds from now on.
pub fn defer_known(broker: &Broker) -> Model {
    let mut wire = broker.wire();
    hold_backlog(&mut wire, 1);
    let mut topic = KnownTopic::create(&mut wire, "known", 2, || 0);
    defer(broker.data_dir(), &["known-0", "known-1"], || {
        topic.produce_to_all(&mut wire, RUN_BYTES, || 0);
    });
    Model {
        topics: vec![topic],
    }
}

fn wait_counted(broker: &Broker, metric: &str) {
    wait_until(metric, || broker.metric(metric) > 0);
}

fn node_metric(broker: &Broker, name: &str) -> u64 {
    let (body, prefix) = (broker.admin_get("/metrics").1, format!("ringmain_{name} "));
    let value = body.lines().find_map(|line| line.strip_prefix(&prefix));
    value.expect(name).parse().unwrap()
}

fn log(words: &str, path: &Path) -> Ended {
    let mut command = Command::new(broker_binary());
    command.arg("log").args(words.split(' ')).arg(path);
    run_to_end(command)
}

#[track_caller]
pub fn json(words: &str, path: &Path) -> Value {
    let ended = log(&format!("{words} --json"), path);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    serde_json::from_str(&ended.stdout).unwrap()
}

#[track_caller]
pub fn assert_fails(words: &str, path: &Path, reason: &str) {
    let ended = log(words, path);
    assert_eq!(ended.code, Some(1), "{words}: {ended:?}");
    let said = ended.stderr + &ended.stdout;
    assert!(said.contains(reason), "{words}: no {reason:?} in {said}");
}

/// The backlog files with records of `known-0`, and where the first one is in each.
pub fn files_with_known(data: &Path) -> Vec<(PathBuf, u64)> {
    let find = |path: PathBuf| {
        let bytes = fs::read(&path).ok()?;
        let at = memchr::memmem::find(&bytes, b"known/0/")?;
        Some((path, at as u64))
    };
    backlog_files(data).into_iter().filter_map(find).collect()
}

#[test]
#[ignore = "gate, release"]
fn librdkafka_reads_committed_records_from_the_backlog_after_a_kill() {
    let Some(mut broker) = start("") else { return };
    let mut wire = broker.wire();
    hold_backlog(&mut wire, 1);
    create_topic(&mut wire, "t", 1);
    transactions::find_coordinator(&mut wire, "id");
    let session = transactions::producer(&mut wire, "id");
    // Later than the transaction markers, which have the broker's time.
    let base_ms = now_ms() + 600_000;
    let value = |number: usize| format!("{number:08}").repeat(RUN_BYTES / 8);
    let mut offsets = Vec::new();
    defer(broker.data_dir(), &["t-0"], || {
        let number = offsets.len();
        if number % 4 == 0 {
            assert_eq!(transactions::add(&mut wire, "id", session, "t", &[0]), 0);
        }
        let mut batch = Batch::of(&[&value(number)])
            .timestamp(base_ms + 10 * number as i64)
            .producer(session.0, session.1, number as i32);
        batch.attributes = 0x10; // transactional
        let request = calls::produce_request("t", 0, -1, batch.build())
            .with_transactional_id(Some(transactions::transactional_id("id")));
        let response = &wire.call(11, &request).responses[0].partition_responses[0];
        assert_eq!(response.error_code, 0);
        offsets.push(response.base_offset);
        if number % 4 == 3 {
            let ended = transactions::end(&mut wire, 4, "id", session, number % 8 == 7);
            assert_eq!(ended.error_code, 0);
        }
    });
    transactions::await_state(&mut wire, "id", "CompleteCommit");
    broker.kill();
    assert_eq!(format(broker.data_dir()), 3);
    assert_ne!(json("verify", broker.data_dir())["bytes_in_backlog"], 0);

    broker.set_cores(two_cores().split(',').next().unwrap());
    broker.start_again();
    let mut wire = broker.wire();
    for (number, offset) in (0..).zip(&offsets) {
        let found = list_offsets(&mut wire, "t", 0, base_ms + 10 * number - 5);
        assert_eq!(found.offset, *offset);
    }
    let mut committed = (0..offsets.len()).filter(|number| number % 8 >= 4);
    let reader = consumer(&broker.bootstrap(), "t", 1);
    consume(&reader, offsets.len() / 2, TIMEOUT, |message| {
        let number = committed.next().unwrap();
        assert_eq!(message.offset(), offsets[number]);
        assert!(message.payload() == Some(value(number).as_bytes()));
    });
    wait_counted(&broker, "backlog_fetched_bytes_total");
}

#[test]
#[ignore = "gate, release"]
fn a_partition_moves_with_its_backlog_and_an_idle_broker_writes_it_back() {
    let Some(cores) = pair_of_cores() else { return };
    let Some(mut broker) = start("") else { return };
    let mut model = defer_known(&broker);
    broker.restart();
    assert_ne!(backlog_files(broker.data_dir()).len(), 0);
    pin(&mut broker.wire(), "known", &[cores[0]; 2]);
    // Reading `known` may write its files back, so the backlog also gets files that nobody reads.
    let mut load = Load::create(&broker);
    defer(broker.data_dir(), &["load-0"], || load.append());
    wait_counted(&broker, "partition_moves_total");
    model.check(broker.address(), 0);
    wait_until("a backlog in the metrics", || {
        let names = ["backlog_bytes", "backlog_files", "backlog_spans"];
        names.iter().all(|name| node_metric(&broker, name) > 0)
    });
    wait_counted(&broker, "backlog_fetched_bytes_total");

    release_backlog(&mut broker.wire(), 1);
    wait_until("an empty backlog", || {
        node_metric(&broker, "backlog_bytes") == 0
    });
    wait_counted(&broker, "backlog_written_back_bytes_total");
    assert_eq!(backlog_files(broker.data_dir()).len(), 0);
    broker.kill_and_restart();
    model.check(broker.address(), 0);
}

#[test]
#[ignore = "gate, release"]
fn a_limit_of_zero_creates_no_backlog() {
    let Some(mut broker) = start("ringmain.backlog.bytes = 0\n") else {
        return;
    };
    hold_backlog(&mut broker.wire(), 1);
    wait_counted(&broker, "disk_overloaded");
    let mut load = Load::create(&broker);
    (0..32).for_each(|_| load.append());
    assert_eq!(broker.metric("backlog_deferred_bytes_total"), 0);
    broker.stop();
    assert!(!broker.data_dir().join("backlog").exists());
    assert!(!is_marked(&broker.data_dir().join("load-0")));
    assert_eq!(format(broker.data_dir()), 2);
}

#[test]
#[ignore = "gate, release"]
fn the_bytes_of_a_deleted_topic_leave_under_load() {
    let Some(broker) = start("") else { return };
    let mut load = Load::create(&broker);
    hold_backlog(&mut broker.wire(), 1);
    // The topics share backlog files.
    defer(broker.data_dir(), &["load-0", "load-1"], || load.append());
    defer_known(&broker);
    let before = backlog_files(broker.data_dir());
    let with_known = files_with_known(broker.data_dir());
    assert_ne!(with_known.len(), 0, "none of {before:?}");
    delete_topic(&mut broker.wire(), "known");
    load.until("the removal of the files", || {
        with_known.iter().all(|(path, _)| !path.exists())
    });
    wait_counted(&broker, "backlog_deferred_bytes_total");
}

#[test]
#[ignore = "gate, release"]
fn write_back_completes_the_segments_after_a_stop_or_a_kill() {
    for is_clean in [true, false] {
        let Some(mut broker) = start("") else { return };
        let data = &broker.data_dir().to_owned();
        let mut model = defer_known(&broker);
        let end = list_offsets(&mut broker.wire(), "known", 0, LATEST).offset;
        assert_fails("write-back", data, "stop it first");
        match is_clean {
            true => broker.stop(),
            false => broker.kill(),
        }
        let before = json("verify", data);
        assert_ne!(before["bytes_in_backlog"], 0);
        let written = json("write-back", data);
        assert_eq!(written["written_bytes"], before["bytes_in_backlog"]);

        assert_eq!(format(data), 2);
        assert!(!data.join("backlog").exists());
        let mut entries = fs::read_dir(data).unwrap();
        assert!(!entries.any(|entry| is_marked(&entry.unwrap().path())));
        assert_eq!(json("verify", data)["records"], before["records"]);
        assert_eq!(json("write-back", data)["written_bytes"], 0);
        if is_clean {
            let segments = files(&data.join("known-0"), "log").into_iter();
            let batches = segments.flat_map(|it| read_batches(fs::read(it).unwrap().into()));
            assert!(batches.map(|it| it.base_offset).eq(0..end));
        }
        broker.start_again();
        model.check(broker.address(), 0);
    }
}

#[test]
#[ignore = "gate, release"]
fn verify_and_dump_read_the_backlog_and_say_what_it_lacks() {
    let Some(mut broker) = start("") else { return };
    let data = &broker.data_dir().to_owned();
    defer_known(&broker);
    let end = list_offsets(&mut broker.wire(), "known", 0, LATEST).offset;
    broker.stop();
    let folder = &data.join("known-0");
    let found = json("verify", folder);
    assert_eq!(found["records"], end);
    assert_ne!(found["bytes_in_backlog"], 0);
    let dumped = files(folder, "log").into_iter().map(|segment| {
        let ended = log("dump --batches --json", &segment);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout.lines().count() as i64
    });
    assert_eq!(dumped.sum::<i64>(), end);

    // The folder alone.
    let marker = files(folder, "backlog").remove(0);
    let segment = &marker.with_extension("").with_extension("log");
    let elsewhere = temp_dir();
    let copy = &elsewhere.path().join("known-0");
    fs::rename(folder, copy).unwrap();
    let copied_segment = &copy.join(segment.file_name().unwrap());
    assert_fails("verify", copy, "ringmain log write-back");
    assert_fails("dump --batches", copied_segment, "ringmain log write-back");
    fs::rename(copy, folder).unwrap();

    // A missing file.
    let (file, record_at) = &files_with_known(data).remove(0);
    let aside = &elsewhere.path().join("aside");
    fs::rename(file, aside).unwrap();
    assert_fails("verify", data, "backlog may be missing");
    assert_fails("write-back", data, "Nothing was changed");
    fs::rename(aside, file).unwrap();
    json("verify", data);

    // A damaged record.
    let damaged = fs::OpenOptions::new().write(true).open(file).unwrap();
    damaged.write_all_at(b"?", *record_at).unwrap();
    let name = file.file_name().unwrap().to_str().unwrap();
    assert_fails("verify", data, name);
    assert_fails("dump --batches", segment, name);
    assert_fails("write-back", data, name);
    assert_eq!(format(data), 3);
}

#[test]
#[ignore = "gate, release"]
fn write_back_names_a_damaged_file_and_keeps_it_until_it_is_restored() {
    let Some(mut broker) = start("") else { return };
    let data = &broker.data_dir().to_owned();
    let mut model = defer_known(&broker);
    broker.stop();
    let (file, record_at) = &files_with_known(data).remove(0);
    let opened = fs::OpenOptions::new().write(true).open(file).unwrap();
    opened.write_all_at(b"j", *record_at).unwrap();
    broker.start_again();
    release_backlog(&mut broker.wire(), 1);
    let name = file.file_name().unwrap().to_str().unwrap();
    wait_until("the warning", || broker.stderr().contains(name));
    wait_until("the other partition", || !is_marked(&data.join("known-1")));
    assert!(broker.stop_and_read_log().contains("restore that file"));

    opened.write_all_at(b"k", *record_at).unwrap();
    broker.start_again();
    wait_until("write-back", || !is_marked(&data.join("known-0")));
    model.check(broker.address(), 0);
}

#[test]
#[ignore = "gate, release"]
fn salvage_gives_up_the_batch_that_stops_write_back() {
    let Some(mut broker) = start("") else { return };
    let data = &broker.data_dir().to_owned();
    defer_known(&broker);
    broker.stop();
    let (file, record_at) = &files_with_known(data).remove(0);
    let opened = fs::OpenOptions::new().write(true).open(file).unwrap();
    opened.write_all_at(b"j", *record_at).unwrap();
    broker.start_again();
    release_backlog(&mut broker.wire(), 1);
    wait_until("the warning", || broker.stderr().contains("log salvage"));
    broker.stop();
    let report = json("salvage --yes", data);
    let lost = report["partitions"][0]["lost"].as_array().unwrap();
    assert_eq!(lost.len(), 1, "{report}");
    let lost = lost[0]["first"].as_i64().unwrap()..=lost[0]["last"].as_i64().unwrap();
    broker.start_again();
    wait_until("the file's removal", || !file.exists());
    let batch = Batch::of(&["new"]).build();
    let last = calls::produce_ok(&mut broker.wire(), "known", 0, batch);
    let (reader, mut found) = (consumer(&broker.bootstrap(), "known", 1), Vec::new());
    let kept = Vec::from_iter((0..=last).filter(|it| !lost.contains(it)));
    consume(&reader, kept.len(), TIMEOUT, |it| found.push(it.offset()));
    assert_eq!(found, kept);
}
