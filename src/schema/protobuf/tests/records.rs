use super::*;

fn with_field(declaration: &str) -> Schema {
    proto3(&format!(
        "message M {{ {declaration} }} message N {{ int32 x = 1; int32 y = 2; }} enum E {{ A = 0; B = 1; }}"
    ))
}

fn record(message: &[u8]) -> Vec<u8> {
    [b"\0", message].concat()
}

#[test]
fn values_have_proto3s_json_in_both_directions() {
    let rows: &[(&str, &[u8], &str)] = &[
        (
            "int32",
            b"\x08\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01",
            "-1",
        ),
        ("sint64", b"\x08\x03", "\"-2\""),
        ("fixed32", b"\x0D\xFF\xFF\xFF\xFF", "4294967295"),
        ("float", b"\x0D\xCD\xCC\xCC\x3D", "0.1"),
        ("double", b"\x09\0\0\0\0\0\0\xF0\xFF", "\"-Infinity\""),
        ("optional bool", b"\x08\0", "false"),
        ("string", b"\x0A\x02\n\"", r#""\n\"""#),
        ("bytes", b"\x0A\x01\xFF", "\"/w==\""),
        ("repeated E", b"\x0A\x03\0\x01\x07", r#"["A","B",7]"#),
        (
            "repeated N",
            b"\x0A\0\x0A\x02\x10\x01",
            r#"[{"x":0,"y":0},{"x":0,"y":1}]"#,
        ),
        (
            "map<bool, N>",
            b"\x0A\x04\x08\x01\x12\0",
            r#"{"true":{"x":0,"y":0}}"#,
        ),
        (
            "google.protobuf.Timestamp",
            b"\x0A\x05\x08\x3C\x10\xE8\x07",
            "\"1970-01-01T00:01:00.000001Z\"",
        ),
        ("google.protobuf.Duration", b"\x0A\x02\x08\x3C", "\"60s\""),
        (
            "google.protobuf.FieldMask",
            b"\x0A\x08\x0A\x03a_b\x0A\x01c",
            "\"aB,c\"",
        ),
        ("google.protobuf.Int64Value", b"\x0A\0", "\"0\""),
        ("google.protobuf.Value", b"\x0A\x02\x08\0", "null"),
        (
            "google.protobuf.Struct",
            b"\x0A\x09\x0A\x07\x0A\x01k\x12\x02\x32\0",
            r#"{"k":[]}"#,
        ),
        (
            "google.protobuf.Any",
            b"\x0A\x09\x0A\x03t/N\x12\x02\x08\x01",
            r#"{"@type":"t/N","x":1,"y":0}"#,
        ),
        (
            "google.protobuf.Any",
            b"\x0A\x09\x0A\x03t/Q\x12\x02\x08\x01",
            r#"{"@type":"t/Q","value":"CAE="}"#,
        ),
    ];
    for (type_name, bytes, value) in rows {
        let schema = with_field(&format!("{type_name} a_b = 1;"));
        let json = format!("{{\"a_b\":{value}}}");
        assert_eq!(
            schema.decode(&record(bytes)).as_ref(),
            Ok(&json),
            "{type_name}"
        );
        assert_eq!(schema.encode(&json, None), Ok(record(bytes)), "{type_name}");
    }
}

#[test]
fn fields_without_presence_are_shown_at_their_default() {
    const FIELDS: &str =
        "int32 a = 1; int64 b = 2; double c = 3; bool d = 4; string e = 5; bytes f = 6; E g = 7;";
    const DEFAULTS: &str = r#"{"a":0,"b":"0","c":0.0,"d":false,"e":"","f":"","g":"A"}"#;
    const IMPLICIT: &str = "edition = '2023'; option features.field_presence = IMPLICIT;";
    for (head, body, json) in [
        ("syntax = 'proto3';", FIELDS, DEFAULTS),
        (IMPLICIT, FIELDS, DEFAULTS),
        ("edition = '2023';", FIELDS, "{}"),
        (IMPLICIT, "bool a = 1 [features.field_presence = EXPLICIT]; M b = 2;", "{}"),
        (
            "syntax = 'proto3';",
            "optional bool a = 1; M b = 2; oneof o { bool c = 3; } Lost d = 4; google.protobuf.BoolValue e = 5;",
            "{}",
        ),
        (
            "syntax = 'proto2';",
            "optional int32 a = 1 [default = 5]; map<bool, M> d = 4; repeated group C = 3 {} repeated E b = 2;
            extensions 9; extend M { repeated bool e = 9; }",
            r#"{"b":[],"c":[],"d":{}}"#,
        ),
    ] {
        let text = format!("{head} message M {{ {body} }} enum E {{ A = 0; }}");
        let schema = parse_with(&text, &[], Checks::Lenient).unwrap();
        assert_eq!(schema.decode(&record(b"")).as_deref(), Ok(json), "{text}");
        assert_eq!(schema.encode(json, None), Ok(record(b"")), "{text}");
    }
}

#[test]
fn a_group_is_a_type_but_no_record() {
    let schema = "message M { optional G other = 2; optional group G = 1 { optional N n = 1; message N {} } }";
    let schema = parse(schema).unwrap();
    let (json, bytes) = (
        r#"{"g":{"n":{}},"other":{}}"#,
        record(b"\x0B\x0A\0\x0C\x12\0"),
    );
    assert_eq!(schema.decode(&bytes).as_deref(), Ok(json));
    assert_eq!(schema.encode(json, None), Ok(bytes));
    assert!(error_of(schema.encode("{}", Some("M.G.N"))).contains("cannot be a record"));
}

#[test]
fn a_file_counts_the_groups_of_its_extensions_in_an_index_or_not() {
    let schema = "message B { extensions 9; } extend B { optional group G = 9 {} }
        message First { optional bool a = 1; } message Second { optional bool b = 2; }";
    let schema = parse(schema).unwrap();
    // To Python's serializer the index 2 is `First`, and to Java's `Second`.
    for (bytes, name) in [
        (b"\x02\x04\x08\x01", "First"),
        (b"\x02\x04\x10\x01", "Second"),
    ] {
        let record = schema.decode_record(bytes, None).unwrap();
        assert_eq!(record.message.as_deref(), Some(name));
    }
}

#[test]
fn decoding_takes_every_valid_encoding() {
    let rows: &[(&str, &[u8], &str)] = &[
        ("int32 a = 1;", b"\x08\x01\x08\x02", r#"{"a":2}"#),
        ("int32 a = 1;", b"\x08\0", r#"{"a":0}"#),
        (
            "int32 a = 1;",
            b"\x10\x01\x0A\0\x1B\x08\x05\x1C",
            r#"{"a":0}"#,
        ),
        (
            "repeated int32 a = 1;",
            b"\x08\x01\x0A\x02\x02\x03",
            r#"{"a":[1,2,3]}"#,
        ),
        (
            "N a = 1;",
            b"\x0A\x02\x10\x02\x0A\x02\x08\x01",
            r#"{"a":{"x":1,"y":2}}"#,
        ),
        (
            "oneof o { bool a = 1; bool b = 2; }",
            b"\x10\x01\x08\0",
            r#"{"a":false}"#,
        ),
        (
            "map<int32, E> a = 1;",
            b"\x0A\x02\x10\x01\x0A\0",
            r#"{"a":{"0":"A"}}"#,
        ),
    ];
    for (declaration, bytes, json) in rows {
        assert_eq!(
            with_field(declaration).decode(&record(bytes)).as_deref(),
            Ok(*json),
            "{declaration}"
        );
    }
}

#[test]
fn encoding_takes_every_valid_spelling() {
    for (declaration, json, canonical) in [
        ("int64 a_b = 1;", r#"{"aB":1e2}"#, r#"{"a_b":"100"}"#),
        ("E a = 1 [json_name = 'z'];", r#"{"z":1}"#, r#"{"a":"B"}"#),
        ("N a = 1;", r#"{"a":null}"#, "{}"),
        ("bytes a = 1;", r#"{"a":"_w"}"#, r#"{"a":"/w=="}"#),
        (
            "google.protobuf.Duration a = 1;",
            r#"{"a":"-0.5s"}"#,
            r#"{"a":"-0.500s"}"#,
        ),
        (
            "google.protobuf.Timestamp a = 1;",
            r#"{"a":"9999-12-31T23:59:59+00:30"}"#,
            r#"{"a":"9999-12-31T23:29:59Z"}"#,
        ),
    ] {
        let schema = with_field(declaration);
        assert_eq!(
            schema.decode(&schema.encode(json, None).unwrap()).unwrap(),
            canonical
        );
    }
}

#[test]
fn indexes_name_the_message_and_skip_implied_entries() {
    let schema = proto3(
        "package p; message A {} message B { map<bool, A> m = 1; message A { bool x = 1; } message C {} }",
    );
    let rows: &[(Option<&str>, &[u8])] = &[
        (None, b"\0"),
        (Some("A"), b"\0"),
        (Some(".p.B"), b"\x02\x02"),
        (Some("B.A"), b"\x04\x02\0"),
        (Some("C"), b"\x04\x02\x02"),
    ];
    for (name, indexes) in rows {
        assert_eq!(
            schema.encode("{}", *name).as_deref(),
            Ok(*indexes),
            "{name:?}"
        );
    }
    assert_eq!(
        schema.decode(b"\x04\x02\0\x08\x01").unwrap(),
        r#"{"x":true}"#
    );
    assert!(error_of(schema.encode("{}", Some("MEntry"))).contains("no message `MEntry`"));
    for indexes in [
        &b""[..],
        b"\x01",
        b"\x02\x04",
        b"\x02\x01",
        b"\xFE\xFF\xFF\xFF\x0F\0\0",
    ] {
        assert!(
            error_of(schema.decode(indexes)).contains("indexes"),
            "{indexes:?}"
        );
    }
}

#[test]
fn the_payload_decides_where_indexes_may_count_map_entries() {
    let schema = proto3(
        "message Trip { map<string, string> tags = 1;
            message Stop { string city = 1; bool is_last = 3; } message Leg { int32 km = 1; bool is_paid = 3; } }",
    );
    let read = |payload: &[u8], name| {
        let record = schema.decode_record(payload, name);
        record.map_or_else(
            |it| it.to_string(),
            |it| format!("{} {}", it.message.unwrap(), it.json),
        )
    };
    let rows: &[(&[u8], Option<&str>, &str)] = &[
        (
            b"\x04\0\0\x18\x01",
            None,
            r#"Trip.Stop {"city":"","is_last":true}"#,
        ),
        (
            b"\x04\0\x02\x0A\x01a",
            None,
            r#"Trip.Stop {"city":"a","is_last":false}"#,
        ),
        (
            b"\x04\0\x02\x08\x07",
            None,
            r#"Trip.Leg {"km":7,"is_paid":false}"#,
        ),
        (
            b"\x04\0\x04\x18\x01",
            Some("Stop"),
            r#"Trip.Leg {"km":0,"is_paid":true}"#,
        ),
        (
            b"\x04\0\x02\x18\x01",
            None,
            "it can be `Trip.Stop` or `Trip.Leg`",
        ),
        (
            b"\x04\0\x02\x20\x01",
            None,
            "it can be `Trip.Stop` or `Trip.Leg`",
        ),
        (
            b"\x04\0\x02\x18\x01",
            Some("Stop"),
            r#"Trip.Stop {"city":"","is_last":true}"#,
        ),
        (
            b"\x04\0\x06",
            None,
            "the record's message indexes lead to no message",
        ),
    ];
    for (payload, name, expected) in rows {
        let found = read(payload, *name);
        assert!(found.starts_with(expected), "{payload:?}: {found}");
    }
}

#[test]
fn groups_and_features_of_editions_decide_the_wire_format() {
    const DELIMITED: &str = "option features.message_encoding = DELIMITED;";
    let rows: &[(&str, &str, &str, &[u8])] = &[
        (
            "",
            "N a = 1 [features.message_encoding = DELIMITED];",
            r#"{"a":{"x":1}}"#,
            b"\x0B\x08\x01\x0C",
        ),
        (
            "",
            "repeated M a = 1 [features = { message_encoding: DELIMITED }];",
            r#"{"a":[{"a":[{"a":[]}]},{"a":[]}]}"#,
            b"\x0B\x0B\x0C\x0C\x0B\x0C",
        ),
        (
            DELIMITED,
            "oneof o { N a = 1; }",
            r#"{"a":{}}"#,
            b"\x0B\x0C",
        ),
        (
            DELIMITED,
            "N a = 1 [features.message_encoding = LENGTH_PREFIXED];",
            r#"{"a":{}}"#,
            b"\x0A\0",
        ),
        (
            DELIMITED,
            "map<bool, N> a = 1;",
            r#"{"a":{"true":{}}}"#,
            b"\x0A\x04\x08\x01\x12\0",
        ),
        (
            DELIMITED,
            "repeated E a = 1; message E { option map_entry = true; bool key = 1; N value = 2; }",
            r#"{"a":{"true":{}}}"#,
            b"\x0A\x04\x08\x01\x12\0",
        ),
        (
            "",
            "repeated int32 a = 1;",
            r#"{"a":[1,2]}"#,
            b"\x0A\x02\x01\x02",
        ),
        (
            "",
            "repeated int32 a = 1 [features.repeated_field_encoding = EXPANDED];",
            r#"{"a":[1,2]}"#,
            b"\x08\x01\x08\x02",
        ),
        ("", "int32 a = 1;", r#"{"a":0}"#, b"\x08\0"),
        (
            "",
            "repeated group Note = 2 { optional N n = 1; }",
            r#"{"note":[{"n":{}}]}"#,
            b"\x13\x0A\0\x14",
        ),
    ];
    let edition = |option: &str, body: &str| {
        let text = format!(
            "edition = '2023'; {option} message M {{ {body} }} message N {{ int32 x = 1; }} enum E {{ A = 0; }}"
        );
        parse_with(&text, &[], Checks::Lenient).unwrap()
    };
    for (option, body, json, bytes) in rows {
        let schema = edition(option, body);
        assert_eq!(
            schema.decode(&record(bytes)).as_deref(),
            Ok(*json),
            "{body}"
        );
        assert_eq!(schema.encode(json, None), Ok(record(bytes)), "{body}");
    }
    let implicit = edition("option features.field_presence = IMPLICIT;", "int32 a = 1;");
    assert_eq!(implicit.encode(r#"{"a":0}"#, None), Ok(record(b"")));
    let required = edition(
        "",
        "int32 a = 1 [features.field_presence = LEGACY_REQUIRED];",
    );
    assert!(error_of(required.encode("{}", None)).contains("it is required"));
    let closed = edition("option features.enum_type = CLOSED;", "E a = 1;");
    assert!(error_of(closed.encode(r#"{"a":7}"#, None)).contains("expected a constant"));
    assert!(error_of(closed.decode(&record(b"\x13\x1C"))).contains("another field's number"));
}

#[test]
fn references_extensions_and_public_imports_are_followed() {
    let base = "package b; message M { optional google.protobuf.Duration d = 1; extensions 9; } extend M { optional bool e = 9; }";
    let own_copy = "package google.protobuf; message Duration { int64 seconds = 1; }";
    let imports = [
        ("google/protobuf/duration.proto", own_copy),
        ("b.proto", base),
    ];
    let schema = parse_with("import public 'b.proto';", &imports, STRICT).unwrap();
    let json = r#"{"d":"1.500s","[b.e]":false}"#;
    assert_eq!(
        schema
            .decode(&schema.encode(json, Some("M")).unwrap())
            .unwrap(),
        json
    );
}

#[test]
fn an_error_names_the_field() {
    for (declaration, json, expected) in [
        (
            "N a = 1;",
            r#"{"a":{"z":1}}"#,
            "`a.z` of `M`: the message has no such field",
        ),
        (
            "map<string, N> a = 1;",
            r#"{"a":{"k":{"x":2147483648}}}"#,
            "`a.k.x` of `M`: expected a value of the type int32",
        ),
        (
            "repeated E a = 1;",
            r#"{"a":["C"]}"#,
            "`a` of `M`: expected a constant of `E`",
        ),
        (
            "float a = 1;",
            r#"{"a":1e39}"#,
            "`a` of `M`: expected a value of the type float",
        ),
        (
            "oneof o { bool a = 1; bool b = 2; }",
            r#"{"a":true,"b":true}"#,
            "`b` of `M`: `a` of the same oneof",
        ),
        (
            "bool a_b = 1;",
            r#"{"a_b":true,"aB":true}"#,
            "`a_b` of `M`: it is set under both",
        ),
        (
            "google.protobuf.Timestamp a = 1;",
            r#"{"a":"2030-01-31"}"#,
            "`a` of `M`: expected a time",
        ),
        (
            "int32 a = 1;",
            r#"{"a":1,"a":2}"#,
            "an object has `a` twice",
        ),
        (
            "int32 a = 1;",
            r#"{"a":1.00000000000000000001}"#,
            "`a` of `M`: expected a value",
        ),
        (
            "double a = 1;",
            r#"{"a":9007199254740993}"#,
            "`a` of `M`: expected a value",
        ),
        (
            "map<int32, E> a = 1;",
            r#"{"a":{"1":0,"01":1}}"#,
            "`a.01` of `M`: the map has this key twice",
        ),
        (
            "google.protobuf.Timestamp a = 1;",
            r#"{"a":"2016-12-31T23:59:60Z"}"#,
            "`a` of `M`: expected a time",
        ),
        ("", "[]", "invalid `M`: expected an object"),
    ] {
        let error = error_of(with_field(declaration).encode(json, None));
        assert!(error.contains(expected), "{json}: {error}");
    }
    let stored = "message M { required string a = 1; optional Lost b = 2; }";
    let stored = parse_with(stored, &[], Checks::Lenient).unwrap();
    assert!(error_of(stored.encode("{}", None)).contains("`a` of `M`: it is required"));
    let rows: &[(&[u8], &str)] = &[
        (b"\x0A\x01\xFF", "`a` of `M`: the string is not UTF-8"),
        (b"\x10\x01", "`b` of `M`: its type `Lost` is unknown"),
        (
            b"\x0A\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01",
            "longer than what holds it",
        ),
        (b"\x0C", "invalid wire type"),
        (b"\0", "number is out of range"),
    ];
    for (bytes, expected) in rows {
        let error = error_of(stored.decode(&record(bytes)));
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
