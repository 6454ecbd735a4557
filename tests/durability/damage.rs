//! A single node notices damage, also where it looks like a torn write, and serves none of it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use memchr::memmem;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Message, Offset, TopicPartitionList};
use serde_json::Value;

use crate::clients;
use crate::support::batch::Batch;
use crate::support::calls::{self, code};
use crate::support::waiting::{TIMEOUT, wait_equal, wait_until};
use crate::support::{Broker, Ended, Settings, broker_binary, lacks_own_process, run_to_end, skip};

const CONFIG: &str = "ringmain.shards = 1\nringmain.commit.log.bytes = 4194304\n";
const BLOCK: usize = 4096;
/// The positions of batch header fields.
const LENGTH_AT: usize = 8;
const EPOCH_AT: usize = 12;
/// With values of this size, a fetch is checked while it is sent, and not by the partition's core.
const LARGE: usize = 70_000;

fn settings(more: &str) -> Settings {
    Settings::default().config(&format!("{CONFIG}{more}"))
}

/// Starts a broker with the topic `t`.
fn start(more: &str, topic: &[(&str, &str)]) -> Option<Broker> {
    let broker = (!lacks_own_process(&skip::current_test())).then(|| settings(more).start())?;
    calls::create_topic_with(&mut broker.wire(), "t", 1, topic);
    Some(broker)
}

/// Returns the size of the batch.
fn write(broker: &Broker, text: &str, padding: usize) -> usize {
    let batch = Batch::of(&[&format!("{text};{}", "x".repeat(padding))]).build();
    calls::produce_ok(&mut broker.wire(), "t", 0, batch.clone());
    batch.len()
}

fn commit_log(broker: &Broker) -> PathBuf {
    broker.data_dir().join("core-000/commit-1.log")
}

fn segment(broker: &Broker) -> PathBuf {
    broker.data_dir().join(format!("t-0/{:020}.log", 0))
}

fn position_of(path: &Path, text: &str) -> usize {
    memmem::rfind(&fs::read(path).unwrap(), text.as_bytes()).expect(text)
}

fn overwrite(path: &Path, position: usize, bytes: &[u8]) {
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(bytes, position as u64).unwrap();
    file.sync_all().unwrap();
}

fn flip(path: &Path, position: usize, bits: u8) {
    overwrite(path, position, &[fs::read(path).unwrap()[position] ^ bits]);
}

/// The number of entries of each commit group.
fn groups(broker: &Broker) -> Vec<u32> {
    let bytes = fs::read(commit_log(broker)).unwrap();
    let id = &bytes[20..28];
    let headers = (bytes.chunks(BLOCK)).filter(|it| it.starts_with(b"RMCG") && it[8..16] == *id);
    headers
        .map(|it| u32::from_be_bytes(it[36..40].try_into().unwrap()))
        .collect()
}

fn wait_sealed(broker: &Broker) {
    wait_until("the seal", || groups(broker).last() == Some(&0));
}

fn log_command(line: &str, broker: &Broker) -> Ended {
    let mut command = Command::new(broker_binary());
    command
        .arg("log")
        .args(line.split(' '))
        .arg(broker.data_dir());
    run_to_end(command)
}

#[track_caller]
fn assert_verify_finds(broker: &Broker, text: &str) {
    let ended = log_command("verify", broker);
    let said = format!("{ended:?}");
    assert!(ended.code == Some(1) && said.contains(text), "{said}");
}

#[track_caller]
fn salvage(broker: &Broker) {
    for line in ["salvage --yes", "verify"] {
        let ended = log_command(line, broker);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    }
}

#[track_caller]
fn assert_refused(broker: &Broker, text: &str) {
    let ended = settings("").run_to_end(broker.data_dir());
    assert!(
        ended.code == Some(1) && ended.stderr.contains(text),
        "{ended:?}"
    );
}

fn status(broker: &Broker) -> Value {
    serde_json::from_str(&broker.admin_get("/v1/status").1).unwrap()
}

fn wait_damaged(broker: &Broker) {
    wait_until("the damage", || {
        status(broker)["missing_records"][0]["is_damaged"] == true
    });
    wait_equal("the metric", 1, || broker.metric("damaged_replicas"));
}

fn leader_epoch(broker: &Broker) -> i32 {
    calls::describe_topic(&mut broker.wire(), "t").partitions[0].leader_epoch
}

/// Consumes with librdkafka.
#[track_caller]
fn assert_consumed(broker: &Broker, expected: &[&str]) {
    let (consumer, mut found) = (clients::consumer(&broker.bootstrap(), "t", 1), Vec::new());
    clients::consume(&consumer, expected.len(), TIMEOUT, |message| {
        let value = String::from_utf8_lossy(message.payload().unwrap());
        found.push(value.split(';').next().unwrap().to_owned());
    });
    assert_eq!(found, expected);
}

/// The base offsets and leader epochs in one response, or its error.
fn fetch(broker: &Broker, offset: i64) -> Result<Vec<(i64, i32)>, i16> {
    let found = calls::fetch(&mut broker.wire(), "t", 0, offset);
    let batches = calls::batches(&found).into_iter();
    match found.error_code {
        0 => Ok(batches
            .map(|it| (it.base_offset, it.leader_epoch))
            .collect()),
        code => Err(code),
    }
}

#[test]
#[ignore = "gate"]
fn damage_to_the_last_commit_group_of_an_idle_log_is_no_torn_write() {
    let Some(mut broker) = start("", &[]) else {
        return;
    };
    write(&broker, "amount=100", 0);
    wait_sealed(&broker);
    // Long enough for another tick.
    sleep(Duration::from_millis(1200));
    assert_eq!(groups(&broker), [1, 0]);
    broker.kill();
    let path = commit_log(&broker);
    let (intact, at) = (fs::read(&path).unwrap(), position_of(&path, "amount"));
    for (position, bytes) in [(at, &b"bmount"[..]), (BLOCK, b"junk"), (BLOCK, &[0; BLOCK])] {
        overwrite(&path, position, bytes);
        assert_refused(&broker, "commit-1.log is damaged at byte 4096");
        overwrite(&path, 0, &intact);
    }
    flip(&path, at, 1);
    broker.start_again();
    assert_consumed(&broker, &["amount=100"]);
    assert!(
        broker
            .stop_and_read_log()
            .contains("corrected a flipped bit")
    );
}

#[test]
fn what_passes_for_a_torn_write_is_logged_and_begins_a_leader_epoch() {
    let Some(mut broker) = start("", &[]) else {
        return;
    };
    write(&broker, "kept", 0);
    broker.restart();
    assert_eq!(leader_epoch(&broker), 0);
    write(&broker, "amount=100", 0);
    broker.kill();
    // As if the crash had come before the seal.
    let path = commit_log(&broker);
    let at = position_of(&path, "amount");
    flip(&path, at, 3);
    overwrite(&path, at.next_multiple_of(BLOCK), &[0; BLOCK]);
    broker.start_again();
    write(&broker, "new", 0);
    assert_consumed(&broker, &["kept", "new"]);
    assert_eq!(fetch(&broker, 1), Ok(vec![(1, 1)]));
    let log = broker.stop_and_read_log();
    assert!(log.contains("torn tail of the commit log"), "{log}");
}

#[test]
fn the_leader_epoch_does_not_go_back_with_restored_metadata() {
    let Some(mut broker) = start("", &[]) else {
        return;
    };
    let path = broker.data_dir().join("metadata/quorum.log");
    let backup = fs::read(&path).unwrap();
    broker.kill_and_restart();
    broker.kill_and_restart();
    write(&broker, "a", 0);
    broker.stop();
    fs::write(&path, backup).unwrap();
    broker.start_again();
    write(&broker, "b", 0);
    assert_eq!(leader_epoch(&broker), 3);
    assert_consumed(&broker, &["a", "b"]);
}

#[test]
#[ignore = "gate"]
fn damage_to_the_last_fsynced_write_of_a_segment_is_no_torn_write() {
    let relaxed = [("flush.messages", "1000"), ("flush.ms", "1")];
    for topic in [&[][..], &relaxed] {
        let Some(mut broker) = start("", topic) else {
            return;
        };
        write(&broker, "amount=100", 300_000);
        wait_until("the reference", || !groups(&broker).is_empty());
        broker.kill();
        flip(&segment(&broker), position_of(&segment(&broker), "100;"), 3);
        broker.start_again();
        let status = status(&broker).to_string();
        assert!(
            status.contains("is damaged at byte 0"),
            "{topic:?}: {status}"
        );
    }
}

#[test]
fn damage_to_the_last_metadata_entry_is_no_torn_write() {
    for end in [Broker::stop, Broker::kill] {
        let Some(mut broker) = start("", &[]) else {
            return;
        };
        calls::create_topic(&mut broker.wire(), "the-last-topic", 1);
        end(&mut broker);
        let path = broker.data_dir().join("metadata/quorum.log");
        let (intact, at) = (
            fs::read(&path).unwrap(),
            position_of(&path, "the-last-topic"),
        );
        for (position, bytes) in [(at, &b"u"[..]), (at - at % 512, &[0; BLOCK])] {
            overwrite(&path, position, bytes);
            assert_refused(&broker, "the metadata is damaged");
            overwrite(&path, 0, &intact);
        }
        broker.start_again();
        let topic = calls::describe_topic(&mut broker.wire(), "the-last-topic");
        assert_eq!(topic.error_code, 0);
        assert!(!broker.stop_and_read_log().contains("incomplete last write"));
    }
}

#[test]
fn a_sole_replica_is_scrubbed_and_serves_all_but_its_damaged_batches() {
    let Some(mut broker) = start("", &[]) else {
        return;
    };
    let texts = ["a", "b", "c", "d", "e", "f", "g"];
    let len = texts.map(|it| write(&broker, it, LARGE))[0];
    broker.stop();
    let path = segment(&broker);
    flip(&path, len + 100, 8);
    flip(&path, 3 * len + LENGTH_AT + 2, 1);
    flip(&path, 5 * len + 7, 1);
    broker.start_again();
    wait_damaged(&broker);
    for offset in 0..7 {
        let expected = match offset % 2 {
            0 => Ok(vec![(offset, 0)]),
            _ => Err(code::KAFKA_STORAGE_ERROR),
        };
        assert_eq!(fetch(&broker, offset), expected, "{offset}");
    }
    broker.stop();
    assert_verify_finds(&broker, "offset 1 is damaged");
    salvage(&broker);
    broker.start_again();
    assert_consumed(&broker, &["a", "c", "e", "g"]);
}

#[test]
fn a_small_fetch_is_checked_without_the_scrubber() {
    let Some(mut broker) = start("ringmain.scrub.bytes.per.second = 0", &[]) else {
        return;
    };
    // Startup checks the batches after the last index entry.
    for text in ["first", "amount=100", "third", "last"] {
        write(&broker, text, 5_000);
    }
    broker.stop();
    let path = segment(&broker);
    flip(&path, EPOCH_AT + 3, 1);
    overwrite(&path, position_of(&path, "100;"), b"9");
    broker.start_again();
    assert_eq!(fetch(&broker, 0), Ok(vec![(0, 0)]));
    assert_eq!(fetch(&broker, 1), Err(code::KAFKA_STORAGE_ERROR));
    wait_damaged(&broker);
    let mut command = Command::new(broker_binary());
    command.args("topic delete-records t --before 2 --yes".split(' '));
    command.env("RINGMAIN_BOOTSTRAP", broker.bootstrap());
    let ended = run_to_end(command);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    wait_equal("the metric", 0, || broker.metric("damaged_replicas"));
    assert_eq!(fetch(&broker, 2), Ok(vec![(2, 0), (3, 0)]));
}

/// A librdkafka consumer with its default settings, which does not check CRCs.
fn trusting_consumer(broker: &Broker) -> BaseConsumer {
    let mut config = clients::config(&broker.bootstrap());
    let consumer: BaseConsumer = config.set("group.id", "g").create().unwrap();
    let mut list = TopicPartitionList::new();
    list.add_partition_offset("t", 0, Offset::Beginning)
        .unwrap();
    consumer.assign(&list).unwrap();
    consumer
}

#[test]
fn a_large_fetch_serves_no_damaged_batch_even_after_it_was_served_intact() {
    const TEXTS: [&str; 6] = ["a", "b", "c", "amount=100", "e", "f"];
    for splices in [true, false] {
        let config =
            format!("ringmain.scrub.bytes.per.second = 0\nringmain.io.splice.enable = {splices}");
        let Some(mut broker) = start(&config, &[]) else {
            return;
        };
        for text in TEXTS {
            write(&broker, text, LARGE);
        }
        broker.restart();
        assert_consumed(&broker, &TEXTS);
        let path = segment(&broker);
        overwrite(&path, position_of(&path, "100;"), b"9");

        let (consumer, mut offsets) = (trusting_consumer(&broker), 0..3);
        clients::consume(&consumer, 3, TIMEOUT, |it| {
            assert_eq!(Some(it.offset()), offsets.next());
        });
        wait_damaged(&broker);
        let polled = consumer.poll(Duration::from_millis(300));
        assert!(!matches!(polled, Some(Ok(_))), "splices: {splices}");
        assert_eq!(fetch(&broker, 3), Err(code::KAFKA_STORAGE_ERROR));
        assert_eq!(fetch(&broker, 4), Ok(vec![(4, 0), (5, 0)]));
    }
}

#[test]
fn a_batch_with_a_lowered_base_offset_is_not_served_however_a_read_finds_it() {
    // The batch's number in its segment, and whether a fetch has stopped before it.
    for (nth, is_sequential) in [(1, false), (0, false), (1, true)] {
        let config = "ringmain.scrub.bytes.per.second = 0";
        let Some(mut broker) = start(config, &[("segment.bytes", "1048576")]) else {
            return;
        };
        // Each segment has one batch of each size.
        let batches = [100_000, 230_000].map(|len| {
            let value = "x".repeat(len);
            Batch::of(&[&value, &value, &value]).build()
        });
        for batch in batches.iter().cycle().take(5) {
            calls::produce_ok(&mut broker.wire(), "t", 0, batch.clone());
        }
        broker.stop();
        let path = broker.data_dir().join(format!("t-0/{:020}.log", 6));
        let offset = 6 + 3 * nth as i64;
        overwrite(&path, nth * batches[0].len(), &(offset - 1).to_be_bytes());
        broker.start_again();
        if is_sequential {
            let request = calls::fetch_request("t", 0, 6).with_max_bytes(800_000);
            let response = broker.wire().call(calls::FETCH_BY_NAME, &request);
            let found = calls::batches(&response.responses[0].partitions[0]);
            assert_eq!(found.len(), 1);
        }
        let found = fetch(&broker, offset);
        assert_eq!(
            found,
            Err(code::KAFKA_STORAGE_ERROR),
            "{nth} {is_sequential}"
        );
    }
}

/// The offset at which the saved pass over `t-0` continues; `i64::MAX` once it has found damage.
fn saved_scrub_offset(broker: &Broker) -> i64 {
    let file = fs::read(broker.data_dir().join("core-000/scrub-positions")).unwrap_or_default();
    let field = |at: usize| Some(i64::from_be_bytes(*file.get(at..)?.first_chunk()?));
    match (field(40), field(48)) {
        (_, Some(0..)) => i64::MAX,
        (next, _) => next.unwrap_or(0),
    }
}

#[test]
#[ignore = "gate"]
fn scrubbing_continues_inside_a_segment_after_each_restart_and_remembers_damage() {
    // A pass takes ten seconds.
    let config = "ringmain.scrub.bytes.per.second = 524288";
    let Some(mut broker) = start(config, &[]) else {
        return;
    };
    let len = [(); 40].map(|()| write(&broker, "a", 131_072))[0];
    broker.stop();
    flip(&segment(&broker), 36 * len + 100, 8);
    for run in 0.. {
        let before = saved_scrub_offset(&broker);
        if before >= 20 {
            break;
        }
        broker.start_again();
        wait_until("a save", || saved_scrub_offset(&broker) != before);
        match run % 2 {
            0 => broker.kill(),
            _ => broker.stop(),
        }
        assert!(saved_scrub_offset(&broker) > before, "run {run}");
    }
    broker.start_again();
    wait_damaged(&broker);
    broker.stop();
    let quiet = settings("ringmain.scrub.bytes.per.second = 0");
    wait_damaged(&quiet.data_dir(broker.data_dir()).start());
}

#[test]
#[ignore = "gate"]
fn a_damaged_leader_epoch_is_reported_served_corrected_and_salvaged() {
    let Some(mut broker) = start("", &[]) else {
        return;
    };
    let len = write(&broker, "a", LARGE);
    broker.kill_and_restart();
    write(&broker, "b", LARGE);
    write(&broker, "c", LARGE);
    broker.stop();
    let path = segment(&broker);
    let intact = fs::read(&path).unwrap();
    // The first damaged epoch is still in order, and the last batch has no successor to compare with.
    flip(&path, len + EPOCH_AT + 3, 1);
    flip(&path, 2 * len + EPOCH_AT + 1, 16);
    assert_verify_finds(&broker, "offset 1 has the leader epoch 0");
    broker.start_again();
    wait_damaged(&broker);
    let batches = calls::fetch_all(&mut broker.wire(), "t", 0, 0);
    let epochs: Vec<_> = batches.iter().map(|it| it.leader_epoch).collect();
    assert_eq!(epochs, [0, 1, 1]);
    assert_consumed(&broker, &["a", "b", "c"]);
    broker.stop();
    salvage(&broker);
    assert!(fs::read(&path).unwrap() == intact);
}
