//! Topics whose partition folders are named like the broker's own files.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringmain_base::ShardId;
use ringmain_storage::commit::files::file_paths;
use ringmain_storage::commit::format::FileHeader;

use crate::support::batch::Batch;
use crate::support::calls::{create_topic, create_topics, delete_topic, fetch_all, produce_ok};
use crate::support::{Broker, Settings, broker_binary, two_cores, wait_until};

fn one_core() -> String {
    two_cores().split(',').next().unwrap().to_owned()
}

fn stray_folder(broker: &Broker) -> Option<PathBuf> {
    let mut paths = fs::read_dir(broker.data_dir())
        .unwrap()
        .map(|it| it.unwrap().path());
    paths.find(|it| it.to_string_lossy().ends_with("-stray"))
}

fn write(broker: &Broker, topic: &str, partition: i32) {
    produce_ok(
        &mut broker.wire(),
        topic,
        partition,
        Batch::of(&[topic]).build(),
    );
}

fn assert_readable(broker: &Broker, topic: &str, partition: i32) {
    let batches = fetch_all(&mut broker.wire(), topic, partition, 0);
    let values: Vec<_> = batches.iter().flat_map(|batch| batch.values()).collect();
    assert_eq!(values, [topic], "partition {partition}");
}

fn assert_verifies(broker: &Broker, partitions: usize) {
    let mut command = Command::new(broker_binary());
    command
        .args(["log", "verify", "--json"])
        .arg(broker.data_dir());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["partitions"], partitions, "{report}");
}

#[test]
#[ignore = "gate, release"]
fn such_topics_survive_kills_and_changes_of_the_core_count() {
    let topics = [
        "core-000",
        "core_100",
        "core-001-removed",
        "metadata",
        "ringmain.json",
        "meta.properties",
        ".lock",
        "profile.1-delete",
        "a-stray",
    ];
    let mut broker = Settings::default().start();
    let mut written = vec![("core", 0), ("core", 1), ("core", 100), ("core", 101)];
    create_topic(&mut broker.wire(), "core", 102);
    for topic in topics {
        create_topic(&mut broker.wire(), topic, 1);
        written.push((topic, 0));
    }
    for (topic, partition) in &written {
        write(&broker, topic, *partition);
    }
    for cores in [one_core(), two_cores()] {
        broker.kill();
        // Recovery rewrites this file; its absence does not make the folder a core's.
        fs::remove_file(broker.data_dir().join("core-100/partition.metadata")).unwrap();
        assert_verifies(&broker, 102 + topics.len());
        broker.set_cores(&cores);
        broker.start_again();
        for (topic, partition) in &written {
            assert_readable(&broker, topic, *partition);
        }
    }
    delete_topic(&mut broker.wire(), "core");
    broker.restart();
    broker.stop();
    assert_verifies(&broker, topics.len());
}

/// Rewrites a single-core directory as that of 101 cores with legacy folder names. Shard 100 gets
/// the commit log and checkpoint; the others get empty commit logs.
fn move_to_legacy_shard_100(dir: &Path) {
    let last = dir.join("core-100");
    fs::create_dir_all(&last).unwrap();
    for entry in fs::read_dir(dir.join("core-000")).unwrap() {
        let entry = entry.unwrap();
        fs::rename(entry.path(), last.join(entry.file_name())).unwrap();
    }
    let first_file = fs::read(last.join("commit-0.log")).unwrap();
    let header = FileHeader::decode(&first_file[..4096]).unwrap();
    for shard in 0..=100 {
        let folder = dir.join(format!("core-{shard:03}"));
        fs::create_dir_all(&folder).unwrap();
        let header = FileHeader {
            shard: ShardId(shard),
            shard_count: 101,
            ..header
        };
        for path in file_paths(&folder) {
            let file = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(path);
            file.unwrap().write_all_at(&header.encode(), 0).unwrap();
        }
    }
}

#[test]
#[ignore = "gate, release"]
fn a_legacy_core_folder_is_replayed_even_when_a_partition_shares_it() {
    for partitions in [1, 101] {
        let mut broker = Settings {
            cores: one_core(),
            ..Settings::default()
        }
        .start();
        create_topic(&mut broker.wire(), "core", partitions);
        write(&broker, "core", partitions - 1);
        broker.kill();
        move_to_legacy_shard_100(broker.data_dir());
        assert_verifies(&broker, partitions as usize);
        broker.start_again();
        assert_readable(&broker, "core", partitions - 1);
        broker.stop();
        assert!(!broker.data_dir().join("core-100/commit-0.log").exists());
        assert_verifies(&broker, partitions as usize);
    }
}

#[test]
fn segments_are_never_removed_as_an_unused_cores_folder() {
    let mut broker = Settings::default().start();
    broker.stop();
    let segment = broker.data_dir().join("core-100/00000000000000000000.log");
    fs::create_dir(segment.parent().unwrap()).unwrap();
    let batch = Batch::of(&["a"]).build();
    fs::write(&segment, &batch).unwrap();
    broker.start_again();
    let kept = stray_folder(&broker)
        .unwrap()
        .join(segment.file_name().unwrap());
    assert_eq!(fs::read(kept).unwrap(), batch);
}

#[test]
fn deleting_a_topic_frees_the_name_of_a_folder_whose_creation_failed() {
    let broker = Settings::default().start();
    // Makes the write of partition.metadata fail.
    fs::create_dir_all(broker.data_dir().join("t-0/partition.metadata.tmp")).unwrap();
    broker.wire().call(7, &create_topics("t", 1, &[]));
    delete_topic(&mut broker.wire(), "t");
    wait_until("the folder is put aside", || {
        stray_folder(&broker).is_some()
    });
    create_topic(&mut broker.wire(), "t", 1);
    write(&broker, "t", 0);
}
