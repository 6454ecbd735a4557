//! `consume` with several topics.

use crate::runner::run;
use crate::support::calls::create_topic;
use crate::support::groups::committed;
use crate::support::{Broker, Settings, foreign_bootstrap, unique_topic};

#[test]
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
