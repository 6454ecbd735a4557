//! Losses on a single node: missing segments, and `ringmain log salvage` after each message that advises it.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{Message, TopicPartitionList};
use serde_json::{Value, json};

use crate::backlog::{assert_fails, json as log_json};
use crate::clients::{self, Deliveries};
use crate::support::backlog::files;
use crate::support::batch::Batch;
use crate::support::calls::{self, create_topic_with};
use crate::support::waiting::{TIMEOUT, wait_equal};
use crate::support::{
    Broker, Settings, broker_binary, groups, lacks_own_process, run_to_end, share, skip, temp_dir,
    transactions,
};

const CONFIG: &str = "log.retention.check.interval.ms = 100
log.retention.ms = -1
ringmain.commit.log.bytes = 4194304
offsets.topic.num.partitions = 1
transaction.state.log.num.partitions = 1
";
const ADVICE: &str = "ringmain log salvage";
/// The offsets that are skipped after the last known offset, if later offsets may have been assigned.
const SKIPPED: i64 = i32::MAX as i64;

fn settings() -> Settings {
    Settings::default().config(CONFIG)
}

/// Starts a broker with the topic `t`, whose segments have 1 MiB.
fn start() -> Option<Broker> {
    let broker = (!lacks_own_process(&skip::current_test())).then(|| settings().start())?;
    create_topic_with(&mut broker.wire(), "t", 1, &[("segment.bytes", "1048576")]);
    Some(broker)
}

/// Each value begins with its name and a colon. Two large ones do not fit one segment.
fn write(broker: &Broker, names: &[&str], value_bytes: usize) {
    for name in names {
        let value = format!("{name}:{}", "x".repeat(value_bytes));
        calls::produce_ok(&mut broker.wire(), "t", 0, Batch::of(&[&value]).build());
    }
}

/// Produces `new` with librdkafka, and then expects to read the `expected` committed records followed by `new`.
#[track_caller]
fn assert_serves(broker: &Broker, expected: &[(i64, &str)], new_offset: i64) {
    let deliveries = Deliveries::default();
    let mut config = clients::config(&broker.bootstrap());
    let producer = clients::producer(config.set("enable.idempotence", "true"), &deliveries);
    let record = BaseRecord::with_opaque_to("t", Box::new(0)).payload(&b"new:"[..]);
    clients::send(&producer, record);
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(
        deliveries.with(|it| it.acknowledged.clone()),
        [(0, 0, new_offset)]
    );
    let (consumer, mut found) = (clients::consumer(&broker.bootstrap(), "t", 1), Vec::new());
    clients::consume(&consumer, expected.len() + 1, TIMEOUT, |message| {
        let value = String::from_utf8_lossy(message.payload().unwrap());
        found.push((
            message.offset(),
            value.split(':').next().unwrap().to_owned(),
        ));
    });
    let found: Vec<_> = found
        .iter()
        .map(|(offset, name)| (*offset, &**name))
        .collect();
    assert_eq!(found, [expected, &[(new_offset, "new")]].concat());
}

fn status(broker: &Broker) -> Value {
    serde_json::from_str(&broker.admin_get("/v1/status").1).unwrap()
}

fn command(broker: &Broker, line: &str) -> String {
    let mut command = Command::new(broker_binary());
    command
        .args(line.split(' '))
        .env("RINGMAIN_BOOTSTRAP", broker.bootstrap());
    let ended = run_to_end(command);
    assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    ended.stdout
}

#[track_caller]
fn wait_missing(broker: &Broker, expected: &[(i64, i64)]) {
    wait_equal("the missing offsets", expected.to_vec(), || {
        let status = status(broker);
        let rows = status["missing_records"].as_array().unwrap().iter();
        let offset = |row: &Value, name| row[name].as_i64().unwrap();
        rows.map(|it| (offset(it, "first_offset"), offset(it, "last_offset")))
            .collect()
    });
}

fn segment(data: &Path, base: i64) -> PathBuf {
    data.join(format!("t-0/{base:020}.log"))
}

/// Changes `len` bytes of the file, from the first `text` on.
fn damage(path: &Path, text: &str, len: usize) {
    let bytes = fs::read(path).unwrap();
    let at = memchr::memmem::find(&bytes, text.as_bytes()).expect(text);
    let changed: Vec<u8> = bytes[at..at + len].iter().map(|it| it ^ 1).collect();
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&changed, at as u64).unwrap();
}

fn commit_file_with(data: &Path, text: &str) -> PathBuf {
    let cores = ["core-000", "core-001"].map(|it| data.join(it));
    let mut all = cores
        .iter()
        .filter(|it| it.exists())
        .flat_map(|it| files(it, "log"));
    let has_text = |it: &PathBuf| memchr::memmem::find(&fs::read(it).unwrap(), text.as_bytes());
    all.find(|it| has_text(it).is_some()).expect(text)
}

/// Returns a file of the core that logged the record `hit`. The core depends on the topic's id.
fn beside_records(data: &Path, name: &str) -> PathBuf {
    commit_file_with(data, "hit:").with_file_name(name)
}

/// Salvages the directory, twice, and returns the offsets that `t-0` gives up.
#[track_caller]
fn salvage(data: &Path, options: &str) -> Vec<(i64, i64)> {
    let shown = log_json(&format!("salvage --dry-run{options}"), data);
    let done = log_json(&format!("salvage --yes{options}"), data);
    assert_eq!(
        (&shown["is_salvaged"], &done["is_salvaged"]),
        (&json!(false), &json!(true))
    );
    // An interrupted change is finished before its partition is examined.
    if !shown["partitions"].to_string().contains("interrupted") {
        assert_eq!(shown["partitions"], done["partitions"]);
    }
    let nothing = json!({"files": [], "partitions": [], "is_salvaged": false});
    assert_eq!(log_json(&format!("salvage --yes{options}"), data), nothing);
    let rows = done["partitions"].as_array().unwrap().iter();
    let lost = rows
        .filter(|it| it["partition"] == "t-0")
        .flat_map(|it| it["lost"].as_array().unwrap());
    lost.map(|it| (it["first"].as_i64().unwrap(), it["last"].as_i64().unwrap()))
        .collect()
}

#[test]
#[ignore = "gate"]
fn removed_segments_cost_only_their_records_and_can_be_put_back() {
    let Some(mut broker) = start() else { return };
    let (data, aside) = (&broker.data_dir().to_owned(), temp_dir());
    write(&broker, &["a", "b", "c", "d", "e"], 600_000);
    broker.stop();
    let removed = files(&data.join("t-0"), "log");
    let removed = [0, 2].map(|it| &removed[it]).into_iter();
    let removed =
        removed.flat_map(|it| ["log", "index", "timeindex"].map(|kind| it.with_extension(kind)));
    let removed: Vec<_> = removed
        .map(|it| (aside.path().join(it.file_name().unwrap()), it))
        .collect();
    removed
        .iter()
        .for_each(|(aside, path)| fs::rename(path, aside).unwrap());

    broker.start_again();
    wait_missing(&broker, &[(0, 0), (2, 2)]);
    for offset in [0, 2] {
        let fetched = calls::fetch(&mut broker.wire(), "t", 0, offset);
        assert_eq!(fetched.error_code, calls::code::KAFKA_STORAGE_ERROR);
    }
    assert_eq!(broker.metric("missing_offsets"), 2);
    let said = command(
        &broker,
        &format!("cluster status --admin {}", broker.ready().admin),
    );
    assert!(
        said.contains("lacks offsets 2 to 2 of t-0") && !said.contains("all partitions are served"),
        "{said}"
    );
    assert!(
        broker
            .admin_get("/v1/overview")
            .1
            .contains("lacks offsets 0 to 0 of t-0")
    );
    broker.kill_and_restart();
    wait_missing(&broker, &[(0, 0), (2, 2)]);

    assert!(
        said.contains("`ringmain topic accept-loss TOPIC`"),
        "{said}"
    );
    let line = format!("topic accept-loss t --yes --admin {}", broker.ready().admin);
    let said = command(&broker, &line);
    assert!(said.contains("0 to 0 of t-0, offsets 2 to 2"), "{said}");
    wait_missing(&broker, &[]);
    wait_equal("the metric", 0, || broker.metric("damaged_replicas"));
    broker.kill_and_restart();
    assert_serves(&broker, &[(1, "b"), (3, "d"), (4, "e")], 5);

    broker.stop();
    removed
        .iter()
        .for_each(|(aside, path)| fs::rename(aside, path).unwrap());
    broker.start_again();
    let all = [(0, "a"), (1, "b"), (2, "c"), (3, "d"), (4, "e"), (5, "new")];
    assert_serves(&broker, &all, 6);
    assert_eq!(files(&data.join("t-0"), "missing"), [] as [PathBuf; 0]);
}

#[test]
#[ignore = "gate"]
fn a_group_waits_at_a_missing_segment_and_gets_its_records_once_it_is_back() {
    let Some(mut broker) = start() else { return };
    let (data, aside) = (&broker.data_dir().to_owned(), temp_dir());
    write(&broker, &["a", "b", "c", "d"], 600_000);
    broker.stop();
    let aside = aside.path().join("segment");
    fs::rename(segment(data, 1), &aside).unwrap();
    let assert_group_reads = |broker: &Broker, mut offsets: Range<i64>| {
        let member: BaseConsumer = clients::config(&broker.bootstrap())
            .set("group.id", "g")
            .set("group.protocol", "consumer")
            .set("auto.offset.reset", "earliest")
            .create()
            .unwrap();
        member.subscribe(&["t"]).unwrap();
        clients::consume(&member, offsets.clone().count(), TIMEOUT, |it| {
            assert_eq!(Some(it.offset()), offsets.next());
        });
        let polled = member.poll(Duration::from_secs(1));
        assert!(!matches!(polled, Some(Ok(_))), "the gap was skipped");
        // Closing the member commits its position.
    };
    broker.start_again();
    // Consent for other offsets changes nothing.
    command(&broker, "topic accept-loss t -p 0 --offsets 2-3 --yes");
    assert_group_reads(&broker, 0..1);
    broker.stop();
    fs::rename(&aside, segment(data, 1)).unwrap();
    broker.start_again();
    assert_group_reads(&broker, 1..4);
}

#[test]
fn a_damaged_leader_epoch_is_corrected_and_costs_no_record() {
    let Some(mut broker) = start() else { return };
    let data = &broker.data_dir().to_owned();
    write(&broker, &["a", "b", "c", "d"], 600_000);
    broker.stop();
    let segments = [0, 1, 2, 3].map(|base| segment(data, base));
    let intact = segments.each_ref().map(|it| fs::read(it).unwrap());
    let listed = data.join("t-0/leader-epoch-checkpoint");
    let entries = fs::read(&listed).unwrap();
    fs::write(&listed, "0\n1\n1 0\n").unwrap();
    let shown = log_json("salvage --dry-run", data);
    assert_eq!(
        shown["partitions"],
        json!([]),
        "the file alone proves nothing"
    );
    fs::write(&listed, entries).unwrap();

    for (path, epoch) in [(&segments[0], -7_i32), (&segments[2], 1 << 20)] {
        let file = fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&epoch.to_be_bytes(), 12).unwrap();
    }
    assert_eq!(salvage(data, ""), []);
    assert!(segments.map(|it| fs::read(it).unwrap()) == intact);
    broker.start_again();
    assert_serves(&broker, &[(0, "a"), (1, "b"), (2, "c"), (3, "d")], 4);
}

#[test]
#[ignore = "gate, release"]
fn an_emptied_active_segment_is_named_takes_writes_and_is_salvaged() {
    let Some(mut broker) = start() else { return };
    let data = &broker.data_dir().to_owned();
    write(&broker, &["a", "b"], 200_000);
    // The next write must read the block that it begins in.
    broker.stop();
    broker.start_again();
    fs::write(segment(data, 0), "").unwrap();
    wait_missing(&broker, &[(0, 1)]);
    write(&broker, &["c", "d"], 200_000);
    wait_missing(&broker, &[(0, 3)]);
    let line = format!("cluster status --admin {}", broker.ready().admin);
    let said = command(&broker, &line);
    assert!(
        said.contains("lacks some of offsets 0 to 3 of t-0") && said.contains(ADVICE),
        "{said}"
    );
    broker.stop();
    assert_eq!(salvage(data, ""), [(0, 1)]);
    broker.start_again();
    assert_serves(&broker, &[(2, "c"), (3, "d")], 4);
}

#[test]
#[ignore = "gate, release"]
fn a_transactional_producer_goes_on_after_its_latest_epochs_are_lost() {
    let Some(mut broker) = start() else { return };
    let data = &broker.data_dir().to_owned();
    let commit = |broker: &Broker| {
        let mut config = clients::config(&broker.bootstrap());
        let producer =
            clients::producer(config.set("transactional.id", "id"), &Deliveries::default());
        producer.init_transactions(TIMEOUT).unwrap();
        producer.begin_transaction().unwrap();
        let record = BaseRecord::with_opaque_to("t", Box::new(0)).payload(&b"a:"[..]);
        clients::send(&producer, record);
        producer.commit_transaction(TIMEOUT).unwrap();
        transactions::await_state(&mut broker.wire(), "id", "CompleteCommit");
    };
    commit(&broker);
    broker.stop();
    let state = &files(&data.join("__transaction_state-0"), "log")[0];
    let first_epoch = fs::read(state).unwrap();
    broker.start_again();
    (0..2).for_each(|_| commit(&broker));
    broker.stop();
    fs::write(state, first_epoch).unwrap();

    assert_eq!(salvage(data, ""), []);
    broker.start_again();
    // The loss is then no longer at the end of the log.
    transactions::find_coordinator(&mut broker.wire(), "other");
    transactions::producer(&mut broker.wire(), "other");
    broker.restart();
    commit(&broker);
    assert_serves(&broker, &[(0, "a"), (2, "a"), (4, "a"), (6, "a")], 8);
}

#[test]
#[ignore = "gate, release"]
fn segments_that_go_under_a_running_node_are_named_and_deletions_pass_them() {
    let Some(broker) = start() else { return };
    write(&broker, &["a", "b", "c", "d", "e"], 600_000);
    let data = broker.data_dir();
    fs::remove_file(segment(data, 0)).unwrap();
    fs::write(segment(data, 2), "").unwrap();
    wait_missing(&broker, &[(0, 0), (2, 2)]);
    command(
        &broker,
        "topic delete-records t --partition 0 --before 1 --yes",
    );
    wait_missing(&broker, &[(2, 2)]);
    write(&broker, &["f"], 10);
    assert_eq!(
        calls::alter_topic(&mut broker.wire(), "t", "retention.ms", "1"),
        0
    );
    wait_missing(&broker, &[]);
    wait_equal("the log start", 6, || {
        calls::list_offsets(&mut broker.wire(), "t", 0, calls::EARLIEST).offset
    });
}

#[test]
#[ignore = "gate, release"]
fn salvage_follows_each_refused_startup_after_a_kill() {
    type Harm = fn(&Path);
    let all = [(0, "before"), (1, "hit"), (2, "after")];
    type Case<'a> = (Harm, &'a [(i64, i64)], &'a [(i64, &'a str)], i64);
    let harms: [Case; 6] = [
        (
            |data| fs::write(beside_records(data, "commit-log-entries"), "RMCG").unwrap(),
            &[],
            &all,
            3 + SKIPPED,
        ),
        // One bit is corrected.
        (
            |data| damage(&commit_file_with(data, "hit:"), "hit:", 1),
            &[],
            &all,
            3,
        ),
        (
            |data| damage(&commit_file_with(data, "hit:"), "hit:", 3),
            &[(1, 1)],
            &[all[0], all[2]],
            3,
        ),
        (
            |data| damage(&commit_file_with(data, "hit:"), "RMCL", 1),
            &[],
            &all,
            3 + SKIPPED,
        ),
        (
            |data| damage(&beside_records(data, "checkpoint"), "\0\0\0\x03", 1),
            &[],
            &all,
            3 + SKIPPED,
        ),
        (
            |data| fs::remove_file(beside_records(data, "commit-3.log")).unwrap(),
            &[],
            &all,
            3 + SKIPPED,
        ),
    ];
    for (harm, lost, kept, next) in harms {
        let Some(mut broker) = start() else { return };
        let (data, mut wire) = (&broker.data_dir().to_owned(), broker.wire());
        groups::find_coordinator(&mut wire, "g");
        write(&broker, &["before", "hit", "after"], 10);
        assert_eq!(groups::commit(&mut wire, "g", (-1, ""), "t", (0, 3)), 0);
        broker.kill();
        harm(data);
        let refused = settings().run_to_end(data);
        assert!(
            refused.code == Some(1) && refused.stderr.contains(ADVICE),
            "{refused:?}"
        );
        assert_eq!(salvage(data, ""), lost);
        broker.start_again();
        assert_serves(&broker, kept, next);
        wait_equal("the group's offset", (0, 3), || {
            groups::committed(&mut broker.wire(), "g", "t", 0)
        });
        assert_eq!(status(&broker)["offline_partitions"], json!([]));
    }
}

#[test]
#[ignore = "gate, release"]
fn salvage_follows_each_reason_for_an_offline_partition() {
    type Harm = fn(&Path, &Path);
    let all = [(0, "a"), (1, "b"), (2, "c")];
    let restore: Harm = |folder, backup| {
        fs::remove_dir_all(folder).unwrap();
        fs::rename(backup, folder).unwrap();
    };
    type Case<'a> = (Harm, &'a [(i64, i64)], &'a [(i64, &'a str)]);
    let harms: [Case; 10] = [
        (
            |folder, _| {
                fs::write(folder.join("truncation.pending"), "RMTR").unwrap();
                let last = files(folder, "log").pop().unwrap();
                fs::rename(&last, last.with_extension("log.staged")).unwrap();
            },
            &[],
            &all,
        ),
        // The count of the first batch is a billion too high, and its segment is scanned.
        (
            |folder, _| {
                let first = files(folder, "log").remove(0);
                let file = fs::File::options().write(true).open(&first).unwrap();
                file.write_all_at(&[0x40], 23).unwrap();
                fs::remove_file(first.with_extension("index")).unwrap();
            },
            &[(0, 0)],
            &all[1..],
        ),
        // The backup is one record old.
        (restore, &[(2, 2)], &all[..2]),
        (
            |folder, _| fs::remove_dir_all(folder).unwrap(),
            &[(0, 2)],
            &[],
        ),
        (
            |folder, _| fs::remove_file(files(folder, "log").pop().unwrap()).unwrap(),
            &[(1, 2)],
            &all[..1],
        ),
        (
            |folder, _| damage(&files(folder, "log")[1], "c:", 2),
            &[(2, 2)],
            &all[..2],
        ),
        (
            |folder, _| damage(&folder.join("partition.metadata"), "version", 2),
            &[],
            &all,
        ),
        (
            |folder, _| fs::write(folder.join("truncation"), "RMTR").unwrap(),
            &[],
            &all,
        ),
        (
            |folder, _| fs::write(folder.join("commit-log-entries"), "RMCG").unwrap(),
            &[],
            &all,
        ),
        (
            |folder, _| fs::write(folder.join("incomplete"), "").unwrap(),
            &[],
            &all,
        ),
    ];
    for (harm, lost, kept) in harms {
        let Some(mut broker) = start() else { return };
        let (data, home) = (&broker.data_dir().to_owned(), temp_dir());
        let (folder, backup) = (&data.join("t-0"), &home.path().join("t-0"));
        write(&broker, &["a", "b"], 600_000);
        broker.stop();
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([folder, backup])
                .status()
                .unwrap()
                .success()
        );
        broker.start_again();
        write(&broker, &["c"], 10);
        broker.stop();
        harm(folder, backup);
        broker.start_again();
        let offline = status(&broker)["offline_partitions"].to_string();
        assert!(
            offline.contains("t-0") && offline.contains(ADVICE),
            "{offline}"
        );
        assert_fails("salvage --yes", data, "stop it first");
        broker.stop();
        let shown = log_json("salvage --dry-run", data);
        let is_uncertain = shown["partitions"][0]["may_have_lost_later_records"] == true;
        assert_eq!(salvage(data, ""), lost);
        log_json("verify", data);
        broker.start_again();
        assert_serves(&broker, kept, 3 + SKIPPED * i64::from(is_uncertain));
    }
}

#[test]
fn salvage_asks_first_takes_records_from_a_copy_and_keeps_the_damaged_file() {
    let Some(mut broker) = start() else { return };
    let (data, home) = (&broker.data_dir().to_owned(), temp_dir());
    write(&broker, &["aa", "bb"], 10);
    broker.stop();
    let backup = home.path().join("t-0");
    assert!(
        Command::new("cp")
            .arg("-a")
            .arg(data.join("t-0"))
            .arg(&backup)
            .status()
            .unwrap()
            .success()
    );
    broker.start_again();
    write(&broker, &["cc", "dd"], 10);
    broker.stop();
    for text in ["aa:", "cc:"] {
        damage(&segment(data, 0), text, 2);
    }
    let damaged = fs::read(segment(data, 0)).unwrap();

    let mut unconfirmed = Command::new(broker_binary());
    unconfirmed.args(["log", "salvage"]).arg(data);
    let ended = run_to_end(unconfirmed);
    assert!(
        ended
            .stdout
            .contains("gives up offsets 0, 2; the next record gets offset 4"),
        "{ended:?}"
    );
    assert!(
        ended.code == Some(2) && ended.stderr.contains("--yes"),
        "{ended:?}"
    );
    assert_eq!(
        salvage(data, &format!(" --from {}", backup.display())),
        [(2, 2)]
    );
    let aside = data.join("t-0/before-salvage-1.00000000000000000000.log");
    assert!(fs::read(&aside).unwrap() == damaged);
    assert_fails("dump", &aside, "dd:");
    broker.start_again();
    assert_serves(&broker, &[(0, "aa"), (1, "bb"), (3, "dd")], 4);
}

#[test]
#[ignore = "gate, release"]
fn transactions_keep_their_results_without_their_markers_and_coordinators_load() {
    let Some(mut broker) = start() else { return };
    let (data, mut wire) = (&broker.data_dir().to_owned(), broker.wire());
    transactions::find_coordinator(&mut wire, "id");
    groups::find_coordinator(&mut wire, "kept");
    let session = transactions::producer(&mut wire, "id");
    for (sequence, (name, commits)) in (0..).zip([("aborted:", false), ("committed:", true)]) {
        assert_eq!(transactions::add(&mut wire, "id", session, "t", &[0]), 0);
        let mut batch = Batch::of(&[name]).producer(session.0, session.1, sequence);
        batch.attributes |= 0x10;
        let request = calls::produce_request("t", 0, -1, batch.build())
            .with_transactional_id(Some(transactions::transactional_id("id")));
        let produced = wire.call(calls::PRODUCE_BY_NAME, &request);
        assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        assert_eq!(
            transactions::end(&mut wire, 3, "id", session, commits).error_code,
            0
        );
    }
    transactions::await_state(&mut wire, "id", "CompleteCommit");
    for group in ["lost", "kept"] {
        assert_eq!(groups::commit(&mut wire, group, (-1, ""), "t", (0, 4)), 0);
    }
    broker.stop();
    // The key and the value of each marker.
    damage(&segment(data, 0), "\x08\0\0\0\0\x0c", 2);
    damage(&segment(data, 0), "\x08\0\0\0\x01\x0c", 2);
    damage(
        &files(&data.join("__consumer_offsets-0"), "log")[0],
        "lost",
        2,
    );
    fs::remove_dir_all(data.join("__transaction_state-0")).unwrap();

    assert_eq!(salvage(data, ""), [(1, 1), (3, 3)]);
    broker.start_again();
    assert_serves(&broker, &[(2, "committed")], 4);
    let mut wire = broker.wire();
    wait_equal("the offset", (0, 4), || {
        groups::committed(&mut wire, "kept", "t", 0)
    });
    assert_eq!(groups::committed(&mut wire, "lost", "t", 0), (0, -1));
    assert_ne!(transactions::producer(&mut wire, "id").0, session.0);
}

/// `tests/fixtures/salvage/record` says what it holds.
#[test]
fn a_stored_gap_is_known_and_a_stored_salvage_is_finished() {
    let Some(mut broker) = start() else { return };
    broker.stop();
    let data = &broker.data_dir().to_owned();
    let fixture =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/salvage/interrupted.tar.gz");
    fs::remove_dir_all(data).unwrap();
    fs::create_dir(data).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--strip-components=1", "-xzmf"]).arg(fixture);
    assert!(tar.arg("-C").arg(data).status().unwrap().success());
    broker.start_again();
    wait_missing(&broker, &[(1, 1)]);
    assert_eq!(status(&broker)["missing_records"][0]["partition"], "gap-0");
    assert_serves(&broker, &[(0, "a"), (2, "c")], 3);
}

#[test]
#[ignore = "gate, release"]
fn offsets_known_from_a_damaged_batch_or_a_copy_are_not_reused() {
    let Some(mut broker) = start() else { return };
    let (data, home) = (&broker.data_dir().to_owned(), temp_dir());
    write(&broker, &["aa", "bb"], 10);
    broker.stop();
    for core in ["core-000", "core-001"]
        .map(|it| data.join(it))
        .iter()
        .filter(|it| it.exists())
    {
        fs::write(core.join("checkpoint"), "junk").unwrap();
    }
    damage(&segment(data, 0), "bb:", 2);
    assert_eq!(salvage(data, ""), [(1, 1)]);

    let copy = home.path().join("t-0");
    fs::create_dir(&copy).unwrap();
    fs::copy(
        data.join("t-0/partition.metadata"),
        copy.join("partition.metadata"),
    )
    .unwrap();
    let [absurd, snapshot] =
        [i64::MAX, 5 + SKIPPED].map(|it| copy.join(format!("{it:020}.snapshot")));
    fs::write(&absurd, "").unwrap();
    let from = format!(" --from {}", copy.display());
    assert_fails(&format!("salvage --yes{from}"), data, "which cannot be");
    fs::rename(absurd, snapshot).unwrap();
    assert_eq!(salvage(data, &from), [(2 + SKIPPED, 4 + SKIPPED)]);
    broker.start_again();
    // The copy has lost its last records too, and there is still no checkpoint.
    assert_serves(&broker, &[(0, "aa")], 5 + 2 * SKIPPED);
}

/// Removes the files of `t-0` whose names have this text.
fn remove_files(data: &Path, text: &str) {
    for entry in fs::read_dir(data.join("t-0")).unwrap() {
        let entry = entry.unwrap();
        if entry.file_name().to_string_lossy().contains(text) {
            fs::remove_file(entry.path()).unwrap();
        }
    }
}

fn remove_checkpoints(data: &Path) {
    for core in ["core-000", "core-001"].map(|it| data.join(it)) {
        if core.exists() {
            fs::remove_file(core.join("checkpoint")).unwrap();
        }
    }
}

/// Writes six records, of which only the first is in a checkpoint, and none in the commit log.
fn write_six_relaxed(broker: &mut Broker) {
    let altered = calls::alter_topic(&mut broker.wire(), "t", "flush.messages", "1000");
    assert_eq!(altered, 0);
    write(broker, &["a"], 600_000);
    broker.restart();
    write(broker, &["b"], 600_000);
    write(broker, &["c", "d", "e", "f"], 10);
}

#[test]
#[ignore = "gate, release"]
fn no_offset_is_used_again_whatever_was_lost() {
    type Harm = fn(&mut Broker, &Path);
    let harms: [Harm; 6] = [
        |broker, data| {
            broker.kill();
            fs::remove_dir_all(data.join("t-0")).unwrap();
        },
        // The operator sees the loss on the running node, and stops it cleanly.
        |broker, data| {
            broker.kill();
            fs::remove_dir_all(data.join("t-0")).unwrap();
            broker.start_again();
            broker.stop();
        },
        |broker, data| {
            broker.kill();
            remove_files(data, "00000000000000000001.");
            fs::write(segment(data, 0), "").unwrap();
        },
        |broker, data| {
            broker.stop();
            remove_checkpoints(data);
            remove_files(data, "00000000000000000001.");
            remove_files(data, ".snapshot");
        },
        |broker, data| {
            broker.stop();
            remove_checkpoints(data);
            fs::remove_dir_all(data.join("t-0")).unwrap();
        },
        |broker, data| {
            broker.kill();
            remove_files(data, ".log");
        },
    ];
    for (nth, harm) in harms.into_iter().enumerate() {
        let Some(mut broker) = start() else { return };
        let data = &broker.data_dir().to_owned();
        write_six_relaxed(&mut broker);
        harm(&mut broker, data);
        salvage(data, "");
        broker.start_again();
        let offset = calls::produce_ok(&mut broker.wire(), "t", 0, Batch::of(&["new"]).build());
        assert!(offset >= 6, "loss {nth}: offset {offset} is used again");
    }
}

#[test]
#[ignore = "gate, release"]
fn groups_read_the_records_that_follow_a_loss_which_only_their_offsets_show() {
    for is_share_group in [false, true] {
        let Some(mut broker) = start() else { return };
        let data = &broker.data_dir().to_owned();
        // Retention must not immediately delete past the skipped offsets.
        let altered = calls::alter_topic(&mut broker.wire(), "t", "retention.ms", "3600000");
        assert_eq!(altered, 0);
        // With relaxed flushing, the next startup could rewind the group's offset by itself.
        write(&broker, &["old"; 6], 10);
        let mut wire = broker.wire();
        groups::find_coordinator(&mut wire, "g");
        match is_share_group {
            true => wait_equal("the start offset", Some(6), || {
                wire.call(0, &share::reset_request("g", "t", &[6]));
                share::start_offset(&mut wire, "g")
            }),
            false => assert_eq!(groups::commit(&mut wire, "g", (-1, ""), "t", (0, 6)), 0),
        }
        broker.stop();
        remove_checkpoints(data);
        fs::remove_dir_all(data.join("t-0")).unwrap();
        // This leaves new checkpoints, and an empty log.
        broker.start_again();
        broker.stop();
        assert_eq!(salvage(data, ""), [(0, 5)]);

        broker.start_again();
        write(&broker, &["new"; 5], 10);
        let (expected, mut found) = (Vec::from_iter(6 + SKIPPED..11 + SKIPPED), Vec::new());
        if is_share_group {
            let topic = calls::describe_topic(&mut broker.wire(), "t").topic_id;
            let mut member = share::Member::new(broker.wire(), "g", "member", topic);
            found.extend(member.take(5).into_iter().map(|(offset, _)| offset));
        } else {
            let mut config = clients::config(&broker.bootstrap());
            config
                .set("group.id", "g")
                .set("auto.offset.reset", "error");
            let consumer: BaseConsumer = config.create().unwrap();
            let mut stored = TopicPartitionList::new();
            stored.add_partition("t", 0);
            consumer.assign(&stored).unwrap();
            clients::consume(&consumer, 5, TIMEOUT, |it| found.push(it.offset()));
        }
        assert_eq!(found, expected);
    }
}

#[test]
fn a_group_goes_back_to_the_end_of_a_relaxed_log_that_a_power_loss_has_shortened() {
    let Some(mut broker) = start() else { return };
    let data = &broker.data_dir().to_owned();
    write_six_relaxed(&mut broker);
    let mut wire = broker.wire();
    groups::find_coordinator(&mut wire, "g");
    assert_eq!(groups::commit(&mut wire, "g", (-1, ""), "t", (0, 6)), 0);
    broker.kill();
    fs::write(segment(data, 1), "").unwrap();
    broker.start_again();
    write(&broker, &["new"; 7], 10);
    wait_equal("the group's offset", (0, 1), || {
        groups::committed(&mut broker.wire(), "g", "t", 0)
    });
}
