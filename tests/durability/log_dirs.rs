//! Several data directories: placement, changes of the list, and lists that are refused.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::support::backlog::format;
use crate::support::waiting::TIMEOUT;
use crate::support::{
    Broker, Settings, broker_binary, calls, lacks_own_process, pair_of_cores, skip, temp_dir,
    wait_until,
};

pub const PARTITIONS: i32 = 12;

fn start(disks: &[&str], config: &str) -> Option<Broker> {
    let settings = Settings::default().config(config).disks(disks);
    (!lacks_own_process(&skip::current_test())).then(|| settings.start())
}

/// Each partition gets one record with the value `round`.
pub fn write(broker: &Broker, topic: &str, round: usize) {
    let deliveries = Deliveries::default();
    let producer = clients::producer(&clients::config(&broker.bootstrap()), &deliveries);
    let value = round.to_string();
    for partition in 0..PARTITIONS {
        let record = BaseRecord::with_opaque_to(topic, Box::new(round));
        clients::send(
            &producer,
            record.partition(partition).payload(value.as_bytes()),
        );
    }
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(deliveries.acknowledged_count(), PARTITIONS as usize);
}

pub fn check(broker: &Broker, topic: &str, rounds: usize) {
    let consumer = clients::consumer(&broker.bootstrap(), topic, PARTITIONS);
    let mut counts = [0; PARTITIONS as usize];
    clients::consume(&consumer, rounds * PARTITIONS as usize, TIMEOUT, |it| {
        let round = &mut counts[it.partition() as usize];
        assert_eq!(it.payload(), Some(round.to_string().as_bytes()));
        // If salvage cannot determine where a log ended, it skips `i32::MAX` offsets.
        assert_eq!(it.offset() % i64::from(i32::MAX), *round);
        *round += 1;
    });
}

pub fn count(dir: &Path, prefix: &str) -> usize {
    let names = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name());
    names
        .filter(|it| it.to_string_lossy().starts_with(prefix))
        .count()
}

fn counts(broker: &Broker, disks: &[&str], prefix: &str) -> Vec<usize> {
    let dirs = disks.iter().map(|it| broker.data_dir().join(it));
    dirs.map(|it| count(&it, prefix)).collect()
}

fn verify(dirs: impl IntoIterator<Item = PathBuf>) -> serde_json::Value {
    let mut command = Command::new(broker_binary());
    let output = command
        .args(["log", "verify", "--json"])
        .args(dirs)
        .output();
    serde_json::from_slice(&output.unwrap().stdout).unwrap()
}

#[test]
#[ignore = "gate, release"]
fn partitions_are_spread_evenly_and_survive_kills_with_any_number_of_cores() {
    let disks = ["a", "b", "c"];
    let Some(mut broker) = start(&disks, "") else {
        return;
    };
    calls::create_topic(&mut broker.wire(), "orders", PARTITIONS);
    for number in 0..6 {
        calls::create_topic(&mut broker.wire(), &format!("single{number}"), 1);
    }
    assert_eq!(counts(&broker, &disks, "orders-"), [4, 4, 4]);
    assert_eq!(counts(&broker, &disks, "single"), [2, 2, 2]);
    assert_eq!(counts(&broker, &disks, "core-"), [1, 1, 1]);
    assert!(broker.stderr().contains("are on the same device"));
    // The consumer would create the 50 partitions of the offsets topic, sooner or later.
    crate::support::groups::find_coordinator(&mut broker.wire(), "any");
    write(&broker, "orders", 0);

    let home = broker.data_dir().to_owned();
    broker.kill();
    let mut settings = Settings::default().data_dir(&home).disks(&disks);
    settings = settings.config("ringmain.shards = 7");
    let mut wide = settings.start();
    assert_eq!(counts(&wide, &disks, "core-"), [3, 2, 2]);
    write(&wide, "orders", 1);
    wide.kill();

    broker.start_again();
    check(&broker, "orders", 2);
    assert_eq!(counts(&broker, &disks, "core-"), [1, 1, 1]);
    broker.stop();
    let found = verify(disks.map(|it| home.join(it)));
    assert_eq!(found["is_sound"], true, "{found}");
    assert_eq!(
        (&found["partitions"], &found["records"]),
        (&68.into(), &24.into())
    );
    assert_eq!(found["notes"], serde_json::json!([]));

    let folder = fs::read_dir(home.join("b")).unwrap().flatten();
    let mut folder = folder.filter(|it| it.file_name().to_string_lossy().starts_with("orders-"));
    fs::remove_dir_all(folder.next().unwrap().path()).unwrap();
    assert_eq!(verify(disks.map(|it| home.join(it)))["is_sound"], false);
}

#[test]
#[ignore = "gate"]
fn a_node_gains_a_directory_and_its_mount_points_may_be_swapped() {
    let Some(mut broker) = start(&["a"], "") else {
        return;
    };
    let home = broker.data_dir().to_owned();
    calls::create_topic(&mut broker.wire(), "old", PARTITIONS);
    write(&broker, "old", 0);
    broker.kill();
    assert_eq!(format(&home.join("a")), 2);

    broker.set_disks(&["b", "a"]);
    broker.start_again();
    calls::create_topic(&mut broker.wire(), "new", PARTITIONS);
    assert_eq!(counts(&broker, &["a", "b"], "old-"), [12, 0]);
    assert_eq!(counts(&broker, &["a", "b"], "new-"), [6, 6]);
    assert_eq!(["a", "b"].map(|it| format(&home.join(it))), [4, 4]);
    write(&broker, "old", 1);
    write(&broker, "new", 0);
    broker.kill();

    for (from, to) in [("a", "swap"), ("b", "a"), ("swap", "b")] {
        fs::rename(home.join(from), home.join(to)).unwrap();
    }
    broker.start_again();
    check(&broker, "old", 2);
    check(&broker, "new", 1);
}

#[test]
#[ignore = "gate"]
fn a_directory_without_replicas_may_go_and_the_last_one_has_the_former_format() {
    let Some(mut broker) = start(&["a"], "") else {
        return;
    };
    calls::create_topic(&mut broker.wire(), "old", PARTITIONS);
    write(&broker, "old", 0);
    broker.set_disks(&["a", "b"]);
    broker.restart();
    calls::create_topic(&mut broker.wire(), "new", PARTITIONS);
    calls::delete_topic(&mut broker.wire(), "new");
    broker.set_disks(&["a"]);
    broker.restart();
    check(&broker, "old", 1);
    assert_eq!(format(&broker.data_dir().join("a")), 3);
}

#[test]
fn the_metadata_may_have_a_directory_of_its_own() {
    let home = temp_dir();
    let config = format!("metadata.log.dir = '{}/meta'", home.path().display());
    let Some(mut broker) = start(&["a", "b"], &config) else {
        return;
    };
    calls::create_topic(&mut broker.wire(), "orders", PARTITIONS);
    write(&broker, "orders", 0);
    broker.kill_and_restart();
    check(&broker, "orders", 1);
    assert_eq!(counts(&broker, &["a", "b"], "metadata"), [0, 0]);
    assert_eq!(count(&home.path().join("meta"), "metadata"), 1);
    assert_eq!(count(&home.path().join("meta"), "core-"), 0);
}

#[test]
fn a_pooled_topic_goes_to_the_disk_of_its_cores() {
    let Some([_, pooled]) = pair_of_cores() else {
        return;
    };
    let config = format!("ringmain.pool.fast.cores = '{pooled}'");
    let Some(broker) = start(&["a", "b"], &config) else {
        return;
    };
    calls::create_topic(&mut broker.wire(), "bulk", 4);
    calls::create_topic_with(
        &mut broker.wire(),
        "quotes",
        4,
        &[("ringmain.pool", "fast")],
    );
    let bulk = counts(&broker, &["a", "b"], "bulk-");
    let mut quotes = counts(&broker, &["a", "b"], "quotes-");
    quotes.reverse();
    assert!(bulk == quotes && bulk.contains(&4), "{bulk:?} {quotes:?}");

    let mut command = Command::new(broker_binary());
    command.args(["topic", "alter", "bulk", "--config", "ringmain.pool=fast"]);
    let status = command
        .args(["--bootstrap-server", &broker.bootstrap()])
        .status();
    assert!(status.unwrap().success());
    wait_until("the warning", || {
        broker.stderr().contains("`bulk-0` cannot follow the pools")
    });
}

/// Paths, sizes and times of all below `dir`.
fn listing(dir: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().flatten() {
        let about = entry.metadata().unwrap();
        if about.is_dir() {
            found.extend(listing(&entry.path()));
        }
        let text = format!("{} {:?}", about.len(), about.modified().unwrap());
        found.insert(entry.path(), text);
    }
    found
}

#[test]
#[ignore = "gate"]
fn a_list_that_could_lose_data_is_refused_and_changes_nothing() {
    let Some(mut broker) = start(&["a", "b"], "") else {
        return;
    };
    let home = broker.data_dir().to_owned();
    calls::create_topic(&mut broker.wire(), "orders", PARTITIONS);
    write(&broker, "orders", 0);
    broker.stop();
    let other = |disks: &[&str], config: &str| {
        let settings = Settings::default().data_dir(&home).disks(disks);
        settings.config(config).start().stop();
    };
    other(&["cluster-a", "cluster-b"], "");
    other(&["node"], "node.id = 7");
    fs::create_dir(home.join("kafka")).unwrap();
    fs::write(home.join("kafka/meta.properties"), "node.id=1\n").unwrap();
    fs::create_dir(home.join("copy")).unwrap();
    fs::copy(
        home.join("b/ringmain.json"),
        home.join("copy/ringmain.json"),
    )
    .unwrap();
    std::os::unix::fs::symlink("b", home.join("link")).unwrap();
    let before = listing(&home);
    let rows: [(&[&str], &str); 12] = [
        (&["a", "b", "b"], "the same directory twice"),
        (&["a", "b", "link/"], "the same directory twice"),
        (&["a", "b", "new", "./new"], "the same directory twice"),
        (&["a", "b", "b/inner"], "is inside"),
        (&["a", "b", "new", "cluster-b"], "is of the cluster"),
        (&["a", "b", "cluster-a"], "is of the cluster"),
        (&["a", "b", "node"], "is of node 7"),
        (&["a", "b", "kafka"], "Apache Kafka log directory"),
        (&["a", "b", "copy"], "is a copy"),
        (&["a"], "which has 6 replica(s)"),
        (&["a", "new"], "which has 6 replica(s)"),
        (&["b"], "none that is configured has the metadata"),
    ];
    for (disks, expected) in rows {
        let ended = Settings::default().disks(disks).run_to_end(&home);
        assert!(ended.stderr.contains(expected), "{disks:?}: {ended:?}");
        assert_eq!(listing(&home), before, "{disks:?}");
    }
    let recovered = Command::new(broker_binary())
        .args(["cluster", "recover", "--dry-run", "--data-dir"])
        .arg(home.join("b"))
        .output();
    let said = String::from_utf8(recovered.unwrap().stderr).unwrap();
    assert!(said.contains("the one with metadata/quorum.log"), "{said}");

    let name = (0..PARTITIONS).map(|it| format!("orders-{it}"));
    let name = name
        .into_iter()
        .find(|it| home.join("b").join(it).exists())
        .unwrap();
    let (right, wrong) = (home.join("b").join(&name), home.join("a").join(&name));
    fs::rename(&right, &wrong).unwrap();
    let ended = Settings::default().disks(&["a", "b"]).run_to_end(&home);
    assert!(ended.stderr.contains("move the folder back"), "{ended:?}");
    assert_eq!(
        verify(["a", "b"].map(|it| home.join(it)))["is_sound"],
        false
    );
    fs::rename(&wrong, &right).unwrap();
    broker.start_again();
    write(&broker, "orders", 1);
    check(&broker, "orders", 2);
}

#[test]
#[ignore = "gate"]
fn a_moved_folder_is_refused_even_without_other_evidence_of_its_records() {
    let disks = ["a", "b"];
    let Some(mut broker) = start(&disks, "log.flush.interval.messages = 1000") else {
        return;
    };
    let home = broker.data_dir().to_owned();
    calls::create_topic(&mut broker.wire(), "orders", PARTITIONS);
    write(&broker, "orders", 0);
    broker.kill();

    let mut folders = disks.map(|it| home.join(it).join("orders-0"));
    folders.sort_by_key(|it| it.exists());
    let [wrong, right] = &folders;
    fs::rename(right, wrong).unwrap();
    let found = verify(disks.map(|it| home.join(it))).to_string();
    assert!(found.contains("move this one back"), "{found}");
    let ended = Settings::default().disks(&disks).run_to_end(&home);
    assert!(ended.stderr.contains("move the folder back"), "{ended:?}");
    fs::rename(wrong, right).unwrap();
    broker.start_again();
    write(&broker, "orders", 1);
    check(&broker, "orders", 2);
}
