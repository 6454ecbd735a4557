//! Each test runs on a thread with the default stack of 2 MiB.

use super::*;
use crate::Sides;
use crate::limits::{COMPARISON_STEPS_MAX, DEPTH_MAX, INCOMPATIBILITIES_MAX, Steps};
use crate::protobuf::budget::{
    DECLARATIONS_MAX, JSON_BYTES_MAX, NAME_BYTES_MAX, OPTION_DEPTH_MAX, RECORD_FIELDS_MAX,
};

fn repeated(count: usize, each: impl Fn(usize) -> String) -> String {
    (1..=count).map(each).collect()
}

fn assert_limit<T>(result: Result<T, SchemaError>, expected: &str) {
    match result.err() {
        Some(SchemaError::Limit(text)) if text.contains(expected) => {}
        other => panic!("expected a limit with `{expected}`, not {other:?}"),
    }
}

#[test]
fn the_deepest_schema_fits_the_stack() {
    let option = format!(
        "option (o) = {}1{};",
        "{a:[".repeat(OPTION_DEPTH_MAX),
        "]}".repeat(OPTION_DEPTH_MAX)
    );
    let text = |depth| {
        format!(
            "{}{option}{}",
            "message M {".repeat(depth),
            "}".repeat(depth)
        )
    };
    let schema = parse(&text(DEPTH_MAX)).unwrap();
    assert_ne!(schema.normalized_text(), schema.text());
    let again = parse(&serialized(&schema)).unwrap();
    let found = again.incompatibilities(&schema, Sides::BACKWARD, &mut Steps::default());
    assert_eq!(found, Ok(Vec::new()));
    assert_limit(parse(&text(DEPTH_MAX + 1)), "nested");
    let deep = (0..1_000).fold(Vec::new(), |inner, _| nested(3, &[b"\x0A\x01M", &inner]));
    assert_limit(parse(&base64(&nested(4, &[b"\x0A\x01M", &deep]))), "nested");
}

#[test]
fn a_descriptor_loses_custom_options_that_exceed_a_limit() {
    let name = "n".repeat(NAME_BYTES_MAX);
    let rules = format!(
        "message R {{ optional R r = 1; }}
        extend google.protobuf.MessageOptions {{ optional R rule = 1000; repeated bool {name} = 1001; }}"
    );
    let parse = |options: &[u8]| {
        let message = [&b"\x0A\x01M"[..], &nested(7, &[options])].concat();
        let deep = (1..DEPTH_MAX).fold(message, |inner, _| {
            [&b"\x0A\x01M"[..], &nested(3, &[&inner])].concat()
        });
        parse_with(&base64(&nested(4, &[&deep])), &[("r", &rules)], STRICT)
    };
    let rule = |depth| {
        nested(
            1000,
            &[&(1..depth).fold(Vec::new(), |it, _| nested(1, &[&it]))],
        )
    };
    let deepest = parse(&rule(OPTION_DEPTH_MAX)).unwrap();
    assert_eq!(deepest.text().matches("r: {").count(), OPTION_DEPTH_MAX - 1);
    serialized(&deepest);
    for options in [
        rule(OPTION_DEPTH_MAX + 1),
        rule(5_000),
        nested(1001, &[&[1; 1_500]]),
        nested(1001, &[&[1; 10_000]]),
        nested(1001, &[&[1; 500_000]]),
    ] {
        let schema = parse(&options).unwrap();
        assert_eq!(schema.text(), schema.confluent_text(false));
    }
}

#[test]
fn the_deepest_groups_fit_the_stack() {
    let text = |depth| {
        let groups = "oneof o { group G = 1 {".repeat(depth) + &"}}".repeat(depth);
        format!("message M {{ {groups} }}")
    };
    let deepest = (DEPTH_MAX - 1) / 4;
    let schema = parse(&text(deepest)).unwrap();
    assert_eq!(schema.normalized_text(), schema.text());
    parse(&serialized(&schema)).unwrap();
    assert_limit(parse(&text(deepest + 1)), "nested");
}

#[test]
fn excess_in_a_schema_is_refused() {
    let indented = "message M {".repeat(100) + &"reserved 1;".repeat(6_000) + &"}".repeat(100);
    for (text, expected) in [
        (
            format!("option a = {}", "[".repeat(100_000)),
            "option is nested",
        ),
        (
            format!("option a = {}", "{a".repeat(100_000)),
            "option is nested",
        ),
        (
            format!("option (a){}", ".(a)".repeat(100_000)),
            "option is nested",
        ),
        (
            format!("option (a){} = 1;", ".a".repeat(100)),
            "option is nested",
        ),
        (
            format!("package {};", "a".repeat(NAME_BYTES_MAX + 1)),
            "shorten it",
        ),
        (
            format!("option a = [{}];", "1,".repeat(DECLARATIONS_MAX)),
            "declarations",
        ),
        (indented, "when it is printed"),
    ] {
        assert_limit(parse(&text), expected);
    }
}

#[test]
fn names_that_are_costly_to_resolve_are_refused() {
    let name = "T".repeat(NAME_BYTES_MAX);
    let fields = repeated(300, |it| format!("optional {name} f{it} = {it};"));
    let text = format!("package a{}; message M {{ {fields} }}", ".a".repeat(500));
    assert_limit(parse(&text), "resolve its names");
}

#[test]
fn a_long_name_is_not_repeated_without_limit() {
    let fields = repeated(5_000, |it| format!("M f{it} = {it};"));
    let schema = proto3(&format!(
        "package {}; message M {{ {fields} }}",
        "p".repeat(1_000)
    ));
    assert_eq!(schema.normalized_text(), schema.text());
    let maps = repeated(5_000, |it| format!("map<bool, bool> f{it} = {it};"));
    let package = "p".repeat(1_000);
    let schema = proto3(&format!("package {package}; message M {{ {maps} }}"));
    assert_limit(schema.formatted_text("serialized"), "when it is printed");
}

#[test]
fn a_comparison_stops_at_its_limits() {
    let wide = |type_name| {
        let fields = repeated(5_000, |it| format!("{type_name} f{it} = {it};"));
        proto3(&format!("message M {{ oneof o {{ {fields} }} }}"))
    };
    let (new, old) = (wide("bool"), wide("bytes"));
    let mut steps = Steps::default();
    steps.take(COMPARISON_STEPS_MAX - 35_000).unwrap();
    let mut compare = |it| new.incompatibilities(it, Sides::BACKWARD, &mut steps);
    assert_eq!(compare(&old).unwrap().len(), INCOMPATIBILITIES_MAX);
    assert_eq!((0..10).take_while(|_| compare(&new).is_ok()).count(), 2);
}

#[test]
fn a_cycle_of_a_thousand_references_is_compared_to_its_end() {
    let schema = |last: &str| {
        let file = |it: usize| {
            let (next, end) = (it % 1_000 + 1, if it == 1_000 { last } else { "bool" });
            let text =
                format!("import public '{next}'; message M{it} {{ M{next} a = 1; {end} b = 2; }}");
            (it.to_string(), text)
        };
        let files: Vec<_> = (1..=1_000).map(file).collect();
        let imports: Vec<_> = files.iter().map(|it| (&*it.0, &*it.1)).collect();
        parse_with("message M { optional M1 a = 1; }", &imports, STRICT).unwrap()
    };
    let found =
        schema("bytes").incompatibilities(&schema("bool"), Sides::BACKWARD, &mut Steps::default());
    assert!(found.unwrap()[0].description.contains("of message M1000 "));
}

#[test]
fn the_deepest_record_fits_the_stack() {
    type Wrapper = fn(&[u8]) -> Vec<u8>;
    let schema =
        proto3("message M { M m = 1; google.protobuf.Any any = 2; map<bool, M> map = 3; }");
    let wrap = |count, each: Wrapper| {
        let message = (0..count).fold(Vec::new(), |inner, _| each(&inner));
        [b"\0", &message[..]].concat()
    };
    let rows: [(usize, Wrapper); 3] = [
        (1, |inner| nested(1, &[inner])),
        (2, |inner| nested(2, &[b"\x0A\x01M", &nested(2, &[inner])])),
        (2, |inner| nested(3, &[b"\x08\0", &nested(2, &[inner])])),
    ];
    for (levels, each) in rows {
        // The innermost message and its empty map take two levels.
        let count = (DEPTH_MAX - 2) / levels;
        let json = schema.decode(&wrap(count, each)).unwrap();
        assert_eq!(schema.encode(&json, None), Ok(wrap(count, each)));
        assert_limit(schema.decode(&wrap(count + 1, each)), "nested");
    }
    let groups = [vec![0], vec![0x23; 100_000], vec![0x24; 100_000]].concat();
    assert_eq!(schema.decode(&groups).unwrap(), r#"{"map":{}}"#);
}

#[test]
fn excess_in_a_record_is_refused() {
    let schema = proto3(&format!(
        "message M {{ repeated E e = 1; }} enum E {{ {} = 0; }}",
        "A".repeat(1_000)
    ));
    let long = [vec![0], nested(1, &[&[0; 20_000]])].concat();
    assert_limit(schema.decode(&long), "when it is printed");
    let wide = proto3(&format!(
        "message M {{ repeated M m = 1; bool {} = 2; }}",
        "a".repeat(1_000)
    ));
    let defaults = [vec![0], b"\x0A\0".repeat(20_000)].concat();
    assert_limit(wide.decode(&defaults), "when it is printed");
    let many = [vec![0], b"\x10\0".repeat(RECORD_FIELDS_MAX + 1)].concat();
    assert_limit(schema.decode(&many), "fields");
    assert_limit(
        schema.encode(&" ".repeat(JSON_BYTES_MAX + 1), None),
        "bytes of JSON",
    );
}
