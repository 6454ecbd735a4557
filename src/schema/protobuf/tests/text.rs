use super::*;

const MESSY: &str = r#"// A comment.
    syntax = 'proto2'; import public "google/type/date.proto"; import "./b.proto"; import weak "w.proto"; package shop;
    import "a.proto"; option java_package = 'it' "'s\x21"; option (undeclared).a.b = 0x10;
    service Orders { rpc Place(stream Order) returns (Order) { option deprecated = true; }; rpc Get(Order) returns (Order) {} }
    enum State { OPEN = 1 [(x) = 1.50]; NEW = 0; reserved 9 to max, 5; option allow_alias = true; }
    message Order { /* Another. */
      message Line { optional int32 count = 2; oneof o { bool b = 1; } }
      oneof pay { string card = 9; Line cash = 8; }
      optional State state = 3 [json_name = "s", default = NEW, deprecated = true];
      map<string,Line> lines = 0x2;
      required string id = 1 [(confluent.field_meta) = { tags: "b" tags: "a"; doc: "d" }];
      reserved "old", 7 to 7, 4; extensions 100 to 199;
      optional group Note = 5 { optional bytes text = 1 [default = "a b"]; };
    }
    extend Order { optional int32 late = 101; } extend Order { optional int32 early = 100; }
    message Empty {}"#;

#[test]
fn the_text_has_confluents_layout() {
    let expected = include_str!("order.proto");
    assert_eq!(parse(MESSY).unwrap().text(), expected);
    assert_eq!(parse(expected).unwrap().text(), expected);
}

#[test]
fn normalizing_sorts_fields_but_not_messages_and_qualifies_names() {
    let expected = include_str!("order_normalized.proto");
    assert_eq!(parse(MESSY).unwrap().normalized_text(), expected);
    assert_eq!(parse(expected).unwrap().normalized_text(), expected);
}

#[test]
fn spellings_of_one_schema_have_one_normal_form() {
    let rules = "package r; message Rule { int32 min = 1; Rule inner = 2; repeated int32 in = 3; }
        extend google.protobuf.FieldOptions { Rule rule = 5000; }";
    let entry = "message XEntry { option map_entry = true; string key = 1; M value = 2; }";
    for (one, other) in [
        (
            "map<string, M> x = 1;",
            &*format!("repeated XEntry x = 1; {entry}"),
        ),
        ("N x = 1; message N {}", ".r.M.N x = 1; message N {}"),
        ("M.N x = 1; message N {}", "r.M\n.N x = 1; message N {}"),
        (
            "reserved 3, 1 to 1, 'a';",
            "reserved 'a'; reserved 1; reserved 3;",
        ),
        (
            "bool x = 1 [(rule).min = 16];",
            "bool x = 1 [(.r.rule) = { min: 0x10, in: [] }];",
        ),
        (
            "bool x = 1 [(rule).in = 1, (rule).in = 2];",
            "bool x = 1 [(rule) = { in: [1, 2] }];",
        ),
        (
            "bool x = 1 [(rule).inner.min = 1, (rule).inner.in = 2];",
            "bool x = 1 [(rule) = { inner { in: [2] min: 1 } }];",
        ),
        (
            "option (a) = 1e3; option (b) = 010;",
            "option (b) = 8; option (a) = 1000.0001;",
        ),
    ] {
        let normal = |body| proto3(&format!("{rules} message M {{ {body} }}")).normalized_text();
        assert_eq!(normal(one), normal(other), "{one}");
    }
}

#[test]
fn ignoring_extensions_keeps_only_standard_options_and_confluents() {
    let schema = parse(
        "option (a) = 1; message M { optional bool b = 1 [(c) = 1, (confluent.field_meta).doc = 'd'];
        extensions 5; } extend M { optional bool e = 5; }",
    );
    let schema = schema.unwrap();
    let expected =
        "\nmessage M {\n  optional bool b = 1 [(confluent.field_meta).doc = \"d\"];\n}\n";
    assert_eq!(
        schema.formatted_text("ignore_extensions").unwrap().unwrap(),
        expected
    );
    assert_eq!(schema.formatted_text("resolved"), Ok(None));
}

#[test]
fn what_only_protoc_refuses_is_accepted() {
    for body in [
        "enum A { X = 0; } enum B { X = 0; }",
        "enum A { X = 1; Y = 1; }",
        "import 'validate.proto'; message M { string a = 1 [(validate.rules).string.min_len = 1]; }",
        "message M { google.protobuf.Timestamp a = 1; google.type.Money b = 2; confluent.type.Decimal c = 3; }",
        "message M { reserved 1 to max; string a_b = 1; string aB = 2; }",
        "package a.b; message M { message a {} a.b.M m = 1; }",
    ] {
        proto3(body);
    }
}

#[test]
fn an_error_names_its_location_and_a_stored_schema_may_have_it() {
    for (text, expected, can_be_stored) in [
        (
            "package p; message M { optional N n = 1; }",
            "`p.M.n` uses the unknown type `N`",
            true,
        ),
        (
            "import 'n.proto'; message M { map<bool, N> n = 1; }",
            "reference for the import \"n.proto\"",
            true,
        ),
        (
            "service S { rpc R (N) returns (N); }",
            "`S.R` uses the unknown type",
            true,
        ),
        (
            "extend N { optional bool a = 1; }",
            "`a` uses the unknown type `N`",
            true,
        ),
        (
            "message M { optional bool a = 1; oneof o { bool b = 1; } }",
            "`M.b` has the number 1, which `a`",
            true,
        ),
        (
            "message M { optional bool a = 1; optional bool a = 2; }",
            "`M.a` is declared twice",
            true,
        ),
        (
            "service S { rpc R (bool) returns (bool); }",
            "`S.R` needs a message",
            true,
        ),
        ("message M {} enum M {}", "`M` is declared twice", true),
        (
            "message M { optional bool a = 0; }",
            "`M.a` must have a number from 1",
            true,
        ),
        (
            "edition = '2023'; message M { bool a = 1; reserved b; }",
            "editions are not supported",
            true,
        ),
        (
            "message M {\n  bool a = 1; }",
            "line 2, column 3: expected optional",
            true,
        ),
        (
            "syntax = 'proto3'; message M { required bool a = 1; }",
            "no required fields",
            true,
        ),
        ("option (a).b.(c) = 1;", "write `.a = { [b]: c }`", true),
        ("message M { map<float, M> a = 1; }", "a map's key", false),
        (
            "message M { optional bool a = 4294967297; }",
            "not an integer of 32 bits",
            false,
        ),
        (
            "message M { optional bool a = 1;",
            "column 33: expected `}`",
            false,
        ),
        ("option a = 'b\\", "no closing quote", false),
        ("syntax = 'proto4';", "proto2 or proto3", false),
        ("{\"type\": \"string\"}", "line 1, column 1", false),
        (
            "nonsense",
            "neither Protobuf's text nor a valid descriptor",
            false,
        ),
    ] {
        let error = error_of(parse(text));
        assert!(error.contains(expected), "{text}: {error}");
        assert_eq!(
            parse_with(text, &[], Checks::Lenient).is_ok(),
            can_be_stored,
            "{text}"
        );
    }
}

#[test]
fn a_broken_reference_stops_only_a_new_schema() {
    let imports = [("a.proto", "message {")];
    assert!(error_of(parse_with("", &imports, STRICT)).contains("in the reference \"a.proto\""));
    assert!(parse_with("", &imports, Checks::Lenient).is_ok());
}
