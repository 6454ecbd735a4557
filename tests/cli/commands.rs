//! The commands as a person or a script uses them: the built binary, its output and exit codes.
//! With `RINGMAIN_TEST_BOOTSTRAP` they run against another broker, such as Apache Kafka.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use ringmain_io::sim_disk::SimRandom;
use serde_json::{Value, json};

use crate::runner::{TIMEOUT, command, read_to_end, run, wait};
use crate::support::calls::{create_topic_with, fetch_all};
use crate::support::groups::{Consumer, find_coordinator};
use crate::support::{Broker, Settings, eventually, lacks_own_process, unique_topic};

/// Sends SIGINT, and asserts that the child exits because of it.
#[track_caller]
fn interrupt(child: &mut Child) {
    crate::support::signal(child.id(), "INT");
    assert_eq!(wait(child, "after SIGINT"), None);
}

#[test]
fn a_topic_is_created_described_altered_and_deleted() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("life");
    let words = ["topic", "create", &topic, "--partitions", "3"];
    let created = run(
        &at,
        &[&words[..], &["--config", "retention.ms=3600000"]].concat(),
        b"",
    )
    .ok();
    let wanted = format!("created topic `{topic}` with 3 partitions\n");
    assert_eq!(created.text(), wanted);

    let listed = run(&at, &["topic", "list", "--names"], b"").ok();
    assert!(listed.text().lines().any(|line| line == topic));
    let listed = run(&at, &["topic", "list", "--json"], b"").ok().json();
    let listed = listed.as_array().expect("an array").iter();
    let found = listed.filter(|it| it["name"] == topic.as_str()).count();
    assert_eq!(found, 1);

    run(&at, &["produce", &topic, "--partition", "1"], b"a\nb\n").ok();
    let described = run(&at, &["topic", "describe", &topic, "--json"], b"").ok();
    let described = described.json();
    assert_eq!(described["configs"], json!({"retention.ms": "3600000"}));
    let ends: Vec<_> = (0..3)
        .map(|index| described["partitions"][index]["end_offset"].clone())
        .collect();
    assert_eq!(ends, [json!(0), json!(2), json!(0)]);
    let text = run(&at, &["topic", "describe", &topic], b"").ok();
    assert!(text.text().contains("PARTITION  LEADER"), "{}", text.text());
    assert!(
        text.text().contains("retention.ms=3600000"),
        "{}",
        text.text()
    );
    let all = run(&at, &["topic", "describe", &topic, "--all"], b"").ok();
    assert!(
        all.text().contains("* retention.ms=3600000"),
        "{}",
        all.text()
    );
    assert!(
        all.text().contains("  cleanup.policy=delete"),
        "{}",
        all.text()
    );

    let words = [
        "topic",
        "alter",
        &topic,
        "--partitions",
        "5",
        "--unset",
        "retention.ms",
    ];
    run(
        &at,
        &[&words[..], &["--config", "cleanup.policy=compact"]].concat(),
        b"",
    )
    .ok();
    let described = run(&at, &["topic", "describe", &topic, "--json"], b"").ok();
    let described = described.json();
    assert_eq!(described["configs"], json!({"cleanup.policy": "compact"}));
    assert_eq!(described["partitions"].as_array().map(Vec::len), Some(5));

    run(&at, &["topic", "delete", &topic], b"").ok();
    eventually("the topic is gone", TIMEOUT, || {
        let listed = run(&at, &["topic", "list", "--names"], b"").ok();
        !listed.text().lines().any(|line| line == topic)
    });
    run(&at, &["topic", "delete", &topic, "--if-exists"], b"").ok();
}

#[test]
#[ignore = "gate, release"]
fn all_kinds_of_bytes_come_back_through_json() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let every_byte: Vec<u8> = (0..=255).collect();
    let base64 = {
        use base64::Engine;
        base64::engine::general_purpose::STANDARD.encode(&every_byte)
    };
    let records = [
        json!({"key": null, "value": null, "headers": []}),
        json!({"key": "", "value": "", "headers": []}),
        json!({"key": "k", "value": {"base64": base64}, "headers": []}),
        json!({"key": {"base64": "/w=="}, "value": "line\nend\r\t\u{0}\u{1b}[1m", "headers": []}),
        json!({"key": "\u{1f980}", "value": "{\"a\":1}", "headers": [
            {"key": "h", "value": "1"}, {"key": "h", "value": null}, {"key": "", "value": {"base64": "gA=="}},
        ]}),
    ];
    for compression in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = unique_topic("bytes");
        run(&at, &["topic", "create", &topic, "--partitions", "2"], b"").ok();
        let mut input = String::new();
        let mut wanted = Vec::new();
        for (offset, record) in records.iter().enumerate() {
            let mut record = record.clone();
            record["partition"] = json!(1);
            record["timestamp"] = json!(1_796_119_200_000_i64 + offset as i64);
            input.push_str(&format!("{record}\n"));
            record["topic"] = json!(topic);
            record["offset"] = json!(offset);
            wanted.push(record);
        }
        let words = ["produce", &topic, "--json", "--compression", compression];
        let report = run(&at, &words, input.as_bytes()).ok().json();
        assert_eq!(report["acknowledged"], 5, "{compression}: {report}");
        let printed = run(&at, &["consume", &topic, "--json"], b"").ok();
        let read: Vec<Value> = printed
            .text()
            .lines()
            .map(|line| serde_json::from_str(line).expect("a JSON line"))
            .collect();
        assert_eq!(read, wanted, "{compression}");

        // Use one command's output as the next command's input.
        let copy = unique_topic("copy");
        run(&at, &["topic", "create", &copy, "--partitions", "2"], b"").ok();
        run(&at, &["produce", &copy, "--json"], &printed.stdout).ok();
        let copied = run(&at, &["consume", &copy, "--json"], b"").ok();
        assert_eq!(copied.text().replace(&copy, &topic), printed.text());
    }
}

#[test]
fn text_carries_keys_headers_and_times() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("text");
    run(&at, &["topic", "create", &topic, "--partitions", "1"], b"").ok();
    let words = [
        "produce",
        &topic,
        "--key-separator",
        "=>",
        "--header",
        "origin=test",
    ];
    let words = [&words[..], &["--timestamp", "2026-11-30T10:00"]].concat();
    let sent = run(&at, &words, b"a=>1\nb=>2=>3\n=>\nlast=>without a line end").ok();
    assert_eq!(
        sent.text(),
        "4 records acknowledged: partition 0, offsets 0 to 3\n"
    );

    let format = "{offset} {time} {headers} {key}:{value}";
    let printed = run(&at, &["consume", &topic, "--format", format], b"").ok();
    let time = "2026-11-30T10:00:00.000+00:00 origin=test";
    let wanted =
        format!("0 {time} a:1\n1 {time} b:2=>3\n2 {time} :\n3 {time} last:without a line end\n");
    assert_eq!(printed.text(), wanted);
    let printed = run(
        &at,
        &["consume", &topic, "--key-separator", "=>", "-n", "2"],
        b"",
    )
    .ok();
    assert_eq!(printed.text(), "a=>1\nb=>2=>3\n");
    let printed = run(&at, &["consume", &topic], b"").ok();
    assert_eq!(printed.text(), "1\n2=>3\n\nwithout a line end\n");
}

#[test]
fn consume_starts_and_ends_at_the_given_positions() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("where");
    run(&at, &["topic", "create", &topic, "--partitions", "2"], b"").ok();
    let mut input = String::new();
    for minute in 0..10 {
        let timestamp = 1_796_032_800_000_i64 + minute * 60_000;
        for partition in 0..2 {
            let record = json!({"value": format!("{partition}/{minute}"), "partition": partition, "timestamp": timestamp});
            input.push_str(&format!("{record}\n"));
        }
    }
    run(&at, &["produce", &topic, "--json"], input.as_bytes()).ok();
    // 1796032800000 is 2026-11-30T10:00:00Z.
    let table: [(&[&str], &str); 9] = [
        (&["--from", "8"], "0/8 0/9 1/8 1/9"),
        (&["--from", "-1"], "0/9 1/9"),
        (&["--from", "-1", "--partition", "1"], "1/9"),
        (&["--until", "1"], "0/0 1/0"),
        (&["--from", "2026-11-30T10:08"], "0/8 0/9 1/8 1/9"),
        (
            &[
                "--from",
                "2026-11-30T10:07:30Z",
                "--until",
                "2026-11-30T10:08:30Z",
            ],
            "0/8 1/8",
        ),
        (&["--from", "@1796033340000", "--partition", "0"], "0/9"),
        (&["--from", "now"], ""),
        (
            &["--from", "3", "--count", "1", "--partition", "0-0"],
            "0/3",
        ),
    ];
    for (words, wanted) in table {
        let printed = run(&at, &[&["consume", &topic], words].concat(), b"").ok();
        let mut read: Vec<&str> = printed.text().lines().collect();
        read.sort_unstable();
        assert_eq!(read.join(" "), wanted, "{words:?}");
    }
}

#[test]
#[ignore = "gate, release"]
fn what_goes_wrong_is_one_line_and_an_exit_code() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("wrong");
    let compacted = unique_topic("compacted");
    run(&at, &["topic", "create", &topic, "--partitions", "2"], b"").ok();
    run(
        &at,
        &[
            "topic",
            "create",
            &compacted,
            "-p",
            "1",
            "-c",
            "cleanup.policy=compact",
        ],
        b"",
    )
    .ok();
    run(
        &at,
        &[
            "topic",
            "alter",
            &topic,
            "--config",
            "max.message.bytes=1000",
        ],
        b"",
    )
    .ok();
    run(&at, &["produce", &topic, "--partition", "0"], b"a\n").ok();
    let (topic, compacted) = (topic.as_str(), compacted.as_str());
    let almost = format!("{topic}x");
    let long = "x".repeat(1100);
    let nobody = "127.0.0.1:1";
    let table: &[(&[&str], &str, i32, &str)] = &[
        (
            &["topic", "list", "-b", nobody],
            "",
            1,
            "start the broker with `ringmain serve`",
        ),
        (
            &["produce", topic, "-b", nobody],
            "a\n",
            1,
            "cannot connect to 127.0.0.1:1",
        ),
        (
            &["consume", topic, "-b", "nonsense"],
            "",
            2,
            "give HOST:PORT",
        ),
        (
            &["consume", &almost],
            "",
            1,
            &format!("did you mean `{topic}`?"),
        ),
        (
            &["consume", "zzz"],
            "",
            1,
            "create it with `ringmain topic create zzz`",
        ),
        (&["produce", "zzz"], "a\n", 1, "there is no topic `zzz`"),
        (
            &["topic", "describe", "zzz"],
            "",
            1,
            "there is no topic `zzz`",
        ),
        (
            &["topic", "delete", "zzz"],
            "",
            1,
            "there is no topic `zzz`",
        ),
        (&["topic", "create", topic], "", 1, "TOPIC_ALREADY_EXISTS"),
        (
            &["topic", "create", "a b"],
            "",
            1,
            "INVALID_TOPIC_EXCEPTION",
        ),
        (
            &["topic", "create", "t", "-c", "retention.ms=soon"],
            "",
            1,
            "retention.ms",
        ),
        (
            &["topic", "create", "t", "-c", "retention"],
            "",
            2,
            "give NAME=VALUE",
        ),
        (
            &["topic", "create", "t", "-r", "9"],
            "",
            1,
            "INVALID_REPLICATION_FACTOR",
        ),
        (
            &["topic", "alter", topic, "-c", "retention.ms=soon"],
            "",
            1,
            "retention.ms",
        ),
        (
            &["topic", "alter", topic, "-p", "1"],
            "",
            1,
            "INVALID_PARTITIONS",
        ),
        (&["topic", "alter", topic], "", 2, "nothing to change"),
        (&["topic", "creat", topic], "", 2, "create"),
        (
            &["consume", topic, "--from", "2", "--partition", "0"],
            "",
            1,
            "which has 0 to 0",
        ),
        (
            &["consume", topic, "--from", "1", "--partition", "1"],
            "",
            1,
            "is empty and goes on at 0",
        ),
        (
            &["consume", topic, "--from", "soon"],
            "",
            2,
            "2026-12-01T10:00",
        ),
        (
            &["consume", topic, "--partition", "7"],
            "",
            1,
            "has no partition 7, it has 0 to 1",
        ),
        (&["consume", topic, "--format", "%s"], "", 2, "{value}"),
        (&["consume"], "", 2, "<TOPIC>"),
        (
            &["produce", topic, "--partition", "7"],
            "a\n",
            1,
            "has no partition 7",
        ),
        (&["produce", topic, "--acks", "2"], "a\n", 2, "use all"),
        (
            &["produce", topic, "-K", ":"],
            "a:b\nc\n",
            1,
            "line 2 is no record: it has no `:`",
        ),
        (
            &["produce", topic, "--json"],
            "{}\n\n{\"valeu\":1}\n",
            1,
            "line 3 is no record: unknown field",
        ),
        (
            &["produce", topic],
            &format!("a\n{long}\nb\n"),
            1,
            "line 2 is no record",
        ),
        (&["bench", "consume", "--topic", topic], "", 0, ""),
        (
            &["bench", "produce", "--bootstrap", "nonsense"],
            "",
            2,
            "give HOST:PORT",
        ),
        (&["bench", "produce", "--rate", "0"], "", 2, "--rate 0"),
        (
            &["bench", "net", "--connect", "nonsense"],
            "",
            2,
            "give HOST:PORT",
        ),
        (&["produce", topic, "-z", "gzip"], &long, 0, ""),
        (&["produce", compacted, "-K", ":"], "a:b\n", 0, ""),
        (&["produce", compacted], "a\n", 1, "line 1:"),
    ];
    for (words, input, code, reason) in table {
        let ended = run(&at, words, input.as_bytes());
        let what = format!("{words:?}: {:?} {}", ended.code, ended.stderr);
        assert_eq!(ended.code, Some(*code), "{what}");
        if *code == 0 {
            assert_eq!(ended.stderr, "", "{what}");
            continue;
        }
        assert!(ended.stderr.starts_with("ringmain: "), "{what}");
        assert_eq!(ended.stderr.trim_end().lines().count(), 1, "{what}");
        assert!(ended.stderr.contains(reason), "{what}: not {reason}");
    }
}

#[test]
fn a_failure_says_which_lines_did_not_arrive() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("loss");
    run(&at, &["topic", "create", &topic, "--partitions", "1"], b"").ok();
    let input = b"{\"value\":\"a\"}\n{\"value\":\"b\"}\nnonsense\n{\"value\":\"c\"}\n";
    let ended = run(&at, &["produce", &topic, "--json"], input);
    assert_eq!(ended.code, Some(1));
    let wanted = "2 records acknowledged; nothing was sent from line 3 on";
    assert!(ended.stderr.contains(wanted), "{}", ended.stderr);
    assert_eq!(ended.json()["acknowledged"], 2);
    let printed = run(&at, &["consume", &topic], b"").ok();
    assert_eq!(printed.text(), "a\nb\n");
}

#[test]
#[ignore = "gate, release"]
fn much_input_arrives_once_and_in_order() {
    const LINES: usize = 200_000;
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("much");
    run(&at, &["topic", "create", &topic, "--partitions", "4"], b"").ok();
    let input: String = (0..LINES)
        .map(|line| format!("{}:{line}\n", line % 97))
        .collect();
    let words = ["produce", &topic, "-K", ":", "-z", "lz4"];
    let sent = run(&at, &words, input.as_bytes()).ok();
    assert_eq!(
        sent.text(),
        "200,000 records acknowledged in 4 partitions\n"
    );
    let printed = run(&at, &["consume", &topic, "--key-separator", ":"], b"").ok();
    let mut last = vec![None; 97];
    let mut count = 0;
    for line in printed.text().lines() {
        let (key, number) = line.split_once(':').expect("key and value");
        let (key, number): (usize, usize) = (key.parse().unwrap(), number.parse().unwrap());
        assert_eq!(number % 97, key);
        assert!(last[key] < Some(number), "{number} behind {:?}", last[key]);
        last[key] = Some(number);
        count += 1;
    }
    assert_eq!(count, LINES);
}

#[test]
#[ignore = "gate, release"]
fn what_cannot_be_compressed_arrives_all_the_same() {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("noise");
    run(&at, &["topic", "create", &topic], b"").ok();
    let mut random = SimRandom::new(1);
    let mut digit = || DIGITS[random.below(64) as usize];
    let mut input: Vec<u8> = (0..16 << 20).map(|_| digit()).collect();
    input
        .iter_mut()
        .skip(999)
        .step_by(1_000)
        .for_each(|end| *end = b'\n');
    for compression in ["snappy", "lz4"] {
        run(&at, &["produce", &topic, "-z", compression], &input).ok();
    }
}

#[test]
#[ignore = "gate, release"]
fn what_comes_before_a_damaged_batch_is_printed() {
    if lacks_own_process("what_comes_before_a_damaged_batch_is_printed") {
        return;
    }
    let mut broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("half");
    run(&at, &["topic", "create", &topic, "-p", "1"], b"").ok();
    for line in ["a", "b", "c"] {
        run(&at, &["produce", &topic], line.as_bytes()).ok();
    }
    // The restart empties the broker's caches.
    broker.restart();
    let segment = format!("{topic}-0/00000000000000000000.log");
    let segment = broker.data_dir().join(segment);
    let bytes = std::fs::read(&segment).expect("the segment");
    // Three batches of the same size. A batch's length field starts at byte 8.
    let last_batch = bytes.len() / 3 * 2;
    for damaged in [bytes.len() - 1, last_batch + 8] {
        let mut bytes = bytes.clone();
        bytes[damaged] ^= 1;
        std::fs::write(&segment, bytes).expect("it is damaged");
        let ended = run(&at, &["consume", &topic], b"");
        assert_eq!(
            (ended.code, ended.text()),
            (Some(1), "a\nb\n"),
            "byte {damaged}: {}",
            ended.stderr
        );
    }
}

#[test]
fn interactive_input_is_sent_at_once_and_ctrl_c_ends_both_sides() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("typed");
    run(&at, &["topic", "create", &topic, "--partitions", "3"], b"").ok();
    let mut reader = command(&at, &["consume", &topic, "--follow"])
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(reader.stdout.take().unwrap()).lines();
    let mut writer = command(&at, &["produce", &topic]).spawn().unwrap();
    let mut keyboard = writer.stdin.take().unwrap();
    for word in ["one", "two", "three"] {
        writeln!(keyboard, "{word}").unwrap();
        assert_eq!(lines.next().unwrap().unwrap(), word);
    }
    for child in [&mut writer, &mut reader] {
        interrupt(child);
    }
    let mut said = String::new();
    writer
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut said)
        .unwrap();
    assert_eq!(said, "ringmain: 3 records acknowledged in 3 partitions\n");
    said.clear();
    reader
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut said)
        .unwrap();
    assert_eq!(said, "", "a quiet end");
}

#[test]
#[ignore = "gate, release"]
fn a_closed_pipe_is_a_quiet_end() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("pipe");
    run(&at, &["topic", "create", &topic, "--partitions", "1"], b"").ok();
    let input = "a line\n".repeat(100_000);
    run(&at, &["produce", &topic], input.as_bytes()).ok();
    // With --follow, no further output comes, so no failed write reveals the closed pipe.
    for words in [
        &["consume", &topic][..],
        &["consume", &topic, "--follow", "--from", "-1"],
    ] {
        let mut child = command(&at, words).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "a line");
        drop(lines);
        assert_eq!(wait(&mut child, "with a closed pipe"), Some(0), "{words:?}");
        let mut said = String::new();
        child
            .stderr
            .take()
            .unwrap()
            .read_to_string(&mut said)
            .unwrap();
        assert_eq!(said, "", "{words:?}");
    }
}

#[test]
fn a_closed_pipe_stops_no_work() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let topics = ["first", "second", "third"].map(unique_topic);
    for topic in &topics {
        run(&at, &["topic", "create", topic, "--partitions", "1"], b"").ok();
    }
    let [first, second, third] = &topics;
    let words = ["topic", "delete", first, second, third];
    let mut child = command(&at, &words).spawn().expect("it starts");
    drop(child.stdout.take());
    assert_eq!(wait(&mut child, "topic delete"), Some(0));
    eventually("all topics are gone", TIMEOUT, || {
        let listed = run(&at, &["topic", "list", "--names"], b"").ok();
        let is_there = |topic: &String| listed.text().lines().any(|line| line == topic);
        !topics.iter().any(is_there)
    });
}

#[test]
fn a_producer_that_has_failed_waits_for_no_more_input() {
    if lacks_own_process("a_producer_that_has_failed_waits_for_no_more_input") {
        return;
    }
    let mut broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("silent");
    run(&at, &["topic", "create", &topic, "--partitions", "1"], b"").ok();
    let mut writer = command(&at, &["produce", &topic, "--timeout", "2"])
        .spawn()
        .expect("it starts");
    let mut stdin = writer.stdin.take().expect("stdin is piped");
    writeln!(stdin, "one").expect("it reads");
    eventually("the first line is stored", TIMEOUT, || {
        run(&at, &["consume", &topic], b"").ok().text() == "one\n"
    });
    broker.kill();
    writeln!(stdin, "two").expect("it reads");
    assert_eq!(wait(&mut writer, "produce without a broker"), Some(1));
    let stderr = writer.stderr.take().expect("stderr is piped");
    let said = io::read_to_string(stderr).expect("text");
    let wanted = "1 record acknowledged, 1 record not: lines 2";
    assert!(said.contains(wanted), "{said}");
}

#[test]
#[ignore = "gate, release"]
fn a_restart_of_the_broker_neither_loses_nor_repeats_records() {
    const LINES: usize = 30_000;
    if lacks_own_process("a_restart_of_the_broker_neither_loses_nor_repeats_records") {
        return;
    }
    let mut broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("restart");
    run(&at, &["topic", "create", &topic, "--partitions", "2"], b"").ok();
    let mut reader = command(
        &at,
        &["consume", &topic, "--follow", "-n", &LINES.to_string()],
    )
    .spawn()
    .unwrap();
    let mut printed = BufReader::new(reader.stdout.take().unwrap());
    let mut writer = command(&at, &["produce", &topic]).spawn().unwrap();
    let mut stdin = writer.stdin.take().unwrap();
    writeln!(stdin, "0").unwrap();
    let mut first = String::new();
    printed.read_line(&mut first).unwrap();
    assert_eq!(first, "0\n", "both are connected");
    let read = read_to_end(printed);
    for line in 1..LINES {
        writeln!(stdin, "{line}").unwrap();
        if line % 10_000 == 5_000 {
            broker.kill_and_restart();
        }
    }
    drop(stdin);
    assert_eq!(wait(&mut writer, "produce"), Some(0));
    assert_eq!(wait(&mut reader, "consume"), Some(0));
    let read = String::from_utf8(read.join().unwrap()).unwrap();
    let mut numbers: Vec<usize> = read.lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    assert!(
        numbers.iter().copied().eq(1..LINES),
        "{} records",
        numbers.len()
    );
}

/// Proxies connections to `broker`, and cuts each after a given number of response bytes, so that some accepted
/// requests get no response. Returns the number of cut connections.
fn cut_connections(
    listener: TcpListener,
    broker: SocketAddr,
    answer_bytes: u64,
) -> Arc<AtomicUsize> {
    let cuts = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&cuts);
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let server = TcpStream::connect(broker).expect("the broker accepts connections");
            let (mut from_client, mut to_server) =
                (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from_client, &mut to_server));
            let count = Arc::clone(&count);
            thread::spawn(move || {
                let brought = io::copy(&mut (&server).take(answer_bytes), &mut &client);
                if brought.is_ok_and(|bytes| bytes == answer_bytes) {
                    count.fetch_add(1, Ordering::Relaxed);
                }
                let _ = client.shutdown(Shutdown::Both);
                let _ = server.shutdown(Shutdown::Both);
            });
        }
    });
    cuts
}

#[test]
#[ignore = "gate, release"]
fn lost_answers_repeat_nothing_and_keep_the_order() {
    if lacks_own_process("lost_answers_repeat_nothing_and_keep_the_order") {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = listener.local_addr().unwrap().to_string();
    let config = format!("advertised.listeners = \"PLAINTEXT://{at}\"\n");
    let broker = Settings::default().config(&config).start();
    let topic = unique_topic("cut");
    // Small batches ensure many responses, however fast the machine is.
    let config = [("max.message.bytes", "20000")];
    create_topic_with(&mut broker.wire(), &topic, 1, &config);
    let cuts = cut_connections(listener, broker.ready().kafka.parse().unwrap(), 1500);
    let input: String = (0..300_000).map(|line| format!("{line}\n")).collect();
    run(&at, &["produce", &topic], input.as_bytes()).ok();
    assert!(cuts.load(Ordering::Relaxed) > 0, "no answer was lost");
    let stored = fetch_all(&mut broker.wire(), &topic, 0, 0);
    let values = stored.iter().flat_map(|batch| batch.values());
    assert!(values.eq(input.lines()), "each line once and in order");
}

#[test]
#[ignore = "gate, release"]
fn the_cluster_s_status_names_partitions_that_are_not_served_and_why() {
    if lacks_own_process("the_cluster_s_status_names_partitions_that_are_not_served_and_why") {
        return;
    }
    let mut broker = Broker::start();
    let topic = unique_topic("status");
    let words_of_creation = ["topic", "create", &topic, "--partitions", "3"];
    run(&broker.bootstrap(), &words_of_creation, b"").ok();
    run(&broker.bootstrap(), &["produce", &topic, "-p", "1"], b"a\n").ok();
    let status = |broker: &Broker| {
        let admin = broker.ready().admin.clone();
        let words = ["cluster", "status", "--admin", &admin];
        let json = run(
            &broker.bootstrap(),
            &[&words[..], &["--json"]].concat(),
            b"",
        )
        .ok();
        let text = run(&broker.bootstrap(), &words, b"").ok();
        (json.json(), text.text().to_owned())
    };
    let (json, text) = status(&broker);
    assert_eq!(json["is_healthy"], true, "{json}");
    assert_eq!(json["partition_count"], 3);
    let cores = json["node"]["cores"].as_array().expect("cores").iter();
    let owned: u64 = cores.filter_map(|core| core["partitions"].as_u64()).sum();
    assert_eq!(owned, 3, "{json}");
    // A warning about this machine, such as its free space, may come before it.
    let (opening, _) = text.split_once("\n\n").expect("paragraphs");
    assert!(opening.ends_with("all partitions are served"), "{text}");
    let core = &json["node"]["cores"][0];
    let percent = |part: &str| core[part].as_f64().expect(part);
    let all = [
        "busy_percent",
        "polling_percent",
        "delayed_percent",
        "parked_percent",
    ];
    let all: f64 = all.into_iter().map(percent).sum();
    assert!((99.9..100.1).contains(&all), "{core}");
    let admin = broker.ready().admin.clone();
    let words = ["cluster", "status", "--admin", &admin, "--cores"];
    let shown = run(&broker.bootstrap(), &words, b"").ok();
    for column in ["PARKED", "MAILBOX", "BATCHES/FLUSH", "SPLICED/S"] {
        assert!(
            !text.contains(column) && shown.text().contains(column),
            "{column}"
        );
    }

    broker.stop();
    let segment = broker
        .data_dir()
        .join(format!("{topic}-1/00000000000000000000.log"));
    std::fs::write(&segment, b"no batch").expect("the segment is damaged");
    broker.start_again();
    let (json, text) = status(&broker);
    assert_eq!(json["is_healthy"], false, "{json}");
    let offline = &json["offline_partitions"][0];
    assert_eq!(offline["partition"], format!("{topic}-1"));
    let reason = offline["reason"].as_str().expect("a reason");
    assert!(reason.contains("00000000000000000000.log"), "{reason}");
    assert!(text.contains("1 partition offline:"), "{text}");
    assert!(text.contains(reason), "{text}");

    // A new topic of that name has nothing to do with the damaged files, which stay.
    run(&broker.bootstrap(), &["topic", "delete", &topic], b"").ok();
    run(&broker.bootstrap(), &words_of_creation, b"").ok();
    run(&broker.bootstrap(), &["produce", &topic, "-p", "1"], b"b\n").ok();
    assert_eq!(status(&broker).0["is_healthy"], true);
    let folders = std::fs::read_dir(broker.data_dir()).expect("the data directory");
    let mut names = folders.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert!(names.any(|name| name.starts_with(&format!("{topic}-1.")) && name.ends_with("-stray")));
}

#[test]
#[ignore = "gate, release"]
fn a_damaged_partition_keeps_nobody_from_the_others() {
    if lacks_own_process("a_damaged_partition_keeps_nobody_from_the_others") {
        return;
    }
    let mut broker = Broker::start();
    let at = broker.bootstrap();
    let (topic, group) = (unique_topic("damaged"), unique_topic("group"));
    run(&at, &["topic", "create", &topic, "--partitions", "2"], b"").ok();
    run(&at, &["produce", &topic, "--partition", "0"], b"a\n").ok();
    run(&at, &["produce", &topic, "--partition", "1"], b"b\n").ok();
    let reset = ["group", "reset-offsets", &group, "--topic", &topic];
    run(&at, &[&reset[..], &["--to", "end"]].concat(), b"").ok();
    broker.stop();
    let segment = format!("{topic}-1/00000000000000000000.log");
    std::fs::write(broker.data_dir().join(segment), b"no batch").expect("it is damaged");
    broker.start_again();

    let at = broker.bootstrap();
    let described = |what: &str, name: &str| {
        let described = run(&at, &[what, "describe", name, "--json"], b"").ok();
        let partitions = described.json()["partitions"].clone();
        [0_usize, 1].map(|index| partitions[index]["end_offset"].clone())
    };
    assert_eq!(described("topic", &topic), [json!(1), Value::Null]);
    assert_eq!(described("group", &group), [json!(1), Value::Null]);
    let lag = run(&at, &["group", "describe", &group], b"").ok();
    assert!(lag.text().contains("at least 0 offsets"), "{}", lag.text());
    let listed = run(&at, &["group", "list"], b"").ok();
    assert!(listed.text().ends_with(" 0+\n"), "{}", listed.text());
    let refused = run(&at, &["consume", &topic], b"");
    assert_eq!(refused.code, Some(1));
    for word in ["partition 1 of", "--partition"] {
        assert!(refused.stderr.contains(word), "{}", refused.stderr);
    }
    let read = run(&at, &["consume", &topic, "--partition", "0"], b"").ok();
    assert_eq!(read.text(), "a\n");
}

/// Writes to every place that `log verify` looks at: several segments, with indexes.
fn fill(at: &str, topic: &str) {
    let words = [
        "topic",
        "create",
        topic,
        "-p",
        "2",
        "-c",
        "segment.bytes=1048576",
    ];
    run(at, &words, b"").ok();
    for compression in ["none", "zstd"] {
        let input: String = (0..60_000)
            .map(|line| format!("key {line}:value {line}\n"))
            .collect();
        let words = ["produce", topic, "-K", ":", "-z", compression];
        run(at, &words, input.as_bytes()).ok();
    }
}

#[test]
#[ignore = "gate, release"]
fn a_data_directory_is_verified_offline_and_damage_is_found() {
    if lacks_own_process("a_data_directory_is_verified_offline_and_damage_is_found") {
        return;
    }
    let mut broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("verify");
    fill(&at, &topic);
    let data = broker.data_dir().to_owned();
    let dir = data.to_str().expect("a path in UTF-8").to_owned();
    let verify = |dir: &str| run(&at, &["log", "verify", dir, "--json"], b"");

    let refused = verify(&dir);
    assert_eq!(refused.code, Some(1));
    let process = format!("(process {})", broker.pid());
    assert!(refused.stderr.contains(&process), "{}", refused.stderr);

    // After a kill, records that are only in the commit log do not count as lost.
    broker.kill();
    let killed = verify(&dir).ok().json();
    assert_eq!(killed["is_sound"], true, "{killed}");
    let records = |found: &Value| {
        let of = |name: &str| found[name].as_u64().expect("a number");
        of("records") + of("records_in_commit_logs")
    };
    assert_eq!(records(&killed), 120_000, "{killed}");
    broker.start_again();
    broker.stop();
    let stopped = verify(&dir).ok().json();
    assert_eq!(stopped["records"], 120_000, "{stopped}");
    assert_eq!(stopped["notes"], json!([]), "{stopped}");
    let before = listing(&data);

    let partition = data.join(format!("{topic}-0"));
    let first = partition.join("00000000000000000000.log");
    let index = partition.join("00000000000000000000.index");
    let entries = std::fs::read(&index).expect("an index");
    let indexed_batch = u32::from_be_bytes(entries[4..8].try_into().expect("a position"));
    let (max_timestamp, first_record) = (35, 61);
    let damages: [(&std::path::Path, u32, &str); 4] = [
        (&first, max_timestamp, "checksum"),
        (&first, indexed_batch + first_record, "checksum"),
        (&index, 7, "where it says"),
        (&index, 0, "remove the file"),
    ];
    for (file, position, reason) in damages {
        let sound = std::fs::read(file).expect("a file of the log");
        let mut damaged = sound.clone();
        damaged[position as usize] ^= 0x40;
        std::fs::write(file, &damaged).expect("the file is damaged");
        for dir in [dir.as_str(), partition.to_str().expect("a path in UTF-8")] {
            let found = verify(dir);
            let what = format!("{reason} in {dir}: {}", found.text());
            assert_eq!(found.code, Some(1), "{what}");
            assert!(found.stderr.contains("1 damage in"), "{what}");
            let damage = found.json()["damages"][0].clone();
            let file = file.file_name().expect("a name").to_str();
            let named = damage["file"].as_str().expect("a file");
            assert!(named.ends_with(file.expect("text")), "{what}");
            assert!(
                damage["what"].as_str().expect("text").contains(reason),
                "{what}"
            );
        }
        std::fs::write(file, &sound).expect("the file is mended");
    }
    let lost = partition.join("moved");
    std::fs::rename(&first, &lost).expect("a segment is lost");
    let found = verify(&dir);
    assert_eq!(found.code, Some(1), "{}", found.text());
    std::fs::rename(&lost, &first).expect("the segment is back");
    // Simulate a lost later segment, of which only the index remains.
    let orphan = partition.join("00000000000000120000.index");
    std::fs::write(&orphan, b"").expect("an index");
    let found = verify(&dir).json();
    assert_eq!(
        found["damages"][0]["file"],
        json!(orphan.with_extension("log")),
        "{found}"
    );
    std::fs::remove_file(orphan).expect("the index is removed");
    verify(&dir).ok();
    assert_eq!(listing(&data), before, "nothing was changed");
}

/// Every file below a folder, with its size.
fn listing(folder: &std::path::Path) -> Vec<(std::path::PathBuf, u64)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(listing(&path));
        } else {
            let size = std::fs::metadata(&path).expect("a file").len();
            files.push((path, size));
        }
    }
    files.sort();
    files
}

#[test]
fn a_dumped_segment_has_every_record_and_can_be_produced_again() {
    if lacks_own_process("a_dumped_segment_has_every_record_and_can_be_produced_again") {
        return;
    }
    let mut broker = Broker::start();
    let at = broker.bootstrap();
    let topic = unique_topic("dump");
    run(&at, &["topic", "create", &topic, "--partitions", "1"], b"").ok();
    run(
        &at,
        &["produce", &topic, "-K", ":", "-H", "a=1"],
        b"k:v\n:\xff\n",
    )
    .ok();
    run(&at, &["produce", &topic], b"last\n").ok();
    let consumed = run(&at, &["consume", &topic, "--json"], b"").ok();
    broker.stop();
    let folder = broker.data_dir().join(format!("{topic}-0"));
    let file = |name: &str| folder.join(name).to_str().expect("text").to_owned();
    let log = file("00000000000000000000.log");

    let text = run(&at, &["log", "dump", &log], b"").ok();
    // Both lines are in one batch, or each in its own, as they arrived.
    let is_record = |line: &&str| line.starts_with("  ");
    let (records, heads): (Vec<&str>, Vec<&str>) = text.text().lines().partition(is_record);
    assert!(heads[0].contains(" at byte 0: "), "{heads:?}");
    assert_eq!(records.len(), 3, "{records:?}");
    assert!(
        records[0].ends_with("\"k\" = \"v\"  a=\"1\""),
        "{records:?}"
    );
    assert!(
        records[1].ends_with("\"\" = \"\\xff\"  a=\"1\""),
        "{records:?}"
    );
    let batches = run(&at, &["log", "dump", &log, "--batches"], b"").ok();
    assert_eq!(batches.text().lines().collect::<Vec<_>>(), heads);

    let json = run(&at, &["log", "dump", &log, "--json"], b"").ok();
    let batch = |line: &str| -> Value { serde_json::from_str(line).expect("JSON, a line a batch") };
    let dumped: String = json
        .text()
        .lines()
        .flat_map(|line| batch(line)["records"].as_array().expect("records").clone())
        .map(|record| format!("{record}\n"))
        .collect();
    let parsed = |text: &str| -> Vec<Value> {
        text.lines()
            .map(|line| serde_json::from_str(line).expect("a JSON line"))
            .collect()
    };
    assert_eq!(parsed(&dumped), parsed(consumed.text()));

    // The batches after a damaged batch are still readable.
    let mut bytes = std::fs::read(&log).expect("the segment");
    bytes[63] ^= 1; // after the header of the first batch
    std::fs::write(&log, bytes).expect("the segment");
    let rest = run(&at, &["log", "dump", &log], b"");
    assert_eq!(rest.code, Some(1));
    assert!(
        rest.stderr.contains("no sound batch at byte 0"),
        "{}",
        rest.stderr
    );
    assert!(rest.text().ends_with("\"last\"\n"), "{}", rest.text());
    for (words, code, reason) in [
        (vec!["log", "dump", "nothing.txt"], 2, "no file of a log"),
        (
            vec!["log", "dump", "00000000000000000009.log"],
            1,
            "cannot read",
        ),
        (
            vec!["log", "verify", "/proc/self/fd"],
            1,
            "neither a data directory",
        ),
    ] {
        let ended = run(&at, &words, b"");
        assert_eq!(ended.code, Some(code), "{words:?}: {}", ended.stderr);
        assert!(ended.stderr.contains(reason), "{words:?}: {}", ended.stderr);
    }
}

#[test]
#[ignore = "gate, release"]
fn a_group_reads_everything_once_until_its_offsets_are_set_back() {
    let broker = Broker::start_without_join_delay();
    let at = broker.bootstrap();
    let (topic, group) = (unique_topic("read"), unique_topic("group"));
    let (topic, group) = (topic.as_str(), group.as_str());
    run(&at, &["topic", "create", topic, "--partitions", "3"], b"").ok();
    let input: String = (0..300).map(|line| format!("{line}:{line}\n")).collect();
    run(&at, &["produce", topic, "-K", ":"], input.as_bytes()).ok();

    let read = |words: &[&str]| -> Vec<usize> {
        let words = [&["consume", topic, "--group", group], words].concat();
        let ended = run(&at, &words, b"").ok();
        let mut lines: Vec<usize> = ended.text().lines().map(|it| it.parse().unwrap()).collect();
        lines.sort_unstable();
        lines
    };
    // Records that could not be written to stdout are not committed.
    let full = File::options().write(true).open("/dev/full");
    let mut unwritten = command(&at, &["consume", topic, "--group", group]);
    let ended = unwritten.stdout(full.expect("/dev/full")).status();
    assert_eq!(ended.expect("it runs").code(), Some(1));
    let mut lines = read(&["--count", "100"]);
    assert_eq!(lines.len(), 100);
    lines.extend(read(&[]));
    lines.sort_unstable();
    assert!(lines.iter().copied().eq(0..300), "{lines:?}");
    // A new group waits three seconds for more members. That delay must not count towards the timeout.
    assert_eq!(read(&["--timeout", "2"]), [0_usize; 0]);

    let describe = || {
        run(&at, &["group", "describe", group, "--json"], b"")
            .ok()
            .json()
    };
    let described = describe();
    assert_eq!(described["lag"], 0, "{described}");
    assert_eq!(described["members"], 0, "{described}");
    assert_eq!(described["partitions"].as_array().map(Vec::len), Some(3));
    let listed = run(&at, &["group", "list"], b"").ok();
    assert!(listed.text().lines().any(|line| line.starts_with(group)));

    let reset = ["group", "reset-offsets", group, "--to", "start"];
    let shown = run(&at, &[&reset[..], &["--dry-run", "--json"]].concat(), b"").ok();
    assert_eq!(shown.json()[0]["new_offset"], 0);
    assert_eq!(describe()["lag"], 0, "a dry run changes nothing");
    run(&at, &[&reset[..], &["--partition", "1"]].concat(), b"").ok();
    let described = describe();
    assert_eq!(described["lag"], described["partitions"][1]["end_offset"]);
    run(&at, &reset, b"").ok();
    assert_eq!(read(&[]).len(), 300);

    run(&at, &["group", "delete", group], b"").ok();
    let table: [(&[&str], &str); 4] = [
        (&["group", "describe", group], "there is no group"),
        (&["group", "delete", group], "there is no group"),
        (
            &["group", "reset-offsets", group, "--to", "end"],
            "name the topics with --topic",
        ),
        (
            &[
                "group",
                "reset-offsets",
                group,
                "--to",
                "900",
                "--topic",
                topic,
            ],
            "outside of partition",
        ),
    ];
    for (words, reason) in table {
        let ended = run(&at, words, b"");
        assert_eq!(ended.code, Some(1), "{words:?}");
        assert!(ended.stderr.contains(reason), "{words:?}: {}", ended.stderr);
    }
}

#[test]
#[ignore = "gate, release"]
fn members_of_a_group_share_its_partitions_and_take_over_from_each_other() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let (topic, group) = (unique_topic("shared"), unique_topic("members"));
    run(&at, &["topic", "create", &topic, "--partitions", "4"], b"").ok();
    let words = ["consume", &topic, "--group", &group, "--follow"];
    let mut members: Vec<Child> = (0..2)
        .map(|_| command(&at, &words).spawn().expect("it starts"))
        .collect();
    let printed: Vec<_> = members
        .iter_mut()
        .map(|member| read_to_end(member.stdout.take().expect("stdout is piped")))
        .collect();
    let owners = || -> Vec<String> {
        let ended = run(&at, &["group", "describe", &group, "--json"], b"");
        let described: Value = serde_json::from_slice(&ended.stdout).unwrap_or_default();
        let partitions = described["partitions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let owners = partitions.iter().filter_map(|it| it["member"].as_str());
        let mut owners: Vec<String> = owners.map(str::to_owned).collect();
        owners.sort_unstable();
        owners
    };
    eventually("two partitions each", TIMEOUT, || {
        let owners = owners();
        owners.len() == 4
            && owners[0] == owners[1]
            && owners[1] != owners[2]
            && owners[2] == owners[3]
    });
    let produce = |from: usize, to: usize| {
        let input: String = (from..to).map(|line| format!("{line}:{line}\n")).collect();
        run(&at, &["produce", &topic, "-K", ":"], input.as_bytes()).ok();
    };
    let is_read = |count: u64| {
        let ended = run(&at, &["group", "describe", &group, "--json"], b"").ok();
        let described = ended.json();
        let partitions = described["partitions"]
            .as_array()
            .expect("partitions")
            .iter();
        let committed: u64 = partitions.filter_map(|it| it["offset"].as_u64()).sum();
        committed == count
    };
    produce(0, 100);
    eventually("all is read and committed", TIMEOUT, || is_read(100));

    let refused = run(
        &at,
        &["group", "reset-offsets", &group, "--to", "start"],
        b"",
    );
    assert!(
        refused.stderr.contains("stop its consumers first"),
        "{}",
        refused.stderr
    );

    interrupt(&mut members[0]);
    eventually("all partitions with one", TIMEOUT, || {
        let owners = owners();
        owners.len() == 4 && owners[0] == owners[3]
    });
    produce(100, 200);
    eventually("all is read and committed", TIMEOUT, || is_read(200));
    interrupt(&mut members[1]);
    let mut lines = Vec::new();
    for printed in printed {
        let text = String::from_utf8(printed.join().expect("stdout is read")).expect("text");
        let count = lines.len();
        lines.extend(
            text.lines()
                .map(|line| line.parse::<usize>().expect("a number")),
        );
        assert!(lines.len() > count, "each had its share");
    }
    lines.sort_unstable();
    assert!(
        lines.iter().copied().eq(0..200),
        "each record once: {lines:?}"
    );
}

#[test]
#[ignore = "gate, release"]
fn a_group_that_began_at_the_end_misses_nothing_between_two_members() {
    let broker = Broker::start_without_join_delay();
    let at = broker.bootstrap();
    let (topic, group) = (unique_topic("ends"), unique_topic("members"));
    run(&at, &["topic", "create", &topic, "-p", "1"], b"").ok();
    run(&at, &["produce", &topic], b"old\n").ok();
    let words = ["consume", &topic, "--group", &group, "--from", "end"];
    let mut member = command(&at, &words).spawn().expect("it starts");
    eventually("the group has its place", TIMEOUT, || {
        let ended = run(&at, &["group", "describe", &group, "--json"], b"");
        let described: Value = serde_json::from_slice(&ended.stdout).unwrap_or_default();
        described["partitions"][0]["offset"] == 1
    });
    interrupt(&mut member);
    run(&at, &["produce", &topic], b"new\n").ok();
    let next = run(&at, &[&words[..], &["--count", "1"]].concat(), b"").ok();
    assert_eq!(next.text(), "new\n");
}

#[test]
#[ignore = "gate, release"]
fn members_of_a_group_read_partitions_that_come_later() {
    let broker = Broker::start_without_join_delay();
    let at = broker.bootstrap();
    let (topic, group) = (unique_topic("grows"), unique_topic("members"));
    run(&at, &["topic", "create", &topic, "-p", "1"], b"").ok();
    let described = || -> Vec<Value> {
        let ended = run(&at, &["group", "describe", &group, "--json"], b"");
        let mut described: Value = serde_json::from_slice(&ended.stdout).unwrap_or_default();
        let partitions = described["partitions"].take();
        partitions.as_array().cloned().unwrap_or_default()
    };
    let words = ["consume", &topic, "--group", &group, "--follow"];
    let mut members = Vec::new();
    for partitions in ["1", "4"] {
        if partitions != "1" {
            run(&at, &["topic", "alter", &topic, "-p", partitions], b"").ok();
        }
        members.push(command(&at, &words).spawn().expect("it starts"));
        eventually("each partition has a reader", TIMEOUT, || {
            let owned = described();
            let owned = owned.iter().filter(|it| it["member"].is_string());
            owned.count().to_string() == partitions
        });
    }
    let input: String = (0..100).map(|line| format!("{line}:{line}\n")).collect();
    run(&at, &["produce", &topic, "-K", ":"], input.as_bytes()).ok();
    eventually("all is read and committed", TIMEOUT, || {
        let described = described();
        let committed = described.iter().filter_map(|it| it["offset"].as_u64());
        committed.sum::<u64>() == 100
    });
    members.iter_mut().for_each(interrupt);
}

#[test]
fn a_member_commits_after_a_restart_of_the_broker() {
    if lacks_own_process("a_member_commits_after_a_restart_of_the_broker") {
        return;
    }
    let config = "group.initial.rebalance.delay.ms = 0\n";
    let mut broker = Settings::default().config(config).start();
    let at = broker.bootstrap();
    let (topic, group) = (unique_topic("restart"), unique_topic("member"));
    run(&at, &["topic", "create", &topic, "--partitions", "1"], b"").ok();
    let words = ["consume", &topic, "--group", &group, "--follow"];
    let mut member = command(&at, &words).spawn().expect("it starts");
    let mut lines = BufReader::new(member.stdout.take().expect("stdout is piped")).lines();
    run(&at, &["produce", &topic], b"one\n").ok();
    assert_eq!(lines.next().expect("a line").expect("text"), "one");
    broker.kill_and_restart();
    run(&at, &["produce", &topic], b"two\n").ok();
    assert_eq!(lines.next().expect("a line").expect("text"), "two");
    interrupt(&mut member);
    let described = run(&at, &["group", "describe", &group, "--json"], b"").ok();
    assert_eq!(described.json()["lag"], 0, "{}", described.text());
}

#[test]
fn a_group_of_the_newer_protocol_is_described_with_all_of_its_members() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let (topic, group) = (unique_topic("one"), unique_topic("two-members"));
    run(&at, &["topic", "create", &topic, "--partitions", "1"], b"").ok();
    let mut wire = broker.wire();
    find_coordinator(&mut wire, &group);
    for id in ["first", "second"] {
        let request = Consumer::new(id, &group).full_heartbeat(&topic);
        assert_eq!(wire.call(1, &request).error_code, 0);
    }
    let described = run(&at, &["group", "describe", &group], b"").ok();
    for word in ["first", "second", "EPOCH", &topic] {
        assert!(described.text().contains(word), "{}", described.text());
    }
    let described = run(&at, &["group", "describe", &group, "--json"], b"").ok();
    let members = described.json()["member_list"].clone();
    let row = |place: usize| {
        (
            members[place]["id"].clone(),
            members[place]["partitions"].clone(),
        )
    };
    assert_eq!(row(0), ("first".into(), 1.into()), "{members}");
    assert_eq!(row(1), ("second".into(), 0.into()), "{members}");
    assert_eq!(members[0]["epoch"], 2, "{members}");
}
