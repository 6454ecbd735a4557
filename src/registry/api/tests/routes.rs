use serde_json::{Value, json};

use super::{Machine, record, referring, with};
use crate::api::{IdCheck, Request, Unrestricted, respond};
use ringmain_base::memory::Unlimited;
use ringmain_base::schema_ids::{SchemaId, SubjectStrategy};

#[test]
fn a_schema_has_one_id_under_all_subjects_however_it_is_spelled() {
    let mut it = Machine::default();
    let body = json!({"schema": "{ \"type\": \"string\" }", "references": null, "id": -1, "version": null, "other": 1});
    let expected = json!({"id": 1, "version": 1, "guid": "095d71cf-1255-6b9d-5e33-0ad575b3df5d", "schemaType": "AVRO", "schema": "\"string\""});
    assert_eq!(
        it.send("POST /subjects/a%2Fb/versions", body.clone()),
        expected
    );
    assert_eq!(it.send("POST /subjects/a%2Fb/versions/", body), expected);
    assert_eq!(it.register("c", json!({"schema": "\"string\""})), 1);
    assert_eq!(it.log.len(), 2);
    assert_eq!(
        it.request_without_body("GET /schemas/ids/1/subjects"),
        json!(["a/b", "c"])
    );
    assert_eq!(
        it.request_without_body("GET /schemas/ids/1/versions?offset=1"),
        json!([{"subject": "c", "version": 1}])
    );
    assert_eq!(
        it.request_without_body("GET /schemas/ids/1/schema"),
        "string"
    );
    assert_eq!(
        it.request_without_body("GET /schemas/ids/1?fetchMaxId=true")["maxId"],
        1
    );
    let guid = "/schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d";
    assert_eq!(
        it.request_without_body(&format!("GET {guid}"))["schema"],
        "\"string\""
    );
    assert_eq!(
        it.request_without_body(&format!("GET {guid}/ids")),
        json!([{"context": ".", "id": 1}])
    );
}

#[test]
fn the_same_text_in_two_formats_has_two_ids() {
    let mut it = Machine::default();
    let text = r#"{"type":"array","items":{"type":"array","items":"string"}}"#;
    it.register("a", json!({"schema": text}));
    it.send("PUT /mode/j", json!({"mode": "IMPORT"}));
    let json = json!({"schema": text, "schemaType": "JSON", "id": 1});
    assert_eq!(
        it.refusal("POST /subjects/j/versions", json).error_code,
        42205
    );
}

#[test]
fn old_java_clients_get_only_the_members_that_they_know() {
    let mut it = Machine::default();
    it.register("s", json!({"schema": "\"int\""}));
    for (method, target, expected) in [
        ("POST", "/subjects/s/versions", json!({"id": 1})),
        (
            "GET",
            "/schemas/ids/1?subject=s",
            json!({"schema": "\"int\""}),
        ),
        (
            "POST",
            "/subjects/s",
            json!({"id": 1, "subject": "s", "version": 1, "schema": "\"int\""}),
        ),
    ] {
        let request = Request {
            is_from_old_client: true,
            ..Request::new(method, target, r#"{"schema": "\"int\""}"#)
        };
        assert_eq!(
            respond(&it.state, &request, &Unrestricted, &Unlimited)
                .unwrap()
                .body,
            expected.to_string()
        );
    }
}

#[test]
fn each_level_compares_its_versions_in_its_directions() {
    // The earlier versions, the new one, and the levels that accept it besides NONE.
    for (first, second, new, accepting) in [
        (
            "A",
            "A",
            "Ab",
            "BACKWARD BACKWARD_TRANSITIVE FORWARD FORWARD_TRANSITIVE FULL FULL_TRANSITIVE",
        ),
        ("A", "A", "AB", "FORWARD FORWARD_TRANSITIVE"),
        ("AB", "AB", "A", "BACKWARD BACKWARD_TRANSITIVE"),
        ("A", "AB", "ABc", "BACKWARD FORWARD FORWARD_TRANSITIVE FULL"),
        ("AB", "A", "Ac", "BACKWARD BACKWARD_TRANSITIVE FORWARD FULL"),
        ("A", "A", "B", ""),
    ] {
        for level in
            "NONE BACKWARD BACKWARD_TRANSITIVE FORWARD FORWARD_TRANSITIVE FULL FULL_TRANSITIVE"
                .split(' ')
        {
            let mut it = Machine::default();
            it.send("PUT /config", json!({"compatibility": "none"}));
            it.register("s", record(first));
            it.register("s", record(second));
            it.send("PUT /config/s", json!({"compatibility": level}));
            let expected = level == "NONE" || accepting.split(' ').any(|it| it == level);
            let tested = it.send("POST /compatibility/subjects/s/versions", record(new));
            assert_eq!(
                tested,
                json!({"is_compatible": expected}),
                "{first} {second} {new} {level}"
            );
            let registered = it.call_as(&Unrestricted, "POST /subjects/s/versions", &record(new));
            assert_eq!(
                registered.err().map(|it| it.error_code),
                (!expected).then_some(40901)
            );
        }
    }
}

#[test]
fn a_refusal_names_the_field_and_the_rule_and_its_advice_works() {
    let mut it = Machine::default();
    it.register("s", record("A"));
    let message = it
        .refusal("POST /subjects/s/versions", record("AZ"))
        .message;
    for part in [
        "READER_FIELD_MISSING_DEFAULT_VALUE",
        "Z",
        "default",
        "oldSchemaVersion: 1",
        "BACKWARD",
    ] {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(it.register("s", record("Az")), 2);
}

#[test]
fn bad_requests_get_confluents_codes() {
    let mut it = Machine::default();
    it.register("s", record("A"));
    let bad_default =
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":"x"}]}"#;
    let rule =
        json!({"ruleSet": {"domainRules": [{"name": "r", "type": "CEL", "mode": "UPGRADE"}]}});
    for (line, body, code) in [
        ("GET /nothing", Value::Null, 404),
        ("PUT /subjects", Value::Null, 405),
        ("GET /subjects/%FF/versions", Value::Null, 400),
        ("GET /subjects?limit=x", Value::Null, 400),
        ("GET /subjects/t/versions", Value::Null, 40401),
        ("GET /subjects/s/versions/2", Value::Null, 40402),
        ("GET /subjects/s/versions/0", Value::Null, 42202),
        ("GET /subjects/s/versions/2147483648", Value::Null, 42202),
        ("GET /schemas/ids/2", Value::Null, 40403),
        ("GET /schemas/ids/x", Value::Null, 40403),
        ("GET /schemas/guids/x", Value::Null, 40403),
        ("POST /subjects/s", record("B"), 40403),
        ("POST /subjects/t", record("A"), 40401),
        ("GET /config/s", Value::Null, 40408),
        ("GET /mode/s", Value::Null, 40409),
        ("DELETE /config/s", Value::Null, 40401),
        ("PUT /config", json!({"compatibility": "SOME"}), 42203),
        ("PUT /config", json!({"normalize": 3}), 400),
        ("PUT /mode", json!({"mode": "SOME"}), 42204),
        ("PUT /mode", json!({"mode": "IMPORT"}), 42205),
        ("POST /subjects/t/versions", json!(["\"int\""]), 400),
        (
            "POST /subjects/t/versions",
            json!({"schema": {"type": "int"}}),
            400,
        ),
        ("POST /subjects/t/versions", json!({}), 42201),
        ("POST /subjects/t/versions", json!({"schema": "{"}), 42201),
        (
            "POST /subjects/t/versions",
            json!({"schema": bad_default}),
            42201,
        ),
        (
            "POST /subjects/t/versions",
            json!({"schema": "{}", "schemaType": "XML"}),
            42201,
        ),
        ("POST /subjects/t/versions", referring("s", 2), 42201),
        (
            "POST /subjects/t/versions",
            with(record("A"), json!({"version": 5})),
            42201,
        ),
        (
            "POST /subjects/t/versions",
            with(record("A"), json!({"id": 5})),
            42205,
        ),
        ("POST /subjects/t/versions", with(record("A"), rule), 42210),
        ("POST /subjects/a%0Ab/versions", record("A"), 42208),
        ("POST /subjects/:.c:/versions", record("A"), 42208),
        (
            "POST /compatibility/subjects/s/versions/2",
            record("A"),
            40402,
        ),
        ("DELETE /subjects/s?permanent=true", Value::Null, 40405),
        (
            "DELETE /subjects/s/versions/1?permanent=true",
            Value::Null,
            40407,
        ),
        ("DELETE /contexts/.", Value::Null, 42211),
    ] {
        assert_eq!(
            it.refusal(line, body.clone()).error_code,
            code,
            "{line} {body}"
        );
    }
    assert_eq!(it.log.len(), 1);
}

#[test]
fn soft_deletion_keeps_the_id_and_permanent_deletion_never_frees_it() {
    let mut it = Machine::default();
    it.register("s", record("A"));
    it.register("s", record("Ab"));
    it.send("PUT /config/s", json!({"compatibility": "FULL"}));
    assert_eq!(
        it.request_without_body("DELETE /subjects/s/versions/latest"),
        2
    );
    assert_eq!(it.code("DELETE /subjects/s/versions/2"), 40406);
    assert_eq!(
        it.code("DELETE /subjects/s/versions/latest?permanent=true"),
        40407
    );
    assert_eq!(
        it.request_without_body("GET /subjects/s/versions/latest")["version"],
        1
    );
    assert_eq!(
        it.request_without_body("GET /subjects/s/versions?deletedAsNegative=true"),
        json!([1, -2])
    );
    assert_eq!(
        it.request_without_body("GET /subjects/s/versions?deletedOnly=true"),
        json!([2])
    );
    assert_eq!(
        it.send("POST /subjects/s?deleted=True", record("Ab"))["deleted"],
        true
    );
    // The same schema again is a new version, which replaces the deleted one.
    assert_eq!(it.register("s", record("Ab")), 2);
    assert_eq!(
        it.request_without_body("GET /subjects/s/versions?deleted=true"),
        json!([1, 3])
    );
    assert_eq!(it.request_without_body("DELETE /subjects/s"), json!([1, 3]));
    assert_eq!(it.code("DELETE /subjects/s"), 40404);
    it.compact_and_restart();
    assert_eq!(
        [
            it.request_without_body("GET /subjects"),
            it.request_without_body("GET /subjects?deleted=true")
        ],
        [json!([]), json!(["s"])]
    );
    it.request_without_body("GET /schemas/ids/2");
    assert_eq!(
        it.request_without_body("DELETE /subjects/s?permanent=true"),
        json!([1, 3])
    );
    it.compact_and_restart();
    assert_eq!(
        [it.code("GET /schemas/ids/2"), it.code("GET /config/s")],
        [40403, 40408]
    );
    assert_eq!(it.register("s", record("C")), 3);
    it.compact_and_restart();
    assert_eq!(
        it.request_without_body("GET /subjects/s/versions"),
        json!([1])
    );

    it.send("PUT /mode?force=true", json!({"mode": "IMPORT"}));
    let refusal = it.refusal(
        "POST /subjects/t/versions",
        with(record("D"), json!({"id": 1})),
    );
    assert!(
        refusal.message.ends_with("Import into a new context"),
        "{refusal:?}"
    );
    it.send("PUT /mode/:.new:", json!({"mode": "IMPORT"}));
    assert_eq!(
        it.register(":.new:t", with(record("D"), json!({"id": 1}))),
        1
    );
    assert_eq!(it.register("t", with(record("A"), json!({"id": 1}))), 1);
}

#[test]
fn a_referenced_version_outlasts_its_referrers() {
    let mut it = Machine::default();
    it.register("inner", record("A"));
    assert_eq!(it.register("outer", referring("inner", -1)), 2);
    assert_eq!(
        it.request_without_body("GET /schemas/ids/2")["references"][0]["version"],
        1
    );
    assert_eq!(
        it.request_without_body("GET /subjects/inner/versions/1/referencedby"),
        json!([2])
    );
    let inlined =
        json!({"schema": it.request_without_body("GET /schemas/ids/2?format=resolved")["schema"]});
    assert_eq!(it.send("POST /subjects/outer", inlined)["id"], 2);
    assert_eq!(
        [
            it.code("DELETE /subjects/inner"),
            it.code("DELETE /subjects/inner/versions/1")
        ],
        [42206; 2]
    );
    it.request_without_body("DELETE /subjects/outer");
    it.request_without_body("DELETE /subjects/inner");
    assert_eq!(it.code("DELETE /subjects/inner?permanent=true"), 42206);
    assert_eq!(
        it.refusal("POST /subjects/other/versions", referring("inner", 1))
            .error_code,
        42201
    );
    // Records with id 2 still need version 1.
    it.register("inner", record("A"));
    assert_eq!(
        it.request_without_body("GET /subjects/inner/versions?deleted=true"),
        json!([1, 2])
    );
    it.request_without_body("DELETE /subjects/outer?permanent=true");
    it.request_without_body("DELETE /subjects/inner/versions/1?permanent=true");
}

#[test]
fn modes_are_inherited_and_an_import_sets_ids() {
    let mut it = Machine::default();
    assert_eq!(
        it.request_without_body("GET /mode"),
        json!({"mode": "READWRITE"})
    );
    it.send("PUT /mode", json!({"mode": "import"}));
    assert_eq!(
        it.refusal("POST /subjects/s/versions", record("A"))
            .error_code,
        42205
    );
    for (fields, id, version) in [("A", 100, 7), ("B", 50, 3), ("B", 50, 3)] {
        assert_eq!(
            it.register(
                "s",
                with(record(fields), json!({"id": id, "version": version}))
            ),
            id
        );
    }
    for (fields, id, version) in [("C", 100, 8), ("C", 101, 7)] {
        let body = with(record(fields), json!({"id": id, "version": version}));
        assert_eq!(
            it.refusal("POST /subjects/s/versions", body).error_code,
            42205
        );
    }
    it.send("PUT /mode", json!({"mode": "READONLY"}));
    assert_eq!(it.register("s", record("A")), 100);
    assert_eq!(it.code("DELETE /subjects/s"), 42205);
    it.send("PUT /mode/s", json!({"mode": "READWRITE"}));
    assert_eq!(
        it.send("POST /subjects/s/versions", record("Ab"))["version"],
        8
    );
    assert_eq!(
        it.request_without_body("GET /subjects/s/versions/8")["id"],
        101
    );
    it.send("PUT /mode", json!({"mode": "READONLY_OVERRIDE"}));
    assert_eq!(it.code("DELETE /subjects/s"), 42205);
    it.send("PUT /mode", json!({"mode": null}));
    assert_eq!(it.request_without_body("GET /mode")["mode"], "READWRITE");
    it.request_without_body("DELETE /mode?recursive=true");
    assert_eq!(it.code("GET /mode/s"), 40409);
    assert_eq!(
        it.request_without_body("GET /mode/s?defaultToGlobal=true")["mode"],
        "READWRITE"
    );
}

#[test]
fn a_config_is_updated_by_member_and_inherits_the_rest() {
    let mut it = Machine::default();
    assert_eq!(
        it.request_without_body("GET /config"),
        json!({"compatibilityLevel": "BACKWARD"})
    );
    assert_eq!(
        it.send("PUT /config", json!({"compatibility": "full"})),
        json!({"compatibility": "FULL"})
    );
    it.send("PUT /config/s", json!({"normalize": true, "unknown": 1}));
    assert_eq!(
        it.request_without_body("GET /config/s"),
        json!({"compatibilityLevel": "FULL", "normalize": true})
    );
    let json = |text: &str| json!({"schemaType": "JSON", "schema": text});
    assert_eq!(
        it.register("s", json(r#"{"type":"string","title":"t"}"#)),
        1
    );
    assert_eq!(
        it.register("s", json(r#"{"title":"t","type":"string"}"#)),
        1
    );
    assert_eq!(
        it.register("t", json(r#"{"type":"string","title":"t"}"#)),
        2
    );
    it.send("PUT /config/other", json!({"alias": "s"}));
    assert_eq!(
        it.request_without_body("GET /subjects/other/versions/1")["subject"],
        "s"
    );
    assert_eq!(
        it.request_without_body("GET /schemas?aliases=true&subjectPrefix=oth")[0]["aliases"],
        json!(["other"])
    );
    assert_eq!(
        it.request_without_body("DELETE /config"),
        json!({"compatibilityLevel": "FULL"})
    );
    assert_eq!(
        it.request_without_body("GET /config/t?defaultToGlobal=true"),
        json!({"compatibilityLevel": "BACKWARD"})
    );
}

#[test]
fn the_lenient_policy_lets_an_open_object_grow() {
    let mut it = Machine::default();
    let object = |properties| json!({"schemaType": "JSON", "schema": json!({"type": "object", "properties": properties}).to_string()});
    it.register("s", object(json!({})));
    let grown = object(json!({"a": {"type": "string"}}));
    assert_eq!(
        it.refusal("POST /subjects/s/versions", grown.clone())
            .error_code,
        40901
    );
    it.send("PUT /config/s", json!({"compatibilityPolicy": "LENIENT"}));
    assert_eq!(it.register("s", grown), 2);
}

#[test]
fn a_context_has_its_own_ids_and_settings() {
    let mut it = Machine::default();
    it.register("s", record("A"));
    assert_eq!(it.register(":.c:inner", record("B")), 1);
    assert_eq!(
        it.send(
            "POST /contexts/.c/subjects/s/versions",
            referring("inner", 1)
        )["id"],
        2
    );
    assert_eq!(it.request_without_body("GET /contexts"), json!([".", ".c"]));
    assert_eq!(
        it.request_without_body("GET /subjects"),
        json!([":.c:inner", ":.c:s", "s"])
    );
    assert_eq!(
        it.request_without_body("GET /contexts/c/subjects"),
        json!([":.c:inner", ":.c:s"])
    );
    assert_eq!(
        it.request_without_body("GET /subjects?subjectPrefix=:.:"),
        json!(["s"])
    );
    assert_eq!(
        it.request_without_body("GET /subjects?subjectPrefix=:*:s"),
        json!([":.c:s", "s"])
    );
    assert_eq!(it.code("GET /schemas/ids/2"), 40403);
    for (target, subject) in [
        ("/schemas/ids/1?subject=unknown", "s"),
        ("/schemas/ids/1?subject=:.c:", ":.c:inner"),
        ("/schemas/ids/1?subject=inner", ":.c:inner"),
        ("/contexts/.c/schemas/ids/1", ":.c:inner"),
        ("/schemas/ids/2?subject=s", ":.c:s"),
        ("/subjects/:.:s/versions/1", "s"),
    ] {
        assert_eq!(
            it.request_without_body(&format!("GET {target}"))["subject"],
            subject,
            "{target}"
        );
    }
    let qualified =
        it.request_without_body("GET /subjects/:.c:s/versions/1?referenceFormat=qualified");
    assert_eq!(qualified["references"][0]["subject"], ":.c:inner");
    it.send("PUT /contexts/.c/config", json!({"compatibility": "NONE"}));
    assert_eq!(it.register(":.c:inner", record("C")), 3);
    assert_eq!(
        it.refusal("POST /subjects/s/versions", record("C"))
            .error_code,
        40901
    );
    for line in ["s", "s?permanent=true", "inner", "inner?permanent=true"] {
        it.request_without_body(&format!("DELETE /contexts/.c/subjects/{line}"));
    }
    assert_eq!(it.request_without_body("DELETE /contexts/.c"), "");
    it.compact_and_restart();
    assert_eq!(it.request_without_body("GET /contexts"), json!(["."]));
    assert_eq!(it.register(":.c:s", record("A")), 4);
}

#[test]
fn metadata_and_rules_are_stored_inherited_and_part_of_the_id() {
    let mut it = Machine::default();
    let metadata =
        |major: &str| json!({"metadata": {"properties": {"major": major}, "tags": null}});
    it.send("PUT /config/s", json!({"compatibilityGroup": "major"}));
    assert_eq!(it.register("s", with(record("A"), metadata("1"))), 1);
    assert_eq!(it.register("s", record("A")), 1);
    assert_eq!(it.register("s", record("Ab")), 2);
    assert_eq!(it.register("s", with(record("C"), metadata("2"))), 3);
    let rules = json!({"ruleSet": {"domainRules": [{"name": "r", "type": "CEL", "expr": "true"}]}});
    assert_eq!(it.register("s", rules), 4);
    it.compact_and_restart();
    assert_eq!(
        it.request_without_body("GET /subjects/s/metadata?key=major&value=1")["id"],
        2
    );
    assert_eq!(
        it.request_without_body("GET /schemas?ruleType=CEL")[0]["ruleSet"]["domainRules"][0]["mode"],
        "WRITEREAD"
    );
    assert_eq!(it.send("POST /subjects/s", record("C"))["id"], 4);
    let next = it.send(
        "POST /subjects/s/versions",
        with(record("Cd"), json!({"version": -1})),
    );
    assert_eq!(
        next["metadata"]["properties"],
        json!({"confluent:version": "5", "major": "2"})
    );
    assert_eq!(it.register("s", record("Cd")), 5);
}

#[test]
fn a_topic_allows_the_live_versions_of_its_subject() {
    let mut it = Machine::default();
    it.register("t-value", record("A"));
    it.register("t-value", record("Ab"));
    it.register("t-eu-value", record("C"));
    it.register("t-R", record("D"));
    it.register(
        "p.M.N",
        json!({"schemaType": "PROTOBUF", "schema": "package p; message M { message N {} }"}),
    );
    it.request_without_body("DELETE /subjects/t-value/versions/1");
    for (strategy, is_key, expected) in [
        (SubjectStrategy::TopicName, false, &[2][..]),
        (SubjectStrategy::TopicName, true, &[]),
        (SubjectStrategy::TopicRecordName, false, &[4]),
        (SubjectStrategy::RecordName, false, &[5]),
    ] {
        let check = IdCheck {
            topic: "t",
            is_key,
            strategy,
        };
        let allowed = (0..7).filter(|id| check.check(&it.state, SchemaId::Id(*id)).is_ok());
        assert_eq!(Vec::from_iter(allowed), expected, "{strategy:?}");
    }
}

#[test]
fn avros_properties_have_no_order_within_a_subject() {
    let mut it = Machine::default();
    let decimal =
        |rest| json!({"schema": format!(r#"{{"type":"bytes","logicalType":"decimal",{rest}}}"#)});
    assert_eq!(it.register("s", decimal(r#""scale":2,"precision":9"#)), 1);
    assert_eq!(it.register("s", decimal(r#""precision":9,"scale":2"#)), 1);
    assert_eq!(it.register("s", decimal(r#""precision":10,"scale":2"#)), 2);
}

/// The GUIDs are those of Confluent's 8.3.
#[test]
fn a_guid_covers_the_metadata() {
    let mut it = Machine::default();
    let schema = r#"{"type":"record","name":"A","fields":[{"name":"a","type":"int","default":0}]}"#;
    let metadata = json!({"properties": {"o": "x", "app": "1"}, "tags": {"A.a": ["PII", "B"]}});
    let registered = it.send(
        "POST /subjects/s/versions",
        json!({"schema": schema, "metadata": metadata}),
    );
    assert_eq!(registered["guid"], "c3d51085-e83c-04e5-0717-a3586669d49c");
}
