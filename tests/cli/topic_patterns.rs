//! `--regex` in `topic list`, `topic describe`, `topic analyze` and `consume`.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::sync::mpsc::channel;
use std::thread;

use crate::runner::{TIMEOUT, command, read_to_end, run, wait};
use crate::support::batch::Batch;
use crate::support::calls::{create_topic, delete_topic, produce_ok};
use crate::support::groups::{committed, find_coordinator};
use crate::support::{Broker, Settings, unique_topic};

#[test]
#[ignore = "gate, release"]
fn patterns_select_whole_names() {
    let broker = Settings::default().start();
    let (at, wire) = (broker.bootstrap(), &mut broker.wire());
    for topic in ["orders", "orders.eu", "old-orders"] {
        create_topic(wire, topic, 1);
        run(&at, &["produce", topic], b"x\n").ok();
    }
    find_coordinator(wire, "group");
    let ask = |line: &str| run(&at, &line.split(' ').collect::<Vec<_>>(), b"");
    let table = [
        ("orders.*", "-r", "orders\norders.eu\n"),
        ("orders", "-r", "orders\n"),
        ("old.*,.*eu", "-r", "old-orders\norders.eu\n"),
        ("[a-z]{1,6}", "-r", "orders\n"),
        (".*s", "-r", "old-orders\norders\n"),
        ("_.*offsets", "-r --internal", "__consumer_offsets\n"),
        ("absent.*", "-r", ""),
    ];
    for (pattern, options, names) in table {
        let ended = ask(&format!("topic list --names {options} {pattern}"));
        assert_eq!(ended.ok().text(), names, "{pattern}");
    }
    for (verb, key) in [("describe", "name"), ("analyze", "topic")] {
        let found = ask(&format!("topic {verb} --json -r orders.*")).ok().json();
        let names: Vec<_> = (found.as_array().unwrap().iter())
            .map(|it| &it[key])
            .collect();
        assert_eq!(names, ["orders", "orders.eu"]);
    }
    assert!(ask("topic describe --json -r orders").json().is_array());
    let listed = ask("topic describe --json orders,orders.eu");
    assert_eq!((listed.code, listed.text()), (Some(1), ""));
    let read = ask("consume -r o.{1,5} .*eu --format {topic}").ok();
    let mut topics: Vec<_> = read.text().lines().collect();
    topics.sort_unstable();
    assert_eq!(topics, ["orders", "orders.eu"]);

    let table = [
        ("orders*", 1, "use --regex 'orders.*'"),
        ("-r ord*", 1, "did you mean 'ord.*'?"),
        ("-r *orders", 2, "such as '.*orders'"),
        ("-r (", 2, "not valid"),
        ("-r _.*", 1, "add --internal"),
        ("-r rders", 1, "must match the whole name"),
    ];
    for verb in ["topic describe", "topic analyze", "consume"] {
        for (words, code, expected) in table {
            let ended = ask(&format!("{verb} {words}"));
            assert_eq!(ended.code, Some(code), "{verb} {words}");
            assert!(ended.stderr.contains(expected), "{}", ended.stderr);
        }
    }
}

fn follow_topics_that_come_and_go(options: &[&str]) {
    let broker = Broker::start_without_join_delay();
    let (at, wire) = (broker.bootstrap(), &mut broker.wire());
    let prefix = unique_topic("family");
    let [a, b] = ["a", "b"].map(|it| format!("{prefix}-{it}"));
    let pattern = format!("{prefix}-.*");
    let words = ["consume", "-r", &pattern, "--from", "end", "-n", "8"];
    let words = [&words[..], &["--format", "{topic} {value}"], options].concat();
    let mut child = command(&at, &words).spawn().unwrap();
    let mut notices = BufReader::new(child.stderr.take().unwrap()).lines();
    let notice = notices.next().unwrap().unwrap();
    assert!(notice.contains("waiting, because no topic"), "{notice}");
    let (sender, lines) = channel();
    let stdout = BufReader::new(child.stdout.take().unwrap());
    thread::spawn(move || stdout.lines().try_for_each(|it| sender.send(it.unwrap())));
    let pass = |topic: &str, value: &str| {
        run(&at, &["produce", topic], value.as_bytes()).ok();
        let line = lines.recv_timeout(TIMEOUT).expect("a record");
        assert_eq!(line, format!("{topic} {value}"));
    };

    create_topic(wire, &b, 1);
    pass(&b, "first");
    create_topic(wire, &a, 1);
    pass(&a, "second topic");
    delete_topic(wire, &a);
    pass(&b, "after the deletion");
    create_topic(wire, &a, 1);
    pass(&a, "from the start of the new topic");
    // Recreate the topic immediately, with more records than the old topic had.
    delete_topic(wire, &a);
    create_topic(wire, &a, 1);
    produce_ok(wire, &a, 0, Batch::of(&["11", "12", "13"]).build());
    for value in 11..=13 {
        let line = lines.recv_timeout(TIMEOUT).expect("a record");
        assert_eq!(line, format!("{a} {value}"));
    }
    pass(&b, "nothing comes twice");
    assert_eq!(wait(&mut child, "consume"), Some(0));
}

#[test]
#[ignore = "gate, release"]
fn a_follower_keeps_up_with_the_topics_that_match() {
    follow_topics_that_come_and_go(&[]);
}

#[test]
#[ignore = "gate, release"]
fn a_group_member_keeps_up_with_the_topics_that_match() {
    follow_topics_that_come_and_go(&["--group", &unique_topic("group")]);
}

#[test]
#[ignore = "gate, release"]
fn a_follower_that_cannot_write_fails_and_commits_nothing() {
    let broker = Broker::start_without_join_delay();
    let (at, wire) = (broker.bootstrap(), &mut broker.wire());
    let [topic, group] = ["unwritten", "group"].map(unique_topic);
    create_topic(wire, &topic, 1);
    produce_ok(wire, &topic, 0, Batch::of(&["a"]).build());
    find_coordinator(wire, &group);
    for options in [&[][..], &["--group", &group]] {
        let words = [&["consume", "-r", &topic, "-f"], options].concat();
        let full = File::options().write(true).open("/dev/full").unwrap();
        let mut child = command(&at, &words).stdout(full).spawn().unwrap();
        let stderr = read_to_end(child.stderr.take().unwrap());
        assert_eq!(wait(&mut child, "consume"), Some(1));
        let stderr = String::from_utf8(stderr.join().unwrap()).unwrap();
        assert!(stderr.contains("cannot write"), "{stderr}");
    }
    assert_eq!(committed(wire, &group, &topic, 0), (0, -1));
}
