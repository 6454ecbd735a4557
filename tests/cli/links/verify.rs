//! `link verify` tells compaction and retention from loss. librdkafka writes the records.

use std::sync::atomic::{AtomicBool, Ordering};

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use super::*;
use crate::clients;
use crate::runner::TIMEOUT;

const VERIFY: &str = "link verify l";
const SAME: &str = "the same on both sides";
/// Two such values do not fit one segment.
const LARGE_BYTES: usize = 600_000;
const COMPACT_NOW: &str = "topic alter t -c min.compaction.lag.ms=0 -c segment.ms=100";

/// The topic `t` has small segments, and is not compacted before [`COMPACT_NOW`].
fn create(pair: &Pair, policy: &str) {
    let settings = [
        ("cleanup.policy", policy),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0"),
        ("min.compaction.lag.ms", "3600000"),
    ];
    calls::create_topic_with(&mut pair.source.wire(), "t", 1, &settings);
    pair.create("");
}

fn producer(broker: &Broker, settings: &[(&str, &str)]) -> BaseProducer {
    let mut config = clients::config(&broker.bootstrap());
    for (name, value) in settings {
        config.set(*name, *value);
    }
    config.create().unwrap()
}

/// Each letter is a key. A capital is the tombstone of its small letter.
fn send(producer: &BaseProducer, keys: &str, value_bytes: usize) {
    let value = vec![b'v'; value_bytes];
    for letter in keys.bytes() {
        let key = [letter.to_ascii_lowercase()];
        let mut record = BaseRecord::<[u8], [u8]>::to("t").key(&key);
        record.payload = letter.is_ascii_lowercase().then_some(&value[..]);
        producer.send(record).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}

fn record_count(broker: &Broker) -> usize {
    let all = calls::fetch_all(&mut broker.wire(), "t", 0, 0);
    all.iter().map(|it| it.records.len()).sum()
}

fn remove_segment(broker: &mut Broker, base: i64) {
    broker.stop();
    std::fs::remove_file(broker.data_dir().join(format!("t-0/{base:020}.log"))).unwrap();
    broker.start_again();
}

fn salvage(broker: &mut Broker) {
    let (address, data) = (broker.bootstrap(), broker.data_dir().display().to_string());
    broker.stop();
    let ended = run(&address, &["log", "salvage", "--yes", &data], b"");
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    broker.start_again();
}

fn side(pair: &mut Pair, is_source: bool) -> &mut Broker {
    match is_source {
        true => &mut pair.source,
        false => &mut pair.target,
    }
}

#[test]
#[ignore = "gate, release"]
fn a_lost_segment_of_a_compacted_topic_fails_on_either_side() {
    for (is_source, name) in [(false, "this copy"), (true, "the source")] {
        let mut pair = Pair::start(&[]);
        create(&pair, "compact");
        send(&producer(&pair.source, &[]), "abcad", LARGE_BYTES);
        pair.await_copy("t");
        assert_has(&output(&pair.target, VERIFY), &[SAME]);

        remove_segment(side(&mut pair, is_source), 2);
        let unreadable = format!("t-0: {name} cannot be read at offset 2");
        assert_has(&refusal(&pair.target, VERIFY), &[&unreadable, "missing"]);

        let lost = format!("t-0: {name} lacks at least 1 record that");
        let lost = [lost.as_str(), "from offset 2 on"];
        let broker = side(&mut pair, is_source);
        output(broker, "topic accept-loss t -p 0 --offsets 2-2 --yes");
        wait_for("the accepted loss", || {
            let said = refusal(&pair.target, VERIFY);
            (!said.contains(&unreadable)).then_some(()).ok_or(said)
        });
        assert_has(&refusal(&pair.target, VERIFY), &lost);

        salvage(side(&mut pair, is_source));
        assert_has(&refusal(&pair.target, VERIFY), &lost);
    }
}

#[test]
#[ignore = "gate, release"]
fn compaction_on_one_side_is_no_loss() {
    for is_source in [false, true] {
        let [source, target] = [is_source, !is_source].map(|compacts| {
            let settings = format!("{SETTINGS}\"log.cleaner.enable\" = {compacts}\n");
            Settings::default().config(&settings).start()
        });
        let mut pair = Pair { source, target };
        create(&pair, "compact");
        let plain = producer(&pair.source, &[("compression.type", "lz4")]);
        let writer = producer(&pair.source, &[("transactional.id", "x")]);
        writer.init_transactions(TIMEOUT).unwrap();
        send(&plain, "abcdea", 100);
        for (keys, commits) in [("bf", true), ("cg", false), ("f", true)] {
            writer.begin_transaction().unwrap();
            send(&writer, keys, 100);
            match commits {
                true => writer.commit_transaction(TIMEOUT).unwrap(),
                false => writer.abort_transaction(TIMEOUT).unwrap(),
            }
        }
        wait_equal("the markers", 14, || offset(&pair.source, "t", LATEST));
        send(&plain, "Dh", 100);
        pair.await_copy("t");
        output(
            &pair.source,
            &format!("{COMPACT_NOW} -c delete.retention.ms=100"),
        );
        // The tombstone has expired. What remains is c, e, a, b, f and h, and at most the markers.
        let compacted = side(&mut pair, is_source);
        wait_equal("the compaction", "c e a b f h".to_owned(), || {
            let read = output(compacted, "consume t --json");
            let records = read.lines().map(|it| serde_json::from_str(it).unwrap());
            let keys = records.map(|it: Value| it["key"].as_str().unwrap().to_owned());
            Vec::from_iter(keys).join(" ")
        });
        assert_eq!(record_count(side(&mut pair, !is_source)), 16);
        assert_has(&output(&pair.target, VERIFY), &[SAME, "compacted"]);
    }
}

#[test]
#[ignore = "gate, release"]
fn compaction_of_both_sides_during_the_comparison_is_no_loss() {
    let pair = Pair::start(&[]);
    create(&pair, "compact");
    output(&pair.source, COMPACT_NOW);
    let (writer, has_ended) = (producer(&pair.source, &[]), AtomicBool::new(false));
    let failure = std::thread::scope(|scope| {
        scope.spawn(|| {
            for keys in ["abcdefgh", "aBcb", "iHa"].iter().cycle() {
                send(&writer, keys, 2_000);
                std::thread::sleep(Duration::from_millis(10));
                if has_ended.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        let mut runs = (0..20).map(|_| ask(&pair.target, VERIFY));
        let failure = runs.find(|it| it.code != Some(0));
        has_ended.store(true, Ordering::Relaxed);
        failure.map(|it| format!("{}{}", it.text(), it.stderr))
    });
    assert_eq!(failure, None);
}

#[test]
#[ignore = "gate, release"]
fn keys_that_are_replaced_or_deleted_after_the_promotion_are_no_loss() {
    let pair = Pair::start(&[]);
    let target = &pair.target;
    create(&pair, "compact");
    send(&producer(&pair.source, &[]), "abc", 100);
    output(target, "link promote l --yes");
    send(&producer(target, &[]), "aBd", 100);
    output(target, COMPACT_NOW);
    wait_equal("the compaction", 4, || record_count(target));
    let said = output(target, VERIFY);
    assert!(said.contains(SAME) && !said.contains("undecided"), "{said}");

    let pair = Pair::start(&[]);
    let target = &pair.target;
    create(&pair, "compact");
    send(&producer(&pair.source, &[]), "abc", 100);
    output(target, "link promote l --yes");
    send(&producer(target, &[]), "aBd", 100);
    output(target, &format!("{COMPACT_NOW} -c delete.retention.ms=100"));
    wait_equal("the tombstone's end", 3, || record_count(target));
    assert_has(&output(target, VERIFY), &[SAME, "undecided", ": 1 record"]);
}

#[test]
#[ignore = "gate, release"]
fn records_that_were_deleted_here_fail_unless_retention_explains_them() {
    let pair = Pair::start(&[]);
    let (source, target) = (&pair.source, &pair.target);
    create(&pair, "delete");
    let writer = producer(source, &[]);
    for age_hours in [50, 48, 0, 0] {
        let record = BaseRecord::<(), _>::to("t").payload("v");
        let record = record.timestamp(batch::now_ms() - age_hours * 3_600_000);
        writer.send(record).unwrap();
        writer.flush(TIMEOUT).unwrap();
    }
    output(target, "link promote l --yes");
    output(source, "topic delete-records t --before 1 --yes");
    assert_has(
        &output(target, VERIFY),
        &[SAME, "only this copy still has them: up to 1 record"],
    );

    output(target, "topic delete-records t --before 2 --yes");
    let lacks = |offset| {
        format!("t-0: this copy lacks records that the source has, from offset {offset} on")
    };
    assert_has(&refusal(target, VERIFY), &[&lacks(1)]);
    output(target, "topic alter t -c retention.ms=86400000");
    assert_has(
        &output(target, VERIFY),
        &[SAME, "only the source still has them: up to 1 record"],
    );
    output(target, "topic delete-records t --before 3 --yes");
    assert_has(&refusal(target, VERIFY), &[&lacks(2)]);
    output(target, "topic alter t -c retention.bytes=1000000");
    assert_has(&refusal(target, VERIFY), &[&lacks(2)]);
    output(target, "topic alter t -c retention.bytes=1");
    assert_has(&output(target, VERIFY), &[SAME]);
}

/// The source's quota makes the comparison take several steps.
#[test]
#[ignore = "gate, release"]
fn a_loss_is_remembered_from_one_step_to_the_next() {
    let mut pair = Pair::start(&[]);
    create(&pair, "compact");
    send(&producer(&pair.source, &[]), "abcdefghijkl", LARGE_BYTES);
    output(&pair.target, "link promote l --yes");
    remove_segment(&mut pair.target, 1);
    salvage(&mut pair.target);
    let quota = "quota set --client-id ringmain-link --consumer-byte-rate 1000000";
    output(&pair.source, quota);
    let started = Instant::now();
    let said = ask(&pair.target, "link verify l --json");
    assert!(started.elapsed() > Duration::from_secs(2));
    let partition = &serde_json::from_str::<Value>(said.text()).unwrap()["partitions"][0];
    assert_has(&partition["difference"].to_string(), &["from offset 1 on"]);
    assert_eq!((&partition["batches"], said.code), (&11.into(), Some(1)));
}
