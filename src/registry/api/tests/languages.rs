//! Schemas that other tools accept.

use serde_json::{Value, json};

use super::{Machine, with};
use ringmain_schema::{Checks, Format, Schema};

/// In the form of Debezium's change events, for the topic prefix `shop-eu-1` and a column `2nd-driver`.
fn debezium(more_fields: &[Value]) -> Value {
    let mut fields = vec![
        json!({"name": "id", "type": "int"}),
        json!({"name": "2nd-driver", "type": "string"}),
    ];
    fields.extend_from_slice(more_fields);
    let row = json!({"type": "record", "name": "Value", "fields": fields, "connect.name": "shop-eu-1.public.vans.Value"});
    let fields = json!([
        {"name": "before", "type": ["null", row], "default": null},
        {"name": "after", "type": ["null", "Value"], "default": null},
    ]);
    let schema = json!({"type": "record", "name": "Envelope", "namespace": "shop-eu-1.public.vans", "fields": fields});
    json!({"schema": schema.to_string()})
}

#[test]
fn avro_names_are_free_without_validation_and_in_an_import() {
    let mut it = Machine::default();
    let refusal = it.refusal("POST /subjects/vans/versions", debezium(&[]));
    assert!(
        refusal
            .message
            .contains("set `validateNewSchemas` to false"),
        "{refusal:?}"
    );
    it.send("PUT /mode/imported", json!({"mode": "IMPORT"}));
    assert_eq!(
        it.register(
            "imported",
            with(debezium(&[]), json!({"id": 7, "version": 1}))
        ),
        7
    );
    it.send("PUT /config", json!({"validateNewSchemas": false}));
    assert_eq!(it.register("vans", debezium(&[])), 7);

    it.compact_and_restart();
    let required = debezium(&[json!({"name": "größe", "type": "int"})]);
    assert_eq!(
        it.refusal("POST /subjects/vans/versions", required)
            .error_code,
        40901
    );
    let optional = debezium(&[json!({"name": "größe", "type": "int", "default": 0})]);
    assert_eq!(it.register("vans", optional.clone()), 8);
    it.send("PUT /config", json!({"validateNewSchemas": true}));
    assert_eq!(it.register("vans", optional), 8);
    assert_eq!(it.send("POST /subjects/imported", debezium(&[]))["id"], 7);

    let stored = it.request_without_body("GET /schemas/ids/7");
    let schema = Schema::parse(
        Format::Avro,
        stored["schema"].as_str().unwrap(),
        &[],
        Checks::Lenient,
    );
    let json = r#"{"before":null,"after":{"id":1,"2nd-driver":"a"}}"#;
    assert_eq!(
        schema.unwrap().decode(b"\0\x02\x02\x02a").as_deref(),
        Ok(json)
    );
}

fn protobuf(default: &str) -> Value {
    let schema = format!("message M {{ optional double a = 1 [default = {default}]; }}");
    json!({"schemaType": "PROTOBUF", "schema": schema})
}

#[test]
fn a_rounded_text_is_found_only_where_it_may_have_been_rounded() {
    let mut it = Machine::default();
    it.replay(include_str!(
        "../../../../tests/fixtures/schemas/ringmain-2.tsv"
    ));
    it.send("PUT /config", json!({"normalize": true}));
    for _ in 0..2 {
        // Both subjects have the default 0. Release 0.4.0 stored that for 0.0001.
        assert_eq!(it.register("rounded", protobuf("0.0001")), 1);
        assert_eq!(
            it.send("POST /subjects/rounded", protobuf("0.0001"))["id"],
            1
        );
        assert_eq!(it.register("exact", protobuf("0")), 1);
        assert_eq!(it.register("exact", protobuf("0.0001")), 2);
        it.compact_and_restart();
    }
    assert_eq!(it.register("exact", protobuf("0.0002")), 3);
    assert_eq!(it.register("new", protobuf("0")), 1);
    assert_eq!(it.register("new", protobuf("0.0001")), 2);
}

#[test]
fn a_descriptor_keeps_its_id_beside_an_earlier_text_with_its_custom_options() {
    let body = |schema: &str| json!({"schemaType": "PROTOBUF", "schema": schema});
    let with_option = body(
        "extend google.protobuf.FieldOptions { optional bool pii = 1000; }
        message M { optional bool a = 1 [(pii) = true]; }",
    );
    let mut scratch = Machine::default();
    assert_eq!(scratch.register("s", with_option), 1);
    let mut stored = |line| scratch.request_without_body(line)["schema"].take();
    let text = stored("GET /schemas/ids/1");
    let descriptor = stored("GET /schemas/ids/1?format=serialized");
    let (text, descriptor) = (text.as_str().unwrap(), descriptor.as_str().unwrap());

    // Release 0.4.0 stored the descriptor without its option, and so as a second version.
    let mut it = Machine::default();
    for (id, text) in [(1, text), (2, &text.replace(" [(pii) = true]", ""))] {
        let key = json!({"keytype": "SCHEMA", "subject": "s", "version": id, "magic": 1});
        let value = json!({"subject": "s", "version": id, "id": id, "schemaType": "PROTOBUF", "schema": text});
        it.replay(&format!("ringmain=\t{key}\t{value}"));
    }
    assert_eq!(it.register("s", body(text)), 1);
    assert_eq!(it.register("s", body(descriptor)), 2);
}
