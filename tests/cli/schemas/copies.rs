//! `consume --json | produce --json` with a registry stores the same bytes, or refuses.

use serde_json::{Value, json};

use super::records::{binary, field, start};
use super::{Registry, assert_fails};

const PRICED: &str = r#"{"type":"record","name":"Item","fields":[
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}}]}"#;
const TRIP: &str = r#"syntax = "proto3"; message Trip { map<string, string> tags = 1; double km = 2;
    message Stop { string city = 1; } message Leg { string road = 1; } }"#;

fn store(it: &Registry, topic: &str, values: &[&[u8]]) {
    let lines: Vec<_> = values
        .iter()
        .map(|it| json!({"value": binary(it)}).to_string())
        .collect();
    it.without(&format!("produce {topic} --json"), &lines.join("\n"))
        .ok();
}

fn stored(it: &Registry, topic: &str) -> Vec<Value> {
    field(
        &it.without(&format!("consume {topic} --json"), "").ok(),
        "value",
    )
}

#[test]
#[ignore = "gate, release"]
fn a_copy_keeps_what_json_does_not_show() {
    let it = start(&["t", "copy"]);
    it.register("a", "avro", PRICED);
    it.register("b", "avro", r#"{"type":"map","values":"float"}"#);
    it.register("c", "protobuf", TRIP);
    it.register("d", "json", r#"{"properties":{"id":{"type":"integer"}}}"#);
    let rows: &[(&[u8], Value)] = &[
        (b"\0\0\0\0\x01\x04\x04\xE2", json!({"price": "12.50"})),
        // A decimal with redundant bytes, and one that exceeds its precision.
        (b"\0\0\0\0\x01\x06\0\x04\xE2", json!({"price": "12.50"})),
        (b"\0\0\0\0\x01\x0A12.50", json!({"price": "2112952865.76"})),
        // A key twice, and a NaN with a payload.
        (
            b"\0\0\0\0\x02\x04\x02k\0\0\0\0\x02k\x01\0\xC0\x7F\0",
            json!({"k": "NaN"}),
        ),
        // An unknown field, and a known one with another wire type.
        (
            b"\0\0\0\0\x03\0\x48\x07\x10\x01",
            json!({"tags": {}, "km": 0.0}),
        ),
        (b"\0\0\0\0\x03\x04\0\x04\x0A\x01a", json!({"road": "a"})),
        (b"\0\0\0\0\x04{ \"id\": 1 }", json!({"id": 1})),
        (
            b"\0\0\0\0\x04{\"id\":\"invalid\"}",
            json!({"id": "invalid"}),
        ),
    ];
    store(&it, "t", &Vec::from_iter(rows.iter().map(|it| it.0)));
    let printed = it.run("consume t --json", "").ok();
    assert_eq!(
        field(&printed, "value"),
        Vec::from_iter(rows.iter().map(|it| it.1.clone()))
    );
    let tag = json!({"id": 1, "type": "AVRO", "logical_types": true});
    assert_eq!(field(&printed, "value_schema")[0], tag);
    it.run("produce copy --json", printed.text()).ok();
    assert_eq!(stored(&it, "copy"), stored(&it, "t"));

    let edited = |index: usize, value: Value| {
        let line = printed.text().lines().nth(index).unwrap();
        let mut line: Value = serde_json::from_str(line).unwrap();
        line["value"] = value;
        it.run("produce copy --json", &line.to_string())
    };
    edited(1, json!({"price": "0.01"})).ok();
    assert_eq!(stored(&it, "copy").pop().unwrap(), "\0\0\0\0\x01\x02\x01");
    assert_fails(edited(4, json!({"km": 1})), 1, "it has unknown fields");
    assert_fails(edited(7, json!({"id": "other"})), 1, "must be an integer");
}

#[test]
fn lines_of_release_0_4_0_keep_their_decimals_or_are_refused() {
    let it = start(&["t"]);
    it.register("t-value", "avro", PRICED);
    let line = |price: &str, more: &str| {
        let line = format!(
            r#"{{"offset":0,"value":{{"price":"{price}"}},"value_schema":{{"id":1,"type":"AVRO"{more}}}}}"#
        );
        it.run("produce t --json", &line)
    };
    line("\\u0004â", "").ok();
    for price in ["12", "12.505"] {
        assert_fails(line(price, ""), 1, "set `value_schema.logical_types`");
    }
    line("12", r#","logical_types":false"#).ok();
    line("12", r#","logical_types":true"#).ok();
    it.run("produce t", "{\"price\":\"12.50\"}\n{\"price\":12.50}")
        .ok();
    assert_fails(
        it.run("produce t", r#"{"price":12.505}"#),
        1,
        "field `price`: expected a decimal",
    );
    assert_eq!(
        field(&it.run("consume t", "").ok(), "price"),
        ["12.50", "125.94", "12.00", "12.50", "12.50"]
    );
}

#[test]
fn a_record_that_can_be_two_messages_stays_undecoded_until_one_is_named() {
    let it = start(&["t", "copy"]);
    it.register("t-value", "protobuf", TRIP);
    // Go's serializer writes this for a `Stop`, and Java's for a `Leg`.
    store(&it, "t", &[b"\0\0\0\0\x01\x04\0\x02\x0A\x04Oslo"]);
    let undecided = assert_fails(
        it.run("consume t --json", ""),
        0,
        "`Trip.Stop` or `Trip.Leg`",
    );
    assert_eq!(field(&undecided, "value_schema"), [Value::Null]);
    let named = it.run("consume t --json --value-message Stop", "").ok();
    assert_eq!(named.json()["value"], json!({"city": "Oslo"}));
    for lines in [undecided, named] {
        it.run("produce copy --json", lines.text()).ok();
    }
    assert_eq!(
        stored(&it, "copy"),
        [stored(&it, "t"), stored(&it, "t")].concat()
    );
}
