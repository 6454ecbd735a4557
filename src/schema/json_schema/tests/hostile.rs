//! Inputs that are costly for a naive implementation. Test threads have a stack of 2 MiB.

use super::*;
use crate::limits::{COMPARISON_STEPS_MAX, DEPTH_MAX, INCOMPATIBILITIES_MAX};

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

fn is_limit<T>(result: Result<T, SchemaError>) -> bool {
    matches!(result, Err(SchemaError::Limit(_)))
}

fn compare_within(old: &Schema, new: &Schema, count: usize) -> Result<usize, SchemaError> {
    let mut steps = Steps::default();
    steps.take(COMPARISON_STEPS_MAX - count).unwrap();
    Ok(new
        .incompatibilities(old, Sides::BACKWARD, &mut steps)?
        .len())
}

/// Definitions of which each is `link` with the next one in the place of `NEXT`.
fn chain(count: usize, link: &str, last: &str) -> Schema {
    let link = |it| link.replace("NEXT", &format!("{{'$ref':'#/{}'}}", it + 1));
    let links = list(count, |it| format!("'{it}':{}", link(it)));
    schema(&format!("{{'$ref':'#/0',{links},'{count}':{last}}}"))
}

#[test]
fn wide_objects_take_steps_in_proportion() {
    let version = |it| {
        let properties = list(10_000, |index| format!("'{index}':{it}"));
        schema(&format!("{{'properties':{{{properties}}}}}"))
    };
    let (narrow, wide) = (version("false"), version("true"));
    assert_eq!(compare_within(&wide, &wide, 1_000), Ok(0));
    assert_eq!(compare_within(&narrow, &wide, 40_000), Ok(0));
    assert_eq!(
        compare_within(&wide, &narrow, 40_000),
        Ok(INCOMPATIBILITIES_MAX)
    );
}

#[test]
fn long_enums_take_steps_in_proportion() {
    let version = |count| {
        schema(&format!(
            "{{'enum':[{}]}}",
            list(count, |it| it.to_string())
        ))
    };
    assert_eq!(
        compare_within(&version(20_000), &version(20_001), 50_000),
        Ok(0)
    );
}

#[test]
fn alternatives_that_keep_their_order_take_steps_in_proportion() {
    let version = |order: fn(usize) -> usize, count| {
        let members = list(count, |it| {
            format!("{{'type':'integer','const':{}}}", order(it))
        });
        schema(&format!("{{'oneOf':[{members}]}}"))
    };
    let old = version(|it| it + 1, 500);
    assert_eq!(compare_within(&old, &version(|it| it, 501), 20_000), Ok(0));
    assert!(is_limit(compare_within(
        &old,
        &version(|it| 500 - it, 501),
        20_000
    )));
}

#[test]
fn chains_of_references_may_have_any_length() {
    for link in ["NEXT", "{'items':NEXT}", "{'oneOf':[NEXT,{'type':'null'}]}"] {
        let old = chain(1_000, link, "{'type':'number'}");
        let new = chain(1_000, link, "{'type':'integer'}");
        assert_eq!(rules(&new, &old), "", "{link}");
        let found = compare(&old, &new).unwrap();
        assert!(found.last().unwrap().description.len() < 300, "{link}");
    }
}

#[test]
fn a_shared_definition_is_compared_once() {
    let version = |last| chain(150, "{'properties':{'a':NEXT,'b':NEXT}}", last);
    let (old, new) = (version("{'type':'number'}"), version("{'type':'integer'}"));
    assert_eq!(compare_within(&old, &new, 10_000), Ok(1));
}

#[test]
fn the_deepest_schemas_fit_the_stack() {
    for (open, close, levels) in [
        ("{'not':", "}", 1),
        ("{'type':['object','null'],'additionalProperties':", "}", 1),
        ("{'items':", "}", 1),
        ("{'dependencies':{'a':", "}}", 2),
        ("{'minimum':1,'oneOf':[", "]}", 2),
    ] {
        let count = (DEPTH_MAX - 1) / levels;
        let version = |it: &str| schema(&[&open.repeat(count), it, &close.repeat(count)].concat());
        let (old, new) = (version("{'const':1}"), version("{'const':2}"));
        assert_ne!(rules(&old, &new), "", "{open}");
        assert_eq!(old.normalized_text().len(), old.text().len());
    }
}

#[test]
fn costly_patterns_take_steps() {
    let old = schema(&format!(
        "{{'properties':{{'{}':{{}}}}}}",
        "a".repeat(10_000)
    ));
    for pattern in ["(a{30}){30}b", "((a{999}){999}){999}", r"(?i)[\\s\\S]"] {
        let new = schema(&format!("{{'patternProperties':{{'{pattern}':{{}}}}}}"));
        assert!(is_limit(compare_within(&old, &new, 100_000)), "{pattern}");
    }
    let new = schema("{'patternProperties':{'(a*)*b':{}}}");
    assert_eq!(compare_within(&old, &new, 100_000), Ok(1));
}

#[test]
fn a_long_base_uri_is_not_copied_without_limit() {
    let ids = list(100, |it| format!("{{'$id':'{it}'}}"));
    let text = format!("{{'$id':'urn:{}','allOf':[{ids}]}}", "a".repeat(200_000));
    assert!(is_limit(parse(&text, &[], STRICT)));
    assert_eq!(
        parse(&text, &[], Checks::Lenient).unwrap().text(),
        json(&text)
    );
}

#[test]
fn a_schema_whose_stored_text_would_be_too_long_is_refused() {
    let padding = "a".repeat(crate::limits::TEXT_BYTES_MAX - 19);
    assert!(is_limit(parse(
        &format!("{{'a':1e-6,'b':'{padding}'}}"),
        &[],
        STRICT
    )));
}

#[test]
fn records_end_at_a_limit() {
    let nested = |count| "[".repeat(count) + &"]".repeat(count);
    assert!(is_limit(schema("{}").decode(nested(100_000).as_bytes())));
    assert!(
        schema("{'items':{'$ref':'#'}}")
            .encode(&nested(DEPTH_MAX))
            .is_ok()
    );
    for text in [
        "{'allOf':[{'$ref':'#'}]}",
        "{'minimum':1,'not':{'$ref':'#'}}",
        "{'minimum':1,'type':['object'],'dependencies':{'a':{'$ref':'#'}}}",
    ] {
        assert!(is_limit(schema(text).encode(r#"{"a":1}"#)), "{text}");
    }
    assert!(is_limit(
        chain(60, "{'allOf':[NEXT,NEXT]}", "{}").encode("1")
    ));
}

#[test]
fn exponentially_many_dynamic_scopes_reach_a_limit() {
    let resources = list(60, |it| {
        let (level, next) = (it / 2, (it / 2 + 1) % 30 * 2);
        let ways = list(2, |way| format!("{{'$ref':'r{}'}}", next + way));
        format!("'{it}':{{'$id':'r{it}','$dynamicAnchor':'a{level}','items':{{'anyOf':[{ways}]}}}}")
    });
    assert!(is_limit(parse(
        &format!("{{V2020,'$defs':{{{resources}}}}}"),
        &[],
        STRICT
    )));
}
