//! `consume` with several topics, and as the source of a copy.

use std::io::{BufRead, BufReader};

use crate::runner::{command, read_to_end, run, wait};
use crate::support::batch::Batch;
use crate::support::calls::{create_topic, produce_ok, produce_request};
use crate::support::groups::committed;
use crate::support::{Broker, Settings, foreign_bootstrap, transactions, unique_topic, wait_until};

#[test]
#[ignore = "gate, release"]
fn several_topics_are_read_alone_and_in_a_group() {
    let broker = match foreign_bootstrap() {
        Some(_) => Broker::start(),
        None => Settings::default()
            .config("group.initial.rebalance.delay.ms = 0\n")
            .start(),
    };
    let (at, mut wire) = (broker.bootstrap(), broker.wire());
    let [a, b, group] = ["a", "b", "group"].map(unique_topic);
    create_topic(&mut wire, &a, 1);
    create_topic(&mut wire, &b, 2);
    run(&at, &["produce", &a], b"1\n2\n3\n").ok();
    run(&at, &["produce", &b, "-p", "0"], b"4\n").ok();
    run(&at, &["produce", &b, "-p", "1"], b"5\n").ok();
    let read = |words: &[&str]| {
        let words = [&["consume", "--format", "{topic}:{value}"], words].concat();
        let text = run(&at, &words, b"")
            .ok()
            .text()
            .replace(&a, "a")
            .replace(&b, "b");
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        lines.join(" ")
    };
    let all = "a:1 a:2 a:3 b:4 b:5";
    assert_eq!(read(&[&a, &b, &a]), all);
    assert_eq!(read(&[&format!("{a},{b}"), "--follow", "-n", "5"]), all);
    assert_eq!(read(&[&a, &b, "-p", "0", "--from", "-1"]), "a:3 b:4");

    assert_eq!(read(&[&a, &b, "--group", &group]), all);
    let offsets =
        [(&a, 0), (&b, 0), (&b, 1)].map(|(topic, it)| committed(&mut wire, &group, topic, it).1);
    assert_eq!(offsets, [3, 1, 1]);
    run(&at, &["produce", &b, "-p", "0"], b"6\n").ok();
    assert_eq!(read(&[&b, &a, "--group", &group]), "b:6");

    let table: [(&[&str], String); 3] = [
        (&["absent"], "there is no topic `absent`".to_owned()),
        (&[&b, "-p", "1"], format!("`{a}` has no partition 1")),
        (&[&b, "--from", "3"], format!("partition 0 of `{b}`")),
    ];
    for (words, reason) in table {
        let ended = run(&at, &[&["consume", &a], words].concat(), b"");
        assert_eq!((ended.code, ended.text()), (Some(1), ""), "{words:?}");
        assert!(ended.stderr.contains(&reason), "{}", ended.stderr);
    }
}

#[test]
#[ignore = "gate"]
fn following_a_topic_includes_the_partitions_that_are_added() {
    let broker = Broker::start_without_join_delay();
    let at = broker.bootstrap();
    for in_group in [false, true] {
        let topic = unique_topic("growing");
        create_topic(&mut broker.wire(), &topic, 1);
        run(&at, &["produce", &topic], b"old\n").ok();
        let mut follow = command(&at, &["consume", &topic, "--follow", "-n", "2"]);
        if in_group {
            follow.args(["--group", &topic]);
        }
        let mut child = follow.spawn().unwrap();
        let (mut stdout, mut first) = (BufReader::new(child.stdout.take().unwrap()), String::new());
        stdout.read_line(&mut first).unwrap();
        assert_eq!(first, "old\n");
        let rest = read_to_end(stdout);
        run(&at, &["topic", "alter", &topic, "-p", "2"], b"").ok();
        run(&at, &["produce", &topic, "-p", "1"], b"new\n").ok();
        assert_eq!(wait(&mut child, "consume"), Some(0));
        assert_eq!(rest.join().unwrap(), b"new\n");
    }
}

#[test]
fn a_copy_leaves_out_aborted_records_or_is_refused() {
    const TRANSACTIONAL: i16 = 1 << 4;
    let broker = Broker::start();
    let (at, wire) = (broker.bootstrap(), &mut broker.wire());
    let [source, copy, id] = ["source", "copy", "writer"].map(unique_topic);
    create_topic(wire, &source, 1);
    create_topic(wire, &copy, 1);
    transactions::find_coordinator(wire, &id);
    let session = transactions::producer(wire, &id);
    assert_eq!(transactions::add(wire, &id, session, &source, &[0]), 0);
    for sequence in [0, 1] {
        let mut batch = Batch::of(&["aborted"]).producer(session.0, session.1, sequence);
        batch.attributes |= TRANSACTIONAL;
        let request = produce_request(&source, 0, -1, batch.build())
            .with_transactional_id(Some(transactions::transactional_id(&id)));
        wire.call(9, &request);
    }
    assert_eq!(
        transactions::end(wire, 3, &id, session, false).error_code,
        0
    );
    produce_ok(wire, &source, 0, Batch::of(&["kept"]).build());

    let all = run(&at, &["consume", &source, "--json"], b"");
    assert_eq!((all.code, all.text().lines().count()), (Some(0), 3));
    assert_eq!(all.stderr.matches("--read-committed").count(), 1);
    let is_marked = |line: &str| line.contains(r#""maybe_aborted":true"#);
    assert_eq!(
        Vec::from_iter(all.text().lines().map(is_marked)),
        [true, true, false]
    );
    let refused = run(&at, &["produce", &copy, "--json"], &all.stdout);
    assert_eq!(refused.code, Some(1));
    assert!(
        refused.stderr.contains("--read-committed"),
        "{}",
        refused.stderr
    );
    assert_eq!(
        run(&at, &["consume", &source], b"").ok().text(),
        "aborted\naborted\nkept\n"
    );

    let committed = || {
        run(
            &at,
            &["consume", &source, "--read-committed", "--json"],
            b"",
        )
        .ok()
    };
    wait_until("the abort", || committed().text().contains("kept"));
    run(&at, &["produce", &copy, "--json"], &committed().stdout).ok();
    assert_eq!(run(&at, &["consume", &copy], b"").ok().text(), "kept\n");
}
