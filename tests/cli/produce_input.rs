//! How `produce` reads its input. librdkafka reads the records back.

use rdkafka::Message;
use rdkafka::message::Headers;

use crate::clients;
use crate::runner::{TIMEOUT, run};
use crate::support::calls::create_topic;
use crate::support::{Broker, unique_topic};

/// Options, input, and its records as `key|value|headers` with `-` for null.
type Case<'a> = (&'a [&'a str], &'a [u8], &'a [&'a str]);

fn check(broker: &Broker, cases: &[Case<'_>]) {
    let (at, topic) = (broker.bootstrap(), unique_topic("input"));
    create_topic(&mut broker.wire(), &topic, 1);
    for (options, input, _) in cases {
        run(&at, &[&["produce", &topic], *options].concat(), input).ok();
    }
    run(&at, &["produce", &topic], b"end").ok();
    let expected = cases.iter().flat_map(|(_, _, records)| records.iter());
    let expected: Vec<&str> = expected.copied().chain(["-|end|"]).collect();
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"-")).into_owned();
    let mut stored = Vec::new();
    let consumer = clients::consumer(&at, &topic, 1);
    clients::consume(&consumer, expected.len(), TIMEOUT, |record| {
        let headers = record.headers().into_iter().flat_map(|it| it.iter());
        let headers: Vec<String> = headers
            .map(|it| format!("{}={}", it.key, text(it.value)))
            .collect();
        let (key, value) = (text(record.key()), text(record.payload()));
        stored.push(format!("{key}|{value}|{}", headers.join(",")));
    });
    assert_eq!(stored, expected);
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn windows_text_gives_the_records_of_the_clean_file() {
    let keyed = ["-K", ":"];
    let clean = ["jörg|paid|", "bert|sent|"];
    check(
        &Broker::start(),
        &[
            (&keyed, "jörg:paid\r\nbert:sent\r\n".as_bytes(), &clean),
            (&keyed, "\u{feff}jörg:paid\nbert:sent\n".as_bytes(), &clean),
            (&keyed, &utf16("\u{feff}jörg:paid\r\nbert:sent\r\n"), &clean),
            (&keyed, "\njörg:paid\n \r\nbert:sent\n\n".as_bytes(), &clean),
            (
                &["-K", ":", "--encoding", "latin1"],
                b"j\xf6rg:paid\nbert:sent",
                &clean,
            ),
            (
                &["-K", r"\t"],
                "jörg\tpaid\nbert\tsent\n".as_bytes(),
                &clean,
            ),
            (&["-K", r"\t"], b"\t\n", &["||"]),
            (&[], b"a\r\n\r\n", &["-|a|", "-||"]),
            (
                &["-K", ":", "--raw"],
                "\u{feff}a:b\r\n".as_bytes(),
                &["\u{feff}a|b\r|"],
            ),
        ],
    );
}

#[test]
#[ignore = "gate, release"]
fn json_input_takes_any_value_and_can_be_repartitioned() {
    let broker = Broker::start();
    let json = ["--json"];
    check(
        &broker,
        &[
            (&json, "\u{feff}{\"value\":\"x\"}\r\n".as_bytes(), &["-|x|"]),
            (&json, &utf16("\u{feff}{\"value\":\"ü\"}\r\n"), &["-|ü|"]),
            (
                &json,
                br#"{"key": 7.10, "value": {"b": 1e3,"a":[ ]} }"#,
                &[r#"7.10|{"b": 1e3,"a":[ ]}|"#],
            ),
            (
                &json,
                br#"{"headers":{"z":"1","a":null,"z":2}}"#,
                &["-|-|z=1,a=-,z=2"],
            ),
            (&json, br#"{"partition":"0","value":"a"}"#, &["-|a|"]),
            (
                &json,
                br#"{"topic":"t","partition":0,"offset":3,"broker":1,"headers":["h","1"],"key":"k","payload":"v"}"#,
                &["k|v|h=1"],
            ),
        ],
    );

    let (at, topic) = (broker.bootstrap(), unique_topic("repartition"));
    create_topic(&mut broker.wire(), &topic, 4);
    let input = br#"{"key":"abc","partition":9}"#;
    let refused = run(&at, &["produce", &topic, "--json"], input);
    assert_eq!(refused.code, Some(1));
    assert!(
        refused.stderr.contains("--repartition"),
        "{}",
        refused.stderr
    );
    let sent = run(&at, &["produce", &topic, "--json", "--repartition"], input).ok();
    // Kafka's hash of the key is 479,470,107.
    assert_eq!(sent.json()["partitions"][0]["partition"], 3);

    let seconds = "{\"timestamp\":1767225600}\n".repeat(2);
    let sent = run(&at, &["produce", &topic, "--json"], seconds.as_bytes());
    assert_eq!(sent.json()["acknowledged"], 2);
    assert_eq!(
        sent.stderr.matches("looks like seconds").count(),
        1,
        "{}",
        sent.stderr
    );

    let table: [(&[&str], &[u8], i32, &str); 8] = [
        (&["--repartition"], b"", 2, "--repartition is for JSON"),
        (&["--encoding", "klingon"], b"", 2, "windows-1252"),
        (&[], &utf16("a:b\n"), 1, "--encoding UTF-16LE"),
        (&json, b"{\"value\":\"\xfc\"}", 1, "--encoding"),
        (&json, b"{\n\"value\":1}", 1, "jq -c"),
        (&json, b"# comment", 1, "not a JSON object"),
        (&json, br#"{"timestamp":"now"}"#, 1, "must be integers"),
        (&json, b"{\"id\":1}", 1, "--format text"),
    ];
    for (options, input, code, advice) in table {
        let ended = run(&at, &[&["produce", &topic], options].concat(), input);
        assert_eq!(ended.code, Some(code), "{advice}: {}", ended.stderr);
        assert!(ended.stderr.contains(advice), "{advice}: {}", ended.stderr);
    }
}
