//! Another broker's directory, or one that lost its identity or metadata, stays unchanged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use rustix::fs::{FlockOperation, fcntl_lock};

use crate::support::batch::Batch;
use crate::support::calls::{create_topic, fetch_all, produce_ok};
use crate::support::{Settings, broker_binary, run_to_end, temp_dir};

const METADATA_LOG: &str = "metadata/quorum.log";

/// A directory's modification time also reveals a file that was created and removed again.
fn snapshot(path: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let metadata = fs::metadata(path).unwrap();
    let state = (metadata.len(), metadata.modified().unwrap());
    let mut all = BTreeMap::from([(path.to_owned(), state)]);
    if metadata.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            all.extend(snapshot(&entry.unwrap().path()));
        }
    }
    all
}

fn create(dir: &Path, file: &str) {
    let path = dir.join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "").unwrap();
}

fn assert_refused(watched: &Path, data_dir: &Path, reason: &str) {
    let before = snapshot(watched);
    let serve = Settings::default().command_without_config(data_dir);
    let mut profile = Command::new(broker_binary());
    profile
        .args(["tune", "profile", "--data-dir"])
        .arg(data_dir);
    for command in [serve, profile] {
        let ended = run_to_end(command);
        assert_eq!(ended.code, Some(1), "{reason}: {ended:?}");
        assert!(ended.stderr.contains(reason), "{reason}: {ended:?}");
        assert_eq!(snapshot(watched), before, "{reason}");
    }
}

#[test]
#[ignore = "gate, release"]
fn another_brokers_data_is_refused_unchanged() {
    for (file, reason) in [
        ("meta.properties", "Apache Kafka log directory"),
        (
            "orders-0/00000000000000000000.log",
            "\"orders-0\" but no ringmain.json",
        ),
        (
            "t-0.0123456789abcdef0123456789abcdef-delete/x",
            "no ringmain.json",
        ),
        ("renamed/partition.metadata", "no ringmain.json"),
        ("00000000000000000000.log", "no ringmain.json"),
        ("core-000/checkpoint", "no ringmain.json"),
        ("metadata/notes.tmp", "no ringmain.json"),
    ] {
        let home = temp_dir();
        create(home.path(), file);
        assert_refused(home.path(), home.path(), reason);
    }
}

#[test]
fn indirect_paths_into_a_kafka_directory_are_refused() {
    let home = temp_dir();
    let home = home.path();
    create(home, "kafka/meta.properties");
    std::os::unix::fs::symlink("kafka", home.join("link")).unwrap();
    for path in ["kafka/new/deeper", "link", "link/new", "missing/../kafka"] {
        assert_refused(home, &home.join(path), "Apache Kafka log directory");
    }
}

#[test]
fn a_directory_locked_with_fcntl_is_refused() {
    let home = temp_dir();
    let lock = File::create(home.path().join(".lock")).unwrap();
    fcntl_lock(&lock, FlockOperation::LockExclusive).unwrap();
    assert_refused(home.path(), home.path(), "held by another process");
}

#[test]
#[ignore = "gate, release"]
fn a_lost_identity_or_metadata_is_refused_until_restored() {
    let mut broker = Settings::default().start();
    create_topic(&mut broker.wire(), "orders", 1);
    produce_ok(&mut broker.wire(), "orders", 0, Batch::of(&["a"]).build());
    broker.kill();
    let dir = &broker.data_dir().to_owned();
    let backup = dir.with_file_name("backup");
    for (lost, reason) in [
        ("ringmain.json", "restore ringmain.json"),
        ("metadata", "restore metadata/"),
        (METADATA_LOG, "restore metadata/"),
    ] {
        fs::rename(dir.join(lost), &backup).unwrap();
        assert_refused(dir, dir, reason);
        fs::rename(&backup, dir.join(lost)).unwrap();
    }
    create(dir, "meta.properties");
    assert_refused(dir, dir, "remove meta.properties");
    fs::remove_file(dir.join("meta.properties")).unwrap();
    broker.start_again();
    assert_eq!(
        fetch_all(&mut broker.wire(), "orders", 0, 0)[0].values(),
        ["a"]
    );
}

#[test]
fn a_checkpoint_whose_generation_would_overflow_is_refused() {
    let home = temp_dir();
    let dir = home.path().join("data");
    Settings::default().data_dir(&dir).start().stop();
    let path = dir.join("core-000/checkpoint");
    let mut bytes = fs::read(&path).unwrap();
    bytes[12..20].fill(0xff);
    let checksum = crc32c::crc32c(&bytes[12..]);
    bytes[8..12].copy_from_slice(&checksum.to_be_bytes());
    fs::write(&path, bytes).unwrap();
    let ended = run_to_end(Settings::default().command_without_config(&dir));
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("impossible generation"), "{ended:?}");
}

#[test]
#[ignore = "gate, release"]
fn an_interrupted_first_startup_can_be_repeated() {
    for steps_undone in 0..4 {
        let home = temp_dir();
        let dir = home.path().join("data");
        Settings::default().data_dir(&dir).start().stop();
        // The cores' folders come after the identity and the metadata.
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && !path.ends_with("metadata") {
                fs::remove_dir_all(path).unwrap();
            }
        }
        let unpublish = |name: &str| fs::rename(dir.join(name), dir.join(format!("{name}.tmp")));
        if steps_undone >= 1 {
            unpublish(METADATA_LOG).unwrap();
        }
        if steps_undone >= 2 {
            fs::remove_dir_all(dir.join("metadata")).unwrap();
        }
        if steps_undone >= 3 {
            unpublish("ringmain.json").unwrap();
        }
        let broker = Settings::default().data_dir(&dir).start();
        create_topic(&mut broker.wire(), "orders", 1);
    }
}

#[test]
fn startup_keeps_unrelated_files() {
    let home = temp_dir();
    let dir = home.path().join("data");
    let unrelated = [
        "lost+found/x",
        "notes.do-not-delete/x",
        "core-dumps-removed/x",
    ];
    for file in unrelated {
        create(&dir, file);
    }
    create(&dir, "profile.123-delete/first");
    Settings::default().data_dir(&dir).start().stop();
    for file in unrelated {
        assert!(dir.join(file).exists(), "{file}");
    }
    assert!(!dir.join("profile.123-delete").exists());
}

#[test]
fn measuring_the_disk_leaves_a_kafka_directory_unchanged() {
    let home = temp_dir();
    create(home.path(), "meta.properties");
    let before = snapshot(home.path());
    for words in ["bench disk --bytes 4MiB --seconds 0.01", "tune check"] {
        let mut command = Command::new(broker_binary());
        command
            .args(words.split(' '))
            .args(["--json", "--data-dir"]);
        let output = command.arg(home.path()).output().unwrap();
        assert!(output.stdout.starts_with(b"{"), "{output:?}");
        assert_eq!(snapshot(home.path()), before, "{words}");
    }
}
