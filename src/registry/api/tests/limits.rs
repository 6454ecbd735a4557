use serde_json::{Value, json};

use super::{Machine, record, with};
use crate::api::Unrestricted;
use ringmain_schema::limits::{REFERENCE_DEPTH_MAX, TEXT_BYTES_MAX};

fn linked(number: usize) -> Value {
    let Some(before) = number.checked_sub(1) else {
        return json!({"schemaType": "JSON", "schema": "{}"});
    };
    let name = format!("s{before}");
    json!({"schemaType": "JSON", "schema": json!({"$ref": name}).to_string(), "references": [{"name": name, "subject": name, "version": 1}]})
}

#[test]
fn a_chain_of_references_ends_at_its_limit() {
    let mut it = Machine::default();
    for number in 0..=REFERENCE_DEPTH_MAX {
        it.register(&format!("s{number}"), linked(number));
    }
    let refusal = it.refusal(
        "POST /subjects/last/versions",
        linked(REFERENCE_DEPTH_MAX + 1),
    );
    assert_eq!(refusal.error_code, 42201);
    assert!(
        refusal.message.contains("chains of up to 100"),
        "{refusal:?}"
    );
}

#[test]
fn large_and_deep_requests_are_refused() {
    let mut it = Machine::default();
    let references = vec![json!({"name": "n", "subject": "s", "version": 1}); 1001];
    for (subject, body, code) in [
        (
            "s",
            json!({"schema": format!("{{\"doc\":\"{}\"}}", "x".repeat(TEXT_BYTES_MAX))}),
            42209,
        ),
        ("s", json!({"schema": "[".repeat(100_000)}), 42201),
        (
            "s",
            with(record("A"), json!({"references": references})),
            42201,
        ),
        (&"s".repeat(1025), record("A"), 42208),
    ] {
        let refusal = it.refusal(&format!("POST /subjects/{subject}/versions"), body);
        assert_eq!(refusal.error_code, code, "{refusal:?}");
        assert!(refusal.message.len() < 1000, "{refusal:?}");
    }
}

#[test]
#[ignore = "gate"]
fn a_transitive_check_of_large_versions_stops_and_its_advice_works() {
    let mut it = Machine::default();
    let large = |number: usize| {
        let doc = number.to_string() + &"x".repeat(1_000_000);
        json!({"schema": json!({"type": "record", "name": "R", "doc": doc, "fields": []}).to_string()})
    };
    for number in 0..9 {
        let key = json!({"keytype": "SCHEMA", "subject": "s", "version": number + 1});
        let mut stored = crate::record::Record::raw(key.to_string().into(), None);
        stored.value = Some(
            with(large(number), json!({"id": number + 1}))
                .to_string()
                .into(),
        );
        it.append(stored);
    }
    it.send("PUT /config", json!({"compatibility": "FULL_TRANSITIVE"}));
    let refusal = it.refusal("POST /subjects/s/versions", record(""));
    assert!(
        refusal
            .message
            .contains("a compatibility level that compares fewer"),
        "{refusal:?}"
    );
    it.send("PUT /config", json!({"compatibility": "FULL"}));
    assert_eq!(it.register("s", record("")), 10);
}

#[test]
fn the_highest_id_and_version_are_the_last() {
    let mut it = Machine::default();
    it.send("PUT /mode", json!({"mode": "IMPORT"}));
    it.register(
        "s",
        with(record("A"), json!({"id": i32::MAX, "version": i32::MAX})),
    );
    it.send("PUT /mode", json!({"mode": "READWRITE"}));
    for subject in ["s", "t"] {
        let result = it.call_as(
            &Unrestricted,
            &format!("POST /subjects/{subject}/versions"),
            &record("Ab"),
        );
        assert_eq!(result.unwrap_err().error_code, 42205);
    }
    assert_eq!(it.register(":.c:t", record("Ab")), 1);
}

#[test]
#[ignore = "gate"]
fn every_route_stops_parsing_at_the_budget() {
    let mut it = Machine::default();
    let large = json!({"schemaType": "JSON", "schema": json!({"title": "x".repeat(1_000_000)}).to_string()});
    it.register("s0", large.clone());
    for number in 0..8 {
        it.register(&format!(":.c{number}:t"), record("A"));
        it.register(&format!("u{number}"), linked(1));
    }
    for (line, body) in [
        ("POST /subjects/t", large),
        ("GET /schemas?format=resolved", Value::Null),
    ] {
        let refusal = it.refusal(line, body);
        assert!(
            refusal.message.contains("bytes of schemas to be parsed"),
            "{refusal:?}"
        );
    }
}

#[test]
#[ignore = "gate"]
fn a_large_subject_of_another_registry_is_indexed_over_several_requests() {
    let mut it = Machine::default();
    let text = |number: usize, space: &str| {
        format!(r#"{{"title":{space}"{number}{}"}}"#, "x".repeat(1_000_000))
    };
    for number in 1..=8 {
        let key = json!({"keytype": "SCHEMA", "subject": "s", "version": number});
        let value = json!({"id": number, "schemaType": "JSON", "schema": text(number, " ")});
        it.foreign(&key.to_string(), &value.to_string());
    }
    let first = json!({"schemaType": "JSON", "schema": text(1, "")});
    assert_eq!(
        it.refusal("POST /subjects/s/versions", first.clone())
            .error_code,
        503
    );
    assert_eq!(it.register("s", first), 1);
}
