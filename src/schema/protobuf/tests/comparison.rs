use super::*;
use crate::Sides;
use crate::limits::Steps;

fn rules(new: &Schema, old: &Schema) -> String {
    let found = new.incompatibilities(old, Sides::BACKWARD, &mut Steps::default());
    let rules: Vec<_> = found.unwrap().iter().map(|it| it.rule).collect();
    rules.join(" ")
}

#[test]
fn fields_follow_confluents_rules() {
    const ENTRY: &str = "repeated AEntry a = 1; message AEntry { option map_entry = true; bool key = 1; N value = 2; }";
    const GROUP: &str = "group G = 1 { bool b = 2; }";
    const FLATTENED: &str = ".M.G g = 1; message G { bool b = 2; }";
    for (old, new, expected) in [
        ("bool a = 1;", "string b = 2;", ""),
        ("bool a = 1;", "E renamed = 1;", ""),
        ("optional string a = 1;", "repeated bytes a = 1;", ""),
        ("int32 a = 1;", "repeated int32 a = 1;", ""),
        ("N a = 1;", "repeated .N a = 1;", ""),
        ("map<bool, N> a = 1;", ENTRY, ""),
        (ENTRY, "", ""),
        ("bool a = 1;", "oneof o { bool a = 1; bool b = 2; }", ""),
        (
            "oneof o { bool a = 1; bool b = 2; }",
            "oneof p { bool a = 1; bool b = 2; }",
            "",
        ),
        (
            "oneof o { bool a = 1; bool b = 2; }",
            "bool a = 1; bool b = 2;",
            "",
        ),
        ("oneof o { bool a = 1; }", "", ""),
        ("optional bool a = 1;", "", ""),
        ("int32 a = 1;", "sint32 a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
        (
            "float a = 1;",
            "oneof o { double a = 1; }",
            "FIELD_SCALAR_KIND_CHANGED",
        ),
        (
            "map<bool, N> a = 1;",
            "map<string, M> a = 1;",
            "FIELD_SCALAR_KIND_CHANGED FIELD_NAMED_TYPE_CHANGED",
        ),
        ("bytes a = 1;", "N a = 1;", "FIELD_KIND_CHANGED"),
        (
            "repeated N a = 1;",
            "map<bool, N> a = 1;",
            "FIELD_KIND_CHANGED",
        ),
        (
            "N a = 1;",
            "N a = 1; message N {}",
            "FIELD_NAMED_TYPE_CHANGED",
        ),
        (
            "optional E a = 1;",
            "repeated E a = 1;",
            "FIELD_NUMERIC_LABEL_CHANGED",
        ),
        ("", "required bool a = 1;", "REQUIRED_FIELD_ADDED"),
        ("required bool a = 1;", "", "REQUIRED_FIELD_REMOVED"),
        ("message I {} enum F {}", "", "MESSAGE_REMOVED"),
        (GROUP, "", ""),
        ("message G_GroupIndex {}", "", "MESSAGE_REMOVED"),
        (
            "optional group G = 1 {} message G_GroupIndex { optional bool a = 1; }",
            "optional group G = 1 {}",
            "MESSAGE_REMOVED",
        ),
        (GROUP, FLATTENED, ""),
        (FLATTENED, GROUP, ""),
        (
            GROUP,
            "G g = 1; message G { bool b = 2; }",
            "FIELD_KIND_CHANGED",
        ),
        (GROUP, "bytes g = 1;", "FIELD_KIND_CHANGED"),
        (
            GROUP,
            "group G = 1 { string b = 2; }",
            "FIELD_SCALAR_KIND_CHANGED",
        ),
        (
            FLATTENED,
            "group G = 1 { string b = 2; }",
            "FIELD_SCALAR_KIND_CHANGED",
        ),
        ("", "required group G = 1 {}", "REQUIRED_FIELD_ADDED"),
        (
            "oneof o { bool a = 1; bool b = 2; }",
            "bool a = 1;",
            "ONEOF_FIELD_REMOVED",
        ),
        (
            "bool a = 1; bool b = 2;",
            "oneof o { bool a = 1; bool b = 2; }",
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
        ),
        (
            "bool a = 1; oneof o { bool b = 2; }",
            "oneof o { bool a = 1; bool b = 2; }",
            "FIELD_MOVED_TO_EXISTING_ONEOF",
        ),
    ] {
        let schema = |body| {
            let text = format!("message M {{ {body} }} message N {{}} enum E {{ Z = 0; }}");
            parse_with(&text, &[], Checks::Lenient).unwrap()
        };
        assert_eq!(
            rules(&schema(new), &schema(old)),
            expected,
            "{old} to {new}"
        );
    }
}

#[test]
fn messages_may_move_but_not_to_another_package() {
    let old = proto3("package a; message M { N n = 1; } message N {}");
    assert_eq!(
        rules(
            &proto3("package a; message N {} message M { N n = 1; }"),
            &old
        ),
        ""
    );
    let moved = proto3("package b; message M { N n = 1; } message N {}");
    assert_eq!(rules(&moved, &old), "PACKAGE_CHANGED");
}

#[test]
fn a_referenced_message_is_compared_where_a_field_uses_it() {
    let schema = |used: &str, unused: &str| {
        let money = format!(
            "package m; message Money {{ Money next = 1; {used} cents = 2; }} message U {{ {unused} u = 1; }}"
        );
        let text = "import 'm'; message Order { optional m.Money total = 1; }";
        parse_with(text, &[("m", &money)], STRICT).unwrap()
    };
    let old = schema("int64", "bool");
    assert_eq!(rules(&schema("int32", "string"), &old), "");
    let found =
        schema("string", "bool").incompatibilities(&old, Sides::FORWARD, &mut Steps::default());
    let descriptions: Vec<_> = found
        .unwrap()
        .into_iter()
        .map(|it| it.description)
        .collect();
    let expected = [
        "The field cents (number 2) of message m.Money has the type string in the old schema but int64 in the new schema",
        "The field total (number 1) of message Order uses the message m.Money, which in the old schema cannot read that of the new schema",
        "The field next (number 1) of message m.Money uses the message m.Money, which in the old schema cannot read that of the new schema",
    ];
    assert_eq!(descriptions, expected);
}

#[test]
fn features_that_change_the_wire_format_are_incompatible() {
    let edition = |body: &str| parse(&format!("edition = '2023'; message M {{ {body} }}")).unwrap();
    let rules = |new: Schema, old: Schema| {
        let found = new.incompatibilities(&old, Sides::BACKWARD, &mut Steps::default());
        Vec::from_iter(found.unwrap().iter().map(|it| it.rule))
    };
    for (new, old, rule) in [
        (
            "M a = 1 [features.message_encoding = DELIMITED];",
            "M a = 1;",
            "FIELD_KIND_CHANGED",
        ),
        (
            "repeated bool a = 1;",
            "bool a = 1;",
            "FIELD_NUMERIC_LABEL_CHANGED",
        ),
        (
            "M a = 1 [features.field_presence = LEGACY_REQUIRED];",
            "",
            "REQUIRED_FIELD_ADDED",
        ),
    ] {
        assert_eq!(rules(edition(new), edition(old)), [rule], "{new}");
    }
    let migrated = edition("bool a = 1 [features.field_presence = IMPLICIT]; bool b = 2;");
    assert_eq!(
        rules(
            migrated,
            proto3("message M { bool a = 1; optional bool b = 2; }")
        ),
        [""; 0]
    );
}
