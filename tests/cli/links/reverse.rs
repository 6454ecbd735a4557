//! `link reverse` between single nodes. The cluster suite has the drill, kills, replicas and tiered topics.

use std::io::{BufRead, BufReader, Write};

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};
use serde_json::json;

use super::*;
use crate::support::reserve_port;
use crate::{clients, runner};

const REVERSE: &str = "link reverse l --yes";
const WAIT: Duration = Duration::from_secs(60);

fn json_of(broker: &Broker, line: &str) -> Value {
    serde_json::from_str(&output(broker, &format!("{line} --json"))).unwrap()
}

/// Writes `key=value` records with librdkafka, each as a batch. Returns the errors.
fn try_send(broker: &Broker, topic: &str, records: &[&str]) -> Vec<String> {
    let deliveries = clients::Deliveries::default();
    let producer = clients::producer(&clients::config(&broker.bootstrap()), &deliveries);
    for record in records {
        let (key, value) = record.split_once('=').unwrap_or((record, record));
        let record = BaseRecord::with_opaque_to(topic, Box::new(0)).partition(0);
        clients::send(
            &producer,
            record.key(key.as_bytes()).payload(value.as_bytes()),
        );
        producer.flush(WAIT).unwrap();
    }
    deliveries.with(|it| it.failed.iter().map(|it| it.1.clone()).collect())
}

fn send(broker: &Broker, topic: &str, records: &[&str]) {
    assert_eq!(try_send(broker, topic, records), [""; 0]);
}

/// Asserts that librdkafka reads these committed values from offset 0 on.
#[track_caller]
fn assert_values(broker: &Broker, topic: &str, expected: &[&str]) {
    let (consumer, mut values) = (clients::consumer(&broker.bootstrap(), topic, 1), Vec::new());
    clients::consume(&consumer, expected.len(), WAIT, |it| {
        values.push(String::from_utf8_lossy(it.payload().unwrap()).into_owned());
    });
    assert_eq!(values, expected);
    let read = output(broker, &format!("consume {topic} --read-committed"));
    assert_eq!(read.lines().count(), expected.len(), "{read}");
}

impl Pair {
    /// Links the pair, and promotes the target once it has `topic`.
    fn promote(&self, options: &str, topic: &str) {
        self.create(options);
        self.await_copy(topic);
        output(&self.target, "link promote l --yes");
    }

    fn kept_in(&self, done: &Value) -> String {
        done["topics"][0]["kept_in"].as_str().unwrap().to_owned()
    }
}

#[test]
#[ignore = "gate, release"]
fn topics_become_mirrors_in_place_and_uncopied_records_are_kept() {
    let (pair, third) = (Pair::start(&["t", "u", "left-out"]), Broker::start());
    let (source, target) = (&pair.source, &pair.target);
    output(source, "topic alter t --config flush.messages=7");
    send(source, "t", &["copied"]);
    send(source, "left-out", &["own"]);
    pair.create("--exclude-topic left-.* --group billing --throttle 5M");
    assert_has(&refusal(target, REVERSE), &["is not promoted"]);
    output(target, "link promote l --yes");
    send(target, "t", &["new"]);
    send(source, "t", &["late", "later"]);
    let id = calls::describe_topic(&mut source.wire(), "t").topic_id;

    output(source, "topic alter u --partitions 2");
    for (options, reason) in [
        (
            format!("--source {}", target.bootstrap()),
            "not the link's source",
        ),
        (
            format!("--link-source {}", source.bootstrap()),
            "cannot copy from this cluster",
        ),
        (
            format!("--link-source {}", third.bootstrap()),
            "it reaches cluster",
        ),
        (
            "--dry-run".to_owned(),
            "u has 2 partitions at the source and 1 here",
        ),
    ] {
        assert_has(&refusal(target, &format!("{REVERSE} {options}")), &[reason]);
    }
    output(target, "topic alter u --partitions 3");
    assert_has(&refusal(target, "link reverse l"), &["give --yes"]);
    assert_has(
        &output(target, "link reverse l --dry-run"),
        &["only the source has them: 2 records"],
    );
    assert_has(&output(source, "link status"), &["no links"]);

    let done = output(target, REVERSE);
    assert_values(source, "t", &["copied", "new"]);
    assert_eq!(calls::describe_topic(&mut source.wire(), "t").topic_id, id);
    assert_has(&try_send(source, "t", &["no"])[0], &["Policy"]);
    send(source, "left-out", &["more"]);
    assert_has(
        &json_of(source, "topic describe t").to_string(),
        &["flush.messages", "\"7\""],
    );
    assert_has(&output(target, "link status"), &["no links"]);
    let status = json_of(source, "link status l");
    assert_eq!(
        status["topics"][1]["partitions"].as_array().unwrap().len(),
        3
    );
    assert_eq!(status["excluded_topics"], json!(["left-.*"]));
    assert_eq!(status["scope"]["groups"]["include"], json!(["billing"]));
    assert_eq!(status["throttle_bytes_per_second"], 5 << 20);
    assert_has(
        &refusal(source, "link abort l --yes"),
        &["may be the only copy"],
    );

    // The printed commands replay the kept records.
    let replay = done
        .split('`')
        .find(|it| it.starts_with("ringmain consume"));
    let (read, write) = replay.unwrap().split_once(" | ").unwrap();
    let records = output(target, read.strip_prefix("ringmain ").unwrap());
    assert_has(
        &records,
        &["ringmain.origin.topic", "ringmain.origin.offset"],
    );
    let words = Vec::from_iter(write.split(' ').skip(1));
    assert_eq!(
        run(&target.bootstrap(), &words, records.as_bytes()).code,
        Some(0)
    );
    assert_values(source, "t", &["copied", "new", "late", "later"]);
    output(source, "link verify l");
}

#[test]
#[ignore = "gate, release"]
fn the_clusters_can_change_roles_again_and_again() {
    let mut pair = Pair::start(&["t"]);
    let mut values = vec!["0".to_owned()];
    send(&pair.source, "t", &["0"]);
    pair.create("");
    for round in 1..=4 {
        pair.await_copy("t");
        output(&pair.target, "link failover l --yes");
        send(&pair.source, "t", &["uncopied"]);
        values.push(round.to_string());
        transact(&pair.target, "x", "t", &values[round], true);
        let done = json_of(&pair.target, REVERSE);
        assert_values(&pair.source, &pair.kept_in(&done), &["uncopied"]);
        output(
            &pair.source,
            &format!("topic delete {}", pair.kept_in(&done)),
        );
        pair.source.kill_and_restart();
        assert_values(
            &pair.source,
            "t",
            &Vec::from_iter(values.iter().map(String::as_str)),
        );
        std::mem::swap(&mut pair.source, &mut pair.target);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_record_that_arrives_during_the_question_is_kept() {
    let pair = Pair::start(&["t"]);
    pair.promote("", "t");
    let mut command = runner::terminal_command(&pair.target.bootstrap(), "link reverse l");
    let mut child = command.spawn().unwrap();
    let (mut terminal, mut question) = (BufReader::new(child.stdout.take().unwrap()), Vec::new());
    terminal.read_until(b'?', &mut question).unwrap();
    assert_has(
        &String::from_utf8_lossy(&question),
        &["Make 1 topic", "no records"],
    );

    send(&pair.source, "t", &["late"]);
    child.stdin.as_mut().unwrap().write_all(b"y\n").unwrap();
    let rest = runner::read_to_end(terminal);
    assert_eq!(runner::wait(&mut child, "link reverse"), Some(0));
    assert_has(
        &String::from_utf8(rest.join().unwrap()).unwrap(),
        &["1 record"],
    );
    let status = json_of(&pair.source, "link status l");
    let kept = status["topics"][0]["uncopied_topic"].as_str().unwrap();
    assert_values(&pair.source, kept, &["late"]);
}

#[test]
#[ignore = "gate, release"]
fn an_unfinished_reversal_can_be_given_up_and_records_can_be_discarded() {
    let pair = Pair::start(&["t"]);
    let (source, target) = (&pair.source, &pair.target);
    pair.promote("", "t");
    let session = begin(source, "x", "t", "open");
    let words = Vec::from_iter(REVERSE.split(' '));
    let mut child = runner::command(&target.bootstrap(), &words)
        .spawn()
        .unwrap();
    wait_until("the fence", || {
        ask(source, "link status l")
            .text()
            .contains("link l: fenced")
    });
    child.kill().unwrap();
    child.wait().unwrap();
    assert_has(&try_send(source, "t", &["no"])[0], &["Policy"]);
    assert_has(&refusal(source, "link promote l --yes"), &["has fenced it"]);
    output(source, "link abort l");
    assert_eq!(
        transactions::end(&mut source.wire(), 3, "x", session, true).error_code,
        0
    );
    send(source, "t", &["again"]);
    assert_values(source, "t", &["open", "again"]);

    assert_has(
        &output(target, &format!("{REVERSE} --discard-uncopied")),
        &["DISCARDED"],
    );
    send(target, "t", &["new"]);
    assert_values(source, "t", &["new"]);
    assert!(!output(source, "topic list").contains("uncopied"));
}

#[test]
#[ignore = "gate, release"]
fn records_that_the_standby_has_deleted_stay_until_the_topics_own_retention_ends() {
    let settings = format!("{SETTINGS}\"log.retention.check.interval.ms\" = 100\n");
    let mut pair = Pair::start_with(&settings, &[]);
    calls::create_topic_with(&mut pair.source.wire(), "t", 1, &[("segment.ms", "1")]);
    let hours_ago = |hours: i64| batch::now_ms() - hours * 3_600_000;
    for (value, hours) in [("older", 48), ("old", 1)] {
        write(
            &pair.source,
            "t",
            &Batch::of(&[value]).timestamp(hours_ago(hours)),
        );
    }
    pair.promote("", "t");
    send(&pair.target, "t", &["deleted", "new"]);
    output(&pair.target, "topic delete-records t --before 3 --yes");
    output(&pair.target, REVERSE);
    assert_values(&pair.source, "t", &["older", "old", "new"]);
    pair.source.kill_and_restart();
    send(&pair.target, "t", &["newer"]);
    assert_values(&pair.source, "t", &["older", "old", "new", "newer"]);

    output(&pair.target, "topic alter t --config retention.ms=86400000");
    wait_equal("the retention", 1, || offset(&pair.source, "t", EARLIEST));
    output(&pair.target, "topic delete-records t --before 4 --yes");
    wait_equal("a later deletion", 4, || {
        offset(&pair.source, "t", EARLIEST)
    });
}

/// The compacted topic `c` has `a=1` and `b=1` on both sides, and the link is promoted.
fn compacted() -> Pair {
    let pair = Pair::start(&[]);
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    calls::create_topic_with(&mut pair.source.wire(), "c", 1, &settings);
    send(&pair.source, "c", &["a=a1", "b=b1"]);
    pair.promote("", "c");
    pair
}

fn compact_away(broker: &Broker, offset: i64) {
    wait_until("the compaction", || {
        send(broker, "c", &["filler"]);
        batches(broker, "c").iter().all(|it| it.0 != offset)
    });
}

#[test]
#[ignore = "gate, release"]
fn the_shared_offset_is_proved_after_the_standby_has_compacted_its_batch() {
    let pair = compacted();
    send(&pair.target, "c", &["a=a2", "b=b2"]);
    compact_away(&pair.target, 1);
    let done = json_of(&pair.target, REVERSE);
    assert_eq!(done["topics"][0]["resumes_at"], json!([2]));
    assert_eq!(done["topics"][0]["uncopied_records"], 0);
    wait_until("the copy", || {
        output(&pair.source, "consume c").contains("a2\nb2\n")
    });
}

#[test]
#[ignore = "gate, release"]
fn a_topic_that_was_compacted_with_uncopied_records_is_refused_or_copied_anew() {
    let pair = compacted();
    let (source, target) = (&pair.source, &pair.target);
    send(source, "c", &["a=uncopied"]);
    compact_away(source, 0);
    assert_has(
        &refusal(target, REVERSE),
        &["its compaction has used records", "--recopy c"],
    );
    assert_has(&output(source, "link status"), &["no links"]);
    let done = json_of(target, &format!("{REVERSE} --recopy c"));
    assert_eq!(done["topics"][0]["may_include_copied"], true);
    assert_values(source, "c", &["a1", "b1"]);
    let kept = output(source, &format!("consume {}", pair.kept_in(&done)));
    assert!(kept.starts_with("b1\nuncopied\n"), "{kept}");
}

#[test]
#[ignore = "gate, release"]
fn a_topic_of_the_same_name_that_was_never_copied_is_refused_or_left_out() {
    let pair = Pair::start(&["t"]);
    pair.promote("", "t");
    for (broker, value) in [(&pair.source, "theirs"), (&pair.target, "ours")] {
        calls::create_topic(&mut broker.wire(), "twin", 1);
        send(broker, "twin", &[value]);
    }
    assert_has(
        &refusal(&pair.target, REVERSE),
        &["twin-0", "has never copied it"],
    );
    calls::create_topic(&mut pair.source.wire(), "lone", 1);
    let done = output(&pair.target, &format!("{REVERSE} --exclude-topic twin"));
    assert_has(&done, &["topic lone: only the source has it"]);
    assert_values(&pair.source, "twin", &["theirs"]);
}

#[test]
#[ignore = "gate, release"]
fn groups_acls_and_quotas_follow_the_cluster_that_was_in_use() {
    let pair = acls::authorizing();
    let (source, target) = (&pair.source, &pair.target);
    calls::create_topic(&mut source.wire(), "t", 1);
    send(source, "t", &["a", "b"]);
    commit(source, "g", "t", 1);
    output(
        source,
        "acl add --allow User:revoked --operation read --topic x",
    );
    output(
        source,
        "quota set --user changed --producer-byte-rate 111111",
    );
    pair.promote("--acls --quotas", "t");
    send(source, "t", &["c", "d"]);
    commit(source, "g", "t", 4);
    commit(source, "local", "t", 4);
    send(target, "t", &["x", "y", "z"]);
    commit(target, "g", "t", 3);
    output(target, "acl remove --principal User:revoked --yes");
    output(
        target,
        "acl add --allow User:granted --operation read --topic x",
    );
    output(
        target,
        "quota set --user changed --producer-byte-rate 222222",
    );

    let wire = &mut source.wire();
    let member = groups::sole_member(wire, "running", "t");
    let membership = (member.generation_id, &*member.member_id);
    assert_eq!(groups::commit(wire, "running", membership, "t", (0, 4)), 0);
    assert_has(
        &refusal(target, REVERSE),
        &["group running still consumes t"],
    );
    let leave = kafka_protocol::messages::LeaveGroupRequest::default()
        .with_group_id(groups::group_id("running"))
        .with_member_id(member.member_id.clone());
    assert_eq!(wire.call(1, &leave).error_code, 0);

    let notes = [
        "group g has read further at the source, to offset 4",
        "group local has an offset",
    ];
    assert_has(&output(target, REVERSE), &notes);
    for (group, expected) in [("g", 3), ("local", 2)] {
        wait_equal(group, (0, expected), || {
            groups::committed(wire, group, "t", 0)
        });
    }
    let acls = output(source, "acl list");
    assert!(
        acls.contains("User:granted") && !acls.contains("User:revoked"),
        "{acls}"
    );
    assert_has(&output(source, "quota list --json"), &["222222"]);
    output(source, "link promote l --yes");
}

#[test]
#[ignore = "gate, release"]
fn running_schema_registries_follow_the_cluster_that_was_in_use() {
    let ports = [reserve_port(), reserve_port()];
    let [source, target] = [0, 1].map(|at| {
        let listen = format!(
            "\"ringmain.schema.registry.listen\" = \"{}\"\n",
            ports[at].1
        );
        Settings::default()
            .config(&format!("{SETTINGS}{listen}"))
            .start()
    });
    let pair = Pair { source, target };
    let schema = |at: usize, line: &str, input: &[u8]| {
        let line = format!("schema {line} --registry http://{}", ports[at].1);
        run(
            &pair.source.bootstrap(),
            &Vec::from_iter(line.split(' ')),
            input,
        )
    };
    let register = |at, subject: &str, text: &str| {
        schema(
            at,
            &format!("register {subject} --type avro"),
            text.as_bytes(),
        )
        .code
    };
    assert_eq!(register(0, "shared", "\"int\""), Some(0));
    pair.promote("", "_schemas");
    assert_eq!(register(0, "uncopied", "\"long\""), Some(0));
    assert_eq!(register(1, "current", "\"string\""), Some(0));

    assert_has(
        &output(&pair.target, REVERSE),
        &["list the schemas of _schemas"],
    );
    wait_for("the old primary's registry", || {
        let listed = schema(0, "list", b"").text().to_owned();
        let has = ["shared", "current", "uncopied"].map(|it| listed.contains(it));
        (has == [true, true, false]).then_some(()).ok_or(listed)
    });
    assert_ne!(register(0, "refused", "\"float\""), Some(0));
    output(&pair.source, "link promote l --yes");
    assert_eq!(register(0, "later", "\"float\""), Some(0));
}

#[test]
#[ignore = "gate, release"]
fn transaction_markers_are_not_reported_as_records() {
    let pair = Pair::start(&["t"]);
    transact(&pair.source, "x", "t", "one", true);
    wait_equal("the marker", 2, || offset(&pair.source, "t", LATEST));
    assert_has(&pair.create(""), &["up to 2 records"]);
    pair.await_copy("t");
    let json = |line| serde_json::from_str::<Value>(&output(&pair.target, line)).unwrap();
    assert_eq!(json("link verify l --json")["partitions"][0]["records"], 1);
    assert_eq!(json("bench consume --topic t --json")["records"], 1);
    let mut source = pair.source;
    source.stop();
    let line = format!("log verify {}", source.data_dir().join("t-0").display());
    assert_has(&output(&pair.target, &line), &[" 1 record,"]);
}

#[test]
#[ignore = "gate, release"]
fn a_producer_that_followed_the_clients_goes_on_at_the_old_primary() {
    let pair = Pair::start(&["t"]);
    let response = calls::init_producer_id(&mut pair.source.wire(), 4);
    let (id, epoch) = (response.producer_id.0, response.producer_epoch);
    let batch = |sequence| Batch::of(&["v"]).producer(id, epoch, sequence);
    write(&pair.source, "t", &batch(0));
    pair.promote("", "t");
    write(&pair.target, "t", &batch(1));
    output(&pair.target, REVERSE);
    output(&pair.source, "link promote l --yes");
    assert_eq!(write(&pair.source, "t", &batch(2)), 2);
}
