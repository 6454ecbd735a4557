//! Replicas move between data directories: under load, with kills, and by `ringmain disk drain`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};
use serde_json::Value;

use crate::clients::{self, Deliveries};
use crate::support::batch::{Batch, Received};
use crate::support::log_dirs::{MOVE_RATE, move_to, places, wait_settled};
use crate::support::waiting::TIMEOUT;
use crate::support::{
    Broker, Settings, broker_binary, calls, groups, lacks_own_process, skip, transactions,
    wait_until,
};

const TOPIC: &str = "orders";

fn start(config: &str) -> Option<(Broker, [PathBuf; 2])> {
    let settings = Settings::default().config(config).disks(&["a", "b"]);
    let broker = (!lacks_own_process(&skip::current_test())).then(|| settings.start())?;
    let dirs = ["a", "b"].map(|name| broker.data_dir().join(name));
    Some((broker, dirs))
}

fn set(broker: &Broker, key: &str, value: &str) -> i16 {
    calls::alter_brokers(&mut broker.wire(), &["1"], key, value)[0]
}

/// Creates the topic in `dir`, by requesting that directory before the topic exists.
fn create_in(broker: &Broker, dir: &Path, configs: &[(&str, &str)]) {
    let wire = &mut broker.wire();
    let code = move_to(wire, TOPIC, 0, dir);
    assert_eq!(code, calls::code::UNKNOWN_TOPIC_OR_PARTITION);
    calls::create_topic_with(wire, TOPIC, 1, configs);
    assert_eq!(places(wire, TOPIC, 0), [Some(dir.to_owned()), None]);
}

fn fill(broker: &Broker, megabytes: usize) {
    for _ in 0..2 * megabytes {
        calls::produce_ok(
            &mut broker.wire(),
            TOPIC,
            0,
            Batch::sized(50, 10_000).build(),
        );
    }
}

fn has_entry(dir: &Path, suffix: &str) -> bool {
    let mut names = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name());
    names.any(|it| it.to_string_lossy().ends_with(suffix))
}

/// An idempotent producer whose records begin with their numbers.
struct Load {
    stops: Arc<AtomicBool>,
    deliveries: Deliveries,
    thread: JoinHandle<usize>,
}

impl Load {
    fn start(broker: &Broker) -> Self {
        let (stops, deliveries) = (Arc::new(AtomicBool::new(false)), Deliveries::default());
        let mut config = clients::config(&broker.bootstrap());
        config.set("enable.idempotence", "true");
        let producer = clients::producer(config.set("linger.ms", "1"), &deliveries);
        let is_stopped = Arc::clone(&stops);
        let thread = thread::spawn(move || {
            let mut count = 0;
            while !is_stopped.load(Ordering::Relaxed) {
                let filling = "x".repeat(if count % 97 == 0 { 200_000 } else { 500 });
                let value = format!("{count} {filling}");
                let record = BaseRecord::with_opaque_to(TOPIC, Box::new(count));
                clients::send(&producer, record.partition(0).payload(value.as_bytes()));
                count += 1;
                thread::sleep(Duration::from_millis(1));
                producer.poll(Duration::ZERO);
            }
            producer.flush(TIMEOUT).unwrap();
            count
        });
        Self {
            stops,
            deliveries,
            thread,
        }
    }

    fn wait_for_more(&self, records: usize) {
        let wanted = self.deliveries.acknowledged_count() + records;
        wait_until("more acknowledgements", || {
            self.deliveries.acknowledged_count() >= wanted
        });
    }

    /// Checks that each record is stored once and in order, also after a kill.
    fn stop_and_check(self, broker: &mut Broker) {
        self.stops.store(true, Ordering::Relaxed);
        let count = self.thread.join().unwrap();
        assert_eq!(self.deliveries.acknowledged_count(), count);
        broker.kill_and_restart();
        let consumer = clients::consumer(&broker.bootstrap(), TOPIC, 1);
        clients::consume(&consumer, count, TIMEOUT, |it| {
            let number = format!("{} ", it.offset());
            assert!(it.payload().unwrap().starts_with(number.as_bytes()));
        });
        let end = calls::list_offsets(&mut broker.wire(), TOPIC, 0, calls::LATEST);
        assert_eq!(end.offset, count as i64);
    }
}

#[test]
#[ignore = "gate, release"]
fn moves_there_and_back_under_load_and_kills_lose_nothing() {
    // Both disks on one core, and two cores for each.
    for shards in [1, 4] {
        let Some((mut broker, dirs)) = start(&format!("ringmain.shards = {shards}")) else {
            return;
        };
        create_in(&broker, &dirs[0], &[("segment.bytes", "1048576")]);
        let load = Load::start(&broker);
        for round in 1..=9 {
            let (target, source) = (&dirs[round % 2], &dirs[1 - round % 2]);
            load.wait_for_more(30);
            assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, target), 0);
            if round % 3 == 0 {
                thread::sleep(Duration::from_millis(20 * round as u64));
                broker.kill_and_restart();
                assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, target), 0);
            }
            wait_settled(&mut broker.wire(), TOPIC, 0, target);
            wait_until("the original is gone", || !source.join("orders-0").exists());
        }
        load.stop_and_check(&mut broker);
        broker.stop();
        assert!(!dirs.iter().any(|dir| has_entry(dir, "-stray")));
        let mut verify = Command::new(broker_binary());
        let verified = verify.args(["log", "verify"]).args(&dirs).output().unwrap();
        assert!(verified.status.success(), "{verified:?}");
    }
}

#[test]
#[ignore = "gate, release"]
fn a_folder_left_by_an_interrupted_creation_does_not_block_a_move() {
    let Some((mut broker, [a, b])) = start("") else {
        return;
    };
    create_in(&broker, &a, &[]);
    for folder in ["orders-0", "deleted-0", "deleted-1", "notes-1"] {
        fs::create_dir(b.join(folder)).unwrap();
    }
    fs::write(b.join("orders-0/leader-epoch-checkpoint"), "0\n0\n").unwrap();
    fs::write(b.join("deleted-1/partition.metadata.tmp"), "").unwrap();
    fs::write(b.join("notes-1/truncation-plan.txt"), "").unwrap();
    fs::remove_file(a.join("orders-0/partition.metadata")).unwrap();
    broker.kill_and_restart();
    assert!(!b.join("deleted-0").exists() && !b.join("deleted-1").exists());
    assert!(b.join("notes-1").exists());
    assert!(has_entry(&b, "-stray") && !has_entry(&a, "-stray"));
    let load = Load::start(&broker);
    load.wait_for_more(30);
    assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, &b), 0);
    wait_settled(&mut broker.wire(), TOPIC, 0, &b);
    load.stop_and_check(&mut broker);
}

#[test]
#[ignore = "gate, release"]
fn a_log_that_is_written_faster_than_the_throttle_moves_all_the_same() {
    let Some((mut broker, [a, b])) = start(&format!("{MOVE_RATE} = 200000")) else {
        return;
    };
    create_in(&broker, &a, &[]);
    let load = Load::start(&broker);
    load.wait_for_more(10);
    assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, &b), 0);
    wait_settled(&mut broker.wire(), TOPIC, 0, &b);
    load.stop_and_check(&mut broker);
}

#[test]
#[ignore = "gate"]
fn a_throttled_move_outlasts_a_kill_and_ends_by_a_cancel_a_higher_rate_or_a_deletion() {
    let Some((mut broker, [a, b])) = start(&format!("{MOVE_RATE} = 1000")) else {
        return;
    };
    create_in(&broker, &a, &[]);
    fill(&broker, 2);
    let begin = |broker: &Broker, to: &Path| {
        assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, to), 0);
        wait_until("a future folder", || has_entry(to, "-future"));
    };
    begin(&broker, &b);
    broker.kill_and_restart();
    let wire = &mut broker.wire();
    assert_eq!(places(wire, TOPIC, 0), [Some(a.clone()), Some(b.clone())]);

    assert_eq!(move_to(wire, TOPIC, 0, &a), 0);
    assert_eq!(places(wire, TOPIC, 0), [Some(a.clone()), None]);
    wait_until("the copy is removed", || !has_entry(&b, "-future"));

    begin(&broker, &b);
    assert_eq!(set(&broker, MOVE_RATE, "1000000000"), 0);
    wait_settled(wire, TOPIC, 0, &b);
    assert_eq!(calls::fetch_all(wire, TOPIC, 0, 0).len(), 4);

    assert_eq!(set(&broker, MOVE_RATE, "1000"), 0);
    begin(&broker, &a);
    calls::delete_topic(wire, TOPIC);
    wait_until("nothing is left of the move", || {
        !has_entry(&a, "-future") && !has_entry(&b, "-moving")
    });
}

#[test]
#[ignore = "gate"]
fn a_compacted_log_moves_with_its_gaps_and_is_compacted_again() {
    let Some((mut broker, [a, b])) = start("log.cleaner.backoff.ms = 50") else {
        return;
    };
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    create_in(&broker, &a, &configs);
    let stored = |broker: &Broker| calls::fetch_all(&mut broker.wire(), TOPIC, 0, 0);
    for target in [&b, &a, &b] {
        for number in 0..12 {
            let batch = Batch::keyed("key", Some(vec![b'x'; 300_000])).build();
            calls::produce_ok(&mut broker.wire(), TOPIC, 0, batch);
            if number == 6 {
                assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, target), 0);
            }
        }
        wait_settled(&mut broker.wire(), TOPIC, 0, target);
        wait_until("old values are removed", || {
            stored(&broker).iter().flat_map(Received::values).count() <= 4
        });
    }
    broker.kill_and_restart();
    assert_eq!(stored(&broker).last().unwrap().last_offset(), 35);
}

fn disk(broker: &Broker, words: &[&str]) -> Output {
    let mut command = Command::new(broker_binary());
    command.arg("disk").args(words);
    let output = command.args(["--bootstrap", &broker.bootstrap()]).output();
    output.unwrap()
}

fn disk_json(broker: &Broker, words: &[&str]) -> Value {
    let output = disk(broker, &[words, &["--json"]].concat());
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn a_drained_disk_can_be_removed_and_offsets_and_open_transactions_stay() {
    let config = "offsets.topic.num.partitions = 2\ntransaction.state.log.num.partitions = 2";
    let Some((mut broker, [a, b])) = start(config) else {
        return;
    };
    let (wire, path) = (&mut broker.wire(), b.to_str().unwrap());
    create_in(&broker, &b, &[]);
    // Together, these ids cover both partitions of each coordinator topic.
    let sessions = ["x", "y"].map(|id| {
        groups::find_coordinator(wire, id);
        assert_eq!(groups::commit(wire, id, (-1, ""), TOPIC, (0, 7)), 0);
        transactions::find_coordinator(wire, id);
        let session = transactions::producer(wire, id);
        assert_eq!(transactions::add(wire, id, session, TOPIC, &[0]), 0);
        (id, session)
    });
    fill(&broker, 1);

    let planned = disk_json(&broker, &["drain", path, "--dry-run"]);
    let listed = disk_json(&broker, &["list"]);
    assert_eq!(planned["moves"].as_array().unwrap().len(), 3);
    assert_eq!(listed[1]["replicas"], 3);
    assert_eq!(listed[1]["is_cordoned"], false);
    let unknown = disk(&broker, &["drain", "/nowhere"]);
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("has no disk `/nowhere`"));
    assert_eq!(
        set(&broker, "cordoned.log.dirs", "/nowhere"),
        calls::code::INVALID_REQUEST
    );

    let id = listed[1]["id"].as_str().unwrap();
    let drained = disk_json(&broker, &["drain", id, "--throttle", "100MB"]);
    assert_eq!(drained["moves"], planned["moves"]);
    calls::create_topic(wire, "later", 4);
    assert_eq!(
        move_to(wire, "later", 0, &b),
        calls::code::INVALID_REPLICA_ASSIGNMENT
    );
    let status: Value = serde_json::from_str(&broker.admin_get("/v1/status").1).unwrap();
    assert_eq!(status["disks"][1]["replica_count"], 0);
    assert_eq!(status["disks"][1]["is_cordoned"], true);
    assert!(
        !disk(&broker, &["drain", a.to_str().unwrap()])
            .status
            .success()
    );
    for (id, session) in sessions {
        transactions::await_state(wire, id, "Ongoing");
        assert_eq!(transactions::end(wire, 3, id, session, true).error_code, 0);
        transactions::await_state(wire, id, "CompleteCommit");
    }

    broker.kill();
    let settings = Settings::default().data_dir(broker.data_dir());
    let smaller = settings.config(config).disks(&["a"]).start();
    let wire = &mut smaller.wire();
    assert_eq!(calls::fetch_all(wire, TOPIC, 0, 0).len(), 4);
    for id in ["x", "y"] {
        groups::find_coordinator(wire, id);
        assert_eq!(groups::committed(wire, id, TOPIC, 0), (0, 7));
    }
}

#[test]
#[ignore = "gate"]
fn a_committed_move_is_finished_by_a_start_without_its_source() {
    let Some((mut broker, [a, b])) = start("") else {
        return;
    };
    create_in(&broker, &b, &[]);
    fill(&broker, 1);
    let id = calls::describe_topic(&mut broker.wire(), TOPIC).topic_id;
    assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, &a), 0);
    wait_until("the original is gone", || !b.join("orders-0").exists());
    broker.kill();
    // Simulate a crash just after the commit point.
    let future = a.join(format!("orders.{}.0-future", id.simple()));
    fs::rename(a.join("orders-0"), future).unwrap();
    broker.set_disks(&["a"]);
    broker.start_again();
    assert_eq!(calls::fetch_all(&mut broker.wire(), TOPIC, 0, 0).len(), 2);
    assert!(!has_entry(&a, "-future"));
}

#[test]
#[ignore = "gate"]
fn the_copied_part_of_a_last_copy_stays_when_its_disk_fails() {
    for is_running in [true, false] {
        let Some((mut broker, [a, b])) = start(&format!("{MOVE_RATE} = 1000")) else {
            return;
        };
        create_in(&broker, &b, &[]);
        fill(&broker, 2);
        assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, &a), 0);
        wait_until("a part is copied", || {
            disk_json(&broker, &["list"])[1]["moves"][0]["copied_bytes"].as_u64() > Some(0)
        });
        if is_running {
            fs::remove_file(b.join("ringmain.json")).unwrap();
        } else {
            broker.kill();
            fs::remove_dir_all(&b).unwrap();
            broker.start_again();
        }
        wait_until("the copy is put aside", || has_entry(&a, "-stray"));
        broker.kill();
    }
}

#[test]
#[ignore = "gate"]
fn a_drain_also_takes_a_replica_that_is_on_its_way_to_the_disk() {
    let Some((broker, [a, b])) = start(&format!("{MOVE_RATE} = 1000")) else {
        return;
    };
    create_in(&broker, &a, &[]);
    fill(&broker, 2);
    assert_eq!(move_to(&mut broker.wire(), TOPIC, 0, &b), 0);
    let path = b.to_str().unwrap();
    disk_json(&broker, &["drain", path, "--throttle", "4MB"]);
    assert_eq!(places(&mut broker.wire(), TOPIC, 0), [Some(a), None]);
}

#[test]
#[ignore = "gate"]
fn a_cancelled_drain_leaves_the_replicas_and_lifts_the_cordon() {
    let Some((broker, [a, b])) = start("") else {
        return;
    };
    let (wire, path) = (&mut broker.wire(), b.to_str().unwrap());
    create_in(&broker, &b, &[]);
    fill(&broker, 2);
    let mut command = Command::new(broker_binary());
    command.args(["disk", "drain", path, "--throttle", "2kB"]);
    command.args(["--bootstrap", &broker.bootstrap()]);
    let draining = command.stderr(Stdio::piped()).spawn().unwrap();
    wait_until("the listing shows progress", || {
        disk_json(&broker, &["list"])[1]["moves"][0]["copied_bytes"].as_u64() > Some(0)
    });

    let planned = disk_json(&broker, &["drain", path, "--cancel", "--dry-run"]);
    assert_eq!(planned["moves"][0]["topic"], TOPIC);
    assert_eq!(places(wire, TOPIC, 0), [Some(b.clone()), Some(a.clone())]);
    disk_json(&broker, &["drain", path, "--cancel"]);
    assert_eq!(places(wire, TOPIC, 0), [Some(b.clone()), None]);
    assert_eq!(disk_json(&broker, &["list"])[1]["is_cordoned"], false);
    let ended = draining.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("was cancelled"));
    wait_until("nothing is left of the move", || {
        !has_entry(&a, "-future") && !has_entry(&b, "-moving")
    });

    // The first command has removed the throttle.
    disk_json(&broker, &["drain", path]);
    assert_eq!(places(wire, TOPIC, 0), [Some(a), None]);
}

#[test]
fn deleted_topics_leave_the_stored_map() {
    let Some((mut broker, [a, b])) = start("") else {
        return;
    };
    let path = a.join("metadata/replica-dirs");
    let stored = || serde_json::from_slice::<Value>(&fs::read(&path).unwrap()).unwrap();
    let is_empty = || stored()["replicas"].as_object().unwrap().is_empty();
    create_in(&broker, &b, &[]);
    assert!(!is_empty());
    calls::delete_topic(&mut broker.wire(), TOPIC);
    wait_until("the map is empty", is_empty);

    // Add a topic whose deletion is no longer in the metadata log.
    broker.stop();
    let mut map = stored();
    map["replicas"]["J8aAPcfLQt2bqs1JT_rMgQ"] = [0, 1].into();
    fs::write(&path, map.to_string()).unwrap();
    broker.start_again();
    wait_until("the map is empty again", is_empty);
}
