//! `ringmain link` from one Ringmain node to another.

mod acls;
mod coverage;
mod first_copy;
mod producers;
mod retention;
mod reverse;
mod secrets;
mod stalls;
mod tombstones;
mod traffic;
mod verify;

use std::time::{Duration, Instant};

use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{AddOffsetsToTxnRequest, ProduceRequest, TxnOffsetCommitRequest};
use serde_json::Value;

use crate::runner::{Ended, run};
use crate::support::batch::{self, Batch, Received};
use crate::support::calls::{self, EARLIEST, LATEST, code};
use crate::support::transactions::{self, Session};
use crate::support::waiting::{wait_equal, wait_for, wait_until};
use crate::support::{Broker, Settings, groups, share, temp_dir};

const SETTINGS: &str = "\
\"ringmain.commit.log.bytes\" = 16777216
\"offsets.topic.num.partitions\" = 2
\"transaction.state.log.num.partitions\" = 2
\"log.cleaner.backoff.ms\" = 100
\"group.initial.rebalance.delay.ms\" = 0
\"ringmain.links.promote.quiet.ms\" = 500
\"ringmain.links.sync.interval.ms\" = 500
";

struct Pair {
    source: Broker,
    target: Broker,
}

fn ask(broker: &Broker, line: &str) -> Ended {
    run(
        &broker.bootstrap(),
        &line.split(' ').collect::<Vec<_>>(),
        b"",
    )
}

#[track_caller]
fn output(broker: &Broker, line: &str) -> String {
    let ended = ask(broker, line);
    assert_eq!(
        ended.code,
        Some(0),
        "{line}: {}{}",
        ended.text(),
        ended.stderr
    );
    ended.text().to_owned()
}

#[track_caller]
fn refusal(broker: &Broker, line: &str) -> String {
    let ended = ask(broker, line);
    assert_ne!(ended.code, Some(0), "{line}: {}", ended.text());
    format!("{}{}", ended.text(), ended.stderr)
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is not in:\n{text}");
    }
}

fn write(broker: &Broker, topic: &str, batch: &Batch) -> i64 {
    calls::produce_ok(&mut broker.wire(), topic, 0, batch.build())
}

fn offset(broker: &Broker, topic: &str, time: i64) -> i64 {
    calls::list_offsets(&mut broker.wire(), topic, 0, time).offset
}

/// Returns the batches that have records, without their leader epochs.
fn batches(broker: &Broker, topic: &str) -> Vec<(i64, Vec<u8>)> {
    let all = calls::fetch_all(
        &mut broker.wire(),
        topic,
        0,
        offset(broker, topic, EARLIEST),
    );
    let kept = all.iter().filter(|it| !it.records.is_empty());
    kept.map(|it: &Received| (it.base_offset, it.bytes[16..].to_vec()))
        .collect()
}

fn commit(broker: &Broker, group: &str, topic: &str, offset: i64) {
    groups::find_coordinator(&mut broker.wire(), group);
    wait_equal("a commit", 0, || {
        groups::commit(&mut broker.wire(), group, (-1, ""), topic, (0, offset))
    });
}

/// Writes one record in the id's transaction, and leaves that open.
fn begin(broker: &Broker, id: &str, topic: &str, value: &str) -> Session {
    let wire = &mut broker.wire();
    transactions::find_coordinator(wire, id);
    let session = transactions::producer(wire, id);
    assert_eq!(transactions::add(wire, id, session, topic, &[0]), 0);
    let mut batch = Batch::of(&[value]).producer(session.0, session.1, 0);
    batch.attributes |= 1 << 4;
    let request: ProduceRequest = calls::produce_request(topic, 0, -1, batch.build())
        .with_transactional_id(Some(transactions::transactional_id(id)));
    assert_eq!(
        wire.call(11, &request).responses[0].partition_responses[0].error_code,
        0
    );
    session
}

fn transact(broker: &Broker, id: &str, topic: &str, value: &str, commits: bool) {
    let session = begin(broker, id, topic, value);
    let end = offset(broker, topic, LATEST);
    assert_eq!(
        transactions::end(&mut broker.wire(), 3, id, session, commits).error_code,
        0
    );
    wait_equal("the marker", end + 1, || offset(broker, topic, LATEST));
}

impl Pair {
    fn start(topics: &[&str]) -> Self {
        Self::start_with(SETTINGS, topics)
    }

    /// For tests that count polls, or must act before the next poll.
    fn with_default_timers(topics: &[&str]) -> Self {
        let lines = SETTINGS.split_inclusive('\n');
        let settings: String = lines.filter(|it| !it.contains("ringmain.links.")).collect();
        Self::start_with(&settings, topics)
    }

    fn start_with(settings: &str, topics: &[&str]) -> Self {
        let [source, target] = [(); 2].map(|()| Settings::default().config(settings).start());
        for topic in topics {
            calls::create_topic(&mut source.wire(), topic, 1);
        }
        Self { source, target }
    }

    fn with_source_settings(settings: &str) -> Self {
        let settings = format!("{SETTINGS}{settings}\n");
        let [source, target] =
            [settings.as_str(), SETTINGS].map(|it| Settings::default().config(it).start());
        Self { source, target }
    }

    fn create(&self, options: &str) -> String {
        let line = format!(
            "link create l --source {} {options}",
            self.source.bootstrap()
        );
        output(&self.target, line.trim_end())
    }

    fn status(&self) -> Value {
        serde_json::from_str(&output(&self.target, "link status l --json")).unwrap()
    }

    fn await_copy(&self, topic: &str) {
        for time in [LATEST, EARLIEST] {
            wait_equal(topic, offset(&self.source, topic, time), || {
                offset(&self.target, topic, time)
            });
        }
    }

    #[track_caller]
    fn await_metric(&self, name: &str, value: u64) {
        let line = format!("ringmain_link_{name}{{link=\"l\"}} {value}");
        wait_until(&line, || {
            self.target
                .admin_get("/metrics")
                .1
                .lines()
                .any(|it| it == line)
        });
    }

    #[track_caller]
    fn await_status(&self, part: &str) {
        wait_for(part, || {
            let status = output(&self.target, "link status l");
            status.contains(part).then_some(()).ok_or(status)
        });
    }
}

#[test]
#[ignore = "gate, release"]
fn a_migration_keeps_batches_transactions_settings_and_offsets() {
    let mut pair = Pair::with_default_timers(&["t", "left-out"]);
    let source = &pair.source;
    output(
        source,
        "topic alter t --config retention.ms=-1 --config flush.ms=5",
    );
    let (id, epoch) = {
        let response = calls::init_producer_id(&mut source.wire(), 4);
        (response.producer_id.0, response.producer_epoch)
    };
    for codec in batch::NONE..=batch::ZSTD {
        let batch = Batch::of(&["a", "b"]).compression(codec).timestamp(1_000);
        write(
            source,
            "t",
            &batch.producer(id, epoch, 2 * i32::from(codec)),
        );
    }
    transact(source, "x", "t", "aborted", false);
    transact(source, "x", "t", "committed", true);
    output(source, "topic delete-records t --before 3 --yes");
    commit(source, "g", "t", 5);
    commit(source, "own", "t", 5);

    let report = pair.create("--exclude-topic left-.* --dry-run");
    assert_has(
        &report,
        &[
            "1 topic, 1 partition, up to 11 records",
            "retention.ms=-1",
            "flush.ms=5",
            "2 groups",
        ],
    );
    assert_has(&output(&pair.target, "link status"), &["no links"]);
    pair.create("--exclude-topic left-.*");
    pair.await_copy("t");
    let target = &pair.target;
    let refused = calls::produce(&mut target.wire(), "t", 0, Batch::of(&["no"]).build());
    assert_eq!(refused.error_code, code::POLICY_VIOLATION);
    for line in [
        "topic delete-records t --before 5 --yes",
        "topic alter t --partitions 2",
    ] {
        assert_has(&refusal(target, line), &["POLICY_VIOLATION"]);
    }
    for setting in ["cleanup.policy=compact", "retention.ms=1"] {
        let line = format!("topic alter t --config {setting}");
        assert_has(&refusal(target, &line), &["is a mirror", "from its source"]);
    }
    commit(target, "own", "t", 9);

    pair.target.kill_and_restart();
    pair.source.kill_and_restart();
    let (source, target) = (&pair.source, &pair.target);
    output(source, "topic alter t --partitions 2");
    calls::create_topic(&mut source.wire(), "new", 1);
    write(source, "new", &Batch::of(&["n"]));
    write(source, "t", &Batch::of(&["last"]));
    commit(source, "g", "t", 12);
    let promoted_at = Instant::now();
    assert_has(
        &output(target, "link promote l --yes --keep-local-offsets"),
        &["2 topics with 3 partitions", "group own"],
    );
    assert!(promoted_at.elapsed() >= Duration::from_secs(5));

    assert_eq!(batches(target, "t"), batches(source, "t"));
    assert_has(
        &output(target, "link verify l"),
        &["the same on both sides: 10 batches"],
    );
    assert_has(&output(target, "topic describe t"), &["retention.ms"]);
    for (group, expected) in [("g", 12), ("own", 9)] {
        wait_equal(group, (0, expected), || {
            groups::committed(&mut target.wire(), group, "t", 0)
        });
    }
    let response = target
        .wire()
        .call(8, &groups::fetch_request(8, "g", "t", 0));
    assert_eq!(
        response.groups[0].topics[0].partitions[0].committed_leader_epoch,
        -1
    );
    // The producer's last batch at the source had exactly this epoch and sequence.
    let colliding = Batch::of(&["c", "d"]).producer(id, epoch, 8);
    assert_eq!(write(target, "t", &colliding), 15);
    pair.target.kill_and_restart();
    let (source, target) = (&pair.source, &pair.target);
    assert_eq!(write(target, "t", &colliding), 15);
    wait_equal(
        "the records",
        "b\na\nb\na\nb\na\nb\ncommitted\nlast\nc\nd\n".to_owned(),
        || output(target, "consume t --read-committed"),
    );

    write(source, "new", &Batch::of(&["too late"]));
    assert_has(
        &refusal(target, "link verify l"),
        &["new-0: the source has offsets 1 to 1"],
    );
    output(target, "link delete l");
    transact(target, "y", "new", "mine", true);
    assert_eq!(output(target, "consume new --read-committed"), "n\nmine\n");
}

#[test]
#[ignore = "gate, release"]
fn a_failover_aborts_open_transactions_and_says_what_is_lost() {
    let mut pair = Pair::start(&["t"]);
    write(&pair.source, "t", &Batch::of(&["kept"]));
    begin(&pair.source, "x", "t", "open");
    pair.create("");
    pair.await_copy("t");
    assert_has(
        &refusal(&pair.target, "link promote l --yes --max-wait 1"),
        &["cancelled"],
    );
    output(&pair.target, "link alter l --throttle 1");
    pair.target.kill();
    for _ in 0..5 {
        write(&pair.source, "t", &Batch::of(&["lost"]));
    }
    // One batch passes the throttle, and its fetch response reveals the remaining lag.
    pair.target.start_again();
    wait_until("a lag", || pair.status()["lag"].as_u64() > Some(0));
    pair.source.kill();
    assert_has(
        &refusal(&pair.target, "link promote l --yes"),
        &["cannot connect to the source", "link failover"],
    );
    let said = output(&pair.target, "link failover l --yes");
    assert_has(&said, &["aborted: 1 open transaction", "lost: "]);
    assert!(said.contains("lost: up to "), "{said}");
    transact(&pair.target, "x", "t", "after", true);
    let read = output(&pair.target, "consume t --read-committed");
    assert_eq!(read.replace("lost\n", ""), "kept\nafter\n");
}

#[test]
#[ignore = "gate, release"]
fn each_fault_of_the_source_stops_its_partition_and_keeps_the_copy() {
    let topics = ["deleted", "recreated", "outrun", "taken"];
    let mut pair = Pair::start(&topics);
    // A repartition topic, as Kafka Streams creates and purges it.
    let purged = "app-repartition";
    calls::create_topic_with(
        &mut pair.source.wire(),
        purged,
        1,
        &[("retention.ms", "-1")],
    );
    write(&pair.source, purged, &Batch::of(&["a"]));
    calls::create_topic(&mut pair.target.wire(), "taken", 1);
    for topic in topics {
        write(&pair.source, topic, &Batch::of(&["a", "b"]));
    }
    assert_has(
        &pair.create(""),
        &["topic taken: a topic of that name exists here"],
    );
    topics[..3].iter().for_each(|it| pair.await_copy(it));
    pair.await_copy(purged);
    pair.target.kill();
    let source = &pair.source;
    write(source, purged, &Batch::of(&["b"]));
    write(source, purged, &Batch::of(&["c"]));
    output(
        source,
        &format!("topic delete-records {purged} --before 2 --yes"),
    );
    topics[..2]
        .iter()
        .for_each(|it| calls::delete_topic(&mut source.wire(), it));
    calls::create_topic(&mut source.wire(), "recreated", 1);
    for topic in &topics[1..3] {
        write(source, topic, &Batch::of(&["c", "d", "e"]));
    }
    write(source, "outrun", &Batch::of(&["f"]));
    output(source, "topic delete-records outrun --before 5 --yes");
    pair.target.start_again();
    pair.await_status("stopped: deleted-0: the topic was deleted at the source");
    pair.await_status("stopped: recreated-0: the topic was deleted and created again");
    pair.await_status("stopped: outrun-0: the source has deleted offsets 2 to 4");
    pair.await_copy(purged);
    assert_eq!(pair.status()["lag"], Value::Null);
    let target = &pair.target;
    wait_until("the metric", || {
        target
            .admin_get("/metrics")
            .1
            .contains("ringmain_link_stopped_partitions{link=\"l\"} 3")
    });
    for topic in &topics[..3] {
        assert_eq!(output(target, &format!("consume {topic}")), "a\nb\n");
    }
    assert_has(
        &refusal(target, "link verify l"),
        &["differ in 3 partitions"],
    );
    assert_has(&refusal(target, "link promote l --yes"), &["is stopped"]);

    output(target, "link resume l --skip");
    pair.await_copy("outrun");
    assert_eq!(output(target, "consume outrun"), "f\n");
    for topic in ["recreated", "taken"] {
        calls::delete_topic(&mut target.wire(), topic);
    }
    ["recreated", "taken"]
        .iter()
        .for_each(|it| pair.await_copy(it));
    assert_has(&output(target, "link abort l --yes"), &["5 mirrors"]);
    assert!(!output(target, "topic list").contains("outrun"));
    assert_eq!(output(&pair.source, "consume taken"), "a\nb\n");
}

#[test]
#[ignore = "gate, release"]
fn a_skipped_gap_with_fewer_offsets_than_open_transactions_leaves_none_open() {
    skip_a_short_gap(Pair::start(&["t"]), false);
}

/// The first appends fail, since the log start of a tiered mirror moves only with the next check of retention.
#[test]
#[ignore = "gate, release"]
fn a_tiered_mirror_keeps_its_skip_until_the_records_before_the_gap_are_deleted() {
    let store = temp_dir();
    let tiering = format!(
        "{SETTINGS}\"ringmain.tier.url\" = \"file://{}/tier\"\n\
         \"remote.log.manager.task.interval.ms\" = 3000\n",
        store.path().display()
    );
    let [source, target] =
        [SETTINGS, tiering.as_str()].map(|it| Settings::default().config(it).start());
    calls::create_topic(&mut source.wire(), "t", 1);
    skip_a_short_gap(Pair { source, target }, true);
}

fn skip_a_short_gap(mut pair: Pair, is_tiered: bool) {
    begin(&pair.source, "x", "t", "deleted");
    let session = begin(&pair.source, "y", "t", "deleted");
    pair.create("");
    pair.await_copy("t");
    if is_tiered {
        output(&pair.target, "topic alter t -c remote.storage.enable=true");
    }
    pair.target.kill();
    let source = &pair.source;
    let ended = transactions::end(&mut source.wire(), 3, "y", session, true);
    assert_eq!(ended.error_code, 0);
    wait_equal("the marker", 3, || offset(source, "t", LATEST));
    write(source, "t", &Batch::of(&["kept"]));
    output(source, "topic delete-records t --before 3 --yes");
    pair.target.start_again();
    wait_equal("the stop", Some(1), || {
        pair.status()["stopped_partitions"].as_u64()
    });
    pair.await_status("the source has deleted offsets 2 to 2");
    output(&pair.target, "link resume l --skip");
    let await_record = |pair: &Pair| {
        pair.await_copy("t");
        wait_equal("the records", "kept\n".to_owned(), || {
            output(&pair.target, "consume t --read-committed")
        });
    };
    await_record(&pair);
    pair.target.kill_and_restart();
    await_record(&pair);
}

#[test]
#[ignore = "gate, release"]
fn a_transaction_that_commits_offsets_holds_up_only_the_promotion_of_their_topic() {
    let pair = Pair::start(&["first", "second"]);
    let (source, target) = (&pair.source, &pair.target);
    for topic in ["first", "second"] {
        write(source, topic, &Batch::of(&["a", "b"]));
        commit(source, "g", topic, 1);
    }
    let wire = &mut source.wire();
    transactions::find_coordinator(wire, "x");
    let session = transactions::producer(wire, "x");
    let add = AddOffsetsToTxnRequest::default()
        .with_transactional_id(transactions::transactional_id("x"))
        .with_producer_id(session.0.into())
        .with_producer_epoch(session.1)
        .with_group_id(groups::group_id("g"));
    assert_eq!(wire.call(3, &add).error_code, 0);
    let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(2);
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(calls::name("second"))
        .with_partitions(vec![partition]);
    let pending = TxnOffsetCommitRequest::default()
        .with_transactional_id(add.transactional_id)
        .with_producer_id(add.producer_id)
        .with_producer_epoch(session.1)
        .with_group_id(add.group_id)
        .with_topics(vec![topic]);
    assert_eq!(wire.call(3, &pending).topics[0].partitions[0].error_code, 0);
    pair.create("");

    let line = ["link", "promote", "l", "--yes", "--topic", "second"];
    let address = target.bootstrap();
    std::thread::scope(|scope| {
        let second = scope.spawn(|| run(&address, &line, b"").code);
        output(target, "link promote l --yes --topic first");
        pair.await_status("an open transaction has committed some of them");
        assert_eq!(transactions::end(wire, 3, "x", session, true).error_code, 0);
        assert_eq!(second.join().unwrap(), Some(0));
    });
    for (topic, expected) in [("first", 1), ("second", 2)] {
        assert_eq!(
            groups::committed(&mut target.wire(), "g", topic, 0),
            (0, expected)
        );
    }
}

#[test]
#[ignore = "gate, release"]
fn offsets_that_the_source_deletes_go_here_too_unless_the_group_has_committed_here() {
    let mut pair = Pair::start(&["t"]);
    write(&pair.source, "t", &Batch::of(&["a", "b"]));
    let names = ["deleted", "emptied", "own", "kept"];
    names.iter().for_each(|it| commit(&pair.source, it, "t", 1));
    pair.create("");
    let await_offsets = |target: &Broker, expected: [i64; 4]| {
        wait_equal("the offsets", expected.map(|it| (0, it)), || {
            names.map(|it| groups::committed(&mut target.wire(), it, "t", 0))
        });
    };
    await_offsets(&pair.target, [1; 4]);
    commit(&pair.target, "own", "t", 2);
    pair.target.kill();
    output(&pair.source, "group delete deleted own --yes");
    output(&pair.source, "group delete-offsets emptied --topic t --yes");
    pair.target.start_again();
    await_offsets(&pair.target, [-1, -1, 2, 1]);
}

#[test]
#[ignore = "gate, release"]
fn groups_in_use_here_with_other_offsets_cancel_the_promotion_of_their_topic() {
    let pair = Pair::with_default_timers(&["t", "other"]);
    let (source, target) = (&pair.source, &pair.target);
    for topic in ["t", "other"] {
        write(source, topic, &Batch::of(&["a", "b"]));
    }
    for (group, topic) in [
        ("ahead", "t"),
        ("joined", "t"),
        ("level", "t"),
        ("unrelated", "other"),
    ] {
        commit(source, group, topic, 1);
    }
    let wire = &mut target.wire();
    groups::find_coordinator(wire, "joined");
    let request = groups::join_request("joined", "", "t").with_session_timeout_ms(300_000);
    let joined = groups::join(wire, 9, request);
    assert_eq!(groups::sync(wire, &joined, "joined").error_code, 0);
    pair.create("");
    for (group, topic, offset) in [
        ("ahead", "t", 2),
        ("level", "t", 1),
        ("unrelated", "other", 2),
    ] {
        commit(target, group, topic, offset);
    }
    assert_has(
        &refusal(target, "link promote l --yes --topic t"),
        &[
            "cancelled",
            "the source's: ahead, joined;",
            "--keep-local-offsets",
        ],
    );
    assert_eq!(pair.status()["topics"][1]["state"], "copying");
}

#[test]
#[ignore = "gate, release"]
fn a_share_group_is_named_as_not_copied_and_holds_up_no_other() {
    let pair = Pair::start(&["t"]);
    let (source, target) = (&pair.source, &pair.target);
    write(source, "t", &Batch::of(&["a", "b"]));
    commit(source, "g", "t", 1);
    wait_equal("a share group", 0, || {
        let request = share::reset_request("queue", "t", &[1]);
        source.wire().call(0, &request).error_code
    });
    let note = "group queue: it is a share group";
    assert_has(&pair.create("--dry-run"), &[note, "offsets of 1 group: g"]);
    pair.create("");
    pair.await_status(note);
    pair.await_status("1 group, last copied");
    wait_equal("the offset", (0, 1), || {
        groups::committed(&mut target.wire(), "g", "t", 0)
    });
}

#[test]
#[ignore = "gate, release"]
fn a_mirror_rolls_its_segments_by_the_sources_default() {
    let pair = Pair::with_source_settings("\"log.roll.hours\" = 2");
    calls::create_topic(&mut pair.source.wire(), "t", 1);
    assert_has(&pair.create(""), &["segment.ms=7200000"]);
    assert_has(
        &output(&pair.target, "topic describe t --json"),
        &["7200000"],
    );
}

#[test]
fn a_mirror_of_a_compacted_topic_does_not_roll_for_each_segment_ms() {
    let mut pair = Pair::start(&[]);
    let settings = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "3600000"),
    ];
    calls::create_topic_with(&mut pair.source.wire(), "c", 1, &settings);
    for age in (0..10).rev() {
        let batch = Batch::keyed("key", Some(vec![1])).timestamp(batch::now_ms() - 1_000 * age);
        write(&pair.source, "c", &batch);
    }
    output(&pair.source, "topic alter c -c segment.ms=100");
    pair.create("");
    pair.await_copy("c");
    // Until a clean stop, the last segment may exist only in the commit log.
    pair.target.stop();
    let has_segment = |base: &i64| {
        pair.target
            .data_dir()
            .join(format!("c-0/{base:020}.log"))
            .exists()
    };
    assert_eq!(Vec::from_iter((0..10).filter(has_segment)), [0, 9]);
}

#[test]
#[ignore = "gate, release"]
fn alter_and_delete_print_json() {
    let pair = Pair::start(&[]);
    pair.create("");
    for line in ["link alter l --throttle 1M --json", "link delete l --json"] {
        let printed: Value = serde_json::from_str(&output(&pair.target, line)).unwrap();
        assert_eq!(printed["link"], "l", "{line}");
    }
}

#[test]
#[ignore = "gate, release"]
fn compaction_gaps_stay() {
    let pair = Pair::start(&[]);
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    calls::create_topic_with(&mut pair.source.wire(), "c", 1, &settings);
    let now = batch::now_ms();
    for (key, step) in ["a", "b", "b", "b", "c"].into_iter().zip(0..) {
        write(
            &pair.source,
            "c",
            &Batch::keyed(key, Some(vec![step])).timestamp(now - 1_000 + 10 * i64::from(step)),
        );
    }
    let offsets = |broker| {
        batches(broker, "c")
            .iter()
            .map(|it| it.0)
            .collect::<Vec<_>>()
    };
    wait_equal("the compaction", vec![0, 3, 4], || offsets(&pair.source));
    pair.create("");
    pair.await_copy("c");
    assert_eq!(batches(&pair.target, "c"), batches(&pair.source, "c"));
    output(&pair.target, "link verify l");
}

#[test]
#[ignore = "gate, release"]
fn mistakes_are_refused_with_advice_and_without_secrets() {
    let pair = Pair::start(&[]);
    let (source, own) = (pair.source.bootstrap(), pair.target.bootstrap());
    let home = crate::support::temp_dir();
    let file = home.path().join("source.properties");
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"u\" password=\"hunter2\";";
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={jaas}\n"
    );
    std::fs::write(&file, properties).unwrap();
    pair.create("");
    for (line, advice) in [
        (
            format!("link create a --source {own}"),
            "this cluster's own id",
        ),
        (
            format!("link create a/b --source {source}"),
            "no name for a link",
        ),
        (format!("link create l --source {source}"), "exists already"),
        (
            format!("link create a --source {source} --topic *"),
            "regular expression",
        ),
        (
            format!("link create a --source {source} --acls"),
            "no authorizer",
        ),
        (
            format!("link create a --source {source} -r 3"),
            "from 1 to 1",
        ),
        (
            format!(
                "link create a --source {source} --command-config {}",
                file.display()
            ),
            "expects no SASL",
        ),
        (
            format!(
                "link create a --source {source} --target-config {}",
                file.display()
            ),
            "expects no SASL",
        ),
        ("link create a --source nowhere".to_owned(), "HOST:PORT"),
        ("link alter l --acls".to_owned(), "no authorizer"),
        ("link status other".to_owned(), "the links are: l"),
        ("link promote l".to_owned(), "give --yes"),
        ("link promote l --topic t".to_owned(), "has no topic `t`"),
    ] {
        let message = refusal(&pair.target, &line);
        assert!(
            message.contains(advice) && !message.contains("hunter2"),
            "{line}: {message}"
        );
    }
    assert!(!pair.target.stderr().contains("hunter2"));
}
