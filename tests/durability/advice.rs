//! A single node refuses to start, or takes a disk offline. Each test follows the advice in the message, and then
//! produces and consumes. Most runs end with a kill, so the newest records are only in commit logs.

use std::any::Any;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use memchr::memmem;
use rustix::fs::{FlockOperation, fcntl_lock};
use serde_json::{Deserializer, Value, json};
use tempfile::TempDir;

use crate::log_dirs::{PARTITIONS, check, count, write};
use crate::restores::copy;
use crate::support::{
    Broker, Ended, Settings, broker_binary, calls, groups, lacks_own_process, reserve_port,
    run_to_end, skip, temp_dir, wait_until,
};
use crate::upgrade::{FIXTURES, unpack};

const IDENTITY: &str = "a/ringmain.json";
const METADATA: &str = "a/metadata";
const QUORUM_LOG: &str = "a/metadata/quorum.log";
const REPLICA_DIRS: &str = "a/metadata/replica-dirs";
const CHECKPOINT: &str = "a/core-000/checkpoint";
const REBUILD: &str = "ringmain cluster rebuild-metadata";

type Step = fn(&mut Node);
/// The cause, parts of the expected message, and the remedies that it offers, each with its wording in the message.
type Row = (Step, &'static str, &'static [(&'static str, Step)]);

/// A stopped node. Paths are relative to the parent of its data directories.
struct Node {
    home: TempDir,
    disks: &'static [&'static str],
    config: String,
    listen: String,
    admin: String,
    /// Sockets, locks and processes that keep the node from starting.
    obstacles: Vec<Box<dyn Any>>,
    /// A file that seems to be of another release, and the bits in which it differs.
    forgery: (&'static str, Vec<u8>),
    topic: &'static str,
    /// The records in each partition of the topic.
    rounds: usize,
}

impl Node {
    fn new(disks: &'static [&'static str]) -> Option<Self> {
        let node = Self {
            home: temp_dir(),
            disks,
            config: String::new(),
            listen: Settings::default().listen,
            admin: Settings::default().admin,
            obstacles: Vec::new(),
            forgery: ("", Vec::new()),
            topic: "t",
            rounds: 0,
        };
        (!lacks_own_process(&skip::current_test())).then_some(node)
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.home.path().join("data").join(relative)
    }

    fn settings(&self) -> Settings {
        let config = format!("offsets.topic.num.partitions = 1\n{}", self.config);
        let settings = Settings::default().config(&config).disks(self.disks);
        let settings = settings.listen(&self.listen).admin(&self.admin);
        settings.data_dir(&self.home.path().join("data"))
    }

    /// Starts it, adds a record to each partition, and reads all records.
    fn serve(&mut self) -> Broker {
        let broker = self.settings().start();
        if self.rounds == 0 {
            calls::create_topic(&mut broker.wire(), self.topic, PARTITIONS);
        }
        groups::find_coordinator(&mut broker.wire(), "any");
        write(&broker, self.topic, self.rounds);
        self.rounds += 1;
        check(&broker, self.topic, self.rounds);
        broker
    }

    /// For a remedy that does not promise the former records.
    fn begin_topic(&mut self, topic: &'static str) {
        (self.topic, self.rounds) = (topic, 0);
    }

    #[track_caller]
    fn assert_refused(&self, words: &[&str]) {
        let settings = self.settings().obeying_permissions();
        assert_failed(&settings.run_to_end(&self.home.path().join("data")), words);
    }

    fn follow(&mut self, rows: &[Row]) {
        self.serve();
        for (cause, problem, remedies) in rows {
            for (advice, remedy) in *remedies {
                println!("{problem}: {advice}");
                cause(self);
                self.assert_refused(&[problem, advice]);
                remedy(self);
                self.serve();
            }
        }
    }

    fn run_rebuild(&self, options: &str, dirs: &[&str]) -> Ended {
        let mut command = Command::new(broker_binary());
        command.args(["cluster", "rebuild-metadata"]);
        command.args(options.split_whitespace());
        command.args(dirs.iter().map(|it| self.path(it)));
        command.stdin(std::process::Stdio::null());
        run_to_end(command)
    }

    fn rebuild(&mut self) {
        let ended = self.run_rebuild("--yes", self.disks);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn create(&self, file: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), "").unwrap();
    }

    fn remove(&self, path: &str) {
        let path = self.path(path);
        match path.is_dir() {
            true => fs::remove_dir_all(path).unwrap(),
            false if path.exists() => fs::remove_file(path).unwrap(),
            false => {}
        }
    }

    fn back_up(&self, path: &str) {
        self.remove("backup");
        copy(&self.path(path), &self.path("backup"));
    }

    fn restore(&self, path: &str) {
        self.remove(path);
        self.rename("backup", path);
    }

    fn lose(&self, path: &str) {
        self.back_up(path);
        self.remove(path);
    }

    /// Backs up `saved`, and then changes `file`.
    fn change(&self, saved: &str, file: &str, change: impl FnOnce(&mut Vec<u8>)) {
        self.back_up(saved);
        let mut bytes = fs::read(self.path(file)).unwrap();
        change(&mut bytes);
        fs::write(self.path(file), bytes).unwrap();
    }

    fn damage_metadata(&mut self) {
        self.change(METADATA, QUORUM_LOG, |it| it[40] ^= 1);
    }

    /// `change` must keep the length.
    fn forge(&mut self, file: &'static str, change: impl FnOnce(&mut [u8])) {
        let original = fs::read(self.path(file)).unwrap();
        let mut forged = original.clone();
        change(&mut forged);
        fs::write(self.path(file), &forged).unwrap();
        self.forgery = (file, xor(original, &forged));
    }

    /// Simulates running the other release. Unlike a restore, this keeps whatever the failed startup has written.
    fn undo_forgery(&mut self) {
        let (path, bits) = (self.path(self.forgery.0), &self.forgery.1);
        fs::write(&path, xor(fs::read(&path).unwrap(), bits)).unwrap();
    }

    /// Replaces the entries of the first frame from number `frame` on that has a record. Frame 0 is the snapshot.
    fn forge_entries(&mut self, frame: usize, json: &str) {
        const MARK: &[u8] = b"\xFFRMF";
        self.forge(QUORUM_LOG, |bytes| {
            let from = memmem::find_iter(bytes, MARK).nth(frame).unwrap();
            let start = from + memmem::find(&bytes[from..], br#"[{"record":"#).unwrap();
            let mut values = Deserializer::from_slice(&bytes[start..]).into_iter::<Value>();
            values.next().unwrap().unwrap();
            let length = values.byte_offset();
            bytes[start..][..length].copy_from_slice(format!("{json:length$}").as_bytes());
            let frame = memmem::rfind(&bytes[..start], MARK).unwrap();
            let (header, rest) = bytes[frame..].split_at_mut(12);
            let length = u32::from_be_bytes(header[4..8].try_into().unwrap());
            header[8..].copy_from_slice(&crc32c::crc32c(&rest[..length as usize]).to_be_bytes());
        });
    }

    /// Makes it a stopped node of release 0.1.0, whose metadata has format 1.
    fn unpack_format_1(&mut self) {
        self.remove("a");
        fs::create_dir_all(self.path("")).unwrap();
        let old = unpack(&Path::new(FIXTURES).join("9c774e8-killed.tar.gz"));
        fs::rename(old.path().join("data"), self.path("a")).unwrap();
        self.begin_topic("after");
    }

    fn salvage(&mut self) {
        let mut command = Command::new(broker_binary());
        command
            .args(["log", "salvage", "--yes"])
            .arg(self.path("a"));
        let ended = run_to_end(command);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    fn edit_identity(&self, key: &str, value: Value) {
        self.change(IDENTITY, IDENTITY, |bytes| {
            let mut identity: Value = serde_json::from_slice(bytes).unwrap();
            identity[key] = value;
            *bytes = identity.to_string().into_bytes();
        });
    }

    fn set_mode(&self, path: &str, mode: u32) {
        fs::set_permissions(self.path(path), fs::Permissions::from_mode(mode)).unwrap();
    }

    /// The port stays reserved after the listener is dropped.
    fn occupy_port(&mut self) -> String {
        let (reservation, address) = reserve_port();
        self.obstacles = vec![Box::new(reservation)];
        (self.obstacles).push(Box::new(TcpListener::bind(address).unwrap()));
        address.to_string()
    }

    fn remove_obstacle(&mut self) {
        self.obstacles.pop();
    }
}

fn xor(mut bytes: Vec<u8>, bits: &[u8]) -> Vec<u8> {
    (bytes.iter_mut().zip(bits)).for_each(|(byte, bits)| *byte ^= bits);
    bytes
}

#[track_caller]
fn assert_failed(ended: &Ended, words: &[&str]) {
    let has_all = |line: &str| words.iter().all(|word| line.contains(word));
    assert!(
        matches!(ended.code, Some(1 | 2)) && ended.stderr.lines().any(has_all),
        "{words:?}: {ended:?}"
    );
}

#[track_caller]
fn wait_log(broker: &Broker, words: &[&str]) {
    wait_until(&format!("{words:?} in the log"), || {
        let has_all = |line: &str| words.iter().all(|word| line.contains(word));
        broker.stderr().lines().any(has_all)
    });
}

fn run(broker: &Broker, line: &str) -> String {
    let mut command = Command::new(broker_binary());
    command.args(line.split(' '));
    command.env("RINGMAIN_BOOTSTRAP", broker.bootstrap());
    let ended = run_to_end(command);
    assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    ended.stdout
}

const METADATA_REMEDIES: &[(&str, Step)] = &[
    ("restore metadata/", |it| it.restore(METADATA)),
    (REBUILD, Node::rebuild),
];

const METADATA_FILES: &[Row] = &[
    (
        |it| it.lose(IDENTITY),
        "but no ringmain.json",
        &[
            ("restore ringmain.json", |it| it.restore(IDENTITY)),
            (REBUILD, Node::rebuild),
        ],
    ),
    (
        |it| it.change(IDENTITY, IDENTITY, |it| it.truncate(20)),
        "ringmain.json cannot be read",
        &[
            ("restore it", |it| it.restore(IDENTITY)),
            (REBUILD, Node::rebuild),
        ],
    ),
    (
        |it| it.edit_identity("format", json!(9)),
        "is of format 9",
        &[("remove the file and run", |it| {
            it.remove(IDENTITY);
            it.rebuild();
        })],
    ),
    (
        |it| it.edit_identity("cluster.id", json!("AAECAwQFBgcICQoLDA0ODw")),
        "belongs to cluster",
        &[("put back", |it| it.restore(IDENTITY))],
    ),
    (
        |it| it.lose(METADATA),
        "metadata/ is missing or empty",
        METADATA_REMEDIES,
    ),
    (
        Node::damage_metadata,
        "the metadata is damaged",
        METADATA_REMEDIES,
    ),
    (
        |it| it.change(METADATA, QUORUM_LOG, |it| it[9] ^= 2),
        "written by a newer version",
        &[("move it away", |it| {
            it.rename(QUORUM_LOG, "away");
            it.rebuild();
        })],
    ),
    (
        |it| {
            it.remove(IDENTITY);
            it.damage_metadata();
        },
        "but no ringmain.json",
        &[(REBUILD, Node::rebuild)],
    ),
    (
        |it| {
            it.change("a", CHECKPOINT, |bytes| {
                bytes[12..20].fill(0xff);
                let checksum = crc32c::crc32c(&bytes[12..]);
                bytes[8..12].copy_from_slice(&checksum.to_be_bytes());
            });
        },
        "impossible generation",
        &[("restore the data directory", |it| it.restore("a"))],
    ),
];

const NEWER_BROKER: (&str, Step) = ("start the newer broker", Node::undo_forgery);
const SALVAGE: (&str, Step) = ("ringmain log salvage", Node::salvage);

const OTHER_RELEASES: &[Row] = &[
    (
        |it| {
            it.forge(IDENTITY, |bytes| {
                let key = br#""format": "#;
                bytes[memmem::find(bytes, key).unwrap() + key.len()] = b'9';
            });
        },
        "is of format 9",
        &[("start the version that wrote it", Node::undo_forgery)],
    ),
    (
        |it| it.forge(QUORUM_LOG, |it| it[9] = 9),
        "written by a newer version",
        &[("start that version", Node::undo_forgery)],
    ),
    (
        |it| it.forge_entries(0, r#"[{"metadata-level-set":9}]"#),
        "has metadata level 9",
        &[("run a newer release", Node::undo_forgery)],
    ),
    (
        |it| it.forge_entries(0, r#"[{"metadata-level-set":0}]"#),
        "has metadata level 0",
        &[("first run a release in between", Node::undo_forgery)],
    ),
    (
        |it| it.forge_entries(0, r#"[{"metadata-level-set":9},{"later":1}]"#),
        "written by a newer version",
        &[("start that version", Node::undo_forgery)],
    ),
    (
        |it| it.forge_entries(1, r#"[{"later":1}]"#),
        "entry cannot be applied",
        &[("run the release", Node::undo_forgery)],
    ),
    (
        |it| it.forge(CHECKPOINT, |it| it[7] = 9),
        "checkpoint has version 9",
        &[NEWER_BROKER, SALVAGE],
    ),
    (
        |it| it.forge("a/core-000/commit-1.log", |it| it[7] = 9),
        "commit-1.log cannot be read: it has version 9",
        &[NEWER_BROKER, SALVAGE],
    ),
];

const CHOOSE_ANOTHER: (&str, Step) = ("choose another", |it| it.disks = &["a"]);
const STOP_THE_OTHER: (&str, Step) = ("stop", Node::remove_obstacle);

const SURROUNDINGS: &[Row] = &[
    (
        |it| it.config = "log.segment.byte = 1048576".to_owned(),
        "log.segment.byte",
        &[("`log.segment.bytes`", |it| {
            it.config = "log.segment.bytes = 1048576".to_owned();
        })],
    ),
    (
        |it| {
            let (broker, key) = (it.settings().start(), "log.cleaner.min.compaction.lag.ms");
            calls::alter_brokers(&mut broker.wire(), &[""], key, "86400000");
            it.config = "log.cleaner.max.compaction.lag.ms = 3600000".to_owned();
        },
        "does not fit what was set while the broker ran",
        &[("change the file", |it| it.config.clear())],
    ),
    (
        |it| it.config = "node.id = 7".to_owned(),
        "is of node 1",
        &[("set node.id = 1", |it| it.config = "node.id = 1".to_owned())],
    ),
    (
        |it| it.create("a/meta.properties"),
        "both Apache Kafka's meta.properties and ringmain.json",
        &[("remove meta.properties", |it| {
            it.remove("a/meta.properties");
        })],
    ),
    (
        |it| {
            it.create("kafka/meta.properties");
            it.disks = &["kafka"];
        },
        "it is an Apache Kafka log directory",
        &[CHOOSE_ANOTHER],
    ),
    (
        |it| it.disks = &["kafka/inner"],
        "inside the Apache Kafka log directory",
        &[CHOOSE_ANOTHER],
    ),
    (
        |it| {
            it.create("file");
            it.disks = &["file/inner"];
        },
        "cannot be created",
        &[CHOOSE_ANOTHER],
    ),
    (
        |it| {
            it.create("locked/.lock");
            let lock = File::create(it.path("locked/.lock")).unwrap();
            fcntl_lock(&lock, FlockOperation::LockExclusive).unwrap();
            it.disks = &["locked"];
            it.obstacles = vec![Box::new(lock)];
        },
        "which has locked .lock",
        &[CHOOSE_ANOTHER],
    ),
    (
        |it| it.obstacles = vec![Box::new(it.settings().start())],
        "is held by another process",
        &[STOP_THE_OTHER],
    ),
    (
        |it| it.set_mode("a/.lock", 0o400),
        "is not writable",
        &[("the right to write", |it| it.set_mode("a/.lock", 0o600))],
    ),
    (
        |it| it.set_mode(METADATA, 0),
        "cannot use the data directory",
        &[("make it readable", |it| it.set_mode(METADATA, 0o700))],
    ),
    (
        |it| it.set_mode(QUORUM_LOG, 0),
        "cannot read",
        &[("let this user read", |it| it.set_mode(QUORUM_LOG, 0o600))],
    ),
    (
        |it| it.listen = it.occupy_port(),
        "cannot listen on",
        &[
            STOP_THE_OTHER,
            ("--listen", |it| it.listen = Settings::default().listen),
        ],
    ),
    (
        |it| it.admin = it.occupy_port(),
        "cannot listen on",
        &[("--admin", |it| it.admin = Settings::default().admin)],
    ),
];

const TAKE_OUT: (&str, Step) = ("out of `log.dirs`", |it| it.disks = &["a", "b"]);

/// `log_dirs` has the other lists that are refused, and a folder that was moved by hand.
const SEVERAL_DIRECTORIES: &[Row] = &[
    (
        |it| {
            it.back_up("a");
            it.disks = &["a", "b", "backup"];
        },
        "have this node's metadata",
        &[TAKE_OUT],
    ),
    (
        |it| {
            it.create("c");
            it.disks = &["a", "b", "c"];
        },
        "the new directory",
        &[TAKE_OUT, ("correct that", |it| it.remove("c"))],
    ),
    (
        |it| it.disks = &["a"],
        "`log.dirs` lacks the directory",
        &[("list it again", |it| it.disks = &["a", "b"])],
    ),
    (
        |it| it.rename("a", "unmounted"),
        "none that is configured has the metadata",
        &[("mount that disk", |it| it.rename("unmounted", "a"))],
    ),
    (
        |it| it.lose(METADATA),
        "none that is configured has the metadata",
        &[("restore its metadata/", |it| it.restore(METADATA))],
    ),
    (
        |it| it.change(REPLICA_DIRS, REPLICA_DIRS, |it| it.truncate(20)),
        "replica-dirs cannot be read",
        &[
            ("restore a copy", |it| it.restore(REPLICA_DIRS)),
            (REBUILD, Node::rebuild),
        ],
    ),
    (
        |it| it.remove("b/ringmain.json"),
        "but no ringmain.json",
        &[(REBUILD, Node::rebuild)],
    ),
    (
        |it| it.create(IDENTITY),
        "its ringmain.json is damaged",
        &[(REBUILD, Node::rebuild)],
    ),
    (
        Node::damage_metadata,
        "the metadata is damaged",
        &[(REBUILD, Node::rebuild)],
    ),
];

#[test]
#[ignore = "gate, release"]
fn the_remedies_for_lost_metadata_files_keep_all_records() {
    if let Some(mut node) = Node::new(&["a"]) {
        node.follow(METADATA_FILES);
    }
}

#[test]
#[ignore = "gate, release"]
fn files_of_another_release_are_left_for_it() {
    if let Some(mut node) = Node::new(&["a"]) {
        node.follow(OTHER_RELEASES);
    }
}

#[test]
#[ignore = "gate, release"]
fn the_remedies_for_metadata_of_format_1_keep_the_records() {
    const LOG: &str = "a/metadata/00000000000000000000.log";
    let Some(mut node) = Node::new(&["a"]) else {
        return;
    };
    let damage: Step = |it| it.change(METADATA, LOG, |it| it[100] ^= 1);
    let rebuild: Step = |it| {
        let refused = it.run_rebuild("--yes", it.disks);
        assert_failed(&refused, &["format 1", "move the files in metadata/ away"]);
        it.rename(LOG, "away");
        it.rebuild();
    };
    let rows: [(Step, [&str; 2], Step); 3] = [
        (damage, ["is damaged", "restore metadata/"], |it| {
            it.restore(METADATA)
        }),
        (damage, ["is damaged", REBUILD], rebuild),
        (
            |it| it.remove(IDENTITY),
            ["no ringmain.json", REBUILD],
            rebuild,
        ),
    ];
    for (cause, words, remedy) in rows {
        node.unpack_format_1();
        cause(&mut node);
        node.assert_refused(&words);
        remedy(&mut node);
        // This record was only in the commit log.
        let batches = calls::fetch_all(&mut node.serve().wire(), "codecs", 0, 0);
        let key = &batches.last().unwrap().records[0].key;
        assert_eq!(key.as_deref(), Some(&b"last-record-0"[..]));
    }
}

#[test]
#[ignore = "gate, release"]
fn the_remedies_for_wrong_settings_directories_and_ports_keep_all_records() {
    if let Some(mut node) = Node::new(&["a"]) {
        node.follow(SURROUNDINGS);
    }
}

#[test]
#[ignore = "gate, release"]
fn the_remedies_for_several_directories_keep_all_records() {
    if let Some(mut node) = Node::new(&["a", "b"]) {
        node.follow(SEVERAL_DIRECTORIES);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_disk_that_fails_is_mounted_or_repaired() {
    let Some(mut node) = Node::new(&["a", "b"]) else {
        return;
    };
    let mut broker = node.serve();
    node.rename("a", "unmounted");
    wait_log(&broker, &["which has the metadata, has failed", "start"]);
    assert_eq!(broker.wait_end(), Some(1));
    node.remove("a");
    node.rename("unmounted", "a");

    let mut broker = node.serve();
    node.create("a/metadata/replica-dirs.tmp/in-the-way");
    let mut wire = broker.wire();
    wire.send(7, &calls::create_topics("unplaced", 1, &[]));
    wait_log(&broker, &["cannot write metadata/replica-dirs", "start"]);
    assert_eq!(broker.wait_end(), Some(1));
    node.assert_refused(&["cannot write", "replica-dirs", "check the path"]);
    node.remove("a/metadata/replica-dirs.tmp");
    node.serve();

    node.rename("b", "unmounted");
    wait_log(&node.settings().start(), &["has failed", "be mounted"]);
    node.rename("unmounted", "b");
    node.serve();

    node.create("b/ringmain.json");
    wait_log(&node.settings().start(), &["has failed", REBUILD]);
    node.rebuild();
    node.serve();
}

#[test]
#[ignore = "gate, release"]
fn a_disk_is_removed_by_draining_or_forgetting_it() {
    let Some(mut node) = Node::new(&["a", "b", "c"]) else {
        return;
    };
    node.serve();
    node.disks = &["a", "b"];
    node.assert_refused(&["lacks the directory", "ringmain disk drain"]);
    node.disks = &["a", "b", "c"];
    run(
        &node.serve(),
        &format!("disk drain {}", node.path("c").display()),
    );
    node.disks = &["a", "b"];
    node.serve();

    node.rename("b", "failed");
    node.disks = &["a"];
    node.assert_refused(&["lacks the directory", "ringmain disk forget"]);
    node.disks = &["a", "b"];
    let mut broker = node.settings().start();
    let (path, admin) = (node.path("b"), &broker.ready().admin);
    let line = format!("disk forget {} --admin {admin}", path.display());
    run(&broker, &format!("{line} --force --yes"));
    write(&broker, "t", 0);
    broker.kill();
    node.begin_topic("after");

    node.rename("failed", "b");
    node.assert_refused(&["given that directory up", "take it out", "contents aside"]);
    node.disks = &["a"];
    node.serve();
    node.disks = &["a", "b"];
    node.rename("b", "aside");
    node.serve();
}

#[test]
#[ignore = "gate, release"]
fn a_node_whose_only_working_disk_has_the_metadata_gets_its_disks_back_or_a_new_one() {
    let Some(mut node) = Node::new(&["a", "b"]) else {
        return;
    };
    node.create("meta");
    node.config = format!("metadata.log.dir = '{}'", node.path("meta").display());
    node.assert_refused(&["meta cannot be used", "correct that"]);
    node.remove("meta");
    node.serve();
    let unmount = |node: &Node| {
        node.rename("a", "away-a");
        node.rename("b", "away-b");
        node.assert_refused(&["no directory of `log.dirs`", "mount", "add a directory"]);
    };
    unmount(&node);
    node.rename("away-a", "a");
    node.rename("away-b", "b");
    node.serve();
    unmount(&node);
    node.disks = &["a", "b", "c"];
    let broker = node.settings().start();
    calls::create_topic(&mut broker.wire(), "after", PARTITIONS);
    write(&broker, "after", 0);
    check(&broker, "after", 1);
}

#[test]
#[ignore = "gate, release"]
fn an_old_backup_of_the_metadata_puts_later_topics_aside() {
    let Some(mut node) = Node::new(&["a"]) else {
        return;
    };
    node.serve();
    node.back_up(METADATA);
    let broker = node.serve();
    calls::create_topic(&mut broker.wire(), "later", 1);
    drop(broker);
    node.remove(METADATA);
    node.assert_refused(&["restore metadata/", "puts later topics aside"]);
    node.restore(METADATA);
    node.serve();
    assert_eq!(count(&node.path("a"), "later-0."), 1);
}

#[test]
#[ignore = "gate"]
fn rebuilt_metadata_keeps_committed_offsets_and_lets_no_record_expire() {
    let Some(mut node) = Node::new(&["a"]) else {
        return;
    };
    node.config = format!(
        "ringmain.tier.url = 'file://{}'",
        node.path("tier").display()
    );
    let broker = node.serve();
    let committed = groups::commit(&mut broker.wire(), "group", (-1, ""), "t", (3, 1));
    assert_eq!(committed, 0);
    assert_failed(&node.run_rebuild("--yes", &["a"]), &["held by another"]);
    drop(broker);
    let intact = node.run_rebuild("", &["a"]);
    assert!(intact.stdout.contains("nothing to rebuild"), "{intact:?}");

    node.damage_metadata();
    let damaged = fs::read(node.path(QUORUM_LOG)).unwrap();
    assert_failed(
        &node.run_rebuild("--yes", &["a"]),
        &["remove", "tier-writer"],
    );
    node.remove("a/tier-writer");
    copy(&node.path("a/t-0"), &node.path("a/copy-0"));
    assert_failed(&node.run_rebuild("--yes", &["a"]), &["copy-0", "move"]);
    node.remove("a/copy-0");
    let unconfirmed = node.run_rebuild("", &["a"]);
    assert_failed(&unconfirmed, &["--yes"]);
    assert!(unconfirmed.stdout.contains("ACLs"), "{unconfirmed:?}");
    let plan = node.run_rebuild("--dry-run --json", &["a"]).stdout;
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["files"], json!([node.path(QUORUM_LOG)]));
    let topic = json!({"name": "t", "partition_count": PARTITIONS, "missing_partitions": []});
    assert_eq!(plan["topics"][1], topic);

    node.rebuild();
    assert!(fs::read(node.path("a/metadata/quorum.log.damaged")).unwrap() == damaged);
    let broker = node.serve();
    assert_eq!(
        groups::committed(&mut broker.wire(), "group", "t", 3),
        (0, 1)
    );
    for (topic, config) in [("t", "retention.ms"), ("__consumer_offsets", "compact")] {
        let described = run(&broker, &format!("topic describe {topic}"));
        assert!(described.contains(config), "{described}");
    }
}

#[test]
#[ignore = "gate, release"]
fn metadata_is_rebuilt_from_all_directories_or_from_those_that_are_left() {
    let Some(mut node) = Node::new(&["a", "b"]) else {
        return;
    };
    node.serve();
    let assert_incomplete = |node: &Node, dirs: &[&str], advice: &str| {
        assert_failed(&node.run_rebuild("--yes", dirs), &[advice]);
    };
    assert_incomplete(&node, &["a", "b", "typo"], "has no files of Ringmain");
    node.lose(REPLICA_DIRS);
    assert_incomplete(&node, &["a"], "give all of `log.dirs`");
    node.restore(REPLICA_DIRS);
    node.damage_metadata();
    assert_incomplete(&node, &["a"], "add it to the command");

    node.remove("a");
    node.assert_refused(&["lost for good", REBUILD]);
    assert_incomplete(&node, &["b"], "create an empty directory `metadata`");
    fs::create_dir(node.path("b/metadata")).unwrap();
    let is_left = |it: &i32| node.path(&format!("b/t-{it}")).exists();
    let left: Vec<i32> = (0..PARTITIONS).filter(is_left).collect();
    node.disks = &["b"];
    node.rebuild();
    node.disks = &["a", "b"];
    node.begin_topic("after");
    let broker = node.serve();
    assert_eq!(left.len(), 6);
    for partition in left {
        let batches = calls::fetch_all(&mut broker.wire(), "t", partition, 0);
        assert_eq!(batches[0].values(), ["0"]);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_rebuild_skips_no_folder_silently() {
    let Some(mut node) = Node::new(&["a", "b"]) else {
        return;
    };
    node.serve().stop();
    let lose_metadata = |node: &Node| [QUORUM_LOG, REPLICA_DIRS].map(|it| node.remove(it));
    lose_metadata(&node);
    assert_eq!(node.run_rebuild("--yes", &["a"]).code, Some(0));
    assert_failed(
        &node.run_rebuild("--yes", node.disks),
        &["an earlier rebuild left it out"],
    );
    lose_metadata(&node);
    node.create("b/nameless-0/00000000000000000000.log");
    assert_failed(
        &node.run_rebuild("--yes", node.disks),
        &["nameless-0 has records", "move the folder away"],
    );
    node.remove("b/nameless-0");
    node.rebuild();
    node.serve().stop();

    node.remove(REPLICA_DIRS);
    node.create("a/t-2027010402/00000000000000000000.log");
    node.rebuild();
    node.serve();
}
