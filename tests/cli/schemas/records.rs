//! `produce --registry` and `consume --registry`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{ORDER, Registry, WIDER, assert_fails};
use crate::runner::{Ended, command};
use crate::support::reserve_port;

const PROTO: &str = r#"syntax = "proto3"; package shop;
    message Order { int32 id = 1; } message Refund { string why = 1; }"#;
const OBJECT: &str = r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#;

pub(super) fn start(topics: &[&str]) -> Registry {
    let it = Registry::start();
    for topic in topics {
        it.without(&format!("topic create {topic} --partitions 1"), "")
            .ok();
    }
    it
}

pub(super) fn field(ended: &Ended, name: &str) -> Vec<Value> {
    let records = ended.text().lines().map(serde_json::from_str::<Value>);
    records.map(|it| it.unwrap()[name].take()).collect()
}

pub(super) fn binary(bytes: &[u8]) -> Value {
    json!({"base64": STANDARD.encode(bytes)})
}

#[test]
#[ignore = "gate"]
fn each_format_is_stored_as_confluent_does_and_printed_as_json() {
    let it = start(&["avro", "protobuf", "json"]);
    for (format, schema, stored) in [
        ("avro", ORDER, &b"\0\0\0\0\x01\x0e\n"[..]),
        ("protobuf", PROTO, b"\0\0\0\0\x02\0\x08\x07\n"),
        ("json", OBJECT, b"\0\0\0\0\x03{\"id\":7}\n"),
    ] {
        let (produce, consume) = (format!("produce {format}"), format!("consume {format}"));
        let advice = format!("run `ringmain schema register {format}-value FILE`");
        assert_fails(it.run(&produce, "{\"id\":7}"), 1, &advice);
        it.register(&format!("{format}-value"), format, schema);
        let refused = it.run(&produce, "{\"id\": 7}\n\n{\"id\":\"x\"}\n{\"id\":8}");
        let refused = assert_fails(refused, 1, "line 3 is no record: its value does not match");
        let reason = refused.stderr.split_once("with id").unwrap().1;
        assert!(
            reason.contains("`id`") || reason.contains("/id"),
            "{reason}"
        );
        assert_eq!(it.without(&consume, "").ok().stdout, stored);
        assert_eq!(it.run(&consume, "").ok().text(), "{\"id\":7}\n");
        let printed = it.run(&format!("{consume} --json"), "").ok().json();
        assert_eq!(printed["value"], json!({"id": 7}));
        assert_eq!(printed["value_schema"]["type"], format.to_uppercase());
        assert!(
            !it.without(&format!("{consume} --json"), "")
                .ok()
                .text()
                .contains("_schema")
        );
    }
    assert_fails(it.run("produce avro", "hello"), 1, "its value is not JSON");
}

#[test]
fn a_dump_without_a_registry_is_not_encoded_twice() {
    let it = start(&["t"]);
    it.register("t-value", "avro", "\"string\"");
    it.run("produce t", "\"a\"").ok();
    let dump = it.without("consume t --json", "").ok();
    assert_fails(
        it.run("produce t --json", dump.text()),
        1,
        "give --registry ''",
    );
    let with_header =
        r#"{"value":"\u0002a","headers":{"__value_schema_id":"\u0000\u0000\u0000\u0000\u0001"}}"#;
    assert_fails(
        it.run("produce t --json", with_header),
        1,
        "give --registry ''",
    );
    it.without("produce t --json --registry=", dump.text()).ok();
    assert_eq!(it.run("consume t", "").ok().text(), "\"a\"\n\"a\"\n");
}

#[test]
#[ignore = "gate, release"]
fn a_copy_through_json_keeps_versions_messages_keys_and_undecodable_records() {
    let it = start(&["t", "copy", "other"]);
    it.register("t-key", "avro", "\"string\"");
    it.register("t-value", "avro", WIDER);
    it.register("t-value", "avro", ORDER);
    it.register("events", "protobuf", PROTO);
    let wide = r#"{"id":1,"total":2,"note":"\u202e\u001b"}"#;
    for (options, line) in [
        ("--value-schema t-value:1 --key plain", wide),
        ("--key-schema -K |", r#""k"|{"id":2}"#),
        (
            "--value-schema-id 4 --value-message Refund",
            r#"{"why":"late"}"#,
        ),
        ("--json --key-schema-id 1", r#"{"key":"k","value":null}"#),
    ] {
        it.run(&format!("produce t {options}"), line).ok();
    }
    let raw = [
        &b"text"[..],
        b"\0\0\0\0\x63a",
        b"\0\0\0\0\x63\xff",
        b"\0\0\0\0\x03\xff",
        b"\0\0\0\0\x03",
    ];
    let lines = raw.map(|it| json!({"value": binary(it)}).to_string());
    it.without("produce t --json", &lines.join("\n")).ok();

    let printed = it.run("consume t --json", "");
    assert_eq!(printed.code, Some(0));
    let warnings: Vec<&str> = printed.stderr.lines().collect();
    assert!(
        matches!(warnings[..], [a, b] if a.contains("Schema 99 not found") && b.contains("offset 7")),
        "{warnings:?}"
    );
    assert!(!printed.text().contains(['\u{202e}', '\u{1b}']));
    assert_eq!(field(&printed, "value")[6], binary(raw[2]));
    assert_eq!(field(&printed, "value_schema")[2]["message"], "shop.Refund");
    let plain = it.run("consume t -K | --from 1 -n 3", "").ok();
    assert_eq!(
        plain.text(),
        "\"k\"|{\"id\":2}\nnull|{\"why\":\"late\"}\n\"k\"|null\n"
    );

    assert_fails(
        it.without("produce copy --json", printed.text()),
        1,
        "give --registry",
    );
    it.run("produce copy --json", printed.text()).ok();
    let stored = |topic| it.without(&format!("consume {topic} -K |"), "").ok().stdout;
    assert_eq!(stored("copy"), stored("t"));

    // The topic's subject lacks the line's schema, whose id may therefore be another registry's.
    it.register("other-value", "json", OBJECT);
    it.run(
        "produce other --json",
        printed.text().lines().next().unwrap(),
    )
    .ok();
    assert!(stored("other").starts_with(b"plain|\0\0\0\0\x05{"));
}

#[test]
fn an_id_in_a_header_is_decoded_and_its_copy_has_a_prefix_instead() {
    let it = start(&["t"]);
    it.register("t-value", "avro", ORDER);
    let guid = it.run("schema show t-value --json", "").ok().json()["guid"].take();
    let parsed: uuid::Uuid = guid.as_str().unwrap().parse().unwrap();
    let header = binary(&[&[1][..], parsed.as_bytes()].concat());
    let line = json!({"value": "\u{e}", "headers": {"__value_schema_id": header}});
    it.without("produce t --json", &line.to_string()).ok();
    let printed = it.run("consume t --json", "").ok();
    assert_eq!(printed.json()["value_schema"]["guid"], guid);
    it.run("produce t --json", printed.text()).ok();
    assert_eq!(
        it.run("consume t", "").ok().text(),
        "{\"id\":7}\n{\"id\":7}\n"
    );
}

#[test]
#[ignore = "gate, release"]
fn an_unreachable_registry_ends_the_command_and_loses_no_record_of_a_group() {
    let it = start(&["t"]);
    it.register("t-value", "avro", ORDER);
    it.run("produce t", "{\"id\":7}").ok();
    let (_port, nowhere) = reserve_port();
    for line in ["consume t", "consume t --group g", "produce t"] {
        let ended = it.without(&format!("{line} --registry {nowhere}"), "{\"id\":8}");
        assert_eq!(
            assert_fails(ended, 1, "give its URL with --registry").stdout,
            b""
        );
    }
    let consume = |words: &[&str]| {
        let mut command = command(&it.broker.bootstrap(), words);
        command
            .env("RINGMAIN_REGISTRY", &it.url)
            .output()
            .unwrap()
            .stdout
    };
    assert_eq!(consume(&["consume", "t", "--group", "g"]), b"{\"id\":7}\n");
    assert_eq!(consume(&["consume", "t", "--registry"]), b"{\"id\":7}\n");
    assert_eq!(
        consume(&["consume", "t", "--registry", ""]),
        b"\0\0\0\0\x01\x0e\n"
    );
}
