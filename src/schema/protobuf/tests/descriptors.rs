use super::*;

/// From `protoc`, as Python's serializer sends it.
const DESCRIPTOR: &str = "\
    Cgp1c2VyLnByb3RvEgNhcHAaH2dvb2dsZS9wcm90b2J1Zi90aW1lc3RhbXAucHJvdG8i9wEKBFVzZXISGAoEbmljaxgBIAEoCUgBUgVhbGlhc4gB\
    ARIsCgp0ZWFtX3JvbGVzGAIgAygLMhguYXBwLlVzZXIuVGVhbVJvbGVzRW50cnkSDgoEbWFpbBgDIAEoCUgAEi4KBHNlZW4YBCABKAsyGi5nb29n\
    bGUucHJvdG9idWYuVGltZXN0YW1wQgIYAUgAGkAKDlRlYW1Sb2xlc0VudHJ5EgsKA2tleRgBIAEoCRIdCgV2YWx1ZRgCIAEoDjIOLmFwcC5Vc2Vy\
    LlJvbGU6AjgBIhEKBFJvbGUSCQoFR1VFU1QQAEIJCgdjb250YWN0QgcKBV9uaWNrYgZwcm90bzM=";
const SOURCE: &str = r#"syntax = "proto3"; package app; import "google/protobuf/timestamp.proto";
    message User {
      optional string nick = 1 [json_name = "alias"];
      map<string, Role> team_roles = 2;
      oneof contact { string mail = 3; google.protobuf.Timestamp seen = 4 [deprecated = true]; }
      enum Role { GUEST = 0; }
    }"#;

#[test]
fn a_descriptor_is_printed_with_its_entry_messages_and_without_its_synthetic_oneofs() {
    assert_eq!(
        parse(DESCRIPTOR).unwrap().text(),
        include_str!("user.proto")
    );
}

#[test]
fn a_descriptor_finds_the_schema_that_was_registered_as_text() {
    let (descriptor, source) = (parse(DESCRIPTOR).unwrap(), parse(SOURCE).unwrap());
    assert_eq!(descriptor.normalized_text(), source.normalized_text());
    let again = |schema| parse(&serialized(schema)).unwrap();
    assert_eq!(again(&descriptor).text(), descriptor.text());
    assert_eq!(again(&source).normalized_text(), source.normalized_text());
    let relative = parse("package p; message A {} message B { optional A a = 1; }").unwrap();
    assert_eq!(again(&relative).text(), relative.text());
}

#[test]
fn a_descriptor_keeps_what_clients_need() {
    for (text, expected) in [
        (
            "message M { optional bytes a = 1 [default = '\\0\\377\\\"']; }",
            r#"[default = "\000\377\""]"#,
        ),
        (
            "message M { optional float a = 1 [default = -inf]; }",
            "[default = -inf]",
        ),
        (
            "message M { extensions 5 to max; } extend M { optional M a = 5; }",
            "extend M {\n  optional M a = 5;",
        ),
        (
            "message M { reserved 2, 4 to 6; }",
            "reserved 2;\n  reserved 4 to 6;",
        ),
        (
            "enum E { A = -1; reserved 2 to 3; }",
            "reserved 2 to 3;\n  A = -1;",
        ),
        (
            "message M {} service S { rpc R (M) returns (stream M); }",
            "rpc R (M) returns (stream M);",
        ),
        (
            "import 'lost.proto'; import public 'google/type/date.proto';",
            "\nimport public \"google/type/date.proto\";",
        ),
        (
            "option (undeclared) = 1; option optimize_for = SPEED; option go_package = {};",
            "\noption optimize_for = SPEED;\n",
        ),
        (
            "option (confluent.file_meta).tags = 'a'; option (confluent.file_meta).tags = 'b';",
            "\"a\",\n    \"b\"",
        ),
        (
            "option (confluent.file_meta) = { params: { key: 'scale', value: '2' } };",
            "value: \"2\",\n      key: \"scale\"",
        ),
    ] {
        let again = parse(&serialized(&parse(text).unwrap())).unwrap().text();
        assert!(again.contains(expected), "{text}: {again}");
        assert!(
            !again.contains("lost") && !again.contains("undeclared"),
            "{text}: {again}"
        );
    }
}

#[test]
fn a_descriptor_keeps_groups_and_custom_options_and_still_has_confluents_text() {
    let checks = [("checks.proto", include_str!("protoc/checks.proto"))];
    let parse = |text: &str| parse_with(text, &checks, STRICT).unwrap();
    let source = parse(
        "import 'checks.proto'; message M {
          optional group Line = 1 { optional string a = 2 [(checks.field).text.(checks.plate) = true]; }
        }",
    );
    let descriptor = parse(&serialized(&source));
    let in_line = |text: String| Vec::from_iter(text.split_whitespace()).join(" ");
    assert_eq!(
        in_line(descriptor.text()),
        "import \"checks.proto\"; message M { optional group Line = 1 { \
        optional string a = 2 [(checks.field) = { text: { [checks.plate]: true } }]; } }"
    );
    assert_eq!(descriptor.normalized_text(), source.normalized_text());
    assert_eq!(
        in_line(descriptor.confluent_text(false)),
        "import \"checks.proto\"; message M { optional Line line = 1; message Line { optional string a = 2; } }"
    );
    let record = descriptor.decode(b"\0\x0B\x12\x01x\x0C");
    assert_eq!(record.as_deref(), Ok(r#"{"line":{"a":"x"}}"#));
}

#[test]
fn the_messages_after_a_descriptors_group_keep_their_indexes() {
    let name = |name: &str| nested(1, &[name.as_bytes()]);
    let message = |it| {
        nested(
            3,
            &[&name(it), &nested(2, &[&name("a"), b"\x18\x01\x28\x08"])],
        )
    };
    let group = nested(
        2,
        &[&name("g"), b"\x18\x01\x28\x0A", &nested(6, &[b".M.G"])],
    );
    let outer = nested(
        4,
        &[
            &name("M"),
            &group,
            &message("G"),
            &message("A"),
            &message("B"),
        ],
    );
    let schema = parse(&base64(&outer)).unwrap();
    assert!(schema.text().contains("optional group G = 1"));
    assert!(
        schema
            .text()
            .contains("message G_GroupIndex {}\n  message A {")
    );
    assert_eq!(parse(&serialized(&schema)).unwrap().text(), schema.text());
    for (index, expected) in [(0, "M.G"), (2, "M.A"), (4, "M.B")] {
        let record = schema.decode_record(&[4, 0, index, 8, 1], None).unwrap();
        assert_eq!(record.message.as_deref(), Some(expected));
    }
    let without = parse("message M { message A { optional bool a = 1; } message B {} }").unwrap();
    let found = without.incompatibilities(&schema, crate::Sides::BACKWARD, &mut Default::default());
    assert_eq!(found, Ok(Vec::new()));
}

#[test]
fn custom_options_survive_a_reference_with_its_own_descriptor_proto() {
    let copy = "package google.protobuf; message FieldOptions { extensions 1000 to max; }";
    let unit = "extend google.protobuf.FieldOptions { optional string unit = 1000; }";
    let imports = [
        ("google/protobuf/descriptor.proto", copy),
        ("unit.proto", unit),
    ];
    let parse = |text: &str| parse_with(text, &imports, STRICT).unwrap();
    let source = parse("message M { optional bool a = 1 [deprecated = true, (unit) = 'kg']; }");
    assert_eq!(parse(&serialized(&source)).text(), source.text());
}

#[test]
fn a_hostile_descriptor_is_refused() {
    let name = |name: &str| nested(1, &[name.as_bytes()]);
    let field = |rest: &[u8]| {
        nested(
            4,
            &[&name("M"), &nested(2, &[&name("a"), b"\x18\x01", rest])],
        )
    };
    for (bytes, expected) in [
        (field(b"\x28\x08\x48\x07"), "`M.a` is in oneof 7"),
        (
            field(b"\x28\x08\x48\xFF\xFF\xFF\xFF\x0F"),
            "`M.a` is in oneof -1",
        ),
        (field(b"\x28\x63"), "`a` has no type"),
        (field(b"\x28\x0A\x32\x01A"), "the group `a` needs a message"),
        (
            field(&nested(6, &[b"bool b = 2; optional bool"])),
            "is not a name",
        ),
        (nested(4, &[&name("M {} message N")]), "is not a name"),
        (nested(4, &[]), "is not a name"),
        (nested(2, &[b"a; option b = 1"]), "is not a name"),
        (
            b"\x22\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x7F".to_vec(),
            "longer than what holds it",
        ),
    ] {
        let error = error_of(parse_with(&base64(&bytes), &[], Checks::Lenient));
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let import = parse(&base64(&nested(3, &[b"a\"; message M {} import \"b"]))).unwrap();
    assert!(import.file().messages.is_empty());
}
