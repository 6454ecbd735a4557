use super::*;

fn symbols(rest: &str) -> String {
    format!("{{'type':'enum','name':'E','symbols':{rest}}}")
}

#[test]
fn the_rules_are_those_of_java() {
    let empty = record("R", "");
    let fixed =
        |name: &str, rest: &str| format!("{{'type':'fixed','name':'{name}','size':{rest}}}");
    let union = |branch: &str| format!("['null',{branch}]");
    let list = |name: &str| record(name, &format!("{{'name':'next','type':['null','{name}']}}"));
    let renamed = fixed("m.G", "1,'aliases':['n.F']");
    let rows: &[(&str, &str, &str)] = &[
        ("'double'", "['int','long','float']", ""),
        ("'string'", "'bytes'", ""),
        ("'int'", "'long'", "TYPE_MISMATCH"),
        (
            "{'type':'long','logicalType':'timestamp-millis'}",
            "{'type':'int','logicalType':'date'}",
            "",
        ),
        ("['null','long']", "'int'", ""),
        ("'int'", "['null','int']", "TYPE_MISMATCH"),
        (
            "['null','int']",
            "['string','null']",
            "MISSING_UNION_BRANCH",
        ),
        (
            "{'type':'map','values':'int'}",
            "{'type':'array','items':'int'}",
            "TYPE_MISMATCH",
        ),
        (&fixed("m.F", "1"), &fixed("n.F", "1"), ""),
        (
            &fixed("G", "2"),
            &fixed("F", "1"),
            "NAME_MISMATCH FIXED_SIZE_MISMATCH",
        ),
        (&renamed, &fixed("n.F", "1"), ""),
        (&union(&renamed), &fixed("n.F", "1"), ""),
        (&fixed("n.F", "1"), &renamed, "NAME_MISMATCH"),
        (
            &fixed("m.G", "1,'aliases':['F']"),
            &fixed("n.F", "1"),
            "NAME_MISMATCH",
        ),
        (
            &format!("[{},{}]", fixed("F", "2"), fixed("m.F", "1")),
            &fixed("F", "1"),
            "",
        ),
        (&symbols("['B','A']"), &symbols("['A']"), ""),
        (
            &symbols("['A']"),
            &symbols("['A','B'],'default':'A'"),
            "MISSING_ENUM_SYMBOLS",
        ),
        (&symbols("['A'],'default':'A'"), &symbols("['A','B']"), ""),
        (&empty, &field("'int'"), ""),
        (
            &field("['null','int']"),
            &empty,
            "READER_FIELD_MISSING_DEFAULT_VALUE",
        ),
        (&field("['null','int'],'default':null"), &empty, ""),
        (&field("'int','default':'invalid'"), &empty, ""),
        (
            &field(&symbols("['A'],'default':'A'")),
            &empty,
            "TYPE_MISMATCH",
        ),
        (
            &record("R", "{'name':'b','type':'long','aliases':['a']}"),
            &field("'int'"),
            "",
        ),
        (
            &field("'int','aliases':['b']"),
            &field("'int'},{'name':'b','type':'int'"),
            "NAME_MISMATCH",
        ),
        (&list("A"), &list("A"), ""),
        (&list("B"), &list("A"), "NAME_MISMATCH"),
    ];
    for (reader, writer, expected) in rows {
        let found = compare(&parse(reader), &parse(writer)).unwrap();
        let rules: Vec<_> = found.iter().map(|it| it.rule).collect();
        assert_eq!(rules.join(" "), *expected, "{reader} reads {writer}");
    }
}

#[test]
fn a_change_in_an_import_is_found() {
    let with = |import: &str| parse_with(&field("'E'"), &[&symbols(import)], STRICT).unwrap();
    assert_eq!(compare(&with("['A','B']"), &with("['A']")), Ok(Vec::new()));
    assert_eq!(
        compare(&with("['A']"), &with("['A','B']")).unwrap().len(),
        1
    );
}

#[test]
fn descriptions_name_the_field_and_say_what_to_do() {
    let line = |fields| record("Line", fields);
    let price = "{'name':'price','type':'int'}";
    let lines = |fields| field(&format!("{{'type':'array','items':{}}}", line(fields)));
    let optional = |fields| field(&format!("['null',{}]", line(fields)));
    for (reader, writer, sides, expected) in [
        (
            lines(price),
            lines(""),
            Sides::BACKWARD,
            "The field `a[].price` has no default in the new schema and is missing from the old schema; give it a default",
        ),
        (
            lines(price),
            lines(""),
            Sides::FORWARD,
            "The field `a[].price` has no default in the old schema and is missing from the new schema; keep it, or first register a version in which it has a default",
        ),
        (
            optional(price),
            optional("{'name':'price','type':'long'}"),
            Sides::BACKWARD,
            "The union at field `a` has no branch in the new schema that reads record `Line` of the old schema. The type of field `a.price` is int in the new schema, which cannot read long of the old schema",
        ),
        (
            symbols("['A']"),
            symbols("['A','B','C']"),
            Sides::BACKWARD,
            "The new schema lacks the symbol `B` and 1 more of the old schema in enum `E` at the top level; keep the symbols, or give the enum a default",
        ),
    ] {
        let found = parse(&reader).incompatibilities(&parse(&writer), sides, &mut Steps::default());
        let descriptions: Vec<_> = found
            .unwrap()
            .into_iter()
            .map(|it| it.description)
            .collect();
        assert_eq!(descriptions, [expected]);
    }
}
