//! Files and folders that an operator removes, shortens or links, and puts back.

use std::fs;
use std::path::Path;
use std::process::Command;

use rdkafka::Message;
use serde_json::Value;

use crate::backlog::{assert_fails, defer_known, files_with_known, json, start};
use crate::clients::{consume, consumer};
use crate::support::backlog::{backlog_files, files};
use crate::support::batch::Batch;
use crate::support::calls::{self, LATEST, list_offsets};
use crate::support::waiting::TIMEOUT;
use crate::support::{Broker, temp_dir};

/// Appends small records to `known-0`, and returns the log end. The last are only in the commit log, or on a volume in
/// the backlog.
fn append_last(broker: &Broker) -> i64 {
    let mut wire = broker.wire();
    for _ in 0..30 {
        calls::produce_ok(&mut wire, "known", 0, Batch::of(&["known/0/small"]).build());
    }
    list_offsets(&mut wire, "known", 0, LATEST).offset
}

fn assert_librdkafka_reads(broker: &Broker, end: i64) {
    let (reader, mut offsets) = (consumer(&broker.bootstrap(), "known", 1), 0..end);
    consume(&reader, end as usize, TIMEOUT, |message| {
        assert_eq!(Some(message.offset()), offsets.next());
        assert!(message.payload().unwrap().starts_with(b"known/0/"));
    });
}

/// Starts and stops the broker, which must name `missing` and serve nothing of `known-0`.
fn assert_offline(broker: &mut Broker, missing: &Path) {
    broker.start_again();
    let status: Value = serde_json::from_str(&broker.admin_get("/v1/status").1).unwrap();
    let offline = status["offline_partitions"].to_string();
    let name = missing.file_name().unwrap().to_str().unwrap();
    assert!(
        offline.contains("known-0") && offline.contains(name),
        "{name}: {offline}"
    );
    let fetched = calls::fetch(&mut broker.wire(), "known", 0, 0);
    assert_eq!(fetched.error_code, 56);
    broker.stop();
}

#[test]
#[ignore = "gate, release"]
fn what_was_absent_for_a_startup_is_noticed_and_can_be_put_back() {
    for is_clean in [true, false] {
        let Some(mut broker) = start("") else { return };
        let (data, elsewhere) = (&broker.data_dir().to_owned(), temp_dir());
        let (folder, aside) = (&data.join("known-0"), &elsewhere.path().join("aside"));
        defer_known(&broker);
        let end = append_last(&broker);
        match is_clean {
            true => broker.stop(),
            false => broker.kill(),
        }
        let file = &files_with_known(data).remove(0).0;
        let marker = &files(folder, "backlog").remove(0);
        for path in [folder, file, marker] {
            fs::rename(path, aside).unwrap();
            assert_fails("write-back", data, "Nothing was changed");
            assert_offline(&mut broker, path);
            assert!(!path.exists());
            fs::rename(aside, path).unwrap();
        }
        if is_clean {
            fs::copy(file, aside).unwrap();
            let shortened = fs::File::options().write(true).open(file).unwrap();
            shortened.set_len(8192).unwrap();
            assert_offline(&mut broker, file);
            fs::rename(aside, file).unwrap();
        }
        json("verify", data);
        broker.start_again();
        assert_librdkafka_reads(&broker, end);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_partition_that_stayed_offline_after_a_crash_still_needs_its_last_runs() {
    let Some(mut broker) = start("") else { return };
    let (data, elsewhere) = (&broker.data_dir().to_owned(), temp_dir());
    let (folder, aside) = (&data.join("known-0"), &elsewhere.path().join("aside"));
    defer_known(&broker);
    let end = list_offsets(&mut broker.wire(), "known", 0, LATEST).offset;
    broker.kill();
    let segment = &files(folder, "log").pop().unwrap();
    fs::rename(segment, aside).unwrap();
    assert_offline(&mut broker, segment);
    fs::rename(aside, segment).unwrap();

    let marker = &files(folder, "backlog").pop().unwrap();
    let file = &files_with_known(data).pop().unwrap().0;
    for path in [marker, file] {
        fs::rename(path, aside).unwrap();
        assert_fails("verify", data, "put it back");
        assert_fails("write-back", data, "Nothing was changed");
        fs::rename(aside, path).unwrap();
    }
    fs::rename(file, aside).unwrap();
    assert_offline(&mut broker, file);
    fs::rename(aside, file).unwrap();
    broker.start_again();
    assert_librdkafka_reads(&broker, end);
}

/// `tests/fixtures/inventory/record` says what it holds.
#[test]
fn a_stored_inventory_entry_shows_that_a_new_folder_is_missing() {
    let Some(mut broker) = start("log.retention.ms = -1") else {
        return;
    };
    broker.stop();
    let fixture = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/inventory/log-entry.tar.gz"
    );
    let (data, home) = (&broker.data_dir().to_owned(), temp_dir());
    let mut tar = Command::new("tar");
    tar.args(["-xzmf", fixture, "-C"]).arg(home.path());
    assert!(tar.status().unwrap().success());
    fs::remove_dir_all(data).unwrap();
    fs::rename(home.path().join("data"), data).unwrap();

    let (folder, aside) = (&data.join("known-0"), &home.path().join("aside"));
    fs::rename(folder, aside).unwrap();
    assert_fails("verify", data, "it is missing, with the records from 0 on");
    assert_offline(&mut broker, folder);
    fs::rename(aside, folder).unwrap();
    broker.start_again();
    assert_librdkafka_reads(&broker, 1);
}

#[test]
#[ignore = "gate, release"]
fn segments_and_backlog_files_may_be_symbolic_links() {
    let Some(mut broker) = start("") else { return };
    let (data, elsewhere) = (&broker.data_dir().to_owned(), temp_dir());
    defer_known(&broker);
    broker.stop();
    for path in [files(&data.join("known-0"), "log"), backlog_files(data)].concat() {
        let target = elsewhere.path().join(path.file_name().unwrap());
        fs::rename(&path, &target).unwrap();
        std::os::unix::fs::symlink(target, path).unwrap();
    }
    json("verify", data);
    broker.start_again();
    assert_librdkafka_reads(&broker, append_last(&broker));
}
