//! `ringmain log verify` against every kind of damage, injected into every file of a data directory. The broker is the
//! oracle: if it refuses to start or lacks records, the command must have reported damage.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use serde_json::Value;

use crate::support::batch::{Batch, Record};
use crate::support::calls::{
    FETCH_BY_NAME, create_topic, create_topic_with, fetch_all, fetch_request, init_producer_id,
    produce_ok,
};
use crate::support::wire::{Wire, decode_response};
use crate::support::{Broker, Settings, broker_binary, eventually, lacks_own_process, temp_dir};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Disables the backlog, which would divert records from the segments on a busy machine.
const CONFIG: &str = "ringmain.commit.log.bytes = 4194304
ringmain.backlog.bytes = 0
log.segment.bytes = 1048576
log.retention.ms = -1
log.cleaner.backoff.ms = 100
";
const TOPICS: [&str; 4] = ["plain", "other", "keyed", "last"];
const BATCHES: usize = 70;
const BLOCK: usize = 4096;
/// The commit log file that a broker writes first.
const USED: &str = "commit-1.log";

/// How the broker ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Stopped,
    /// The newest records are in the commit logs only.
    Killed,
    /// Killed, and then started and stopped while a partition could not be opened.
    Offline,
}

/// The expected finding, with a substring of the file's path and a substring of the reason.
enum Expected {
    Damage(&'static str, &'static str),
    Note(&'static str, &'static str),
    Nothing,
}
use Expected::{Damage, Note, Nothing};

type Case = (&'static str, End, fn(&Path), Expected);

const CASES: &[Case] = &[
    ("nothing", End::Stopped, |_| {}, Nothing),
    ("nothing", End::Killed, |_| {}, Nothing),
    ("nothing", End::Offline, |_| {}, Nothing),
    // Segments.
    (
        "a flipped bit in an old segment",
        End::Stopped,
        |dir| flip(&log(dir, "plain", 0), 5000),
        Damage("plain-0/00000000000000000000.log", "checksum"),
    ),
    (
        "a flipped length in an old segment",
        End::Stopped,
        |dir| flip(&log(dir, "plain", 0), 9),
        Damage("plain-0/00000000000000000000.log", "more segments follow"),
    ),
    (
        "a flipped bit in the last batch",
        End::Stopped,
        |dir| flip_end(&log(dir, "plain", 2), 10),
        Damage("plain-0/", "were acknowledged and are in no file"),
    ),
    (
        "the end of an old segment is cut",
        End::Stopped,
        |dir| cut(&log(dir, "plain", 1), 100),
        Damage("plain-0/", "restore it from a backup"),
    ),
    (
        "the end of the newest segment is cut",
        End::Stopped,
        |dir| cut(&log(dir, "plain", 2), 100),
        Damage("plain-0/", "were acknowledged and are in no file"),
    ),
    (
        "the newest segment is empty",
        End::Stopped,
        |dir| put(&log(dir, "plain", 2), b""),
        Damage("plain-0/", "were acknowledged and are in no file"),
    ),
    (
        "the first segment is missing",
        End::Stopped,
        |dir| remove(&log(dir, "plain", 0)),
        Damage("plain-0/", "missing before its first segment"),
    ),
    (
        "a segment in the middle is missing",
        End::Stopped,
        |dir| remove(&log(dir, "plain", 1)),
        Damage("plain-0/", "a file is missing or cut"),
    ),
    (
        "the newest segment is missing",
        End::Stopped,
        |dir| remove(&log(dir, "plain", 2)),
        Damage("plain-0/", "were acknowledged and are in no file"),
    ),
    (
        "two segments are swapped",
        End::Stopped,
        |dir| swap(&log(dir, "plain", 0), &log(dir, "plain", 1)),
        Damage("plain-0/", "is due"),
    ),
    (
        "a segment is another partition's",
        End::Stopped,
        |dir| copy(&log(dir, "other", 0), &log(dir, "plain", 0)),
        Damage("plain-0/", "restore"),
    ),
    (
        "the newest segment is another partition's",
        End::Stopped,
        |dir| copy(&log(dir, "other", 0), &log(dir, "last", 0)),
        Damage("last-0/", "the file is not what it was"),
    ),
    (
        "a batch is missing",
        End::Stopped,
        |dir| {
            edit_batches(&log(dir, "plain", 0), |batches| {
                batches.remove(3);
            })
        },
        Damage("plain-0/", "no compaction took them"),
    ),
    (
        "a batch is there twice",
        End::Stopped,
        |dir| {
            edit_batches(&log(dir, "plain", 0), |batches| {
                batches.insert(3, batches[2].clone());
            })
        },
        Damage("plain-0/", "or later is due"),
    ),
    (
        "a batch is missing behind a kill",
        End::Killed,
        |dir| {
            edit_batches(&log(dir, "plain", 0), |batches| {
                batches.remove(3);
            })
        },
        Damage("plain-0/", "no compaction took them"),
    ),
    (
        "a torn tail behind a kill",
        End::Killed,
        |dir| append(&log(dir, "last", 0), &[7; 300]),
        Nothing,
    ),
    (
        "a folder is missing",
        End::Stopped,
        |dir| remove_dir(&dir.join("plain-0")),
        Damage("plain-0", "it is missing, with the records 0 to"),
    ),
    (
        "two topics' folders are swapped",
        End::Stopped,
        |dir| swap(&dir.join("plain-0"), &dir.join("other-0")),
        Damage("plain-0/partition.metadata", "takes the partition offline"),
    ),
    // Files derived from segments.
    (
        "a flipped bit in an offset index",
        End::Stopped,
        |dir| flip(&index(dir, "index"), 7),
        Damage(".index", "the next start makes it again"),
    ),
    (
        "an offset index is cut",
        End::Stopped,
        |dir| cut(&index(dir, "index"), 3),
        Damage(".index", "the next start makes it again"),
    ),
    (
        "an offset index is missing",
        End::Stopped,
        |dir| remove(&index(dir, "index")),
        Note(".index", "the next start makes it again"),
    ),
    (
        "an offset index is another segment's",
        End::Stopped,
        |dir| {
            copy(
                &log(dir, "other", 0).with_extension("index"),
                &index(dir, "index"),
            )
        },
        Damage(".index", "the next start makes it again"),
    ),
    (
        "a flipped bit in a time index",
        End::Stopped,
        |dir| flip(&index(dir, "timeindex"), 4),
        Damage(".timeindex", "the next start makes it again"),
    ),
    (
        "a time index is cut",
        End::Stopped,
        |dir| cut(&index(dir, "timeindex"), 5),
        Damage(".timeindex", "the next start makes it again"),
    ),
    (
        "a time index is missing",
        End::Stopped,
        |dir| remove(&index(dir, "timeindex")),
        Note(".timeindex", "the next start makes it again"),
    ),
    (
        "a flipped bit in a snapshot",
        End::Stopped,
        |dir| flip(&snapshot(dir), 12),
        Note(".snapshot", "what the records tell"),
    ),
    (
        "a snapshot is cut",
        End::Killed,
        |dir| cut(&snapshot(dir), 3),
        Note(".snapshot", "what the records tell"),
    ),
    (
        "a snapshot is missing",
        End::Killed,
        |dir| remove(&snapshot(dir)),
        Nothing,
    ),
    // The small files of a partition.
    (
        "leader epochs are no text",
        End::Stopped,
        |dir| put(&dir.join("plain-0/leader-epoch-checkpoint"), &[200; 9]),
        Note("plain-0/leader-epoch-checkpoint", "what the records tell"),
    ),
    (
        "leader epochs are missing",
        End::Stopped,
        |dir| remove(&dir.join("plain-0/leader-epoch-checkpoint")),
        Nothing,
    ),
    (
        "the compaction checkpoint is damaged",
        End::Stopped,
        |dir| put(&dir.join("keyed-0/compaction-checkpoint"), b"0\nx"),
        Damage("keyed-0/compaction-checkpoint", "Write three lines into it"),
    ),
    (
        "the compaction checkpoint is missing",
        End::Killed,
        |dir| remove(&dir.join("keyed-0/compaction-checkpoint")),
        Damage("keyed-0/", "no compaction took them"),
    ),
    (
        "a compaction was cut short",
        End::Stopped,
        |dir| {
            let log = log(dir, "plain", 0);
            let next = log_base(&self::log(dir, "plain", 1));
            copy(
                &log,
                &log.with_file_name(format!("{:020}-{next:020}.compacted", 0)),
            );
            cut(&log, 500);
        },
        Note(".compacted", "the next start finishes it"),
    ),
    (
        "the topic id is missing",
        End::Stopped,
        |dir| remove(&dir.join("plain-0/partition.metadata")),
        Note("plain-0/partition.metadata", "the next start writes it"),
    ),
    (
        "the topic id is damaged",
        End::Stopped,
        |dir| put(&dir.join("plain-0/partition.metadata"), b"version: 0\n"),
        Damage("plain-0/partition.metadata", "Write two lines into it"),
    ),
    (
        "the topic id is another's",
        End::Stopped,
        |dir| {
            copy(
                &dir.join("other-0/partition.metadata"),
                &dir.join("plain-0/partition.metadata"),
            )
        },
        Damage("plain-0/partition.metadata", "takes the partition offline"),
    ),
    (
        "kept records are damaged",
        End::Offline,
        |dir| flip(&dir.join("plain-0/commit-log-entries"), 90),
        Damage("plain-0/commit-log-entries", "it has acknowledged records"),
    ),
    // A core's files.
    (
        "a flipped bit in each checkpoint",
        End::Stopped,
        |dir| each_core(dir, |core| flip(&core.join("checkpoint"), 30)),
        Note("core-000/checkpoint", "scanned whole"),
    ),
    (
        "the checkpoints are missing",
        End::Stopped,
        |dir| each_core(dir, |core| remove(&core.join("checkpoint"))),
        Note("core-001/checkpoint", "scanned whole"),
    ),
    (
        "the checkpoints are cut behind a kill",
        End::Killed,
        |dir| each_core(dir, |core| cut(&core.join("checkpoint"), 1)),
        Note("core-000/checkpoint", "scanned whole"),
    ),
    (
        "no checkpoint tells what a cut end was",
        End::Stopped,
        |dir| {
            each_core(dir, |core| remove(&core.join("checkpoint")));
            cut(&log(dir, "plain", 2), 100);
        },
        Damage("plain-0/", "this may be a torn tail"),
    ),
    (
        "a flipped bit in a commit log",
        End::Killed,
        |dir| each_core(dir, |core| flip(&core.join(USED), BLOCK + 100)),
        Damage("commit-", "Acknowledged records"),
    ),
    (
        "a flipped bit in a commit log's header",
        End::Killed,
        |dir| each_core(dir, |core| flip(&core.join("commit-0.log"), 20)),
        Damage("commit-", "its header is damaged"),
    ),
    (
        "a file of a commit log is missing",
        End::Killed,
        |dir| each_core(dir, |core| remove(&core.join(USED))),
        Damage("commit-", "it is missing"),
    ),
    (
        "an unused file of a commit log is missing",
        End::Killed,
        |dir| remove(&dir.join("core-000/commit-3.log")),
        Damage("core-000/commit-3.log", "it is missing"),
    ),
    (
        "two cores' commit logs are swapped",
        End::Killed,
        |dir| {
            swap(
                &dir.join("core-000/commit-0.log"),
                &dir.join("core-001/commit-0.log"),
            )
        },
        Damage("commit-0.log", "it is of core"),
    ),
    // The broker's own files.
    (
        "ringmain.json is missing",
        End::Stopped,
        |dir| remove(&dir.join("ringmain.json")),
        Damage("ringmain.json", "restore the file from a backup"),
    ),
    (
        "ringmain.json is damaged",
        End::Stopped,
        |dir| cut(&dir.join("ringmain.json"), 20),
        Damage("ringmain.json", "restore it from a copy"),
    ),
    (
        "a flipped bit in the metadata",
        End::Stopped,
        |dir| flip(&metadata(dir), 120),
        Damage("metadata", ""),
    ),
    (
        "the newest topic is cut from the metadata",
        End::Stopped,
        |dir| {
            let bytes = fs::read(metadata(dir)).expect("the metadata");
            let name = bytes
                .windows(6)
                .position(|it| it == b"\"last\"")
                .expect("the topic");
            put(&metadata(dir), &bytes[..name]);
        },
        Damage("last-0", "belongs to no topic"),
    ),
    (
        "the metadata is missing",
        End::Stopped,
        |dir| remove_dir(&dir.join("metadata")),
        Damage("metadata", "know no topic"),
    ),
];

#[test]
#[ignore = "gate, release"]
fn damage_of_every_kind_is_found_and_nothing_that_a_start_loses_is_called_sound() {
    if lacks_own_process(
        "damage_of_every_kind_is_found_and_nothing_that_a_start_loses_is_called_sound",
    ) {
        return;
    }
    let home = temp_dir();
    let made = Made::new(home.path());
    let wanted = std::env::var("RINGMAIN_CASE").unwrap_or_default();
    let mut failures = Vec::new();
    for (what, end, plant, said) in CASES {
        if !what.contains(&wanted) {
            continue;
        }
        let dir = home.path().join("case");
        copy(&made.dir(*end), &dir);
        plant(&dir);
        let found = verify(&dir);
        let mut problems: Vec<String> = Vec::new();
        match said {
            Damage(file, reason) if !says(&found["damages"], file, reason) => {
                problems.push(format!("no damage of {file}: {reason}"));
            }
            Note(file, reason) if !says(&found["notes"], file, reason) => {
                problems.push(format!("no note of {file}: {reason}"));
            }
            Note(..) | Nothing if found["is_sound"] != true => {
                problems.push("it is sound".to_owned())
            }
            _ => {}
        }
        if let Err(loss) = made.compare(*end, &dir)
            && found["is_sound"] == true
        {
            problems.push(format!("called sound, but {loss}"));
        }
        println!(
            "{what} ({end:?}): {}",
            if problems.is_empty() { "ok" } else { "FAILED" }
        );
        if !problems.is_empty() {
            failures.push(format!(
                "{what} ({end:?}): {}\n{found:#}",
                problems.join("; ")
            ));
        }
        remove_dir(&dir);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn verify(dir: &Path) -> Value {
    let mut command = Command::new(broker_binary());
    command.args(["log", "verify", "--json"]).arg(dir);
    let output = command.output().expect("it runs");
    let found: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(
        output.status.success(),
        found["is_sound"] == true,
        "{output:?}"
    );
    found
}

fn says(findings: &Value, file: &str, reason: &str) -> bool {
    let has = |finding: &Value, field: &str, part: &str| {
        finding[field]
            .as_str()
            .is_some_and(|text| text.contains(part))
    };
    let findings = findings.as_array().expect("a list");
    // Findings about a commit log have its path in their text.
    findings.iter().any(|finding| {
        has(finding, "what", reason) && (has(finding, "file", file) || has(finding, "what", file))
    })
}

// ---- The data directories --------------------------------------------------------------------

/// Data directories without damage, and what is in them.
struct Made {
    home: PathBuf,
    stopped: Vec<Vec<u8>>,
    killed: Vec<Vec<u8>>,
}

impl Made {
    fn new(home: &Path) -> Self {
        let data = home.join("data");
        let mut broker = Settings::default().config(CONFIG).data_dir(&data).start();
        fill(&mut broker.wire());
        broker.stop();
        copy(&data, &home.join("Stopped"));
        broker.start_again();
        let mut wire = broker.wire();
        let stopped = read_all(&mut wire).expect("all is there");
        for nth in 0..40 {
            for topic in ["plain", "other", "last"] {
                let value = format!("{topic} {nth}");
                produce_ok(&mut wire, topic, 0, Batch::of(&[&value]).build());
            }
        }
        let killed = read_all(&mut wire).expect("all is there");
        broker.kill();
        copy(&data, &home.join("Killed"));
        // The broker keeps the commit log entries of a partition that it cannot open.
        let last = files(&data.join("plain-0"), "log").pop().unwrap();
        let aside = home.join("aside");
        fs::rename(&last, &aside).expect("a segment is away");
        broker.start_again();
        broker.stop();
        fs::rename(&aside, &last).expect("it is back");
        fs::rename(&data, home.join("Offline")).expect("a folder");
        Self {
            home: home.to_owned(),
            stopped,
            killed,
        }
    }

    fn dir(&self, end: End) -> PathBuf {
        self.home.join(format!("{end:?}"))
    }

    /// Whether a broker has all records that were acknowledged.
    fn compare(&self, end: End, dir: &Path) -> Result<(), String> {
        let config = format!("{CONFIG}log.cleaner.enable = false\n");
        let broker: Broker = Settings::default()
            .config(&config)
            .data_dir(dir)
            .try_start()?;
        let found = read_all(&mut broker.wire())?;
        let wanted = match end {
            End::Stopped => &self.stopped,
            End::Killed | End::Offline => &self.killed,
        };
        for ((topic, found), wanted) in TOPICS.iter().zip(&found).zip(wanted) {
            if found != wanted {
                return Err(format!("{topic} has other records"));
            }
        }
        Ok(())
    }
}

fn fill(wire: &mut Wire) {
    let compact = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    create_topic(wire, "plain", 1);
    create_topic(wire, "other", 1);
    create_topic_with(wire, "keyed", 1, &compact);
    let producer = init_producer_id(wire, 4).producer_id.0;
    for nth in 0..BATCHES {
        let batch = Batch::sized(3, 11_000).producer(producer, 0, 3 * nth as i32);
        produce_ok(
            wire,
            "plain",
            0,
            batch.timestamp(1_700_000_000_000 + nth as i64).build(),
        );
        produce_ok(wire, "other", 0, Batch::sized(2, 9_000).build());
        let record = Record {
            offset_delta: 0,
            timestamp_delta: 0,
            key: Some(vec![b'a' + (nth % 3) as u8].into()),
            value: Some(vec![b'x'; 40_000].into()),
        };
        produce_ok(wire, "keyed", 0, Batch::with_records(vec![record]).build());
    }
    eventually("a topic is compacted", TIMEOUT, || {
        fetch_all(wire, "keyed", 0, 0).len() < BATCHES / 2
    });
    create_topic(wire, "last", 1);
    for _ in 0..5 {
        produce_ok(wire, "last", 0, Batch::sized(1, 3_000).build());
    }
}

/// The bytes of all batches of each topic.
fn read_all(wire: &mut Wire) -> Result<Vec<Vec<u8>>, String> {
    TOPICS.iter().map(|topic| read_topic(wire, topic)).collect()
}

fn read_topic(wire: &mut Wire, topic: &str) -> Result<Vec<u8>, String> {
    let (mut all, mut offset) = (Vec::new(), 0);
    loop {
        // A large response ends its connection at a damaged batch.
        let id = wire.send(FETCH_BY_NAME, &fetch_request(topic, 0, offset));
        let frame = (wire.read_frame()).map_err(|error| format!("{topic} at {offset}: {error}"))?;
        let mut response = decode_response::<FetchRequest>(FETCH_BY_NAME, id, frame);
        let answer = response.responses.swap_remove(0).partitions.swap_remove(0);
        if answer.error_code != 0 {
            return Err(format!("{topic} at {offset}: error {}", answer.error_code));
        }
        let bytes = answer.records.unwrap_or_default();
        let Some(last) = split_batches(&bytes).pop() else {
            return match offset == answer.high_watermark {
                true => Ok(all),
                false => Err(format!("{topic} ends at {offset}")),
            };
        };
        let next = i64::from_be_bytes(last[..8].try_into().expect("eight bytes"))
            + i64::from(i32::from_be_bytes(
                last[23..27].try_into().expect("four bytes"),
            ))
            + 1;
        if next <= offset {
            return Err(format!("{topic} leads from {offset} to {next}"));
        }
        offset = next;
        all.extend_from_slice(&bytes);
    }
}

// ---- Paths -----------------------------------------------------------------------------------

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut paths: Vec<PathBuf> = paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect();
    paths.sort();
    paths
}

/// Returns the `nth` oldest segment of the topic's only partition.
fn log(dir: &Path, topic: &str, nth: usize) -> PathBuf {
    files(&dir.join(format!("{topic}-0")), "log").swap_remove(nth)
}

fn log_base(log: &Path) -> i64 {
    let name = log
        .file_stem()
        .and_then(|name| name.to_str())
        .expect("a name");
    name.parse().expect("a number")
}

fn index(dir: &Path, extension: &str) -> PathBuf {
    log(dir, "plain", 0).with_extension(extension)
}

fn snapshot(dir: &Path) -> PathBuf {
    files(&dir.join("plain-0"), "snapshot")
        .pop()
        .expect("a snapshot")
}

fn metadata(dir: &Path) -> PathBuf {
    files(&dir.join("metadata"), "log").pop().expect("a log")
}

fn each_core(dir: &Path, change: impl Fn(&Path)) {
    for core in ["core-000", "core-001"] {
        change(&dir.join(core));
    }
}

// ---- Damage ----------------------------------------------------------------------------------

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    change(&mut bytes);
    put(path, &bytes);
}

fn put(path: &Path, bytes: &[u8]) {
    fs::write(path, bytes).expect("the file is written");
}

fn append(path: &Path, more: &[u8]) {
    change(path, |bytes| bytes.extend_from_slice(more));
}

fn flip(path: &Path, position: usize) {
    change(path, |bytes| bytes[position] ^= 0x40);
}

fn flip_end(path: &Path, before_end: usize) {
    change(path, |bytes| {
        let at = bytes.len() - before_end;
        bytes[at] ^= 0x40;
    });
}

fn cut(path: &Path, by: impl TryInto<usize, Error: std::fmt::Debug>) {
    let by = by.try_into().expect("a length");
    change(path, |bytes| bytes.truncate(bytes.len() - by));
}

fn remove(path: &Path) {
    fs::remove_file(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

fn remove_dir(path: &Path) {
    fs::remove_dir_all(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

fn swap(one: &Path, other: &Path) {
    let aside = one.with_extension("aside");
    for (from, to) in [
        (one, aside.as_path()),
        (other, one),
        (aside.as_path(), other),
    ] {
        fs::rename(from, to).expect("a new name");
    }
}

/// Copies files and folders, preserving holes.
fn copy(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    command
        .args(["-a", "--sparse=always", "-T"])
        .args([from, to]);
    assert!(command.status().expect("cp runs").success());
}

fn split_batches(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut batches = Vec::new();
    while let Some(length) = bytes.get(8..12) {
        let length = i32::from_be_bytes(length.try_into().expect("four bytes"));
        let Some((batch, rest)) = bytes.split_at_checked(12 + length.unsigned_abs() as usize)
        else {
            break;
        };
        if batch.len() < 61 {
            break;
        }
        batches.push(batch.to_vec());
        bytes = rest;
    }
    batches
}

fn edit_batches(path: &Path, edit: impl FnOnce(&mut Vec<Vec<u8>>)) {
    change(path, |bytes| {
        let mut batches = split_batches(bytes);
        edit(&mut batches);
        *bytes = batches.concat();
    });
}
